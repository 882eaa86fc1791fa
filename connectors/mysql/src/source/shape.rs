//! MySQL's column types: their types in records, and Debezium's encodings of them. The catalog and
//! the binlog both lead to a [`Shape`], so that they describe a column in the same way.

use super::reader::Reader;
use super::table_map::Storage;
use millstream_connector_database::source::{Column, Comparison, Encoding, Type, Unfit, json};
use std::io::Write;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    Integer { bytes: usize, is_unsigned: bool },
    Float,
    Double,
    Decimal { precision: u8, scale: u8 },
    Bit { bits: u16 },
    Year,
    Date,
    Time,
    DateTime { digits: u8 },
    Timestamp { digits: u8 },
    Text,
    Binary,
    Enum,
    Set,
    Json,
    Geometry,
    Point,
    Uuid,
    Inet4,
    Inet6,
}

/// A row of `information_schema.COLUMNS`.
pub(super) struct Declaration<'a> {
    pub data_type: &'a str,
    pub column_type: &'a str,
    pub precision: u8,
    /// Digits after the point of a decimal or a time.
    pub scale: u8,
    pub has_charset: bool,
}

const UNSIGNED_64: Type = Type::Decimal {
    precision: 20,
    scale: 0,
};

impl Shape {
    pub fn declared(column: &Declaration<'_>) -> Self {
        let is_unsigned = column.column_type.contains(" unsigned");
        let integer = |bytes| Self::Integer { bytes, is_unsigned };
        let Declaration {
            precision, scale, ..
        } = *column;
        match column.data_type {
            "tinyint" => integer(1),
            "smallint" => integer(2),
            "mediumint" => integer(3),
            "int" => integer(4),
            "bigint" => integer(8),
            "float" => Self::Float,
            "double" => Self::Double,
            "decimal" => Self::Decimal { precision, scale },
            "bit" => Self::Bit {
                bits: precision.into(),
            },
            "year" => Self::Year,
            "date" => Self::Date,
            "time" => Self::Time,
            "datetime" => Self::DateTime { digits: scale },
            "timestamp" => Self::Timestamp { digits: scale },
            "enum" => Self::Enum,
            "set" => Self::Set,
            "json" => Self::Json,
            "point" => Self::Point,
            "geometry" | "linestring" | "polygon" | "multipoint" | "multilinestring"
            | "multipolygon" | "geometrycollection" | "geomcollection" => Self::Geometry,
            "uuid" => Self::Uuid,
            "inet4" => Self::Inet4,
            "inet6" => Self::Inet6,
            _ if column.has_charset => Self::Text,
            _ => Self::Binary,
        }
    }

    /// Returns the shape of a column in the binlog. `declared` is its last known shape in the
    /// catalog, which tells apart the types that are stored alike.
    pub fn logged(storage: Storage, flags: Flags, declared: Option<Self>) -> Self {
        let Flags {
            is_unsigned,
            is_binary,
        } = flags;
        match (storage, declared) {
            (Storage::Integer { bytes }, _) => Self::Integer { bytes, is_unsigned },
            (Storage::Float, _) => Self::Float,
            (Storage::Double, _) => Self::Double,
            (Storage::Decimal { precision, scale }, _) => Self::Decimal { precision, scale },
            (Storage::Bit { bits }, _) => Self::Bit { bits },
            (Storage::Year, _) => Self::Year,
            (Storage::Date, _) => Self::Date,
            (Storage::Time { .. }, _) => Self::Time,
            (Storage::DateTime { digits }, _) => Self::DateTime { digits },
            (Storage::Timestamp { digits }, _) => Self::Timestamp { digits },
            (Storage::Enum { .. }, _) => Self::Enum,
            (Storage::Set { .. }, _) => Self::Set,
            (Storage::Json { .. }, _) => Self::Json,
            (Storage::Geometry { .. }, Some(Self::Point)) => Self::Point,
            (Storage::Geometry { .. }, _) => Self::Geometry,
            _ if !is_binary => Self::Text,
            (Storage::Fixed { bytes: 16 }, Some(shape @ (Self::Uuid | Self::Inet6)))
            | (Storage::Fixed { bytes: 4 }, Some(shape @ Self::Inet4)) => shape,
            (Storage::Fixed { .. } | Storage::Variable { .. } | Storage::Compressed { .. }, _) => {
                Self::Binary
            }
        }
    }

    /// Describes a column of this shape. `column_type` is its type in the catalog, if it is known.
    pub fn column(self, name: &str, column_type: Option<&str>) -> Column {
        let (kind, general) = self.types();
        // Lengths matter to a sink, for example in a key. Display widths and labels do not.
        let native = column_type
            .and_then(|text| text.split(' ').next())
            .filter(|text| {
                matches!(self, Self::Text | Self::Binary) && !text.starts_with("vector")
            });
        Column {
            debezium: self.encoding(),
            comparison: match (self, &kind) {
                (_, Type::Numeric { .. }) => Some(Comparison::Number),
                (Self::Time, _) => Some(Comparison::Duration),
                (Self::Enum | Self::Set, _) => Some(Comparison::Label),
                (Self::Uuid, _) => Some(Comparison::UnorderedUuid),
                (Self::Inet4 | Self::Inet6, _) => Some(Comparison::Canonical),
                (Self::Json, _) => Some(Comparison::Opaque),
                _ => None,
            },
            ..Column::new(name, kind, native.map_or(general, str::to_owned))
        }
    }

