//! Calls of the functions that build JSON, and JSON in `VALUES`.

use super::calls::cast;
use super::{is_json_cast, row_values, string, string_of};
use crate::set_returning::call_with;
use datafusion::sql::sqlparser::ast::{
    ArrayElemTypeDef, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments,
    Ident, SetExpr, TimezoneInfo, Value,
};

/// Casts all cells of a column to JSON if one is, because DataFusion needs the same mark on all.
/// A quoted literal or NULL also takes the type of an array or a timestamp in its column.
pub(super) fn cast_cells(body: &mut SetExpr) {
    let SetExpr::Values(values) = body else {
        return;
    };
    for index in 0..values.rows.first().map_or(0, |row| row.len()) {
        let cells = || values.rows.iter().filter_map(|row| row.get(index));
        let json = cells().find_map(json_type);
        let stated = cells().filter_map(stated_type).max_by_key(|one| {
            matches!(
                one,
                DataType::Timestamp(_, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone)
            )
        });
        for cell in values.rows.iter_mut().filter_map(|row| row.get_mut(index)) {
            let is_untyped = string_of(cell).is_some()
                || matches!(cell, Expr::Value(null) if null.value == Value::Null);
            if let Some(to) = json.as_ref().or(stated.as_ref().filter(|_| is_untyped)) {
                *cell = cast(cell.clone(), to.clone());
            }
        }
    }
}

fn json_type(cell: &Expr) -> Option<DataType> {
    match cell {
        Expr::Cast { data_type, .. } if is_json_cast(cell) => Some(data_type.clone()),
        Expr::Array(array) => {
            let element = Box::new(array.elem.iter().find_map(json_type)?);
            Some(DataType::Array(ArrayElemTypeDef::SquareBracket(
                element, None,
            )))
        }
        _ => None,
    }
}

fn stated_type(cell: &Expr) -> Option<DataType> {
    let stated = match cell {
        Expr::Cast { data_type, .. } => data_type,
        Expr::TypedString(literal) => &literal.data_type,
        _ => return None,
    };
    matches!(stated, DataType::Array(_) | DataType::Timestamp(None, _)).then(|| stated.clone())
}

/// Marks the arguments that are cast to JSON, and expresses `jsonb_agg` by `array_agg`, which has
/// `ORDER BY`, `DISTINCT`, `FILTER` and `OVER`.
pub(super) fn replacement(call: &Function) -> Option<Expr> {
    let name = call.name.to_string().to_ascii_lowercase();
    let is_aggregate = match name.replace("jsonb", "json").as_str() {
        "json_agg" => true,
        "json_build_object" | "json_build_array" | "to_json" => false,
        _ => return None,
    };
    let mut call = call.clone();
    let FunctionArguments::List(list) = &mut call.args else {
        return None;
    };
    // With DISTINCT, the sort key must be the argument itself.
    let converts_elements =
        is_aggregate && (list.duplicate_treatment.is_none() || list.clauses.is_empty());
    for arg in &mut list.args {
        let FunctionArg::Unnamed(FunctionArgExpr::Expr(arg)) = arg else {
            return None;
        };
        *arg = with_field_names(arg);
        if is_json_cast(arg) {
            *arg = call_with("jsonb_in", [arg.clone()]);
        } else if converts_elements {
            *arg = call_with("to_jsonb", [arg.clone()]);
        }
    }
    if !is_aggregate {
        return Some(Expr::Function(call));
    }
    call.name = vec![Ident::new("array_agg")].into();
    let outer = if converts_elements {
        "jsonb_in"
    } else {
        "to_jsonb"
    };
    Some(call_with(outer, [Expr::Function(call)]))
}

/// Names the fields of a row `f1`, `f2` and so on.
fn with_field_names(value: &Expr) -> Expr {
    let Some(fields) = row_values::fields(value) else {
        return value.clone();
    };
    let named = |(number, field)| [string(&format!("f{number}")), with_field_names(field)];
    call_with(
        "jsonb_build_object",
        (1_usize..).zip(fields).flat_map(named),
    )
}
