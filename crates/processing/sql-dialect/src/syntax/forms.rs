//! PostgreSQL's forms of expressions that DataFusion lacks: fields of any value, patterns, and
//! texts with a length.

use super::calls::cast;
use super::{normalized, string, string_of};
use crate::Error;
use crate::set_returning::call_with;
use crate::statement::unsupported;
use datafusion::sql::sqlparser::ast::{
    AccessExpr, BinaryOperator, CharacterLength, DataType, Expr, Function, Ident, SelectItem,
    UnaryOperator, Value,
};

/// Gives a result column the name of its field or column, which [`rewrite`] would hide.
pub(super) fn keep_names(items: &mut [SelectItem]) {
    let names = Vec::from_iter(items.iter().map(|item| match item {
        SelectItem::UnnamedExpr(expr) => Some(name(expr).map(normalized)),
        SelectItem::ExprWithAlias { alias, .. } => Some(Some(normalized(alias))),
        _ => None,
    }));
    // A wildcard can have a column of the same name.
    let Some(names) = names.into_iter().collect::<Option<Vec<_>>>() else {
        return;
    };
    for (item, name) in items.iter_mut().zip(&names) {
        if let (SelectItem::UnnamedExpr(expr), Some(own)) = (&*item, name)
            && match expr {
                Expr::Cast { data_type, .. } => length(data_type).is_some(),
                other => matches!(other, Expr::CompoundFieldAccess { .. }),
            }
            && names.iter().filter(|other| *other == name).count() == 1
        {
            *item = SelectItem::ExprWithAlias {
                expr: expr.clone(),
                alias: Ident::with_quote('"', own),
            };
        }
    }
}

fn name(expr: &Expr) -> Option<&Ident> {
    match expr {
        Expr::Identifier(name) => Some(name),
        Expr::CompoundIdentifier(path) => path.last(),
        Expr::Cast { expr, .. } | Expr::Nested(expr) => name(expr),
        Expr::CompoundFieldAccess { access_chain, .. } => match access_chain.last()? {
            AccessExpr::Dot(field) => name(field),
            AccessExpr::Subscript(_) => None,
        },
        _ => None,
    }
}

/// Rewrites one expression, whose parts are already rewritten.
pub(super) fn rewrite(expr: &mut Expr) -> Result<(), Error> {
    match expr {
        Expr::CompoundFieldAccess { root, access_chain } => {
            // The names before the first subscript can be those of a table and its column.
            let is_path = matches!(**root, Expr::Identifier(_));
            let rest = access_chain.iter_mut();
            for access in rest.skip_while(|one| is_path && matches!(one, AccessExpr::Dot(_))) {
                if let AccessExpr::Dot(Expr::Identifier(field)) = access {
                    *access = AccessExpr::Dot(string(&normalized(field)));
                }
            }
        }
        Expr::UnaryOp { op, .. }
            if !matches!(
                op,
                UnaryOperator::Plus
                    | UnaryOperator::Minus
                    | UnaryOperator::Not
                    | UnaryOperator::BitwiseNot
            ) =>
        {
            return Err(unsupported(
                &format!("the operator {op}"),
                "use a function, such as abs or sqrt",
            ));
        }
        Expr::BinaryOp {
            op: BinaryOperator::Overlaps,
            ..
        } => {
            return Err(unsupported(
                "OVERLAPS",
                "write start1 < end2 AND start2 < end1",
            ));
        }
        Expr::Collate { .. } | Expr::IsNormalized { .. } | Expr::Convert { .. } => {
            return Err(unsupported(
                &expr.to_string(),
                "texts are UTF-8, and compare by their bytes",
            ));
        }
        _ => {
            if let Some(replacement) = replacement(expr)? {
                *expr = replacement;
            }
        }
    }
    Ok(())
}

