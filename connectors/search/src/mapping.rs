//! The mapping of an index that had none, without I/O.
//!
//! The server's own guesses would index 10.5 as 10 after a first value of 10, round numbers to 32
//! bits, and refuse a text after a first one that looks like a date.

use crate::bulk::field_name;
use millstream_connect::RowField;
use millstream_connect::changes::{ColumnType, Field};
use serde_json::{Map, Value, json};

/// Returns the rules for the fields without a schema, with the mark of [`is_own`].
pub(crate) fn defaults() -> Value {
    let exact = json!({"type": "long", "coerce": false, "ignore_malformed": true});
    let whole = json!({"type": "double", "fields": {"long": exact}});
    json!({
        "_meta": {"created_by": "millstream"},
        "date_detection": false,
        "dynamic_templates": [
            {"whole_numbers": {"match_mapping_type": "long", "mapping": whole}},
            {"fractions": {"match_mapping_type": "double", "mapping": {"type": "double"}}},
        ],
    })
}

/// Returns whether a sink has written this mapping.
pub(crate) fn is_own(mapping: &Value) -> bool {
    mapping["_meta"]["created_by"] == "millstream"
}

/// Returns the declared fields that a mapping lacks, and that [`defaults`] would not map well.
pub(crate) fn missing(mapping: &Value, fields: &[RowField]) -> Map<String, Value> {
    let property = |field: &RowField| {
        let name = field_name(&field.name).into_owned();
        let is_missing = !name.contains('.') && mapping["properties"].get(&name).is_none();
        Some((name, of_type(&field.kind)?)).filter(|_| is_missing && field.is_declared)
    };
    fields.iter().filter_map(property).collect()
}

/// Describes a field that a new index would map to another type.
pub(crate) fn misfit(mapping: &Value, field: &Field) -> Option<String> {
    let name = field_name(&field.name);
    let known = mapping["properties"].get(&*name)?.get("type")?;
    let wanted = &of_type(&field.kind)?["type"];
    (known != wanted).then(|| format!("field {name} is {known}, but the topic has {wanted}"))
}

fn of_type(kind: &ColumnType) -> Option<Value> {
    // NaN and infinity stay in the document, whose field `_ignored` then names them.
    let lenient = |name: &str| json!({"type": name, "ignore_malformed": true});
    Some(match kind {
        ColumnType::Integer(..=64) => json!({"type": "long", "coerce": false}),
        ColumnType::Date | ColumnType::Timestamp(_) | ColumnType::TimestampTz(_) => lenient("date"),
        ColumnType::Uuid | ColumnType::Time(_) => json!({"type": "keyword"}),
        ColumnType::Bytes => json!({"type": "binary"}),
        ColumnType::Array(item) => return of_type(item),
        kind if kind.is_number() => lenient("double"),
        _ => return None,
    })
}
