//! Turns ROLLUP, CUBE and GROUPING SETS into a union with one plain aggregate for each set. The
//! aggregate of an empty set has no keys, so it has its row also without any input.

use super::column;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Result, ScalarValue};
use datafusion::functions_aggregate::count::count;
use datafusion::logical_expr::utils::{enumerate_grouping_sets, grouping_set_to_exprlist};
use datafusion::logical_expr::{Aggregate, Expr, GroupingSet, LogicalPlan, Projection, Union, lit};
use millstream_sql_dialect::unsupported;
use std::sync::Arc;

/// Maximum product of the numbers of sets in one query. Each set repeats the plan below it.
const SETS_MAX: usize = 128;

pub(super) fn expand(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut copies = 1;
    let expanded = plan.transform_up(|plan| {
        let LogicalPlan::Aggregate(node) = &plan else {
            return Ok(Transformed::no(plan));
        };
        // The product with the empty set lists the sets of a ROLLUP or a CUBE.
        let empty = Expr::GroupingSet(GroupingSet::GroupingSets(vec![Vec::new()]));
        let listed = match node.group_expr.as_slice() {
            [sets @ Expr::GroupingSet(_)] => enumerate_grouping_sets(vec![sets.clone(), empty])?,
            _ => Vec::new(),
        };
        let [Expr::GroupingSet(GroupingSet::GroupingSets(sets))] = listed.as_slice() else {
            return Ok(Transformed::no(plan));
        };
        copies *= sets.len();
        if copies > SETS_MAX {
            let what = format!("a continuous query with more than {SETS_MAX} grouping sets");
            let instead = "group by all keys, and use CUBE in a query over the result";
            return Err(unsupported(&what, instead).into());
        }
        let inputs = sets.iter().map(|set| rows_of(set, node).map(Arc::new));
        Ok(Transformed::yes(LogicalPlan::Union(Union {
            inputs: inputs.collect::<Result<_>>()?,
            schema: node.schema.clone(),
        })))
    });
    Ok(expanded?.data)
}

/// Returns the rows of one set with the columns of `node`: all keys, the grouping id, and the calls.
fn rows_of(set: &[Expr], node: &Aggregate) -> Result<LogicalPlan> {
    let all_keys = grouping_set_to_exprlist(&node.group_expr)?;
    let keys = all_keys.iter().copied().filter(|key| set.contains(key));
    let keys = Vec::from_iter(keys.cloned());
    let mut calls = node.aggr_expr.clone();
    if keys.is_empty() && calls.is_empty() {
        calls.push(count(lit(1_i64)));
    }
    let groups = Aggregate::try_new(node.input.clone(), keys, calls)?;
    let mut columns = (0..groups.schema.fields().len()).map(|at| column(&groups.schema, at));
    let mut values = Vec::new();
    // The id has one bit for each key that the set lacks. The last key has the lowest bit.
    let mut id = 0_u64;
    for (key, field) in all_keys.iter().zip(node.schema.fields()) {
        id <<= 1;
        if set.contains(key) {
            values.extend(columns.next());
        } else {
            values.push(lit(ScalarValue::try_from(field.data_type())?));
            id |= 1;
        }
    }
    let layout = node.schema.field(values.len()).data_type();
    values.push(lit(ScalarValue::from(id).cast_to(layout)?));
    values.extend(columns);
    let named = values.into_iter().zip(node.schema.columns());
    let named = named.map(|(value, name)| value.alias_qualified(name.relation, name.name));
    let named = named.collect();
    let groups = Arc::new(LogicalPlan::Aggregate(groups));
    Projection::try_new_with_schema(named, groups, node.schema.clone()).map(LogicalPlan::Projection)
}
