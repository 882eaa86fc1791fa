//! Hopping windows: a window of a fixed size starts at every multiple of the slide.

use super::{Call, END, START, length_in, ticks, usage_error};
use crate::unbound_operator;
use arrow::array::{Int64Array, ListArray};
use arrow::buffer::OffsetBuffer;
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field};
use datafusion::common::utils::take_function_args;
use datafusion::common::{Result, ScalarValue, UnnestOptions};
use datafusion::logical_expr::{
    ColumnarValue, LogicalPlan, LogicalPlanBuilder, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature, Volatility, col, lit,
};
use std::sync::Arc;

/// Maximum number of windows that contain one row: a day that slides by the minute.
const OVERLAP_MAX: i64 = 1440;

pub(super) fn plan(call: Call) -> Result<LogicalPlan> {
    let slide_ms = call.length_ms(0, "slide")?;
    let size_ms = call.length_ms(1, "size")?;
    if call.rest.len() > 2 {
        return Err(usage_error(
            call.usage,
            "there are more than four arguments",
        ));
    }
    if size_ms < slide_ms || size_ms > slide_ms * OVERLAP_MAX {
        let problem = format!(
            "the size is {size_ms} ms, expected 1 to {OVERLAP_MAX} times the slide of {slide_ms} ms"
        );
        return Err(usage_error(call.usage, &problem));
    }
    let function = HopStarts {
        slide_ms,
        size_ms,
        signature: Signature::any(1, Volatility::Immutable),
    };
    let columns = call.columns();
    let starts = ScalarUDF::new_from_impl(function).call(vec![call.time]);
    let size = lit(ScalarValue::new_interval_mdn(0, 0, size_ms * 1_000_000));
    let end = unbound_operator(col(START), "+", size);
    LogicalPlanBuilder::from(call.table)
        .project(columns.iter().cloned().chain([starts.alias(START)]))?
        .unnest_column_with_options(START, UnnestOptions::new().with_preserve_nulls(false))?
        .project(columns.into_iter().chain([col(START), end.alias(END)]))?
        .build()
}

/// Returns the starts of all windows that contain a time.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct HopStarts {
    pub slide_ms: i64,
    pub size_ms: i64,
    signature: Signature,
}

impl ScalarUDFImpl for HopStarts {
    fn name(&self) -> &'static str {
        "hop_starts"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        let [time] = take_function_args(self.name(), types)?;
        Ok(DataType::new_list(time.clone(), true))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [times] =
            take_function_args(self.name(), ColumnarValue::values_to_arrays(&args.args)?)?;
        let [slide, size] =
            [self.slide_ms, self.size_ms].map(|length| length_in(times.data_type(), length));
        let mut starts = Vec::new();
        let mut lengths = Vec::with_capacity(times.len());
        for time in &ticks(&times)? {
            let before = starts.len();
            if let Some(time) = time {
                starts.extend(
                    (time.rem_euclid(slide)..size)
                        .step_by(slide as usize)
                        .filter_map(|age| time.checked_sub(age)),
                );
            }
            lengths.push(starts.len() - before);
        }
        let starts = cast(&Int64Array::from(starts), times.data_type())?;
        let field = Arc::new(Field::new_list_field(times.data_type().clone(), true));
        Ok(ColumnarValue::Array(Arc::new(ListArray::try_new(
            field,
            OffsetBuffer::from_lengths(lengths),
            starts,
            None,
        )?)))
    }
}
