//! Validation problems of a spec: field, value and expected value. Validation reports all problems
//! at once.

use millstream_task::object::did_you_mean;
use serde::Serialize;
use serde_json::Value;
use std::fmt;

/// Maximum number of characters of a value in a message.
const SHOWN_CHARS_MAX: usize = 60;

/// An invalid field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Problem {
    /// Path of the field, such as `settings.path`.
    pub field: String,
    /// Current value as JSON, or `None` if the field is missing.
    pub value: Option<String>,
    /// Expected value.
    pub expected: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(f, "{} is {value}: expected {}", self.field, self.expected),
            None => write!(f, "{}: expected {}", self.field, self.expected),
        }
    }
}

/// Validates a value against a JSON Schema and then with serde. If the schema's message is unclear,
/// as for a choice between variants, the message of `parse` replaces it.
pub(crate) fn check(
    at: &str,
    schema: &Value,
    value: &Value,
    parse: impl FnOnce(&Value) -> Option<String>,
) -> Vec<Problem> {
    let validator = match jsonschema::validator_for(schema) {
        Ok(validator) => validator,
        Err(error) => {
            return vec![Problem {
                field: at.to_owned(),
                value: None,
                expected: format!("a valid schema ({error})"),
            }];
        }
    };
    let mut problems: Vec<Problem> = Vec::new();
    let mut unclear = false;
    for error in validator.iter_errors(value) {
        let path = error.instance_path().to_string();
        let keyword = error.kind().keyword();
        let field = field_path(at, &path);
        if keyword == "anyOf" || keyword == "oneOf" {
            match constants(schema.pointer(error.schema_path().as_str())) {
                Some(names) => problems.push(Problem {
                    field,
                    value: Some(abbreviate(error.instance())),
                    expected: format!("one of [{}]", names.join(",")),
                }),
                None => unclear = true,
            }
            continue;
        }
        if keyword == "additionalProperties" || keyword == "unevaluatedProperties" {
            problems.extend(unknown_fields(field, schema, &error));
        } else {
            problems.push(problem(field, schema, &error));
        }
    }
    if problems.is_empty()
        && let Some(message) = parse(value)
    {
        problems.push(Problem {
            field: at.to_owned(),
            value: None,
            expected: format!("settings that fit ({message})"),
        });
    } else if problems.is_empty() && unclear {
        problems.push(Problem {
            field: at.to_owned(),
            value: Some(abbreviate(value)),
            expected: "one of the forms in its schema".to_owned(),
        });
    }
    problems
}

/// Returns the values of an enum with documented variants, which the schema represents as a choice
/// between constants.
fn constants(variants: Option<&Value>) -> Option<Vec<&str>> {
    variants?
        .as_array()?
        .iter()
        .map(|variant| variant.get("const").and_then(Value::as_str))
        .collect()
}

fn problem(field: String, schema: &Value, error: &jsonschema::ValidationError<'_>) -> Problem {
    let value = error.instance();
    let message = error.to_string();
    let schema_path = error.schema_path().as_str();
    let wanted = schema.pointer(schema_path);
    let text = |wanted: Option<&Value>| {
        wanted
            .map(|wanted| wanted.to_string().replace('"', ""))
            .unwrap_or_default()
    };
    let expected = match error.kind().keyword() {
        "type" => format!("a value of type {}", text(wanted)),
        "enum" => format!("one of {}", text(wanted)),
        "minimum" => format!("at least {}", text(wanted)),
        "maximum" => format!("at most {}", text(wanted)),
        "required" => {
            let missing = message
                .trim_end_matches(" is a required property")
                .trim_matches('"');
            return Problem {
                field: child_path(&field, missing),
                value: None,
                expected: "a value; it is required".to_owned(),
            };
        }
        _ => message,
    };
    Problem {
        field,
        value: Some(abbreviate(value)),
        expected,
    }
}

fn unknown_fields(
    field: String,
    schema: &Value,
    error: &jsonschema::ValidationError<'_>,
) -> Vec<Problem> {
    let value = error.instance();
    let schema_path = error.schema_path().as_str();
    let parent = schema_path
        .rsplit_once('/')
        .map_or("", |(parent, _)| parent);
    let known = schema
        .pointer(&format!("{parent}/properties"))
        .and_then(Value::as_object);
    let mut problems: Vec<Problem> = Vec::new();
    if let Some((known, given)) = known.zip(value.as_object()) {
        let unknown = given.iter().filter(|(name, _)| !known.contains_key(*name));
        problems.extend(unknown.map(|(name, value)| Problem {
            field: child_path(&field, name),
            value: Some(abbreviate(value)),
            expected: match did_you_mean(name, known.keys().map(String::as_str)) {
                Some(question) => format!("no such field ({question})"),
                None => "no such field".to_owned(),
            },
        }));
        if let Some(last) = problems.last_mut() {
            let names: Vec<&str> = known.keys().map(String::as_str).collect();
            last.expected = format!("{}; the fields are {}", last.expected, names.join(", "));
            return problems;
        }
    }
    vec![Problem {
        field,
        value: Some(abbreviate(value)),
        expected: error.to_string(),
    }]
}

/// Joins `settings` and `/fields/0` to `settings.fields.0`.
fn field_path(at: &str, pointer: &str) -> String {
    let rest = pointer.replace('/', ".");
    if at.is_empty() {
        rest.trim_start_matches('.').to_owned()
    } else {
        format!("{at}{rest}")
    }
}

fn child_path(field: &str, name: &str) -> String {
    if field.is_empty() {
        name.to_owned()
    } else {
        format!("{field}.{name}")
    }
}

fn abbreviate(value: &Value) -> String {
    let whole = value.to_string();
    match whole.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &whole[..end]),
        None => whole,
    }
}
