//! Debezium's encodings of the types that are text in the format `row`.

use millstream_connector_database::source::{Encoding, Unfit, debezium, json};

const SECOND_MICROS: i64 = 1_000_000;
const DAY_MICROS: i64 = 86_400 * SECOND_MICROS;
/// Debezium's month has 30.4375 days.
const MONTH_MICROS: i64 = 2_629_800 * SECOND_MICROS;

static BIT: Encoding = Encoding {
    name: "boolean",
    json_type: "boolean",
    write: |text, out| {
        out.extend_from_slice(if text == b"1" { b"true" } else { b"false" });
        Ok(())
    },
};
static BITS: Encoding = Encoding {
    name: "io.debezium.data.Bits",
    json_type: "string",
    write: bits,
};
static DURATION: Encoding = Encoding {
    name: "io.debezium.time.MicroDuration",
    json_type: "integer",
    write: |text, out| {
        let micros =
            interval_micros(or_zero(text, b"P")).ok_or(Unfit("an interval below 292,000 years"))?;
        json::integer(micros, out);
        Ok(())
    },
};
static ZONED_TIME: Encoding = Encoding {
    name: "io.debezium.time.ZonedTime",
    json_type: "string",
    write: |text, out| zoned_time(or_zero(text, b"00:00:00+00"), out),
};
static POINT: Encoding = Encoding {
    name: "io.debezium.data.geometry.Point",
    json_type: "object",
    write: |text, out| {
        point(or_zero(text, b"(0,0)"), out).ok_or(Unfit("a point with finite coordinates"))
    },
};
static HSTORE: Encoding = Encoding {
    name: "io.debezium.data.Json",
    json_type: "string",
    write: |text, out| hstore(text, out).ok_or(Unfit("the text of an hstore")),
};

pub(super) fn of(type_name: &str, modifier: i32) -> Option<&'static Encoding> {
    match (type_name, modifier) {
        ("bit" | "varbit", 1) => Some(&BIT),
        ("bit" | "varbit", _) => Some(&BITS),
        ("interval", _) => Some(&DURATION),
        ("timetz", _) => Some(&ZONED_TIME),
        ("point", _) => Some(&POINT),
        ("hstore", _) => Some(&HSTORE),
        _ => None,
    }
}

/// The empty text stands for a NOT NULL column of a deleted row.
const fn or_zero<'a>(text: &'a [u8], zero: &'a [u8]) -> &'a [u8] {
    if text.is_empty() { zero } else { text }
}

/// Writes the number in little-endian order, without leading zeros.
fn bits(text: &[u8], out: &mut Vec<u8>) -> Result<(), Unfit> {
    let start = text.iter().position(|digit| *digit == b'1');
    let byte = |digits: &[u8]| digits.iter().fold(0, |byte, digit| byte << 1 | digit & 1);
    let digits = &text[start.unwrap_or(text.len())..];
    json::base64(&Vec::from_iter(digits.rchunks(8).map(byte)), out);
    Ok(())
}

/// Parses ISO 8601, such as `P1Y-2M3DT4H5M-6.5S`.
fn interval_micros(text: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(text).ok()?.strip_prefix('P')?;
    let mut is_time = false;
    let mut sum = 0_i64;
    for part in text.split_inclusive(char::is_alphabetic) {
        let (number, unit) = part.split_at_checked(part.len() - 1)?;
        let unit_micros = match unit {
            "T" => {
                is_time = true;
                continue;
            }
            "S" => {
                sum = sum.checked_add(debezium::time_micros(number.as_bytes()).ok()?)?;
                continue;
            }
            "Y" => 12 * MONTH_MICROS,
            "M" if !is_time => MONTH_MICROS,
            "D" => DAY_MICROS,
            "H" => 3600 * SECOND_MICROS,
            "M" => 60 * SECOND_MICROS,
            _ => return None,
        };
        sum = sum.checked_add(number.parse::<i64>().ok()?.checked_mul(unit_micros)?)?;
    }
    Some(sum)
}

/// Converts `10:00:00.5+05:30` to UTC.
fn zoned_time(text: &[u8], out: &mut Vec<u8>) -> Result<(), Unfit> {
    let sign = text.iter().position(|byte| matches!(byte, b'+' | b'-'));
    let (time, zone) = text.split_at(sign.ok_or(Unfit("a time with a zone"))?);
    let mut zone = zone.strip_prefix(b"+").unwrap_or(zone).to_vec();
    while zone.len() < "00:00:00".len() {
        zone.extend_from_slice(b":00");
    }
    let micros = debezium::time_micros(time)? - debezium::time_micros(&zone)?;
    let seconds = micros.rem_euclid(DAY_MICROS) / SECOND_MICROS;
    let clock = format!(
        "{:02}:{:02}:{:02}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60
    );
    let fraction = time.get(clock.len()..).unwrap_or_default();
    json::string(&[clock.as_bytes(), fraction, b"Z"].concat(), out);
    Ok(())
}

fn point(text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let text = std::str::from_utf8(text).ok()?.trim_matches(['(', ')']);
    let coordinate = |text: &str| text.parse().ok().filter(|number: &f64| number.is_finite());
    let (x, y) = text.split_once(',')?;
    let x = coordinate(x)?;
    let y = coordinate(y)?;
    out.extend_from_slice(format!(r#"{{"x":{x:?},"y":{y:?},"wkb":"#).as_bytes());
    // Well-known binary: little endian, the type of a point, and the coordinates.
    json::base64(
        &[&[1, 1, 0, 0, 0][..], &x.to_le_bytes(), &y.to_le_bytes()].concat(),
        out,
    );
    out.extend_from_slice(br#","srid":null}"#);
    Some(())
}

/// Converts `"a"=>"1", "b"=>NULL` to a string with a JSON object.
fn hstore(mut rest: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let mut object = vec![b'{'];
    let mut unquoted = Vec::new();
    while let Some(first) = rest.first() {
        let (length, replacement): (usize, &[u8]) = match first {
            b'"' => {
                let length = json::unquote(rest, &mut unquoted)?;
                json::string(&unquoted, &mut object);
                (length, b"")
            }
            b'=' => ("=>".len(), b":"),
            b',' => (", ".len(), b","),
            _ => ("NULL".len(), b"null"),
        };
        object.extend_from_slice(replacement);
        rest = rest.get(length..)?;
    }
    object.push(b'}');
    json::string(&object, out);
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_debeziums_encodings() {
        for (kind, text, expected) in [
            ("varbit", "100000011", r#""AwE=""#),
            ("interval", "P1Y2M3DT4H5M6.78S", "37091106780000"),
            ("interval", "PT-1M-0.5S", "-60500000"),
            ("timetz", "01:00:00.5+05:30", r#""19:30:00.5Z""#),
            ("timetz", "23:00:00-02", r#""01:00:00Z""#),
            (
                "hstore",
                r#""a"=>"\"", "b"=>NULL"#,
                r#""{\"a\":\"\\\"\",\"b\":null}""#,
            ),
        ] {
            let mut out = Vec::new();
            (of(kind, -1).unwrap().write)(text.as_bytes(), &mut out).unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), expected, "{text}");
        }
    }
}
