//! Decides from the bounds of columns whether a file or a row group can have rows for a query. The
//! answer can be yes too often but never too seldom, and the conditions are applied to the rows again.

use arrow::array::ArrayRef;
use arrow::datatypes::DataType;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{
    BinaryExpr, CaseExpr, CastExpr, Column, DynamicFilterPhysicalExpr, InListExpr, IsNullExpr,
    Literal,
};
use datafusion::scalar::ScalarValue;
use millstream_schema::layout::{OFFSET, PARTITION};
use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

pub(crate) type Filter = Arc<dyn PhysicalExpr>;
/// Returns the bounds of a column, if they are known.
pub(crate) type BoundsOf<'a> = &'a dyn Fn(&str) -> Option<Bounds>;

/// Inclusive bounds of the values of a column.
pub(crate) struct Bounds {
    min: ScalarValue,
    max: ScalarValue,
    may_be_null: bool,
}

impl Bounds {
    /// Takes the bounds from the two values of `ends`. Floats have none, because NaN is the largest
    /// float in SQL and is in no statistics.
    pub(crate) fn new(ends: &ArrayRef, may_be_null: bool) -> Option<Self> {
        let kind = ends.data_type();
        if ends.logical_null_count() > 0 || kind.is_floating() || kind.is_nested() {
            return None;
        }
        Some(Self {
            min: ScalarValue::try_from_array(ends, 0).ok()?,
            max: ScalarValue::try_from_array(ends, 1).ok()?,
            may_be_null,
        })
    }

    fn may_compare(&self, op: Operator, value: &ScalarValue) -> bool {
        let orders = self.min.partial_cmp(value).zip(self.max.partial_cmp(value));
        let Some((min, max)) = orders.filter(|_| !value.is_null()) else {
            return true;
        };
        match op {
            Operator::Eq => min.is_le() && max.is_ge(),
            Operator::NotEq => (min, max) != (Ordering::Equal, Ordering::Equal),
            Operator::Lt => min.is_lt(),
            Operator::LtEq => min.is_le(),
            Operator::Gt => max.is_gt(),
            Operator::GtEq => max.is_ge(),
            _ => true,
        }
    }

    fn integers(&self) -> Option<(i64, i64)> {
        let integer = |value: &ScalarValue| match value {
            ScalarValue::Int32(value) => value.map(i64::from),
            ScalarValue::Int64(value) => *value,
            _ => None,
        };
        integer(&self.min).zip(integer(&self.max))
    }
}

/// Returns whether `filter` can be true for a row within the bounds.
pub(crate) fn may_match(filter: &Filter, of: BoundsOf<'_>) -> bool {
    if let Some(dynamic) = filter.downcast_ref::<DynamicFilterPhysicalExpr>() {
        // Some joins need the nulls that their filter would remove.
        let without_nulls = |name: &str| of(name).filter(|bounds| !bounds.may_be_null);
        let current = dynamic.current().ok();
        return current.is_none_or(|current| may_match(&current, &without_nulls));
    }
    if let Some(binary) = filter.downcast_ref::<BinaryExpr>() {
        let (left, right) = (binary.left(), binary.right());
        return match *binary.op() {
            Operator::And => may_match(left, of) && may_match(right, of),
            Operator::Or => may_match(left, of) || may_match(right, of),
            op => {
                may_compare(left, op, right, of)
                    && op.swap().is_none_or(|op| may_compare(right, op, left, of))
            }
        };
    }
    if let Some(list) = filter.downcast_ref::<InListExpr>() {
        let bounds = bounds(list.expr(), of).filter(|_| !list.negated());
        return bounds.is_none_or(|bounds| {
            let mut values = list.list().iter().map(literal);
            values.any(|value| value.is_none_or(|value| bounds.may_compare(Operator::Eq, value)))
        });
    }
    if let Some(case) = filter.downcast_ref::<CaseExpr>() {
        let results = case.when_then_expr().iter().map(|(_, result)| result);
        return results
            .chain(case.else_expr())
            .any(|one| may_match(one, of));
    }
    if let Some(null) = filter.downcast_ref::<IsNullExpr>() {
        return bounds(null.arg(), of).is_none_or(|bounds| bounds.may_be_null);
    }
    literal(filter) != Some(&ScalarValue::Boolean(Some(false)))
}

fn may_compare(expr: &Filter, op: Operator, constant: &Filter, of: BoundsOf<'_>) -> bool {
    let known = literal(constant).and_then(|value| Some((bounds(expr, of)?, value)));
    known.is_none_or(|(bounds, value)| bounds.may_compare(op, value))
}

