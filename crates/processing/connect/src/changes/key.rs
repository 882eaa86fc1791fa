//! Ids of rows: the keys of a compacted topic as readable text.
//!
//! An id has only the values of its key, so `{"id":42}`, `{"user":42}` and `{"id":"42"}` would
//! collide. A source that changes its key writes such pairs, and the tombstone of the former key
//! would delete the new row. So only one form of keys per topic gets the short ids.

use super::document::Documents;
use super::encoding::Encoding;
use super::members::{for_each_member, unquote};
use super::reader::Part;
use super::{ColumnType, Field, KEY};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The key of a record.
pub(super) struct Key {
    /// The key as a JSON object.
    pub json: String,
    values: Vec<KeyValue>,
}

struct KeyValue {
    name: String,
    text: Vec<u8>,
    /// `None` for null.
    is_string: Option<bool>,
}

/// The form of the keys with short ids: for each field its name, and whether it has strings, once a
/// key has shown that. It is stored: never change its JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeyForm(Option<Vec<(String, Option<bool>)>>);

impl Key {
    pub fn read(part: &Part<'_>, documents: &mut Documents) -> Self {
        let typed = (!part.is_plain).then(|| Self::of_object(documents.write(part, false)?));
        typed
            .and_then(Result::ok)
            .unwrap_or_else(|| Self::plain(part.row()))
    }

    /// Returns whether the key has exactly these fields of a source, as numbers or strings like them.
    pub fn has_fields(&self, fields: &[Field]) -> bool {
        let is_string = |field: &Field| match field.kind {
            _ if field.encoding != Encoding::Plain => None,
            ColumnType::Integer(_)
            | ColumnType::Decimal {
                precision: ..=38, ..
            } => Some(false),
            ColumnType::Numeric | ColumnType::Uuid => Some(true),
            _ => field.kind.is_text().then_some(true),
        };
        let form = fields.iter().map(|it| (it.name.as_str(), is_string(it)));
        fits(form, self)
    }

    fn of_object(json: String) -> Result<Self, String> {
        let mut values = Vec::new();
        for_each_member(json.as_bytes(), str::to_owned, |name, value| {
            let mut text = Vec::new();
            unquote(value, &mut text)?;
            let is_string = (value != b"null").then(|| value.starts_with(b"\""));
            values.push(KeyValue {
                name,
                text,
                is_string,
            });
            Ok(())
        })?;
        Ok(Self { json, values })
    }

    fn plain(bytes: &[u8]) -> Self {
        let mut escaped = String::new();
        escape(bytes, false, &mut escaped);
        Self {
            json: json!({ KEY: escaped }).to_string(),
            values: vec![KeyValue {
                name: KEY.to_owned(),
                text: bytes.to_vec(),
                is_string: Some(true),
            }],
        }
    }
}

impl KeyForm {
    pub fn is_known(&self) -> bool {
        self.0.is_some()
    }

    /// Completes the form from a key that fits it. No id of an earlier key changes.
    pub fn learn(&mut self, key: &Key) {
        let unknown = |value: &KeyValue| (value.name.clone(), None);
        let fields = self
            .0
            .get_or_insert_with(|| key.values.iter().map(unknown).collect());
        if fits(borrowed(fields), key) {
            for ((_, is_string), value) in fields.iter_mut().zip(&key.values) {
                *is_string = is_string.or(value.is_string);
            }
        }
    }

    /// Returns the short id of a key of this form.
    pub fn id(&self, key: &Key) -> Option<String> {
        self.0
            .as_ref()
            .filter(|fields| fits(borrowed(fields), key))?;
        let mut id = String::new();
        for (at, value) in key.values.iter().enumerate() {
            let is_followed = at + 1 < key.values.len();
            match value.is_string {
                Some(_) => escape(&value.text, is_followed, &mut id),
                None => id.push_str("%null"),
            }
            id.extend(is_followed.then_some(':'));
        }
        if id.is_empty() {
            id.push_str("%empty");
        }
        Some(id)
    }
}

fn borrowed(
    fields: &[(String, Option<bool>)],
) -> impl ExactSizeIterator<Item = (&str, Option<bool>)> {
    fields.iter().map(|it| (it.0.as_str(), it.1))
}

fn fits<'a>(fields: impl ExactSizeIterator<Item = (&'a str, Option<bool>)>, key: &Key) -> bool {
    fields.len() == key.values.len()
        && fields.zip(&key.values).all(|(field, value)| {
            let both = field.1.zip(value.is_string);
            field.0 == value.name && both.is_none_or(|(known, is_string)| known == is_string)
        })
}

/// Appends a value. `%`, control characters, bytes that are not UTF-8, and the `:` of a value that
/// another one follows become `%` and two hexadecimal digits.
fn escape(bytes: &[u8], is_followed: bool, out: &mut String) {
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            if letter == '%' || letter.is_ascii_control() || (is_followed && letter == ':') {
                out.push_str(&format!("%{:02X}", u32::from(letter)));
            } else {
                out.push(letter);
            }
        }
        out.extend(chunk.invalid().iter().map(|byte| format!("%{byte:02X}")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(keys: &[&str]) -> Vec<String> {
        let mut form = KeyForm::default();
        let id = |text: &&str| {
            let key = Key::of_object((*text).to_owned());
            let key = key.unwrap_or_else(|_| Key::plain(text.as_bytes()));
            form.learn(&key);
            form.id(&key).unwrap_or_else(|| "other".to_owned())
        };
        keys.iter().map(id).collect()
    }

    #[test]
    fn only_the_first_form_gets_short_ids() {
        let keys = [
            r#"{"id":null}"#,
            r#"{"id":42}"#,
            r#"{"id":"42"}"#,
            r#"{"user":42}"#,
            "42",
        ];
        assert_eq!(ids(&keys), ["%null", "42", "other", "other", "other"]);
    }

    #[test]
    fn values_cannot_imitate_each_other() {
        let keys = [
            r#"{"a":"x:y","b":"z"}"#,
            r#"{"a":"x","b":"y:z"}"#,
            r#"{"a":"%null","b":null}"#,
        ];
        assert_eq!(ids(&keys), ["x%3Ay:z", "x:y:z", "%25null:%null"]);
        assert_eq!(ids(&["", "é:\n"]), ["%empty", "é:%0A"]);
        assert_eq!(Key::plain(b"\xff%").json, r#"{"_key":"%FF%25"}"#);
    }
}
