//! `percentile_disc(fraction) WITHIN GROUP (ORDER BY x)`: the first value whose position in the
//! order reaches the fraction, as in PostgreSQL. It works for every type that can be sorted.
//! `percentile_cont` interpolates between two numbers or intervals; DataFusion's does that with only
//! six digits. Both return an array for an array of fractions. `mode` is the most frequent value.

use super::kernel::SIGNATURE;
use super::measured::Measured;
use super::time_arithmetic::scaled;
use super::time_rows::interval_micros;
use crate::{Error, SqlState, array_bytes};
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, RecordBatchOptions};
use arrow::compute::{SortOptions, concat, partition, sort, sort_to_indices, take};
use arrow::datatypes::{
    DataType, Decimal128Type, Field, FieldRef, Float64Type, IntervalMonthDayNanoType, Schema,
};
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::format_state_name;
use datafusion::logical_expr::{Accumulator, AggregateUDFImpl, Signature};
use std::cmp::Reverse;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Percentile {
    Discrete,
    Continuous,
    Mode,
}

impl Percentile {
    pub(super) const fn all() -> [Self; 3] {
        [Self::Discrete, Self::Continuous, Self::Mode]
    }
}

fn invalid(reason: &str) -> datafusion::error::DataFusionError {
    let example = "for example percentile_disc(0.5) WITHIN GROUP (ORDER BY amount)";
    Error::Invalid {
        reason: format!("{reason}, {example}"),
    }
    .into()
}

impl AggregateUDFImpl for Percentile {
    fn name(&self) -> &'static str {
        match self {
            Self::Discrete => "percentile_disc",
            Self::Continuous => "percentile_cont",
            Self::Mode => "mode",
        }
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    /// The planner passes the sorted expression first.
    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types {
            [value, DataType::List(_)] => Ok(DataType::new_list(value.clone(), true)),
            [value, ..] => Ok(value.clone()),
            [] => Err(invalid("a percentile takes a fraction and an order")),
        }
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        let value = args
            .input_fields
            .first()
            .map_or(DataType::Null, |field| field.data_type().clone());
        let list = DataType::List(Arc::new(Field::new_list_field(value, true)));
        Ok(vec![Arc::new(Field::new(
            format_state_name(args.name, "values"),
            list,
            true,
        ))])
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        if args.is_distinct {
            return Err(invalid("WITHIN GROUP does not take DISTINCT"));
        }
        let options = args
            .order_bys
            .first()
            .map(|order| order.options)
            .unwrap_or_default();
        let data_type = args
            .expr_fields
            .first()
            .map_or(DataType::Null, |field| field.data_type().clone());
        let order = SortOptions {
            nulls_first: false,
            ..options
        };
        let values: Box<dyn Accumulator> = Box::new(Values {
            function: *self,
            fractions: fractions(&args)?,
            result: args.return_type().clone(),
            order,
            data_type,
            arrays: Vec::new(),
        });
        Ok(Measured::new(values, Accumulator::size))
    }

    fn supports_within_group_clause(&self) -> bool {
        true
    }
}

/// Evaluates the fraction or the array of fractions, which must be a constant. It is `None` for a
/// null array, and for `mode`.
fn fractions(args: &AccumulatorArgs<'_>) -> Result<Option<Vec<Option<f64>>>> {
    let Some(argument) = args.exprs.get(1) else {
        return Ok(None);
    };
    let one_row = RecordBatchOptions::new().with_row_count(Some(1));
    let row = RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &one_row)?;
    let value = argument.evaluate(&row).and_then(|it| it.into_array(1));
    let value = value.map_err(|_| invalid("the fraction of a percentile is a constant"))?;
    let value = match value.as_list_opt::<i32>() {
        Some(list) if list.is_null(0) => return Ok(None),
        Some(list) => list.value(0),
        None => value.clone(),
    };
    let fractions = Vec::from_iter(value.as_primitive::<Float64Type>());
    let is_invalid = |fraction: &&f64| !(0.0..=1.0).contains(*fraction);
    if let Some(value) = fractions.iter().flatten().find(is_invalid) {
        let reason = format!("the fraction of a percentile is from 0 to 1, not {value}");
        return Err(SqlState::OutOfRange.error(reason).into());
    }
    Ok(Some(fractions))
}

/// Returns the keys by which values are sorted and counted, if those differ from the values. The
/// binder passes a struct only to `mode`, with the key as its first member.
fn keys(values: &ArrayRef) -> Option<ArrayRef> {
    if let Some(intervals) = values.as_primitive_opt::<IntervalMonthDayNanoType>() {
        let lengths = intervals.unary::<_, Decimal128Type>(interval_micros);
        return Some(Arc::new(lengths));
    }
    Some(values.as_struct_opt()?.column(0).clone())
}

