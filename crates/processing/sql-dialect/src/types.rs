//! The types of SQL.
//!
//! A [`Type`] decides what an expression means. Its *layout* is the Arrow type that holds its
//! values. Each type has one canonical layout, and can have others: a captured `integer` arrives in
//! 64 bits, and a `numeric` without a precision as text. The scale of a `numeric` is part of its
//! layout. A field's *marks* are the metadata that tell its type where the layout does not.

mod written;

pub(crate) use written::{Modifier, Written};

use arrow::datatypes::{DataType, Field, FieldRef, Fields, IntervalUnit, TimeUnit};
use millstream_schema::layout::{KEY, VALUE};
use millstream_schema::{ColumnType, Comparison, FREE_NUMERIC, JSON_TEXT, UTC, keyword};
use std::fmt;
use std::sync::Arc;

/// Mark with the name of the column `_key` or `_value`, on a copy that has another name.
pub(crate) const RECORD_MARK: &str = "millstream.record";
/// Value of the mark [`JSON_TEXT`] for the type `json`. Any other value means `jsonb`.
const JSON_MARK: &str = "json";
pub(crate) const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);
/// Layout of the difference of two times, and of the length of an interval.
pub(crate) const DURATION: DataType = DataType::Duration(TimeUnit::Microsecond);

/// The type of an expression or a column.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Type {
    /// A quoted literal, `NULL` or a parameter, before its use has given it a type.
    Unknown,
    Boolean,
    SmallInt,
    Integer,
    BigInt,
    Numeric,
    Real,
    Double,
    Text,
    /// The text of `_key`. It shows bytes, but not in the form that a cast of a text reads.
    RecordKey,
    /// The text of `_value`, which is often JSON.
    RecordValue,
    Bytea,
    Date,
    Time,
    Timestamp,
    TimestampTz,
    Interval,
    Json,
    Jsonb,
    Uuid,
    /// A type of a source database of which we know only the texts, and how they compare.
    Captured(Comparison),
    Array(Box<Self>),
    Struct(Fields),
    /// A map, with the field of its entries.
    Map(FieldRef),
}

/// Types between which a common type can exist: `pg_type.typcategory`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Category {
    Boolean,
    Number,
    String,
    Time,
    Interval,
    Array,
    Other,
    Pseudo,
}

/// The names of each type that a statement can write. The first is that of `pg_typeof`.
static NAMES: [(Type, &[&str]); 17] = [
    (Type::Boolean, &["boolean", "bool"]),
    (Type::SmallInt, &["smallint", "int2", "tinyint"]),
    (Type::Integer, &["integer", "int4", "int"]),
    (Type::BigInt, &["bigint", "int8"]),
    (Type::Numeric, &["numeric", "decimal", "dec"]),
    (Type::Real, &["real", "float4"]),
    (
        Type::Double,
        &["double precision", "float8", "float", "double"],
    ),
    (
        Type::Text,
        &[
            "text",
            "string",
            "varchar",
            "character varying",
            "char varying",
        ],
    ),
    (Type::Bytea, &["bytea"]),
    (Type::Date, &["date"]),
    (Type::Time, &["time without time zone", "time"]),
    (
        Type::Timestamp,
        &["timestamp without time zone", "timestamp"],
    ),
    (
        Type::TimestampTz,
        &["timestamp with time zone", "timestamptz"],
    ),
    (Type::Interval, &["interval"]),
    (Type::Json, &["json"]),
    (Type::Jsonb, &["jsonb"]),
    (Type::Uuid, &["uuid"]),
];

/// The names of the types that only columns have.
static COLUMN_NAMES: [(Type, &str); 9] = [
    (Type::RecordKey, KEY),
    (Type::RecordValue, VALUE),
    (Type::Captured(Comparison::Padded), "character"),
    (Type::Captured(Comparison::Caseless), "citext"),
    (Type::Captured(Comparison::Label), "enum"),
    (Type::Captured(Comparison::UnorderedUuid), "mariadb_uuid"),
    (Type::Captured(Comparison::Duration), "mysql_time"),
    (Type::Captured(Comparison::Canonical), "unordered"),
    (Type::Captured(Comparison::Opaque), "opaque"),
];

