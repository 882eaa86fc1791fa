//! Decimals for the numbers that a topic has as text, because they can have more than 38 digits.
//!
//! Other engines would compare them as text. A column that a table already has as text stays so,
//! because a new column would be null in its earlier rows.
//!
//! A column begins with [`SCALE`] digits after the point. For a value that does not fit, an upsert
//! table is written again with [`WIDE_SCALE`], and then with text.

use arrow::array::{Array, ArrayRef, AsArray, Decimal128Array, ListArray, RecordBatch};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use arrow::error::ArrowError;
use millstream_connect::changes::fixed_point;
use millstream_schema::ColumnType;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Metadata key of a decimal field whose values the topic has as text.
pub(crate) const FROM_TEXT: &str = "millstream.from_text";
const PRECISION: u8 = 38;
/// With 18 digits, DuckDB overflows at 1234.5 squared.
const SCALE: u8 = 9;
/// Most quotients of PostgreSQL have no more digits after the point.
pub(crate) const WIDE_SCALE: u8 = 20;

/// Digits after the point by column, or `None` for text. Other columns have [`SCALE`].
pub(crate) type Scales = BTreeMap<String, Option<u8>>;

/// Converts numbers to decimals.
#[derive(Default)]
pub struct Decimals {
    /// The columns that have got null for a value, each with its next wider type. Such rows must
    /// not be committed.
    pub(crate) unfit: Scales,
}

impl Decimals {
    /// Returns the columns of a topic with decimals.
    #[must_use]
    pub fn schema(topic: &Schema) -> SchemaRef {
        Self::schema_with(topic, &Scales::new())
    }

    pub(crate) fn schema_with(topic: &Schema, scales: &Scales) -> SchemaRef {
        let fields = topic.fields().iter().map(|it| {
            match scales.get(it.name()).copied().unwrap_or(Some(SCALE)) {
                Some(scale) if has_numbers(it) => decimal(it, scale),
                _ => it.clone(),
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
            let scale = stored.field_with_name(field.name()).map_or(SCALE, scale_of);
            *field = decimal(field, scale);
            *column = match (column.as_list_opt::<i32>(), field.data_type()) {
                (Some(list), DataType::List(item)) => {
                    let items = self.values(field.name(), list.values(), scale)?;
                    Arc::new(ListArray::try_new(
                        item.clone(),
                        list.offsets().clone(),
                        items,
                        list.nulls().cloned(),
                    )?)
                }
                _ => self.values(field.name(), column, scale)?,
            };
        }
        RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)
    }

    fn values(&mut self, name: &str, texts: &ArrayRef, scale: u8) -> Result<ArrayRef, ArrowError> {
        let all = texts.as_string::<i32>().iter();
        let values = Decimal128Array::from_iter(all.map(|text| unscaled(text?, scale.into())));
        if values.null_count() > texts.null_count() {
            let wider = (scale < WIDE_SCALE).then_some(WIDE_SCALE);
            self.unfit.insert(name.to_owned(), wider);
        }
        let values = values.with_precision_and_scale(PRECISION, scale.cast_signed())?;
        Ok(Arc::new(values))
    }
}

/// Returns `None` unless a decimal with this scale holds the number exactly.
fn unscaled(text: &str, scale: usize) -> Option<i128> {
    let (plain, is_rounded) = fixed_point(text, scale)?;
    let (whole, fraction) = plain.split_once('.').unwrap_or((&plain, ""));
    let value: i128 = format!("{whole}{fraction:0<scale$}").parse().ok()?;
    (!is_rounded && value.unsigned_abs() < 10_u128.pow(PRECISION.into())).then_some(value)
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

fn scale_of(stored: &Field) -> u8 {
    match stored.data_type() {
        DataType::List(item) => scale_of(item),
        DataType::Decimal128(_, scale) => scale.unsigned_abs(),
        _ => SCALE,
    }
}

fn decimal(field: &Field, scale: u8) -> FieldRef {
    let data_type = match field.data_type() {
        DataType::List(item) => DataType::List(decimal(item, scale)),
        _ => DataType::Decimal128(PRECISION, scale.cast_signed()),
    };
    let mut field = Field::new(field.name(), data_type, true);
    field
        .metadata_mut()
        .insert(FROM_TEXT.to_owned(), String::new());
    Arc::new(field)
}
