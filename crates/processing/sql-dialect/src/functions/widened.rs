//! Accumulators of `sum` that cannot wrap around. A sum of decimals fails beyond 38 digits.

use super::arithmetic::{check_digits, has_too_many_digits, too_many_digits};
use arrow::array::{ArrayRef, AsArray, BooleanArray};
use arrow::datatypes::{DataType, Decimal128Type, i256};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{Accumulator, EmitTo, GroupsAccumulator};
use datafusion_functions_aggregate_common::aggregate::groups_accumulator::prim_op::PrimitiveGroupsAccumulator;

/// The sum of a group after an overflow, whatever is added later.
const OVERFLOWED: i128 = i128::MIN;

/// Returns the sum of decimals, and zero for other values.
fn exact_sum(values: &ArrayRef) -> i256 {
    let decimals = values
        .as_primitive_opt::<Decimal128Type>()
        .into_iter()
        .flatten()
        .flatten();
    decimals.fold(i256::ZERO, |sum, value| {
        sum.wrapping_add(i256::from_i128(value))
    })
}

#[derive(Debug)]
pub(super) struct Widened {
    inner: Box<dyn Accumulator>,
    /// The sum of decimals in more bits, which shows whether `inner` has wrapped around.
    exact: i256,
    is_distinct: bool,
}

impl Widened {
    pub(super) fn boxed(inner: Box<dyn Accumulator>, is_distinct: bool) -> Box<dyn Accumulator> {
        Box::new(Self {
            inner,
            exact: i256::ZERO,
            is_distinct,
        })
    }

    fn check(&self) -> Result<()> {
        if self.exact.to_i128().is_none_or(has_too_many_digits) {
            Err(too_many_digits().into())
        } else {
            Ok(())
        }
    }
}

impl Accumulator for Widened {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.exact = self.exact.wrapping_add(exact_sum(&values[0]));
        self.inner.update_batch(values)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.exact = self.exact.wrapping_sub(exact_sum(&values[0]));
        self.inner.retract_batch(values)
    }

    fn supports_retract_batch(&self) -> bool {
        self.inner.supports_retract_batch()
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let sum = self.inner.evaluate()?;
        if self.is_distinct
            && matches!(sum, ScalarValue::Decimal128(..))
            && let [ScalarValue::List(distinct)] = &self.inner.state()?[..]
        {
            self.exact = exact_sum(distinct.values());
        }
        self.check().map(|()| sum)
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.inner.size()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        if !self.is_distinct {
            self.check()?;
        }
        self.inner.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.exact = self.exact.wrapping_add(exact_sum(&states[0]));
        self.inner.merge_batch(states)
    }
}

pub(super) struct WidenedGroups(Box<dyn GroupsAccumulator>);

impl WidenedGroups {
    pub(super) fn new(result: &DataType) -> Self {
        let add = |sum: &mut i128, value: i128| {
            *sum = match sum.checked_add(value) {
                Some(new) if *sum != OVERFLOWED && value != OVERFLOWED => new,
                _ => OVERFLOWED,
            };
        };
        Self(Box::new(
            PrimitiveGroupsAccumulator::<Decimal128Type, _>::new(result, add),
        ))
    }
}

impl GroupsAccumulator for WidenedGroups {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        opt_filter: Option<&BooleanArray>,
        total_num_groups: usize,
    ) -> Result<()> {
        self.0
            .update_batch(values, group_indices, opt_filter, total_num_groups)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let sums = self.0.evaluate(emit_to)?;
        check_digits(&sums)?;
        Ok(sums)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        self.0.state(emit_to)
    }

    fn merge_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        total_num_groups: usize,
    ) -> Result<()> {
        self.0.merge_batch(values, group_indices, total_num_groups)
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        opt_filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        self.0.convert_to_state(values, opt_filter)
    }

    fn size(&self) -> usize {
        self.0.size()
    }
}
