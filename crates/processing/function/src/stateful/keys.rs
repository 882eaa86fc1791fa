//! Keys of states and of the rows of tables.

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Returns the key of a record's state: the field `key_by` of its JSON value, or otherwise its key.
/// A string counts without its quotes, and any other field as its JSON.
///
/// # Errors
/// The message for a record that has no such key.
pub fn state_key<'a>(
    key_by: Option<&str>,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
) -> Result<Cow<'a, [u8]>, String> {
    let Some(path) = key_by else {
        let missing = "it has no key, and the function keeps state by key; produce records with keys, or deploy with --key-by FIELD";
        return key.map(Cow::Borrowed).ok_or_else(|| missing.to_owned());
    };
    let json = value.and_then(|value| std::str::from_utf8(value).ok());
    let field = json.and_then(|json| path.split('.').try_fold(json, member));
    let field = field.filter(|field| *field != "null").ok_or_else(|| {
        format!("its value is not a JSON object with the field {path:?}, by which the function keeps state (--key-by)")
    })?;
    let text = field
        .starts_with('"')
        .then(|| serde_json::from_str(field).ok());
    Ok(match text.flatten() {
        Some(Text(Cow::Borrowed(text))) => text.as_bytes().into(),
        Some(Text(Cow::Owned(text))) => text.into_bytes().into(),
        None => field.as_bytes().into(),
    })
}

/// Returns the form in which a table stores and finds a key. A JSON string counts without its
/// quotes. Views and database sources have JSON objects as keys: one with a single member counts as
/// that member, and the order of several members does not matter. The result is its own form, so
/// that a function finds a key by its content too.
pub(super) fn table_key(key: &[u8]) -> Cow<'_, [u8]> {
    let parse = || serde_json::from_slice::<Value>(key).ok();
    let may_be_json = matches!(key.first(), Some(b'{' | b'"'));
    let content = match may_be_json.then(parse).flatten() {
        Some(Value::String(text)) => text,
        Some(Value::Object(members)) if members.len() == 1 => {
            members.values().map(Value::to_string).collect()
        }
        Some(Value::Object(members)) => {
            let sorted = BTreeMap::from_iter(members);
            return serde_json::json!(sorted).to_string().into_bytes().into();
        }
        _ => return key.into(),
    };
    table_key(content.as_bytes()).into_owned().into()
}

/// Returns the JSON of an object's member, without building the other members.
fn member<'a>(object: &'a str, name: &str) -> Option<&'a str> {
    serde_json::Deserializer::from_str(object)
        .deserialize_map(Member(name))
        .ok()?
}

/// A JSON string, which is borrowed unless it has escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

struct Member<'a>(&'a str);

impl<'de> Visitor<'de> for Member<'_> {
    type Value = Option<&'de str>;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some((name, value)) = members.next_entry::<Text<'de>, &'de RawValue>()? {
            if name.0 == self.0 {
                found = Some(value.get());
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_a_key_however_its_json_is_written() {
        for (value, expected) in [
            (r#"{"b": 1, "a": {"b": "x"}}"#, Some("x")),
            (r#"{"\u0061": {"b": "\u0078"}}"#, Some("x")),
            (
                r#"{"a": {"b": 9007199254740993 }}"#,
                Some("9007199254740993"),
            ),
            (r#"{"a": {"b": null}}"#, None),
            (r#"{"a": 1}"#, None),
            ("text", None),
        ] {
            let key = state_key(Some("a.b"), None, Some(value.as_bytes())).ok();
            assert_eq!(key.as_deref(), expected.map(str::as_bytes), "{value}");
        }
    }

    #[test]
    fn json_keys_of_tables_have_one_form() {
        for (key, expected) in [
            (r#"{"user": "ada"}"#, "ada"),
            (r#"{"id": 7}"#, "7"),
            (r#"{"b": 1, "a": 2}"#, r#"{"a":2,"b":1}"#),
            ("{ada", "{ada"),
            (r#""ada""#, "ada"),
            (r#""\u00e9""#, "é"),
            (r#""{\"id\": 7}""#, "7"),
            (r#""ada"#, r#""ada"#),
        ] {
            assert_eq!(table_key(key.as_bytes()), expected.as_bytes());
        }
    }
}
