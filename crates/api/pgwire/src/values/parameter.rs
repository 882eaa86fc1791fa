//! Decodes the values of parameters to text that the engine casts to their type.

use super::{EPOCH_DAYS, EPOCH_MICROS, numeric, text, types};
use crate::message::Fields;
use bytes::{Buf, Bytes};
use millstream_sql::Parameter;
use millstream_sql_dialect::without_exponent;
use millstream_sql_dialect::{ARRAY_ELEMENTS_MAX, text_array, time_text};
use postgres_types::Type;
use serde_json::Value;

/// Maximum precision of a decimal of 128 bits.
const DIGITS_MAX: usize = 38;

/// The type of a parameter of a prepared statement.
pub(crate) struct ParameterType {
    pub(crate) data_type: Type,
    /// Set if the client has named the type. Otherwise each use of the value gives it a type again,
    /// which can be one that clients do not see: a `citext` is announced as `text`.
    pub(crate) is_declared: bool,
}

impl ParameterType {
    pub(crate) fn declared(oid: u32) -> Self {
        let data_type = Type::from_oid(oid).unwrap_or(Type::UNKNOWN);
        Self {
            is_declared: data_type != Type::UNKNOWN,
            data_type,
        }
    }

    pub(crate) fn null(&self) -> Parameter {
        Parameter {
            value: Value::Null,
            sql_type: self.cast(),
        }
    }

    /// Returns the [`value`] with its type in the engine.
    pub(crate) fn decode(&self, bytes: &Bytes, is_binary: bool) -> Option<Parameter> {
        let value = value(&self.data_type, bytes, is_binary)?;
        let sql_type = self.cast().map(|plain| match (&self.data_type, &value) {
            (&Type::NUMERIC, value) => exact_numeric(std::slice::from_ref(value)),
            (&Type::NUMERIC_ARRAY, Value::Array(values)) => exact_numeric(values) + "[]",
            _ => plain,
        });
        Some(Parameter { value, sql_type })
    }

    /// Bytes and arrays always need their type, because their values are not its text form.
    fn cast(&self) -> Option<String> {
        let is_text_form =
            self.data_type != Type::BYTEA && types::element(&self.data_type).is_none();
        if is_text_form && !self.is_declared {
            return None;
        }
        engine_type(&self.data_type)
    }
}

/// Returns `None` for a malformed value, and for the binary format of a type that is not supported.
pub(crate) fn value(data_type: &Type, bytes: &Bytes, is_binary: bool) -> Option<Value> {
    Some(match (types::element(data_type), is_binary) {
        (Some(&Type::BYTEA), _) => return None,
        (Some(element), true) => binary_array(element, Fields(bytes.clone()))?.into(),
        (Some(_), false) => text_array(std::str::from_utf8(bytes).ok()?)?.into(),
        (None, true) => binary(data_type, bytes.clone())?.into(),
        (None, false) => normalize_text(data_type, std::str::from_utf8(bytes).ok()?)?.into(),
    })
}

/// Returns the type of the engine that holds the values of a type, if there is one.
pub(crate) fn engine_type(data_type: &Type) -> Option<String> {
    if let Some(element) = types::element(data_type) {
        return Some(engine_type(element)? + "[]");
    }
    Some(match *data_type {
        Type::OID => "bigint".to_owned(),
        Type::VARCHAR | Type::BPCHAR | Type::NAME | Type::CHAR => "text".to_owned(),
        Type::TIMESTAMP | Type::TIMESTAMPTZ => data_type.name().to_owned(),
        _ => types::sql_name(types::named(data_type.name())?, -1),
    })
}

/// Returns a decimal type that holds these numbers without rounding.
fn exact_numeric(numbers: &[Value]) -> String {
    let mut before = 0;
    let mut scale = 0;
    for number in numbers.iter().filter_map(Value::as_str) {
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        before = whole.trim_start_matches(['-', '+', '0']).len().max(before);
        scale = fraction.len().max(scale);
    }
    format!(
        "numeric({},{scale})",
        (before + scale).clamp(1, 2 * DIGITS_MAX)
    )
}

