//! Bounds the recursion over a logical plan. A plan can be much larger than its statement, because
//! it contains a copy of a view or `WITH` query for each use, and the columns of `*` and
//! `NATURAL JOIN`. The optimizer turns lists into chains and merges expressions of different nodes,
//! so the check limits the size of a plan instead of its depth.

use crate::Error;
use crate::limits::{PLAN_NODES_MAX, RESULT_DEPTH_MAX, RESULT_FIELDS_MAX};
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::Result;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, LogicalPlan};

/// Checks a plan before any rule rewrites it.
pub(crate) fn check(plan: &LogicalPlan) -> Result<()> {
    let mut nodes = 0;
    plan.apply_with_subqueries(|node| {
        nodes += 1 + expression_nodes(node)?;
        check_nodes(nodes).map(|()| TreeNodeRecursion::Continue)
    })?;
    Ok(check_result(plan.schema().fields())?)
}

pub(crate) fn check_nodes(value: usize) -> Result<()> {
    if value > PLAN_NODES_MAX {
        let what = "with its views and WITH queries a count of operations of at least";
        return Err(Error::TooComplex {
            what,
            value,
            limit: PLAN_NODES_MAX,
        }
        .into());
    }
    Ok(())
}

/// Counts the nodes of an expression. The items of `IN` and of arrays stay siblings, so the largest
/// one counts.
pub(crate) fn nodes_of(expr: &Expr) -> Result<usize> {
    let mut sum = 0;
    let mut largest = 0;
    expr.apply_children(|child| {
        let nodes = nodes_of(child)?;
        (sum, largest) = (sum + nodes, nodes.max(largest));
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(1 + match expr {
        Expr::InList(_) => largest,
        Expr::ScalarFunction(call) if call.name() == "make_array" => largest,
        _ => sum,
    })
}

/// Counts the expressions of one node, without the columns that a projection only passes on.
fn expression_nodes(node: &LogicalPlan) -> Result<usize> {
    let mut count = 0;
    node.apply_expressions(|expr| {
        let unnamed = if let Expr::Alias(alias) = expr {
            alias.expr.as_ref()
        } else {
            expr
        };
        match (node, unnamed) {
            (LogicalPlan::Projection(_), Expr::Column(_)) => {}
            (LogicalPlan::Values(_), _) => count = nodes_of(expr)?.max(count),
            _ => count += nodes_of(expr)?,
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(count)
}

/// Checks the types of a result, which I/O threads encode recursively.
fn check_result(columns: &[FieldRef]) -> Result<(), Error> {
    let mut pending: Vec<(&FieldRef, usize)> = columns.iter().map(|column| (column, 1)).collect();
    let mut fields = 0;
    while let Some((field, depth)) = pending.pop() {
        fields += 1;
        for (what, value, limit) in [
            (
                "a result with a depth of types of at least",
                depth,
                RESULT_DEPTH_MAX,
            ),
            (
                "a result with a count of fields of at least",
                fields,
                RESULT_FIELDS_MAX,
            ),
        ] {
            if value > limit {
                return Err(Error::TooComplex { what, value, limit });
            }
        }
        pending.extend(
            children(field.data_type())
                .into_iter()
                .map(|child| (child, depth + 1)),
        );
    }
    Ok(())
}

fn children(data_type: &DataType) -> Vec<&FieldRef> {
    use DataType as T;
    match data_type {
        T::List(item) | T::LargeList(item) | T::ListView(item) | T::LargeListView(item) => {
            vec![item]
        }
        T::FixedSizeList(item, _) | T::Map(item, _) | T::RunEndEncoded(_, item) => vec![item],
        T::Struct(fields) => fields.iter().collect(),
        T::Union(fields, _) => fields.iter().map(|(_, field)| field).collect(),
        T::Dictionary(_, values) => children(values),
        _ => Vec::new(),
    }
}
