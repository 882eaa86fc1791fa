//! The average of integers is a float here, but a `numeric` in PostgreSQL. Its cast to an integer
//! must therefore round a half away from zero, and not to the even neighbour.

use super::type_of;
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::functions::math::round;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan};

pub(super) fn rewrite(plan: LogicalPlan) -> Result<LogicalPlan> {
    Ok(plan.transform_up_with_subqueries(round_casts)?.data)
}

fn round_casts(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let [input] = node.inputs()[..] else {
        return Ok(Transformed::no(node));
    };
    let input = input.clone();
    let needs_rounding = |expr: &Expr| {
        matches!(expr, Expr::Cast(cast) if cast.field.data_type().is_integer()
            && type_of(&cast.expr, input.schema()).is_floating()
            && is_exact(&cast.expr, &input))
    };
    let names = NamePreserver::new(&node);
    node.map_expressions(|expr| {
        if matches!(expr, Expr::GroupingSet(_)) || !expr.exists(|part| Ok(needs_rounding(part)))? {
            return Ok(Transformed::no(expr));
        }
        let name = names.save(&expr);
        let rounded = expr.transform_up(|part| match needs_rounding(&part) {
            true => part.map_children(|value| Ok(Transformed::yes(round().call(vec![value])))),
            false => Ok(Transformed::no(part)),
        })?;
        Ok(rounded.update_data(|expr| name.restore(expr)))
    })
}

/// Returns whether PostgreSQL computes a value from the rows of `input` without floats.
fn is_exact(value: &Expr, input: &LogicalPlan) -> bool {
    let all = |args: &[Expr]| args.iter().all(|arg| is_exact(arg, input));
    match value {
        Expr::Alias(alias) => is_exact(&alias.expr, input),
        Expr::Negative(value) => is_exact(value, input),
        Expr::BinaryExpr(both) => is_exact(&both.left, input) && is_exact(&both.right, input),
        _ if !type_of(value, input.schema()).is_floating() => true,
        Expr::AggregateFunction(call) => call.func.name() == "avg" && all(&call.params.args),
        Expr::WindowFunction(call) => call.fun.name() == "avg" && all(&call.params.args),
        Expr::ScalarFunction(call) => call.name() == "coalesce" && all(&call.args),
        Expr::ScalarSubquery(query) => is_exact_column(&query.subquery, 0),
        Expr::Column(column) => {
            let index = input.schema().maybe_index_of_column(column);
            index.is_some_and(|index| is_exact_column(input, index))
        }
        _ => false,
    }
}

fn is_exact_column(plan: &LogicalPlan, index: usize) -> bool {
    use LogicalPlan as P;
    let from_end = plan.schema().fields().len().saturating_sub(index + 1);
    let among_last = |values: &[Expr]| {
        Some(is_exact(
            values.iter().nth_back(from_end)?,
            plan.inputs()[0],
        ))
    };
    let passed = || is_exact_column(plan.inputs()[0], index);
    match plan {
        P::Projection(rows) => among_last(&rows.expr).unwrap_or(false),
        P::Aggregate(groups) => among_last(&groups.aggr_expr).unwrap_or(false),
        P::Window(window) => among_last(&window.window_expr).unwrap_or_else(passed),
        P::Filter(_) | P::Sort(_) | P::Limit(_) | P::SubqueryAlias(_) => passed(),
        P::Join(join) => {
            let column = Expr::from(plan.schema().qualified_field(index));
            [&join.left, &join.right].into_iter().any(|side| {
                type_of(&column, side.schema()).is_floating() && is_exact(&column, side)
            })
        }
        _ => false,
    }
}
