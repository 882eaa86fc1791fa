//! The primary key of a table and the placement of its rows, which are keywords of its topic's JSON
//! Schema.

use millstream_task::TopicView;
use millstream_types::SQL_TABLE;
use serde_json::Value;

use millstream_schema::SchemaLookup;
use millstream_schema::primary_key::{PRIMARY_KEY as COLUMNS, keyword};

const PARTITIONS: &str = "millstream.keyPartitions";

/// Returns the number of partitions with which a table with a primary key was created.
pub(crate) fn key_partitions(topic: &str, schemas: &dyn SchemaLookup) -> Option<i32> {
    let count = keyword(topic, PARTITIONS, schemas)?.as_i64()?;
    i32::try_from(count).ok().filter(|count| *count > 0)
}

/// Returns whether `CREATE TABLE` has created the topic. Its schema does not tell, because a schema
/// outlives a deleted topic.
#[must_use]
pub fn is_sql_table(topic: &TopicView) -> bool {
    let option = topic.configs.get(SQL_TABLE);
    option.is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Returns whether `CREATE TABLE` has written the topic's schema.
pub(crate) fn is_declared_table(topic: &str, schemas: &dyn SchemaLookup) -> bool {
    keyword(topic, COLUMNS, schemas).is_some()
}

/// Adds a primary key, which can be empty, to a JSON Schema, and keeps the order of its properties.
pub(crate) fn with_primary_key(schema: &str, columns: &[String], partitions: i32) -> String {
    let placement = match columns {
        [] => String::new(),
        _ => format!("\"{PARTITIONS}\":{partitions},"),
    };
    let columns = Value::from(columns.to_vec());
    schema.replacen('{', &format!("{{\"{COLUMNS}\":{columns},{placement}"), 1)
}