    /// Returns the type in records, and an SQL type of both MySQL and MariaDB that holds the values.
    fn types(self) -> (Type, String) {
        let (kind, native) = match self {
            Self::Integer { bytes, is_unsigned } => return integer_types(bytes, is_unsigned),
            Self::Decimal { precision, scale } => {
                let kind = Type::decimal(precision.into(), scale.into());
                return (kind, format!("decimal({precision},{scale})"));
            }
            Self::DateTime { digits: precision } => {
                return (
                    Type::Timestamp { precision },
                    format!("datetime({precision})"),
                );
            }
            Self::Timestamp { digits: precision } => {
                return (
                    Type::TimestampTz { precision },
                    format!("timestamp({precision})"),
                );
            }
            Self::Bit { bits: 1 } => (Type::Boolean, "boolean"),
            Self::Bit { bits: 64 } => (UNSIGNED_64, "bigint unsigned"),
            Self::Bit { .. } => (Type::Int64, "bigint"),
            Self::Float => (Type::Float32, "float"),
            Self::Double => (Type::Float64, "double"),
            Self::Year => (Type::Int32, "int"),
            Self::Date => (Type::Date, "date"),
            Self::Time => (Type::Time { precision: 6 }, "time(6)"),
            Self::Text => (Type::Text, "longtext"),
            Self::Enum => (Type::Text, "varchar(255)"),
            Self::Set => (Type::Text, "text"),
            Self::Json => (Type::Json, "json"),
            Self::Binary | Self::Geometry | Self::Point => (Type::Bytes, "longblob"),
            Self::Uuid => (Type::Uuid, "char(36)"),
            Self::Inet4 | Self::Inet6 => (Type::Text, "varchar(45)"),
        };
        (kind, native.to_owned())
    }

    fn encoding(self) -> Option<&'static Encoding> {
        match self {
            Self::Integer {
                bytes: 8,
                is_unsigned: true,
            } => Some(&UNSIGNED),
            Self::Bit { bits: bits @ 2.. } => BITS.get(usize::from(bits - 1) / 8),
            Self::Json => Some(&JSON),
            Self::Geometry => Some(&GEOMETRY),
            Self::Point => Some(&POINT),
            _ => None,
        }
    }
}

/// Properties of a column in the binlog beside its storage.
#[derive(Debug, Clone, Copy)]
pub(super) struct Flags {
    pub is_unsigned: bool,
    pub is_binary: bool,
}

fn integer_types(bytes: usize, is_unsigned: bool) -> (Type, String) {
    let kind = match bytes + usize::from(is_unsigned) {
        ..=2 => Type::Int16,
        3..=4 => Type::Int32,
        5..=8 => Type::Int64,
        _ => UNSIGNED_64,
    };
    let name = match bytes {
        1 => "tinyint",
        2 => "smallint",
        3 => "mediumint",
        4 => "int",
        _ => "bigint",
    };
    let suffix = if is_unsigned { " unsigned" } else { "" };
    (kind, format!("{name}{suffix}"))
}

/// A JSON number, as in Debezium. Debezium turns values from 2^63 on into negative numbers, which
/// is not copied.
static UNSIGNED: Encoding = Encoding {
    name: "integer",
    json_type: "integer",
    write: |text, out| {
        out.extend_from_slice(text);
        Ok(())
    },
};

static BITS: [Encoding; 8] = [
    bits::<1>(),
    bits::<2>(),
    bits::<3>(),
    bits::<4>(),
    bits::<5>(),
    bits::<6>(),
    bits::<7>(),
    bits::<8>(),
];

static JSON: Encoding = Encoding {
    name: "io.debezium.data.Json",
    json_type: "string",
    write: compact_json,
};

static GEOMETRY: Encoding = Encoding {
    name: "io.debezium.data.geometry.Geometry",
    json_type: "object",
    write: |text, out| geometry(text, false, out),
};

static POINT: Encoding = Encoding {
    name: "io.debezium.data.geometry.Point",
    json_type: "object",
    write: |text, out| geometry(text, true, out),
};

const fn bits<const BYTES: usize>() -> Encoding {
    Encoding {
        name: "io.debezium.data.Bits",
        json_type: "string",
        write: |text, out| {
            let number = str::from_utf8(text)
                .ok()
                .and_then(|it| it.parse::<u64>().ok());
            json::base64(
                &number.ok_or(Unfit("a number"))?.to_le_bytes()[..BYTES],
                out,
            );
            Ok(())
        },
    }
}

/// MySQL stores a geometry as its SRID and its little-endian well-known binary form.
fn geometry(text: &[u8], is_point: bool, out: &mut Vec<u8>) -> Result<(), Unfit> {
    const FORM: Unfit = Unfit("a geometry");
    let bytes = json::unhex(text)?;
    let mut reader = Reader(&bytes);
    let srid = reader.little(4).map_err(|_| FORM)?;
    let wkb = reader.0;
    out.push(b'{');
    if is_point {
        reader.bytes(5).map_err(|_| FORM)?;
        for name in ["x", "y"] {
            let coordinate = f64::from_bits(reader.little(8).map_err(|_| FORM)?);
            _ = write!(out, "\"{name}\":{},", serde_json::Value::from(coordinate));
        }
    }
    out.extend_from_slice(b"\"wkb\":");
    json::base64(wkb, out);
    match srid {
        0 => out.extend_from_slice(b",\"srid\":null"),
        srid => _ = write!(out, ",\"srid\":{srid}"),
    }
    if !is_point {
        out.extend_from_slice(b",\"extensions\":null");
    }
    out.push(b'}');
    Ok(())
}

/// Writes a document as a string, without the spaces between its parts.
fn compact_json(text: &[u8], out: &mut Vec<u8>) -> Result<(), Unfit> {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut compact = text.to_vec();
    compact.retain(|byte| {
        is_in_string ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_in_string || *byte != b' '
    });
    json::string(&compact, out);
    Ok(())
}
