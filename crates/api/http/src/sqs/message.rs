//! Messages as records. The body is the value, and each attribute is a header with its name. The
//! headers `millstream.message.*` have the rest.

use super::error::missing;
use super::{Answer, AwsError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use millstream_operations::Decoder;
use millstream_record::Columns;
use millstream_schema::IdHeader;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub const SENDER_HEADER: &str = "millstream.message.sender";
pub const GROUP_HEADER: &str = "millstream.message.group";
pub const TRACE_HEADER: &str = "millstream.message.trace";
/// Prefix of the header with the type of an attribute, unless that is `String`.
const TYPE_PREFIX: &str = "millstream.message.type.";
const OWN_PREFIX: &str = "millstream.message.";
/// Prefixes of SQS's names, and of headers that would control the node.
const RESERVED_PREFIXES: [&str; 4] = ["aws.", "amazon.", OWN_PREFIX, "millstream.deliver."];
const NAME_BYTES_MAX: usize = 256;
const STRING: &str = "String";
const BINARY: &str = "Binary";

pub type Attributes = BTreeMap<String, Attribute>;

#[derive(Debug, PartialEq, Eq)]
pub struct Attribute {
    data_type: String,
    pub value: Vec<u8>,
}

/// An attribute in a request.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GivenAttribute {
    data_type: String,
    string_value: String,
    binary_value: String,
}

/// The part of a record that a worker gets as body and attributes.
pub struct Content {
    pub body: String,
    pub attributes: Attributes,
}

impl GivenAttribute {
    /// Returns the size that counts against the limit of a message, without the name.
    pub fn size(&self) -> usize {
        let binary = self.binary_value.trim_end_matches('=').len() * 3 / 4;
        self.data_type.len() + self.string_value.len() + binary
    }

    pub fn parse(&self, name: &str) -> Answer<Attribute> {
        let refusal =
            |reason: &str| AwsError::invalid(format!("The message attribute '{name}' {reason}."));
        let text = &self.string_value;
        let is_number = || text.trim().parse::<f64>().is_ok_and(f64::is_finite);
        let value = match self.data_type.split('.').next() {
            _ if self.data_type.len() > NAME_BYTES_MAX || !is_text(&self.data_type) => {
                return Err(refusal(
                    "has a type that is too long or has invalid characters",
                ));
            }
            Some(BINARY) => {
                (STANDARD.decode(&self.binary_value)).map_err(|_| refusal("is not base64"))?
            }
            Some("Number") if !is_number() => return Err(refusal("is not a number")),
            Some("Number" | STRING) if !is_text(text) => {
                return Err(refusal("has invalid characters"));
            }
            Some("Number" | STRING) => text.clone().into_bytes(),
            _ => {
                return Err(refusal(
                    "has an invalid message attribute type, the set of supported type prefixes is Binary, Number, and String",
                ));
            }
        };
        if value.is_empty() {
            return Err(refusal("must contain a non-empty value of its type"));
        }
        Ok(Attribute {
            data_type: self.data_type.clone(),
            value,
        })
    }
}

impl Attribute {
    /// Any writer of the topic can name a type, so it counts only if it is valid for the value.
    fn of(value: &[u8], data_type: Option<&str>) -> Self {
        let data_type = match data_type.unwrap_or(STRING) {
            named if named.starts_with(BINARY) => named,
            _ if as_text(value).is_none() => BINARY,
            named if matches!(named.split('.').next(), Some("Number" | STRING)) => named,
            _ => STRING,
        };
        Self {
            data_type: data_type.to_owned(),
            value: value.to_vec(),
        }
    }

    fn is_binary(&self) -> bool {
        self.data_type.starts_with(BINARY)
    }

    pub fn to_json(&self) -> Value {
        if self.is_binary() {
            json!({"DataType": self.data_type, "BinaryValue": STANDARD.encode(&self.value)})
        } else {
            json!({"DataType": self.data_type, "StringValue": String::from_utf8_lossy(&self.value)})
        }
    }
}

