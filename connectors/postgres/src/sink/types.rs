//! PostgreSQL's names of column types.

use millstream_connect::changes::{ColumnType, type_arguments};

/// Largest precision that a `numeric` column can declare.
const PRECISION_MAX: u32 = 1000;

pub(super) fn sql_type(kind: &ColumnType) -> String {
    // Six digits are the default.
    let digits = |digits: &u32| {
        if *digits < 6 {
            format!("({digits})")
        } else {
            String::new()
        }
    };
    let name = match kind {
        ColumnType::Boolean => "boolean",
        ColumnType::Integer(..=16) => "smallint",
        ColumnType::Integer(..=32) => "integer",
        ColumnType::Integer(..=64) => "bigint",
        ColumnType::Float32 => "real",
        ColumnType::Float64 => "double precision",
        ColumnType::Decimal {
            precision: precision @ 1..=PRECISION_MAX,
            scale,
        } => {
            return format!("numeric({precision},{scale})");
        }
        ColumnType::Integer(_) | ColumnType::Decimal { .. } | ColumnType::Numeric => "numeric",
        ColumnType::Char(length @ 1..) => return format!("character({length})"),
        ColumnType::VarChar(length @ 1..) => return format!("character varying({length})"),
        ColumnType::Char(_) | ColumnType::VarChar(_) | ColumnType::Text | ColumnType::Other => {
            "text"
        }
        ColumnType::Json => "jsonb",
        ColumnType::Uuid => "uuid",
        ColumnType::Bytes => "bytea",
        ColumnType::Date => "date",
        ColumnType::Time(precision) => return format!("time{}", digits(precision)),
        ColumnType::Timestamp(precision) => return format!("timestamp{}", digits(precision)),
        ColumnType::TimestampTz(precision) => {
            return format!("timestamp{} with time zone", digits(precision));
        }
        ColumnType::Array(item) => return format!("{}[]", sql_type(item)),
    };
    name.to_owned()
}

/// Parses the text of `format_type`.
pub(super) fn column_type(sql: &str) -> ColumnType {
    if let Some(item) = sql.strip_suffix("[]") {
        return ColumnType::Array(Box::new(column_type(item)));
    }
    let (length, scale) = type_arguments(sql);
    let digits = length.unwrap_or(6);
    let has_zone = sql.ends_with("with time zone");
    let name = sql.split('(').next().unwrap_or_default();
    match (name.split(" with").next().unwrap_or_default(), length) {
        ("boolean", _) => ColumnType::Boolean,
        ("smallint", _) => ColumnType::Integer(16),
        ("integer", _) => ColumnType::Integer(32),
        ("bigint", _) => ColumnType::Integer(64),
        ("real", _) => ColumnType::Float32,
        ("double precision", _) => ColumnType::Float64,
        ("numeric", Some(precision)) => ColumnType::Decimal {
            precision,
            scale: scale.unwrap_or(0),
        },
        ("numeric", None) => ColumnType::Numeric,
        ("character", Some(length)) => ColumnType::Char(length),
        ("character varying", Some(length)) => ColumnType::VarChar(length),
        ("character varying" | "text", _) => ColumnType::Text,
        ("json" | "jsonb", _) => ColumnType::Json,
        ("uuid", _) => ColumnType::Uuid,
        ("bytea", _) => ColumnType::Bytes,
        ("date", _) => ColumnType::Date,
        ("time", _) if !has_zone => ColumnType::Time(digits),
        ("timestamp", _) if has_zone => ColumnType::TimestampTz(digits),
        ("timestamp", _) => ColumnType::Timestamp(digits),
        _ => ColumnType::Other,
    }
}
