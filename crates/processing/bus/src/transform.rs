//! Transforms events with a JSON template that refers to values of the event.
//!
//! ```text
//! {"paths": {"minutes": "$.data.dep_delay", "flight": "$.data.flight"},
//!  "template": {"text": "flight <flight> is late", "minutes": "<minutes>"}}
//! ```
//! A string that consists only of `<name>` becomes the value with its type, or null if the event
//! has none. Within a longer string the value becomes text.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// Maximum size of a template with the values that are filled in.
const RESULT_BYTES_MAX: usize = 4 << 20;
/// Maximum number of steps of all paths together. Each step reads a part of the event.
const STEPS_MAX: usize = 500;

/// Transform in the spec of a rule.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Transform {
    /// Names and the paths of their values in the event: `$`, `$.field.field`, `$.list[0]`.
    #[serde(default)]
    pub paths: BTreeMap<String, String>,
    /// Any JSON, with `<name>` in its strings.
    pub template: Value,
}

/// A validated transform.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Compiled {
    paths: BTreeMap<String, Vec<Step>>,
    template: Value,
    template_bytes: usize,
    /// Name of each placeholder in the template.
    placeholders: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Field(String),
    Element(usize),
}

impl Transform {
    /// Validates the paths and the names in the template. An error consists of the field, the
    /// expected and the actual content.
    pub(crate) fn compile(&self) -> Result<Compiled, (String, String, String)> {
        let mut paths = BTreeMap::new();
        for (name, path) in &self.paths {
            let steps = steps(path).ok_or_else(|| {
                (
                    format!("transform.paths.{name}"),
                    "a path such as $.field.list[0]".to_owned(),
                    format!("{path:?}"),
                )
            })?;
            paths.insert(name.clone(), steps);
        }
        let step_count: usize = paths.values().map(Vec::len).sum();
        if step_count > STEPS_MAX {
            let expected = format!("at most {STEPS_MAX} field names and indexes in all paths");
            return Err((
                "transform.paths".to_owned(),
                expected,
                step_count.to_string(),
            ));
        }
        let mut placeholders: Vec<String> = Vec::new();
        visit(&self.template, &mut |text| {
            placeholders.extend(pieces(text).filter_map(|(_, name)| name.map(str::to_owned)))
        });
        match placeholders.iter().find(|name| !paths.contains_key(*name)) {
            Some(name) => {
                let names: Vec<&str> = paths.keys().map(String::as_str).collect();
                Err((
                    "transform.template".to_owned(),
                    format!("names that paths has ({})", names.join(", ")),
                    format!("<{name}>"),
                ))
            }
            None => Ok(Compiled {
                paths,
                template: self.template.clone(),
                template_bytes: self.template.to_string().len(),
                placeholders,
            }),
        }
    }
}

impl Compiled {
    /// Estimates the largest result for an event of this size.
    pub fn result_bytes_max(&self, event_bytes: usize) -> usize {
        RESULT_BYTES_MAX.min(self.template_bytes + self.placeholders.len() * event_bytes)
    }

    /// Fills the template with values of the event. They are copied as text, because parsing would
    /// round numbers.
    pub fn render(&self, event: &RawValue) -> Result<String, String> {
        let found = self
            .paths
            .iter()
            .filter_map(|(name, steps)| Some((name.as_str(), follow(event, steps)?.get())));
        let values: BTreeMap<&str, &str> = found.collect();
        let filled = self
            .placeholders
            .iter()
            .filter_map(|name| values.get(name.as_str()));
        if self.template_bytes + filled.map(|json| json.len()).sum::<usize>() > RESULT_BYTES_MAX {
            return Err(format!(
                "the result of the transform has more than {RESULT_BYTES_MAX} bytes: use fewer or smaller values in its template"
            ));
        }
        Ok(fill(&self.template, &values))
    }
}

/// Returns the JSON text of a template, given the JSON text of each name.
fn fill(template: &Value, values: &BTreeMap<&str, &str>) -> String {
    match template {
        Value::String(text) => {
            if let Some(name) = sole_placeholder(text) {
                return one_line(values.get(name).copied().unwrap_or("null"));
            }
            let piece = |(literal, name): (&str, Option<&str>)| {
                let json = name
                    .and_then(|name| values.get(name))
                    .copied()
                    .unwrap_or_default();
                format!(
                    "{literal}{}",
                    serde_json::from_str::<String>(json).unwrap_or_else(|_| one_line(json))
                )
            };
            Value::String(pieces(text).map(piece).collect()).to_string()
        }
        Value::Array(elements) => {
            format!(
                "[{}]",
                elements
                    .iter()
                    .map(|element| fill(element, values))
                    .collect::<Vec<_>>()
                    .join(",")
            )
        }
        Value::Object(fields) => {
            let field = |(name, field): (&String, &Value)| {
                format!("{}:{}", Value::from(name.as_str()), fill(field, values))
            };
            format!(
                "{{{}}}",
                fields.iter().map(field).collect::<Vec<_>>().join(",")
            )
        }
        other => other.to_string(),
    }
}