fn replacement(expr: &Expr) -> Result<Option<Expr>, Error> {
    Ok(Some(match expr {
        Expr::Substring {
            expr,
            substring_from: Some(pattern),
            substring_for,
            shorthand: false,
            ..
        } if is_text(pattern) => {
            if substring_for.is_some() {
                let what = "substring with a pattern and an escape character";
                return Err(unsupported(
                    what,
                    "write substring(text FROM 'regular expression')",
                ));
            }
            call_with("regexp_substring", [*expr.clone(), *pattern.clone()])
        }
        Expr::Cast { data_type, .. } => {
            let Some((count, is_padded)) = length(data_type) else {
                return Ok(None);
            };
            let count = Expr::value(Value::Number(count.to_string(), false));
            let cut = call_with("left", [expr.clone(), count]);
            // The spaces at the end of a `char(n)` have no meaning.
            let cut = if is_padded {
                call_with("rtrim", [cut])
            } else {
                cut
            };
            cast(cut, DataType::Text)
        }
        Expr::Value(literal) => match &literal.value {
            Value::UnicodeStringLiteral(text) => string(text),
            _ => return Ok(None),
        },
        _ => return each_pattern(expr),
    }))
}

fn is_text(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_text(inner),
        Expr::BinaryOp { op, .. } => {
            matches!(op, BinaryOperator::StringConcat | BinaryOperator::LongArrow)
        }
        Expr::Cast { data_type, .. } => matches!(data_type, DataType::Text | DataType::Varchar(_)),
        Expr::Value(literal) if matches!(literal.value, Value::DollarQuotedString(_)) => true,
        _ => string_of(expr).is_some(),
    }
}

/// Returns the length to which a cast cuts a text, and true for `char`.
pub(crate) fn length(data_type: &DataType) -> Option<(u64, bool)> {
    let (length, is_padded) = match data_type {
        DataType::Varchar(length)
        | DataType::CharacterVarying(length)
        | DataType::CharVarying(length) => (length, false),
        DataType::Char(length) | DataType::Character(length) => (length, true),
        _ => return None,
    };
    match length {
        Some(CharacterLength::IntegerLength { length, .. }) => Some((*length, is_padded)),
        _ => is_padded.then_some((1, true)),
    }
}

/// Converts `x LIKE ANY (ARRAY[a, b])` to `x LIKE a OR x LIKE b`, and `ALL` to `AND`.
fn each_pattern(expr: &Expr) -> Result<Option<Expr>, Error> {
    let (Expr::Like { any, pattern, .. } | Expr::ILike { any, pattern, .. }) = expr else {
        return Ok(None);
    };
    let (op, mut list) = match pattern.as_ref() {
        list if *any => (BinaryOperator::Or, list),
        Expr::Function(call) => match argument_of_all(call) {
            Some(list) => (BinaryOperator::And, list),
            None => return Ok(None),
        },
        _ => return Ok(None),
    };
    while let Expr::Nested(inner) | Expr::Cast { expr: inner, .. } = list {
        list = inner;
    }
    let Expr::Array(patterns) = list else {
        let what = "LIKE ANY or LIKE ALL with a computed array";
        return Err(unsupported(what, "write the patterns as ARRAY['a%', 'b%']"));
    };
    let single = |one: &Expr| {
        let mut single = expr.clone();
        if let Expr::Like { any, pattern, .. } | Expr::ILike { any, pattern, .. } = &mut single {
            *any = false;
            **pattern = one.clone();
        }
        single
    };
    let join = |left, right| Expr::BinaryOp {
        left: Box::new(left),
        op: op.clone(),
        right: Box::new(right),
    };
    let none = || Expr::value(Value::Boolean(op == BinaryOperator::And));
    let all = patterns.elem.iter().map(single).reduce(join);
    Ok(Some(Expr::Nested(Box::new(all.unwrap_or_else(none)))))
}

/// The parser reads `ALL (list)` after `LIKE` as a call.
fn argument_of_all(call: &Function) -> Option<&Expr> {
    let is_all = call.name.to_string().eq_ignore_ascii_case("all");
    match super::plain_arguments(call).filter(|_| is_all)?.as_slice() {
        [list] => Some(*list),
        _ => None,
    }
}
