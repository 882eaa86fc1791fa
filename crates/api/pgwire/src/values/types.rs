//! PostgreSQL's types, and the type that a client sees for each column.

use arrow::datatypes::{DataType, Field};
use millstream_schema::FREE_NUMERIC;
use millstream_sql_dialect::Type as SqlType;
use postgres_types::Type;

pub(crate) struct Definition {
    pub(crate) scalar: Type,
    pub(crate) array: Type,
    /// Name in SQL, as `format_type` returns it.
    pub(crate) sql: &'static str,
    /// Size in bytes, or -1 if it varies.
    size: i16,
    /// `pg_type.typcategory`.
    pub(crate) category: &'static str,
}

const fn define(
    scalar: Type,
    array: Type,
    sql: &'static str,
    size: i16,
    category: &'static str,
) -> Definition {
    Definition {
        scalar,
        array,
        sql,
        size,
        category,
    }
}

pub(crate) static ALL: [Definition; 21] = [
    define(Type::BOOL, Type::BOOL_ARRAY, "boolean", 1, "B"),
    define(Type::INT2, Type::INT2_ARRAY, "smallint", 2, "N"),
    define(Type::INT4, Type::INT4_ARRAY, "integer", 4, "N"),
    define(Type::INT8, Type::INT8_ARRAY, "bigint", 8, "N"),
    define(Type::OID, Type::OID_ARRAY, "oid", 4, "N"),
    define(Type::FLOAT4, Type::FLOAT4_ARRAY, "real", 4, "N"),
    define(Type::FLOAT8, Type::FLOAT8_ARRAY, "double precision", 8, "N"),
    define(Type::NUMERIC, Type::NUMERIC_ARRAY, "numeric", -1, "N"),
    define(Type::TEXT, Type::TEXT_ARRAY, "text", -1, "S"),
    define(
        Type::VARCHAR,
        Type::VARCHAR_ARRAY,
        "character varying",
        -1,
        "S",
    ),
    define(Type::BPCHAR, Type::BPCHAR_ARRAY, "character", -1, "S"),
    define(Type::NAME, Type::NAME_ARRAY, "name", 250, "S"),
    define(Type::BYTEA, Type::BYTEA_ARRAY, "bytea", -1, "U"),
    define(Type::JSON, Type::JSON_ARRAY, "json", -1, "U"),
    define(Type::JSONB, Type::JSONB_ARRAY, "jsonb", -1, "U"),
    define(Type::UUID, Type::UUID_ARRAY, "uuid", 16, "U"),
    define(Type::DATE, Type::DATE_ARRAY, "date", 4, "D"),
    define(
        Type::TIME,
        Type::TIME_ARRAY,
        "time without time zone",
        8,
        "D",
    ),
    define(
        Type::TIMESTAMP,
        Type::TIMESTAMP_ARRAY,
        "timestamp without time zone",
        8,
        "D",
    ),
    define(
        Type::TIMESTAMPTZ,
        Type::TIMESTAMPTZ_ARRAY,
        "timestamp with time zone",
        8,
        "D",
    ),
    define(Type::INTERVAL, Type::INTERVAL_ARRAY, "interval", 16, "T"),
];

pub(crate) fn of_field(field: &Field) -> Type {
    of_announced(&SqlType::of(field).announced())
}

/// Converts a result of [`SqlType::announced`].
pub(crate) fn of_announced(kind: &SqlType) -> Type {
    let name = kind.catalog_name();
    match (ALL.iter().find(|known| known.scalar.name() == name), kind) {
        (Some(known), SqlType::Array(_)) => known.array.clone(),
        (Some(known), _) => known.scalar.clone(),
        (None, _) => Type::TEXT,
    }
}

/// Returns the type of the elements of an array type.
pub(crate) fn element(data_type: &Type) -> Option<&'static Type> {
    ALL.iter()
        .find(|known| known.array == *data_type)
        .map(|known| &known.scalar)
}

pub(crate) fn size(data_type: &Type) -> i16 {
    definition(data_type).map_or(-1, |known| known.size)
}

/// Returns `atttypmod`.
pub(crate) fn modifier(data_type: &DataType) -> i32 {
    match data_type {
        free if *free == FREE_NUMERIC => -1,
        DataType::Decimal128(precision, scale @ 0..)
        | DataType::Decimal256(precision, scale @ 0..) => {
            (i32::from(*precision) << 16) + i32::from(*scale) + 4
        }
        _ => -1,
    }
}

pub(crate) fn precision_and_scale(modifier: i32) -> Option<(i32, i32)> {
    (modifier >= 4).then(|| ((modifier - 4) >> 16, (modifier - 4) & 0xffff))
}

pub(crate) fn sql_name(data_type: &Type, modifier: i32) -> String {
    match (element(data_type), precision_and_scale(modifier)) {
        (Some(element), _) => sql_name(element, modifier) + "[]",
        (None, Some((precision, scale))) if *data_type == Type::NUMERIC => {
            format!("numeric({precision},{scale})")
        }
        _ => definition(data_type)
            .map_or(data_type.name(), |known| known.sql)
            .to_owned(),
    }
}

/// Finds a type by its internal name or its name in SQL.
pub(crate) fn named(name: &str) -> Option<&'static Type> {
    ALL.iter()
        .flat_map(|known| [&known.scalar, &known.array])
        .find(|one| one.name() == name || sql_name(one, -1) == name)
}

fn definition(scalar: &Type) -> Option<&'static Definition> {
    ALL.iter().find(|known| known.scalar == *scalar)
}
