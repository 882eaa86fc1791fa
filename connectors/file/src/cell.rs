//! Converts the text of a value to the JSON form of its column's type.

use crate::timestamp;
use arrow::compute::kernels::cast_utils::string_to_time_nanoseconds;
use millstream_schema::{ColumnType as T, InferredType};
use serde::de::IgnoredAny;

/// Digits of the largest decimal that is a JSON number.
const PRECISION_MAX: u32 = 38;
/// Digits after the point above which a number counts as a printed float.
const SCALE_MAX: u32 = 9;
const NON_FINITE: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

/// Appends a value, or nothing if it does not fit. Only a declared type accepts other spellings,
/// such as `007` or `yes`, and rounds to a float.
pub(crate) fn push(out: &mut Vec<u8>, text: &str, kind: &T, is_declared: bool) -> Option<()> {
    match *kind {
        T::Boolean => out.extend_from_slice(boolean(text, is_declared)?),
        T::Float32 | T::Float64 | T::Numeric if NON_FINITE.contains(&text) => {
            push_string(out, text)
        }
        _ if kind.is_number() && is_json_number(text) => push_number(out, text, kind, is_declared)?,
        _ if kind.is_number() => {
            push_number(out, &respelled(text).filter(|_| is_declared)?, kind, true)?;
        }
        T::Date | T::Timestamp(_) | T::TimestampTz(_) => {
            push_string(out, &timestamp::form(text, kind, is_declared)?);
        }
        T::Time(_) if !text.contains(':') || string_to_time_nanoseconds(text).is_err() => {
            return None;
        }
        T::Uuid => push_string(out, &uuid::Uuid::try_parse(text).ok()?.to_string()),
        T::Char(length) | T::VarChar(length) if text.chars().count() > length as usize => {
            return None;
        }
        T::Json | T::Array(_) if !is_json(text) => return None,
        T::Array(_) => out.extend_from_slice(text.as_bytes()),
        _ => push_string(out, text),
    }
    Some(())
}

/// Appends a value for an [untyped](crate::Target::is_untyped) source.
pub(crate) fn push_untyped(out: &mut Vec<u8>, text: &str) {
    let is_plain = text.len() <= 17 && !text.contains(['e', 'E']) && text != "-0";
    if is_plain && is_json_number(text) || text == "true" || text == "false" {
        out.extend_from_slice(text.as_bytes());
    } else {
        push_string(out, text);
    }
}

pub(crate) fn push_string(out: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(&mut *out, text).expect("writing text to memory as JSON can't fail");
}

