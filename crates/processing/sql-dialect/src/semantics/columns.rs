//! Converts values that meet outside of one expression: in a union, in the keys of a join, and in
//! `IN`, `ANY` and `ALL` with a subquery.

use crate::subqueries::with_value;
use arrow::datatypes::Field;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, JoinConstraint, Result};
use datafusion::logical_expr::expr::{InSubquery, SetComparison};
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, Projection, Union};
use std::sync::Arc;

/// Returns the replacement of a value that meets values of the given field.
pub(super) type Convert<'a> = &'a dyn Fn(&Expr, &DFSchema, &Field) -> Result<Option<Expr>>;

/// Replaces the columns for which `convert` has a result, and keeps their names. Returns whether
/// there was one.
pub(crate) fn replace_columns(
    plan: &mut Arc<LogicalPlan>,
    convert: impl Fn(usize, &Expr, &DFSchema) -> Result<Option<Expr>>,
) -> Result<bool> {
    let mut is_changed = false;
    let mut exprs = Vec::new();
    for (index, column) in plan.schema().columns().into_iter().enumerate() {
        let old = Expr::Column(column.clone());
        let new = convert(index, &old, plan.schema())?;
        is_changed |= new.is_some();
        exprs.push(new.map_or(old, |new| new.alias_qualified(column.relation, column.name)));
    }
    if is_changed {
        let projection = Projection::try_new(exprs, plan.clone())?;
        *plan = Arc::new(LogicalPlan::Projection(projection));
    }
    Ok(is_changed)
}

/// Converts the inputs of a union, and derives its columns from them.
pub(super) fn union(plan: LogicalPlan, convert: Convert<'_>) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Union(union) = &plan else {
        return Ok(Transformed::no(plan));
    };
    let mut inputs = union.inputs.clone();
    let mut is_changed = false;
    for input in &mut inputs {
        is_changed |= replace_columns(input, |index, column, schema| {
            let others = union.inputs.iter().map(|other| other.schema().field(index));
            let mut converted = others.map(|other| convert(column, schema, other));
            converted.find_map(Result::transpose).transpose()
        })?;
    }
    Ok(if is_changed {
        Transformed::yes(LogicalPlan::Union(Union::try_new_with_loose_types(inputs)?))
    } else {
        Transformed::no(plan)
    })
}

/// Converts the keys of `USING`, `INTERSECT` and `EXCEPT`.
pub(super) fn join_keys(
    mut plan: LogicalPlan,
    convert: Convert<'_>,
) -> Result<Transformed<LogicalPlan>> {
    let mut is_changed = false;
    if let LogicalPlan::Join(join) = &mut plan {
        for (left, right) in &mut join.on {
            let of_left = left.to_field(join.left.schema())?.1;
            let of_right = right.to_field(join.right.schema())?.1;
            for (key, input, other) in [(left, &join.left, of_right), (right, &join.right, of_left)]
            {
                if let Some(new) = convert(key, input.schema(), &other)? {
                    *key = new;
                    is_changed = true;
                }
            }
        }
        if is_changed {
            // The keys of `USING` must be columns.
            join.join_constraint = JoinConstraint::On;
        }
    }
    Ok(Transformed::new_transformed(plan, is_changed))
}

/// Converts both sides of `IN`, `ANY` or `ALL`, and returns whether one has changed.
pub(super) fn subquery_test(
    test: &mut Expr,
    schema: &DFSchema,
    convert: Convert<'_>,
) -> Result<bool> {
    let (Expr::InSubquery(InSubquery { expr, subquery, .. })
    | Expr::SetComparison(SetComparison { expr, subquery, .. })) = test
    else {
        return Ok(false);
    };
    let rows = subquery.subquery.schema().clone();
    let [column] = &rows.columns()[..] else {
        return Ok(false);
    };
    let of_left = expr.to_field(schema)?.1;
    let left = convert(expr, schema, rows.field(0))?;
    let has_right = convert(&Expr::Column(column.clone()), &rows, &of_left)?.is_some();
    if has_right {
        *subquery = with_value(subquery, "__compared", |value, schema| {
            Ok(convert(&value, schema, &of_left)?.unwrap_or(value))
        })?;
    }
    let is_changed = has_right || left.is_some();
    if let Some(left) = left {
        **expr = left;
    }
    Ok(is_changed)
}
