//! Keys for the tombstones of a stream with `PARTITION BY`. A tombstone has no columns, so it gets a
//! new key only where the stream partitions by `_key`, or by all columns of the input's key. With a
//! part of those columns, it would delete other rows too.

use super::compile::{Program, Step};
use super::rekey;
use crate::Error;
use arrow::array::{AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::Schema;
use datafusion::error::DataFusionError;
use datafusion::physical_expr::expressions::Column;
use millstream_record::{BinaryColumn, Columns};
use millstream_schema::layout::{KEY, Layout, Rows, TYPED_KEY};
use millstream_schema::primary_key::primary_key;
use millstream_schema::rows::RowBuilder;
use millstream_schema::{MemorySchemas, SchemaLookup, SchemaType, TableSchema, json_schema};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Converts the keys of input records to those that `PARTITION BY` gives their rows.
pub(crate) struct SameKey {
    /// The input without its values.
    layout: Layout,
    /// The input column that each column of `PARTITION BY` copies.
    sources: Vec<String>,
    schemas: Arc<dyn SchemaLookup>,
}

impl SameKey {
    /// Returns `None` if the program partitions by anything but the input's key.
    pub(crate) fn of(program: &Program, schemas: Arc<dyn SchemaLookup>) -> Option<Self> {
        let sources = program
            .partition_by
            .iter()
            .map(|name| source(program, name));
        let sources: Vec<String> = sources.collect::<Option<_>>()?;
        let input = &program.layout;
        let keys = (input.keys.clone()).or_else(|| declared_key(input, schemas.as_ref()));
        let is_whole = |keys: &TableSchema| {
            let columns = keys.fields().iter().map(|field| &field.name);
            keys.is_record() && BTreeSet::from_iter(columns) == BTreeSet::from_iter(&sources)
        };
        (sources == [KEY] || keys.as_deref().is_some_and(is_whole)).then(|| Self {
            layout: Layout::with_schemas(&input.topic, Rows::Valid, None, keys),
            sources,
            schemas,
        })
    }

    /// Returns the new key of each record, or `None` for a batch without tombstones.
    pub(crate) fn keys(
        &self,
        program: &Program,
        input: &Columns,
    ) -> Result<Option<BinaryColumn>, DataFusionError> {
        if input.values.iter().all(|value| value.is_some()) {
            return Ok(None);
        }
        let column = if self.sources == [KEY] {
            KEY
        } else {
            TYPED_KEY
        };
        let projection = [self.layout.schema.index_of(column)?];
        let mut builder = RowBuilder::new(&self.layout, &projection, self.schemas.clone());
        let rows = builder.build(input, 0).map_err(Error::from)?.batch;
        let old = rows.column(0);
        let mut fields = Vec::new();
        let mut arrays = Vec::new();
        for (name, source) in program.partition_by.iter().zip(&self.sources) {
            let field = program.schema.field_with_name(name)?;
            let member = old
                .as_struct_opt()
                .and_then(|key| key.column_by_name(source));
            arrays.push(cast(member.unwrap_or(old), field.data_type())?);
            fields.push(field.clone().with_nullable(true));
        }
        let columns = RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays)?;
        let keys = rekey::keys(&program.partition_by, &columns)?.unwrap_or_default();
        let valid = |index| keys.get(index).filter(|_| old.is_valid(index));
        Ok(Some((0..input.len()).map(valid).collect()))
    }
}

/// Returns the columns that a program copies under their names, into one row for each record.
pub(super) fn unchanged_columns(program: &Program) -> BTreeSet<String> {
    let names = program.schema.fields().iter().map(|field| field.name());
    let copied = names.filter(|name| source(program, name).as_ref() == Some(*name));
    copied.cloned().collect()
}

/// Returns the name of the input column that a column of the result copies.
pub(super) fn source(program: &Program, name: &str) -> Option<String> {
    let mut index = program.schema.index_of(name).ok()?;
    for step in program.steps.iter().rev() {
        match step {
            Step::Filter(_) => {}
            Step::Project(expressions, _) => {
                index = expressions[index].downcast_ref::<Column>()?.index()
            }
            Step::Unnest(..) => return None,
        }
    }
    Some(
        program
            .layout
            .schema
            .field(program.projection[index])
            .name()
            .clone(),
    )
}

/// Returns a schema for the keys of a table with a primary key, which registers none.
fn declared_key(table: &Layout, schemas: &dyn SchemaLookup) -> Option<Arc<TableSchema>> {
    let names = primary_key(&table.topic, schemas);
    let indexes = names.iter().map(|name| table.schema.index_of(name).ok());
    let indexes = indexes
        .collect::<Option<Vec<_>>>()
        .filter(|all| !all.is_empty())?;
    let text = json_schema(KEY, &table.schema.project(&indexes).ok()?);
    let registry = MemorySchemas::new();
    let registered = registry.register(KEY, SchemaType::Json, &text, &[]).ok()?;
    TableSchema::of(&registered, &registry).ok().map(Arc::new)
}
