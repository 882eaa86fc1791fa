//! Tests of a field's value.

use crate::error::Error;
use crate::number::Number;
use crate::text::{CaseInsensitive, address};
use crate::wildcard::Wildcard;
use serde_json::{Map, Value};
use std::net::IpAddr;

/// A JSON value other than an object or array.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scalar {
    Null,
    Boolean(bool),
    Number(Number),
    Text(String),
}

impl Scalar {
    pub fn of(value: &Value) -> Option<Self> {
        match value {
            Value::Null => Some(Self::Null),
            Value::Bool(boolean) => Some(Self::Boolean(*boolean)),
            Value::Number(number) => Some(Self::Number(Number::of(number))),
            Value::String(text) => Some(Self::Text(text.clone())),
            Value::Array(_) | Value::Object(_) => None,
        }
    }
}

/// A test of a text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Text {
    Prefix(String),
    Suffix(String),
    PrefixIgnoringCase(CaseInsensitive),
    SuffixIgnoringCase(CaseInsensitive),
    EqualsIgnoringCase(CaseInsensitive),
    Wildcard(Wildcard),
}

impl Text {
    pub fn accepts(&self, text: &str) -> bool {
        match self {
            Self::Prefix(prefix) => text.starts_with(prefix.as_str()),
            Self::Suffix(suffix) => text.ends_with(suffix.as_str()),
            Self::PrefixIgnoringCase(prefix) => prefix.strip_from(text).is_some(),
            Self::SuffixIgnoringCase(suffix) => suffix.ends(text),
            Self::EqualsIgnoringCase(other) => other.strip_from(text) == Some(""),
            Self::Wildcard(wildcard) => wildcard.accepts(text),
        }
    }
}

/// A range of numbers. Each end has its bound, and whether the range includes the bound.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Range {
    pub low: Option<(Number, bool)>,
    pub high: Option<(Number, bool)>,
}

impl Range {
    pub fn contains(&self, number: Number) -> bool {
        let above = self
            .low
            .is_none_or(|(low, included)| number > low || included && number == low);
        above
            && self
                .high
                .is_none_or(|(high, included)| number < high || included && number == high)
    }
}

/// A block of IP addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cidr {
    network: IpAddr,
    bits: u32,
}

impl Cidr {
    fn parse(text: &str) -> Option<Self> {
        let (network, bits) = text.split_once('/')?;
        let network: IpAddr = address(network)?;
        let bits: u32 = bits.parse().ok()?;
        (bits <= if network.is_ipv4() { 32 } else { 128 }).then_some(Self { network, bits })
    }

    fn contains(&self, text: &str) -> bool {
        match (self.network, address(text)) {
            (IpAddr::V4(network), Some(IpAddr::V4(address))) => {
                let differs = u128::from(network.to_bits() ^ address.to_bits());
                differs.checked_shr(32 - self.bits).unwrap_or(0) == 0
            }
            (IpAddr::V6(network), Some(IpAddr::V6(address))) => {
                (network.to_bits() ^ address.to_bits())
                    .checked_shr(128 - self.bits)
                    .unwrap_or(0)
                    == 0
            }
            _ => false,
        }
    }
}

/// A test of a field's value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Test {
    Equals(Scalar),
    /// An IP address in any notation.
    Address(IpAddr),
    Text(Text),
    InRange(Range),
    InCidr(Cidr),
    /// Any value except these.
    NotAny(Vec<Scalar>),
    /// Any value except texts that one of these tests accepts.
    NotText(Vec<Text>),
    Exists,
    Absent,
}

