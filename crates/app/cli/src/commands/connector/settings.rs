//! Uses of the JSON Schema of a connector type's settings: its description, and the values of `--set`.

use serde_json::Value;

/// Width of the output in columns.
const WIDTH: usize = 100;

/// Describes every setting by name, type, default and purpose. Required settings come first.
pub fn text(kind: &str, schema: &Value, declares_topics: bool) -> String {
    let settings = properties(schema, schema);
    let mut text = String::new();
    for required in [true, false] {
        for setting in settings
            .iter()
            .filter(|setting| setting.is_required == required)
        {
            let default = match &setting.default {
                _ if required => ", required".to_owned(),
                Some(default) => format!(", default {default}"),
                None => String::new(),
            };
            wrap(
                &format!("{} ({}{default})", setting.name, setting.type_text),
                0,
                &mut text,
            );
            if !setting.description.is_empty() {
                wrap(setting.description, 4, &mut text);
            }
        }
    }
    let required = settings.iter().filter(|setting| setting.is_required);
    let part = |setting: &Setting<'_>| if setting.is_map { ".NAME.FIELD" } else { "" };
    let set: String = required
        .map(|setting| format!(" --set {}{}=...", setting.name, part(setting)))
        .collect();
    let topic = if declares_topics {
        ""
    } else {
        " --topic TOPIC"
    };
    text + &format!("\nmillstream connector create NAME --type {kind}{topic}{set}\n")
}

/// Parses the value of `--set NAME=VALUE` as JSON. It is text if it is no JSON, or if it looks like a
/// number or a boolean and the setting takes text instead.
pub fn parse(schema: &Value, name: &str, text: &str) -> Value {
    let mut forms = alternatives(schema, schema);
    for part in name.split('.') {
        let fields = forms.into_iter().filter_map(|form| {
            let named = form["properties"].get(part);
            named.or(form.get("additionalProperties"))
        });
        forms = fields
            .flat_map(|field| alternatives(schema, field))
            .collect();
    }
    let takes = |kind: &str| {
        forms.iter().any(|form| match &form["type"] {
            Value::Array(kinds) => kinds.iter().any(|one| one == kind),
            one => one == kind,
        })
    };
    let is_text = takes("string") && !["integer", "number", "boolean"].into_iter().any(takes);
    match serde_json::from_str(text) {
        Ok(Value::Number(_) | Value::Bool(_)) if is_text => text.into(),
        Ok(value) => value,
        Err(_) => text.into(),
    }
}

/// Returns the forms that a schema allows, with references and choices resolved.
fn alternatives<'a>(root: &'a Value, schema: &'a Value) -> Vec<&'a Value> {
    let reference = schema["$ref"].as_str();
    let defined = reference.and_then(|to| root.pointer(to.trim_start_matches('#')));
    let choices = schema["oneOf"].as_array().or(schema["anyOf"].as_array());
    let inner = choices.into_iter().flatten().chain(defined);
    let inner = inner.flat_map(|form| alternatives(root, form));
    inner.chain([schema]).collect()
}

struct Setting<'a> {
    name: String,
    type_text: String,
    default: Option<String>,
    description: &'a str,
    is_required: bool,
    /// Set for an object whose keys the user chooses.
    is_map: bool,
}

fn properties<'a>(root: &'a Value, schema: &'a Value) -> Vec<Setting<'a>> {
    let required = schema["required"]
        .as_array()
        .map(Vec::as_slice)
        .unwrap_or_default();
    let all = schema["properties"].as_object().into_iter().flatten();
    let setting = |(name, setting): (&'a String, &'a Value)| Setting {
        name: name.clone(),
        type_text: type_text(root, setting),
        default: setting
            .get("default")
            .filter(|default| !default.is_null())
            .map(Value::to_string),
        description: setting["description"].as_str().unwrap_or_default(),
        is_required: required.iter().any(|one| one == name),
        is_map: setting["additionalProperties"].is_object(),
    };
    let mut settings: Vec<Setting<'_>> = all.map(setting).collect();
    // The field `type` names the variant of an object, so it comes first.
    settings.sort_by_key(|setting| setting.name != "type");
    settings
}

