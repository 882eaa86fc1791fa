//! Finds the values that lose digits in a column. Most servers round without an error.

use super::ColumnType;
use millstream_schema::float_differs;

/// Returns whether a column of this type drops digits of a number, a time, or an array of them.
#[must_use]
pub fn rounds(column: &ColumnType, text: &str) -> bool {
    match *column {
        ColumnType::Integer(_) => fixed_point(text, 0).is_some_and(|it| it.1),
        ColumnType::Decimal { scale, .. } if text.contains(['e', 'E']) => {
            fixed_point(text, scale as usize).is_some_and(|it| it.1)
        }
        ColumnType::Decimal { scale: digits, .. }
        | ColumnType::Time(digits)
        | ColumnType::Timestamp(digits)
        | ColumnType::TimestampTz(digits) => {
            let fraction = text.split_once('.').unwrap_or_default().1.bytes();
            let mut rest = fraction
                .take_while(u8::is_ascii_digit)
                .skip(digits as usize);
            rest.any(|digit| digit != b'0')
        }
        ColumnType::Date => {
            let time = text.split_once(['T', ' ']).unwrap_or_default().1;
            time.contains(|digit| matches!(digit, '1'..='9'))
        }
        ColumnType::Float32 if text.len() > 6 => {
            text.parse::<f32>().is_ok_and(|it| float_differs(it, text))
        }
        ColumnType::Float64 if text.len() > 15 => {
            text.parse::<f64>().is_ok_and(|it| float_differs(it, text))
        }
        ColumnType::Array(ref item) => {
            let mut items = text.split([',', '"', '[', ']', '{', '}']);
            items.any(|text| rounds(item, text.trim()))
        }
        _ => false,
    }
}

/// Returns a number without an exponent and with at most `scale` digits after the point, and whether
/// it was rounded. Halves are rounded away from zero, as in PostgreSQL.
#[must_use]
pub fn fixed_point(text: &str, scale: usize) -> Option<(String, bool)> {
    let (sign, text) = text.split_at(usize::from(text.starts_with('-')));
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let exponent = isize::from(exponent.parse::<i16>().ok()?);
    // The first zero takes the carry.
    let zeros = "0".repeat(exponent.unsigned_abs() + 1);
    let mut digits = [zeros.as_str(), whole, fraction, zeros.as_str()]
        .concat()
        .into_bytes();
    if whole.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let point = (zeros.len() + whole.len()).checked_add_signed(exponent)?;
    let dropped = digits.split_off(point.saturating_add(scale).min(digits.len()));
    if dropped.first() >= Some(&b'5') {
        let last = digits.iter().rposition(|digit| *digit != b'9')?;
        digits[last] += 1;
        digits[last + 1..].fill(b'0');
    }
    let (whole, fraction) = std::str::from_utf8(&digits).ok()?.split_at(point);
    let whole = whole.trim_start_matches('0');
    let fraction = fraction.trim_end_matches('0');
    let dot = if fraction.is_empty() { "" } else { "." };
    let is_rounded = dropped.iter().any(|digit| *digit != b'0');
    Some((format!("{sign}{whole:0>1}{dot}{fraction}"), is_rounded))
}

#[cfg(test)]
mod tests {
    use super::ColumnType as T;
    use super::*;

    #[test]
    fn only_lost_digits_count_as_rounding() {
        let cents = T::Decimal {
            precision: 9,
            scale: 2,
        };
        for (column, kept, rounded) in [
            (T::Integer(64), "4.0", "4.9"),
            (cents.clone(), "1.2300", "1.231"),
            (cents.clone(), "1.234e1", "1e-3"),
            (T::Array(Box::new(cents)), "[1.5, null]", r#"{"1","0.001"}"#),
            (T::Float32, "-Infinity", "16777217"),
            (T::Float64, "0.10000000000000001", "9007199254740993"),
            (T::Time(3), "10:00:00.123000+02:00", "10:00:00.1234"),
            (T::Date, "2024-01-31T00:00:00Z", "2024-01-31 00:00:01"),
        ] {
            assert!(!rounds(&column, kept) && rounds(&column, rounded), "{kept}");
        }
        assert_eq!(fixed_point("-99.995", 2), Some(("-100".to_owned(), true)));
        assert_eq!(fixed_point("NaN", 2), None);
    }
}
