//! Fields of JSON events as text, for record keys.

use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// Returns a field of the event that was parsed from `json`: a string without quotes, and `None`
/// for null. A number keeps its digits, because rounding would give different ids the same key.
#[must_use]
pub fn field_text(event: &Value, json: &[u8], name: &str) -> Option<String> {
    match event.get(name)? {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        Value::Number(number) if number.is_f64() => {
            let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(json).ok()?;
            Some(fields.get(name)?.get().to_owned())
        }
        other => Some(other.to_string()),
    }
}
