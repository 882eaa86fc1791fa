//! Aggregates that collect their input. DataFusion asks for the size of an accumulator after each
//! batch, and these add it up from all batches so far. They would need quadratic time to find out
//! that they exceed the memory.

use crate::array_bytes;
use arrow::array::{ArrayRef, BooleanArray};
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, ReversedUDAF, Signature,
};
use std::sync::Arc;

/// An accumulator is measured again when its rows or its bytes have grown by this fraction.
const GROWTH_DIVISOR: usize = 16;

/// `array_agg`, with [`Measured`] accumulators.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Collecting(pub(super) Arc<AggregateUDF>);

/// Estimates the size of an accumulator from its input, between measurements.
#[derive(Debug)]
pub(super) struct Measured<T: ?Sized> {
    inner: Box<T>,
    measure: fn(&T) -> usize,
    bytes: usize,
    rows: usize,
    /// Input since the last measurement.
    added_bytes: usize,
    added_rows: usize,
}

impl<T: ?Sized> Measured<T> {
    pub(super) fn new(inner: Box<T>, measure: fn(&T) -> usize) -> Box<Self> {
        Box::new(Self {
            bytes: measure(&inner),
            inner,
            measure,
            rows: 0,
            added_bytes: 0,
            added_rows: 0,
        })
    }

    fn add(&mut self, values: &[ArrayRef]) {
        self.added_rows += values.first().map_or(0, |column| column.len());
        self.added_bytes += values.iter().map(|it| array_bytes(it)).sum::<usize>();
        if self.added_rows > self.rows / GROWTH_DIVISOR
            || self.added_bytes > self.bytes / GROWTH_DIVISOR
        {
            self.rows += std::mem::take(&mut self.added_rows);
            self.refresh();
        }
    }

    fn refresh(&mut self) {
        self.bytes = (self.measure)(&self.inner);
        self.added_bytes = 0;
    }
}

impl Accumulator for Measured<dyn Accumulator> {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        (self.inner.update_batch(values)).inspect(|()| self.add(values))
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        (self.inner.merge_batch(states)).inspect(|()| self.add(states))
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.inner.evaluate()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.inner.state()
    }

    fn size(&self) -> usize {
        self.bytes + self.added_bytes
    }
}

impl GroupsAccumulator for Measured<dyn GroupsAccumulator> {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        count: usize,
    ) -> Result<()> {
        (self.inner.update_batch(values, groups, filter, count)).inspect(|()| self.add(values))
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], count: usize) -> Result<()> {
        (self.inner.merge_batch(states, groups, count)).inspect(|()| self.add(states))
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        self.inner.evaluate(emit_to).inspect(|_| self.refresh())
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        self.inner.state(emit_to).inspect(|_| self.refresh())
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        self.inner.convert_to_state(values, filter)
    }

    fn size(&self) -> usize {
        self.bytes + self.added_bytes
    }
}

impl AggregateUDFImpl for Collecting {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.0.return_type(types)
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.0.state_fields(args)
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        Ok(Measured::new(self.0.accumulator(args)?, Accumulator::size))
    }

    fn create_sliding_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn Accumulator>> {
        self.0.create_sliding_accumulator(args)
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        self.0.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        let inner = self.0.create_groups_accumulator(args)?;
        Ok(Measured::new(inner, GroupsAccumulator::size))
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        self.0.order_sensitivity()
    }

    fn with_beneficial_ordering(
        self: Arc<Self>,
        is_sorted: bool,
    ) -> Result<Option<Arc<dyn AggregateUDFImpl>>> {
        let inner = self
            .0
            .as_ref()
            .clone()
            .with_beneficial_ordering(is_sorted)?;
        Ok(inner.map(|inner| Arc::new(Self(Arc::new(inner))) as _))
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        match self.0.reverse_udf() {
            ReversedUDAF::Reversed(inner) => ReversedUDAF::Reversed(Arc::new(Self(inner).into())),
            other => other,
        }
    }

    fn supports_null_handling_clause(&self) -> bool {
        self.0.supports_null_handling_clause()
    }
}
