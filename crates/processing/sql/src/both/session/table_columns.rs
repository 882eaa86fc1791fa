//! Parses the columns and the constraints of `CREATE TABLE`.

use super::lengths::Lengths;
use super::words::{Words, quoted};
use crate::Error;
use arrow::datatypes::{DataType, Field, FieldRef, Schema};
use millstream_schema::layout::{METADATA, VALUE};
use millstream_schema::{FREE_NUMERIC, INT32};
use millstream_sql_dialect::{
    Type, limited_text, oltp_feature, typed_column, unsupported, written_field,
};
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
pub(crate) struct TableColumns {
    /// Names with their types.
    columns: Vec<(String, String)>,
    pub(crate) lengths: Lengths,
    pub(crate) not_null: Vec<String>,
    pub(crate) primary_key: Vec<String>,
}

impl TableColumns {
    pub(crate) fn parse(words: &mut Words<'_>) -> Result<Self, Error> {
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
    pub(crate) fn query(&self) -> String {
        let nulls = self
            .columns
            .iter()
            .map(|(name, sql_type)| format!("{} AS {}", null_of(sql_type), quoted(name)));
        format!(
            "SELECT {} WHERE false",
            nulls.collect::<Vec<_>>().join(", ")
        )
    }

    pub(crate) fn item(&mut self, words: &mut Words<'_>) -> Result<(), Error> {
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
        let sql_type = words.text_until(&TYPE_ENDS)?.to_owned();
        // The query of the columns explains a type that does not exist.
        if written_field(&name, &sql_type).is_ok()
            && let Some(kind) = limited_text(&sql_type)?
        {
            self.lengths.insert(name.clone(), kind);
        }
        self.columns.push((name.clone(), sql_type));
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
pub(crate) fn has_bytes(field: &FieldRef) -> bool {
    let nested = Schema::new(vec![field.clone()]);
    (nested.flattened_fields().iter()).any(|field| field.data_type().is_binary())
}

/// Returns the column of a table for a column of a result.
pub(crate) fn marked(field: &FieldRef) -> FieldRef {
    with_range(typed_column(field), &Type::of(field))
}

/// Makes small integers keep their range, also those that a captured table has in 64 bits.
fn with_range(mut field: Field, kind: &Type) -> FieldRef {
    let layout = match (kind, field.data_type()) {
        (Type::SmallInt, _) => DataType::Int16,
        (Type::Integer, _) => DataType::Int32,
        (Type::Array(element), DataType::List(item)) => {
            DataType::List(with_range(item.as_ref().clone(), element))
        }
        _ => return Arc::new(field),
    };
    if layout.is_integer() {
        field.metadata_mut().insert(INT32.to_owned(), String::new());
    }
    Arc::new(field.with_data_type(layout))
}

/// A null that is cast to `numeric` has no digits, but a column of that type has all.
fn null_of(sql_type: &str) -> String {
    let field = written_field("", sql_type).ok();
    let sql_type = match field.as_ref().map(Field::data_type) {
        Some(layout) if *layout == FREE_NUMERIC => "numeric(38,18)",
        Some(DataType::List(item)) if *item.data_type() == FREE_NUMERIC => "numeric(38,18)[]",
        _ => sql_type,
    };
    format!("CAST(NULL AS {sql_type})")
}

fn unsupported_constraint() -> Error {
    oltp_feature(
        "a constraint, default or generated column",
        "write only names, types, NOT NULL and PRIMARY KEY, or register a schema with rules",
    )
}
