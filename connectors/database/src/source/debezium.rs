//! Debezium's encodings of values, with its default settings.

use super::json::{self, DATE, FINITE};
use super::{Encoding, Type, Unfit};
use chrono::NaiveDate;

/// Replacement for a value that an update did not change and the log omits.
pub const UNAVAILABLE: &str = "__debezium_unavailable_value";

const DAY_MICROS: i64 = 86_400_000_000;
const TIME: Unfit = Unfit("a time of day");

static DECIMAL: Encoding = Encoding {
    name: "org.apache.kafka.connect.data.Decimal",
    json_type: "string",
    write: decimal,
};
static VARIABLE_DECIMAL: Encoding = Encoding {
    name: "io.debezium.data.VariableScaleDecimal",
    json_type: "object",
    write: |mut text, out| {
        let point = text.iter().position(|byte| *byte == b'.');
        while let (Some(_), Some(shorter)) = (point, text.strip_suffix(b"0")) {
            text = shorter;
        }
        let scale = point.map_or(0, |at| text.len() - at - 1);
        let text = text.strip_suffix(b".").unwrap_or(text);
        out.extend_from_slice(b"{\"scale\":");
        json::integer(scale as i64, out);
        out.extend_from_slice(b",\"value\":");
        decimal(text, out)?;
        out.push(b'}');
        Ok(())
    },
};
static DAYS: Encoding = Encoding {
    name: "io.debezium.time.Date",
    json_type: "integer",
    write: |text, out| days(text).map(|days| json::integer(days, out)),
};
static MILLI_TIME: Encoding = Encoding {
    name: "io.debezium.time.Time",
    json_type: "integer",
    write: |text, out| time_micros(text).map(|micros| json::integer(micros / 1000, out)),
};
static MICRO_TIME: Encoding = Encoding {
    name: "io.debezium.time.MicroTime",
    json_type: "integer",
    write: |text, out| time_micros(text).map(|micros| json::integer(micros, out)),
};
static MILLI_TIMESTAMP: Encoding = Encoding {
    name: "io.debezium.time.Timestamp",
    json_type: "integer",
    write: |text, out| timestamp(text, 1000, out),
};
static MICRO_TIMESTAMP: Encoding = Encoding {
    name: "io.debezium.time.MicroTimestamp",
    json_type: "integer",
    write: |text, out| timestamp(text, 1, out),
};

/// Returns the encoding of a type that is no array, or `None` if it is that of the format `row`.
pub(super) fn encoding(kind: &Type) -> Option<&'static Encoding> {
    match kind {
        Type::Decimal { .. } | Type::Numeric { scale: Some(_) } => Some(&DECIMAL),
        Type::Numeric { scale: None } => Some(&VARIABLE_DECIMAL),
        Type::Date => Some(&DAYS),
        Type::Time { precision: 0..=3 } => Some(&MILLI_TIME),
        Type::Time { .. } => Some(&MICRO_TIME),
        Type::Timestamp { precision: 0..=3 } => Some(&MILLI_TIMESTAMP),
        Type::Timestamp { .. } => Some(&MICRO_TIMESTAMP),
        _ => None,
    }
}

/// Appends a value. `own` replaces the default encoding of the type or of its items.
pub(super) fn value(
    kind: &Type,
    own: Option<&'static Encoding>,
    text: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Unfit> {
    match (kind, own.or_else(|| encoding(kind))) {
        (Type::Array(item), _) => json::array(text, out, &|text, out| value(item, own, text, out)),
        (_, Some(encoding)) => (encoding.write)(text, out),
        (Type::TimestampTz { precision }, None) => zoned_timestamp(text, *precision, out),
        (_, None) => json::value(kind, text, out),
    }
}

/// Returns the text of the value that Debezium gives to a NOT NULL column of an old row that has
/// only its key. A database's own encoding of a text gets the empty one.
pub(super) const fn zero(kind: &Type) -> &'static [u8] {
    match kind {
        Type::Boolean => b"f",
        Type::Int16 | Type::Int32 | Type::Int64 => b"0",
        Type::Decimal { .. } | Type::Numeric { .. } => b"0",
        Type::Float32 | Type::Float64 => b"0.0",
        Type::Text | Type::Uuid | Type::Json => b"",
        Type::Bytes => b"\\x",
        Type::Date => b"1970-01-01",
        Type::Time { .. } => b"00:00:00",
        Type::Timestamp { .. } | Type::TimestampTz { .. } => b"1970-01-01 00:00:00",
        Type::Array(_) => b"{}",
    }
}

/// Parses `[-]H:MM:SS[.fraction]` to microseconds.
///
/// # Errors
/// The text has another form.
pub fn time_micros(text: &[u8]) -> Result<i64, Unfit> {
    if let Some(rest) = text.strip_prefix(b"-") {
        return time_micros(rest).map(|micros| -micros);
    }
    let point = text.iter().position(|byte| *byte == b'.');
    let (clock, fraction) = text.split_at(point.unwrap_or(text.len()));
    let mut seconds = 0;
    for part in clock.splitn(3, |byte| *byte == b':') {
        seconds = seconds * 60 + i64::from(number(part).ok_or(TIME)?);
    }
    let digit = |place| fraction.get(place).map_or(0, |digit| i64::from(digit & 15));
    Ok((1..=6).fold(seconds, |micros, place| micros * 10 + digit(place)))
}

