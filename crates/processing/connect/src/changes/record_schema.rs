//! Fields of keys and values, from JSON Schema, Avro, Protobuf, and Kafka Connect's schemas.

use super::encoding::Encoding;
use super::inference::{FIELDS_MAX, NAME_BYTES_MAX};
use super::members::{for_each_member, is_json};
use super::reader::Part;
use super::{ColumnType, KEY, type_arguments};
use millstream_schema::{
    Error, FieldShape, JsonForm, Registered, Schema, SchemaLookup, SchemaType, Shape, TableSchema,
};
use serde_json::Value;
use std::collections::HashMap;

/// Members of Debezium's envelope.
const ENVELOPE: [&str; 4] = ["before", "after", "source", "op"];

/// Words that may follow the name of a type. Others could smuggle SQL into a statement.
const TYPE_WORDS: [&str; 15] = [
    "varying",
    "precision",
    "with",
    "without",
    "time",
    "zone",
    "unsigned",
    "zerofill",
    "year",
    "month",
    "day",
    "hour",
    "minute",
    "second",
    "to",
];

/// A field of a key or value.
#[derive(Debug, Clone)]
pub struct Field {
    pub name: String,
    pub kind: ColumnType,
    /// Type of the column that the field was read from.
    pub native: Option<Native>,
    pub(super) encoding: Encoding,
    /// Set if the schema of a key allows null.
    pub is_nullable: bool,
    /// Cleared for a column that the source has dropped, and while all values are null.
    pub needs_column: bool,
    /// Set for a column that the source has captured, and excludes now.
    pub is_excluded: bool,
}

/// An SQL type of one kind of database.
#[derive(Debug, Clone)]
pub struct Native {
    /// `postgres` or `mysql`.
    pub database: String,
    /// The type, which is safe to put into a statement.
    pub sql: String,
}

impl Field {
    pub(super) fn new(name: &str, kind: ColumnType, encoding: Encoding) -> Self {
        Self {
            name: name.to_owned(),
            kind,
            native: None,
            encoding,
            is_nullable: false,
            needs_column: true,
            is_excluded: false,
        }
    }
}

/// Fields of the keys or of the rows of a topic. The default has none, and is inferred.
#[derive(Default)]
pub struct RecordSchema {
    pub fields: Vec<Field>,
    /// Cleared if the fields were inferred from records.
    pub is_declared: bool,
    /// Cleared if a declared schema describes a single value.
    pub(super) is_object: bool,
    /// Set if the fields are those of the rows in Debezium's envelope.
    pub(super) is_envelope: bool,
    /// Set for Avro and Protobuf.
    pub(super) binary: Option<JsonForm>,
    by_name: HashMap<String, usize>,
}

impl RecordSchema {
    pub(super) fn of(
        registered: &Registered,
        registry: &dyn SchemaLookup,
        single_field: &str,
    ) -> Result<Self, Error> {
        let table = TableSchema::of(registered, registry)?;
        let root: Value = serde_json::from_str(&registered.text).unwrap_or_default();
        let is_avro = registered.schema_type == SchemaType::Avro;
        let child = |parent, name: &str| match is_avro {
            true => avro_field(parent, name),
            false => &Value::get(parent, "properties").unwrap_or(&Value::Null)[name],
        };
        let named = |name: &str| table.fields().iter().find(|field| field.name == name);
        let (shapes, row) = match named("before").map(|before| &before.shape) {
            Some(Shape::Struct(row)) if ENVELOPE.iter().all(|name| named(name).is_some()) => {
                (row.as_slice(), Some(without_null(child(&root, "before"))))
            }
            _ => (table.fields(), None),
        };
        let mut schema = Self {
            is_declared: true,
            is_object: table.is_record(),
            is_envelope: row.is_some(),
            ..Self::default()
        };
        let database = root["millstream.database"].as_str();
        for shape in shapes {
            let mut field = match schema.is_object {
                true => declared(shape, child(row.unwrap_or(&root), &shape.name), is_avro),
                false => declared(shape, &root, is_avro),
            };
            if let Some(native) = &mut field.native {
                database
                    .unwrap_or_default()
                    .clone_into(&mut native.database);
            }
            if !schema.is_object {
                single_field.clone_into(&mut field.name);
                field.is_nullable = false;
            }
            schema.push(field);
        }
        if registered.schema_type != SchemaType::Json {
            schema.binary = Some(JsonForm::new(Schema::of(registered, registry)?)?);
        }
        Ok(schema)
    }