/// The form of a value in a few words: "string", "csv | json-lines", "list of strings".
fn type_text(root: &Value, schema: &Value) -> String {
    if let Some(defined) = schema["$ref"]
        .as_str()
        .and_then(|to| root.pointer(to.trim_start_matches('#')))
    {
        return type_text(root, defined);
    }
    if let Some(value) = schema.get("const") {
        return value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned);
    }
    let choices = ["oneOf", "anyOf", "enum"]
        .iter()
        .find_map(|word| schema[word].as_array());
    if let Some(choices) = choices {
        let type_text = |choice: &Value| {
            choice
                .as_str()
                .map_or_else(|| type_text(root, choice), str::to_owned)
        };
        let type_texts: Vec<String> = choices
            .iter()
            .map(type_text)
            .filter(|type_text| type_text != "null")
            .collect();
        return type_texts.join(" | ");
    }
    let kinds = schema["type"]
        .as_array()
        .map_or_else(|| std::slice::from_ref(&schema["type"]), Vec::as_slice);
    let mut kinds = kinds.iter().filter_map(Value::as_str);
    let first = kinds.next().unwrap_or("any value");
    let kind = if first == "null" {
        kinds.next().unwrap_or(first)
    } else {
        first
    };
    let fields = properties(root, schema);
    match kind {
        "array" => format!("list of {}", type_text(root, &schema["items"])),
        "object" if !fields.is_empty() => {
            let fields: Vec<String> = fields
                .iter()
                .map(|field| format!("{}: {}", field.name, field.type_text))
                .collect();
            format!("{{{}}}", fields.join(", "))
        }
        "object" => format!(
            "object of {}",
            type_text(root, &schema["additionalProperties"])
        ),
        "null" => "null".to_owned(),
        kind => kind.to_owned(),
    }
}

/// Appends `words` as wrapped lines. Continuation lines are indented by at least 4.
fn wrap(words: &str, indent: usize, text: &mut String) {
    let mut line = " ".repeat(indent);
    for word in words.split_whitespace() {
        if line.len() + 1 + word.len() > WIDTH {
            text.push_str(&line);
            text.push('\n');
            line = " ".repeat(indent.max(4));
        } else if !line.trim().is_empty() {
            line.push(' ');
        }
        line.push_str(word);
    }
    text.push_str(&line);
    text.push('\n');
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn digits_are_text_for_a_setting_that_takes_text() {
        let schema = json!({
            "properties": {
                "password": {"type": ["string", "null"]},
                "limit": {"anyOf": [{"type": "string"}, {"type": "integer"}]},
                "headers": {"anyOf": [{"$ref": "#/$defs/Headers"}, {"type": "null"}]},
            },
            "$defs": {"Headers": {"additionalProperties": {"type": "string"}}},
        });
        for (name, text, expected) in [
            ("password", "1.50", json!("1.50")),
            ("password", "true", json!("true")),
            ("password", "\"12\"", json!("12")),
            ("password", "null", json!(null)),
            ("headers.version", "2", json!("2")),
            ("limit", "2", json!(2)),
            ("unknown", "2", json!(2)),
        ] {
            assert_eq!(parse(&schema, name, text), expected, "{name}={text}");
        }
    }

    #[test]
    fn each_setting_has_type_default_and_description() {
        let schema = json!({
            "type": "object",
            "required": ["path"],
            "properties": {
                "format": {"$ref": "#/$defs/Format", "default": "csv", "description": "The format."},
                "key": {"type": ["string", "null"], "default": null, "description": "The key."},
                "path": {"type": "string", "description": "The file."},
                "time": {"anyOf": [{"$ref": "#/$defs/Time"}, {"type": "null"}]},
                "types": {"type": "object", "additionalProperties": {"type": "integer"}},
                "values": {"type": "array", "items": {"type": "string"}, "default": [""]},
            },
            "$defs": {
                "Format": {"oneOf": [{"const": "csv", "description": "Rows."}, {"const": "lines"}]},
                "Time": {"type": "object", "properties": {"column": {"type": "string"}}},
            },
        });
        let expected = "path (string, required)\n    The file.\n\
            format (csv | lines, default \"csv\")\n    The format.\n\
            key (string)\n    The key.\n\
            time ({column: string})\n\
            types (object of integer)\n\
            values (list of string, default [\"\"])\n\
            \nmillstream connector create NAME --type file --topic TOPIC --set path=...\n";
        assert_eq!(text("file", &schema, false), expected);
    }
}