fn normalize_text(data_type: &Type, text: &str) -> Option<String> {
    match *data_type {
        Type::BYTEA => match text.strip_prefix("\\x") {
            Some(digits) => hex::decode(digits).ok().map(hex::encode),
            None => (!text.contains('\\')).then(|| hex::encode(text)),
        },
        Type::TIME => time_text(text).or_else(|| Some(text.to_owned())),
        Type::NUMERIC => without_exponent(text).or_else(|| Some(text.to_owned())),
        _ => Some(text.to_owned()),
    }
}

fn binary(data_type: &Type, mut bytes: Bytes) -> Option<String> {
    let text = match *data_type {
        Type::BOOL => (bytes.try_get_u8().ok()? != 0).to_string(),
        Type::INT2 => bytes.try_get_i16().ok()?.to_string(),
        // A client sends the width that it has declared, and `CREATE TABLE` has widened the column.
        Type::INT4 | Type::INT8 if bytes.len() == 2 => return binary(&Type::INT2, bytes),
        Type::INT8 if bytes.len() == 4 => return binary(&Type::INT4, bytes),
        Type::INT4 => bytes.try_get_i32().ok()?.to_string(),
        Type::INT8 => bytes.try_get_i64().ok()?.to_string(),
        Type::OID => bytes.try_get_u32().ok()?.to_string(),
        Type::FLOAT4 => format!("{:e}", bytes.try_get_f32().ok()?),
        Type::FLOAT8 if bytes.len() == 4 => format!("{:e}", f64::from(bytes.try_get_f32().ok()?)),
        Type::FLOAT8 => format!("{:e}", bytes.try_get_f64().ok()?),
        Type::NUMERIC => numeric::decode(&mut bytes)?,
        Type::DATE => text::date(bytes.try_get_i32().ok()?.checked_add(EPOCH_DAYS)?)?,
        Type::TIME => text::time(bytes.try_get_i64().ok()?),
        Type::TIMESTAMPTZ => {
            text::instant(bytes.try_get_i64().ok()?.checked_add(EPOCH_MICROS)?, None)?
        }
        Type::TIMESTAMP => text::timestamp(bytes.try_get_i64().ok()?.checked_add(EPOCH_MICROS)?)?,
        Type::INTERVAL => {
            let micros = bytes.try_get_i64().ok()?;
            let days = bytes.try_get_i32().ok()?;
            let months = bytes.try_get_i32().ok()?;
            format!("{months} months {days} days {micros} microseconds")
        }
        Type::UUID => {
            let digits = format!("{:032x}", bytes.try_get_u128().ok()?);
            [0..8, 8..12, 12..16, 16..20, 20..32]
                .map(|group| &digits[group])
                .join("-")
        }
        Type::BYTEA => return Some(hex::encode(bytes)),
        // A client that has declared its column as `json` sends no version.
        Type::JSONB => {
            return String::from_utf8(bytes.strip_prefix(&[1]).unwrap_or(&bytes[..]).to_vec()).ok();
        }
        Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME | Type::CHAR | Type::JSON => {
            // As in PostgreSQL. This also refuses a binary time for a column that has become text.
            return String::from_utf8(bytes.to_vec())
                .ok()
                .filter(|text| !text.contains('\0'));
        }
        _ => return None,
    };
    bytes.is_empty().then_some(text)
}

fn binary_array(element: &Type, mut fields: Fields) -> Option<Vec<Option<String>>> {
    let mut next = || fields.uint32().ok();
    let dimensions = next()?;
    let _has_nulls = next()?;
    let _type = next()?;
    let (count, _first_index) = if dimensions == 0 {
        (0, 1)
    } else {
        (next()?, next()?)
    };
    if dimensions > 1 || count as usize > ARRAY_ELEMENTS_MAX {
        return None;
    }
    (0..count)
        .map(|_| {
            fields
                .value()
                .ok()?
                .map_or(Some(None), |bytes| binary(element, bytes).map(Some))
        })
        .collect()
}
