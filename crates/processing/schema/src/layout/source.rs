//! The schema that a database source registers for the topic of a table.

use super::Layout;
use serde_json::Value;

/// Returns the columns that a source table no longer has, and whether they are inside of Debezium's
/// envelope.
pub(super) fn dropped(layout: &Layout) -> (Vec<String>, bool) {
    let root = source_schema(layout);
    let dropped = properties(&root).filter(|(_, column)| column["deprecated"] == true);
    let names = dropped.map(|(name, _)| name.clone()).collect();
    (names, is_envelope(&root))
}

/// Returns the JSON Schema of a source's topic, and null for any other topic.
#[must_use]
pub fn source_schema(layout: &Layout) -> Value {
    let text = layout.values.as_ref().and_then(|table| table.source_text());
    text.and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}

/// Returns whether the rows are inside of Debezium's envelope.
#[must_use]
pub fn is_envelope(root: &Value) -> bool {
    root["millstream.format"] == "debezium"
}

/// Returns the schemas of the table's columns by name.
pub fn properties(root: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let row = if is_envelope(root) {
        &root["properties"]["after"]
    } else {
        root
    };
    row["properties"].as_object().into_iter().flatten()
}
