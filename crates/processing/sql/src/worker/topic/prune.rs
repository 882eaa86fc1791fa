//! Derives partitions, offsets and timestamps from the conditions of a query. The result can
//! include too many records but never too few, and the conditions are applied to the rows again.

use super::preimage;
use super::preimage::DAY_MS;
use arrow::datatypes::{DataType, TimeUnit};
use datafusion::logical_expr::{Between, BinaryExpr, Cast, Expr, Operator, expr::InList};
use datafusion::scalar::ScalarValue;
use millstream_schema::layout::{OFFSET, PARTITION, TIMESTAMP};
use std::collections::BTreeSet;

/// Positions of the records that a query may need. Bounds are inclusive.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Scope {
    /// Partitions; `None` for all.
    pub(crate) partitions: Option<BTreeSet<i32>>,
    /// First and last offset.
    pub(crate) offsets: (i64, i64),
    /// First and last timestamp in milliseconds.
    pub(crate) times: (i64, i64),
}

const ALL: (i64, i64) = (i64::MIN, i64::MAX);
const NOTHING: (i64, i64) = (i64::MAX, i64::MIN);

impl Scope {
    /// Scope of all records.
    pub(crate) const ALL: Self = Self {
        partitions: None,
        offsets: ALL,
        times: ALL,
    };

    /// Returns the scope of conditions that must all be true.
    pub(crate) fn of<'a>(filters: impl IntoIterator<Item = &'a Expr>) -> Self {
        filters
            .into_iter()
            .fold(Self::ALL, |scope, filter| scope.and(&scope_of(filter)))
    }

    /// Returns whether the query may need a record.
    pub(crate) const fn has(&self, offset: i64, time: i64) -> bool {
        self.offsets.0 <= offset
            && offset <= self.offsets.1
            && self.times.0 <= time
            && time <= self.times.1
    }

    /// Returns whether the query may need records of a partition.
    pub(crate) fn has_partition(&self, partition: i32) -> bool {
        let has_ranges = self.offsets.0 <= self.offsets.1 && self.times.0 <= self.times.1;
        has_ranges
            && self
                .partitions
                .as_ref()
                .is_none_or(|partitions| partitions.contains(&partition))
    }

    pub(crate) fn and(&self, other: &Self) -> Self {
        let partitions = match (&self.partitions, &other.partitions) {
            (Some(a), Some(b)) => Some(a.intersection(b).copied().collect()),
            (a, b) => a.clone().or_else(|| b.clone()),
        };
        let both = |a: (i64, i64), b: (i64, i64)| (a.0.max(b.0), a.1.min(b.1));
        Self {
            partitions,
            offsets: both(self.offsets, other.offsets),
            times: both(self.times, other.times),
        }
    }

    fn or(&self, other: &Self) -> Self {
        let partitions = match (&self.partitions, &other.partitions) {
            (Some(a), Some(b)) => Some(a.union(b).copied().collect()),
            _ => None,
        };
        let span = |a: (i64, i64), b: (i64, i64)| (a.0.min(b.0), a.1.max(b.1));
        Self {
            partitions,
            offsets: span(self.offsets, other.offsets),
            times: span(self.times, other.times),
        }
    }
}

/// Returns whether a condition limits the scope.
pub(crate) fn narrows(filter: &Expr) -> bool {
    scope_of(filter) != Scope::ALL
}

fn scope_of(filter: &Expr) -> Scope {
    match filter {
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::And,
            right,
        }) => scope_of(left).and(&scope_of(right)),
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::Or,
            right,
        }) => scope_of(left).or(&scope_of(right)),
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            let swapped = op.swap().map_or(Scope::ALL, |op| compared(right, op, left));
            compared(left, *op, right).and(&swapped)
        }
        Expr::Between(Between {
            expr,
            negated: false,
            low,
            high,
        }) => compared(expr, Operator::GtEq, low).and(&compared(expr, Operator::LtEq, high)),
        Expr::InList(InList {
            expr,
            list,
            negated: false,
        }) => list
            .iter()
            .map(|item| compared(expr, Operator::Eq, item))
            .reduce(|a, b| a.or(&b))
            .unwrap_or(Scope::ALL),
        _ => Scope::ALL,
    }
}

/// Returns the scope of a comparison of `expr` with a constant.
fn compared(expr: &Expr, op: Operator, constant: &Expr) -> Scope {
    let Some(value) = value(constant) else {
        return Scope::ALL;
    };
    if let Some(position) = position(expr) {
        return comparison_scope(position, op, value);
    }
    let times = matching(op, value).and_then(|values| preimage::timestamps(expr, values));
    Scope {
        times: times.unwrap_or(ALL),
        ..Scope::ALL
    }
}

/// Column that describes the position of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Position {
    Partition,
    Offset,
    Timestamp,
}

