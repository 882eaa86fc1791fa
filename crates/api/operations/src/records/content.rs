//! JSON form of keys, values and headers, without loss: text is a string, other bytes are
//! `{"base64": "..."}`, null is null.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};

/// Content in a response.
pub enum ResponseContent<'a> {
    /// The stored bytes.
    Exact(Option<&'a [u8]>),
    /// A value that its schema has decoded to text.
    Text(String),
    /// A value that its schema has decoded to JSON.
    Json(Box<RawValue>),
}

impl Serialize for ResponseContent<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Exact(None) => serializer.serialize_unit(),
            Self::Exact(Some(bytes)) => match std::str::from_utf8(bytes) {
                Ok(text) => serializer.serialize_str(text),
                Err(_) => {
                    let mut map = serializer.serialize_map(Some(1))?;
                    map.serialize_entry("base64", &STANDARD.encode(bytes))?;
                    map.end()
                }
            },
            Self::Text(text) => serializer.serialize_str(text),
            Self::Json(json) => json.serialize(serializer),
        }
    }
}

/// Content in a request.
#[derive(Debug, PartialEq, Eq)]
pub enum RequestContent {
    Null,
    /// Bytes of a string.
    Text(Vec<u8>),
    /// Bytes that were encoded as base64.
    Bytes(Vec<u8>),
    /// Any other JSON value, as text without white space between its tokens.
    Json(Vec<u8>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Base64Object {
    base64: String,
}

impl RequestContent {
    /// Parses one JSON value.
    ///
    /// # Errors
    /// The JSON is not a valid string, or the base64 text is malformed.
    pub fn parse(json: &RawValue) -> Result<Self, String> {
        let text = json.get();
        match text.as_bytes().first() {
            Some(b'n') => Ok(Self::Null),
            Some(b'"') => {
                let text: String = serde_json::from_str(text).map_err(|error| error.to_string())?;
                Ok(Self::Text(text.into_bytes()))
            }
            Some(b'{') => match serde_json::from_str::<Base64Object>(text) {
                Ok(Base64Object { base64 }) => {
                    let bytes = STANDARD.decode(&base64);
                    bytes
                        .map(Self::Bytes)
                        .map_err(|error| format!("{base64:?} is not base64: {error}"))
                }
                Err(_) => Ok(Self::Json(compact(text))),
            },
            _ => Ok(Self::Json(compact(text))),
        }
    }

    /// Returns the bytes to store, or `None` for null.
    pub fn into_bytes(self) -> Option<Vec<u8>> {
        match self {
            Self::Null => None,
            Self::Text(bytes) | Self::Bytes(bytes) | Self::Json(bytes) => Some(bytes),
        }
    }
}

/// Encodes bytes as a string if they are UTF-8, otherwise as `{"base64": "..."}`.
#[must_use]
pub fn bytes_to_json(bytes: &[u8]) -> Box<RawValue> {
    // Strings and objects of strings always have a JSON form.
    to_raw_value(&ResponseContent::Exact(Some(bytes))).unwrap_or_else(|_| RawValue::NULL.to_owned())
}

/// Headers in order. They are written as pairs, and read from pairs or from an object.
#[derive(Debug, Default, Serialize)]
pub struct Headers(pub Vec<(String, Box<RawValue>)>);

impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct HeadersVisitor;
        impl<'de> Visitor<'de> for HeadersVisitor {
            type Value = Headers;

            fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.write_str("headers: {\"name\": \"value\"} or [[\"name\", \"value\"]]")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Headers, A::Error> {
                let mut headers = Vec::new();
                while let Some(header) = map.next_entry()? {
                    headers.push(header);
                }
                Ok(Headers(headers))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Headers, A::Error> {
                let mut headers = Vec::new();
                while let Some(header) = items.next_element()? {
                    headers.push(header);
                }
                Ok(Headers(headers))
            }
        }
        deserializer.deserialize_any(HeadersVisitor)
    }
}

/// Removes the white space between the tokens of valid JSON, so that it fits on one line.
pub fn compact(json: &str) -> Vec<u8> {
    let mut in_string = false;
    let mut escaped = false;
    let keep = |byte: &u8| {
        let is_space = matches!(byte, b' ' | b'\t' | b'\n' | b'\r') && !in_string;
        in_string ^= *byte == b'"' && !escaped;
        escaped = in_string && *byte == b'\\' && !escaped;
        !is_space
    };
    json.bytes().filter(keep).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parse(json: &str) -> Result<RequestContent, String> {
        RequestContent::parse(&RawValue::from_string(json.to_owned()).expect("JSON"))
    }

    #[test]
    fn every_form_is_parsed() {
        assert_eq!(parse("null"), Ok(RequestContent::Null));
        assert_eq!(
            parse(r#""a\n\"b""#),
            Ok(RequestContent::Text(b"a\n\"b".to_vec()))
        );
        assert_eq!(
            parse(r#"{"base64":"/wA="}"#),
            Ok(RequestContent::Bytes(vec![255, 0]))
        );
        assert_eq!(
            parse(r#"{"base64":"/wA=","b":1}"#),
            Ok(RequestContent::Json(br#"{"base64":"/wA=","b":1}"#.to_vec()))
        );
        assert!(
            parse(r#"{"base64":"no!"}"#)
                .expect_err("not base64")
                .contains("not base64")
        );
    }

    #[test]
    fn json_keeps_its_order_and_its_numbers() {
        let json = "{ \"z\" : 12345678901234567890123 ,\n \"a\\\" \" : [ 1.10, \" \\\\\" ] }";
        assert_eq!(
            parse(json),
            Ok(RequestContent::Json(
                br#"{"z":12345678901234567890123,"a\" ":[1.10," \\"]}"#.to_vec()
            ))
        );
    }

    proptest! {
        #[test]
        fn bytes_round_trip_through_json(bytes in any::<Option<Vec<u8>>>(), text in any::<String>()) {
            for bytes in [bytes.as_deref(), Some(text.as_bytes()), Some(br#"{"base64":"/wA="}"#)] {
                let json = to_raw_value(&ResponseContent::Exact(bytes)).expect("JSON");
                let read = RequestContent::parse(&json).expect("it was just written").into_bytes();
                prop_assert_eq!(read.as_deref(), bytes);
            }
        }
    }
}
