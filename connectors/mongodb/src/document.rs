//! Converts a document to its row: the text and the type of its id, and its JSON.
//!
//! The JSON is *plain*, so that SQL can cast its values. An id that is no simple value is written
//! as *exact* JSON, with the wrappers of Extended JSON. Two ids then get the same key if and only if
//! MongoDB, without a collation, takes them for the same.

#[cfg(test)]
mod tests;

use crate::number;
use chrono::{DateTime, Datelike, SecondsFormat};
use millstream_connector_database::source::{Row, json};
use mongodb::bson::spec::BinarySubtype;
use mongodb::bson::{RawBsonRef, RawDocument};
use std::fmt::Display;
use std::io::Write;
use uuid::Uuid;

/// MongoDB stores strings that are not UTF-8. The text of such a value ends with this byte, for
/// which the reader gives the row to the error policy.
const INVALID: u8 = 0xff;

/// Returns the row of a document, without the top-level fields for which `is_excluded` is true.
pub(crate) fn row(document: &RawDocument, is_excluded: impl Fn(&str) -> bool) -> Row {
    let mut row = Row::with_capacity(3, document.as_bytes().len());
    let mut kind = None;
    row.push_with(|out| {
        let id = document.get("_id").ok().flatten();
        kind = id.and_then(|id| key(id, out));
        out.extend(kind.is_none().then_some(INVALID));
    });
    row.push(kind.unwrap_or_default().as_bytes());
    row.push_with(|out| {
        let mut writer = Writer {
            out,
            is_exact: false,
        };
        if writer.document(document, &is_excluded).is_none() {
            out.push(INVALID);
        }
    });
    row
}

/// Appends the text of an id, and returns the name of its type.
fn key(id: RawBsonRef<'_>, out: &mut Vec<u8>) -> Option<&'static str> {
    let simple = number::exact(id).map(|number| ("number", number));
    let simple = simple.or_else(|| uuid(id).map(|uuid| ("uuid", uuid.to_string())));
    let (kind, text) = match (simple, id) {
        (Some(simple), _) => simple,
        (_, RawBsonRef::Double(number)) => ("double", format!("{number:?}")),
        (_, RawBsonRef::String(text) | RawBsonRef::Symbol(text)) => ("string", text.to_owned()),
        (_, RawBsonRef::ObjectId(id)) => ("objectId", id.to_hex()),
        (_, RawBsonRef::Boolean(value)) => ("bool", value.to_string()),
        (_, RawBsonRef::DateTime(time)) => {
            let millis = time.timestamp_millis();
            ("date", date(millis).unwrap_or_else(|| millis.to_string()))
        }
        _ => {
            let mut writer = Writer {
                out,
                is_exact: true,
            };
            return writer.value(id).map(|()| "json");
        }
    };
    out.extend_from_slice(text.as_bytes());
    Some(kind)
}

/// Returns a time in the form of RFC 3339, if its year has four digits.
fn date(millis: i64) -> Option<String> {
    let time = DateTime::from_timestamp_millis(millis)?;
    (1..=9999)
        .contains(&time.year())
        .then(|| time.to_rfc3339_opts(SecondsFormat::Millis, true))
}

fn uuid(value: RawBsonRef<'_>) -> Option<Uuid> {
    let binary = value.as_binary();
    let binary = binary.filter(|it| it.subtype == BinarySubtype::Uuid)?;
    Uuid::from_slice(binary.bytes).ok()
}

/// Appends JSON. Its methods return `None` at a value that the driver cannot decode. MongoDB limits
/// their recursion to 200 levels.
struct Writer<'a> {
    out: &'a mut Vec<u8>,
    is_exact: bool,
}