    /// Reads a schema in the form of Kafka Connect's JSON converter.
    pub(super) fn of_connect(text: &[u8], single_field: &str) -> Option<Self> {
        let root: Value = serde_json::from_slice(text).ok()?;
        let fields = |of: &'_ Value| of["fields"].as_array().cloned().unwrap_or_default();
        let mut all = fields(&root);
        let named = |name: &str| all.iter().find(|field| field["field"] == name);
        let mut schema = Self {
            is_declared: true,
            is_object: root["type"].as_str()? == "struct",
            is_envelope: ENVELOPE.iter().all(|name| named(name).is_some()),
            ..Self::default()
        };
        if schema.is_envelope {
            all = fields(named("after")?);
        } else if !schema.is_object {
            all = vec![root];
        }
        for field in &all {
            let (kind, encoding) = connect_type(field)?;
            schema.push(Field {
                is_nullable: field["optional"] == true && schema.is_object,
                ..Field::new(
                    field["field"].as_str().unwrap_or(single_field),
                    kind,
                    encoding,
                )
            });
        }
        Some(schema)
    }

    /// Adds a field and returns its index.
    pub(super) fn push(&mut self, field: Field) -> usize {
        self.by_name
            .insert(self.lookup_name(&field.name), self.fields.len());
        self.fields.push(field);
        self.fields.len() - 1
    }

    /// Returns the index of a field. Producers keep their order, so `hint` is tried first.
    pub(super) fn position(&self, name: &str, hint: usize) -> Option<usize> {
        match self.fields.get(hint) {
            Some(field) if field.name == name => Some(hint),
            _ => self.by_name.get(&self.lookup_name(name)).copied(),
        }
    }

    /// Returns whether one of our database sources has registered the schema.
    pub fn is_of_source(&self) -> bool {
        self.fields.iter().any(|field| field.native.is_some())
    }

    /// Returns the names of the columns that the source has captured, and excludes now.
    pub fn excluded(&self) -> Vec<String> {
        let fields = self.fields.iter().filter(|field| field.is_excluded);
        fields.map(|field| field.name.clone()).collect()
    }

    /// Sets the JSON text of each field that the part has. Returns whether it has other fields.
    pub(super) fn read<'a>(
        &self,
        part: &'a Part<'a>,
        texts: &mut [Option<&'a [u8]>],
    ) -> Result<bool, String> {
        if part.is_plain || (self.is_declared && !self.is_object) {
            let at = self.position(KEY, 0).unwrap_or(0);
            if part.is_plain {
                texts[at] = Some(part.row());
            } else if is_json(part.row()) {
                texts[at] = Some(part.row().trim_ascii());
            } else {
                return Err("the JSON is malformed".to_owned());
            }
            return Ok(false);
        }
        let mut has_others = false;
        let mut hint = 0;
        let find = |name: &str| {
            let at = self.position(name, hint);
            hint = at.map_or(hint, |at| at + 1);
            has_others |= at.is_none();
            match at {
                None if !self.is_declared => Err(format!(
                    "one of its fields, such as {name:.80?}, cannot become a column: expected at most {FIELDS_MAX} fields, with printable names of 1 to {NAME_BYTES_MAX} bytes"
                )),
                at => Ok(at),
            }
        };
        for_each_member(part.row(), find, |at, text| match at? {
            Some(at) if texts[at].replace(text).is_some() => {
                Err(format!("it has the field {:?} twice", self.fields[at].name))
            }
            _ => Ok(()),
        })?;
        Ok(has_others)
    }

