//! `ALTER TABLE ... ADD COLUMN`, which adds optional properties to the table's JSON Schema.

use super::command::CreateTable;
use super::lengths::{Lengths, limited};
use super::table_columns::{TableColumns, marked};
use super::words::Words;
use crate::Error;
use arrow::datatypes::Schema;
use millstream_schema::layout::{Layout, Rows, VALUE};
use millstream_schema::{
    ColumnType, Registered, SchemaLookup, SchemaType, json_schema, value_subject,
};
use millstream_sql_dialect::unsupported;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// `ALTER TABLE [IF EXISTS] name ADD [COLUMN] [IF NOT EXISTS] column type, ...`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddColumns {
    pub table: String,
    pub if_exists: bool,
    /// A query with the new columns and no rows.
    pub query: String,
    /// Set for each column with `IF NOT EXISTS`.
    may_exist: Vec<bool>,
    lengths: Lengths,
}

impl AddColumns {
    /// Parses the text after `ALTER TABLE`.
    pub(crate) fn parse(words: &mut Words<'_>) -> Result<Self, Error> {
        let if_exists = words.skip_over("IF EXISTS");
        words.skip_over("ONLY");
        let table = words.table()?;
        let mut columns = TableColumns::default();
        let mut may_exist = Vec::new();
        while may_exist.is_empty() || words.skip_over(",") {
            if !words.skip_over("ADD") {
                return Err(unsupported(
                    "ALTER TABLE other than ADD COLUMN",
                    "copy the rows with CREATE TABLE ... AS; dbt needs the macros of packaging/dbt/millstream.sql",
                ));
            }
            words.skip_over("COLUMN");
            may_exist.push(words.skip_over("IF NOT EXISTS"));
            columns.item(words)?;
        }
        if !columns.primary_key.is_empty() || !columns.not_null.is_empty() {
            return Err(unsupported(
                "adding NOT NULL or a primary key",
                "the existing rows stay as they are; copy them to a new table",
            ));
        }
        words.end()?;
        Ok(Self {
            table,
            if_exists,
            query: columns.query(),
            may_exist,
            lengths: columns.lengths,
        })
    }

    /// Returns the schema that follows `latest`, or `None` if nothing is new. `columns` are those
    /// of [`Self::query`].
    ///
    /// # Errors
    /// A column exists, or `latest` is not the JSON Schema of an object.
    pub fn schema(
        &self,
        latest: &Registered,
        columns: &Schema,
        schemas: &dyn SchemaLookup,
    ) -> Result<Option<String>, Error> {
        let layout = Layout::of(&self.table, Rows::Valid, schemas)?;
        let mut fields = Vec::new();
        for (field, may_exist) in columns.fields().iter().zip(&self.may_exist) {
            let name = field.name();
            if name != VALUE && layout.schema.index_of(name).is_err() {
                fields.push(limited(marked(field), &self.lengths));
            } else if !may_exist {
                let reason = format!(
                    "the column {name:?} of {:?} already exists; choose another name, or write IF NOT EXISTS",
                    self.table
                );
                return Err(Error::AlreadyExists { reason });
            }
        }
        if fields.is_empty() {
            return Ok(None);
        }
        let added = json_schema(&self.table, &Schema::new(fields));
        let text = merge_properties(&latest.text, &added)
            .filter(|_| latest.schema_type == SchemaType::Json);
        text.map(Some).ok_or_else(|| Error::Schema {
            topic: self.table.clone(),
            reason:
                "ADD COLUMN expects the JSON Schema of an object; register the new version yourself"
                    .to_owned(),
        })
    }
}

impl CreateTable {
    /// Drops the lengths of the columns that the existing table has as `text`, because their rows can
    /// be longer. Release 0.4 has stored no lengths. Returns the names of these columns.
    pub fn keep_unlimited(&mut self, schemas: &dyn SchemaLookup) -> Vec<String> {
        let Ok(layout) = Layout::for_writing(&self.name, schemas) else {
            return Vec::new();
        };
        let is_unlimited = |name: &String, _: &mut ColumnType| {
            let stored = layout.schema.field_with_name(name);
            stored.is_ok_and(|field| ColumnType::of(field).length().is_none())
        };
        let kept = self.lengths.extract_if(.., is_unlimited);
        kept.map(|(name, _)| name).collect()
    }
}

/// Returns the schema for a table that a project declares with fewer columns than it has, as after a
/// revert, and the names of the columns that stay. Stored rows have values in them.
///
/// Returns `None` if no column is missing, or if one of the first version seems to be renamed.
#[must_use]
pub fn keep_columns(
    table: &str,
    declared: &str,
    schemas: &dyn SchemaLookup,
) -> Option<(String, Vec<String>)> {
    let subject = value_subject(table);
    let latest = schemas.latest(&subject)?;
    let (oldest, _) = *schemas.version_ids(&subject).first()?;
    let first = schemas.by_version(&subject, oldest)?;
    let mut all = columns(&latest.text)?;
    let mut added = columns(declared)?;
    let mut kept = Vec::new();
    for (name, definition) in &mut all {
        match added.iter().position(|(other, _)| other == name) {
            Some(at) => *definition = added.remove(at).1,
            None => kept.push(name.clone()),
        }
    }
    let lacks_original = columns(&first.text)?
        .iter()
        .any(|(name, _)| kept.contains(name));
    if kept.is_empty() || (lacks_original && !added.is_empty()) {
        return None;
    }
    let members = all.into_iter().chain(added);
    let members = members.map(|(name, definition)| format!("{}:{definition}", Value::from(name)));
    let merged = format!("{{{}}}", Vec::from_iter(members).join(","));
    Some((declared.replacen(properties(declared)?, &merged, 1), kept))
}

/// Returns the names and definitions of a schema's properties, in the order of its text.
fn columns(schema: &str) -> Option<Vec<(String, &RawValue)>> {
    let by_name: BTreeMap<String, &RawValue> = serde_json::from_str(properties(schema)?).ok()?;
    let mut all = Vec::from_iter(by_name);
    all.sort_by_key(|(_, definition)| definition.get().as_ptr());
    Some(all)
}

/// Appends the properties of `added` to those of `schema`. It edits the text, because a JSON map
/// would sort them.
fn merge_properties(schema: &str, added: &str) -> Option<String> {
    let old = properties(schema)?;
    let start = old.as_ptr().addr() - schema.as_ptr().addr();
    Some(format!(
        "{}{},{}{}",
        &schema[..start],
        old.strip_suffix('}')?,
        properties(added)?.strip_prefix('{')?,
        &schema[start + old.len()..]
    ))
}

/// Returns the part of a schema's text that is the value of `properties`.
fn properties(schema: &str) -> Option<&str> {
    #[derive(serde::Deserialize)]
    struct Object<'a> {
        #[serde(borrow)]
        properties: &'a RawValue,
    }
    let object: Object<'_> = serde_json::from_str(schema).ok()?;
    Some(object.properties.get())
}
