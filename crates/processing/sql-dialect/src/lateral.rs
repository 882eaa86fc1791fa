//! `FROM t, unnest(t.list) AS element`. DataFusion plans a correlated join that it cannot run, so
//! the join becomes an unnest of a column that is added to its left side.

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, JoinType, NullHandling, Result, UnnestOptions, not_impl_err};
use datafusion::logical_expr::{Expr, Join, LogicalPlan, LogicalPlanBuilder, lit};

/// Name of the added column.
const LIST: &str = "__lateral_list";

pub(crate) fn rewrite(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewritten = plan.transform_up_with_subqueries(|node| {
        if let LogicalPlan::Join(join) = &node
            && let Some(list) = unnested_list(&join.right).filter(|list| list.contains_outer())
        {
            return unnest(join, list.clone().unalias()).map(Transformed::yes);
        }
        Ok(Transformed::no(node))
    });
    Ok(rewritten?.data)
}

/// Returns the list if a plan does nothing but unnest one.
fn unnested_list(plan: &LogicalPlan) -> Option<&Expr> {
    let renames = |exprs: &[Expr]| matches!(exprs, [one] if matches!(one.clone().unalias_nested().data, Expr::Column(_)));
    match plan {
        LogicalPlan::SubqueryAlias(alias) => unnested_list(&alias.input),
        LogicalPlan::Subquery(subquery) => unnested_list(&subquery.subquery),
        LogicalPlan::Projection(projection) if renames(&projection.expr) => {
            unnested_list(&projection.input)
        }
        LogicalPlan::Unnest(unnest) if matches!(&unnest.list_type_columns[..], [(_, list)] if list.depth == 1) =>
        {
            let LogicalPlan::Projection(source) = unnest.input.as_ref() else {
                return None;
            };
            match (source.expr.as_slice(), source.input.as_ref()) {
                ([list], LogicalPlan::EmptyRelation(_)) => Some(list),
                _ => None,
            }
        }
        _ => None,
    }
}

fn unnest(join: &Join, list: Expr) -> Result<LogicalPlan> {
    let filter = join.filter.clone().unwrap_or_else(|| lit(true));
    let nulls = match join.join_type {
        JoinType::Inner if join.on.is_empty() => NullHandling::Drop,
        JoinType::Left if join.on.is_empty() && filter == lit(true) => {
            NullHandling::PreserveAndExpandEmpty
        }
        _ => {
            return not_impl_err!(
                "a join with unnest other than JOIN ... ON and LEFT JOIN ... ON true"
            );
        }
    };
    let list = list.transform(|expr| match expr {
        Expr::OuterReferenceColumn(_, column) => Ok(Transformed::yes(Expr::Column(column))),
        other => Ok(Transformed::no(other)),
    })?;
    let left = || join.left.schema().columns().into_iter().map(Expr::Column);
    let (table, field) = join.right.schema().qualified_field(0);
    let element =
        Expr::Column(Column::from_name(LIST)).alias_qualified(table.cloned(), field.name());
    LogicalPlanBuilder::from(join.left.clone())
        .project(left().chain([list.data.alias(LIST)]))?
        .unnest_column_with_options(
            Column::from_name(LIST),
            UnnestOptions::new().with_null_handling(nulls),
        )?
        .project(left().chain([element]))?
        .filter(filter)?
        .build()
}
