//! A subquery's reference to an outer column has the type from before type coercion, which for
//! UNION and CASE is that of the first branch. A comparison would cast the value to that type.

use crate::semantics;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchemaRef, Result};
use datafusion::execution::SessionState;
use datafusion::logical_expr::{Expr, LogicalPlan};
use std::sync::Arc;

/// Gives each reference the type that its column has when the plan runs.
pub(crate) fn rewrite(plan: LogicalPlan, state: &SessionState) -> Result<LogicalPlan> {
    let rewritten = plan.transform_up_with_subqueries(|mut node| {
        if let LogicalPlan::Join(join) = &mut node
            && uses_outer_columns(&join.right)
        {
            let outer = Vec::from_iter(final_schema(&join.left, state));
            join.right = Arc::new(with_types(join.right.as_ref().clone(), &outer)?.data);
        }
        let found = node.apply_subqueries(|subquery| {
            Ok(if uses_outer_columns(subquery) {
                TreeNodeRecursion::Stop
            } else {
                TreeNodeRecursion::Continue
            })
        })?;
        if found != TreeNodeRecursion::Stop {
            return Ok(Transformed::yes(node));
        }
        let inputs = node.inputs().into_iter();
        let outer = Vec::from_iter(inputs.filter_map(|input| final_schema(input, state)));
        let node = node.map_subqueries(|subquery| with_types(subquery, &outer))?;
        Ok(Transformed::yes(node.data))
    });
    Ok(rewritten?.data)
}

fn uses_outer_columns(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Subquery(subquery) => !subquery.outer_ref_columns.is_empty(),
        LogicalPlan::SubqueryAlias(alias) => uses_outer_columns(&alias.input),
        LogicalPlan::Projection(projection) => uses_outer_columns(&projection.input),
        _ => false,
    }
}

/// Returns `None` for an invalid plan, which the later steps report.
fn final_schema(plan: &LogicalPlan, state: &SessionState) -> Option<DFSchemaRef> {
    let plan = super::rewrite(semantics::rewrite(plan.clone(), state).ok()?).ok()?;
    let analyzer = state.analyzer();
    let analyzed = analyzer.execute_and_check(plan, state.config_options(), |_, _| {});
    Some(analyzed.ok()?.schema().clone())
}

fn with_types(subquery: LogicalPlan, outer: &[DFSchemaRef]) -> Result<Transformed<LogicalPlan>> {
    let with_type = |mut expr: Expr| -> Result<Transformed<Expr>> {
        if let Expr::OuterReferenceColumn(field, column) = &mut expr
            && let Some(found) = outer
                .iter()
                .find_map(|schema| Some(schema.field(schema.maybe_index_of_column(column)?)))
            && found.data_type() != field.data_type()
        {
            Arc::make_mut(field).set_data_type(found.data_type().clone());
            return Ok(Transformed::yes(expr));
        }
        Ok(Transformed::no(expr))
    };
    subquery.transform_up(|node| node.map_expressions(|expr| expr.transform_up(with_type)))
}
