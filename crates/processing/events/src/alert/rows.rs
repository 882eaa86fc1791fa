//! Rows of an alert's query, cut to a size that positions, events and messages can hold.

use ring::digest;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Value, json};

const KEY_BYTES_MAX: usize = 200;
const TEXT_BYTES_MAX: usize = 1_000;
/// A row loses the columns that would make it larger.
const ROW_BYTES_MAX: usize = 2_000;
/// Column that replaces all others in the text of a row.
const MESSAGE: &str = "message";

#[derive(Debug)]
pub struct Row {
    /// The first column as text.
    pub key: String,
    /// The row as a line of a message.
    pub text: String,
    /// The row as a JSON object.
    pub json: String,
}

impl Row {
    /// Parses a JSON object, and keeps the order of its columns and the digits of its numbers.
    pub fn parse(line: &[u8]) -> Result<Self, serde_json::Error> {
        let columns = serde_json::Deserializer::from_slice(line).deserialize_map(Columns)?;
        let mut texts = Vec::new();
        let mut fields = Vec::new();
        let mut bytes = 0;
        for (name, value) in &columns {
            let text = text_of(value);
            // An event with a number such as 1e999 would be refused.
            let is_kept =
                text.len() <= TEXT_BYTES_MAX && serde_json::from_str::<Value>(value.get()).is_ok();
            let field = if is_kept {
                format!("{}:{}", json!(name), value.get())
            } else {
                format!("{}:{}", json!(name), json!(cut(&text)))
            };
            if bytes + field.len() <= ROW_BYTES_MAX {
                bytes += field.len();
                fields.push(field);
                texts.push(format!("{name} = {}", cut(&text)));
            }
        }
        let message = columns.iter().find(|(name, _)| name == MESSAGE);
        let key = columns.first().map(|(_, value)| text_of(value));
        Ok(Self {
            key: short_key(key.unwrap_or_default()),
            text: cut(&message.map_or_else(|| texts.join(", "), |(_, value)| text_of(value))),
            json: format!("{{{}}}", fields.join(",")),
        })
    }

    /// Returns a row that describes the alert's own run, with `key` as its only column.
    pub fn of_alert(key: &str, value: impl Into<Value>, text: String) -> Self {
        let value: Value = value.into();
        Self {
            key: key.to_owned(),
            text,
            json: json!({key: value}).to_string(),
        }
    }
}

/// Shortens a long text.
pub fn cut(text: &str) -> String {
    if text.len() > TEXT_BYTES_MAX {
        format!("{}...", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)])
    } else {
        text.to_owned()
    }
}

/// Replaces the end of a long key by its hash, so that different keys stay different.
fn short_key(key: String) -> String {
    if key.len() <= KEY_BYTES_MAX {
        return key;
    }
    let hash = digest::digest(&digest::SHA256, key.as_bytes());
    let start = &key[..key.floor_char_boundary(KEY_BYTES_MAX)];
    format!("{start}...{}", hex::encode(&hash.as_ref()[..8]))
}

fn text_of(value: &RawValue) -> String {
    serde_json::from_str(value.get()).unwrap_or_else(|_| value.get().to_owned())
}

/// Reads the fields of an object in their order.
struct Columns;

impl<'de> Visitor<'de> for Columns {
    type Value = Vec<(String, Box<RawValue>)>;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a row")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_column_is_the_key() {
        for (line, key, text) in [
            (r#"{"z":"a","n":1.10}"#, "a", "z = a, n = 1.10"),
            (r#"{"z":null,"a":[1]}"#, "null", "z = null, a = [1]"),
            (r#"{"z":7,"message":"low"}"#, "7", "low"),
        ] {
            let row = Row::parse(line.as_bytes()).unwrap();
            assert_eq!([row.key, row.text, row.json], [key, text, line]);
        }
    }

    #[test]
    fn large_rows_are_cut_and_keep_different_keys() {
        let long = "é".repeat(5_000);
        let [first, second] = [1, 2].map(|end| {
            let line = format!(r#"{{"a":"{long}{end}","b":"{long}","c":1e999}}"#);
            Row::parse(line.as_bytes()).unwrap()
        });
        assert_ne!(first.key, second.key);
        assert!(first.key.len() + first.text.len() + first.json.len() < 3_300);
        let row: Value = serde_json::from_str(&first.json).unwrap();
        assert_eq!(row["c"], "1e999");
    }
}