impl Content {
    /// Converts any record. Attributes `millstream.*` carry the parts that SQS has no place for.
    pub fn of(records: &Columns, at: usize, decoder: &mut Decoder) -> Self {
        let mut types: BTreeMap<&str, &str> = BTreeMap::new();
        for (name, value) in records.headers.get(at) {
            types.extend(name.strip_prefix(TYPE_PREFIX).zip(value.and_then(as_text)));
        }
        let mut attributes = Attributes::new();
        let mut add = |name: &str, value: &[u8]| {
            attributes.insert(
                name.to_owned(),
                Attribute::of(value, types.get(name).copied()),
            );
        };
        for (name, value) in records.headers.get(at) {
            if !name.is_empty() && !name.starts_with(OWN_PREFIX) {
                add(name, value.unwrap_or_default());
            }
        }
        if let Some(key) = decoder.readable(IdHeader::Key, records, at) {
            add("millstream.key", &key);
        }
        let Some(stored) = records.values.get(at) else {
            add("millstream.tombstone", b"true");
            let body = "null".to_owned();
            return Self { body, attributes };
        };
        let mut value = decoder
            .readable(IdHeader::Value, records, at)
            .unwrap_or_default();
        if *value != *stored && as_text(&value).is_none() {
            // JSON allows two characters that SQS does not.
            let json = String::from_utf8_lossy(&value).replace('\u{FFFE}', "\\ufffe");
            value = json.replace('\u{FFFF}', "\\uffff").into_bytes().into();
        }
        let body = match as_text(&value) {
            Some(text) => text.to_owned(),
            None => {
                add("millstream.encoding", b"base64");
                STANDARD.encode(&value)
            }
        };
        Self { body, attributes }
    }
}

pub fn check_body(body: &str) -> Answer<()> {
    if body.is_empty() {
        return Err(missing("MessageBody"));
    }
    match body.chars().find(|letter| !is_allowed(*letter)) {
        None => Ok(()),
        Some(letter) => Err(AwsError::new(
            "InvalidMessageContents",
            format!(
                "Invalid binary character '#x{:X}' was found in the message body, the set of allowed characters is #x9 | #xA | #xD | #x20 to #xD7FF | #xE000 to #xFFFD | #x10000 to #x10FFFF",
                u32::from(letter)
            ),
        )),
    }
}

pub fn check_attribute_name(name: &str) -> Answer<()> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    let lower = name.to_ascii_lowercase();
    let reason = if !name.bytes().all(fits) {
        "can contain A-Z, a-z, 0-9, underscore (_), hyphen (-), and period (.) characters"
            .to_owned()
    } else if name.len() > NAME_BYTES_MAX || name.split('.').any(str::is_empty) {
        format!("must have 1 to {NAME_BYTES_MAX} characters, and periods only between others")
    } else if let Some(prefix) = RESERVED_PREFIXES
        .iter()
        .find(|one| lower.starts_with(**one))
    {
        format!("must not start with {prefix:?}")
    } else {
        return Ok(());
    };
    Err(AwsError::invalid(format!(
        "The message attribute name '{name}' is invalid. Attribute name {reason}."
    )))
}

/// Returns the headers that store attributes.
pub fn headers(attributes: Attributes) -> Vec<(String, Vec<u8>)> {
    let mut headers = Vec::new();
    for (name, Attribute { data_type, value }) in attributes {
        if data_type != STRING {
            headers.push((format!("{TYPE_PREFIX}{name}"), data_type.into_bytes()));
        }
        headers.push((name, value));
    }
    headers
}

pub fn body_digest(body: &str) -> String {
    hex::encode(Md5::digest(body))
}

/// Returns the MD5 that SDKs verify. They expect none without attributes.
pub fn attributes_digest(attributes: &Attributes) -> Option<String> {
    if attributes.is_empty() {
        return None;
    }
    let mut hash = Md5::new();
    let add = |hash: &mut Md5, bytes: &[u8]| {
        hash.update(u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
        hash.update(bytes);
    };
    for (name, attribute) in attributes {
        add(&mut hash, name.as_bytes());
        add(&mut hash, attribute.data_type.as_bytes());
        hash.update([1 + u8::from(attribute.is_binary())]);
        add(&mut hash, &attribute.value);
    }
    Some(hex::encode(hash.finalize()))
}

fn as_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| is_text(text))
}

fn is_text(text: &str) -> bool {
    text.chars().all(is_allowed)
}

