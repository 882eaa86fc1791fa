//! Finds the columns of a query in a file, and converts them to the types of SQL.

use super::DataFile;
use crate::Error;
use arrow::array::{ArrayRef, new_null_array};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef, TimeUnit};
use arrow::error::ArrowError;
use millstream_lake::{field_id, is_present, read_column, sources};
use millstream_schema::UTC;
use std::sync::Arc;

/// Owner of the files of a scan.
#[derive(Debug, Clone)]
pub(super) enum Origin {
    /// A topic's table with its present schema. Columns match by their field ids.
    Table { topic: String, stored: SchemaRef },
    /// The URL of `read_parquet`. Columns match by their names.
    Url(String),
}

/// Index of a column in a file, and its field in the table.
pub(super) type Source = (usize, FieldRef);

impl Origin {
    /// Returns the columns of a file that have the values of `column`: none if they are all null,
    /// and several if its type has changed.
    pub(super) fn find(
        &self,
        column: &Field,
        file: &DataFile,
        schema: &Schema,
    ) -> Result<Vec<Source>, Error> {
        if let Self::Table { stored, .. } = self {
            let found = sources(stored.fields(), column).filter_map(|source| {
                let mut fields = schema.fields().iter();
                let index = fields.position(|field| field_id(field) == field_id(source))?;
                Some((index, source.clone()))
            });
            return Ok(found.collect());
        }
        let wanted = column.data_type();
        let found = match schema.column_with_name(column.name()) {
            Some((index, field)) if is_convertible(field.data_type(), wanted) => {
                return Ok(vec![(index, schema.fields()[index].clone())]);
            }
            Some((_, field)) => format!("has the type {}", field.data_type()),
            None => "is missing".to_owned(),
        };
        Err(Error::Invalid {
            reason: format!(
                "the column {:?} {found} in {}, and has the type {wanted} in the first file; read files with other columns by a read_parquet of their own",
                column.name(),
                file.name
            ),
        })
    }

    /// Converts the values that a file has for the sources of `column` to its type.
    pub(super) fn convert<'a>(
        &self,
        found: impl IntoIterator<Item = (&'a FieldRef, &'a ArrayRef)>,
        column: &Field,
        rows: usize,
    ) -> Result<ArrayRef, ArrowError> {
        if let Self::Table { .. } = self {
            return read_column(found, column, rows);
        }
        let options = CastOptions {
            safe: false,
            ..CastOptions::default()
        };
        match found.into_iter().next() {
            Some((_, values)) => cast_with_options(values, column.data_type(), &options),
            None => Ok(new_null_array(column.data_type(), rows)),
        }
    }

    /// Returns whether the bounds of the only source of `column` are its own.
    pub(super) fn keeps_bounds(&self, source: &Field, column: &Field) -> bool {
        matches!(self, Self::Url(_)) || is_present(source, column)
    }

    /// Adds the table and the way around it to the error of a read.
    pub(super) fn explain(&self, error: Error) -> Error {
        match (self, error) {
            (Self::Table { topic, .. }, Error::Service { kind, message }) => Error::Service {
                kind,
                message: format!(
                    "the table of {topic:?} can't be read: {message}. Queries read the log after `millstream topic alter {topic} --config lake.enable=false`"
                ),
            },
            (_, error) => error,
        }
    }
}

/// Returns the column of SQL for one of a foreign file. Its type holds every value exactly.
pub(super) fn sql_field(field: &Field) -> FieldRef {
    Arc::new(Field::new(field.name(), sql_type(field.data_type()), true))
}

fn sql_type(stored: &DataType) -> DataType {
    use DataType as T;
    let named = |name: &str, field: &Field| Field::new(name, sql_type(field.data_type()), true);
    match stored {
        T::Int8 | T::UInt8 => T::Int16,
        T::UInt16 => T::Int32,
        T::UInt32 => T::Int64,
        T::UInt64 => T::Decimal128(20, 0),
        T::Float16 => T::Float32,
        T::FixedSizeBinary(_) => T::Binary,
        T::Time32(_) => T::Time64(TimeUnit::Microsecond),
        T::Timestamp(unit, Some(_)) => T::Timestamp(*unit, Some(UTC.into())),
        T::Struct(members) => T::Struct(members.iter().map(|one| sql_field(one)).collect()),
        T::List(item) => T::List(Arc::new(named("item", item))),
        T::Map(entries, _) => match entries.data_type() {
            T::Struct(pair) if pair.len() == 2 => {
                let keys = named("keys", &pair[0]).with_nullable(false);
                let pair = T::Struct(vec![keys, named("values", &pair[1])].into());
                T::Map(Arc::new(Field::new("entries", pair, false)), false)
            }
            _ => stored.clone(),
        },
        _ => stored.clone(),
    }
}

/// Returns whether a cast keeps each value or fails.
fn is_convertible(stored: &DataType, wanted: &DataType) -> bool {
    use DataType as T;
    match (&sql_type(stored), wanted) {
        (T::Null, _) | (T::Float32, T::Float64) => true,
        (T::Decimal128(_, from), T::Decimal128(_, to)) => from <= to,
        (T::Timestamp(from, zone), T::Timestamp(to, wanted)) => from <= to && zone == wanted,
        (from, to) => from == to || (from.is_integer() && to.is_integer()),
    }
}
