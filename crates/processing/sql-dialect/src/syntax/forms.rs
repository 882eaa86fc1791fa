//! PostgreSQL's forms of expressions that DataFusion lacks: fields of any value, and lists of
//! patterns.

use super::{normalized, string};
use crate::Error;
use crate::set_returning::call_with;
use crate::statement::unsupported;
use datafusion::sql::sqlparser::ast::{
    AccessExpr, BinaryOperator, Expr, Function, Ident, SelectItem, UnaryOperator, Value,
};

/// Gives a result column the name of its field, which [`rewrite`] would hide.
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
            && matches!(expr, Expr::CompoundFieldAccess { .. })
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
            left,
            op: BinaryOperator::Overlaps,
            right,
        } => {
            let period = |row| super::row_values::fields(row).filter(|ends| ends.len() == 2);
            let Some((one, other)) = period(left).zip(period(right)) else {
                let reason = "OVERLAPS takes two periods, each as (start, end)".to_owned();
                return Err(Error::Syntax { reason });
            };
            *expr = call_with("overlaps", one.into_iter().chain(other).cloned());
        }
        Expr::Collate { .. } | Expr::IsNormalized { .. } | Expr::Convert { .. } => {
            return Err(unsupported(
                &expr.to_string(),
                "Millstream has no collations; texts are UTF-8, and compare by their bytes",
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
        // DataFusion plans it as `substring`, for which a quoted start is a pattern.
        Expr::Substring {
            expr,
            substring_from: Some(start),
            substring_for: count,
            shorthand: true,
            ..
        } => {
            let args = [expr, start].into_iter().chain(count);
            call_with("substr", args.map(|arg| Expr::clone(arg)))
        }
        Expr::Value(literal) => match &literal.value {
            Value::UnicodeStringLiteral(text) => string(text),
            _ => return Ok(None),
        },
        _ => return each_pattern(expr),
    }))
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
pub(super) fn argument_of_all(call: &Function) -> Option<&Expr> {
    let is_all = call.name.to_string().eq_ignore_ascii_case("all");
    match super::plain_arguments(call).filter(|_| is_all)?.as_slice() {
        [list] => Some(*list),
        _ => None,
    }
}
