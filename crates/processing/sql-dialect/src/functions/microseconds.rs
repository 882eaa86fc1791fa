//! DataFusion's functions on times, which compute in nanoseconds. Those end in the year 2262, so a
//! batch with a later time goes to a kernel.

use super::kernel::{Arguments, Kernel, SIGNATURE};
use super::time_fields::{BIN_TIME, TRUNCATE_TIME};
use arrow::compute::cast;
use arrow::datatypes::{DataType, FieldRef, TimeUnit};
use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::sort_properties::{ExprProperties, SortProperties};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    lit,
};
use std::sync::Arc;

const NOW: &str = "now";
const BIN: &str = "date_bin";
pub(super) const FUNCTIONS: [&str; 3] = [NOW, "date_trunc", BIN];

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct InMicroseconds(pub(super) Arc<ScalarUDF>);

impl InMicroseconds {
    fn narrowed(&self, result: &DataType) -> DataType {
        match result {
            DataType::Timestamp(_, zone) if self.name() == NOW => {
                DataType::Timestamp(TimeUnit::Microsecond, zone.clone())
            }
            other => other.clone(),
        }
    }
}

/// Runs a kernel, which takes microseconds, on the arguments of a call.
fn run(kernel: &Kernel, call: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let micros = DataType::Timestamp(TimeUnit::Microsecond, None);
    let times = call.args[1..]
        .iter()
        .map(|time| time.cast_to(&micros, None));
    let values = [Ok(call.args[0].clone())].into_iter().chain(times);
    let starts = (kernel.body)(&Arguments {
        values: &values.collect::<Result<Vec<_>>>()?,
        rows: call.number_rows,
        result: &micros,
    })?;
    Ok(cast(&starts, call.return_type())?.into())
}

impl ScalarUDFImpl for InMicroseconds {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn aliases(&self) -> &[String] {
        self.0.aliases()
    }

    /// DataFusion's signatures would convert the times to nanoseconds.
    fn signature(&self) -> &Signature {
        match self.name() {
            NOW => self.0.signature(),
            _ => &SIGNATURE,
        }
    }

    fn with_updated_config(&self, config: &ConfigOptions) -> Option<ScalarUDF> {
        Some(Self(Arc::new(self.0.inner().with_updated_config(config)?)).into())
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
        let times = self.0.inner().invoke_with_args(call.clone());
        let nulls = |values: &ColumnarValue| values.to_array(1).map(|it| it.null_count());
        match (self.name(), times) {
            (NOW, times) => times,
            // DataFusion's `date_bin` returns null for a time that nanoseconds cannot hold.
            (_, Ok(times)) if nulls(&times)? == nulls(&call.args[1])? => Ok(times),
            (BIN, _) => run(&BIN_TIME, &call),
            _ => run(&TRUNCATE_TIME, &call),
        }
    }
}
