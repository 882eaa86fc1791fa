//! Rewrites an `enum` that is empty or repeats a value, without a change of its meaning. The library
//! refuses both in draft 4, but stored schemas have them.

use serde_json::{Value, json};
use std::collections::HashSet;

/// Cleans a schema, and all schemas inside it.
pub(super) fn clean(schema: &mut Value) {
    let members = match schema {
        Value::Array(schemas) => return schemas.iter_mut().for_each(clean),
        Value::Object(members) => members,
        _ => return,
    };
    for (keyword, value) in &mut *members {
        match (keyword.as_str(), value) {
            ("enum", Value::Array(values)) => {
                let mut seen = HashSet::new();
                values.retain(|value| seen.insert(identity(value)));
            }
            ("const" | "default" | "examples" | "dependentRequired", _) => {}
            (
                "properties" | "patternProperties" | "definitions" | "$defs" | "dependencies"
                | "dependentSchemas",
                Value::Object(named),
            ) => named.values_mut().for_each(clean),
            (_, other) => clean(other),
        }
    }
    if members.get("enum") == Some(&json!([]))
        && let Value::Array(all) = members.entry("allOf").or_insert_with(|| json!([]))
    {
        all.push(json!({"not": {}}));
        members.remove("enum");
    }
}

/// Returns a value with whole floats as integers, because `1.0` equals `1`.
fn identity(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.iter().map(identity).collect(),
        Value::Object(members) => (members.iter())
            .map(|(name, member)| (name.clone(), identity(member)))
            .collect(),
        Value::Number(number) if number.is_f64() => {
            let whole = number
                .as_f64()
                .filter(|it| it.fract() == 0.0 && it.abs() < 1e30);
            let whole = whole.and_then(|it| serde_json::Number::from_i128(it as i128));
            Value::Number(whole.unwrap_or_else(|| number.clone()))
        }
        other => other.clone(),
    }
}
