//! MySQL's names of column types.

use millstream_connect::changes::{ColumnType, type_arguments};

/// Longest `varchar` that a sink creates. All columns of a row share 65,535 bytes, four for each
/// character, unless they are `text`.
const VARCHAR_MAX: u32 = 1000;
/// Characters of all columns of an index: 3,072 bytes, less some for columns of fixed size.
const INDEX_CHARS_MAX: usize = 750;

pub(super) fn sql_type(kind: &ColumnType) -> String {
    let name = match kind {
        ColumnType::Boolean => "boolean",
        ColumnType::Integer(..=16) => "smallint",
        ColumnType::Integer(..=32) => "int",
        ColumnType::Integer(..=64) => "bigint",
        ColumnType::Float32 => "float",
        ColumnType::Float64 => "double",
        ColumnType::Decimal {
            precision: precision @ 1..=65,
            scale: scale @ ..=30,
        } if scale <= precision => {
            return format!("decimal({precision},{scale})");
        }
        ColumnType::Decimal { scale, .. } => return format!("decimal(65,{})", scale.min(&30)),
        ColumnType::Integer(_) | ColumnType::Numeric => "decimal(65,30)",
        ColumnType::Char(length @ ..=255) => return format!("char({length})"),
        ColumnType::Char(length @ ..=VARCHAR_MAX)
        | ColumnType::VarChar(length @ ..=VARCHAR_MAX) => {
            return format!("varchar({length})");
        }
        ColumnType::Char(_) | ColumnType::VarChar(_) | ColumnType::Text | ColumnType::Other => {
            "longtext"
        }
        ColumnType::Json | ColumnType::Array(_) => "json",
        ColumnType::Uuid => "char(36)",
        ColumnType::Bytes => "longblob",
        ColumnType::Date => "date",
        ColumnType::Time(digits) => return format!("time({})", digits.min(&6)),
        // `timestamp` has only the years 1970 to 2038.
        ColumnType::Timestamp(digits) | ColumnType::TimestampTz(digits) => {
            return format!("datetime({})", digits.min(&6));
        }
    };
    name.to_owned()
}

/// Replaces a type that is too long for an index.
pub(super) fn key_type(sql_type: String, key_columns: usize) -> String {
    let share = INDEX_CHARS_MAX / key_columns.max(1);
    let is_unbounded = sql_type.ends_with("text") || sql_type == "json";
    match column_type(&sql_type) {
        ColumnType::Bytes if sql_type.ends_with("blob") => format!("varbinary({})", share * 4),
        ColumnType::VarChar(length) if length as usize > share.max(255) => {
            format!("varchar({share})")
        }
        _ if is_unbounded => format!("varchar({share})"),
        _ => sql_type,
    }
}

/// Parses a `COLUMN_TYPE` of `information_schema`.
pub(super) fn column_type(sql: &str) -> ColumnType {
    let (length, scale) = type_arguments(sql);
    let digits = length.unwrap_or(0);
    let integer = |bits: u32| ColumnType::Integer(bits + u32::from(sql.contains("unsigned")));
    match sql.split(['(', ' ']).next().unwrap_or_default() {
        "boolean" | "tinyint" => integer(8),
        "smallint" | "year" => integer(16),
        "mediumint" => integer(24),
        "int" => integer(32),
        "bigint" => integer(64),
        "bit" => integer(digits + 1),
        "float" => ColumnType::Float32,
        "double" => ColumnType::Float64,
        "decimal" => ColumnType::Decimal {
            precision: digits,
            scale: scale.unwrap_or(0),
        },
        "char" => ColumnType::Char(digits),
        "varchar" => ColumnType::VarChar(digits),
        "tinytext" => ColumnType::VarChar(255),
        "text" => ColumnType::VarChar(65_535),
        "mediumtext" => ColumnType::VarChar(16_777_215),
        "longtext" => ColumnType::Text,
        "json" => ColumnType::Json,
        "uuid" => ColumnType::Uuid,
        "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => {
            ColumnType::Bytes
        }
        "date" => ColumnType::Date,
        "time" => ColumnType::Time(digits),
        "datetime" => ColumnType::Timestamp(digits),
        "timestamp" => ColumnType::TimestampTz(digits),
        _ => ColumnType::Other,
    }
}
