//! Checks values against the types of their columns, without I/O.
//!
//! ClickHouse reports no error when it stores 300 as 44 in a `UInt8`, cuts off the digits of a
//! decimal, or moves a date into its range.

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};
use millstream_connect::changes::{ColumnType, fixed_point, rounds, type_arguments};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

/// Seconds from 1900 to 2299, the range of `Date32` and `DateTime64` in older servers.
pub(crate) const CENTURIES: Range<i64> = -2_208_988_800..10_413_792_000;
/// Seconds of the years 1 to 9999.
pub(crate) const ALL_YEARS: Range<i64> = -62_135_596_800..253_402_300_800;
const DECIMAL_DIGITS_MAX: u32 = 76;

/// Type of a column.
pub(crate) enum Type {
    Nullable(Box<Self>),
    Array(Box<Self>),
    /// A map from texts to this type.
    Map(Box<Self>),
    Bool,
    Integer(RangeInclusive<i128>),
    Float {
        is_short: bool,
    },
    Decimal {
        whole: usize,
        scale: usize,
    },
    /// A range of seconds, and the digits after them. A date has `None`.
    Time(Range<i64>, Option<u32>),
    /// A string stands for its content, and any other value for its JSON.
    Text,
    /// Text that has the JSON of every value.
    Document,
    /// A type whose values ClickHouse checks.
    Checked,
    Unknown,
}

/// Returns the type of a new column, without `Nullable`. Arrays are text, because ClickHouse has no
/// array that is null.
pub(crate) fn type_for(kind: &ColumnType) -> String {
    let name = match kind {
        ColumnType::Boolean => "Bool",
        ColumnType::Integer(..=64) => "Int64",
        ColumnType::Integer(_) => "Int128",
        ColumnType::Float32 | ColumnType::Float64 => "Float64",
        ColumnType::Decimal { precision, scale }
            if (1..=DECIMAL_DIGITS_MAX).contains(precision) && scale <= precision =>
        {
            return format!("Decimal({precision}, {scale})");
        }
        ColumnType::Decimal { .. } | ColumnType::Numeric => "Decimal(76, 20)",
        ColumnType::Uuid => "UUID",
        ColumnType::Date => "Date32",
        ColumnType::Timestamp(_) | ColumnType::TimestampTz(_) => "DateTime64(6, 'UTC')",
        ColumnType::Char(_)
        | ColumnType::VarChar(_)
        | ColumnType::Text
        | ColumnType::Json
        | ColumnType::Bytes
        | ColumnType::Time(_)
        | ColumnType::Array(_)
        | ColumnType::Other => "String",
    };
    name.to_owned()
}

impl Type {
    /// Parses a type as `system.columns` shows it, for a server whose times have this range.
    pub fn parse(sql: &str, times: &Range<i64>) -> Self {
        let (name, rest) = sql.split_once('(').unwrap_or((sql, ""));
        let inner = rest.strip_suffix(')').unwrap_or(rest);
        let (first, second) = type_arguments(sql);
        let bits = |prefix: &str| name.strip_prefix(prefix)?.parse::<u32>().ok();
        match (name, bits("Int"), bits("UInt")) {
            (_, Some(bits), _) => {
                let max = i128::MAX >> 128_u32.saturating_sub(bits).min(127);
                Self::Integer(-max - 1..=max)
            }
            (_, _, Some(bits)) => Self::Integer(0..=i128::MAX >> 127_u32.saturating_sub(bits)),
            ("Nullable", ..) => Self::Nullable(Box::new(Self::parse(inner, times))),
            ("LowCardinality", ..) => Self::parse(inner, times),
            ("Array", ..) => Self::Array(Box::new(Self::parse(inner, times))),
            ("Map", ..) => match inner.split_once(", ") {
                Some(("String" | "LowCardinality(String)", item)) => {
                    Self::Map(Box::new(Self::parse(item, times)))
                }
                _ => Self::Unknown,
            },
            ("Bool", ..) => Self::Bool,
            ("Float32" | "Float64", ..) => Self::Float {
                is_short: name == "Float32",
            },
            ("Decimal", ..) => Self::Decimal {
                whole: first.unwrap_or(0).saturating_sub(second.unwrap_or(0)) as usize,
                scale: second.unwrap_or(0) as usize,
            },
            ("Date", ..) => Self::Time(0..86_400 << 16, None),
            ("Date32", ..) => Self::Time(times.clone(), None),
            ("DateTime", ..) => Self::Time(0..1 << 32, Some(0)),
            ("DateTime64", ..) => {
                let digits = first.unwrap_or(3).min(9);
                let limit = i64::MAX / 10_i64.pow(digits);
                Self::Time(times.start.max(-limit)..times.end.min(limit), Some(digits))
            }
            ("String" | "FixedString", ..) => Self::Text,
            ("UUID" | "IPv4" | "IPv6" | "Enum8" | "Enum16" | "JSON", ..) => Self::Checked,
            _ => Self::Unknown,
        }
    }

