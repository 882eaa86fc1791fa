//! A CloudEvent 1.0 with validated attributes and unchanged data.

use crate::error::{EVENT_PREFIX, Error};
use crate::receive::EVENT_BYTES_MAX;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Serialize;
use serde::ser::{SerializeMap, Serializer};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};

/// Supported version of the specification.
const VERSION: &str = "1.0";
/// Maximum length of an attribute name. The specification recommends at most 20 characters, but
/// longer names occur.
const NAME_BYTES_MAX: usize = 64;

/// A validated event in structured form, which is its JSON format.
#[derive(Debug, Clone)]
pub struct CloudEvent {
    attributes: BTreeMap<String, Value>,
    json: Bytes,
}

/// Fields of the structured form.
struct Structured<'a> {
    attributes: &'a BTreeMap<String, Value>,
    data: &'a Data,
}

/// Data of an event. JSON is kept byte for byte.
#[derive(Debug, Clone)]
pub(crate) enum Data {
    None,
    Json(Box<RawValue>),
    Base64(String),
}

impl CloudEvent {
    /// Creates an event from its data and scalar attributes. A null attribute counts as absent.
    pub(crate) fn new(mut attributes: BTreeMap<String, Value>, data: Data) -> Result<Self, Error> {
        attributes.retain(|_, value| !value.is_null());
        for (name, value) in &attributes {
            check_name(name)?;
            check_value(name, value)?;
        }
        for name in ["id", "source", "specversion", "type"] {
            if !attributes.contains_key(name) {
                return Err(invalid_attribute(
                    name,
                    "a string, since it is required",
                    "nothing".into(),
                ));
            }
        }
        if attributes["specversion"] != VERSION {
            return Err(invalid_attribute(
                "specversion",
                "\"1.0\"",
                attributes["specversion"].to_string(),
            ));
        }
        let structured = Structured {
            attributes: &attributes,
            data: &data,
        };
        let json = serde_json::to_vec(&structured).map_err(|error| Error::Json {
            problem: error.to_string(),
        })?;
        Ok(Self {
            attributes,
            json: json.into(),
        })
    }

    /// Creates an event with JSON data, and checks that a bus can take it. `attributes` is an object.
    pub(crate) fn with_json(attributes: Value, data: Box<RawValue>) -> Result<Self, Error> {
        let mut all = BTreeMap::from([("specversion".to_owned(), Value::from(VERSION))]);
        if let Value::Object(fields) = attributes {
            all.extend(fields);
        }
        let event = Self::new(all, Data::Json(data))?;
        if event.json.len() > EVENT_BYTES_MAX {
            return Err(Error::TooLarge {
                what: "the event".to_owned(),
                found: event.json.len(),
                limit: EVENT_BYTES_MAX,
                unit: "bytes",
            });
        }
        event.check_readable().map(|()| event)
    }

    /// Checks that rules can read the event, with the same parser that rules use.
    pub(crate) fn check_readable(&self) -> Result<(), Error> {
        millstream_pattern::Event::parse(&self.json)
            .map(drop)
            .map_err(Error::unreadable)
    }

    /// Creates an event from the fields of the structured form. `data` is not changed.
    pub(crate) fn from_fields(fields: Vec<(String, Box<RawValue>)>) -> Result<Self, Error> {
        let mut attributes = BTreeMap::new();
        let mut json = None;
        let mut base64 = None;
        let mut names = BTreeSet::new();
        for (name, value) in fields {
            if !names.insert(name.clone()) {
                return Err(invalid_attribute(
                    &name,
                    "one field of this name",
                    "two".into(),
                ));
            }
            match name.as_str() {
                "data" => json = Some(value),
                "data_base64" => base64 = parse_field(&name, &value)?,
                _ => {
                    attributes.extend(parse_field(&name, &value)?.map(|value| (name, value)));
                }
            }
        }
        let data = match (json, base64) {
            (Some(_), Some(_)) => {
                return Err(invalid_attribute(
                    "data_base64",
                    "nothing, since there is data",
                    "both".into(),
                ));
            }
            (Some(json), None) => Data::Json(json),
            (None, None) => Data::None,
            (None, Some(Value::String(text))) if STANDARD.decode(&text).is_ok() => {
                Data::Base64(text)
            }
            (None, Some(other)) => {
                return Err(invalid_attribute(
                    "data_base64",
                    "a string in base64",
                    abbreviate(&other),
                ));
            }
        };
        Self::new(attributes, data)
    }

    fn text(&self, name: &str) -> &str {
        self.attributes
            .get(name)
            .and_then(Value::as_str)
            .unwrap_or("")
    }

    /// Event id, unique within the source.
    #[must_use]
    pub fn id(&self) -> &str {
        self.text("id")
    }

    /// Attribute `source`: the context in which the event happened.
    #[must_use]
    pub fn source(&self) -> &str {
        self.text("source")
    }

    /// Attribute `type`.
    #[must_use]
    pub fn kind(&self) -> &str {
        self.text("type")
    }