/// Appends the digits of a decimal as a big-endian two's complement of minimal length.
fn decimal(text: &[u8], out: &mut Vec<u8>) -> Result<(), Unfit> {
    if !json::is_finite(text) {
        return Err(FINITE);
    }
    // Little endian, with room for the sign. A byte holds more than two digits.
    let mut bytes = vec![0_u8; text.len() / 2 + 2];
    for digit in text.iter().filter(|byte| byte.is_ascii_digit()) {
        let mut carry = u16::from(digit - b'0');
        for byte in &mut bytes {
            carry += u16::from(*byte) * 10;
            *byte = carry as u8;
            carry >>= 8;
        }
    }
    if text[0] == b'-' {
        let mut carry = true;
        for byte in &mut bytes {
            (*byte, carry) = (!*byte).overflowing_add(u8::from(carry));
        }
    }
    while let [.., 0x00..=0x7f, 0x00] | [.., 0x80..=0xff, 0xff] = bytes[..] {
        bytes.pop();
    }
    bytes.reverse();
    json::base64(&bytes, out);
    Ok(())
}

fn days(text: &[u8]) -> Result<i64, Unfit> {
    let parse = || {
        let [y0, y1, y2, y3, b'-', m0, m1, b'-', d0, d1] = *text else {
            return None;
        };
        let year = i32::try_from(number(&[y0, y1, y2, y3])?).ok()?;
        NaiveDate::from_ymd_opt(year, number(&[m0, m1])?, number(&[d0, d1])?)
    };
    Ok((parse().ok_or(DATE)? - NaiveDate::default()).num_days())
}

fn timestamp(text: &[u8], unit_micros: i64, out: &mut Vec<u8>) -> Result<(), Unfit> {
    let value = match text {
        b"infinity" if unit_micros == 1 => i64::MAX,
        b"-infinity" if unit_micros == 1 => i64::MIN,
        // The milliseconds are those of PostgreSQL's JDBC driver.
        b"infinity" => 9_223_372_036_825_200_000,
        b"-infinity" => -9_223_372_036_832_400_000,
        _ if text.len() < 19 || !json::is_finite(text) => return Err(DATE),
        _ => (days(&text[..10])? * DAY_MICROS + time_micros(&text[11..])?).div_euclid(unit_micros),
    };
    json::integer(value, out);
    Ok(())
}

fn zoned_timestamp(text: &[u8], precision: u8, out: &mut Vec<u8>) -> Result<(), Unfit> {
    if text.ends_with(b"infinity") {
        json::string(text, out);
        return Ok(());
    }
    let written = json::open_timestamp(text, out)?;
    if precision > 0 {
        let padding = b".000000".iter().take(usize::from(precision) + 1);
        out.extend(padding.skip(written));
    }
    out.extend_from_slice(b"Z\"");
    Ok(())
}

fn number(digits: &[u8]) -> Option<u32> {
    digits.iter().try_fold(0_u32, |value, byte| {
        let digit = char::from(*byte).to_digit(10)?;
        value.checked_mul(10)?.checked_add(digit)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_debeziums_encodings() {
        let cents = Type::decimal(10, 2);
        for (kind, text, expected) in [
            (&cents, "12.34", r#""BNI=""#),
            (&cents, "0.00", r#""AA==""#),
            (&cents, "1.28", r#""AIA=""#),
            (&cents, "-1.28", r#""gA==""#),
            (&cents, "-$1,234.56", r#""/h3A""#),
            (
                &Type::Numeric { scale: None },
                "-0.1",
                r#"{"scale":1,"value":"/w=="}"#,
            ),
            (
                &Type::Numeric { scale: None },
                "100.00",
                r#"{"scale":0,"value":"ZA=="}"#,
            ),
            (&Type::Date, "1969-12-31", "-1"),
            (&Type::Time { precision: 3 }, "00:00:01.5", "1500"),
            (&Type::Time { precision: 6 }, "-838:59:59", "-3020399000000"),
            (
                &Type::Timestamp { precision: 6 },
                "1970-01-02 00:00:00.000001",
                "86400000001",
            ),
            (
                &Type::Timestamp { precision: 3 },
                "1969-12-31 23:59:59.999",
                "-1",
            ),
            (
                &Type::TimestampTz { precision: 6 },
                "2024-01-31 10:00:00.5+00",
                r#""2024-01-31T10:00:00.500000Z""#,
            ),
        ] {
            let mut out = Vec::new();
            value(kind, None, text.as_bytes(), &mut out).unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), expected, "{text}");
        }
    }
}
