//! Turns the syntax whose types DataFusion's planner would check or convert into calls of stubs.
//! This is the last pass over the tree, because earlier ones name columns by their texts.

use super::{ALL, ANY, CASE, LIST, OPERATOR, UNTYPED};
use crate::Error;
use crate::functions::interval_text::interval_literal;
use crate::set_returning::call_with;
use crate::syntax::calls::cast;
use crate::syntax::string;
use crate::walk::{walk_expressions, walk_expressions_mut, walk_mut};
use datafusion::sql::sqlparser::ast::{
    AccessExpr, DataType, ExactNumberInfo, Expr, FunctionArg, FunctionArgExpr, FunctionArguments,
    Interval, Query, SelectItem, SetExpr, Subscript, TableFactor, UnaryOperator, Value, VisitMut,
    VisitorMut,
};
use std::ops::ControlFlow;

/// Most digits of a literal that DataFusion reads as a `Decimal128`.
const DIGITS_MAX: usize = 38;
/// Most `CASE` expressions inside each other that the planner gets.
const NESTED_CASES_MAX: usize = 3;

pub(crate) fn rewrite(tree: &mut impl VisitMut) -> Result<(), Error> {
    let error = walk_mut(tree, &mut Rewriter).break_value();
    error.map_or(Ok(()), Err)
}

/// Turns each `CASE` with several others inside it into a call of [`CASE`].
pub(crate) fn hide_nested_cases(tree: &mut impl VisitMut) {
    let _ = walk_expressions_mut(tree, |expr| {
        let mut cases = 0..NESTED_CASES_MAX;
        let mut is_too_many = |part: &Expr| match part {
            Expr::Case { .. } if cases.next().is_none() => ControlFlow::Break(()),
            Expr::Function(call) if call.name.to_string() == CASE => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        };
        if matches!(expr, Expr::Case { .. })
            && walk_expressions(&*expr, &mut is_too_many).is_break()
            && let Expr::Case {
                operand,
                conditions,
                else_result,
                ..
            } = take(expr)
        {
            let mut args = vec![Expr::value(Value::Boolean(operand.is_some()))];
            args.extend(operand.map(|it| *it));
            args.extend(
                conditions
                    .into_iter()
                    .flat_map(|it| [it.condition, it.result]),
            );
            args.extend(else_result.map(|it| *it));
            *expr = call_with(CASE, args);
        }
        ControlFlow::<()>::Continue(())
    });
}

/// The planner needs both bounds of a slice such as `a[2:]`.
fn close_slice(access: &mut AccessExpr) {
    if let AccessExpr::Subscript(Subscript::Slice {
        lower_bound,
        upper_bound,
        ..
    }) = access
    {
        let bound = |index: i32| Expr::value(Value::Number(index.to_string(), false));
        lower_bound.get_or_insert_with(|| bound(1));
        upper_bound.get_or_insert_with(|| bound(i32::MAX));
    }
}

struct Rewriter;

impl VisitorMut for Rewriter {
    type Break = Error;