/// Returns the position that a column describes.
pub(crate) fn position_named(column: &str) -> Option<Position> {
    match column {
        PARTITION => Some(Position::Partition),
        OFFSET => Some(Position::Offset),
        TIMESTAMP => Some(Position::Timestamp),
        _ => None,
    }
}

pub(crate) fn position(expr: &Expr) -> Option<Position> {
    match expr {
        Expr::Column(column) => position_named(&column.name),
        // A cast to a wider type preserves values and order, so it does not affect the comparison.
        Expr::Cast(Cast { expr, field }) => {
            position(expr).filter(|position| widens(*position, field.data_type()))
        }
        _ => None,
    }
}

const fn widens(position: Position, to: &DataType) -> bool {
    match position {
        Position::Partition => matches!(to, DataType::Int64),
        Position::Offset => matches!(to, DataType::Float64 | DataType::Decimal128(_, 0..)),
        Position::Timestamp => {
            matches!(
                to,
                DataType::Timestamp(
                    TimeUnit::Microsecond | TimeUnit::Nanosecond | TimeUnit::Millisecond,
                    _
                )
            )
        }
    }
}

/// A bound of a comparison. It is exact, or lies between two numbers, like a time with
/// microseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bound {
    pub(crate) floor: i64,
    ceiling: i64,
}

fn value(expr: &Expr) -> Option<Bound> {
    if let Expr::Literal(value, _) = expr {
        bound(value)
    } else {
        None
    }
}

pub(crate) fn bound(value: &ScalarValue) -> Option<Bound> {
    let exact = |value: i64| {
        Some(Bound {
            floor: value,
            ceiling: value,
        })
    };
    let scaled = |value: i64, per_ms: i64| {
        let floor = value.div_euclid(per_ms);
        Some(Bound {
            floor,
            ceiling: if value.rem_euclid(per_ms) == 0 {
                floor
            } else {
                floor + 1
            },
        })
    };
    match value {
        ScalarValue::Int8(Some(value)) => exact((*value).into()),
        ScalarValue::Int16(Some(value)) => exact((*value).into()),
        ScalarValue::Int32(Some(value)) => exact((*value).into()),
        ScalarValue::Int64(Some(value)) => exact(*value),
        ScalarValue::UInt8(Some(value)) => exact((*value).into()),
        ScalarValue::UInt16(Some(value)) => exact((*value).into()),
        ScalarValue::UInt32(Some(value)) => exact((*value).into()),
        ScalarValue::UInt64(Some(value)) => exact(i64::try_from(*value).ok()?),
        #[expect(clippy::cast_possible_truncation, reason = "the value is in range")]
        ScalarValue::Float64(Some(value)) if value.abs() < 1e15 => Some(Bound {
            floor: value.floor() as i64,
            ceiling: value.ceil() as i64,
        }),
        ScalarValue::Decimal128(Some(value), _, scale @ 0..=18) => scaled(
            i64::try_from(*value).ok()?,
            10_i64.pow(scale.unsigned_abs().into()),
        ),
        ScalarValue::Date32(Some(days)) => exact(i64::from(*days) * DAY_MS),
        ScalarValue::DurationMicrosecond(Some(value)) => scaled(*value, 1000),
        ScalarValue::TimestampSecond(Some(value), _) => exact(value.checked_mul(1000)?),
        ScalarValue::TimestampMillisecond(Some(value), _) => exact(*value),
        ScalarValue::TimestampMicrosecond(Some(value), _) => scaled(*value, 1000),
        ScalarValue::TimestampNanosecond(Some(value), _) => scaled(*value, 1_000_000),
        _ => None,
    }
}

/// Returns the first and the last whole number for which a comparison with `value` is true.
const fn matching(op: Operator, value: Bound) -> Option<(i64, i64)> {
    Some(match op {
        Operator::Eq => (value.ceiling, value.floor),
        Operator::Gt => (value.floor.saturating_add(1), i64::MAX),
        Operator::GtEq => (value.ceiling, i64::MAX),
        Operator::Lt => (i64::MIN, value.ceiling.saturating_sub(1)),
        Operator::LtEq => (i64::MIN, value.floor),
        _ => return None,
    })
}

