//! The one text of a numeric id.
//!
//! MongoDB compares numbers of all types by their exact values. A replacement can so turn the id
//! `1` into `1.0` without a delete, while the double 0.1 and the decimal 0.1 are two ids.

use mongodb::bson::RawBsonRef;

/// Number of digits of a decimal. A double with more equals no number of another type.
const DIGITS_MAX: usize = 34;
/// Largest power of ten that is written without an exponent.
const PLAIN_EXPONENT_MAX: usize = 40;

/// Returns the exact value of a number in its shortest form, or `NaN`, `Infinity` or `-Infinity`.
/// Returns `None` for other values, and for a double with more than [`DIGITS_MAX`] digits.
pub(crate) fn exact(value: RawBsonRef<'_>) -> Option<String> {
    match value {
        RawBsonRef::Int32(number) => Some(number.to_string()),
        RawBsonRef::Int64(number) => Some(number.to_string()),
        RawBsonRef::Double(number) if !number.is_finite() => Some(word(number).to_owned()),
        // No double has more digits than these.
        RawBsonRef::Double(number) => shortest(&format!("{number:.767E}")),
        RawBsonRef::Decimal128(number) => match number.to_string() {
            text if is_finite(&text) => shortest(&text),
            text => Some(text),
        },
        _ => None,
    }
}

/// Returns the name of a double that is not finite.
pub(crate) fn word(number: f64) -> &'static str {
    if number.is_nan() {
        "NaN"
    } else if number > 0.0 {
        "Infinity"
    } else {
        "-Infinity"
    }
}

pub(crate) fn is_finite(text: &str) -> bool {
    text.ends_with(|last: char| last.is_ascii_digit())
}

fn shortest(text: &str) -> Option<String> {
    let (sign, text) = text
        .strip_prefix('-')
        .map_or(("", text), |rest| ("-", rest));
    let (mantissa, exponent) = text.split_once('E').unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = format!("{whole}{fraction}");
    let significant = all.trim_end_matches('0');
    let exponent = exponent.parse::<isize>().ok()? + whole.len().cast_signed()
        - significant.len().cast_signed();
    let digits = significant.trim_start_matches('0');
    let places = exponent.unsigned_abs();
    Some(match digits.len() {
        0 => "0".to_owned(),
        count if count > DIGITS_MAX => return None,
        _ if places > PLAIN_EXPONENT_MAX => format!("{sign}{digits}E{exponent}"),
        _ if exponent >= 0 => format!("{sign}{digits}{}", "0".repeat(places)),
        _ => {
            let padded = format!("{digits:0>width$}", width = places + 1);
            let (whole, fraction) = padded.split_at(padded.len() - places);
            format!("{sign}{whole}.{fraction}")
        }
    })
}