impl Writer<'_> {
    fn document(
        &mut self,
        document: &RawDocument,
        is_excluded: &dyn Fn(&str) -> bool,
    ) -> Option<()> {
        self.out.push(b'{');
        for element in document.iter_elements() {
            let element = element.ok()?;
            let name = element.key().as_str();
            if is_excluded(name) {
                continue;
            }
            // A field must not look like a wrapper.
            if self.is_exact && name.starts_with('$') {
                self.string(&format!("${name}"));
            } else {
                self.string(name);
            }
            self.out.push(b':');
            self.value(element.value().ok()?)?;
            self.out.push(b',');
        }
        self.close(b'}');
        Some(())
    }

    fn value(&mut self, value: RawBsonRef<'_>) -> Option<()> {
        match value {
            RawBsonRef::String(text) | RawBsonRef::Symbol(text) => self.string(text),
            RawBsonRef::Int32(number) => json::integer(number.into(), self.out),
            RawBsonRef::Int64(number) => json::integer(number, self.out),
            RawBsonRef::Boolean(value) => self.text(value),
            RawBsonRef::Null => self.text("null"),
            RawBsonRef::Document(document) => self.document(document, &|_| false)?,
            RawBsonRef::Array(items) => {
                self.out.push(b'[');
                for item in items {
                    self.value(item.ok()?)?;
                    self.out.push(b',');
                }
                self.close(b']');
            }
            _ if self.is_exact => self.wrapped(value)?,
            RawBsonRef::Double(number) if number.is_finite() => {
                self.text(format_args!("{number:?}"))
            }
            RawBsonRef::Double(number) => self.string(number::word(number)),
            RawBsonRef::Decimal128(number) => match number.to_string() {
                text if number::is_finite(&text) => self.text(text),
                text => self.string(&text),
            },
            RawBsonRef::ObjectId(id) => self.string(&id.to_hex()),
            RawBsonRef::DateTime(time) => match date(time.timestamp_millis()) {
                Some(text) => self.string(&text),
                None => json::integer(time.timestamp_millis(), self.out),
            },
            RawBsonRef::Binary(binary) => match uuid(value) {
                Some(uuid) => self.string(&uuid.to_string()),
                None => json::base64(binary.bytes, self.out),
            },
            RawBsonRef::Undefined => self.text("null"),
            _ => self.wrapped(value)?,
        }
        Some(())
    }

    /// Appends a value that JSON lacks as Extended JSON. Equal numbers get the same text.
    fn wrapped(&mut self, value: RawBsonRef<'_>) -> Option<()> {
        match value {
            RawBsonRef::Double(_) | RawBsonRef::Decimal128(_) => match number::exact(value) {
                Some(text) if number::is_finite(&text) => self.text(text),
                Some(text) => self.text(format_args!(r#"{{"$numberDouble":"{text}"}}"#)),
                None => self.text(format_args!(
                    r#"{{"$numberDouble":"{:?}"}}"#,
                    value.as_f64()?
                )),
            },
            RawBsonRef::ObjectId(id) => self.text(format_args!(r#"{{"$oid":"{id}"}}"#)),
            RawBsonRef::DateTime(time) => {
                let millis = time.timestamp_millis();
                self.text(format_args!(r#"{{"$date":{{"$numberLong":"{millis}"}}}}"#));
            }
            RawBsonRef::Binary(binary) => {
                self.text(r#"{"$binary":{"base64":"#);
                json::base64(binary.bytes, self.out);
                let subtype = u8::from(binary.subtype);
                self.text(format_args!(r#","subType":"{subtype:02x}"}}}}"#));
            }
            RawBsonRef::Timestamp(time) => self.text(format_args!(
                r#"{{"$timestamp":{{"t":{},"i":{}}}}}"#,
                time.time, time.increment
            )),
            RawBsonRef::RegularExpression(regex) => {
                self.text(r#"{"$regularExpression":{"pattern":"#);
                self.string(regex.pattern.as_str());
                self.text(r#","options":"#);
                self.string(regex.options.as_str());
                self.text("}}");
            }
            RawBsonRef::JavaScriptCode(code) => {
                self.text(r#"{"$code":"#);
                self.string(code);
                self.text("}");
            }
            RawBsonRef::JavaScriptCodeWithScope(function) => {
                self.text(r#"{"$code":"#);
                self.string(function.code);
                self.text(r#","$scope":"#);
                self.document(function.scope, &|_| false)?;
                self.text("}");
            }
            RawBsonRef::DbPointer(pointer) => {
                serde_json::to_writer(&mut *self.out, &pointer).ok()?
            }
            RawBsonRef::Undefined => self.text(r#"{"$undefined":true}"#),
            RawBsonRef::MinKey => self.text(r#"{"$minKey":1}"#),
            RawBsonRef::MaxKey => self.text(r#"{"$maxKey":1}"#),
            RawBsonRef::String(_)
            | RawBsonRef::Symbol(_)
            | RawBsonRef::Int32(_)
            | RawBsonRef::Int64(_)
            | RawBsonRef::Boolean(_)
            | RawBsonRef::Null
            | RawBsonRef::Document(_)
            | RawBsonRef::Array(_) => self.value(value)?,
        }
        Some(())
    }

    fn string(&mut self, text: &str) {
        json::string(text.as_bytes(), self.out);
    }

    fn text(&mut self, text: impl Display) {
        // A write to a vector cannot fail.
        drop(write!(self.out, "{text}"));
    }

    fn close(&mut self, bracket: u8) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
    }
}