impl Test {
    /// Returns whether the test accepts an existing value.
    pub fn accepts(&self, value: &Scalar) -> bool {
        match (self, value) {
            (Self::Equals(expected), value) => expected == value,
            (Self::Address(expected), Scalar::Text(text)) => address(text) == Some(*expected),
            (Self::Text(test), Scalar::Text(text)) => test.accepts(text),
            (Self::InRange(range), Scalar::Number(number)) => range.contains(*number),
            (Self::InCidr(block), Scalar::Text(text)) => block.contains(text),
            (Self::NotAny(refused), value) => !refused.contains(value),
            (Self::NotText(refused), Scalar::Text(text)) => {
                !refused.iter().any(|test| test.accepts(text))
            }
            (Self::Exists | Self::NotText(_), _) => true,
            (
                Self::Address(_)
                | Self::Text(_)
                | Self::InRange(_)
                | Self::InCidr(_)
                | Self::Absent,
                _,
            ) => false,
        }
    }

    /// Parses the test at `path`.
    pub fn parse(path: &str, value: &Value) -> Result<Self, Error> {
        if let Some(scalar) = Scalar::of(value) {
            return Ok(value
                .as_str()
                .and_then(address)
                .map_or(Self::Equals(scalar), Self::Address));
        }
        let expected = "a string, a number, true, false, null, or an object with one of prefix, suffix, anything-but, numeric, exists, equals-ignore-case, wildcard, cidr, exactly";
        let refuse = |found: String| Err(invalid(path, expected, found));
        let Value::Object(object) = value else {
            return refuse(abbreviate(value));
        };
        let Some((name, argument)) = only(object) else {
            return refuse(abbreviate(value));
        };
        let within = format!("{path}.{name}");
        match name {
            "prefix" | "suffix" | "equals-ignore-case" | "wildcard" => {
                Text::parse(&within, name, argument).map(Self::Text)
            }
            "exactly" if argument.is_string() => {
                Ok(Self::Equals(Scalar::of(argument).unwrap_or(Scalar::Null)))
            }
            "exactly" => Err(invalid(&within, "a string", abbreviate(argument))),
            "anything-but" => anything_but(&within, argument),
            "numeric" => numeric(&within, argument).map(Self::InRange),
            "exists" => match argument {
                Value::Bool(true) => Ok(Self::Exists),
                Value::Bool(false) => Ok(Self::Absent),
                other => Err(invalid(&within, "true or false", abbreviate(other))),
            },
            "cidr" => {
                let block = argument.as_str().and_then(Cidr::parse);
                block.map(Self::InCidr).ok_or_else(|| {
                    invalid(
                        &within,
                        "a block of addresses such as 10.0.0.0/24",
                        abbreviate(argument),
                    )
                })
            }
            _ => refuse(abbreviate(value)),
        }
    }
}

impl Text {
    fn parse(path: &str, name: &str, argument: &Value) -> Result<Self, Error> {
        let text = |value: &Value| {
            value
                .as_str()
                .map(str::to_owned)
                .ok_or_else(|| invalid(path, "a string", abbreviate(value)))
        };
        if name == "wildcard" {
            let text = text(argument)?;
            return Wildcard::parse(&text)
                .map(Self::Wildcard)
                .map_err(|expected| invalid(path, expected, abbreviate(argument)));
        }
        let nested = argument.as_object().and_then(only);
        match (name, nested) {
            ("equals-ignore-case", _) => Ok(Self::EqualsIgnoringCase(CaseInsensitive::new(&text(
                argument,
            )?))),
            ("prefix", Some(("equals-ignore-case", inner))) => Ok(Self::PrefixIgnoringCase(
                CaseInsensitive::new(&text(inner)?),
            )),
            ("suffix", Some(("equals-ignore-case", inner))) => Ok(Self::SuffixIgnoringCase(
                CaseInsensitive::new(&text(inner)?),
            )),
            ("prefix", None) if argument.is_string() => Ok(Self::Prefix(text(argument)?)),
            ("suffix", None) if argument.is_string() => Ok(Self::Suffix(text(argument)?)),
            _ => Err(invalid(
                path,
                "a string, or an object with equals-ignore-case",
                abbreviate(argument),
            )),
        }
    }
}