    /// Returns the type in the terms of all sinks.
    pub fn logical(&self) -> ColumnType {
        match self {
            Self::Nullable(inner) => inner.logical(),
            Self::Bool => ColumnType::Boolean,
            Self::Integer(range) => ColumnType::Integer(range.end().count_ones() + 1),
            Self::Float { is_short: true } => ColumnType::Float32,
            Self::Float { .. } => ColumnType::Float64,
            Self::Decimal { whole, scale } => ColumnType::Decimal {
                precision: (whole + scale) as u32,
                scale: *scale as u32,
            },
            Self::Time(_, digits) => digits.map_or(ColumnType::Date, ColumnType::TimestampTz),
            Self::Text | Self::Document => ColumnType::Text,
            Self::Array(_) | Self::Map(_) | Self::Checked | Self::Unknown => ColumnType::Other,
        }
    }

    /// Turns [`Self::Text`] into [`Self::Document`].
    pub fn keep_quotes(&mut self) {
        match self {
            Self::Nullable(inner) => inner.keep_quotes(),
            Self::Text => *self = Self::Document,
            _ => {}
        }
    }

    /// Returns false for a text such as `01234`, which would come back as another number or boolean.
    pub fn keeps_text(&self, text: &str) -> bool {
        match self {
            Self::Nullable(inner) => inner.keeps_text(text),
            Self::Bool => matches!(text, "true" | "false"),
            Self::Integer(_) => text.parse::<i128>().is_ok_and(|it| it.to_string() == text),
            Self::Float { .. } => text
                .parse::<f64>()
                .is_ok_and(|it| !it.is_finite() || it.to_string() == text),
            // The scale of the column decides on the zeros at the end.
            Self::Decimal { .. } => fixed_point(text, usize::MAX)
                .and_then(|(plain, _)| text.strip_prefix(plain.as_str()))
                .is_some_and(|rest| rest.trim_matches(['.', '0']).is_empty()),
            _ => true,
        }
    }

    /// Appends the JSON that ClickHouse stores unchanged, and returns whether the value was rounded
    /// for that. The error says what the type expects.
    pub fn write(&self, json: &str, out: &mut String) -> Result<bool, String> {
        let text = json.trim_matches('"');
        match self {
            Self::Nullable(_) if json == "null" => out.push_str(json),
            Self::Nullable(inner) => return inner.write(json, out),
            Self::Unknown => {
                return Err("a value that the sink cannot check for this type".to_owned());
            }
            _ if json == "null" => return Err("a value other than null".to_owned()),
            Self::Array(item) => {
                let items: Vec<&RawValue> = serde_json::from_str(json).map_err(|_| "an array")?;
                let items = items.into_iter().map(|json| (String::new(), json));
                return item.write_all(['[', ']'], items.collect(), out);
            }
            Self::Map(item) => {
                let all: BTreeMap<String, &RawValue> =
                    serde_json::from_str(json).map_err(|_| "an object")?;
                let items = all.into_iter();
                let items = items.map(|(name, json)| (format!("{}:", Value::from(name)), json));
                return item.write_all(['{', '}'], items.collect(), out);
            }
            Self::Bool if matches!(text, "true" | "false" | "1" | "0") => out.push_str(text),
            Self::Bool => return Err("true or false".to_owned()),
            Self::Integer(range) => {
                let number = integer(text).filter(|number| range.contains(number));
                let expected = || format!("an integer from {} to {}", range.start(), range.end());
                out.push_str(&number.ok_or_else(expected)?.to_string());
            }
            Self::Float { is_short } => {
                out.push_str(&float(text, *is_short).ok_or("a number that it can represent")?);
            }
            Self::Decimal { whole, scale } => {
                let fits = |it: &(String, bool)| {
                    let digits = it.0.trim_start_matches(['-', '0']);
                    digits.find('.').unwrap_or(digits.len()) <= *whole
                };
                let expected = || format!("a number with at most {whole} digits before the point");
                out.push_str(
                    &fixed_point(text, *scale)
                        .filter(fits)
                        .ok_or_else(expected)?
                        .0,
                );
            }
            Self::Time(range, digits) => out.push_str(&time(json, range, *digits)?),
            Self::Text if json.starts_with('"') => out.push_str(json),
            Self::Text | Self::Document => out.push_str(&Value::from(json).to_string()),
            Self::Checked if json.starts_with(['"', '{']) => out.push_str(json),
            Self::Checked => return Err("a text, or an object for JSON".to_owned()),
        }
        Ok(!matches!(self, Self::Integer(_)) && rounds(&self.logical(), text))
    }