pub(crate) fn comparison_scope(position: Position, op: Operator, value: Bound) -> Scope {
    let range = match matching(op, value) {
        Some((first, last)) if first > last => NOTHING,
        Some(range) => range,
        None => return Scope::ALL,
    };
    match position {
        Position::Offset => Scope {
            offsets: range,
            ..Scope::ALL
        },
        Position::Timestamp => Scope {
            times: range,
            ..Scope::ALL
        },
        Position::Partition if op == Operator::Eq => Scope {
            partitions: Some(i32::try_from(value.floor).into_iter().collect()),
            ..Scope::ALL
        },
        Position::Partition => Scope::ALL,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::prelude::{col, lit};

    fn ms(value: i64) -> Expr {
        lit(ScalarValue::TimestampMillisecond(
            Some(value),
            Some("UTC".into()),
        ))
    }

    fn us(value: i64) -> Expr {
        lit(ScalarValue::TimestampMicrosecond(Some(value), None))
    }

    fn offsets(from: i64, to: i64) -> Scope {
        Scope {
            offsets: (from, to),
            ..Scope::ALL
        }
    }

    fn times(from: i64, to: i64) -> Scope {
        Scope {
            times: (from, to),
            ..Scope::ALL
        }
    }

    fn partitions(list: &[i32]) -> Scope {
        Scope {
            partitions: Some(list.iter().copied().collect()),
            ..Scope::ALL
        }
    }

    #[test]
    fn offset_conditions_become_scopes() {
        check([
            (col("_offset").gt(lit(5i64)), offsets(6, i64::MAX)),
            (
                col("_offset")
                    .gt_eq(lit(5i64))
                    .and(col("_offset").lt(lit(9i64))),
                offsets(5, 8),
            ),
            (lit(5i64).gt(col("_offset")), offsets(i64::MIN, 4)),
            (col("_offset").between(lit(1i64), lit(3i64)), offsets(1, 3)),
            (col("_offset").not_between(lit(1i64), lit(3i64)), Scope::ALL),
            (
                col("_offset").in_list(vec![lit(7i64), lit(2i64)], false),
                offsets(2, 7),
            ),
            (col("_offset").in_list(vec![lit(7i64)], true), Scope::ALL),
            (
                col("_offset")
                    .eq(lit(4i64))
                    .or(col("_offset").eq(lit(8i64))),
                offsets(4, 8),
            ),
            (
                col("_offset").eq(lit(4i64)).or(col("a").eq(lit(8i64))),
                Scope::ALL,
            ),
            (
                col("_offset").eq(lit(4i64)).and(col("a").eq(lit(8i64))),
                offsets(4, 4),
            ),
            (col("_offset").not_eq(lit(4i64)), Scope::ALL),
        ]);
    }

    #[test]
    fn partition_and_time_conditions_become_scopes() {
        let cast = datafusion::logical_expr::cast;
        check([
            (col("_partition").eq(lit(1i32)), partitions(&[1])),
            (
                cast(col("_partition"), DataType::Int64).eq(lit(1i64)),
                partitions(&[1]),
            ),
            (
                col("_partition").in_list(vec![lit(1i32), lit(3i32)], false),
                partitions(&[1, 3]),
            ),
            (
                col("_partition")
                    .eq(lit(1i32))
                    .or(col("_partition").eq(lit(2i32))),
                partitions(&[1, 2]),
            ),
            (
                col("_partition")
                    .eq(lit(1i32))
                    .and(col("_partition").eq(lit(2i32))),
                partitions(&[]),
            ),
            (col("_partition").gt(lit(1i32)), Scope::ALL),
            (col("_timestamp").gt_eq(ms(100)), times(100, i64::MAX)),
            (col("_timestamp").gt(us(100_500)), times(101, i64::MAX)),
            (col("_timestamp").gt_eq(us(100_500)), times(101, i64::MAX)),
            (col("_timestamp").gt(us(100_000)), times(101, i64::MAX)),
            (col("_timestamp").lt(us(100_500)), times(i64::MIN, 100)),
            (col("_timestamp").lt_eq(us(100_500)), times(i64::MIN, 100)),
            (col("_timestamp").eq(us(100_500)), times(i64::MAX, i64::MIN)),
            (
                cast(
                    col("_timestamp"),
                    DataType::Timestamp(TimeUnit::Microsecond, None),
                )
                .lt(us(-1)),
                times(i64::MIN, -1),
            ),
            (
                cast(col("_timestamp"), DataType::Date32).eq(ms(0)),
                times(0, DAY_MS - 1),
            ),
            (col("other").gt(lit(5i64)), Scope::ALL),
            (col("_offset").gt(col("other")), Scope::ALL),
        ]);
    }

    fn check<const N: usize>(table: [(Expr, Scope); N]) {
        for (filter, expected) in table {
            assert_eq!(Scope::of([&filter]), expected, "{filter}");
            assert_eq!(narrows(&filter), expected != Scope::ALL, "{filter}");
        }
    }

    #[test]
    fn conditions_that_exclude_each_other_leave_no_partition() {
        let filters = [col("_offset").gt(lit(5i64)), col("_offset").lt(lit(3i64))];
        let scope = Scope::of(&filters);
        assert!(!scope.has_partition(0));
        assert!(Scope::ALL.has_partition(0) && Scope::ALL.has(i64::MIN, i64::MAX));
    }
}
