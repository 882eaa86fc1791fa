//! The primary key of a table. A *table* is a topic whose maker has declared a key, in the topic's
//! option `primary.key`. So the declaration ends with the topic, and no copy of a schema carries it.

use crate::text::Json;
use crate::{Error, SchemaLookup, SchemaType, value_subject};
use millstream_types::{SQL_TABLE, primary_key_columns};
use millstream_upgrade::metadata::OLD_TABLE;
use serde_json::Value;

/// Keyword with the columns of the key in a `CREATE TABLE`. The list is empty without a key.
pub const PRIMARY_KEY: &str = "millstream.primaryKey";

/// Returns the columns of a table's primary key, and none for any other topic.
#[must_use]
pub fn primary_key(topic: &str, schemas: &dyn SchemaLookup) -> Vec<String> {
    let Some(options) = schemas.topic_options(topic) else {
        return key_in_schema(topic, schemas);
    };
    let is_of_format_1 = || {
        (options.get("cleanup.policy")).is_some_and(|it| it.contains("compact"))
            && keyword(topic, OLD_TABLE, schemas).is_some()
    };
    match options.get(millstream_types::PRIMARY_KEY) {
        Some(option) => primary_key_columns(option),
        // A cluster can store the option only when all its nodes know it.
        None if options.get(SQL_TABLE).is_some_and(|it| it == "true") || is_of_format_1() => {
            key_in_schema(topic, schemas)
        }
        None => Vec::new(),
    }
}

/// Returns the key that `CREATE TABLE` has written into the topic's schema. Only this key counts for
/// stored SQL of the first version of meaning.
#[must_use]
pub fn key_in_schema(topic: &str, schemas: &dyn SchemaLookup) -> Vec<String> {
    keyword(topic, PRIMARY_KEY, schemas)
        .and_then(|columns| serde_json::from_value(columns).ok())
        .unwrap_or_default()
}

/// Reads a keyword from the newest version that has it, because the serializers of producers
/// register schemas without it.
#[must_use]
pub fn keyword(topic: &str, name: &str, schemas: &dyn SchemaLookup) -> Option<Value> {
    let subject = value_subject(topic);
    let mut found = schemas.latest(&subject)?;
    if !found.text.contains(name) {
        if found.version == 1 || found.schema_type != SchemaType::Json {
            return None;
        }
        found = schemas
            .version_ids(&subject)
            .into_iter()
            .rev()
            .filter_map(|(version, _)| schemas.by_version(&subject, version))
            .find(|earlier| earlier.text.contains(name))?;
    }
    let schema: Value = serde_json::from_str(&found.text).ok()?;
    schema.get(name).cloned()
}

/// Checks that a record's key has the `columns` of a primary key, if there are any. Under any other
/// key, different rows could replace each other.
///
/// # Errors
/// `Mismatch`, with the expected columns.
pub fn check_key(columns: &[String], key: Option<&[u8]>) -> Result<(), Error> {
    if columns.is_empty() {
        return Ok(());
    }
    let key = String::from_utf8_lossy(key.unwrap_or(b"null"));
    let object = Json::parse(&key).unwrap_or(Json::Null);
    if object.members().iter().map(|(name, _)| name).eq(columns) {
        return Ok(());
    }
    let reason = format!(
        "its key is {key:.100}, expected a JSON object with the table's primary key {columns:?}, in that order"
    );
    Err(Error::Mismatch { reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_must_have_the_columns_of_the_primary_key() {
        let columns = ["shop", "id"].map(String::from);
        assert!(check_key(&columns, Some(br#"{"shop":"a","id":1}"#)).is_ok());
        let others = [r#"{"id":1}"#, r#"{"id":1,"shop":"a"}"#, "1", "a", ""];
        let others = others.map(|it| Some(it.as_bytes()));
        for key in others.into_iter().chain([None]) {
            assert!(check_key(&columns, key).is_err(), "{key:?}");
            assert!(check_key(&[], key).is_ok());
        }
    }
}