fn anything_but(path: &str, argument: &Value) -> Result<Test, Error> {
    let expected = "a string or a number, a list of strings or of numbers, or an object with one of prefix, suffix, equals-ignore-case, wildcard";
    let refuse = |found: &Value| invalid(path, expected, abbreviate(found));
    if let Some((name, inner)) = argument.as_object().and_then(only) {
        if !matches!(
            name,
            "prefix" | "suffix" | "equals-ignore-case" | "wildcard"
        ) {
            return Err(refuse(argument));
        }
        let within = format!("{path}.{name}");
        let refused_text = |one: &Value| match one.as_str() {
            Some("") if matches!(name, "prefix" | "suffix") => Err(invalid(
                &within,
                "a text that is not empty, because every string begins and ends with the empty text",
                "\"\"".into(),
            )),
            Some(_) => Text::parse(&within, name, one),
            None => Err(invalid(
                &within,
                "a string, or a list of strings",
                abbreviate(one),
            )),
        };
        let texts = as_list(inner)
            .iter()
            .map(refused_text)
            .collect::<Result<Vec<_>, _>>()?;
        return if texts.is_empty() {
            Err(refuse(argument))
        } else {
            Ok(Test::NotText(texts))
        };
    }
    let values = as_list(argument);
    let is_of_one_type = values.iter().all(Value::is_string) || values.iter().all(Value::is_number);
    if values.is_empty() || !is_of_one_type {
        return Err(refuse(argument));
    }
    Ok(Test::NotAny(values.iter().filter_map(Scalar::of).collect()))
}

/// Returns the elements of a list, or the value itself as the only element.
fn as_list(value: &Value) -> &[Value] {
    match value {
        Value::Array(values) => values,
        value => std::slice::from_ref(value),
    }
}

fn numeric(path: &str, argument: &Value) -> Result<Range, Error> {
    let expected = "a list such as [\"=\", 1], [\">\", 0] or [\">=\", 0, \"<\", 10], with the lower bound first and below the upper one";
    let refuse = || invalid(path, expected, abbreviate(argument));
    let parts = argument
        .as_array()
        .filter(|parts| matches!(parts.len(), 2 | 4))
        .ok_or_else(refuse)?;
    let mut range = Range::default();
    if parts.len() == 4 && !parts[0].as_str().is_some_and(|sign| sign.starts_with('>')) {
        return Err(refuse());
    }
    for pair in parts.chunks(2) {
        let [Value::String(sign), Value::Number(number)] = pair else {
            return Err(refuse());
        };
        let number = Number::of(number);
        let (end, is_included) = match sign.as_str() {
            "=" if parts.len() == 2 => {
                return Ok(Range {
                    low: Some((number, true)),
                    high: Some((number, true)),
                });
            }
            ">" => (&mut range.low, false),
            ">=" => (&mut range.low, true),
            "<" => (&mut range.high, false),
            "<=" => (&mut range.high, true),
            _ => return Err(refuse()),
        };
        if end.replace((number, is_included)).is_some() {
            return Err(refuse());
        }
    }
    match (range.low, range.high) {
        (Some((low, _)), Some((high, _))) if low >= high => Err(refuse()),
        _ => Ok(range),
    }
}

fn only(object: &Map<String, Value>) -> Option<(&str, &Value)> {
    match object.len() {
        1 => object
            .iter()
            .next()
            .map(|(name, value)| (name.as_str(), value)),
        _ => None,
    }
}

pub fn invalid(path: &str, expected: &str, found: String) -> Error {
    Error::Pattern {
        path: path.to_owned(),
        expected: expected.to_owned(),
        found,
    }
}

const SHOWN_CHARACTERS_MAX: usize = 120;

/// Formats a value for a message, and truncates it if it is long.
pub fn abbreviate(value: &Value) -> String {
    let text = value.to_string();
    match text.char_indices().nth(SHOWN_CHARACTERS_MAX) {
        Some((at, _)) => format!("{}...", &text[..at]),
        None => text,
    }
}