    /// The planner casts the cells of `VALUES`, and the columns of a recursive term.
    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<Error> {
        let recursive = query.with.iter_mut().filter(|with| with.recursive);
        for table in recursive.flat_map(|with| &mut with.cte_tables) {
            if let SetExpr::SetOperation { right, .. } = table.query.body.as_mut() {
                hide_columns(right);
            }
        }
        let mut bodies = vec![query.body.as_mut()];
        while let Some(body) = bodies.pop() {
            match body {
                SetExpr::Values(values) => {
                    let cells = values.rows.iter_mut().flat_map(|row| row.iter_mut());
                    cells.for_each(|cell| wrap(UNTYPED, cell));
                }
                SetExpr::SetOperation { left, right, .. } => {
                    bodies.extend([left.as_mut(), right.as_mut()]);
                }
                _ => {}
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Error> {
        if let TableFactor::UNNEST { array_exprs, .. } = table {
            array_exprs.iter_mut().for_each(|list| wrap(LIST, list));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        if let Expr::Interval(interval) = expr {
            *interval = match spelled(interval) {
                Ok(spelled) => spelled,
                Err(error) => return ControlFlow::Break(error),
            };
        } else if let Expr::CompoundFieldAccess { access_chain, .. } = expr {
            access_chain.iter_mut().for_each(close_slice);
        } else if let Some(digits) = number(expr)
            && (digits.contains(['e', 'E']) || digits.len() > DIGITS_MAX)
        {
            let digits = string(&expr.to_string().replace('_', ""));
            *expr = cast(digits, DataType::Numeric(ExactNumberInfo::None));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        if number(expr).is_some() {
            return ControlFlow::Continue(());
        }
        let call = |name: &str, symbol: &dyn ToString, operands: Vec<&mut Box<Expr>>| {
            let operands = operands.into_iter().map(|operand| take(operand));
            call_with(
                name,
                [string(&symbol.to_string())].into_iter().chain(operands),
            )
        };
        let is_array = |right: &Expr| !matches!(right, Expr::Subquery(_));
        *expr = match expr {
            Expr::UnaryOp { op, expr } => call(OPERATOR, op, vec![expr]),
            Expr::IsDistinctFrom(left, right) => {
                call(OPERATOR, &"IS DISTINCT FROM", vec![left, right])
            }
            Expr::IsNotDistinctFrom(left, right) => {
                call(OPERATOR, &"IS NOT DISTINCT FROM", vec![left, right])
            }
            Expr::AnyOp {
                left,
                compare_op,
                right,
                ..
            } if is_array(right) => call(ANY, compare_op, vec![left, right]),
            Expr::AllOp {
                left,
                compare_op,
                right,
            } if is_array(right) => call(ALL, compare_op, vec![left, right]),
            // The planner does not show the columns of outer queries to the elements of an array.
            Expr::Array(array) => call_with("make_array", std::mem::take(&mut array.elem)),
            Expr::Tuple(fields) if !fields.is_empty() => call_with("row", std::mem::take(fields)),
            Expr::Function(unnest) if unnest.name.to_string().eq_ignore_ascii_case("unnest") => {
                if let FunctionArguments::List(list) = &mut unnest.args
                    && let [FunctionArg::Unnamed(FunctionArgExpr::Expr(list))] = &mut list.args[..]
                {
                    wrap(LIST, list);
                }
                return ControlFlow::Continue(());
            }
            _ => return ControlFlow::Continue(()),
        };
        ControlFlow::Continue(())
    }
}

/// Returns the digits of a literal number, which can have a minus sign.
fn number(expr: &Expr) -> Option<&str> {
    let unsigned = match expr {
        Expr::UnaryOp {
            op: UnaryOperator::Minus,
            expr,
        } => expr,
        other => other,
    };
    match unsigned {
        Expr::Value(literal) => match &literal.value {
            Value::Number(digits, _) => Some(digits),
            _ => None,
        },
        _ => None,
    }
}

/// Reads an interval as PostgreSQL does, and spells it so that DataFusion reads the same value.
fn spelled(interval: &Interval) -> Result<Interval, Error> {
    let parts = interval_literal(interval)?;
    let text = format!(
        "{} months {} days {} nanoseconds",
        parts.months, parts.days, parts.nanoseconds
    );
    Ok(Interval {
        value: Box::new(string(&text)),
        leading_field: None,
        leading_precision: None,
        last_field: None,
        fractional_seconds_precision: None,
    })
}

fn hide_columns(body: &mut SetExpr) {
    match body {
        SetExpr::Select(select) => {
            for item in &mut select.projection {
                if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item
                {
                    wrap(UNTYPED, expr);
                }
            }
        }
        SetExpr::Query(query) if query.order_by.is_none() => hide_columns(&mut query.body),
        _ => {}
    }
}

fn wrap(name: &str, expr: &mut Expr) {
    *expr = call_with(name, [take(expr)]);
}

fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, Expr::value(Value::Null))
}
