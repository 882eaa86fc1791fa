//! Reads the texts of decimal numbers, such as ` -1.5e3`. Arrow reads no exponent.

use super::decimals::shifted;
use arrow::array::{Array, ArrayRef, AsArray, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, i256};
use datafusion::common::Result;
use std::borrow::Cow;
use std::sync::Arc;

/// Decimal places that decide how a number rounds to a decimal of 38 digits.
const PLACES_MAX: usize = 39;

/// The parts of a number's text.
pub(crate) struct Digits<'a> {
    is_negative: bool,
    before_point: &'a str,
    after_point: &'a str,
    exponent: i64,
}

impl<'a> Digits<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let text = trimmed(text);
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (before, after) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = Self {
            is_negative: text.starts_with('-'),
            before_point: before,
            after_point: after,
            exponent: exponent.parse::<i32>().ok()?.into(),
        };
        let is_number = digits.all().next().is_some() && digits.all().all(|digit| digit <= 9);
        is_number.then_some(digits)
    }

    /// Returns the number of whole digits, without zeros at the start.
    pub(crate) fn whole(&self) -> i64 {
        let zeros = self.all().position(|digit| digit != 0);
        zeros.map_or(0, |zeros| (self.point() - zeros as i64).max(0))
    }

    /// Returns PostgreSQL's scale of the number.
    pub(crate) fn places(&self) -> i64 {
        (self.after_point.len() as i64 - self.exponent).max(0)
    }

    pub(super) fn is_zero(&self) -> bool {
        self.all().all(|digit| digit == 0)
    }

    /// Rounds to a scale, and returns the number without its point, or `None` on overflow.
    pub(super) fn unscaled(&self, scale: i64) -> Option<i256> {
        let Ok(wanted) = usize::try_from(self.point() + scale) else {
            return Some(i256::ZERO);
        };
        let mut digits = self.all();
        let mut number = i256::ZERO;
        let mut missing = wanted as i64;
        for digit in digits.by_ref().take(wanted) {
            number = shifted(number, 1)?.checked_add(i32::from(digit).into())?;
            missing -= 1;
        }
        let carry = i32::from(digits.next().is_some_and(|digit| digit >= 5));
        let number = shifted(number, missing)?.checked_add(carry.into())?;
        Some(if self.is_negative { -number } else { number })
    }

    /// Returns the number of digits of the text that the exponent puts before the point.
    const fn point(&self) -> i64 {
        self.before_point.len() as i64 + self.exponent
    }

    fn all(&self) -> impl Iterator<Item = u8> {
        let bytes = self.before_point.bytes().chain(self.after_point.bytes());
        bytes.map(|byte| byte.wrapping_sub(b'0'))
    }
}

/// Removes the spaces that PostgreSQL allows around a number.
pub(super) fn trimmed(text: &str) -> &str {
    text.trim_matches([' ', '\t', '\n', '\r', '\x0b', '\x0c'])
}

/// Returns PostgreSQL's spelling of a `numeric` that has no digits.
pub(crate) fn special_numeric(text: &str) -> Option<&'static str> {
    match trimmed(text).to_ascii_lowercase().as_str() {
        "nan" => Some("NaN"),
        "inf" | "infinity" | "+inf" | "+infinity" => Some("Infinity"),
        "-inf" | "-infinity" => Some("-Infinity"),
        _ => None,
    }
}

/// Converts texts to texts without an exponent.
pub fn plain_digits(numbers: &dyn Array) -> Result<ArrayRef> {
    let texts = cast(numbers, &DataType::Utf8)?;
    let plain = |text| castable(text).map_or(Cow::Borrowed(text), Cow::Owned);
    let texts = texts.as_string::<i32>().iter();
    let texts: StringArray = texts.map(|text| text.map(plain)).collect();
    Ok(Arc::new(texts))
}

/// Converts `1.5e3` to `1500`. Returns `None` for a text that is no number.
#[must_use]
pub fn without_exponent(text: &str) -> Option<String> {
    Digits::parse(text)?;
    crate::jsonb::without_exponent(trimmed(text).trim_start_matches('+'))
}

/// Like [`without_exponent`], without the places on which Arrow's cast would overflow.
fn castable(text: &str) -> Option<String> {
    let mut plain = without_exponent(text).filter(|_| text.contains(['e', 'E']))?;
    if let Some(point) = plain.find('.') {
        plain.truncate(point + 1 + PLACES_MAX);
    }
    Some(plain)
}
