//! Finds and builds the tables of the catalog. Those without a definition here are empty, with the
//! columns that `datafusion-pg-catalog` has from a real PostgreSQL.

mod definitions;
mod keys;

use self::definitions::{DEFINITIONS, Definition};
use super::snapshot::Snapshot;
use super::syntax::path;
use super::{INFORMATION_SCHEMA, PG_CATALOG};
use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use arrow::json::ReaderBuilder;
use datafusion::catalog::{
    CatalogProviderList, MemTable, MemoryCatalogProviderList, TableProvider,
};
use datafusion::common::{Result, internal_datafusion_err};
use datafusion::sql::sqlparser::ast::{Ident, ObjectName};
use datafusion_pg_catalog::pg_catalog::context::EmptyContextProvider;
use datafusion_pg_catalog::pg_catalog::{
    ArrowTable, PG_CATALOG_TABLES, PgCatalogSchemaProvider, PgCatalogStaticTables,
};
use millstream_sql::SystemTable;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

/// Columns whose type is an array of column numbers or oids.
const NUMBER_ARRAYS: [&str; 1] = ["proargtypes"];

/// The parts of `datafusion-pg-catalog` that stay in memory.
pub(super) struct Library {
    schemas: HashMap<&'static str, SchemaRef>,
    pub(super) keywords: Arc<ArrowTable>,
}

/// Returns the schema and name of a catalog table. `pg_catalog` is in the search path.
pub(super) fn find(name: &ObjectName) -> Option<(&'static str, String)> {
    let mut path = path(name);
    let name = path
        .pop()
        .filter(|name| definition(name).is_some() || PG_CATALOG_TABLES.contains(&name.as_str()))?;
    let schema = if name.starts_with("pg_") {
        PG_CATALOG
    } else {
        INFORMATION_SCHEMA
    };
    (path.last().map_or(PG_CATALOG, String::as_str) == schema).then_some((schema, name))
}

/// Returns whether a schema without topics has this table.
pub(crate) fn is_built_in(schema: &str, name: &str) -> bool {
    let path = [schema, name].map(|part| Ident::with_quote('"', part));
    find(&ObjectName::from(path.to_vec())).is_some()
        || (schema == "system" && SystemTable::ALL.iter().any(|table| table.name() == name))
}

/// Returns whether a catalog table never has rows.
pub(super) fn is_empty(name: &str) -> bool {
    definition(name).is_none_or(|definition| definition.rows.is_none())
}

pub(super) fn schema(name: &str) -> Result<SchemaRef> {
    if let Some(definition) = definition(name) {
        let words = definition.columns.split_whitespace();
        let fields = Vec::from_iter(words.map(|word| column(word).0));
        return Ok(Arc::new(Schema::new(fields)));
    }
    let schema = library()?.schemas.get(name).cloned();
    schema.ok_or_else(|| internal_datafusion_err!("{name} has no columns"))
}

pub(super) fn build(name: &str, snapshot: &Snapshot) -> Result<Arc<dyn TableProvider>> {
    let batch = match definition(name) {
        Some(definition) => batch(definition, snapshot)?,
        None => RecordBatch::new_empty(schema(name)?),
    };
    Ok(Arc::new(MemTable::try_new(
        batch.schema(),
        vec![vec![batch]],
    )?))
}

pub(super) fn library() -> Result<&'static Library> {
    static LIBRARY: LazyLock<Result<Library>> = LazyLock::new(|| {
        let tables = Arc::new(PgCatalogStaticTables::try_new()?);
        let catalogs: Arc<dyn CatalogProviderList> = Arc::new(MemoryCatalogProviderList::new());
        let provider =
            PgCatalogSchemaProvider::try_new(catalogs, tables.clone(), EmptyContextProvider)?;
        let mut schemas = HashMap::new();
        for name in PG_CATALOG_TABLES {
            schemas.extend(
                provider
                    .build_table_by_name(name)?
                    .map(|table| (*name, adapted(&table.schema()))),
            );
        }
        Ok(Library {
            schemas,
            keywords: tables.pg_get_keywords.clone(),
        })
    });
    LIBRARY
        .as_ref()
        .map_err(|error| internal_datafusion_err!("the catalog can't be loaded: {error}"))
}

/// Removes the metadata, and restores the arrays that the library has as text.
fn adapted(schema: &Schema) -> SchemaRef {
    let fields = schema.fields().iter().map(|field| {
        let data_type = if NUMBER_ARRAYS.contains(&field.name().as_str()) {
            DataType::new_list(DataType::Int32, true)
        } else {
            field.data_type().clone()
        };
        Field::new(field.name(), data_type, true)
    });
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}

fn definition(name: &str) -> Option<&'static Definition> {
    DEFINITIONS
        .iter()
        .find(|definition| definition.name == name)
}

fn batch(definition: &Definition, snapshot: &Snapshot) -> Result<RecordBatch> {
    let (fields, defaults): (Vec<Field>, Vec<Value>) =
        definition.columns.split_whitespace().map(column).unzip();
    let mut rows = definition.rows.map_or_else(Vec::new, |rows| rows(snapshot));
    for row in rows.iter_mut().filter_map(Value::as_object_mut) {
        for (field, default) in fields
            .iter()
            .zip(&defaults)
            .filter(|(_, default)| !default.is_null())
        {
            row.entry(field.name().as_str())
                .or_insert_with(|| default.clone());
        }
    }
    let schema = Arc::new(Schema::new(fields));
    let mut decoder = ReaderBuilder::new(schema.clone())
        .with_batch_size(rows.len().max(1))
        .build_decoder()?;
    decoder.serialize(&rows)?;
    Ok(decoder
        .flush()?
        .unwrap_or_else(|| RecordBatch::new_empty(schema)))
}

/// Parses one word of [`Definition::columns`] to a field and its default.
fn column(word: &str) -> (Field, Value) {
    let (name, data_type, default) = match (word.split_once('='), word.split_once(':')) {
        (Some((name, text)), _) => match text.parse() {
            Ok(truth @ Value::Bool(_)) => (name, DataType::Boolean, truth),
            Ok(number @ Value::Number(_)) => (name, DataType::Int32, number),
            _ => (name, DataType::Utf8, text.into()),
        },
        (None, Some((name, "list"))) => {
            (name, DataType::new_list(DataType::Utf8, true), Value::Null)
        }
        (None, Some((name, "ints"))) => {
            (name, DataType::new_list(DataType::Int32, true), Value::Null)
        }
        (None, Some((name, _))) => (name, DataType::Int32, Value::Null),
        (None, None) => (word, DataType::Utf8, Value::Null),
    };
    (Field::new(name, data_type, true), default)
}
