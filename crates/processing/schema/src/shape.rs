//! Layouts in Arrow that all types of schemas are converted to.

use crate::{ColumnType, Comparison, keyword};
use arrow::datatypes::{DataType, Field, FieldRef, Fields, TimeUnit};
use std::collections::HashMap;
use std::sync::Arc;

/// Metadata key of columns that contain JSON text, which must not be quoted when it is written as
/// JSON.
pub const JSON_TEXT: &str = "millstream.json";

/// Time zone of timestamp columns. Every Arrow implementation supports an offset, even without a
/// time zone database.
pub const UTC: &str = "+00:00";

/// Layout of a column. All columns are nullable, because a tombstone is a row with only nulls.
#[derive(Debug, Clone, PartialEq)]
pub enum Shape {
    Boolean,
    /// Avro's int.
    Int32,
    Int64,
    /// Avro's float, or a database's `real`.
    Float32,
    Float64,
    Text,
    /// JSON text, for values without a single type.
    Json,
    Binary,
    Date,
    /// Time of day.
    Time(TimeUnit),
    /// Timestamp in UTC if true, otherwise in an unknown time zone.
    Timestamp(TimeUnit, bool),
    /// Decimal number with precision and scale.
    Decimal(u8, i8),
    Struct(Vec<FieldShape>),
    List(Box<Self>),
    /// Map with string keys.
    Map(Box<Self>),
}

#[derive(Debug, Clone, PartialEq)]
pub struct FieldShape {
    pub name: String,
    pub shape: Shape,
    pub kind: ColumnType,
    /// The field must be present in each value.
    pub required: bool,
    /// The value can be null even if the field is required.
    pub nullable: bool,
    pub comparison: Option<Comparison>,
    /// Set if Debezium's encoding hides the logical type: a decimal is base64, a date a number.
    pub is_encoded: bool,
}

impl FieldShape {
    /// Creates an optional field with the logical type that its layout implies.
    #[must_use]
    pub fn new(name: &str, shape: Shape) -> Self {
        Self {
            name: name.to_owned(),
            kind: ColumnType::of(&arrow_field(name, &shape)),
            shape,
            required: false,
            nullable: true,
            comparison: None,
            is_encoded: false,
        }
    }

    /// Sets the type that a schema declares, unless it contradicts the layout.
    pub(crate) fn with_kind(self, declared: Option<ColumnType>) -> Self {
        match declared.filter(|kind| kind.refines(&self.kind)) {
            Some(kind) => Self { kind, ..self },
            None => self,
        }
    }

    /// Returns the Arrow field.
    #[must_use]
    pub fn arrow(&self) -> FieldRef {
        let mut field = arrow_field(&self.name, &self.shape);
        if let Some(comparison) = self.comparison {
            let metadata = Arc::make_mut(&mut field).metadata_mut();
            metadata.insert(Comparison::KEYWORD.to_owned(), comparison.name().to_owned());
        }
        if self.is_encoded {
            let metadata = Arc::make_mut(&mut field).metadata_mut();
            metadata.insert(keyword::ENCODING.to_owned(), String::new());
        }
        Arc::new(self.kind.mark(Arc::unwrap_or_clone(field)))
    }
}

fn arrow_field(name: &str, shape: &Shape) -> FieldRef {
    let field = Field::new(name, shape.arrow(), true);
    Arc::new(match shape {
        Shape::Json => {
            field.with_metadata(HashMap::from([(JSON_TEXT.to_owned(), "true".to_owned())]))
        }
        _ => field,
    })
}

impl Shape {
    /// Returns the columns of a whole value, and whether it is an object with fields.
    pub(crate) fn into_fields(self) -> (Vec<FieldShape>, bool) {
        if let Self::Struct(fields) = self {
            return (fields, true);
        }
        let mut only = FieldShape::new("", self);
        only.required = true;
        (vec![only], false)
    }

    /// Returns the Arrow type.
    #[must_use]
    pub fn arrow(&self) -> DataType {
        match self {
            Self::Boolean => DataType::Boolean,
            Self::Int32 => DataType::Int32,
            Self::Int64 => DataType::Int64,
            Self::Float32 => DataType::Float32,
            Self::Float64 => DataType::Float64,
            Self::Text | Self::Json => DataType::Utf8,
            Self::Binary => DataType::Binary,
            Self::Date => DataType::Date32,
            Self::Time(TimeUnit::Millisecond) => DataType::Time32(TimeUnit::Millisecond),
            Self::Time(unit) => DataType::Time64(*unit),
            Self::Timestamp(unit, utc) => DataType::Timestamp(*unit, utc.then(|| UTC.into())),
            Self::Decimal(precision, scale) => DataType::Decimal128(*precision, *scale),
            Self::Struct(fields) => {
                DataType::Struct(fields.iter().map(FieldShape::arrow).collect())
            }
            Self::List(item) => DataType::List(arrow_field("item", item)),
            Self::Map(value) => DataType::Map(map_entries(value), false),
        }
    }

    /// Returns the name of the type for error messages.
    #[must_use]
    pub const fn type_name(&self) -> &'static str {
        match self {
            Self::Boolean => "true or false",
            Self::Int32 | Self::Int64 => "an integer",
            Self::Float32 | Self::Float64 => "a number",
            Self::Text => "a string",
            Self::Json => "a value",
            Self::Binary => "bytes",
            Self::Date => "a date like 2013-01-31",
            Self::Time(_) => "a time of day",
            Self::Timestamp(..) => "a date and time like 2013-01-31T10:00:00Z",
            Self::Decimal(..) => "a decimal",
            Self::Struct(_) | Self::Map(_) => "an object",
            Self::List(_) => "an array",
        }
    }
}

/// Returns the entry field of a map column. Keys are never null.
pub(crate) fn map_entries(value: &Shape) -> FieldRef {
    let fields = Fields::from(vec![
        Arc::new(Field::new("keys", DataType::Utf8, false)),
        arrow_field("values", value),
    ]);
    Arc::new(Field::new("entries", DataType::Struct(fields), false))
}
