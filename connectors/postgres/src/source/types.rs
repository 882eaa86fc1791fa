//! PostgreSQL's types as the types of columns.

use super::encodings;
use super::sql::{Sql, get};
use millstream_connect::OperatorError;
use millstream_connector_database::source::{Column, Comparison, Type};
use std::collections::HashMap;

/// Types with a smaller OID are built in, and their OIDs are fixed.
const BUILT_IN_OIDS: u32 = 10_000;
/// Size of the header that the modifier of `numeric` includes.
const MODIFIER_HEADER: i32 = 4;

/// Follows domains and arrays down to a base type.
const BASE_TYPE: &str = "
    WITH RECURSIVE step(oid, modifier, arrays, depth) AS (
        SELECT $1::oid, $2::int4, 0, 0
        UNION ALL
        SELECT CASE t.typtype WHEN 'd' THEN t.typbasetype ELSE t.typelem END,
            CASE t.typtype WHEN 'd' THEN t.typtypmod ELSE modifier END,
            arrays + (t.typtype <> 'd')::int4, depth + 1
        FROM step JOIN pg_type t USING (oid)
        WHERE t.typtype = 'd' OR t.typoutput = 'array_out'::regproc)
    SELECT oid, modifier, arrays, format_type(oid, modifier), typname::text, typdelim = ',',
        typtype = 'e'
    FROM step JOIN pg_type USING (oid) ORDER BY depth DESC LIMIT 1";

/// Cache of columns without a name, by the OID and modifier of their type.
#[derive(Default)]
pub(super) struct Types(HashMap<(u32, i32), Column>);

impl Types {
    /// Returns a nullable column of a type.
    pub async fn column(
        &mut self,
        sql: &Sql,
        name: &str,
        kind: (u32, i32),
    ) -> Result<Column, OperatorError> {
        let column = match self.0.get(&kind) {
            Some(column) => column.clone(),
            None => {
                let column = resolve(sql, kind).await?;
                self.0.insert(kind, column.clone());
                column
            }
        };
        Ok(Column {
            name: name.to_owned(),
            ..column
        })
    }
}

async fn resolve(sql: &Sql, kind: (u32, i32)) -> Result<Column, OperatorError> {
    let mut column = Column::new("", Type::Text, "text");
    let rows = sql
        .query("read a type", BASE_TYPE, &[&kind.0, &kind.1])
        .await?;
    // The log may still have a type that has been dropped.
    let Some(row) = rows.first() else {
        return Ok(column);
    };
    let modifier: i32 = get(row, 1)?;
    let arrays: i32 = get(row, 2)?;
    let name: &str = get(row, 4)?;
    let has_commas: bool = get(row, 5)?;
    let oid: u32 = get(row, 0)?;
    let is_enum: bool = get(row, 6)?;
    if oid < BUILT_IN_OIDS {
        column.kind = built_in(name, modifier);
        column.native = get(row, 3)?;
    }
    column.debezium = encodings::of(name, modifier);
    column.comparison = if is_enum {
        Some(Comparison::Label)
    } else {
        comparison(name, &column.kind)
    };
    let as_text = |native: String| Column {
        comparison: Some(Comparison::Opaque),
        ..Column::new("", Type::Text, native)
    };
    Ok(match arrays {
        0 => column,
        1 if has_commas => Column {
            kind: Type::Array(Box::new(column.kind)),
            native: column.native + "[]",
            ..column
        },
        1 => as_text(column.native + "[]"),
        _ => as_text("text".to_owned()),
    })
}

/// Returns how the texts of a type compare, unless they compare as its values or are no texts.
fn comparison(name: &str, kind: &Type) -> Option<Comparison> {
    Some(match (name, kind) {
        ("text" | "varchar" | "name" | "bit" | "varbit", _) => return None,
        (_, Type::Numeric { .. }) => Comparison::Number,
        (_, Type::Uuid) => Comparison::Uuid,
        (_, Type::Time { .. }) => Comparison::Time,
        ("bpchar", _) => Comparison::Padded,
        ("citext", _) => Comparison::Caseless,
        ("inet" | "cidr" | "macaddr" | "macaddr8" | "timetz" | "tsvector" | "ltree", _)
        | ("int4range" | "int8range" | "daterange" | "tsrange" | "tstzrange", _) => {
            Comparison::Canonical
        }
        (_, Type::Text | Type::Json) => Comparison::Opaque,
        _ => return None,
    })
}

fn built_in(name: &str, modifier: i32) -> Type {
    let precision = u8::try_from(modifier).unwrap_or(6);
    match name {
        "bool" => Type::Boolean,
        "int2" => Type::Int16,
        "int4" => Type::Int32,
        "int8" | "oid" => Type::Int64,
        "float4" => Type::Float32,
        "float8" => Type::Float64,
        "numeric" => numeric(modifier),
        "money" => Type::decimal(19, 2),
        "json" | "jsonb" => Type::Json,
        "uuid" => Type::Uuid,
        "bytea" => Type::Bytes,
        "date" => Type::Date,
        "time" => Type::Time { precision },
        "timestamp" => Type::Timestamp { precision },
        "timestamptz" => Type::TimestampTz { precision },
        _ => Type::Text,
    }
}

/// The modifier has the precision in its upper half, and the scale in 11 bits with a sign.
fn numeric(modifier: i32) -> Type {
    match u32::try_from(modifier - MODIFIER_HEADER) {
        Ok(bits) if bits & 0x400 == 0 => Type::decimal((bits >> 16) as u16, (bits & 0x3ff) as u16),
        _ => Type::Numeric { scale: None },
    }
}