/// Removes line breaks and indentation. JSON has no line breaks within strings.
fn one_line(json: &str) -> String {
    json.lines().map(str::trim_ascii).collect()
}

/// Returns the name if the string is a single placeholder.
fn sole_placeholder(text: &str) -> Option<&str> {
    let mut pieces = pieces(text);
    match (pieces.next(), pieces.next()) {
        (Some(("", Some(name))), None) => Some(name),
        _ => None,
    }
}

/// Splits a string into literals, each with the placeholder after it. A `<` without a name and `>`
/// is literal.
fn pieces(text: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    let mut rest = text;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let mut from = 0;
        while let Some(open) = rest[from..].find('<').map(|at| from + at) {
            let after = &rest[open + 1..];
            let len = after
                .bytes()
                .take_while(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'))
                .count();
            if len > 0 && after.as_bytes().get(len) == Some(&b'>') {
                let piece = (&rest[..open], Some(&after[..len]));
                rest = &after[len + 1..];
                return Some(piece);
            }
            from = open + 1;
        }
        Some((std::mem::take(&mut rest), None))
    })
}

fn visit(value: &Value, see: &mut impl FnMut(&str)) {
    match value {
        Value::String(text) => see(text),
        Value::Array(elements) => elements.iter().for_each(|element| visit(element, see)),
        Value::Object(fields) => fields.values().for_each(|field| visit(field, see)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn steps(path: &str) -> Option<Vec<Step>> {
    let rest = path.strip_prefix('$')?;
    if rest.is_empty() {
        return Some(Vec::new());
    }
    let mut steps = Vec::new();
    for part in rest.strip_prefix('.')?.split('.') {
        let (field, elements) = part
            .split_once('[')
            .map_or((part, ""), |(field, elements)| (field, elements));
        if field.is_empty() || part.contains('[') == elements.is_empty() {
            return None;
        }
        steps.push(Step::Field(field.to_owned()));
        for element in elements.split('[').filter(|_| !elements.is_empty()) {
            steps.push(Step::Element(element.strip_suffix(']')?.parse().ok()?));
        }
    }
    Some(steps)
}

fn follow<'a>(event: &'a RawValue, steps: &[Step]) -> Option<&'a RawValue> {
    steps.iter().try_fold(event, |value, step| match step {
        Step::Field(name) => serde_json::from_str::<BTreeMap<String, &RawValue>>(value.get())
            .ok()?
            .remove(name),
        Step::Element(at) => serde_json::from_str::<Vec<&RawValue>>(value.get())
            .ok()?
            .get(*at)
            .copied(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn transform(paths: Value, template: Value) -> Transform {
        serde_json::from_value(json!({"paths": paths, "template": template})).unwrap()
    }

    fn render(transform: &Compiled, event: &Value) -> Value {
        let event = RawValue::from_string(format!("{event:#}")).unwrap();
        serde_json::from_str(&transform.render(&event).unwrap()).unwrap()
    }

    #[test]
    fn long_numbers_keep_their_digits() {
        let event =
            RawValue::from_string(r#"{"n": 1234567890123456789012.50}"#.to_owned()).unwrap();
        let compiled = transform(json!({"n": "$.n"}), json!(["<n>", "n=<n>"]))
            .compile()
            .unwrap();
        assert_eq!(
            compiled.render(&event).unwrap(),
            r#"[1234567890123456789012.50,"n=1234567890123456789012.50"]"#
        );
    }

    #[test]
    fn only_a_sole_placeholder_keeps_its_type() {
        let event = json!({"data": {"delay": 121.5, "flight": "UA<1>", "legs": [{"to": "EWR"}], "nothing": null}});
        let paths = json!({"d": "$.data.delay", "f": "$.data.flight", "to": "$.data.legs[0].to", "none": "$.data.gone", "all": "$.data.legs", "n": "$.data.nothing"});
        let template = json!({"late": "<d>", "text": "<f> to <to>: <d> min, a < b <none>!", "list": ["<all>", "<none>", 7, true], "n": "<n>", "two": "<d><d>"});
        let rendered = render(&transform(paths, template).compile().unwrap(), &event);
        assert_eq!(
            rendered,
            json!({"late": 121.5, "text": "UA<1> to EWR: 121.5 min, a < b !", "list": [[{"to": "EWR"}], null, 7, true], "n": null, "two": "121.5121.5"})
        );
        let whole = transform(json!({"event": "$"}), json!("<event>"))
            .compile()
            .unwrap();
        assert_eq!(render(&whole, &event), event);
    }

    #[test]
    fn wrong_paths_and_unknown_names_are_refused() {
        for path in [
            "", "data", "$data", "$.", "$.a[", "$.a[x]", "$.a[]", "$.[0]", "$.a..b",
        ] {
            assert!(
                transform(json!({"x": path}), json!("<x>"))
                    .compile()
                    .is_err(),
                "{path}"
            );
        }
        let (field, expected, found) = transform(json!({"x": "$.a"}), json!([{"b": "<y>"}]))
            .compile()
            .unwrap_err();
        assert_eq!(
            (field.as_str(), expected.as_str(), found.as_str()),
            ("transform.template", "names that paths has (x)", "<y>")
        );
    }
}
