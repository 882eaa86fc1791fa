//! Places in which a literal with a point stays a float.

use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DataType, Expr, Query, SetExpr, Value, VisitMut, visit_expressions_mut,
};
use std::convert::Infallible;
use std::ops::ControlFlow;

/// The first term of a recursive query sets the types, so later rows would be cut to the digits of
/// its literals.
pub(super) fn in_recursion(query: &mut Query) {
    let recursive = query.with.iter_mut().filter(|with| with.recursive);
    for table in recursive.flat_map(|with| &mut with.cte_tables) {
        if let SetExpr::SetOperation { left, .. } = table.query.body.as_mut() {
            convert(left);
        }
    }
}

/// DataFusion cannot plan an operation on arrays that mixes decimals and floats.
pub(crate) fn in_array_operations(statement: &mut Statement) {
    match statement {
        Statement::Explain(explain) => in_array_operations(&mut explain.statement),
        Statement::Statement(sql) => for_each(sql, |expr| match expr {
            Expr::AnyOp { .. }
            | Expr::AllOp { .. }
            | Expr::BinaryOp {
                op:
                    BinaryOperator::AtArrow
                    | BinaryOperator::ArrowAt
                    | BinaryOperator::PGOverlap
                    | BinaryOperator::StringConcat,
                ..
            } => convert(expr),
            Expr::Function(call)
                if call
                    .name
                    .to_string()
                    .to_ascii_lowercase()
                    .starts_with("array_") =>
            {
                convert(call)
            }
            _ => {}
        }),
        _ => {}
    }
}

fn convert(part: &mut impl VisitMut) {
    for_each(part, |expr| {
        if let Expr::Value(literal) = &*expr
            && let Value::Number(digits, _) = &literal.value
            && digits.contains('.')
        {
            *expr = super::calls::cast(super::string(digits), DataType::DoublePrecision);
        }
    });
}

fn for_each(part: &mut impl VisitMut, change: fn(&mut Expr)) {
    let ControlFlow::Continue(()) = visit_expressions_mut(part, |expr| {
        change(expr);
        ControlFlow::<Infallible>::Continue(())
    });
}