/// SQS allows the characters of XML.
const fn is_allowed(letter: char) -> bool {
    matches!(letter, '\t' | '\n' | '\r' | ' '..='\u{FFFD}' | '\u{10000}'..)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_operations::Decode;
    use millstream_schema::MemorySchemas;
    use std::sync::Arc;

    fn parsed(given: Value) -> Answer<Attributes> {
        let mut attributes = Attributes::new();
        for (name, one) in BTreeMap::<String, GivenAttribute>::deserialize(given)? {
            check_attribute_name(&name)?;
            attributes.insert(name.clone(), one.parse(&name)?);
        }
        Ok(attributes)
    }

    fn content(key: Option<&[u8]>, value: Option<&[u8]>, headers: &[(String, Vec<u8>)]) -> Content {
        let mut records = Columns::default();
        let headers = (headers.iter()).map(|(name, value)| (name.as_str(), Some(value.as_slice())));
        records.push(0, key, value, headers);
        let mut decoder = Decoder::new("t", Decode::Text, Arc::new(MemorySchemas::default()));
        Content::of(&records, 0, &mut decoder)
    }

    /// The digest is that of moto's `test_message_with_binary_attribute`.
    #[test]
    fn attributes_keep_their_types_and_digest_in_a_record() {
        let given = json!({
            "id": {"DataType": "String", "StringValue": "453ae55e-f03b-21a6-a4b1-70c2e2e8fe71"},
            "mybin": {"DataType": "Binary", "BinaryValue": STANDARD.encode("kekchebukek")},
            "timestamp": {"DataType": "Number.java.lang.Long", "StringValue": "1603134247654"},
            "contentType": {"DataType": "String", "StringValue": "application/json"},
        });
        let stored = headers(parsed(given.clone()).unwrap());
        let read = content(None, Some(b"derp"), &stored).attributes;
        assert_eq!(read, parsed(given).unwrap());
        let digest = attributes_digest(&read).unwrap();
        assert_eq!(digest, "049075255ebc53fb95f7f9f3cedf3c50");
        assert_eq!(attributes_digest(&Attributes::new()), None);
    }

    #[test]
    fn bad_attributes_are_refused_with_the_reason() {
        for (name, data_type, value, words) in [
            ("AWS.x", "String", "a", "must not start"),
            ("millstream.deliver.id", "String", "a", "must not start"),
            ("millstream.message.id", "String", "a", "must not start"),
            ("a..b", "String", "a", "periods only between"),
            ("", "String", "a", "1 to 256"),
            ("a", "String", "", "non-empty"),
            ("a", "Binary", "a", "non-empty"),
            ("a", "String", "\u{0}", "invalid characters"),
            ("a", "Number", "inf", "not a number"),
            ("a", "Strings", "a", "supported type prefixes"),
        ] {
            let error = parsed(json!({name: {"DataType": data_type, "StringValue": value}}));
            assert!(
                error.unwrap_err().message.contains(words),
                "{name} {data_type}"
            );
        }
    }

    #[test]
    fn headers_of_other_writers_give_valid_attributes() {
        let headers = [
            ("", "x"),
            ("a", "1"),
            ("millstream.message.type.a", "Bogus"),
        ];
        let headers = headers.map(|(name, value)| (name.to_owned(), value.as_bytes().to_vec()));
        let expected = parsed(json!({"a": {"DataType": "String", "StringValue": "1"}}));
        assert_eq!(
            content(None, Some(b"x"), &headers).attributes,
            expected.unwrap()
        );
    }

    #[test]
    fn keys_tombstones_and_bytes_reach_the_worker() {
        let shown = |key: Option<&[u8]>, value: Option<&[u8]>| {
            let Content { body, attributes } = content(key, value, &[]);
            let all = attributes
                .iter()
                .map(|(name, one)| (name.as_str(), one.to_json()));
            json!([body, Value::from_iter(all)])
        };
        let text = |value: &str| json!({"DataType": "String", "StringValue": value});
        let bytes = json!({"DataType": "Binary", "BinaryValue": "/w=="});
        assert_eq!(shown(None, Some(b"null")), json!(["null", {}]));
        assert_eq!(
            shown(Some(b"k"), None),
            json!(["null", {"millstream.key": text("k"), "millstream.tombstone": text("true")}])
        );
        assert_eq!(
            shown(Some(b"\xff"), Some(b"\x01")),
            json!(["AQ==", {"millstream.key": bytes, "millstream.encoding": text("base64")}])
        );
    }
}