    /// Attribute `subject`: the part of the source that the event is about.
    #[must_use]
    pub fn subject(&self) -> Option<&str> {
        self.attributes.get("subject").and_then(Value::as_str)
    }

    /// Record key: the subject, or the source if there is none. It keeps events about the same
    /// subject in order.
    #[must_use]
    pub fn key(&self) -> &str {
        self.subject().unwrap_or_else(|| self.source())
    }

    /// Formats the event in structured form.
    #[must_use]
    pub fn to_json(&self) -> Bytes {
        self.json.clone()
    }
}

impl Serialize for Structured<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for (name, value) in self.attributes {
            map.serialize_entry(name, value)?;
        }
        match self.data {
            Data::None => {}
            Data::Json(json) => map.serialize_entry("data", json)?,
            Data::Base64(text) => map.serialize_entry("data_base64", text)?,
        }
        map.end()
    }
}

/// Formats seconds since 1970 for the attribute `time`.
pub(crate) fn format_time(seconds: i64) -> Option<String> {
    let time = chrono::DateTime::from_timestamp(seconds, 0)?;
    Some(time.to_rfc3339_opts(chrono::SecondsFormat::Secs, true))
}

/// Parses the value of a field. Returns `None` for null, which means that the attribute is absent.
fn parse_field(name: &str, value: &RawValue) -> Result<Option<Value>, Error> {
    let value: Value = serde_json::from_str(value.get()).map_err(|error| {
        invalid_attribute(name, "a string, a number, true or false", error.to_string())
    })?;
    Ok((!value.is_null()).then_some(value))
}

fn check_name(name: &str) -> Result<(), Error> {
    if matches!(name, "data" | "data_base64") {
        return Err(invalid_attribute(
            name,
            "another name, because this one is reserved for the data",
            format!("{name:?}"),
        ));
    }
    let is_legal = name
        .bytes()
        .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    if is_legal && (1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Ok(());
    }
    Err(invalid_attribute(
        name,
        "an attribute name of lower-case letters and digits",
        format!("{name:?}"),
    ))
}

fn check_value(name: &str, value: &Value) -> Result<(), Error> {
    match (name, value) {
        (
            "id" | "source" | "type" | "specversion" | "subject" | "dataschema" | "datacontenttype"
            | "time",
            Value::String(text),
        ) => check_text(name, text),
        (
            "id" | "source" | "type" | "specversion" | "subject" | "dataschema" | "datacontenttype"
            | "time",
            other,
        ) => Err(invalid_attribute(
            name,
            "a string that is not empty",
            abbreviate(other),
        )),
        (_, Value::String(text)) => check_characters(name, text),
        (_, Value::Bool(_)) => Ok(()),
        (_, Value::Number(number))
            if number
                .as_i64()
                .is_some_and(|number| i32::try_from(number).is_ok()) =>
        {
            Ok(())
        }
        (_, other) => Err(invalid_attribute(
            name,
            "a string, a 32-bit integer, true or false",
            abbreviate(other),
        )),
    }
}

fn check_text(name: &str, text: &str) -> Result<(), Error> {
    let found = || format!("{text:?}");
    if text.is_empty() {
        return Err(invalid_attribute(
            name,
            "a string that is not empty",
            found(),
        ));
    }
    check_characters(name, text)?;
    match name {
        "source" | "dataschema" if text.chars().any(char::is_whitespace) => {
            Err(invalid_attribute(name, "a URI reference", found()))
        }
        "time" if chrono::DateTime::parse_from_rfc3339(text).is_err() => Err(invalid_attribute(
            name,
            "a time as in RFC 3339, such as 2013-01-01T05:15:00Z",
            found(),
        )),
        "datacontenttype" if !text.contains('/') => Err(invalid_attribute(
            name,
            "a media type such as application/json",
            found(),
        )),
        _ => Ok(()),
    }
}

/// The specification forbids control characters and Unicode noncharacters.
fn check_characters(name: &str, text: &str) -> Result<(), Error> {
    let is_none = |character: char| {
        matches!(u32::from(character), 0xfdd0..=0xfdef) || u32::from(character) & 0xfffe == 0xfffe
    };
    match text
        .chars()
        .find(|character| character.is_control() || is_none(*character))
    {
        Some(character) => Err(invalid_attribute(
            name,
            "a text without control characters",
            format!("{character:?}"),
        )),
        None => Ok(()),
    }
}

pub(crate) fn invalid_attribute(attribute: &str, expected: &'static str, found: String) -> Error {
    Error::NotAnEvent {
        event: EVENT_PREFIX.to_owned(),
        attribute: attribute.to_owned(),
        expected,
        found,
    }
}

const SHOWN_CHARACTERS_MAX: usize = 120;

/// Formats a value for an error message and shortens long ones.
fn abbreviate(value: &Value) -> String {
    let text = value.to_string();
    match text.char_indices().nth(SHOWN_CHARACTERS_MAX) {
        Some((at, _)) => format!("{}...", &text[..at]),
        None => text,
    }
}
