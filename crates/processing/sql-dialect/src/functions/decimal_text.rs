//! Casts of floats to decimals. Arrow multiplies in floating point, which turns 19999999.99 into
//! 19999999.9899999968, so they go through the shortest text of the float.

use arrow::array::{AsArray, StringArray};
use arrow::datatypes::{DataType, Float64Type};
use datafusion::common::Result;
use datafusion::common::utils::take_function_args;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use std::sync::Arc;

/// Smaller numbers are zero in a decimal of 38 digits.
const MAGNITUDE_MIN: f64 = 1e-39;

/// Returns the digits of a float, without an exponent.
pub(super) fn decimal_text(float: Expr) -> Expr {
    ScalarUDF::new_from_impl(DecimalText::new()).call(vec![float])
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct DecimalText(Signature);

impl DecimalText {
    pub(super) fn new() -> Self {
        Self(Signature::exact(
            vec![DataType::Float64],
            Volatility::Immutable,
        ))
    }
}

impl ScalarUDFImpl for DecimalText {
    fn name(&self) -> &'static str {
        "decimal_text"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [floats] =
            take_function_args(self.name(), ColumnarValue::values_to_arrays(&args.args)?)?;
        let text = |float: f64| {
            if float.abs() < MAGNITUDE_MIN {
                "0".to_owned()
            } else {
                float.to_string()
            }
        };
        let texts: StringArray = floats
            .as_primitive::<Float64Type>()
            .iter()
            .map(|float| float.map(text))
            .collect();
        Ok(ColumnarValue::Array(Arc::new(texts)))
    }
}
