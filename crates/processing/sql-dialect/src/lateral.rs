//! `FROM t, unnest(t.list) AS element`. DataFusion plans a correlated join that it cannot run, so
//! the join becomes an unnest of a column that is added to its left side.

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{
    Column, DFSchema, JoinType, NullHandling, Result, UnnestOptions, not_impl_err,
};
use datafusion::logical_expr::{Expr, Join, LogicalPlan, LogicalPlanBuilder, lit};

/// Name of the added column.
const LIST: &str = "__lateral_list";

pub(crate) fn rewrite(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewritten = plan.transform_up_with_subqueries(|node| {
        if let LogicalPlan::Join(join) = &node
            && let Some((list, columns)) = unnested_list(&join.right)
            && list.contains_outer()
        {
            return unnest(join, list.clone().unalias(), columns).map(Transformed::yes);
        }
        Ok(Transformed::no(node))
    });
    Ok(rewritten?.data)
}

/// Returns the list if a plan does nothing but unnest one, and the plan's columns as expressions
/// over [`LIST`]. Each is the element, or a field of it.
fn unnested_list(plan: &LogicalPlan) -> Option<(&Expr, Vec<Expr>)> {
    match plan {
        LogicalPlan::SubqueryAlias(alias) => unnested_list(&alias.input),
        LogicalPlan::Subquery(subquery) => unnested_list(&subquery.subquery),
        LogicalPlan::Projection(projection) => {
            let (list, inputs) = unnested_list(&projection.input)?;
            let schema = projection.input.schema();
            let columns = projection
                .expr
                .iter()
                .map(|expr| part_of(expr, schema, &inputs));
            Some((list, columns.collect::<Option<_>>()?))
        }
        LogicalPlan::Unnest(unnest) if matches!(&unnest.list_type_columns[..], [(_, list)] if list.depth == 1) =>
        {
            let LogicalPlan::Projection(source) = unnest.input.as_ref() else {
                return None;
            };
            match (source.expr.as_slice(), source.input.as_ref()) {
                ([list], LogicalPlan::EmptyRelation(_)) => {
                    Some((list, vec![Expr::Column(Column::from_name(LIST))]))
                }
                _ => None,
            }
        }
        _ => None,
    }
}

/// Rewrites a column of `schema`, or a field of one, to use `inputs` in place of the columns.
fn part_of(expr: &Expr, schema: &DFSchema, inputs: &[Expr]) -> Option<Expr> {
    match expr {
        Expr::Alias(alias) => part_of(&alias.expr, schema, inputs),
        Expr::Column(column) => inputs.get(schema.maybe_index_of_column(column)?).cloned(),
        // A column of `json_to_record` is null without an element, as a left join needs.
        _ if expr.exists(|part| Ok(is_record_member(part))).ok()? => {
            let replaced = expr.clone().transform_up(|part| match &part {
                Expr::Column(column) => {
                    let at = schema.index_of_column(column)?;
                    Ok(Transformed::yes(inputs[at].clone()))
                }
                _ => Ok(Transformed::no(part)),
            });
            Some(replaced.ok()?.data)
        }
        Expr::ScalarFunction(call) if call.name() == "get_field" => {
            let [row, name @ Expr::Literal(..)] = call.args.as_slice() else {
                return None;
            };
            Some(
                call.func
                    .call(vec![part_of(row, schema, inputs)?, name.clone()]),
            )
        }
        _ => None,
    }
}

fn is_record_member(expr: &Expr) -> bool {
    let name = crate::functions::json_forms::RECORD_MEMBER.name;
    matches!(expr, Expr::ScalarFunction(call) if call.name() == name)
}

fn unnest(join: &Join, list: Expr, columns: Vec<Expr>) -> Result<LogicalPlan> {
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
        Expr::OuterReferenceColumn(_, column) if join.left.schema().has_column(&column) => {
            Ok(Transformed::yes(Expr::Column(column)))
        }
        other => Ok(Transformed::no(other)),
    })?;
    let left = || join.left.schema().columns().into_iter().map(Expr::Column);
    let right = columns
        .into_iter()
        .zip(join.right.schema().iter())
        .map(|(expr, (table, field))| expr.alias_qualified(table.cloned(), field.name()));
    LogicalPlanBuilder::from(join.left.clone())
        .project(left().chain([list.data.alias(LIST)]))?
        .unnest_column_with_options(
            Column::from_name(LIST),
            UnnestOptions::new().with_null_handling(nulls),
        )?
        .project(left().chain(right))?
        .filter(filter)?
        .build()
}