impl Type {
    /// Returns the type of a column, from its layout and its marks.
    #[must_use]
    pub fn of(field: &Field) -> Self {
        let declared = ColumnType::of(field);
        Self::of_marked(field, field.data_type(), &declared, Comparison::of(field))
    }

    /// Returns the type whose values have this layout if they have no marks.
    pub(crate) fn of_layout(layout: &DataType) -> Self {
        Self::of(&Field::new("", layout.clone(), true))
    }

    /// Finds a type by a name that a statement can write.
    pub(crate) fn written(name: &str) -> Option<Self> {
        let found = NAMES.iter().find(|(_, names)| names.contains(&name));
        found.map(|(kind, _)| kind.clone())
    }

    /// Finds a type by its name in `signatures.txt`.
    pub(crate) fn listed(name: &str) -> Option<Self> {
        if let Some(element) = name.strip_suffix("[]") {
            return Self::listed(element).map(Self::array);
        }
        let of_column = COLUMN_NAMES.iter().find(|(_, other)| *other == name);
        of_column.map_or_else(|| Self::written(name), |(kind, _)| Some(kind.clone()))
    }

    /// Returns the name in a signature, which tells `_key` and `_value` from other texts.
    pub(crate) fn listed_name(&self) -> String {
        let of_column = COLUMN_NAMES.iter().find(|(kind, _)| kind == self);
        of_column.map_or_else(|| self.to_string(), |(_, name)| (*name).to_owned())
    }

    pub(crate) fn array(self) -> Self {
        Self::Array(Box::new(self))
    }

    pub(crate) fn element(&self) -> Option<&Self> {
        match self {
            Self::Array(element) => Some(element),
            _ => None,
        }
    }

    /// Returns the type of the innermost elements of an array, or else this type.
    pub(crate) fn innermost(&self) -> &Self {
        self.element().map_or(self, Self::innermost)
    }

