//! Casts of floats and texts to decimals. Arrow multiplies in floating point, which turns 19999999.99
//! into 19999999.9899999968, and reads no exponent. So both go through their plain digits.

use arrow::array::{Array, ArrayRef, AsArray, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float64Type};
use datafusion::common::utils::take_function_args;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, lit,
};
use std::borrow::Cow;
use std::sync::Arc;

/// Smaller numbers are zero in a decimal of 38 digits.
const MAGNITUDE_MIN: f64 = 1e-39;
/// Decimal places that decide how a number rounds to a decimal of 38 digits.
const PLACES_MAX: usize = 39;
const NAME: &str = "decimal_text";

/// Applies [`plain_digits`] to an expression, unless it has them already.
pub(super) fn decimal_text(number: &Expr) -> Option<Expr> {
    match number {
        Expr::ScalarFunction(call) if call.name() == NAME => None,
        Expr::Literal(ScalarValue::Utf8(text), _) => castable(text.as_ref()?).map(lit),
        _ => Some(ScalarUDF::new_from_impl(DecimalText::new()).call(vec![number.clone()])),
    }
}

/// Converts floats or texts to texts without an exponent.
pub fn plain_digits(numbers: &dyn Array) -> Result<ArrayRef> {
    if let Some(floats) = numbers.as_primitive_opt::<Float64Type>() {
        let text = |float: f64| {
            if float.abs() < MAGNITUDE_MIN {
                0.0
            } else {
                float
            }
            .to_string()
        };
        let texts: StringArray = floats.iter().map(|float| float.map(text)).collect();
        return Ok(Arc::new(texts));
    }
    let texts = cast(numbers, &DataType::Utf8)?;
    let plain = |text| castable(text).map_or(Cow::Borrowed(text), Cow::Owned);
    let texts: StringArray = texts
        .as_string::<i32>()
        .iter()
        .map(|text| text.map(plain))
        .collect();
    Ok(Arc::new(texts))
}

/// Converts `1.5e3` to `1500`. Returns `None` for any other kind of text.
#[must_use]
pub fn without_exponent(text: &str) -> Option<String> {
    let text = text.trim();
    let (mantissa, _) = text.split_once(['e', 'E'])?;
    let digits = mantissa
        .strip_prefix(['+', '-'])
        .unwrap_or(mantissa)
        .replacen('.', "", 1);
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| crate::jsonb::without_exponent(text.trim_start_matches('+')))?
}

/// Like [`without_exponent`], without the places on which Arrow's cast would overflow.
fn castable(text: &str) -> Option<String> {
    let mut plain = without_exponent(text)?;
    if let Some(point) = plain.find('.') {
        plain.truncate(point + 1 + PLACES_MAX);
    }
    Some(plain)
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct DecimalText(Signature);

impl DecimalText {
    pub(super) fn new() -> Self {
        Self(Signature::any(1, Volatility::Immutable))
    }
}

impl ScalarUDFImpl for DecimalText {
    fn name(&self) -> &'static str {
        NAME
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [numbers] = take_function_args(NAME, args.args)?;
        plain_digits(&numbers.into_array(args.number_rows)?).map(ColumnarValue::Array)
    }
}
