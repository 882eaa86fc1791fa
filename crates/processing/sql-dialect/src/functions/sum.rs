//! `sum` of BIGINT returns NUMERIC, as in PostgreSQL, which has room for every sum. DataFusion
//! returns BIGINT and wraps around.

use super::widened::{Widened, WidenedGroups, is_narrow};
use crate::Error;
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::functions_aggregate::sum::Sum as Inner;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDFImpl, GroupsAccumulator, ReversedUDAF, SetMonotonicity, Signature,
    StatisticsArgs, Volatility,
};

/// DataFusion's `sum` with wider argument types.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Sum {
    inner: Inner,
    signature: Signature,
}

impl Sum {
    pub(super) fn new() -> Self {
        Self {
            inner: Inner::new(),
            signature: Signature::user_defined(Volatility::Immutable),
        }
    }
}

/// Returns the type that an argument is converted to. Applying it again changes nothing.
fn widened_type(argument: &DataType) -> Result<DataType> {
    Ok(match argument {
        narrow if is_narrow(narrow) => narrow.clone(),
        DataType::Int64 | DataType::UInt64 => DataType::Decimal128(DECIMAL128_MAX_PRECISION, 0),
        DataType::Decimal32(precision, scale) | DataType::Decimal64(precision, scale) => {
            DataType::Decimal128(*precision, *scale)
        }
        DataType::Float16 | DataType::Float32 | DataType::Float64 => DataType::Float64,
        DataType::Decimal128(..)
        | DataType::Decimal256(..)
        | DataType::Duration(_)
        | DataType::Interval(_) => argument.clone(),
        DataType::Dictionary(_, value) => widened_type(value)?,
        _ => {
            let reason =
                "sum takes numbers and intervals; cast its argument, for example sum(x::numeric)"
                    .to_owned();
            return Err(Error::Invalid { reason }.into());
        }
    })
}

impl AggregateUDFImpl for Sum {
    fn name(&self) -> &'static str {
        "sum"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        match types {
            [argument] => Ok(vec![widened_type(argument)?]),
            _ => Err(Error::Invalid {
                reason: format!("sum takes one argument, and has {}", types.len()),
            }
            .into()),
        }
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types {
            [narrow] if is_narrow(narrow) => Ok(DataType::Int64),
            _ => self.inner.return_type(types),
        }
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        let is_distinct = args.is_distinct;
        Ok(Widened::boxed(self.inner.accumulator(args)?, is_distinct))
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.inner.state_fields(args)
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        self.inner.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(match args.return_field.data_type().clone() {
            result @ DataType::Decimal128(..) => WidenedGroups::of_decimals(&result),
            _ => WidenedGroups(self.inner.create_groups_accumulator(args)?),
        }))
    }

    fn create_sliding_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn Accumulator>> {
        let is_distinct = args.is_distinct;
        let inner = self.inner.create_sliding_accumulator(args)?;
        Ok(Widened::boxed(inner, is_distinct))
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        self.inner.reverse_expr()
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        self.inner.order_sensitivity()
    }

    fn set_monotonicity(&self, data_type: &DataType) -> SetMonotonicity {
        self.inner.set_monotonicity(data_type)
    }

    fn value_from_stats(&self, args: &StatisticsArgs<'_>) -> Option<ScalarValue> {
        self.inner.value_from_stats(args)
    }
}
