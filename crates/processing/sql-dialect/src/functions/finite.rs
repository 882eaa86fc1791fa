//! Mathematical functions fail outside of their domain and on overflow, as in PostgreSQL.
//! DataFusion's return NaN or an infinity.

use crate::Error;
use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, FieldRef, Float64Type};
use arrow::error::ArrowError;
use datafusion::common::Result;
use datafusion::logical_expr::{
    ColumnarValue, Documentation, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature,
};
use std::sync::Arc;

/// Functions that have no finite result for some finite arguments.
pub(super) const PARTIAL_FUNCTIONS: [&str; 10] = [
    "ln", "log", "log2", "log10", "exp", "power", "acos", "asin", "acosh", "degrees",
];

/// A function whose result must be finite if its arguments are.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Finite(pub(super) Arc<ScalarUDF>);

impl ScalarUDFImpl for Finite {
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

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        self.0.coerce_types(types)
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.0.return_type(types)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        self.0.return_field_from_args(args)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let given = args.args.clone();
        let rows = args.number_rows;
        let results = self.0.invoke_with_args(args)?.into_array(rows)?;
        let Some(values) = first_undefined(&given, &results)? else {
            return Ok(ColumnarValue::Array(results));
        };
        let values: Vec<String> = values.iter().map(|value| format!("{value:?}")).collect();
        let reason = format!(
            "{}({}) is undefined or out of range; exclude such values with CASE or nullif",
            self.name(),
            values.join(", ")
        );
        Err(Error::Invalid { reason }.into())
    }
}

/// Returns the arguments of the first row in which they are finite and the result is not.
pub(super) fn first_undefined(
    args: &[ColumnarValue],
    results: &ArrayRef,
) -> Result<Option<Vec<f64>>> {
    if !results.data_type().is_floating() {
        return Ok(None);
    }
    let results = floats(results)?;
    let results = results.as_primitive::<Float64Type>();
    let is_non_finite = |row: &usize| !results.value(*row).is_finite() && results.is_valid(*row);
    let mut non_finite_rows = (0..results.len()).filter(is_non_finite).peekable();
    if non_finite_rows.peek().is_none() {
        return Ok(None);
    }
    let args = args
        .iter()
        .map(|arg| Ok(floats(&arg.to_array(results.len())?)?))
        .collect::<Result<Vec<_>>>()?;
    let values = |row: usize| {
        Vec::from_iter(
            args.iter()
                .map(|arg| arg.as_primitive::<Float64Type>().value(row)),
        )
    };
    Ok(non_finite_rows
        .map(values)
        .find(|values| values.iter().all(|value| value.is_finite())))
}

fn floats(numbers: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    cast(numbers, &DataType::Float64)
}
