//! `percentile_disc(fraction) WITHIN GROUP (ORDER BY x)`: the first value whose position in the
//! order reaches the fraction, as in PostgreSQL. It works for every type that can be sorted.
//! `percentile_cont` interpolates between two numbers; DataFusion's does that with only six digits.

use crate::{Error, SqlState, array_bytes};
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, RecordBatchOptions};
use arrow::compute::{SortOptions, concat, sort, sum};
use arrow::datatypes::{DataType, Field, FieldRef, Float64Type, Schema};
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::format_state_name;
use datafusion::logical_expr::{Accumulator, AggregateUDFImpl, Signature, Volatility};
use std::sync::Arc;

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Percentile {
    signature: Signature,
    interpolates: bool,
}

impl Percentile {
    pub(super) fn all() -> [Self; 2] {
        [false, true].map(|interpolates| Self {
            signature: Signature::any(2, Volatility::Immutable),
            interpolates,
        })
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
        if self.interpolates {
            "percentile_cont"
        } else {
            "percentile_disc"
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    /// The planner passes the sorted expression first.
    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        types
            .first()
            .cloned()
            .ok_or_else(|| invalid("a percentile takes a fraction and an order"))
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
            return Err(invalid("a percentile does not take DISTINCT"));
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
        Ok(Box::new(Values {
            fraction: fraction(&args)?,
            interpolates: self.interpolates,
            order,
            data_type,
            arrays: Vec::new(),
        }))
    }

    fn supports_within_group_clause(&self) -> bool {
        true
    }
}

/// Evaluates the fraction, which must be a constant. It is `None` for NULL.
fn fraction(args: &AccumulatorArgs<'_>) -> Result<Option<f64>> {
    let one_row = RecordBatchOptions::new().with_row_count(Some(1));
    let row = RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &one_row)?;
    let value = args.exprs[1].evaluate(&row).and_then(|it| it.into_array(1));
    let value = value.map_err(|_| invalid("the fraction of a percentile is a constant"))?;
    match sum(value.as_primitive::<Float64Type>()) {
        Some(value) if !(0.0..=1.0).contains(&value) => {
            let reason = format!("the fraction of a percentile is from 0 to 1, not {value}");
            Err(SqlState::OutOfRange.error(reason).into())
        }
        fraction => Ok(fraction),
    }
}

/// Collects all values without nulls.
#[derive(Debug)]
struct Values {
    fraction: Option<f64>,
    interpolates: bool,
    order: SortOptions,
    data_type: DataType,
    arrays: Vec<ArrayRef>,
}

impl Values {
    fn push(&mut self, values: &ArrayRef) -> Result<()> {
        let values = match values.logical_null_count() {
            0 => values.clone(),
            _ => arrow::compute::filter(values, &arrow::compute::is_not_null(values)?)?,
        };
        if !values.is_empty() {
            self.arrays.push(values);
        }
        Ok(())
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
        let values = sort(&self.concat_values()?, Some(self.order))?;
        let (Some(fraction), false) = (self.fraction, values.is_empty()) else {
            return ScalarValue::try_from(&self.data_type);
        };
        if let Some(numbers) = values
            .as_primitive_opt::<Float64Type>()
            .filter(|_| self.interpolates)
        {
            let position = fraction * (numbers.len() - 1) as f64;
            let low = numbers.value(position.floor() as usize);
            let high = numbers.value(position.ceil() as usize);
            let value = if low.total_cmp(&high).is_eq() {
                low
            } else {
                position.fract().mul_add(high - low, low)
            };
            return Ok(ScalarValue::Float64(Some(value)));
        }
        let position = (fraction * values.len() as f64).ceil() as usize;
        ScalarValue::try_from_array(&values, position.saturating_sub(1).min(values.len() - 1))
    }

    fn size(&self) -> usize {
        size_of_val(self)
            + self
                .arrays
                .iter()
                .map(|values| array_bytes(values))
                .sum::<usize>()
    }
}