fn literal(expr: &Filter) -> Option<&ScalarValue> {
    Some(expr.downcast_ref::<Literal>()?.value())
}

fn bounds(expr: &Filter, of: BoundsOf<'_>) -> Option<Bounds> {
    if let Some(column) = expr.downcast_ref::<Column>() {
        return of(column.name());
    }
    let cast = expr.downcast_ref::<CastExpr>()?;
    let to = cast.cast_type();
    let inner = bounds(cast.expr(), of).filter(|one| keeps_order(&one.min.data_type(), to))?;
    Some(Bounds {
        min: inner.min.cast_to(to).ok()?,
        max: inner.max.cast_to(to).ok()?,
        may_be_null: inner.may_be_null,
    })
}

fn keeps_order(from: &DataType, to: &DataType) -> bool {
    let is_exact = |kind: &DataType| kind.is_integer() || kind.is_decimal();
    match (from, to) {
        (DataType::Timestamp(_, from), DataType::Timestamp(_, to)) => {
            from.is_some() == to.is_some()
        }
        (DataType::Date32, DataType::Timestamp(..)) => true,
        _ => (is_exact(from) && is_exact(to)) || (from.is_string() && to.is_string()),
    }
}

/// The offsets that a query takes from a table's files. The index is the partition.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Offsets(pub(crate) Vec<Vec<Range<i64>>>);

/// Share of some rows that are within [`Offsets`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coverage {
    None,
    Some,
    All,
}

impl Offsets {
    pub(crate) fn contains(&self, partition: i32, offset: i64) -> bool {
        let mut ranges = self.of(partition.into()).iter();
        ranges.any(|range| range.contains(&offset))
    }

    pub(crate) fn coverage(&self, of: BoundsOf<'_>) -> Coverage {
        let integers = |name: &str| of(name)?.integers();
        let Some((partitions, (first, last))) = integers(PARTITION).zip(integers(OFFSET)) else {
            return Coverage::Some;
        };
        let has = |partition: i64, test: &dyn Fn(&Range<i64>) -> bool| {
            self.of(partition).iter().any(test)
        };
        let mut partitions = partitions.0..=partitions.1;
        let includes = |range: &Range<i64>| range.start <= first && last < range.end;
        let overlaps = |range: &Range<i64>| range.start <= last && first < range.end;
        if partitions.clone().all(|one| has(one, &includes)) {
            Coverage::All
        } else if partitions.any(|one| has(one, &overlaps)) {
            Coverage::Some
        } else {
            Coverage::None
        }
    }

    fn of(&self, partition: i64) -> &[Range<i64>] {
        self.0.get(partition as usize).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{Float64Array, Int64Array};
    use arrow::datatypes::{Field, Schema};
    use datafusion::common::DFSchema;
    use datafusion::logical_expr::cast;
    use datafusion::prelude::{SessionContext, col, lit};

    #[test]
    fn only_impossible_conditions_exclude_rows() {
        let fields = [("n", DataType::Int64), ("f", DataType::Float64)];
        let fields = fields.map(|(name, kind)| Field::new(name, kind, true));
        let schema = DFSchema::try_from(Schema::new(fields.to_vec())).unwrap();
        let of = |name: &str| {
            let ends: ArrayRef = match name {
                "n" => Arc::new(Int64Array::from(vec![5, 20])),
                _ => Arc::new(Float64Array::from(vec![5.0, 20.0])),
            };
            Bounds::new(&ends, false)
        };
        let n = || col("n");
        for (filter, expected) in [
            (n().gt(lit(20i64)), false),
            (n().gt_eq(lit(20i64)), true),
            (n().lt(lit(5i64)), false),
            (lit(5i64).gt_eq(n()), true),
            (lit(5i64).gt(n()), false),
            (n().eq(lit(4i64)).or(n().eq(lit(21i64))), false),
            (n().eq(lit(4i64)).or(n().eq(lit(7i64))), true),
            (n().in_list(vec![lit(1i64), lit(30i64)], false), false),
            (n().in_list(vec![lit(1i64), lit(30i64)], true), true),
            (!n().gt(lit(20i64)), true),
            (n().is_null(), false),
            (cast(n(), DataType::Int32).gt(lit(20i32)), false),
            (cast(n(), DataType::Utf8).gt(lit("6")), true),
            (col("f").gt(lit(21.0)), true),
        ] {
            let physical = SessionContext::new().create_physical_expr(filter.clone(), &schema);
            assert_eq!(may_match(&physical.unwrap(), &of), expected, "{filter}");
        }
    }
}