    fn lookup_name(&self, name: &str) -> String {
        match self.is_declared {
            true => name.to_owned(),
            false => name.to_lowercase(),
        }
    }
}

/// Returns the field for a column of a registered schema. `node` is its place in the schema's text.
fn declared(shape: &FieldShape, node: &Value, is_avro: bool) -> Field {
    let (kind, encoding) = annotated_type(node)
        .unwrap_or_else(|| shape_type(&shape.shape, without_null(node), is_avro));
    let sql = node["millstream.native"]
        .as_str()
        .filter(|sql| is_type_name(sql));
    Field {
        native: sql.map(|sql| Native {
            database: String::new(),
            sql: sql.to_owned(),
        }),
        is_nullable: if is_avro {
            node.is_array()
        } else {
            shape.nullable
        },
        needs_column: node["deprecated"] != true || node.get("millstream.type").is_none(),
        is_excluded: node["millstream.excluded"] == true,
        ..Field::new(&shape.name, kind, encoding)
    }
}

/// Returns the type that one of our sources has noted in a JSON Schema.
fn annotated_type(node: &Value) -> Option<(ColumnType, Encoding)> {
    let native = node["millstream.native"].as_str().unwrap_or_default();
    let (length, native_scale) = type_arguments(native);
    // MySQL omits a precision of 0, but then no value has digits to lose.
    let precision = length.unwrap_or(6);
    let name = native.split('(').next().unwrap_or_default();
    let kind = match (node["millstream.type"].as_str()?, length) {
        ("boolean", _) => ColumnType::Boolean,
        ("int16", _) => ColumnType::Integer(16),
        ("int32", _) => ColumnType::Integer(32),
        ("int64", _) => ColumnType::Integer(64),
        ("float32", _) => ColumnType::Float32,
        ("float64", _) => ColumnType::Float64,
        ("decimal", _) => ColumnType::Decimal {
            precision: number(&node["millstream.decimal"][0])
                .or(length)
                .unwrap_or(38),
            scale: number(&node["millstream.decimal"][1])
                .or_else(|| number(&node["millstream.scale"]))?,
        },
        ("numeric", Some(precision)) if !native.contains('-') => ColumnType::Decimal {
            precision,
            scale: native_scale.unwrap_or(0),
        },
        ("numeric", _) => ColumnType::Numeric,
        ("text", Some(length)) if matches!(name, "character" | "char") => ColumnType::Char(length),
        ("text", Some(length)) if matches!(name, "character varying" | "varchar") => {
            ColumnType::VarChar(length)
        }
        ("json", _) => ColumnType::Json,
        ("uuid", _) => ColumnType::Uuid,
        ("bytes", _) => ColumnType::Bytes,
        ("date", _) => ColumnType::Date,
        ("time", _) => ColumnType::Time(precision),
        ("timestamp", _) => ColumnType::Timestamp(precision),
        ("timestamptz", _) => ColumnType::TimestampTz(precision),
        ("array", _) => {
            let (item, encoding) = annotated_type(&node["items"])?;
            return Some((ColumnType::Array(Box::new(item)), encoding));
        }
        _ => ColumnType::Text,
    };
    let scale = number(&node["millstream.scale"]).unwrap_or(0);
    let encoding = match node["millstream.encoding"].as_str() {
        Some("io.debezium.data.Bits") => Encoding::Bits { length },
        Some("boolean") if kind == ColumnType::Text => Encoding::Bit,
        name => match name.and_then(|name| named_type(name, scale)) {
            Some((_, encoding)) => encoding,
            None if kind == ColumnType::Bytes => Encoding::Base64,
            None => Encoding::Plain,
        },
    };
    Some((kind, encoding))
}

