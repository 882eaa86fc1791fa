//! Keeps timestamps in microseconds. Where they meet dates or texts, DataFusion would convert all
//! to nanoseconds, which only cover the years 1678 to 2261.

use super::{case_tests, operands, replace, text_of, type_of};
use crate::statement::unsupported;
use arrow::datatypes::{DataType, IntervalUnit, TimeUnit};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::utils::base_type;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{Cast, Expr, LogicalPlan, LogicalPlanBuilder, TryCast, cast};

/// Rewrites one expression, and returns whether it has changed.
pub(super) fn rewrite(expr: &mut Expr, schema: &DFSchema) -> Result<bool> {
    Ok(match expr {
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => {
            count_seconds(expr, field.data_type(), schema)?
        }
        Expr::BinaryExpr(sum) if sum.op.is_numerical_operators() => {
            let sides = vec![sum.left.as_mut(), sum.right.as_mut()];
            let has = |wanted: DataType| sides.iter().any(|side| type_of(side, schema) == wanted);
            match (
                has(DataType::Date32),
                has(DataType::Time64(TimeUnit::Nanosecond)),
            ) {
                (true, true) => replace(sides, |side| Some(summand(side, schema))),
                (has_date, _) => has_date && unify(sides, schema),
            }
        }
        _ => unify(case_tests(expr), schema) | unify(operands(expr), schema),
    })
}

/// A whole number that is cast to a timestamp counts seconds. Arrow takes any number for microseconds.
fn count_seconds(value: &mut Expr, to: &DataType, schema: &DFSchema) -> Result<bool> {
    let DataType::Timestamp(TimeUnit::Microsecond, zone) = to else {
        return Ok(false);
    };
    let from = type_of(value, schema);
    if from.is_integer() {
        *value = cast(
            value.clone(),
            DataType::Timestamp(TimeUnit::Second, zone.clone()),
        );
    } else if from.is_numeric() {
        return Err(unsupported(
            "a cast of a float or numeric to a timestamp",
            "use to_timestamp(seconds)",
        )
        .into());
    }
    Ok(from.is_integer())
}

/// Converts a date or a text, or an array of them, that meets values of the type `other`.
pub(super) fn like(value: &Expr, schema: &DFSchema, other: &DataType) -> Option<Expr> {
    let DataType::Timestamp(unit, zone) = base_type(other) else {
        return None;
    };
    let own = type_of(value, schema);
    let time = DataType::Timestamp(unit.max(TimeUnit::Microsecond), zone);
    match base_type(&own) {
        DataType::Date32 if own.is_nested() => Some(DataType::new_list(time, true)),
        DataType::Date32 => Some(time),
        _ => (own.is_string() && !other.is_nested()).then_some(time),
    }
    .map(|to| cast(value.clone(), to))
}

/// Repairs the columns of `VALUES` in which the planner has cast all cells to nanoseconds.
pub(super) fn rewrite_values(mut plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Values(rows) = &mut plan else {
        return Ok(Transformed::no(plan));
    };
    let empty = DFSchema::empty();
    let mut is_changed = false;
    for (index, field) in rows.schema.fields().iter().enumerate() {
        let own = |row: &Vec<Expr>| match &row[index] {
            Expr::Cast(coerced) => *coerced.expr.clone(),
            other => other.clone(),
        };
        let types = rows
            .values
            .iter()
            .map(own)
            .filter(|cell| cell.as_literal().is_none());
        if let DataType::Timestamp(TimeUnit::Nanosecond, _) = field.data_type()
            && let Some(time @ DataType::Timestamp(TimeUnit::Microsecond, _)) = types
                .map(|cell| type_of(&cell, &empty))
                .filter(|one| matches!(one, DataType::Timestamp(..)))
                .max()
        {
            rows.values
                .iter_mut()
                .for_each(|row| row[index] = cast(own(row), time.clone()));
            is_changed = true;
        }
    }
    Ok(if is_changed {
        Transformed::yes(LogicalPlanBuilder::values(std::mem::take(&mut rows.values))?.build()?)
    } else {
        Transformed::no(plan)
    })
}

fn unify(mut sides: Vec<&mut Expr>, schema: &DFSchema) -> bool {
    let is_narrowed = sides.iter().any(|side| is_far(side))
        && replace(
            sides.iter_mut().map(|side| &mut **side),
            |side| match type_of(side, schema) {
                DataType::Timestamp(TimeUnit::Nanosecond, zone) => Some(cast(
                    side.clone(),
                    DataType::Timestamp(TimeUnit::Microsecond, zone),
                )),
                _ => None,
            },
        );
    let types = sides.iter().map(|side| type_of(side, schema));
    let finest = types
        .filter(|one| matches!(base_type(one), DataType::Timestamp(..)))
        .max();
    finest.is_some_and(|time| replace(sides, |side| like(side, schema, &time))) || is_narrowed
}

/// Returns whether a value has a literal of a date that nanoseconds cannot hold.
fn is_far(value: &Expr) -> bool {
    let year = |part: &Expr| {
        text_of(part)?
            .get(..5)?
            .strip_suffix('-')?
            .parse::<u16>()
            .ok()
    };
    let found =
        value.exists(|part| Ok(year(part).is_some_and(|year| !(1678..=2261).contains(&year))));
    found.unwrap_or(false)
}

/// Converts a side of `date + time`.
fn summand(side: &Expr, schema: &DFSchema) -> Expr {
    if type_of(side, schema) == DataType::Date32 {
        return cast(
            side.clone(),
            DataType::Timestamp(TimeUnit::Microsecond, None),
        );
    }
    let steps = [
        DataType::Int64,
        DataType::Duration(TimeUnit::Nanosecond),
        DataType::Interval(IntervalUnit::MonthDayNano),
    ];
    steps.into_iter().fold(side.clone(), cast)
}
