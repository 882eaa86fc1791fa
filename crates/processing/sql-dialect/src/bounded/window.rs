//! Wrapper for aggregates over windows.
//!
//! DataFusion computes a window aggregate for all rows in one poll and buffers one result per row.
//! A running `array_agg` over `n` rows therefore needs time and memory for `n * n / 2` values.

use super::moving::{MovingFrame, is_inexact};
use crate::budget::QueryBudget;
use arrow::array::ArrayRef;
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::ScalarValue;
use datafusion::error::DataFusionError;
use datafusion::logical_expr::expr::{AggregateFunctionParams, WindowFunctionParams};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Documentation, ReversedUDAF, SetMonotonicity,
    Signature,
};
use std::sync::Arc;

/// Smaller results are not counted, because a sliding window does not buffer them.
const COUNTED_BYTES_MIN: usize = 1 << 10;

/// Wrapped aggregate.
#[derive(Debug, PartialEq, Eq, Hash)]
struct BoundedAggregate {
    inner: Arc<AggregateUDF>,
    /// Maximum total size of the results.
    bytes_max: usize,
}

/// Wraps `function` for use over a window.
pub(super) fn bounded_aggregate(
    function: Arc<AggregateUDF>,
    bytes_max: usize,
) -> Arc<AggregateUDF> {
    match function.inner().is::<BoundedAggregate>() {
        true => function,
        false => Arc::new(AggregateUDF::new_from_impl(BoundedAggregate {
            inner: function,
            bytes_max,
        })),
    }
}

impl BoundedAggregate {
    fn bounded_accumulator(&self, inner: Box<dyn Accumulator>) -> Box<dyn Accumulator> {
        Box::new(BoundedAccumulator {
            inner,
            name: self.name().to_owned(),
            result_bytes: 0,
            bytes_max: self.bytes_max,
        })
    }
}

impl AggregateUDFImpl for BoundedAggregate {
    fn accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn Accumulator>, DataFusionError> {
        Ok(self.bounded_accumulator(self.inner.accumulator(args)?))
    }

    fn create_sliding_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn Accumulator>, DataFusionError> {
        if is_inexact(self.name(), &args) {
            return Ok(
                self.bounded_accumulator(Box::new(MovingFrame::new(self.inner.clone(), &args)?))
            );
        }
        Ok(self.bounded_accumulator(self.inner.create_sliding_accumulator(args)?))
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        match self.inner.reverse_udf() {
            ReversedUDAF::Reversed(other) => {
                ReversedUDAF::Reversed(bounded_aggregate(other, self.bytes_max))
            }
            other => other,
        }
    }

    fn with_beneficial_ordering(
        self: Arc<Self>,
        beneficial: bool,
    ) -> Result<Option<Arc<dyn AggregateUDFImpl>>, DataFusionError> {
        let inner = self
            .inner
            .as_ref()
            .clone()
            .with_beneficial_ordering(beneficial)?;
        Ok(inner.map(|inner| {
            Arc::new(Self {
                inner: Arc::new(inner),
                bytes_max: self.bytes_max,
            }) as Arc<dyn AggregateUDFImpl>
        }))
    }

    fn name(&self) -> &str {
        self.inner.name()
    }

    fn aliases(&self) -> &[String] {
        self.inner.aliases()
    }

    fn schema_name(&self, params: &AggregateFunctionParams) -> Result<String, DataFusionError> {
        self.inner.schema_name(params)
    }

    fn human_display(&self, params: &AggregateFunctionParams) -> Result<String, DataFusionError> {
        self.inner.human_display(params)
    }

    fn window_function_schema_name(
        &self,
        params: &WindowFunctionParams,
    ) -> Result<String, DataFusionError> {
        self.inner.window_function_schema_name(params)
    }

    fn display_name(&self, params: &AggregateFunctionParams) -> Result<String, DataFusionError> {
        self.inner.display_name(params)
    }

    fn window_function_display_name(
        &self,
        params: &WindowFunctionParams,
    ) -> Result<String, DataFusionError> {
        self.inner.window_function_display_name(params)
    }

    fn signature(&self) -> &Signature {
        self.inner.signature()
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType, DataFusionError> {
        self.inner.return_type(types)
    }

    fn return_field(&self, fields: &[FieldRef]) -> Result<FieldRef, DataFusionError> {
        self.inner.return_field(fields)
    }

    fn is_nullable(&self) -> bool {
        self.inner.is_nullable()
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>, DataFusionError> {
        self.inner.state_fields(args)
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        self.inner.order_sensitivity()
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>, DataFusionError> {
        self.inner.coerce_types(types)
    }

    fn is_descending(&self) -> Option<bool> {
        self.inner.is_descending()
    }

    fn default_value(&self, data_type: &DataType) -> Result<ScalarValue, DataFusionError> {
        self.inner.default_value(data_type)
    }

    fn supports_null_handling_clause(&self) -> bool {
        self.inner.supports_null_handling_clause()
    }

    fn supports_within_group_clause(&self) -> bool {
        self.inner.supports_within_group_clause()
    }

    fn documentation(&self) -> Option<&Documentation> {
        self.inner.documentation()
    }

    fn set_monotonicity(&self, data_type: &DataType) -> SetMonotonicity {
        self.inner.inner().set_monotonicity(data_type)
    }
}

/// Accumulator that fails if the query was cancelled or the results are too large.
#[derive(Debug)]
struct BoundedAccumulator {
    inner: Box<dyn Accumulator>,
    name: String,
    result_bytes: usize,
    bytes_max: usize,
}

impl Accumulator for BoundedAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<(), DataFusionError> {
        QueryBudget::check_current()?;
        self.inner.update_batch(values)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<(), DataFusionError> {
        QueryBudget::check_current()?;
        self.inner.retract_batch(values)
    }

    fn evaluate(&mut self) -> Result<ScalarValue, DataFusionError> {
        QueryBudget::check_current()?;
        let value = self.inner.evaluate()?;
        let bytes = value.size();
        if bytes >= COUNTED_BYTES_MIN {
            self.result_bytes = self.result_bytes.saturating_add(bytes);
        }
        match self.result_bytes > self.bytes_max {
            true => Err(DataFusionError::ResourcesExhausted(format!(
                "the results of {} over a window take {} bytes",
                self.name, self.result_bytes
            ))),
            false => Ok(value),
        }
    }

    fn size(&self) -> usize {
        self.inner.size()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>, DataFusionError> {
        self.inner.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<(), DataFusionError> {
        self.inner.merge_batch(states)
    }

    fn supports_retract_batch(&self) -> bool {
        self.inner.supports_retract_batch()
    }
}
