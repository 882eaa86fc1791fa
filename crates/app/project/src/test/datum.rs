//! Values of fixtures and results. Unlike `serde_json::Value`, they keep all digits of a number.

use chrono::{DateTime, FixedOffset};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;

/// A JSON value or a time. It is displayed as JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Datum {
    Null,
    Bool(bool),
    Number(String),
    Text(String),
    /// A date or time of TOML, as RFC 3339.
    Time(String),
    List(Vec<Datum>),
    Object(BTreeMap<String, Datum>),
}

impl Datum {
    pub fn parse(json: &str) -> Result<Self, String> {
        serde_json::from_str(json).map_err(|error| format!("{error}; expected JSON"))
    }

    pub fn of_toml(value: &toml::Value) -> Result<Self, String> {
        Ok(match value {
            toml::Value::String(text) => Self::Text(text.clone()),
            toml::Value::Integer(number) => Self::Number(number.to_string()),
            toml::Value::Float(number) if number.is_finite() => Self::Number(format!("{number:?}")),
            toml::Value::Float(number) => return Err(format!("JSON has no number {number}")),
            toml::Value::Boolean(value) => Self::Bool(*value),
            toml::Value::Datetime(time) => Self::Time(time.to_string()),
            toml::Value::Array(items) => {
                Self::List(items.iter().map(Self::of_toml).collect::<Result<_, _>>()?)
            }
            toml::Value::Table(table) => {
                let mut fields = BTreeMap::new();
                for (name, value) in table {
                    fields.insert(name.clone(), Self::of_toml(value)?);
                }
                Self::Object(fields)
            }
        })
    }

    /// Returns whether `found` is this expected value. Numbers and times may be written differently,
    /// and an absent field is null.
    pub fn matches(&self, found: &Self) -> bool {
        match (self, found) {
            (Self::Number(one), Self::Number(other)) => decimal(one) == decimal(other),
            (Self::Time(one), Self::Text(other) | Self::Time(other)) => {
                one == other || instant(one).is_some_and(|one| Some(one) == instant(other))
            }
            (Self::List(one), Self::List(other)) => {
                one.len() == other.len() && one.iter().zip(other).all(|(a, b)| a.matches(b))
            }
            (Self::Object(one), Self::Object(other)) => {
                one.keys().chain(other.keys()).all(|name| {
                    let expected = one.get(name).unwrap_or(&Self::Null);
                    expected.matches(other.get(name).unwrap_or(&Self::Null))
                })
            }
            _ => self == found,
        }
    }

    /// Returns the milliseconds since the epoch of a time, or of a number of them.
    pub fn time_ms(&self) -> Result<i64, String> {
        let time_ms = match self {
            Self::Number(number) => number.parse().ok(),
            Self::Time(text) | Self::Text(text) => instant(text).map(|at| at.timestamp_millis()),
            _ => None,
        };
        time_ms.filter(|time_ms| *time_ms >= 0).ok_or_else(|| {
            format!("{self} is not a time since 1970: expected one such as 2026-01-01T10:00:00Z")
        })
    }

    pub fn of_time_ms(time_ms: i64) -> Self {
        match DateTime::from_timestamp_millis(time_ms) {
            Some(time) => Self::Time(time.to_rfc3339_opts(chrono::SecondsFormat::AutoSi, true)),
            None => Self::Number(time_ms.to_string()),
        }
    }
}

/// Only `serde_json` can be the deserializer.
impl<'de> Deserialize<'de> for Datum {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let raw = Box::<RawValue>::deserialize(deserializer)?;
        let json = raw.get();
        let parsed = match json.as_bytes().first() {
            Some(b'n') => Ok(Self::Null),
            Some(b't' | b'f') => Ok(Self::Bool(json == "true")),
            Some(b'"') => serde_json::from_str(json).map(Self::Text),
            // This parse limits the depth of the recursion.
            Some(b'[' | b'{') => {
                serde_json::from_str::<Value>(json).and_then(|value| match value {
                    Value::Array(_) => serde_json::from_str(json).map(Self::List),
                    _ => serde_json::from_str(json).map(Self::Object),
                })
            }
            _ => Ok(Self::Number(json.to_owned())),
        };
        parsed.map_err(D::Error::custom)
    }
}

