//! Offsets and timestamps that a query still needs, from DataFusion's dynamic filters.
//!
//! The operators for `ORDER BY _offset DESC LIMIT 5` and `max(_timestamp)` publish a filter that
//! matches all rows that could still change their result. The scan of a topic uses it to decide
//! which offsets it reads next and when it stops.

use super::prune::{Scope, bound, comparison_scope, position_named};
use datafusion::common::ScalarValue;
use datafusion::error::DataFusionError;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{
    BinaryExpr, Column, DynamicFilterPhysicalExpr, IsNullExpr, Literal,
};
use datafusion::physical_expr::utils::collect_columns;
use std::sync::Arc;

/// Maximum number of alternatives. A filter with more of them matches every record.
const ALTERNATIVES_MAX: usize = 16;

/// Returns whether `filter` is a dynamic filter on partitions, offsets or timestamps.
pub(crate) fn filters_positions(filter: &Arc<dyn PhysicalExpr>) -> bool {
    filter.is::<DynamicFilterPhysicalExpr>()
        && collect_columns(filter)
            .iter()
            .any(|column| position_named(column.name()).is_some())
}

/// Returns scopes that together contain every record that currently matches `filter`.
pub(crate) fn current_scopes(
    filter: &Arc<dyn PhysicalExpr>,
) -> Result<Vec<Scope>, DataFusionError> {
    let scopes = alternatives(filter)?;
    Ok(if scopes.len() > ALTERNATIVES_MAX {
        vec![Scope::ALL]
    } else {
        scopes
    })
}

fn alternatives(filter: &Arc<dyn PhysicalExpr>) -> Result<Vec<Scope>, DataFusionError> {
    if let Some(dynamic) = filter.downcast_ref::<DynamicFilterPhysicalExpr>() {
        return alternatives(&dynamic.current()?);
    }
    if literal(filter) == Some(&ScalarValue::Boolean(Some(false))) {
        return Ok(Vec::new());
    }
    if let Some(null) = filter.downcast_ref::<IsNullExpr>() {
        // Positions are never null.
        return Ok(if column(null.arg()).is_some() {
            Vec::new()
        } else {
            vec![Scope::ALL]
        });
    }
    let Some(binary) = filter.downcast_ref::<BinaryExpr>() else {
        return Ok(vec![Scope::ALL]);
    };
    match binary.op() {
        Operator::Or => {
            let mut scopes = alternatives(binary.left())?;
            scopes.extend(alternatives(binary.right())?);
            Ok(scopes)
        }
        Operator::And => {
            let left = alternatives(binary.left())?;
            let right = alternatives(binary.right())?;
            if left.len().saturating_mul(right.len()) > ALTERNATIVES_MAX {
                return Ok(vec![Scope::ALL]);
            }
            Ok(left
                .iter()
                .flat_map(|a| right.iter().map(|b| a.and(b)))
                .collect())
        }
        op => {
            let value = literal(binary.right()).and_then(bound);
            Ok(vec![
                column(binary.left())
                    .zip(value)
                    .map_or(Scope::ALL, |(at, value)| comparison_scope(at, *op, value)),
            ])
        }
    }
}

fn column(expr: &Arc<dyn PhysicalExpr>) -> Option<super::prune::Position> {
    position_named(expr.downcast_ref::<Column>()?.name())
}

fn literal(expr: &Arc<dyn PhysicalExpr>) -> Option<&ScalarValue> {
    Some(expr.downcast_ref::<Literal>()?.value())
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::physical_expr::expressions::{binary, col, is_null, lit};

    #[test]
    fn a_filter_of_order_by_and_limit_becomes_scopes() {
        let schema = millstream_schema::layout::Layout::of(
            "t",
            millstream_schema::layout::Rows::Valid,
            &millstream_schema::MemorySchemas::new(),
        );
        let schema = schema.expect("a layout").schema;
        let of = |name: &str| col(name, &schema).expect("a column");
        let binary_expr = |a, op, b| binary(a, op, b, &schema).expect("an expression");
        let above = binary_expr(of("_offset"), Operator::Gt, lit(7i64));
        let with_null = binary_expr(
            is_null(of("_offset")).expect("an expression"),
            Operator::Or,
            above.clone(),
        );
        let only = |from, to| Scope {
            offsets: (from, to),
            ..Scope::ALL
        };
        assert_eq!(
            current_scopes(&with_null).expect("scopes"),
            [only(8, i64::MAX)]
        );
        let below = binary_expr(of("_offset"), Operator::Lt, lit(3i64));
        let ends = binary_expr(below.clone(), Operator::Or, above.clone());
        assert_eq!(
            current_scopes(&ends).expect("scopes"),
            [only(i64::MIN, 2), only(8, i64::MAX)]
        );
        assert_eq!(
            current_scopes(&binary_expr(above, Operator::And, lit(true))).expect("scopes"),
            [only(8, i64::MAX)]
        );
        assert_eq!(current_scopes(&lit(false)).expect("scopes"), []);
        let other = binary_expr(of("_value"), Operator::Gt, lit("a"));
        assert_eq!(
            current_scopes(&binary_expr(below, Operator::Or, other)).expect("scopes"),
            [only(i64::MIN, 2), Scope::ALL]
        );
    }
}
