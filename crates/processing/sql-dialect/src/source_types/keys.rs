//! Functions on the texts of a database's values, most of which return keys that compare as the
//! values do. They take a text, or an array of texts.

use super::times::interval_nanos;
use crate::Error;
use arrow::array::{ArrayRef, AsArray, ListArray, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::Result;
use datafusion::common::utils::take_function_args;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use millstream_schema::Comparison;
use std::sync::Arc;

/// Start of the names of [`Function::ComparedAs`].
const COMPARED_AS: &str = "compared_as_";
/// Added to the exponent in a number's key, which then has seven digits and no sign.
const EXPONENT_BIAS: i64 = 5_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Function {
    NumberKey,
    /// The key, a space and the number, for `min` and `max`.
    Ranked,
    /// Reverts [`Self::Ranked`].
    Unranked,
    /// The number without zeros at the end of its fraction.
    Trimmed,
    TimeKey,
    IntervalKey,
    UuidKey,
    PaddedKey,
    CaselessKey,
    /// Returns its argument, in a field with this comparison.
    ComparedAs(Option<Comparison>),
}

const NAMES: [(Function, &str); 9] = [
    (Function::NumberKey, "numeric_key"),
    (Function::Ranked, "numeric_ranked"),
    (Function::Unranked, "numeric_unranked"),
    (Function::Trimmed, "numeric_trimmed"),
    (Function::TimeKey, "time_key"),
    (Function::IntervalKey, "interval_key"),
    (Function::UuidKey, "uuid_key"),
    (Function::PaddedKey, "padded_key"),
    (Function::CaselessKey, "caseless_key"),
];

/// Creates the function of this name.
pub(crate) fn function(name: &str) -> Option<ScalarUDF> {
    let function = match name.strip_prefix(COMPARED_AS) {
        Some(comparison) => Function::ComparedAs(Comparison::parse(comparison)),
        None => NAMES.iter().find(|(_, other)| *other == name)?.0,
    };
    Some(function.udf())
}

/// Returns the name and the body of the function through which queries compare such a column with
/// a value, for the types that can be in a key.
#[must_use]
pub fn key_function(
    comparison: Comparison,
) -> Option<(&'static str, impl Fn(&str) -> Option<String>)> {
    let function = match comparison {
        Comparison::Number => Function::NumberKey,
        Comparison::Padded => Function::PaddedKey,
        Comparison::Caseless => Function::CaselessKey,
        _ => return None,
    };
    let (_, name) = NAMES.iter().find(|(other, _)| *other == function)?;
    Some((*name, move |text: &str| function.apply(text)))
}

impl Function {
    /// Returns the function that an expression calls, if it is one of these.
    pub fn of(expr: &Expr) -> Option<Self> {
        match expr {
            Expr::Alias(alias) => Self::of(&alias.expr),
            Expr::ScalarFunction(call) => Some(call.func.inner().downcast_ref::<Udf>()?.function),
            _ => None,
        }
    }

    pub fn call(self, argument: Expr) -> Expr {
        self.udf().call(vec![argument])
    }

    fn udf(self) -> ScalarUDF {
        let name = match self {
            Self::ComparedAs(comparison) => {
                format!(
                    "{COMPARED_AS}{}",
                    comparison.map_or("text", Comparison::name)
                )
            }
            _ => NAMES
                .iter()
                .filter(|it| it.0 == self)
                .map(|it| it.1)
                .collect(),
        };
        ScalarUDF::new_from_impl(Udf {
            function: self,
            name,
            signature: Signature::any(1, Volatility::Immutable),
        })
    }

    fn apply_to_all(self, values: &ArrayRef) -> Result<ArrayRef> {
        if let Some(lists) = values.as_list_opt::<i32>() {
            let (item, offsets, items, nulls) = lists.clone().into_parts();
            let keys = ListArray::try_new(item, offsets, self.apply_to_all(&items)?, nulls)?;
            return Ok(Arc::new(keys));
        }
        let apply = |text: &str| {
            self.apply(text).ok_or_else(|| {
                let expected = match self {
                    Self::TimeKey => "a time such as '10:30:00'",
                    Self::IntervalKey => "an interval such as '1 day 02:30:00'",
                    _ => "a number",
                };
                let reason =
                    format!("{text:?} cannot be compared with the column: expected {expected}");
                Error::Invalid { reason }
            })
        };
        let texts = cast(values, &DataType::Utf8)?;
        let keys = texts
            .as_string::<i32>()
            .iter()
            .map(|text| text.map(apply).transpose());
        Ok(Arc::new(keys.collect::<Result<StringArray, Error>>()?))
    }

    /// Returns `None` if the text is not a value of the type.
    fn apply(self, text: &str) -> Option<String> {
        Some(match self {
            Self::NumberKey => number_key(text)?,
            Self::Ranked => format!("{} {text}", number_key(text)?),
            Self::Unranked => text.split_once(' ')?.1.to_owned(),
            Self::Trimmed if text.contains('.') && !text.contains(['e', 'E']) => {
                text.trim_end_matches('0').trim_end_matches('.').to_owned()
            }
            Self::TimeKey => time_key(text)?,
            Self::IntervalKey => number_key(&interval_nanos(text)?.to_string())?,
            Self::UuidKey => uuid_key(text).unwrap_or_else(|| text.to_owned()),
            Self::PaddedKey => text.trim_end_matches(' ').to_owned(),
            Self::CaselessKey => text.to_lowercase(),
            Self::Trimmed | Self::ComparedAs(_) => text.to_owned(),
        })
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Udf {
    function: Function,
    name: String,
    signature: Signature,
}

impl ScalarUDFImpl for Udf {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        let [given] = take_function_args(&self.name, types)?;
        Ok(match (self.function, given) {
            (Function::ComparedAs(_), _) | (_, DataType::List(_)) => given.clone(),
            _ => DataType::Utf8,
        })
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let [given] = take_function_args(&self.name, args.arg_fields)?;
        let data_type = self.return_type(std::slice::from_ref(given.data_type()))?;
        let field = given.as_ref().clone().with_name(&self.name);
        let mut field = field.with_data_type(data_type).with_nullable(true);
        let comparison = match self.function {
            Function::ComparedAs(comparison) => comparison,
            Function::Unranked | Function::Trimmed => Some(Comparison::Number),
            _ => None,
        };
        let metadata = field.metadata_mut();
        metadata.remove(Comparison::KEYWORD);
        metadata
            .extend(comparison.map(|it| (Comparison::KEYWORD.to_owned(), it.name().to_owned())));
        Ok(Arc::new(field))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [value] = take_function_args(&self.name, args.args)?;
        if matches!(self.function, Function::ComparedAs(_)) {
            return Ok(value);
        }
        let values = value.into_array(args.number_rows)?;
        self.function
            .apply_to_all(&values)
            .map(ColumnarValue::Array)
    }
}

/// Returns the class of a number, its exponent and its significant digits. A negative number has
/// the complement of these. As in PostgreSQL, NaN is the largest.
fn number_key(text: &str) -> Option<String> {
    let text = text.trim().to_ascii_lowercase();
    let is_negative = text.starts_with('-');
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(&text);
    match (unsigned, is_negative) {
        ("inf" | "infinity", true) => return Some("0".to_owned()),
        ("inf" | "infinity", false) => return Some("4".to_owned()),
        ("nan", _) => return Some("5".to_owned()),
        _ => {}
    }
    let (mantissa, exponent) = unsigned.split_once('e').unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let significant = digits.trim_start_matches('0');
    let exponent =
        i64::from(exponent.parse::<i32>().ok()?) + significant.len() as i64 - fraction.len() as i64;
    if significant.is_empty() {
        return Some("2".to_owned());
    }
    let biased = (exponent.abs() < EXPONENT_BIAS).then_some(exponent + EXPONENT_BIAS)?;
    let key = format!("{biased:07}{}", significant.trim_end_matches('0'));
    if !is_negative {
        return Some(format!("3{key}"));
    }
    let complement: String = key
        .bytes()
        .map(|digit| char::from(b'9' - digit + b'0'))
        .collect();
    Some(format!("1{complement}~"))
}

/// Returns the key of the seconds of `[-]H:MM[:SS[.fraction]]`.
fn time_key(text: &str) -> Option<String> {
    let text = text.trim();
    let (sign, text) = text.split_at(usize::from(text.starts_with('-')));
    let (clock, fraction) = text.split_once('.').unwrap_or((text, ""));
    let parts: Option<Vec<u32>> = clock.split(':').map(|part| part.parse().ok()).collect();
    let (hours, minutes, seconds) = match *parts?.as_slice() {
        [hours, minutes] if fraction.is_empty() => (hours, minutes, 0),
        [hours, minutes, seconds] => (hours, minutes, seconds),
        _ => return None,
    };
    let seconds = u64::from(hours) * 3600 + u64::from(minutes) * 60 + u64::from(seconds);
    number_key(&format!("{sign}{seconds}.{fraction}"))
}

/// Returns PostgreSQL's spelling of a UUID, or `None` for any other text.
#[must_use]
pub fn uuid_key(text: &str) -> Option<String> {
    let mut digits = text.replace(['-', '{', '}'], "").to_ascii_lowercase();
    if digits.len() != 32 || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    for at in [20, 16, 12, 8] {
        digits.insert(at, '-');
    }
    Some(digits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_order_of_their_values() {
        let numbers = "-Infinity -1e40 -100 -12.51 -12.5 -12 -0.05 0 0.05 0.5 9 10 10.01 90 200 1e40 Infinity NaN";
        for (function, ascending) in [
            (Function::NumberKey, numbers),
            (Function::Ranked, numbers),
            (
                Function::TimeKey,
                "-100:00:00 -09:00:00.5 -9:00 00:00:00 9:00 10:00:00 10:00:00.5 100:00:00",
            ),
        ] {
            let keys = ascending
                .split(' ')
                .map(|text| function.apply(text).unwrap());
            assert!(keys.is_sorted_by(|a, b| a < b), "{function:?}");
        }
        for (a, b) in [
            ("1.50", "+1.5"),
            ("-0.0", "0"),
            ("1200", "1.2E3"),
            (".5", "00.50"),
        ] {
            assert_eq!(number_key(a).unwrap(), number_key(b).unwrap(), "{a}");
        }
        for text in ["", ".", "1x", "1e", "--1"] {
            assert_eq!(number_key(text), None, "{text}");
        }
    }
}