impl fmt::Display for Datum {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => formatter.write_str("null"),
            Self::Bool(value) => write!(formatter, "{value}"),
            Self::Number(number) => formatter.write_str(number),
            Self::Text(text) | Self::Time(text) => {
                write!(formatter, "{}", Value::from(text.as_str()))
            }
            Self::List(items) => {
                let items: Vec<String> = items.iter().map(Self::to_string).collect();
                write!(formatter, "[{}]", items.join(","))
            }
            Self::Object(fields) => {
                let field = |(name, value): (&String, &Self)| {
                    format!("{}:{value}", Value::from(name.as_str()))
                };
                let fields: Vec<String> = fields.iter().map(field).collect();
                write!(formatter, "{{{}}}", fields.join(","))
            }
        }
    }
}

/// Returns the sign, the significant digits and the exponent of a JSON number.
fn decimal(number: &str) -> (bool, String, i64) {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let unsigned = mantissa.trim_start_matches('-');
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let all = format!("{whole}{fraction}");
    let from_first = all.trim_start_matches('0');
    if from_first.is_empty() {
        return (false, String::new(), 0);
    }
    let shift = from_first.len() as i64 - fraction.len() as i64;
    (
        mantissa.starts_with('-'),
        from_first.trim_end_matches('0').to_owned(),
        shift.saturating_add(exponent.parse().unwrap_or(i64::MAX)),
    )
}

/// A time without an offset is in UTC, and a date is its midnight.
fn instant(text: &str) -> Option<DateTime<FixedOffset>> {
    let parse = |suffix: &str| DateTime::parse_from_rfc3339(&format!("{text}{suffix}")).ok();
    ["", "Z", "T00:00:00Z"].into_iter().find_map(parse)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_match_by_their_meaning() {
        for (expected, found, is_match) in [
            ("120", "120.00", true),
            ("0.015", "1.5E-2", true),
            ("0", "-0.0", true),
            ("1e21", "1000000000000000000000", true),
            ("12", "120", false),
            ("-1", "1", false),
            ("0.3", "0.30000000000000004", false),
            ("9007199254740993", "9007199254740992.0", false),
            ("1", "\"1\"", false),
            ("{ a = 1 }", r#"{"a": 1, "b": null}"#, true),
            ("{ a = 1 }", r#"{"a": 1, "b": 2}"#, false),
            ("{ a = 1, b = 2 }", r#"{"a": 1}"#, false),
            ("[1, 2]", "[2, 1]", false),
            ("[1]", "[1, 1]", false),
            (
                "2026-01-01T11:00:00+01:00",
                "\"2026-01-01T10:00:00Z\"",
                true,
            ),
            ("2026-01-01T10:00:00", "\"2026-01-01T10:00:00.000\"", true),
            (
                "2026-01-01T10:00:00Z",
                "\"2026-01-01T10:00:00.0001Z\"",
                false,
            ),
            ("2026-01-01", "\"2026-01-01\"", true),
            ("10:00:00", "\"noon\"", false),
        ] {
            let table: toml::Table = format!("v = {expected}").parse().unwrap();
            let datum = Datum::of_toml(&table["v"]).unwrap();
            let found = Datum::parse(found).unwrap();
            assert_eq!(datum.matches(&found), is_match, "{expected} and {found}");
        }
    }

    #[test]
    fn json_keeps_its_digits() {
        let json = r#"{"a":[12345678901234567890.1230,null,true],"b":"\"\n"}"#;
        assert_eq!(Datum::parse(json).unwrap().to_string(), json);
        assert!(Datum::parse(&("[".repeat(100_000) + &"]".repeat(100_000))).is_err());
    }
}
