//! Functions on times that DataFusion computes in nanoseconds, which end in the year 2262.

use crate::Error;
use crate::value_text::DAY_MICROS;
use arrow::array::AsArray;
use arrow::compute::kernels::numeric::{add, sub};
use arrow::datatypes::{
    DataType, DurationMicrosecondType, FieldRef, TimeUnit, TimestampMicrosecondType,
};
use datafusion::common::config::ConfigOptions;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::sort_properties::{ExprProperties, SortProperties};
use datafusion::logical_expr::{
    ColumnarValue, Documentation, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, lit,
};
use std::sync::Arc;

const TRUNCATE: &str = "date_trunc";
const BIN: &str = "date_bin";
pub(super) const FUNCTIONS: [&str; 5] = ["now", "to_timestamp", "generate_series", TRUNCATE, BIN];
/// Length of 400 years, after which the calendar and its weekdays repeat.
const CYCLE_MICROS: i64 = 146_097 * DAY_MICROS;

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct InMicroseconds(pub(super) Arc<ScalarUDF>);

/// Returns the function `date_bin` of a session.
#[must_use]
pub fn date_bin() -> ScalarUDF {
    InMicroseconds(datafusion::functions::datetime::date_bin()).into()
}

impl InMicroseconds {
    fn narrowed(&self, result: &DataType) -> DataType {
        match result {
            DataType::Timestamp(_, zone) if !matches!(self.name(), TRUNCATE | BIN) => {
                DataType::Timestamp(TimeUnit::Microsecond, zone.clone())
            }
            DataType::List(item) => DataType::new_list(self.narrowed(item.data_type()), true),
            other => other.clone(),
        }
    }

    /// Truncates each time in the cycle of the calendar around 1970, and moves it back.
    fn truncate(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let times = call.args[1].to_array(call.number_rows)?;
        let shifts = times
            .as_primitive::<TimestampMicrosecondType>()
            .unary::<_, DurationMicrosecondType>(|time| {
                time.saturating_add(time.signum() * CYCLE_MICROS / 2) / CYCLE_MICROS * CYCLE_MICROS
            });
        call.args[1] = ColumnarValue::Array(sub(&times, &shifts)?);
        let starts = self.0.invoke_with_args(call)?.into_array(shifts.len())?;
        Ok(ColumnarValue::Array(add(&starts, &shifts)?))
    }

    /// DataFusion returns null for a time that nanoseconds cannot hold.
    fn bin(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let args = call.args.clone();
        let starts = self.0.invoke_with_args(call)?;
        let nulls = |values: &ColumnarValue| values.to_array(1).map(|it| it.null_count());
        if nulls(&starts)? == nulls(&args[1])? || nulls(&args[0])? > 0 {
            return Ok(starts);
        }
        let stride = match &args[..] {
            [
                ColumnarValue::Scalar(ScalarValue::IntervalMonthDayNano(Some(size))),
                _,
            ] if size.nanoseconds % 1000 == 0 => {
                i64::from(size.days) * DAY_MICROS + size.nanoseconds / 1000
            }
            _ => 0,
        };
        let (DataType::Timestamp(_, zone), 1..) = (starts.data_type(), stride) else {
            let reason = "date_bin with months or an origin needs times in the years 1678 to 2261; use date_trunc, or exclude the others with WHERE".to_owned();
            return Err(Error::Invalid { reason }.into());
        };
        let micros = DataType::Timestamp(TimeUnit::Microsecond, zone.clone());
        let times = args[1].cast_to(&micros, None)?.into_array(1)?;
        let floors = times
            .as_primitive::<TimestampMicrosecondType>()
            .unary::<_, TimestampMicrosecondType>(|time| {
                time.saturating_sub(time.rem_euclid(stride))
            })
            .with_timezone_opt(zone);
        Ok(match starts {
            ColumnarValue::Scalar(_) => ScalarValue::try_from_array(&floors, 0)?.into(),
            ColumnarValue::Array(_) => ColumnarValue::Array(Arc::new(floors)),
        })
    }
}

impl ScalarUDFImpl for InMicroseconds {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn aliases(&self) -> &[String] {
        self.0.aliases()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn documentation(&self) -> Option<&Documentation> {
        self.0.documentation()
    }

    fn with_updated_config(&self, config: &ConfigOptions) -> Option<ScalarUDF> {
        Some(Self(Arc::new(self.0.inner().with_updated_config(config)?)).into())
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        self.0.coerce_types(types)
    }

    fn output_ordering(&self, inputs: &[ExprProperties]) -> Result<SortProperties> {
        self.0.output_ordering(inputs)
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(self.narrowed(&self.0.return_type(types)?))
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let field = Arc::unwrap_or_clone(self.0.return_field_from_args(args)?);
        let result = self.narrowed(field.data_type());
        Ok(Arc::new(field.with_data_type(result)))
    }

    fn simplify(&self, args: Vec<Expr>, info: &SimplifyContext) -> Result<ExprSimplifyResult> {
        Ok(match self.0.inner().simplify(args, info)? {
            ExprSimplifyResult::Simplified(Expr::Literal(now, _)) => {
                ExprSimplifyResult::Simplified(lit(now.cast_to(&self.narrowed(&now.data_type()))?))
            }
            other => other,
        })
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let result = call.return_type().clone();
        let times = match (&result, &call.args[..]) {
            _ if self.name() == BIN => self.bin(call)?,
            (DataType::Timestamp(TimeUnit::Microsecond, _), [_, _]) if self.name() == TRUNCATE => {
                self.0
                    .invoke_with_args(call.clone())
                    .or_else(|_| self.truncate(call))?
            }
            (DataType::Timestamp(_, zone), [seconds]) if seconds.data_type().is_integer() => {
                seconds.cast_to(&DataType::Timestamp(TimeUnit::Second, zone.clone()), None)?
            }
            _ => self.0.inner().invoke_with_args(call)?,
        };
        times.cast_to(&result, None)
    }
}