    /// Returns the canonical layout. That of `numeric` is the one without a known scale.
    pub(crate) fn layout(&self) -> DataType {
        match self {
            Self::Boolean => DataType::Boolean,
            Self::SmallInt => DataType::Int16,
            Self::Integer => DataType::Int32,
            Self::BigInt => DataType::Int64,
            Self::Numeric => FREE_NUMERIC,
            Self::Real => DataType::Float32,
            Self::Double => DataType::Float64,
            Self::Bytea => DataType::Binary,
            Self::Date => DataType::Date32,
            Self::Time => DataType::Time64(TimeUnit::Microsecond),
            Self::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, None),
            Self::TimestampTz => DataType::Timestamp(TimeUnit::Microsecond, Some(UTC.into())),
            Self::Interval => INTERVAL,
            Self::Array(element) => DataType::new_list(element.layout(), true),
            Self::Struct(members) => DataType::Struct(members.clone()),
            Self::Map(entries) => DataType::Map(entries.clone(), false),
            Self::Unknown | Self::Text | Self::RecordKey | Self::RecordValue => DataType::Utf8,
            Self::Json | Self::Jsonb | Self::Uuid | Self::Captured(_) => DataType::Utf8,
        }
    }

    /// Returns a field in `layout` with the marks from which [`Self::of`] finds this type.
    pub(crate) fn field(&self, name: &str, layout: &DataType) -> Field {
        let mut field = Field::new(name, self.with_item_marks(layout), true);
        let kind = self.innermost();
        if matches!(self, Self::Json | Self::Jsonb) {
            let mark = if *self == Self::Json {
                JSON_MARK
            } else {
                "true"
            };
            (field.metadata_mut()).insert(JSON_TEXT.to_owned(), mark.to_owned());
        }
        let comparison = kind.comparison();
        if let Some(comparison) = comparison.filter(|_| Comparison::applies_to(layout)) {
            let name = comparison.name().to_owned();
            (field.metadata_mut()).insert(Comparison::KEYWORD.to_owned(), name);
        }
        let declared = match kind {
            Self::SmallInt => ColumnType::Integer(16),
            Self::Integer => ColumnType::Integer(32),
            Self::Numeric => ColumnType::Numeric,
            Self::Time => ColumnType::Time(6),
            Self::Uuid => ColumnType::Uuid,
            _ => return field,
        };
        if self.element().is_some() {
            ColumnType::Array(Box::new(declared)).mark(field)
        } else {
            declared.mark(field)
        }
    }

    pub(crate) const fn category(&self) -> Category {
        match self {
            Self::Boolean => Category::Boolean,
            Self::SmallInt | Self::Integer | Self::BigInt => Category::Number,
            Self::Numeric | Self::Real | Self::Double => Category::Number,
            Self::Text | Self::RecordKey | Self::RecordValue => Category::String,
            Self::Captured(Comparison::Padded | Comparison::Caseless) => Category::String,
            Self::Date | Self::Time | Self::Timestamp | Self::TimestampTz => Category::Time,
            Self::Interval => Category::Interval,
            Self::Array(_) => Category::Array,
            Self::Unknown => Category::Pseudo,
            Self::Bytea | Self::Json | Self::Jsonb | Self::Uuid => Category::Other,
            Self::Captured(_) | Self::Struct(_) | Self::Map(_) => Category::Other,
        }
    }

    /// Returns whether an overload with this type wins over others of its category.
    pub(crate) const fn is_preferred(&self) -> bool {
        matches!(
            self,
            Self::Boolean | Self::Double | Self::Text | Self::TimestampTz | Self::Interval
        )
    }

    pub(crate) const fn is_integer(&self) -> bool {
        matches!(self, Self::SmallInt | Self::Integer | Self::BigInt)
    }

    pub(crate) const fn is_text(&self) -> bool {
        matches!(self, Self::Text | Self::RecordKey | Self::RecordValue)
    }

    pub(crate) const fn is_json(&self) -> bool {
        matches!(self, Self::Json | Self::Jsonb)
    }

    /// Returns whether this is a struct, a map or an array of those, which clients get as `jsonb`.
    pub(crate) fn is_document(&self) -> bool {
        matches!(self.innermost(), Self::Struct(_) | Self::Map(_))
    }

    /// Returns the way in which this type compares if its layout is text.
    const fn comparison(&self) -> Option<Comparison> {
        Some(match self {
            Self::Numeric => Comparison::Number,
            Self::Time => Comparison::Time,
            Self::Interval => Comparison::Interval,
            Self::Uuid => Comparison::Uuid,
            Self::Captured(comparison) => *comparison,
            _ => return None,
        })
    }

    /// Marks the JSON items of an array. The marks of other items are on the array's own field.
    fn with_item_marks(&self, layout: &DataType) -> DataType {
        let (Self::Array(element), DataType::List(item)) = (self, layout) else {
            return layout.clone();
        };
        let mut marked = element.field(item.name(), item.data_type());
        marked.metadata_mut().retain(|key, _| key == JSON_TEXT);
        DataType::List(Arc::new(marked))
    }

    fn of_marked(
        field: &Field,
        layout: &DataType,
        declared: &ColumnType,
        comparison: Option<Comparison>,
    ) -> Self {
        use DataType as T;
        match layout {
            T::Null => Self::Unknown,
            T::Boolean => Self::Boolean,
            integer if integer.is_integer() => match declared {
                ColumnType::Integer(..=16) => Self::SmallInt,
                ColumnType::Integer(..=32) => Self::Integer,
                _ => Self::BigInt,
            },
            T::Float16 | T::Float32 => Self::Real,
            T::Float64 => Self::Double,
            decimal if decimal.is_decimal() => Self::Numeric,
            bytes if bytes.is_binary() => Self::Bytea,
            T::Date32 | T::Date64 => Self::Date,
            T::Time32(_) | T::Time64(_) => Self::Time,
            T::Timestamp(_, None) => Self::Timestamp,
            T::Timestamp(_, Some(_)) => Self::TimestampTz,
            T::Duration(_) | T::Interval(_) => Self::Interval,
            T::Dictionary(_, values) => Self::of_marked(field, values, declared, comparison),
            T::List(item) | T::LargeList(item) | T::FixedSizeList(item, _) => {
                let declared = match declared {
                    ColumnType::Array(declared) => declared.as_ref().clone(),
                    _ => ColumnType::of(item),
                };
                Self::of_marked(item, item.data_type(), &declared, comparison).array()
            }
            T::Struct(members) => Self::Struct(members.clone()),
            T::Map(entries, _) => Self::Map(entries.clone()),
            _ => Self::of_text(field, declared, comparison),
        }
    }

    fn of_text(field: &Field, declared: &ColumnType, comparison: Option<Comparison>) -> Self {
        let marks = field.metadata();
        let record = marks.get(RECORD_MARK).unwrap_or(field.name());
        match (declared, comparison) {
            _ if marks.get(JSON_TEXT).is_some_and(|mark| mark == JSON_MARK) => Self::Json,
            (ColumnType::Json, _) => Self::Jsonb,
            (_, Some(Comparison::Number)) => Self::Numeric,
            (_, Some(Comparison::Time)) => Self::Time,
            (_, Some(Comparison::Interval)) => Self::Interval,
            // Without that mark, a UUID has the spelling of its producer, and is a text.
            (_, Some(Comparison::Uuid)) => Self::Uuid,
            (_, Some(other)) => Self::Captured(other),
            _ if record == KEY => Self::RecordKey,
            _ if record == VALUE => Self::RecordValue,
            _ => Self::Text,
        }
    }
}