    /// Appends items of this type, each after its label.
    fn write_all(
        &self,
        [open, close]: [char; 2],
        items: Vec<(String, &RawValue)>,
        out: &mut String,
    ) -> Result<bool, String> {
        let mut is_rounded = false;
        out.push(open);
        for (at, (label, json)) in items.into_iter().enumerate() {
            out.extend((at > 0).then_some(','));
            out.push_str(&label);
            is_rounded |= self.write(json.get(), out)?;
        }
        out.push(close);
        Ok(is_rounded)
    }
}

fn integer(text: &str) -> Option<i128> {
    match text {
        "true" => Some(1),
        "false" => Some(0),
        _ => text
            .parse()
            .ok()
            .or_else(|| fixed_point(text, 0).filter(|it| !it.1)?.0.parse().ok()),
    }
}

/// A fraction is rounded, but an integer must keep its digits.
fn float(text: &str, is_short: bool) -> Option<String> {
    let wide: f64 = text.parse().ok()?;
    let stored = if is_short {
        f64::from(wide as f32)
    } else {
        wide
    };
    if !stored.is_finite() {
        let is_word = !text.contains(|letter: char| letter.is_ascii_digit());
        return is_word.then(|| format!("\"{stored}\""));
    }
    let is_exact = |whole: i128| stored as i128 == whole || stored.to_string() == text;
    let is_kept = text.parse::<i128>().ok().is_none_or(is_exact) && (stored != 0.0 || wide == 0.0);
    is_kept.then(|| format!("{wide:?}"))
}

/// Converts a text in ISO 8601, which is in UTC unless it has an offset, or a count of the column's
/// units since 1970.
fn time(json: &str, range: &Range<i64>, digits: Option<u32>) -> Result<String, String> {
    let unit_ns = digits.map_or(86_400 * 10_i128.pow(9), |digits| 10_i128.pow(9 - digits));
    let nanoseconds = match json.parse::<i64>() {
        Ok(count) => Some(i128::from(count) * unit_ns),
        Err(_) => parse_time(json.trim_matches('"')).map(|time| {
            let time = time.and_utc();
            i128::from(time.timestamp()) * 10_i128.pow(9)
                + i128::from(time.timestamp_subsec_nanos())
        }),
    };
    let stored = nanoseconds.filter(|it| digits.is_some() || it % unit_ns == 0);
    let stored = stored.map(|it| it - it.rem_euclid(unit_ns)).and_then(|it| {
        let seconds = i64::try_from(it.div_euclid(10_i128.pow(9))).ok();
        let seconds = seconds.filter(|seconds| range.contains(seconds))?;
        DateTime::from_timestamp(seconds, it.rem_euclid(10_i128.pow(9)) as u32)
    });
    let day = |seconds| {
        DateTime::from_timestamp(seconds, 0)
            .unwrap_or_default()
            .date_naive()
    };
    let days = || format!("from {} to {}", day(range.start), day(range.end - 1));
    match (stored, digits) {
        (Some(time), None) => Ok(format!("\"{}\"", time.date_naive())),
        (Some(time), Some(_)) => Ok(format!("\"{:?}Z\"", time.naive_utc())),
        (None, None) => Err(format!("a date {}", days())),
        (None, Some(_)) => Err(format!("a time {}", days())),
    }
}

