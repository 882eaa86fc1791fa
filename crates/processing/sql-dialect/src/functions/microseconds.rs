//! Functions on times that DataFusion computes in nanoseconds, which end in the year 2262.

use arrow::array::AsArray;
use arrow::compute::kernels::numeric::{add, sub};
use arrow::datatypes::{
    DataType, DurationMicrosecondType, FieldRef, TimeUnit, TimestampMicrosecondType,
};
use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::sort_properties::{ExprProperties, SortProperties};
use datafusion::logical_expr::{
    ColumnarValue, Documentation, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, lit,
};
use std::sync::Arc;

const TRUNCATE: &str = "date_trunc";
pub(super) const FUNCTIONS: [&str; 4] = ["now", "to_timestamp", "generate_series", TRUNCATE];
/// Length of 400 years, after which the calendar and its weekdays repeat.
const CYCLE_MICROS: i64 = 146_097 * crate::value_text::DAY_MICROS;

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct InMicroseconds(pub(super) Arc<ScalarUDF>);

impl InMicroseconds {
    fn narrowed(&self, result: &DataType) -> DataType {
        match result {
            DataType::Timestamp(_, zone) if self.name() != TRUNCATE => {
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
