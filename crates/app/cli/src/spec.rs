//! Writes typed specs as JSON.

use serde::Serialize;
use serde_json::{Value, json};

/// Returns the fields in which a spec differs from `defaults`. The node stores a spec as it is sent,
/// so `describe`, `export` and `diff` would show every default.
pub fn without_defaults<T: Serialize>(spec: &T, defaults: &T) -> Value {
    let mut fields = json!(spec);
    remove_equal(&mut fields, &json!(defaults));
    fields
}

fn remove_equal(value: &mut Value, defaults: &Value) {
    let Some(fields) = value.as_object_mut() else {
        return;
    };
    fields.retain(|name, field| defaults.get(name) != Some(&*field));
    for (name, field) in fields {
        remove_equal(field, &defaults[name]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_task::function_spec::FunctionSpec;

    #[test]
    fn only_stated_fields_are_written() {
        let stated = json!({"from": "earliest", "limits": {"cpu_ms": 7}, "settings": {"a": null}});
        let spec: FunctionSpec = serde_json::from_value(stated.clone()).unwrap();
        assert_eq!(without_defaults(&spec, &FunctionSpec::default()), stated);
    }
}
