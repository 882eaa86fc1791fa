//! Parses the columns and the constraints of `CREATE TABLE`.

use super::words::quoted;
use super::{CreateTable, Words};
use crate::Error;
use crate::topic::layout::{Layout, METADATA, VALUE};
use arrow::datatypes::{DataType, FieldRef, Schema, SchemaRef};
use millstream_schema::{ColumnType, FieldShape, INT32, SchemaLookup, SchemaType, value_subject};
use millstream_sql_dialect::{oltp_feature, typed_column, unsupported};
use serde_json::Value;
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

impl CreateTable {
    /// Returns the declared columns, with `bigint` where the existing table has it. Version 0.1.0
    /// stored every integer so, and the same statement must not change its tables.
    #[must_use]
    pub fn with_stored_widths(&self, declared: &Schema, schemas: &dyn SchemaLookup) -> SchemaRef {
        let layout = Layout::for_writing(&self.name, schemas).ok();
        let column = |field: &FieldRef| {
            let stored = layout
                .as_ref()
                .and_then(|layout| layout.schema.fields().find(field.name()));
            match stored {
                Some((_, wide)) if is_widened(field.data_type(), wide.data_type()) => wide.clone(),
                // That version stored bytes in arrays and structs as hexadecimal text.
                Some((_, text))
                    if field.data_type().is_nested() && has_bytes(field) && !has_bytes(text) =>
                {
                    text.clone()
                }
                _ => field.clone(),
            }
        };
        Arc::new(Schema::new(Vec::from_iter(
            declared.fields().iter().map(column),
        )))
    }

    /// Returns the registered schema if it differs from `declared` only by the keywords that
    /// version 0.1.0 did not write.
    #[must_use]
    pub fn stored_equivalent(&self, declared: &str, schemas: &dyn SchemaLookup) -> Option<String> {
        let parts = |text: &str| {
            let schema = millstream_schema::Schema::parse(SchemaType::Json, text, &[], schemas);
            let mut rest: Value = serde_json::from_str(text).ok()?;
            rest.as_object_mut()?.remove("properties");
            let untyped = |field: FieldShape| {
                let width = Some(field.kind).filter(|kind| matches!(kind, ColumnType::Integer(_)));
                (field.name, field.shape, field.comparison, width)
            };
            Some((
                Vec::from_iter(schema.ok()?.fields().0.into_iter().map(untyped)),
                rest,
            ))
        };
        let stored = schemas.latest(&value_subject(&self.name))?.text;
        (parts(&stored)? == parts(declared)?).then_some(stored)
    }
}

fn is_widened(declared: &DataType, stored: &DataType) -> bool {
    match (declared, stored) {
        (DataType::List(declared), DataType::List(stored)) => {
            is_widened(declared.data_type(), stored.data_type())
        }
        _ => declared.is_integer() && *stored == DataType::Int64,
    }
}

/// Returns whether a field has bytes, at any depth.
pub(super) fn has_bytes(field: &FieldRef) -> bool {
    let nested = Schema::new(vec![field.clone()]);
    (nested.flattened_fields().iter()).any(|field| field.data_type().is_binary())
}

/// Makes a field a UUID if `uuids` has its name, and makes small integers keep their range.
pub(super) fn marked(field: &FieldRef, uuids: &[String]) -> FieldRef {
    let mut field = match uuids.contains(field.name()) {
        true => ColumnType::Uuid.field(field.name()),
        false => typed_column(field),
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
