//! Refuses queries whose meaning depends on the name of a stored expression without `AS`. A view or
//! table calls `shop::bigint` "shops.shop", where PostgreSQL says `shop`. So a natural join would
//! not compare that column, and `shop` in a subquery would mean a column of the outer query.

use super::relations::Relation;
use crate::Error;
use datafusion::common::Result;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, LogicalPlan};
use std::collections::HashSet;
use std::ops::ControlFlow;

pub(crate) fn check_outer_columns(plan: &LogicalPlan, bare_names: &HashSet<String>) -> Result<()> {
    let check = |node: &LogicalPlan, part: &Expr| -> Result<TreeNodeRecursion> {
        if let Expr::OuterReferenceColumn(_, outer) = part
            && bare_names.contains(&outer.name)
        {
            let inputs = node.inputs().into_iter();
            let columns = Vec::from_iter(inputs.flat_map(|input| input.schema().columns()));
            let stored = columns.iter().filter(|column| column.relation.is_some());
            let names = Vec::from_iter(stored.map(|column| column.name.as_str()));
            if let Some(error) = ambiguity(&outer.name, &names, "write table.column") {
                return Err(error.into());
            }
        }
        Ok(TreeNodeRecursion::Continue)
    };
    plan.apply_with_subqueries(|node| {
        node.apply_expressions(|expr| expr.apply(|part| check(node, part)))
    })
    .map(drop)
}

pub(super) fn check_natural_join(side: &Relation, other: &Relation) -> ControlFlow<Error> {
    let names = Vec::from_iter(other.columns.iter().map(|(name, _)| name.as_str()));
    let mut columns = side.columns.iter();
    let error = columns.find_map(|(name, _)| ambiguity(name, &names, "join with ON"));
    error.map_or(ControlFlow::Continue(()), ControlFlow::Break)
}

/// Returns an error if one of `columns` would have this name only in PostgreSQL.
fn ambiguity(name: &str, columns: &[&str], instead: &str) -> Option<Error> {
    let stored = columns.iter().find(|column| {
        let function = column.split_once('(').map(|(function, _)| function);
        function.or_else(|| column.rsplit('.').next()) == Some(name)
    })?;
    (!columns.contains(&name)).then(|| Error::Invalid {
        reason: format!(
            "the name {name:?} could also mean the column {stored:?}; name that column with AS in its view or table, or {instead}"
        ),
    })
}
