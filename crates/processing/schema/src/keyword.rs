//! Reads and writes `millstream.type`, the keyword with which a schema names a [`ColumnType`] that
//! its format lacks. It is a member of a JSON Schema's property, of an Avro field, and of the
//! metadata of an Arrow field. Other tools ignore it.

use crate::{ColumnType, Shape, decimal, type_arguments};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

pub(crate) const TYPE: &str = "millstream.type";
/// Keyword with the name of Debezium's encoding, for a value that lacks the JSON form of `row`.
pub const ENCODING: &str = "millstream.encoding";
/// Keyword with the type of a column in the database that it was captured from.
pub const NATIVE: &str = "millstream.native";
/// Keyword with the scale of an encoded decimal.
pub const SCALE: &str = "millstream.scale";
/// Keyword of a stream's or view's schema whose structs come from an inferred schema.
pub const SAMPLED: &str = "millstream.sampled";
/// Keyword of a view's schema with the Arrow types of columns or their items, which its readers
/// restore. A logical type does not determine them: a time is text if a database has printed it.
const LAYOUTS: &str = "millstream.types";

/// Names of the types without arguments; stored: never rename.
static NAMES: [(ColumnType, &str); 15] = [
    (ColumnType::Boolean, "boolean"),
    (ColumnType::Integer(16), "int16"),
    (ColumnType::Integer(32), "int32"),
    (ColumnType::Integer(64), "int64"),
    (ColumnType::Float32, "float32"),
    (ColumnType::Float64, "float64"),
    (ColumnType::Numeric, "numeric"),
    (ColumnType::Text, "text"),
    (ColumnType::Json, "json"),
    (ColumnType::Uuid, "uuid"),
    (ColumnType::Bytes, "bytes"),
    (ColumnType::Date, "date"),
    (ColumnType::Time(6), "time"),
    (ColumnType::Timestamp(6), "timestamp"),
    (ColumnType::TimestampTz(6), "timestamptz"),
];

impl fmt::Display for ColumnType {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (NAMES.iter().find(|(kind, _)| kind == self), self) {
            (Some((_, name)), _) => out.write_str(name),
            (_, Self::Integer(bits)) => write!(out, "int{bits}"),
            (_, Self::Decimal { precision, scale }) => write!(out, "decimal({precision},{scale})"),
            (_, Self::Char(length)) => write!(out, "char({length})"),
            (_, Self::VarChar(length)) => write!(out, "varchar({length})"),
            (_, Self::Time(digits)) => write!(out, "time({digits})"),
            (_, Self::Timestamp(digits)) => write!(out, "timestamp({digits})"),
            (_, Self::TimestampTz(digits)) => write!(out, "timestamptz({digits})"),
            (_, Self::Array(item)) => write!(out, "{item}[]"),
            _ => out.write_str("other"),
        }
    }
}

impl ColumnType {
    /// Parses a name as `Display` writes it, such as `decimal(10,2)` or `uuid[]`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if let Some(item) = text.strip_suffix("[]").filter(|item| !item.ends_with(']')) {
            return Some(Self::Array(Box::new(Self::parse(item)?)));
        }
        let named = NAMES.iter().find(|(_, name)| *name == text);
        let named = named.map(|(kind, _)| kind.clone());
        named.or_else(|| with_arguments(text.strip_suffix(')')?.split('(').next()?, text))
    }
}

/// Returns the type that a property of a JSON Schema names. A database source leaves lengths and
/// precisions to the native type.
#[must_use]
pub fn read(property: &Value) -> Option<ColumnType> {
    let Some(name) = property[TYPE].as_str().filter(|name| *name != "array") else {
        return match read(property.get("items")?)? {
            ColumnType::Array(_) => None,
            item => Some(ColumnType::Array(Box::new(item))),
        };
    };
    let native = property[NATIVE].as_str().unwrap_or_default();
    let number = |value: &Value| u32::try_from(value.as_u64()?).ok();
    let digits = |at: usize| number(&property[decimal::KEYWORD][at]);
    let refined = match (name, native.split('(').next()?) {
        ("decimal", _) => Some(ColumnType::Decimal {
            precision: digits(0).or(type_arguments(native).0).unwrap_or(38),
            scale: digits(1).or_else(|| number(&property[SCALE]))?,
        }),
        ("numeric", _) if !native.contains('-') => with_arguments("decimal", native),
        ("text", "character" | "char") => with_arguments("char", native),
        ("text", "character varying" | "varchar") => with_arguments("varchar", native),
        // MySQL omits a precision of 0, but then no value has digits to lose.
        _ => with_arguments(name, native),
    };
    refined.or_else(|| ColumnType::parse(name))
}

