//! Products and quotients of an interval and a number: `days * INTERVAL '1 day'`.

use crate::{Error, SqlState};
use arrow::array::{AsArray, IntervalMonthDayNanoArray};
use arrow::datatypes::{
    DataType, Float64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit,
};
use datafusion::common::utils::take_function_args;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility, cast, lit,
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
        let is_interval = |side: &Expr| {
            !is_chain(side) && matches!(side.get_type(schema), Ok(INTERVAL | DataType::Duration(_)))
        };
        let is_number = |side: &Expr| side.get_type(schema).is_ok_and(|one| one.is_numeric());
        let (interval, factor) = match expr.op {
            BinaryOperator::Multiply if is_interval(&expr.left) => (expr.left, expr.right),
            BinaryOperator::Multiply if is_interval(&expr.right) => (expr.right, expr.left),
            BinaryOperator::Divide if is_interval(&expr.left) && is_number(&expr.right) => {
                (expr.left, lit(1.0) / cast(expr.right, DataType::Float64))
            }
            _ => return Ok(PlannerResult::Original(expr)),
        };
        let interval = match interval.get_type(schema)? {
            INTERVAL => interval,
            _ => cast(interval, INTERVAL),
        };
        let args = vec![interval, cast(factor, DataType::Float64)];
        Ok(PlannerResult::Planned(
            ScalarUDF::new_from_impl(Self::new()).call(args),
        ))
    }
}

/// Returns whether an expression starts with several operators. The type of a long chain is costly
/// to find.
fn is_chain(expr: &Expr) -> bool {
    matches!(expr, Expr::BinaryExpr(binary) if matches!(*binary.left, Expr::BinaryExpr(_)))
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
    // The factor of a division is not exact.
    let snap = |part: f64| {
        if (part - part.round()).abs() < 1e-12 {
            part.round()
        } else {
            part
        }
    };
    let months = snap(f64::from(interval.months) * factor);
    let days = snap(snap(months.fract() * 30.0) + f64::from(interval.days) * factor);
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
        _ if factor.is_infinite() => Err(SqlState::DivisionByZero
            .error("division by zero, or an infinite factor of an interval")),
        _ => Err(Error::Invalid {
            reason: format!("an interval times {factor} is out of range; use a smaller factor"),
        }),
    }
}
