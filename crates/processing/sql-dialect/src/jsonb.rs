//! JSON values as PostgreSQL's `jsonb` spells, compares and orders them. In a plan, a JSON value is
//! text in any spelling.

use crate::json_text::{is_json_text, paired};
use crate::{Error, SqlState};
use jiter::{Jiter, JiterError, Peek};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

const DEPTH_MAX: usize = 200;
/// Largest exponent of a number, which is written without one.
const EXPONENT_MAX: u32 = 400;

/// Returns a JSON text in the spelling of `jsonb`.
///
/// # Errors
/// The text is not JSON.
pub fn jsonb_text(text: &str) -> Result<String, Error> {
    Jsonb::parse(text).map(|value| value.to_string())
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Jsonb {
    Null,
    Bool(bool),
    /// Digits without an exponent.
    Number(String),
    String(String),
    Array(Vec<Self>),
    /// Members with distinct names, shorter names first.
    Object(Vec<(String, Self)>),
}

/// Reason why a text is not JSON.
struct Malformed(String);

impl From<JiterError> for Malformed {
    fn from(error: JiterError) -> Self {
        Self(error.to_string())
    }
}

impl Jsonb {
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let whole = || -> Result<Self, Malformed> {
            let text = paired(text);
            let mut parser = Jiter::new(text.as_bytes());
            let kind = parser.peek()?;
            let value = Self::read(&mut parser, kind, 0)?;
            parser.finish()?;
            Ok(value)
        };
        whole().map_err(|Malformed(reason)| {
            let start: String = text.chars().take(40).collect();
            if is_json_text(text) {
                let reason = format!("the value {start:?} is beyond the limits of jsonb: {reason}; read its members with -> or ->>");
                return Error::Invalid { reason };
            }
            SqlState::InvalidText.error(format!(
                    "the text {start:?} is not JSON: {reason}; a JSON string has double quotes, as in '\"a\"', and ->> returns text"
            ))
        })
    }

    /// Removes the zeros at the end of fractions, so that equal values have one spelling.
    pub(crate) fn canonical(self) -> Self {
        match self {
            Self::Number(digits) => Self::Number(trim_fraction(&digits).to_owned()),
            Self::Array(elements) => {
                Self::Array(elements.into_iter().map(Self::canonical).collect())
            }
            Self::Object(members) => Self::Object(
                members
                    .into_iter()
                    .map(|(name, value)| (name, value.canonical()))
                    .collect(),
            ),
            other => other,
        }
    }

    /// Returns a text whose bytes compare as the value does.
    pub(crate) fn sort_key(&self) -> String {
        let mut key = String::new();
        // PostgreSQL sorts an empty array before all other values, unless it is nested.
        if *self != Self::Array(Vec::new()) {
            self.write_key(&mut key);
        }
        key
    }

    fn read(parser: &mut Jiter<'_>, kind: Peek, depth: usize) -> Result<Self, Malformed> {
        if depth > DEPTH_MAX {
            return Err(Malformed(format!("it has more than {DEPTH_MAX} levels")));
        }
        Ok(match kind {
            Peek::Null => parser.known_null().map(|()| Self::Null)?,
            Peek::True | Peek::False => Self::Bool(parser.known_bool(kind)?),
            Peek::String => Self::String(parser.known_str()?.to_owned()),
            Peek::Array => {
                let mut elements = Vec::new();
                let mut next = parser.known_array()?;
                while let Some(kind) = next {
                    elements.push(Self::read(parser, kind, depth + 1)?);
                    next = parser.array_step()?;
                }
                Self::Array(elements)
            }
            Peek::Object => {
                let mut members = BTreeMap::new();
                let mut next = parser.known_object()?.map(str::to_owned);
                while let Some(name) = next {
                    let kind = parser.peek()?;
                    members.insert((name.len(), name), Self::read(parser, kind, depth + 1)?);
                    next = parser.next_key()?.map(str::to_owned);
                }
                let members = members.into_iter();
                Self::Object(members.map(|((_, name), value)| (name, value)).collect())
            }
            _ => {
                let number = String::from_utf8_lossy(parser.known_number_bytes(kind)?);
                let too_large = || Malformed(format!("an exponent is beyond {EXPONENT_MAX}"));
                Self::Number(without_exponent(&number).ok_or_else(too_large)?)
            }
        })
    }

    fn write_key(&self, key: &mut String) {
        match self {
            Self::Null => key.push('a'),
            Self::String(text) => write_text_key(text, key),
            Self::Number(digits) => write_number_key(digits, key),
            Self::Bool(value) => key.push(if *value { 'f' } else { 'e' }),
            Self::Array(elements) => {
                key.push_str(&format!("g{:08x}", elements.len()));
                for element in elements {
                    element.write_key(key);
                }
            }
            Self::Object(members) => {
                key.push_str(&format!("h{:08x}", members.len()));
                for (name, value) in members {
                    write_text_key(name, key);
                    value.write_key(key);
                }
            }
        }
    }
}

