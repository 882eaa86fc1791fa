//! Calls whose function has another name or other arguments in DataFusion.

use super::{plain_arguments, string, string_of};
use crate::set_returning::call_with;
use datafusion::sql::sqlparser::ast::{
    CastKind, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident,
    SelectItem, Value,
};
use millstream_schema::UTC;

/// Functions that return rows in PostgreSQL, and a list in DataFusion.
const RETURN_ROWS: [&str; 1] = ["generate_series"];

/// Unnests a result column that is the call of such a function.
pub(super) fn unnest_rows(item: &mut SelectItem) {
    let (expr, alias) = match &*item {
        SelectItem::UnnamedExpr(expr) => (expr, None),
        SelectItem::ExprWithAlias { expr, alias } => (expr, Some(alias.clone())),
        _ => return,
    };
    let Expr::Function(call) = expr else { return };
    let name = call.name.to_string().to_ascii_lowercase();
    if RETURN_ROWS.contains(&name.as_str()) {
        let alias = alias.unwrap_or_else(|| Ident::new(name));
        *item = SelectItem::ExprWithAlias {
            expr: call_with("unnest", [expr.clone()]),
            alias,
        };
    }
}

pub(super) fn replacement(call: &Function) -> Option<Expr> {
    let name = call.name.to_string().to_ascii_lowercase();
    let args = plain_arguments(call)?;
    let renamed = |name: &str| call_with(name, args.iter().copied().cloned());
    let at = |time: Expr, zone: Expr| Expr::AtTimeZone {
        timestamp: Box::new(time),
        time_zone: Box::new(zone),
    };
    Some(match (name.as_str(), args.as_slice()) {
        ("date", &[time]) => cast(time.clone(), DataType::Date),
        // DataFusion's AT TIME ZONE keeps the instant and attaches the zone, in which `date_trunc`
        // then counts.
        ("date_trunc", &[unit, time, zone]) => at(
            call_with(
                "date_trunc",
                [
                    unit.clone(),
                    at(at(time.clone(), string(UTC)), zone.clone()),
                ],
            ),
            string(UTC),
        ),
        // DataFusion divides two logarithms, so that log(1000) is less than 3.
        ("log", [_]) => renamed("log10"),
        ("array_remove", &[list, Expr::Value(null)]) if null.value == Value::Null => {
            call_with("array_compact", [list.clone()])
        }
        ("array_remove", _) => renamed("array_remove_all"),
        ("array_replace", _) => renamed("array_replace_all"),
        ("array_length", [_, _]) => {
            let zero = Expr::value(Value::Number("0".to_owned(), false));
            call_with(
                "nullif",
                [cast(renamed("array_length"), DataType::BigInt(None)), zero],
            )
        }
        ("encode", &[bytes, format]) if string_of(format) == Some("base64") => {
            call_with("encode", [bytes.clone(), string("base64pad")])
        }
        (
            "json_extract_path"
            | "jsonb_extract_path"
            | "json_extract_path_text"
            | "jsonb_extract_path_text",
            &[json, ref steps @ ..],
        ) => {
            let path = call_with(
                "make_array",
                steps
                    .iter()
                    .map(|step| cast(Expr::clone(step), DataType::Text)),
            );
            call_with(&name, [json.clone(), path])
        }
        ("json_object_agg" | "jsonb_object_agg", [_, _]) => {
            merged_objects(call, renamed("jsonb_build_object"))
        }
        ("regexp_replace", &[text, pattern, replacement, ref flags @ ..]) => {
            let replacement = match string_of(replacement) {
                Some(literal) => string(&regex_replacement(literal)),
                None => call_with("replace", [replacement.clone(), string("$"), string("$$")]),
            };
            let first = [text.clone(), pattern.clone(), replacement];
            call_with(
                "regexp_replace",
                first.into_iter().chain(flags.iter().copied().cloned()),
            )
        }
        _ => return None,
    })
}

/// Merges the `object` of each row. `array_agg` keeps the call's `ORDER BY`, `FILTER` and `OVER`.
fn merged_objects(call: &Function, object: Expr) -> Expr {
    let mut objects = call.clone();
    objects.name = vec![Ident::new("array_agg")].into();
    if let FunctionArguments::List(list) = &mut objects.args {
        list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(object))];
    }
    call_with("jsonb_merge", [Expr::Function(objects)])
}

/// Builds `CAST(expr AS data_type)`.
pub fn cast(expr: Expr, data_type: DataType) -> Expr {
    Expr::Cast {
        kind: CastKind::Cast,
        expr: Box::new(expr),
        data_type,
        array: false,
        format: None,
    }
}

/// Converts the replacement text of `regexp_replace` to the syntax of the crate `regex`, in which
/// `$` names a group.
fn regex_replacement(text: &str) -> String {
    let mut converted = String::new();
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        let is_escaped = |next: &char| character == '\\' && matches!(next, '1'..='9' | '&' | '\\');
        match (character, characters.next_if(is_escaped)) {
            ('$', _) => converted.push_str("$$"),
            (_, Some('&')) => converted.push_str("${0}"),
            (_, Some(group @ '1'..='9')) => converted.extend(['$', '{', group, '}']),
            // The group is empty. It keeps DataFusion from reading the backslash and a following
            // digit as a group.
            ('\\', _) => converted.push_str("\\${999}"),
            _ => converted.push(character),
        }
    }
    converted
}
