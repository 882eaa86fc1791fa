//! Finds the columns of a query in a file, and converts them to the types of SQL.

use crate::Error;
use crate::both::files::DataFile;
use crate::both::files::footers::Footer;
use arrow::array::{Array, ArrayRef, AsArray, StringArray, make_array};
use arrow::compute::{CastOptions, cast, cast_with_options};
use arrow::datatypes::{DataType, Field, FieldRef, SchemaRef};
use arrow::error::ArrowError;
use millstream_lake::{field_id, foreign_fields, is_present, read_column, sources};
use millstream_schema::{JSON_TEXT, folder_columns};
use serde::de::IgnoredAny;
use std::sync::Arc;

/// Owner of the files of a scan.
#[derive(Debug, Clone)]
pub(crate) enum Origin {
    /// A topic's table with its present schema. Columns match by their field ids.
    Table { topic: String, stored: SchemaRef },
    /// The URL of `read_parquet`. Columns match by their names.
    Url(String),
}

/// Index of a column in a file, and its field in the table.
pub(crate) type Source = (usize, FieldRef);

impl Origin {
    /// Returns the columns of a file that have the values of `column`: none if they are all null
    /// or in the name of a folder, and several if its type has changed.
    pub(crate) fn find(
        &self,
        column: &Field,
        file: &DataFile,
        footer: &Footer,
    ) -> Result<Vec<Source>, Error> {
        let schema = footer.schema();
        if let Self::Table { stored, .. } = self {
            let found = sources(stored.fields(), column).filter_map(|source| {
                let mut fields = schema.fields().iter();
                let index = fields.position(|field| field_id(field) == field_id(source))?;
                Some((index, source.clone()))
            });
            return Ok(found.collect());
        }
        let wanted = column.data_type();
        let logical = || foreign_fields(schema.fields(), footer.metadata().file_metadata());
        let found = match schema.column_with_name(column.name()) {
            Some((index, field))
                if field.data_type() == wanted
                    || is_convertible(logical()[index].data_type(), wanted) =>
            {
                return Ok(vec![(index, schema.fields()[index].clone())]);
            }
            Some((_, field)) => format!("has the type {}", field.data_type()),
            None if folder_value(file, column.name()).is_ok() => return Ok(Vec::new()),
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
    pub(crate) fn convert<'a>(
        &self,
        found: impl IntoIterator<Item = (&'a FieldRef, &'a ArrayRef)>,
        column: &Field,
        file: &DataFile,
        rows: usize,
    ) -> Result<ArrayRef, ArrowError> {
        if let Self::Table { .. } = self {
            return read_column(found, column, rows);
        }
        if let Some((_, values)) = found.into_iter().next() {
            return converted(values, column);
        }
        let value = folder_value(file, column.name()).unwrap_or_default();
        converted(&StringArray::from(vec![value.as_deref(); rows]), column)
    }

    /// Returns whether the bounds of the only source of `column` are its own.
    pub(crate) fn keeps_bounds(&self, source: &Field, column: &Field) -> bool {
        matches!(self, Self::Url(_)) || is_present(source, column)
    }

    /// Adds the table and the way around it to the error of a read.
    pub(crate) fn explain(&self, error: Error) -> Error {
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

/// Returns the column of folders such as `year=2026`. It is text, unless all files have an integer or
/// a date in its usual spelling.
pub(crate) fn folder_field(name: &str, files: &[DataFile]) -> Field {
    let texts = StringArray::from_iter(files.iter().flat_map(|file| folder_value(file, name)));
    let keeps = |kind: &DataType| {
        let back = cast(&texts, kind).and_then(|values| cast(&values, &DataType::Utf8));
        back.is_ok_and(|back| *back.as_string::<i32>() == texts)
    };
    let kind = [DataType::Int64, DataType::Date32].into_iter().find(keeps);
    Field::new(name, kind.unwrap_or(DataType::Utf8), true)
}

/// Fails if no folder of the file has this column.
fn folder_value(file: &DataFile, name: &str) -> Result<Option<String>, ()> {
    let mut columns = folder_columns(&file.name).into_iter();
    Ok(columns.find(|column| column.0 == name).ok_or(())?.1)
}

/// Converts the values of a foreign file to their logical type.
fn converted(values: &dyn Array, column: &Field) -> Result<ArrayRef, ArrowError> {
    use DataType as T;
    let refused = |why| Err(ArrowError::CastError(format!("{:?} {why}", column.name())));
    let is_invalid = |text: &str| serde_json::from_str::<IgnoredAny>(text).is_err();
    let children = match (values.data_type(), column.data_type()) {
        (T::Struct(_), T::Struct(members)) => &members[..],
        (T::List(_), T::List(child)) | (T::Map(..), T::Map(child, _)) => {
            std::slice::from_ref(child)
        }
        (T::FixedSizeBinary(16), T::Utf8) => {
            let text =
                |bytes: Option<&[u8]>| Some(uuid::Uuid::from_slice(bytes?).ok()?.to_string());
            let texts = values.as_fixed_size_binary().iter().map(text);
            return Ok(Arc::new(StringArray::from_iter(texts)));
        }
        (T::Interval(_), _) => {
            return refused("is an interval, whose months only object-store-source can read");
        }
        (T::Utf8, _)
            if column.metadata().contains_key(JSON_TEXT)
                && values.as_string::<i32>().iter().flatten().any(is_invalid) =>
        {
            return refused("has text that is not JSON");
        }
        (_, wanted) => {
            let options = CastOptions {
                safe: false,
                ..CastOptions::default()
            };
            return cast_with_options(values, wanted, &options);
        }
    };
    let data = values.to_data();
    let mut all = Vec::new();
    for (values, child) in data.child_data().iter().zip(children) {
        all.push(converted(&make_array(values.clone()), child)?.to_data());
    }
    let builder = data.into_builder().data_type(column.data_type().clone());
    Ok(make_array(builder.child_data(all).build()?))
}

/// Returns whether a cast keeps each value or fails.
fn is_convertible(stored: &DataType, wanted: &DataType) -> bool {
    use DataType as T;
    match (stored, wanted) {
        (T::Null, _) | (T::Float32, T::Float64) => true,
        (T::Decimal128(_, from), T::Decimal128(_, to)) => from <= to,
        (T::Timestamp(from, zone), T::Timestamp(to, wanted)) => from <= to && zone == wanted,
        (from, to) => from == to || (from.is_integer() && to.is_integer()),
    }
}
