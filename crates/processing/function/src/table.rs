//! The output of a function that can keep the key of a table: its schemas, and the key in its rows.

use crate::{FunctionSpec, Ports};
use millstream_schema::{Error as SchemaError, Schema, SchemaType, key_subject, value_subject};
use millstream_task::Error;
use millstream_task::object::Keys;
use millstream_types::ErrorKind;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// Waits while the input can still become a table, and copies a schema that its keys need.
pub(crate) async fn prepare(ports: &Ports, spec: &FunctionSpec) -> Result<(), Error> {
    if spec.predates_tables() || !matches!(spec.keys(), Keys::Passed(_)) {
        return Ok(());
    }
    let Some(input) = ports.topics.topic(&spec.inputs[0]) else {
        return Ok(());
    };
    let name = &input.name;
    if input.is_table() {
        let copied = copy_key_schema(ports, name, &spec.outputs[0]).await;
        return copied.map_err(|error| Error::new(error.kind(), error.to_string()));
    }
    // A source creates its topic, declares the key, registers the schemas, and then writes rows.
    if !input.is_compacted() || ports.schemas.latest(&value_subject(name)).is_some() {
        return Ok(());
    }
    for partition in input.topic_partitions() {
        if ports.topics.log_end(partition).await?.0 > 0 {
            return Ok(());
        }
    }
    let message = format!(
        "the input topic {name:?} has neither a schema nor records yet, which show whether it is a table; this starts automatically"
    );
    Err(Error::new(ErrorKind::Unavailable, message))
}

/// Checks that a `result` has the values of its `row` in the `columns` of a key.
pub(crate) fn check_columns(
    columns: &[String],
    row: &[u8],
    result: &[u8],
) -> Result<(), SchemaError> {
    if columns.is_empty() || row == result {
        return Ok(());
    }
    let [row, result] = [row, result].map(|json| {
        serde_json::from_slice::<BTreeMap<String, &RawValue>>(json).unwrap_or_default()
    });
    for name in columns {
        let [old, new] = [&row, &result].map(|it| it.get(name).map_or("null", |value| value.get()));
        if old != new && !is_same(old, new) {
            let reason = format!(
                "its key column {name:?} is {new:.100}, expected {old:.100} as in the key of its record, because the output is a table"
            );
            return Err(SchemaError::Mismatch { reason });
        }
    }
    Ok(())
}

/// A guest can spell a value in another way, such as `1.50` as `1.5`.
fn is_same(old: &str, new: &str) -> bool {
    match [old, new].map(|text| serde_json::from_str::<Value>(text).ok()) {
        [Some(Value::Number(old)), Some(Value::Number(new))] if old.is_f64() || new.is_f64() => {
            old.as_f64() == new.as_f64()
        }
        [old, new] => old.is_some() && old == new,
    }
}

/// A key in JSON is readable without its schema.
async fn copy_key_schema(ports: &Ports, input: &str, output: &str) -> Result<(), SchemaError> {
    let registry = ports.schemas.as_ref();
    let latest = registry.latest(&key_subject(input));
    if let Some(latest) = latest.filter(|it| it.schema_type != SchemaType::Json) {
        let schema = Schema::of(&latest, registry)?;
        let subject = key_subject(output);
        registry
            .ensure(&subject, &schema, &latest.references)
            .await?;
    }
    Ok(())
}
