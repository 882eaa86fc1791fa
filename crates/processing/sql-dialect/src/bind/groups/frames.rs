//! Binds the order and the frame of a window. An *offset* is the 5 in `RANGE 5 PRECEDING`.

use crate::bind::{Binder, Value, times};
use crate::types::Type;
use crate::{SqlState, unsupported};
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::{
    ExprSchemable, SortExpr, WindowFrame, WindowFrameBound, WindowFrameUnits,
};

impl Binder<'_> {
    pub(super) fn frame(
        &mut self,
        order_by: &[SortExpr],
        frame: &WindowFrame,
        input: &DFSchema,
    ) -> Result<(Vec<SortExpr>, WindowFrame)> {
        let mut bounds = [frame.start_bound.clone(), frame.end_bound.clone()];
        let offsets = Vec::from_iter(bounds.iter_mut().filter_map(offset));
        let mut units = frame.units;
        let keys = match order_by {
            [order] if !offsets.is_empty() => {
                let value = self.expr(&order.expr)?;
                let key = self.measured(value.clone(), offsets)?;
                let [start, end] = bounds.clone();
                times::check_frame(self, &value, &WindowFrame::new_bounds(units, start, end))?;
                vec![order.with_expr(key.expr)]
            }
            _ => self.sort_keys(order_by)?,
        };
        // Without offsets both units mean the same, and only GROUPS takes keys of all layouts.
        if let (WindowFrameUnits::Range, Some(key)) = (units, keys.first())
            && !has_ranges(&key.expr.get_type(input)?)
        {
            units = WindowFrameUnits::Groups;
        }
        let [start, end] = bounds;
        Ok((keys, WindowFrame::new_bounds(units, start, end)))
    }

    /// Reads the texts of `offsets`, and returns a key to which they can be added.
    fn measured(&self, order: Value, offsets: Vec<&mut ScalarValue>) -> Result<Value> {
        let kind = order.kind.clone();
        let (key_kind, offset_kind) = match &kind {
            Type::SmallInt | Type::Integer | Type::BigInt => (Type::BigInt, Type::BigInt),
            Type::Numeric => (Type::Numeric, Type::Numeric),
            Type::Real | Type::Double => (Type::Double, Type::Double),
            Type::Date | Type::Timestamp => (Type::Timestamp, Type::Interval),
            Type::TimestampTz => (Type::TimestampTz, Type::Interval),
            Type::Time | Type::Interval => (Type::Interval, Type::Interval),
            _ => return Err(no_range(&kind, "an offset")),
        };
        let mut values = vec![self.convert(order, &key_kind)?];
        for offset in &offsets {
            let text = offset.to_string();
            if text.parse::<f64>().is_ok() == (offset_kind == Type::Interval)
                || (offset_kind == Type::BigInt && text.parse::<i64>().is_err())
            {
                return Err(no_range(&kind, &format!("the offset {text}")));
            }
            if text.trim_start().starts_with('-') {
                let reason = format!(
                    "the offset {text} of a frame is negative; swap PRECEDING and FOLLOWING"
                );
                return Err(SqlState::InvalidFrameOffset.error(reason).into());
            }
            let text = Value::literal(text.as_str(), Type::Unknown);
            values.push(self.convert(text, &offset_kind)?);
        }
        let mut values = self.addable(values, &key_kind)?;
        for (offset, value) in offsets.into_iter().zip(values.split_off(1)) {
            let refusal = || no_range(&kind, &format!("the offset {offset}"));
            *offset = value.constant().cloned().ok_or_else(refusal)?;
        }
        Ok(values.swap_remove(0))
    }

    /// Gives a key and its offsets the layouts in which DataFusion adds them.
    fn addable(&self, values: Vec<Value>, key: &Type) -> Result<Vec<Value>> {
        let widened = |value: Value| match value.layout {
            DataType::Decimal128(_, scale) => {
                value.in_layout(&DataType::Decimal128(DECIMAL128_MAX_PRECISION, scale))
            }
            _ => Ok(value),
        };
        let micros = |value| Ok(times::length(value)?.arrow_cast(Type::BigInt, &DataType::Int64));
        match key {
            Type::Interval => values.into_iter().map(micros).collect(),
            Type::Double | Type::Timestamp | Type::TimestampTz => Ok(values),
            _ => {
                let values = values.into_iter().map(Value::canonical);
                let values = self.common_layout(values.collect::<Result<_>>()?)?;
                values.into_iter().map(widened).collect()
            }
        }
    }
}

/// The planner leaves the offsets of RANGE as texts.
fn offset(bound: &mut WindowFrameBound) -> Option<&mut ScalarValue> {
    let (WindowFrameBound::Preceding(offset) | WindowFrameBound::Following(offset)) = bound else {
        return None;
    };
    matches!(offset, ScalarValue::Utf8(Some(_))).then_some(offset)
}

fn has_ranges(key: &DataType) -> bool {
    key.is_numeric() || key.is_string() || matches!(key, DataType::Date32 | DataType::Timestamp(..))
}

fn no_range(order: &Type, offset: &str) -> datafusion::error::DataFusionError {
    let what = format!("RANGE with {offset} in an order of the type {order}");
    let instead = "order by a number and write one of its type, or by a time and write an interval";
    unsupported(&what, instead).into()
}
