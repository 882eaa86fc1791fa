//! Decimal numbers in JSON, Avro and Protobuf.

use arrow::datatypes::{DataType, i256};
use std::str::FromStr;

/// Keyword of a JSON Schema with the precision and scale of a number, such as `[10, 2]`. Other
/// tools ignore it.
pub(crate) const KEYWORD: &str = "millstream.decimal";
/// Type of a `numeric` whose scale is not known while planning, such as a quotient. Its values are
/// written without zeros at the end of their fraction.
pub const FREE_NUMERIC: DataType = DataType::Decimal128(38, 18);

/// Removes the zeros at the end of a number's fraction.
#[must_use]
pub fn without_trailing_zeros(number: &str) -> &str {
    if number.contains('.') {
        number.trim_end_matches('0').trim_end_matches('.')
    } else {
        number
    }
}

/// Returns the unscaled number of a decimal: `-12.5` with scale 2 is -1250.
pub(crate) fn unscaled<T: FromStr>(digits: &str, scale: usize) -> Option<T> {
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let is_number = whole
        .strip_prefix('-')
        .unwrap_or(whole)
        .bytes()
        .all(|byte| byte.is_ascii_digit())
        && fraction.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number || fraction.len() > scale {
        return None;
    }
    format!("{whole}{fraction:0<scale$}").parse().ok()
}

/// Returns the shortest two's complement form of a number in big-endian bytes.
pub(crate) fn shortest(bytes: &[u8]) -> Vec<u8> {
    let sign: u8 = if bytes[0] & 0x80 == 0 { 0 } else { 0xff };
    let spare = (0..bytes.len() - 1)
        .take_while(|at| bytes[*at] == sign && (bytes[*at + 1] ^ sign) & 0x80 == 0)
        .count();
    bytes[spare..].to_vec()
}

/// Returns the digits of a decimal, or `None` if it has more than 256 bits.
pub(crate) fn digits(bytes: &[u8], scale: usize) -> Option<String> {
    let first = *bytes.first()?;
    let sign = if first & 0x80 == 0 {
        i256::ZERO
    } else {
        i256::MINUS_ONE
    };
    let unscaled = bytes.iter().try_fold(sign, |value, byte| {
        let shifted = value.checked_mul(i256::from_i128(256))?;
        shifted.checked_add(i256::from_i128(i128::from(*byte)))
    })?;
    let digits = unscaled.to_string();
    let digits = format!(
        "{:0>width$}",
        digits.trim_start_matches('-'),
        width = scale + 1
    );
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let minus = if unscaled < i256::ZERO { "-" } else { "" };
    Some(if fraction.is_empty() {
        format!("{minus}{whole}")
    } else {
        format!("{minus}{whole}.{fraction}")
    })
}

/// Returns whether a float has other digits than its text: the shortest ones, or as many.
#[must_use]
pub fn float_differs(float: impl std::fmt::LowerExp, text: &str) -> bool {
    let digits = |text: &str| {
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        let all = String::from_iter(mantissa.chars().filter(char::is_ascii_digit));
        all.trim_matches('0').to_owned()
    };
    let given = digits(text);
    let precision = given.len().clamp(1, 400) - 1;
    digits(&format!("{float:e}")) != given && digits(&format!("{float:.precision$e}")) != given
}
