//! Products of a number and an interval: `days * INTERVAL '1 day'`.

use crate::Error;
use arrow::array::{AsArray, IntervalMonthDayNanoArray};
use arrow::datatypes::{
    DataType, Float64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit,
};
use datafusion::common::utils::take_function_args;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility, cast,
};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use std::sync::Arc;

const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct IntervalProduct(Signature);

impl IntervalProduct {
    pub(super) fn new() -> Self {
        Self(Signature::exact(
            vec![INTERVAL, DataType::Float64],
            Volatility::Immutable,
        ))
    }
}

impl ExprPlanner for IntervalProduct {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        // The type of a long chain of operators is costly to find.
        let is_interval = |side: &Expr| {
            !matches!(side, Expr::BinaryExpr(_)) && side.get_type(schema).ok() == Some(INTERVAL)
        };
        let (interval, factor) = match expr.op {
            BinaryOperator::Multiply if is_interval(&expr.left) => (expr.left, expr.right),
            BinaryOperator::Multiply if is_interval(&expr.right) => (expr.right, expr.left),
            _ => return Ok(PlannerResult::Original(expr)),
        };
        let args = vec![interval, cast(factor, DataType::Float64)];
        Ok(PlannerResult::Planned(
            ScalarUDF::new_from_impl(Self::new()).call(args),
        ))
    }
}

impl ScalarUDFImpl for IntervalProduct {
    fn name(&self) -> &'static str {
        "interval_mul"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(INTERVAL)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [intervals, factors] =
            take_function_args(self.name(), ColumnarValue::values_to_arrays(&args.args)?)?;
        let rows = intervals
            .as_primitive::<IntervalMonthDayNanoType>()
            .iter()
            .zip(factors.as_primitive::<Float64Type>());
        let products = rows.map(|(interval, factor)| interval.zip(factor).map(product).transpose());
        let products: IntervalMonthDayNanoArray = products.collect::<Result<_, Error>>()?;
        Ok(ColumnarValue::Array(Arc::new(products)))
    }
}

/// Multiplies an interval. Fractional months convert at 30 days, and fractional days at 24 hours.
/// The result has whole microseconds.
fn product((interval, factor): (IntervalMonthDayNano, f64)) -> Result<IntervalMonthDayNano, Error> {
    let months = f64::from(interval.months) * factor;
    let days = months
        .fract()
        .mul_add(30.0, f64::from(interval.days) * factor);
    let micros = days
        .fract()
        .mul_add(86_400e6, interval.nanoseconds as f64 / 1e3 * factor);
    match (
        i32::try_from(months as i64),
        i32::try_from(days as i64),
        (micros.round() as i64).checked_mul(1000),
    ) {
        (Ok(months), Ok(days), Some(nanos)) if factor.is_finite() => {
            Ok(IntervalMonthDayNano::new(months, days, nanos))
        }
        _ => Err(Error::Invalid {
            reason: format!("an interval times {factor} is out of range; use a smaller factor"),
        }),
    }
}
