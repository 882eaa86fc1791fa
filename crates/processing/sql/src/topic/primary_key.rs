//! The primary key of a table, which is a keyword of its topic's JSON Schema.

use millstream_schema::{SchemaLookup, value_subject};
use serde_json::Value;

const KEYWORD: &str = "millstream.primaryKey";

/// Returns the columns of a topic's primary key, or none.
#[must_use]
pub fn primary_key(topic: &str, schemas: &dyn SchemaLookup) -> Vec<String> {
    let columns = || {
        let latest = schemas
            .latest(&value_subject(topic))
            .filter(|latest| latest.text.contains(KEYWORD))?;
        let schema: Value = serde_json::from_str(&latest.text).ok()?;
        serde_json::from_value::<Vec<String>>(schema.get(KEYWORD)?.clone()).ok()
    };
    columns().unwrap_or_default()
}

/// Returns whether `CREATE TABLE` has written the topic's schema.
pub(crate) fn is_declared_table(topic: &str, schemas: &dyn SchemaLookup) -> bool {
    schemas
        .latest(&value_subject(topic))
        .is_some_and(|latest| latest.text.contains(KEYWORD))
}

/// Adds a primary key, which can be empty, to a JSON Schema, and keeps the order of its properties.
pub(crate) fn with_primary_key(schema: &str, columns: &[String]) -> String {
    schema.replacen(
        '{',
        &format!("{{\"{KEYWORD}\":{},", Value::from(columns.to_vec())),
        1,
    )
}