impl fmt::Display for Jsonb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |index: usize| if index > 0 { ", " } else { "" };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Number(digits) => f.write_str(digits),
            Self::String(text) => write!(f, "{}", Value::from(text.as_str())),
            Self::Array(elements) => {
                f.write_str("[")?;
                for (index, element) in elements.iter().enumerate() {
                    write!(f, "{}{element}", comma(index))?;
                }
                f.write_str("]")
            }
            Self::Object(members) => {
                f.write_str("{")?;
                for (index, (name, value)) in members.iter().enumerate() {
                    write!(f, "{}{}: {value}", comma(index), Value::from(name.as_str()))?;
                }
                f.write_str("}")
            }
        }
    }
}

/// Converts `1.50e1` to `15.0`, and `-0` to `0`.
pub(crate) fn without_exponent(number: &str) -> Option<String> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let exponent: i32 = exponent.parse().ok()?;
    if exponent.unsigned_abs() > EXPONENT_MAX {
        return None;
    }
    let unsigned = mantissa.trim_start_matches('-');
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let places = i64::try_from(fraction.len()).ok()? - i64::from(exponent);
    let zeros = "0".repeat(usize::try_from(-places).unwrap_or(0));
    let places = usize::try_from(places).unwrap_or(0);
    let digits = format!("{whole}{fraction}{zeros}");
    let digits = digits.trim_start_matches('0');
    let is_negative = mantissa.starts_with('-') && !digits.is_empty();
    let mut text = "0".repeat((places + 1).saturating_sub(digits.len())) + digits;
    if places > 0 {
        text.insert(text.len() - places, '.');
    }
    Some(if is_negative {
        format!("-{text}")
    } else {
        text
    })
}

fn trim_fraction(digits: &str) -> &str {
    if digits.contains('.') {
        digits.trim_end_matches('0').trim_end_matches('.')
    } else {
        digits
    }
}

/// A zero ends the text, so the text's own zeros are escaped.
fn write_text_key(text: &str, key: &mut String) {
    key.push('b');
    key.push_str(&text.replace('\x01', "\x01\x02").replace('\0', "\x01\x01"));
    key.push('\0');
}

/// Writes the length of the whole part and the digits. A negative number has their complement.
fn write_number_key(digits: &str, key: &mut String) {
    let unsigned = trim_fraction(digits.trim_start_matches('-'));
    let whole = unsigned.find('.').unwrap_or(unsigned.len());
    let magnitude = format!("{whole:010}{}", unsigned.replace('.', ""));
    if digits.starts_with('-') {
        key.push('c');
        let complement = |digit: u8| char::from(b'9' - digit + b'0');
        key.extend(magnitude.bytes().map(complement));
        key.push('~');
    } else {
        key.push_str(&format!("d{magnitude}!"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_the_spelling_of_jsonb() {
        for (text, expected) in [
            (
                r#"{"bb":1,"c":[ ],"bb":"\u0041"}"#,
                r#"{"c": [], "bb": "A"}"#,
            ),
            (
                "[1.50e1,-0.0,1E+2,5e-3,-12.10]",
                "[15.0, 0.0, 100, 0.005, -12.10]",
            ),
        ] {
            assert_eq!(jsonb_text(text).as_deref(), Ok(expected));
        }
        for text in ["a", "", "1 2", "1e999", "[".repeat(100_000).as_str()] {
            assert!(jsonb_text(text).is_err());
        }
    }
}
