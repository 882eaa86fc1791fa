//! Parses the columns and the constraints of `CREATE TABLE`.

use super::Words;
use super::words::quoted;
use crate::Error;
use crate::topic::layout::{METADATA, VALUE};
use arrow::datatypes::{DataType, FieldRef, Schema};
use millstream_schema::{ColumnType, INT32};
use millstream_sql_dialect::{oltp_feature, typed_column, unsupported};
use std::sync::Arc;

/// Phrases that end the type of a column.
const TYPE_ENDS: [&str; 11] = [
    ",",
    "NOT",
    "NULL",
    "PRIMARY",
    "KEY",
    "UNIQUE",
    "DEFAULT",
    "CHECK",
    "REFERENCES",
    "GENERATED",
    "CONSTRAINT",
];

#[derive(Default)]
pub(super) struct TableColumns {
    /// Names with their types.
    columns: Vec<(String, String)>,
    pub(super) not_null: Vec<String>,
    pub(super) primary_key: Vec<String>,
}

impl TableColumns {
    pub(super) fn parse(words: &mut Words<'_>) -> Result<Self, Error> {
        let mut table = Self::default();
        words.list(|words| table.item(words))?;
        table.not_null.dedup();
        let is_column = |name: &String| table.columns.iter().any(|(column, _)| column == name);
        if let Some(name) = table.primary_key.iter().find(|name| !is_column(name)) {
            let reason =
                format!("the primary key has {name:?}, which is not a column; add the column");
            return Err(Error::Invalid { reason });
        }
        Ok(table)
    }

    /// Returns a query with these columns and no rows.
    pub(super) fn query(&self) -> String {
        let nulls = self
            .columns
            .iter()
            .map(|(name, sql_type)| format!("{} AS {}", null_of(sql_type), quoted(name)));
        format!(
            "SELECT {} WHERE false",
            nulls.collect::<Vec<_>>().join(", ")
        )
    }

    /// Returns the names of the columns of the type `uuid`, which is text in [`Self::query`].
    pub(super) fn uuids(&self) -> Vec<String> {
        self.columns
            .iter()
            .filter(|(_, sql_type)| sql_type.trim().eq_ignore_ascii_case("uuid"))
            .map(|(name, _)| name.clone())
            .collect()
    }

    pub(super) fn item(&mut self, words: &mut Words<'_>) -> Result<(), Error> {
        if words.skip_over("CONSTRAINT") {
            words.name()?;
        }
        if words.skip_over("PRIMARY KEY") {
            return self.set_key(words.list(Words::name)?);
        }
        if ["UNIQUE (", "CHECK (", "FOREIGN KEY"]
            .iter()
            .any(|start| words.follows(start))
        {
            return Err(unsupported_constraint());
        }
        let name = words.name()?;
        self.columns
            .push((name.clone(), words.text_until(&TYPE_ENDS)?.to_owned()));
        while !words.follows(",") && !words.follows(")") && words.end().is_err() {
            if words.skip_over("PRIMARY KEY") {
                self.set_key(vec![name.clone()])?;
            } else if words.skip_over("NOT NULL") {
                // The schema, which enforces the constraint, lacks these columns.
                if name == VALUE || METADATA.contains(&name.as_str()) {
                    return Err(unsupported(&format!("NOT NULL on {name}"), "leave it out"));
                }
                self.not_null.push(name.clone());
            } else if !words.skip_over("NULL") {
                return Err(unsupported_constraint());
            }
        }
        Ok(())
    }

    fn set_key(&mut self, columns: Vec<String>) -> Result<(), Error> {
        if !self.primary_key.is_empty() {
            let reason =
                "a table has one primary key; write PRIMARY KEY (a, b) for several columns"
                    .to_owned();
            return Err(Error::Invalid { reason });
        }
        self.primary_key = columns;
        Ok(())
    }
}

/// Returns whether a field has bytes, at any depth.
pub(super) fn has_bytes(field: &FieldRef) -> bool {
    let nested = Schema::new(vec![field.clone()]);
    (nested.flattened_fields().iter()).any(|field| field.data_type().is_binary())
}

/// Makes a field a UUID if `uuids` has its name, and makes small integers keep their range.
pub(super) fn marked(field: &FieldRef, uuids: &[String]) -> FieldRef {
    let mut field = if uuids.contains(field.name()) {
        ColumnType::Uuid.field(field.name())
    } else {
        typed_column(field)
    };
    match field.data_type().clone() {
        DataType::Int16 | DataType::Int32 => {
            field.metadata_mut().insert(INT32.to_owned(), String::new());
        }
        DataType::List(item) if item.data_type().is_integer() => {
            field = field.with_data_type(DataType::List(marked(&item, &[])));
        }
        _ => {}
    }
    Arc::new(field)
}

fn null_of(sql_type: &str) -> String {
    match sql_type.trim().to_ascii_lowercase().as_str() {
        // A cast to JSON gives plain text.
        "json" | "jsonb" => "to_jsonb(CAST(NULL AS text))".to_owned(),
        "uuid" => "CAST(NULL AS text)".to_owned(),
        _ => format!("CAST(NULL AS {sql_type})"),
    }
}

fn unsupported_constraint() -> Error {
    oltp_feature(
        "a constraint, default or generated column",
        "write only names, types, NOT NULL and PRIMARY KEY, or register a schema with rules",
    )
}