fn shape_type(shape: &Shape, node: &Value, is_avro: bool) -> (ColumnType, Encoding) {
    let named = node["connect.name"]
        .as_str()
        .filter(|name| name.starts_with("io.debezium."));
    if let Some((kind, encoding)) = named.and_then(|name| named_type(name, 0)) {
        // Avro's JSON has no base64, so the encodings that contain bytes are left as they are.
        if !matches!(shape, Shape::Binary | Shape::Struct(_)) {
            return (kind, encoding);
        }
    }
    // The units of Arrow, from seconds to nanoseconds, are three digits apart.
    let digits = |unit| 3 * unit;
    let avro_or_text = |encoding| if is_avro { encoding } else { Encoding::Plain };
    match shape {
        Shape::Boolean => (ColumnType::Boolean, Encoding::Plain),
        Shape::Int32 => (ColumnType::Integer(32), Encoding::Plain),
        Shape::Int64 => (ColumnType::Integer(64), Encoding::Plain),
        Shape::Float32 => (ColumnType::Float32, Encoding::Plain),
        Shape::Float64 => (ColumnType::Float64, Encoding::Plain),
        Shape::Text if node["logicalType"] == "uuid" => (ColumnType::Uuid, Encoding::Plain),
        Shape::Text => (ColumnType::Text, Encoding::Plain),
        Shape::Binary if node["logicalType"] == "decimal" => (ColumnType::Numeric, Encoding::Plain),
        Shape::Binary if is_avro => (ColumnType::Bytes, Encoding::Latin1),
        Shape::Binary => (ColumnType::Bytes, Encoding::Base64),
        Shape::Date => (ColumnType::Date, avro_or_text(Encoding::Days)),
        Shape::Time(unit) => {
            let digits = digits(*unit as u32);
            (
                ColumnType::Time(digits.min(6)),
                avro_or_text(Encoding::Time { digits }),
            )
        }
        Shape::Timestamp(unit, is_utc) => {
            let digits = digits(*unit as u32);
            let kind = match is_utc {
                true => ColumnType::TimestampTz(digits.min(6)),
                false => ColumnType::Timestamp(digits.min(6)),
            };
            (kind, avro_or_text(Encoding::Timestamp { digits }))
        }
        Shape::Decimal(precision, scale) => {
            let precision = u32::from(*precision);
            let scale = u32::try_from(*scale).unwrap_or(0);
            (ColumnType::Decimal { precision, scale }, Encoding::Plain)
        }
        Shape::List(item) => array_of(shape_type(item, without_null(&node["items"]), is_avro)),
        Shape::Json | Shape::Struct(_) | Shape::Map(_) => (ColumnType::Json, Encoding::Document),
    }
}

fn connect_type(node: &Value) -> Option<(ColumnType, Encoding)> {
    let parameter = |name: &str| node["parameters"][name].as_str()?.parse().ok();
    let scale = parameter("scale").unwrap_or(0);
    let named = node["name"]
        .as_str()
        .and_then(|name| named_type(name, scale));
    Some(match (named, parameter("connect.decimal.precision")) {
        (Some((_, encoding)), Some(precision)) => {
            (ColumnType::Decimal { precision, scale }, encoding)
        }
        (Some(named), None) => named,
        (None, _) => match node["type"].as_str()? {
            "boolean" => (ColumnType::Boolean, Encoding::Plain),
            "int8" | "int16" => (ColumnType::Integer(16), Encoding::Plain),
            "int32" => (ColumnType::Integer(32), Encoding::Plain),
            "int64" => (ColumnType::Integer(64), Encoding::Plain),
            "float" => (ColumnType::Float32, Encoding::Plain),
            "double" => (ColumnType::Float64, Encoding::Plain),
            "string" => (ColumnType::Text, Encoding::Plain),
            "bytes" => (ColumnType::Bytes, Encoding::Base64),
            "array" => array_of(connect_type(&node["items"])?),
            "struct" | "map" => (ColumnType::Json, Encoding::Document),
            _ => return None,
        },
    })
}