pub(crate) fn is_json(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Returns the type that the inference gives to the JSON form of a value. A fraction is a decimal,
/// because its digits are known.
pub(crate) fn type_of(text: &str) -> T {
    let mut json = Vec::new();
    let forms = [T::Boolean, T::Date, T::Timestamp(9), T::TimestampTz(9)];
    let mut fits = |kind: &T| push(&mut json, text, kind, false).is_some();
    if !forms.iter().any(&mut fits) {
        if !is_json_number(text) {
            return if fits(&T::Float64) {
                T::Float64
            } else {
                T::Text
            };
        }
        json.extend_from_slice(text.as_bytes());
    }
    let mut seen = InferredType::default();
    seen.add(&json);
    let kind = seen.kind().unwrap_or(T::Text);
    let mut fits = |kind: &T| push(&mut json, text, kind, false).is_some();
    let (whole, scale) = digits(text);
    match kind {
        T::Float64 if (scale > SCALE_MAX || text.contains(['e', 'E'])) && fits(&kind) => kind,
        T::Float64 | T::Numeric => {
            // It has room for cents and for every integer, so that few later rows widen it.
            let scale = if scale == 1 { 2 } else { scale };
            let precision = (whole.max(19) + scale).min(PRECISION_MAX);
            let decimal = Some(T::Decimal { precision, scale });
            decimal.filter(fits).unwrap_or(T::Text)
        }
        T::Timestamp(_) if !fits(&kind) => T::Timestamp(9),
        T::TimestampTz(_) if !fits(&kind) => T::TimestampTz(9),
        _ => kind,
    }
}

/// Returns a type for the values of both, in which the JSON of both stays valid. If a value
/// may be [long](is_long), an exact type does not become a float.
pub(crate) fn widened(known: &T, new: &T, has_long: bool) -> Option<T> {
    let is_number = |kind: &T| match *kind {
        T::Decimal { precision, .. } => precision <= PRECISION_MAX,
        _ => kind.is_number() && *kind != T::Numeric,
    };
    let widened = known.widened(new).unwrap_or_else(|| known.clone());
    match (known, new) {
        _ if known == new => Some(widened),
        (T::Timestamp(_), T::Timestamp(_))
        | (T::TimestampTz(_), T::TimestampTz(_))
        | (T::Time(_), T::Time(_)) => Some(widened),
        _ if !is_number(known) || !is_number(new) => None,
        (T::Float32 | T::Float64, other) | (other, T::Float32 | T::Float64) => {
            (!has_long || T::Float64.holds(other)).then_some(T::Float64)
        }
        _ => Some(widened).filter(is_number),
    }
}

/// Returns whether a value is *long*: it has an exact number with digits that a float may round.
pub(crate) fn is_long(kind: &T, json: &[u8]) -> bool {
    matches!(
        kind,
        T::Integer(_) | T::Decimal { .. } | T::Array(_) | T::Json
    ) && json.len() > f64::DIGITS as usize
        && String::from_utf8_lossy(json)
            .split(['[', ']', ':', ',', '}'])
            .any(|it| is_json_number(it) && !is_float(it))
}

fn push_number(out: &mut Vec<u8>, mut text: &str, kind: &T, is_declared: bool) -> Option<()> {
    let fits = match *kind {
        T::Integer(bits) => matches!(text.parse::<i128>().ok()? >> bits.saturating_sub(1), 0 | -1),
        T::Decimal { precision, scale } if !text.contains(['e', 'E']) => {
            // An inferred type widens instead, so that a row has the same JSON at each reading.
            if is_declared && digits(text).1 > scale {
                text = text.trim_end_matches('0').trim_end_matches('.');
            }
            let (whole, fraction) = digits(text);
            fraction <= scale && whole + scale <= precision
        }
        T::Decimal { .. } => false,
        T::Float32 => {
            let number: f32 = text.parse().ok()?;
            number.is_finite()
                && (is_declared || number.to_string().parse::<f64>() == text.parse::<f64>())
        }
        T::Float64 => text.parse::<f64>().ok()?.is_finite() && (is_declared || is_float(text)),
        _ => true,
    };
    fits.then(|| match *kind {
        T::Numeric => push_string(out, text),
        T::Decimal { precision, .. } if precision > PRECISION_MAX => push_string(out, text),
        _ => out.extend_from_slice(text.as_bytes()),
    })
}

/// Returns whether a float prints like this number. "1e5" is often a code.
fn is_float(text: &str) -> bool {
    if text.contains(['e', 'E']) {
        return text.contains(['.', '+', '-']);
    }
    let significant = text.trim_matches(['-', '0', '.']).bytes();
    let scale = digits(text).1 as usize;
    let prints = |it: f64| it.to_string() == text || format!("{it:.scale$}") == text;
    significant.filter(u8::is_ascii_digit).count() <= f64::DIGITS as usize
        || (1..=PRECISION_MAX as usize).contains(&scale) && text.parse().is_ok_and(prints)
}

/// Appends all digits of a number such as "1e3" if its column has fractions, and so no codes.
pub(crate) fn push_round(out: &mut Vec<u8>, text: &str, kind: &T) -> Option<()> {
    let is_round =
        matches!(kind, T::Decimal { .. } | T::Float64) && is_json_number(text) && !is_float(text);
    let (mantissa, zeros) = text.split_once(['e', 'E']).filter(|_| is_round)?;
    let digits = mantissa.to_owned() + &"0".repeat(zeros.parse::<u8>().ok()?.into());
    push(out, &digits, kind, false)
}

/// Counts the digits before and after the point.
fn digits(text: &str) -> (u32, u32) {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    (
        whole.trim_start_matches(['-', '0']).len() as u32,
        fraction.len() as u32,
    )
}

/// Returns JSON's spelling of a number such as "+1", "01", ".5" or "1.".
fn respelled(text: &str) -> Option<String> {
    text.parse::<f64>()
        .ok()
        .filter(|number| number.is_finite())?;
    let (mantissa, exponent) = text.split_at(text.find(['e', 'E']).unwrap_or(text.len()));
    let minus = if text.starts_with('-') { "-" } else { "" };
    let digits = mantissa.trim_start_matches(['+', '-', '0']);
    let lacks_zero = digits.is_empty() || digits.starts_with('.');
    let zero = if lacks_zero { "0" } else { "" };
    Some([minus, zero, digits.trim_end_matches('.'), exponent].concat())
}

fn boolean(text: &str, is_declared: bool) -> Option<&'static [u8]> {
    const WORDS: [&str; 8] = ["true", "false", "t", "f", "yes", "no", "1", "0"];
    let at = WORDS.iter().position(|it| text.eq_ignore_ascii_case(it))?;
    (at < 2 || is_declared).then_some(WORDS[at % 2].as_bytes())
}

pub(crate) fn is_json_number(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text).as_bytes();
    let whole = digits.iter().take_while(|it| it.is_ascii_digit()).count();
    let has_whole = whole == 1 || whole > 1 && digits[0] != b'0';
    has_whole
        && match &digits[whole..] {
            [] => true,
            [b'.', fraction @ ..] if fraction.iter().all(u8::is_ascii_digit) => {
                !fraction.is_empty()
            }
            [b'.' | b'e' | b'E', .., b'0'..=b'9'] => is_json(text),
            _ => false,
        }
}

/// Returns whether people write the values of a type in several ways.
pub(crate) fn has_spellings(kind: &T) -> bool {
    kind.is_number() || matches!(kind, T::Date | T::Timestamp(_) | T::TimestampTz(_))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_value_fits_its_own_type_and_every_output_is_json(
            text in ".{0,12}|[-+0-9.eE]{0,8}|[0-9]{1,41}[.]?[0-9]{0,41}|2026-01-31[ T]10:[0-9:.Z+é]{0,14}",
        ) {
            prop_assert!(push(&mut Vec::new(), &text, &type_of(&text), false).is_some());
            for kind in ["float64", "int64", "boolean", "decimal(5,1)", "timestamptz"] {
                let mut json = Vec::new();
                let fits = push(&mut json, &text, &T::parse(kind).unwrap(), true).is_some();
                prop_assert_eq!(fits, serde_json::from_slice::<serde_json::Value>(&json).is_ok());
            }
        }
    }
}
