//! Finds unknown keys with the JSON Schema of `project.toml`. The node checks the values.

use super::document::child;
use millstream_task::object::did_you_mean;
use serde_json::Value;
use std::collections::BTreeSet;

/// Returns the path of each key in `value` that the schema does not allow, with advice.
pub fn unknown(schema: &Value, value: &Value) -> Vec<(Vec<String>, String)> {
    let mut found = Vec::new();
    check(&[schema], value, &[], &mut found);
    found
}

/// Checks a value that has to fit one of `schemas`. A key is right if any of them knows it.
fn check(
    schemas: &[&Value],
    value: &Value,
    path: &[String],
    found: &mut Vec<(Vec<String>, String)>,
) {
    let mut forms = Vec::new();
    for schema in schemas {
        add_forms(schema, value, &mut forms);
    }
    match value {
        Value::Array(items) => {
            let inner = Vec::from_iter(forms.iter().map(|form| &form["items"]));
            for (index, item) in items.iter().enumerate() {
                check(&inner, item, &child(path, &index.to_string()), found);
            }
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                let path = child(path, key);
                let inner = Vec::from_iter(forms.iter().filter_map(|form| field_schema(form, key)));
                if !inner.is_empty() {
                    check(&inner, field, &path, found);
                } else if !forms.is_empty() {
                    found.push((path, advice(key, &forms)));
                }
            }
            // A condition narrows a field, as the type of a connector narrows its settings.
            for form in &forms {
                let conditions = form["allOf"].as_array().into_iter().flatten();
                for condition in conditions.filter(|one| has_constants(&one["if"], value)) {
                    check(&[&condition["then"]], value, path, found);
                }
            }
        }
        _ => {}
    }
}

/// Adds the alternatives of a schema that have the value's type and tag.
fn add_forms<'a>(schema: &'a Value, value: &Value, forms: &mut Vec<&'a Value>) {
    let wanted = if value.is_array() { "array" } else { "object" };
    let has_type = match &schema["type"] {
        Value::String(name) => name == wanted,
        Value::Array(names) => names.iter().any(|name| name == wanted),
        _ => true,
    };
    let alternatives = schema["anyOf"].as_array().or(schema["oneOf"].as_array());
    match alternatives {
        _ if !has_type || !has_constants(schema, value) => {}
        None => forms.push(schema),
        Some(alternatives) => {
            // The schema's own properties belong to each alternative.
            forms.extend(schema.get("properties").map(|_| schema));
            for alternative in alternatives {
                add_forms(alternative, value, forms);
            }
        }
    }
}

fn has_constants(schema: &Value, value: &Value) -> bool {
    let mut properties = schema["properties"].as_object().into_iter().flatten();
    properties.all(|(key, field)| field.get("const").is_none_or(|tag| value[key] == *tag))
}

/// Returns the schema of a field, or `None` if the form does not allow the field.
fn field_schema<'a>(form: &'a Value, key: &str) -> Option<&'a Value> {
    let others = &form["additionalProperties"];
    form["properties"]
        .get(key)
        .or((*others != false).then_some(others))
}

fn advice(key: &str, forms: &[&Value]) -> String {
    let properties = forms
        .iter()
        .filter_map(|form| form["properties"].as_object());
    let known = BTreeSet::from_iter(properties.flatten().map(|(key, _)| key.as_str()));
    did_you_mean(key, known.iter().copied())
        .unwrap_or_else(|| format!("expected one of {}", Vec::from_iter(known).join(", ")))
}