/// Returns the JSON Schema of the values of a type in the forms of `row`, without null.
#[must_use]
pub fn property(kind: &ColumnType) -> Value {
    if let ColumnType::Array(item) = kind {
        return json!({TYPE: "array", "type": ["array"], "items": or_null(property(item))});
    }
    let mut schema = json!({TYPE: kind.to_string(), "type": ["string"]});
    match kind.shape() {
        Shape::Boolean => schema["type"] = json!(["boolean"]),
        Shape::Int64 => schema["type"] = json!(["integer"]),
        Shape::Float32 | Shape::Float64 => schema["type"] = json!(["number", "string"]),
        Shape::Decimal(precision, scale) => {
            schema = json!({TYPE: "decimal", "type": ["number"]});
            schema[decimal::KEYWORD] = json!([precision, scale]);
        }
        Shape::Binary => schema["contentEncoding"] = json!("base64"),
        Shape::Date => schema["format"] = json!("date"),
        Shape::Timestamp(_, false) => schema["format"] = json!("date-time-local"),
        Shape::Timestamp(_, true) => schema["format"] = json!("date-time"),
        _ => {}
    }
    schema
}

/// Lets a JSON Schema also allow null.
#[must_use]
pub fn or_null(mut schema: Value) -> Value {
    match schema.get_mut("type") {
        Some(Value::Array(names)) => names.push(json!("null")),
        Some(name) => *name = json!([name.clone(), "null"]),
        None => {}
    }
    schema
}

/// Returns a field without its type and encoding in its metadata, at any depth.
#[must_use]
pub fn unmarked(field: &FieldRef) -> FieldRef {
    let mut plain = field
        .as_ref()
        .clone()
        .with_data_type(match field.data_type() {
            DataType::Struct(members) => DataType::Struct(members.iter().map(unmarked).collect()),
            DataType::List(item) => DataType::List(unmarked(item)),
            DataType::Map(entries, is_sorted) => DataType::Map(unmarked(entries), *is_sorted),
            other => other.clone(),
        });
    plain.metadata_mut().remove(TYPE);
    plain.metadata_mut().remove(ENCODING);
    Arc::new(plain)
}

/// Adds [`SAMPLED`] to the text of a schema.
#[must_use]
pub fn sampled(text: &str) -> String {
    text.replacen('{', &format!("{{{SAMPLED:?}:true,"), 1)
}

/// Adds the Arrow types of a view's `columns` to the text of their JSON Schema or Avro schema.
#[must_use]
pub fn with_layouts(text: &str, columns: &Schema) -> String {
    let entry = |field: &FieldRef| {
        Some((
            field.name().clone(),
            Value::from(lost_type(field.data_type())?.to_string()),
        ))
    };
    let types: Map<String, Value> = columns.fields().iter().filter_map(entry).collect();
    match text.strip_suffix('}').filter(|_| !types.is_empty()) {
        Some(members) => format!("{members},{LAYOUTS:?}:{}}}", Value::Object(types)),
        None => text.to_owned(),
    }
}

/// Returns the columns that a view's schema decodes to, with the types that its text names.
#[must_use]
pub fn view_columns(text: &str, decoded: SchemaRef) -> SchemaRef {
    if !text.contains(LAYOUTS) {
        return decoded;
    }
    let root: Value = serde_json::from_str(text).unwrap_or_default();
    let field = |field: &FieldRef| {
        let name = root[LAYOUTS][field.name()].as_str();
        match name.and_then(|name| name.parse().ok()) {
            Some(element) => with_element(field, element),
            None => field.as_ref().clone(),
        }
    };
    Arc::new(Schema::new(
        decoded.fields().iter().map(field).collect::<Vec<_>>(),
    ))
}

/// Returns the stored and the declared type of each column in the text of a view's schema.
#[must_use]
pub fn view_types(text: &str) -> BTreeMap<String, [Value; 2]> {
    let root: Value = serde_json::from_str(text).unwrap_or_default();
    let json = root["properties"].as_object().into_iter().flatten();
    let avro = root["fields"].as_array().into_iter().flatten();
    json.map(|(name, column)| (name.as_str(), column))
        .chain(avro.filter_map(|column| Some((column["name"].as_str()?, column))))
        .map(|(name, column)| {
            (
                name.to_owned(),
                [column.clone(), root[LAYOUTS][name].clone()],
            )
        })
        .collect()
}

fn lost_type(data_type: &DataType) -> Option<&DataType> {
    use DataType as T;
    match data_type {
        T::List(item) => lost_type(item.data_type()),
        T::Int8
        | T::Int16
        | T::Int32
        | T::Float32
        | T::Binary
        | T::Time32(_)
        | T::Time64(_)
        | T::Timestamp(_, None)
        | T::Duration(_)
        | T::Interval(_) => Some(data_type),
        _ => None,
    }
}

fn with_element(field: &Field, element: DataType) -> Field {
    field.clone().with_data_type(match field.data_type() {
        DataType::List(item) => DataType::List(Arc::new(with_element(item, element))),
        _ => element,
    })
}

/// Returns the type `name` with the arguments that are in the parentheses of `sql`.
fn with_arguments(name: &str, sql: &str) -> Option<ColumnType> {
    let (first, scale) = type_arguments(sql);
    let scale = scale.unwrap_or(0);
    Some(match (name, first?) {
        ("decimal", precision) => ColumnType::Decimal { precision, scale },
        ("char", length) => ColumnType::Char(length),
        ("varchar", length) => ColumnType::VarChar(length),
        ("time", digits) => ColumnType::Time(digits),
        ("timestamp", digits) => ColumnType::Timestamp(digits),
        ("timestamptz", digits) => ColumnType::TimestampTz(digits),
        _ => return None,
    })
}
