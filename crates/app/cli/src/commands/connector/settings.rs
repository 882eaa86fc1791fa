//! Formats the JSON Schema of a connector type's settings as text.

use serde_json::Value;

/// Width of the output in columns.
const WIDTH: usize = 100;

/// Describes every setting by name, type, default and purpose. Required settings come first.
pub fn text(kind: &str, schema: &Value) -> String {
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
    let part = |type_text: &str| {
        if type_text.starts_with("object of") {
            ".NAME.FIELD"
        } else {
            ""
        }
    };
    let set: String = required
        .map(|setting| format!(" --set {}{}=...", setting.name, part(&setting.type_text)))
        .collect();
    text + &format!("\nmillstream connector create NAME --type {kind} --topic TOPIC{set}\n")
}

struct Setting<'a> {
    name: String,
    type_text: String,
    default: Option<String>,
    description: &'a str,
    is_required: bool,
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
        assert_eq!(text("file", &schema), expected);
    }
}
