//! Decimals for the numbers that a topic has as text, because they can have more than 38 digits.
//!
//! Other engines would compare them as text. A column that a table already has as text stays so,
//! because a new column would be null in its earlier rows.

use arrow::array::{Array, ArrayRef, AsArray, Decimal128Array, ListArray, RecordBatch};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use arrow::error::ArrowError;
use millstream_connect::changes::fixed_point;
use millstream_schema::ColumnType;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Metadata key of a decimal field whose values the topic has as text.
pub(crate) const FROM_TEXT: &str = "millstream.from_text";
const PRECISION: u8 = 38;
/// With 18 digits, DuckDB overflows at 1234.5 squared.
const SCALE: usize = 9;

/// The losses of a conversion to decimals.
#[derive(Default)]
pub struct Decimals {
    /// Columns with rounded values.
    pub rounded: BTreeSet<String>,
    /// Values that have become null, by row and column.
    pub unfit: BTreeMap<(usize, String), String>,
}

impl Decimals {
    /// Returns the columns of a topic with decimals.
    #[must_use]
    pub fn schema(topic: &Schema) -> SchemaRef {
        let fields = topic.fields().iter().map(|it| {
            if has_numbers(it) {
                decimal(it)
            } else {
                it.clone()
            }
        });
        Arc::new(Schema::new(Vec::from_iter(fields)))
    }

    /// Returns the columns whose numbers a table with the schema `stored` has as text. Those in
    /// structs and maps are never converted.
    #[must_use]
    pub fn kept_as_text(topic: &Schema, stored: &Schema) -> Vec<String> {
        let is_kept = |it: &&FieldRef| {
            if has_numbers(it) {
                stored.field_with_name(it.name()).is_ok_and(is_text)
            } else {
                has_nested_numbers(it)
            }
        };
        topic
            .fields()
            .iter()
            .filter(is_kept)
            .map(|it| it.name().clone())
            .collect()
    }

    /// Converts the rows of a topic for a table with the schema `stored`.
    ///
    /// # Errors
    /// Arrow refuses the result.
    pub fn convert(
        &mut self,
        rows: &RecordBatch,
        stored: &Schema,
    ) -> Result<RecordBatch, ArrowError> {
        let kept = Self::kept_as_text(&rows.schema(), stored);
        let mut fields = rows.schema().fields().to_vec();
        let mut columns = rows.columns().to_vec();
        for (field, column) in fields.iter_mut().zip(&mut columns) {
            if !has_numbers(field) || kept.contains(field.name()) {
                continue;
            }
            *field = decimal(field);
            *column = match (column.as_list_opt::<i32>(), field.data_type()) {
                (Some(list), DataType::List(item)) => {
                    let row =
                        |at: usize| list.offsets()[1..].partition_point(|end| *end as usize <= at);
                    let items = self.values(field.name(), list.values(), row)?;
                    Arc::new(ListArray::try_new(
                        item.clone(),
                        list.offsets().clone(),
                        items,
                        list.nulls().cloned(),
                    )?)
                }
                _ => self.values(field.name(), column, |at| at)?,
            };
        }
        RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)
    }

    fn values(
        &mut self,
        name: &str,
        texts: &ArrayRef,
        row: impl Fn(usize) -> usize,
    ) -> Result<ArrayRef, ArrowError> {
        let values = texts
            .as_string::<i32>()
            .iter()
            .enumerate()
            .map(|(at, text)| {
                let Some((value, is_rounded)) = unscaled(text?) else {
                    self.unfit
                        .insert((row(at), name.to_owned()), format!("{:.80}", text?));
                    return None;
                };
                self.rounded.extend(is_rounded.then(|| name.to_owned()));
                Some(value)
            });
        let values = Decimal128Array::from_iter(values);
        Ok(Arc::new(
            values.with_precision_and_scale(PRECISION, SCALE as i8)?,
        ))
    }
}

fn unscaled(text: &str) -> Option<(i128, bool)> {
    let (plain, is_rounded) = fixed_point(text, SCALE)?;
    let (whole, fraction) = plain.split_once('.').unwrap_or((&plain, ""));
    let value: i128 = format!("{whole}{fraction:0<SCALE$}").parse().ok()?;
    (value.unsigned_abs() < 10_u128.pow(PRECISION.into())).then_some((value, is_rounded))
}

fn is_text(field: &Field) -> bool {
    match field.data_type() {
        DataType::List(item) => *item.data_type() == DataType::Utf8,
        other => *other == DataType::Utf8,
    }
}

fn has_numbers(field: &Field) -> bool {
    match ColumnType::of(field) {
        ColumnType::Array(item) => item.is_number() && is_text(field),
        kind => kind.is_number() && is_text(field),
    }
}

fn has_nested_numbers(field: &Field) -> bool {
    match field.data_type() {
        DataType::Struct(members) => members.iter().any(|it| has_nested_numbers(it)),
        DataType::List(item) | DataType::Map(item, _) => {
            has_numbers(field) || has_nested_numbers(item)
        }
        _ => has_numbers(field),
    }
}

fn decimal(field: &Field) -> FieldRef {
    let data_type = match field.data_type() {
        DataType::List(item) => DataType::List(decimal(item)),
        _ => DataType::Decimal128(PRECISION, SCALE as i8),
    };
    let mut field = Field::new(field.name(), data_type, true);
    field
        .metadata_mut()
        .insert(FROM_TEXT.to_owned(), String::new());
    Arc::new(field)
}