/// Returns the meaning of a logical type of Debezium or Kafka Connect.
fn named_type(name: &str, scale: u32) -> Option<(ColumnType, Encoding)> {
    let time = |digits: u32| (ColumnType::Time(digits.min(6)), Encoding::Time { digits });
    let timestamp = |digits: u32| {
        (
            ColumnType::Timestamp(digits.min(6)),
            Encoding::Timestamp { digits },
        )
    };
    let name = name
        .strip_prefix("io.debezium.")
        .or_else(|| name.strip_prefix("org.apache.kafka.connect."))?;
    Some(match name.rsplit('.').next()? {
        "Decimal" => (ColumnType::Numeric, Encoding::Decimal { scale }),
        "VariableScaleDecimal" => (ColumnType::Numeric, Encoding::VariableDecimal),
        "Date" => (ColumnType::Date, Encoding::Days),
        "Time" => time(3),
        "MicroTime" => time(6),
        "NanoTime" => time(9),
        "Timestamp" => timestamp(3),
        "MicroTimestamp" => timestamp(6),
        "NanoTimestamp" => timestamp(9),
        "ZonedTimestamp" => (ColumnType::TimestampTz(6), Encoding::Plain),
        "MicroDuration" => (ColumnType::Text, Encoding::Duration),
        "Json" => (ColumnType::Json, Encoding::Plain),
        "Uuid" => (ColumnType::Uuid, Encoding::Plain),
        "Bits" => (ColumnType::Bytes, Encoding::Bits { length: None }),
        "Point" | "Geometry" => (ColumnType::Bytes, Encoding::Geometry),
        _ => return None,
    })
}

/// Returns an array of scalars as such, and any other as JSON.
fn array_of((item, encoding): (ColumnType, Encoding)) -> (ColumnType, Encoding) {
    match item {
        ColumnType::Json | ColumnType::Array(_) => (ColumnType::Json, Encoding::Document),
        item => (ColumnType::Array(Box::new(item)), encoding),
    }
}

fn avro_field<'a>(record: &'a Value, name: &str) -> &'a Value {
    let fields = record["fields"].as_array().into_iter().flatten();
    let mut named = fields.filter(|field| field["name"] == name);
    named.next().map_or(&Value::Null, |field| &field["type"])
}

/// Returns the branch of an Avro union that is not null, and any other type as it is.
fn without_null(node: &Value) -> &Value {
    let mut branches = node.as_array().into_iter().flatten();
    branches.find(|branch| **branch != "null").unwrap_or(node)
}

fn number(value: &Value) -> Option<u32> {
    value.as_u64()?.try_into().ok()
}

/// Returns whether a text is a type such as `timestamp(3) with time zone[]`, and nothing else.
fn is_type_name(sql: &str) -> bool {
    let sql = sql.trim_end_matches("[]");
    let (name, rest) = sql.split_once('(').unwrap_or((sql, ")"));
    let Some((arguments, suffix)) = rest.split_once(')') else {
        return false;
    };
    let mut words = name
        .split(' ')
        .chain(suffix.split(' ').filter(|word| !word.is_empty()));
    let is_identifier = |word: &str| {
        !word.is_empty()
            && word
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    words.next().is_some_and(is_identifier)
        && words.all(|word| TYPE_WORDS.contains(&word))
        && arguments
            .bytes()
            .all(|byte| b"0123456789,- ".contains(&byte))
        && !arguments.contains("--")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_native_type_cannot_carry_other_sql() {
        for sql in [
            "int",
            "numeric(10,-2)",
            "timestamp(3) with time zone[]",
            "int(10) unsigned",
        ] {
            assert!(is_type_name(sql), "{sql}");
        }
        for sql in [
            "",
            "int; DROP TABLE t",
            "int, DROP x",
            "int REFERENCES t",
            "int(1), x int(1)",
        ] {
            assert!(!is_type_name(sql), "{sql}");
        }
    }
}