impl fmt::Display for Type {
    /// Writes the name that `pg_typeof` returns.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("unknown"),
            Self::RecordKey | Self::RecordValue => f.write_str("text"),
            Self::Array(_) => write!(f, "{}[]", self.innermost()),
            Self::Struct(_) => f.write_str("record"),
            Self::Map(_) => f.write_str("map"),
            Self::Captured(_) => f.write_str(&self.listed_name()),
            _ => {
                let found = NAMES.iter().find(|(kind, _)| kind == self);
                f.write_str(found.map_or("", |(_, names)| names[0]))
            }
        }
    }
}

/// Returns whether a column has values in Debezium's encoding, also in its members.
#[must_use]
pub fn is_encoded(field: &Field) -> bool {
    match field.data_type() {
        DataType::Struct(members) => members.iter().any(|member| is_encoded(member)),
        _ => field.metadata().contains_key(keyword::ENCODING),
    }
}

/// Returns a result column with the type that the schema of its topic declares. That type has no
/// length or precision of a captured column, which a database can raise while a query runs.
#[must_use]
pub fn typed_column(field: &Field) -> Field {
    let (declared, is_array) = match ColumnType::of(field) {
        ColumnType::Array(item) => (*item, true),
        other => (other, false),
    };
    let declared = match declared {
        ColumnType::VarChar(_) => ColumnType::Text,
        ColumnType::Time(_) => ColumnType::Time(6),
        _ if !Comparison::applies_to(field.data_type()) => ColumnType::Text,
        ColumnType::Text if Comparison::of(field) == Some(Comparison::Number) => {
            ColumnType::Numeric
        }
        other => other,
    };
    let mut field = field.clone();
    field.metadata_mut().remove(RECORD_MARK);
    match field.data_type() {
        DataType::UInt64 => field.with_data_type(DataType::Int64),
        _ if is_array => ColumnType::Array(Box::new(declared)).mark(field),
        _ => declared.mark(field),
    }
}