fn parse_time(text: &str) -> Option<NaiveDateTime> {
    let zoned = DateTime::parse_from_rfc3339(text).map(|time| time.naive_utc());
    zoned
        .or_else(|_| text.replacen(' ', "T", 1).parse::<NaiveDateTime>())
        .or_else(|_| {
            text.parse::<NaiveDate>()
                .map(|day| day.and_time(NaiveTime::MIN))
        })
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(sql: &str, json: &str) -> Result<String, String> {
        let mut out = String::new();
        Type::parse(sql, &CENTURIES)
            .write(json, &mut out)
            .map(|is_rounded| {
                if is_rounded {
                    format!("about {out}")
                } else {
                    out
                }
            })
    }

    #[test]
    fn a_value_that_fits_keeps_its_meaning() {
        for (sql, json, expected) in [
            ("UInt8", "255", "255"),
            ("Int8", "-128", "-128"),
            ("UInt64", "\"18446744073709551615\"", "18446744073709551615"),
            ("Int32", "1.50e2", "150"),
            ("Nullable(Int8)", "null", "null"),
            ("Float64", "\"-Infinity\"", "\"-inf\""),
            ("Float64", "9007199254740992", "9007199254740992.0"),
            ("Decimal(4, 2)", "-12.340", "-12.34"),
            ("Array(Decimal(4, 2))", "[1.235]", "about [1.24]"),
            (
                "DateTime64(3)",
                "\"2024-01-31T01:00:00.0001\"",
                "about \"2024-01-31T01:00:00Z\"",
            ),
            ("Decimal(2, 2)", "5e-2", "0.05"),
            ("LowCardinality(String)", r#"{"a":1}"#, r#""{\"a\":1}""#),
            ("Array(Nullable(UInt8))", "[1, null]", "[1,null]"),
            ("Map(String, Bool)", r#"{"a":true}"#, r#"{"a":true}"#),
            ("Date32", "\"1900-01-01\"", "\"1900-01-01\""),
            (
                "DateTime('Asia/Tokyo')",
                "\"2024-01-31 01:00:00\"",
                "\"2024-01-31T01:00:00Z\"",
            ),
            (
                "DateTime64(1)",
                "\"2024-01-31T01:00:00.5+02:00\"",
                "\"2024-01-30T23:00:00.500Z\"",
            ),
            ("DateTime64(3, 'UTC')", "-1", "\"1969-12-31T23:59:59.999Z\""),
        ] {
            assert_eq!(written(sql, json).as_deref(), Ok(expected), "{sql}");
        }
    }

    #[test]
    fn a_text_must_come_back_as_written() {
        for (sql, kept, changed) in [
            ("Nullable(Int64)", "1234", "01234"),
            ("Int64", "-1", "1e3"),
            ("Float64", "1.5", "1.50"),
            ("Bool", "true", "1"),
            ("Decimal(6, 2)", "1.50", "01.5"),
        ] {
            let kind = Type::parse(sql, &CENTURIES);
            assert!(kind.keeps_text(kept) && !kind.keeps_text(changed), "{sql}");
        }
    }

    #[test]
    fn a_value_that_clickhouse_would_change_is_refused() {
        for (sql, json) in [
            ("UInt8", "256"),
            ("UInt8", "-1"),
            ("Int8", "128"),
            ("Int64", "1.5"),
            ("Int64", "\"\""),
            ("Int64", "null"),
            ("Bool", "2"),
            ("Float32", "1e39"),
            ("Float32", "16777217"),
            ("Float64", "9007199254740993"),
            ("Decimal(4, 2)", "99.999"),
            ("Decimal(4, 2)", "100"),
            ("Array(UInt8)", "[300]"),
            ("Array(UInt8)", "null"),
            ("Map(String, UInt8)", r#"{"a":300}"#),
            ("Tuple(UInt8)", "[1]"),
            ("Date", "\"1969-12-31\""),
            ("Date32", "\"9999-12-31\""),
            ("Date32", "\"2024-01-31T01:00:00\""),
            ("DateTime", "1700000000000"),
            ("DateTime", "\"20240131\""),
            ("DateTime64(9)", "\"2263-01-01\""),
        ] {
            assert!(written(sql, json).is_err(), "{sql} {json}");
        }
    }
}