/// Returns the value that is `share` of the way from `low` to `high`.
fn between(low: ScalarValue, high: &ScalarValue, share: f64) -> Result<ScalarValue> {
    use ScalarValue::{Float64, IntervalMonthDayNano as Interval};
    match (&low, high) {
        _ if low == *high => Ok(low),
        (Float64(Some(low)), Float64(Some(high))) => Ok(share.mul_add(high - low, *low).into()),
        (Interval(Some(low)), Interval(Some(high))) => {
            let reason = "a percentile of intervals is out of range; use extract(epoch FROM ...)";
            let overflow = || SqlState::DatetimeOverflow.error(reason);
            let distance = high.checked_sub(*low).ok_or_else(overflow)?;
            let step = scaled(distance, |part| part * share)?;
            Ok(Interval(Some(low.checked_add(step).ok_or_else(overflow)?)))
        }
        _ => Ok(low),
    }
}

/// Collects all values without nulls.
#[derive(Debug)]
struct Values {
    function: Percentile,
    fractions: Option<Vec<Option<f64>>>,
    result: DataType,
    order: SortOptions,
    data_type: DataType,
    arrays: Vec<ArrayRef>,
}

impl Values {
    fn push(&mut self, values: &ArrayRef) -> Result<()> {
        let keys = values.as_struct_opt().map_or(values, |it| it.column(0));
        let values = match keys.logical_null_count() {
            0 => values.clone(),
            _ => arrow::compute::filter(values, &arrow::compute::is_not_null(keys)?)?,
        };
        if !values.is_empty() {
            self.arrays.push(values);
        }
        Ok(())
    }

    /// Returns the percentile of sorted values, of which there is at least one.
    fn at(&self, values: &ArrayRef, fraction: Option<f64>) -> Result<ScalarValue> {
        let Some(fraction) = fraction else {
            return ScalarValue::try_from(&self.data_type);
        };
        let value = |position: f64| ScalarValue::try_from_array(values, position as usize);
        let count = values.len() as f64;
        if self.function == Percentile::Discrete {
            return value(((fraction * count).ceil() - 1.0).max(0.0));
        }
        let position = fraction * (count - 1.0);
        let high = value(position.ceil())?;
        between(value(position.floor())?, &high, position.fract())
    }

    fn concat_values(&self) -> Result<ArrayRef> {
        let arrays: Vec<&dyn Array> = self.arrays.iter().map(AsRef::as_ref).collect();
        if arrays.is_empty() {
            Ok(arrow::array::new_empty_array(&self.data_type))
        } else {
            Ok(concat(&arrays)?)
        }
    }
}

impl Accumulator for Values {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        values.first().map_or(Ok(()), |values| self.push(values))
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let Some(lists) = states
            .first()
            .and_then(|states| states.as_list_opt::<i32>())
        else {
            return Ok(());
        };
        lists
            .iter()
            .flatten()
            .try_for_each(|values| self.push(&values))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![
            SingleRowListArrayBuilder::new(self.concat_values()?).build_list_scalar(),
        ])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let values = self.concat_values()?;
        if values.is_empty() {
            return ScalarValue::try_from(&self.result);
        }
        let order = Some(self.order);
        let values = match keys(&values) {
            Some(keys) => take(&values, &sort_to_indices(&keys, order, None)?, None)?,
            None => sort(&values, order)?,
        };
        if self.function == Percentile::Mode {
            let runs = partition(&[keys(&values).unwrap_or_else(|| values.clone())])?.ranges();
            // Among equally frequent values, the first in the order wins.
            let longest = runs.iter().min_by_key(|run| Reverse(run.len()));
            return ScalarValue::try_from_array(&values, longest.map_or(0, |run| run.start));
        }
        match self.fractions.as_deref() {
            None => ScalarValue::try_from(&self.result),
            Some([fraction]) if self.result == self.data_type => self.at(&values, *fraction),
            Some(fractions) => {
                let all = fractions.iter().map(|fraction| self.at(&values, *fraction));
                let all = all.collect::<Result<Vec<_>>>()?;
                let list = ScalarValue::new_list_nullable(&all, &self.data_type);
                Ok(ScalarValue::List(list))
            }
        }
    }

    fn size(&self) -> usize {
        size_of_val(self)
            + self.fractions.as_deref().map_or(0, size_of_val)
            + self
                .arrays
                .iter()
                .map(|values| array_bytes(values))
                .sum::<usize>()
    }
}
