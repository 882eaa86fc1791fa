//! The columns of a Parquet file of any writer, for `read_parquet` and the source of objects alike.

use arrow::datatypes::{DataType as T, Field, Fields, TimeUnit};
use millstream_schema::{ColumnType, FieldShape, JSON_TEXT, Shape, UTC};
use parquet::arrow::parquet_to_arrow_schema;
use parquet::basic::{ConvertedType, LogicalType, Type as Physical};
use parquet::file::metadata::FileMetaData;
use parquet::schema::types::ColumnDescPtr;
use std::sync::Arc;

/// Returns the columns with their logical types. `stored` has those that the reader decodes.
#[must_use]
pub fn foreign_fields(stored: &Fields, file: &FileMetaData) -> Vec<Field> {
    let schema = file.schema_descr();
    let mut leaves = Vec::from_iter(schema.columns().iter().map(logical));
    // The object-store sink marks its columns of text in the Arrow schema.
    if let Ok(written) = parquet_to_arrow_schema(schema, file.key_value_metadata()) {
        let _ = written.fields().filter_leaves(|at, field| {
            if let Some(leaf @ None) = leaves.get_mut(at).filter(|_| *field.data_type() == T::Utf8)
            {
                *leaf = Some(if field.metadata().contains_key(JSON_TEXT) {
                    json()
                } else {
                    ColumnType::of(field).field("")
                });
            }
            true
        });
    }
    let mut leaves = leaves.into_iter();
    stored.iter().map(|it| typed(it, &mut leaves)).collect()
}

/// Returns the type of a column of values, if Arrow's type does not tell it.
fn logical(column: &ColumnDescPtr) -> Option<Field> {
    let kind = match (column.converted_type(), column.logical_type_ref()) {
        _ if column.physical_type() == Physical::INT96 => ColumnType::Timestamp(6),
        (ConvertedType::INTERVAL | ConvertedType::ENUM, _) => ColumnType::Text,
        (ConvertedType::JSON, _) => return Some(json()),
        (_, Some(LogicalType::Uuid)) => ColumnType::Uuid,
        _ => return None,
    };
    Some(kind.field(""))
}

fn json() -> Field {
    Arc::unwrap_or_clone(FieldShape::new("", Shape::Json).arrow())
}

fn typed(field: &Field, leaves: &mut dyn Iterator<Item = Option<Field>>) -> Field {
    let stored = field.data_type();
    if !stored.is_nested()
        && let Some(leaf) = leaves.next().flatten()
    {
        return leaf.with_name(field.name());
    }
    let layout = match stored {
        T::Int8 | T::UInt8 => T::Int16,
        T::UInt16 => T::Int32,
        T::UInt32 => T::Int64,
        T::UInt64 => T::Decimal128(20, 0),
        T::Float16 => T::Float32,
        T::FixedSizeBinary(_) => T::Binary,
        T::Time32(_) => T::Time64(TimeUnit::Microsecond),
        T::Timestamp(unit, Some(_)) => T::Timestamp(*unit, Some(UTC.into())),
        T::Struct(members) => T::Struct(members.iter().map(|it| typed(it, leaves)).collect()),
        T::List(item) => T::List(typed(item, leaves).with_name("item").into()),
        T::Map(entries, _) => match entries.data_type() {
            T::Struct(pair) if pair.len() == 2 => {
                let keys = typed(&pair[0], leaves).with_name("keys");
                let values = typed(&pair[1], leaves).with_name("values");
                let pair = T::Struct(vec![keys.with_nullable(false), values].into());
                T::Map(Field::new("entries", pair, false).into(), false)
            }
            _ => stored.clone(),
        },
        _ => stored.clone(),
    };
    Field::new(field.name(), layout, true)
}
