//! Transforms events with a JSON template that refers to values of the event.
//!
//! ```text
//! {"paths": {"minutes": "$.data.dep_delay", "flight": "$.data.flight"},
//!  "template": {"text": "flight <flight> is late", "minutes": "<minutes>"}}
//! ```
//! A string that consists only of `<name>` becomes the value with its type, or null if the event
//! has none. Within a longer string the value becomes text.
//!
//! A template can also be JSON text in a string, as in EventBridge: `"{\"minutes\": <minutes>}"`.
//! There a placeholder becomes a value outside of quotes, and text within them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum size of a template with the values that are filled in.
const RESULT_BYTES_MAX: usize = 4 << 20;
/// Maximum number of steps of all paths together. Each step reads a part of the event.
const STEPS_MAX: usize = 500;

/// Prefix of the variables that EventBridge defines, and their names after it.
const AWS: &str = "aws.events.";
const AWS_NAMES: [&str; 5] = [
    "rule-arn",
    "rule-name",
    "event.ingestion-time",
    "event",
    "event.json",
];

/// Values of EventBridge's variables.
#[derive(Default)]
pub(crate) struct Variables<'a> {
    pub rule_name: &'a str,
    pub rule_arn: &'a str,
    pub time_ms: i64,
}

/// Transform in the spec of a rule.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Transform {
    /// Names and the paths of their values in the event: `$`, `$.field.field`, `$.list[0]`,
    /// `$.list[*].field`.
    #[serde(default)]
    pub paths: BTreeMap<String, String>,
    /// Any JSON, with `<name>` in its strings, or a string with an `InputTemplate` of EventBridge.
    pub template: Value,
}

/// A validated transform.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Compiled {
    paths: BTreeMap<String, Vec<Step>>,
    template: Value,
    template_bytes: usize,
    /// Set if the template is a string with JSON text.
    is_text: bool,
    /// Name of each placeholder in the template.
    placeholders: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Field(String),
    Element(usize),
    Elements,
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
        let is_reserved = |name: &str| {
            name.strip_prefix(AWS)
                .is_some_and(|name| AWS_NAMES.contains(&name))
        };
        match placeholders
            .iter()
            .find(|name| !paths.contains_key(*name) && !is_reserved(name))
        {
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
                is_text: self.is_text()?,
                placeholders,
            }),
        }
    }

    /// Returns whether the template is JSON text. Any other string stands for itself.
    fn is_text(&self) -> Result<bool, (String, String, String)> {
        let text = self.template.as_str().unwrap_or_default().trim_start();
        let sample = fill_text(text, &BTreeMap::new());
        // EventBridge also takes several lines, each with a string.
        let mut values = serde_json::Deserializer::from_str(&sample).into_iter::<Value>();
        match values.find_map(Result::err) {
            Some(error) if text.starts_with('{') => Err((
                "transform.template".to_owned(),
                "JSON text with <name> in place of values".to_owned(),
                format!("an error: {error}"),
            )),
            error => Ok(error.is_none() && text.starts_with(['{', '[', '"'])),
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
    pub fn render(&self, event: &RawValue, variables: &Variables<'_>) -> Result<String, String> {
        let names: BTreeSet<&str> = self.placeholders.iter().map(String::as_str).collect();
        let value = |name: &str| match self.paths.get(name) {
            Some(steps) => follow(event, steps),
            None => variables.json(name, event).map(Cow::Owned),
        };
        let found: Vec<_> = names
            .into_iter()
            .filter_map(|name| Some((name, value(name)?)))
            .collect();
        let values: BTreeMap<&str, &str> =
            found.iter().map(|(name, json)| (*name, &**json)).collect();
        let filled = self
            .placeholders
            .iter()
            .filter_map(|name| values.get(name.as_str()));
        if self.template_bytes + filled.map(|json| json.len()).sum::<usize>() > RESULT_BYTES_MAX {
            return Err(format!(
                "the result of the transform has more than {RESULT_BYTES_MAX} bytes: use fewer or smaller values in its template"
            ));
        }
        Ok(match &self.template {
            Value::String(text) if self.is_text => fill_text(text, &values),
            template => fill(template, &values),
        })
    }
}

impl Variables<'_> {
    fn json(&self, name: &str, event: &RawValue) -> Option<String> {
        let quoted = |text: &str| Some(Value::from(text).to_string());
        match name.strip_prefix(AWS)? {
            "rule-arn" => quoted(self.rule_arn),
            "rule-name" => quoted(self.rule_name),
            "event.ingestion-time" => quoted(&crate::attempts::format_time(self.time_ms)),
            "event" => {
                let mut fields: BTreeMap<String, &RawValue> =
                    serde_json::from_str(event.get()).ok()?;
                fields.remove("detail");
                serde_json::to_string(&fields).ok()
            }
            _ => Some(event.get().to_owned()),
        }
    }
}

/// Returns the value of an event at a path as text, which is empty without a value. Returns `None`
/// if `path` is not a path.
pub(crate) fn text_at(event: &[u8], path: &str) -> Option<String> {
    let steps = steps(path)?;
    let json = follow(serde_json::from_slice(event).ok()?, &steps).unwrap_or_default();
    Some(serde_json::from_str(&json).unwrap_or_else(|_| one_line(&json)))
}

/// Fills a template in EventBridge's syntax. Unlike there, a quote in a value cannot end a string.
fn fill_text(template: &str, values: &BTreeMap<&str, &str>) -> String {
    let mut filled = String::new();
    let mut is_quoted = false;
    for (literal, name) in pieces(template) {
        filled.push_str(literal);
        let mut is_escaped = false;
        for byte in literal.bytes() {
            is_quoted ^= byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
        }
        match (name.map(|name| values.get(name).copied()), is_quoted) {
            (None, _) | (Some(None), true) => {}
            (Some(json), false) => filled.push_str(&one_line(json.unwrap_or("null"))),
            (Some(Some(json)), true) => {
                // EventBridge removes the quotes of an object or array within a string.
                let text =
                    serde_json::from_str(json).unwrap_or_else(|_| one_line(json).replace('"', ""));
                let quoted = Value::String(text).to_string();
                filled.push_str(&quoted[1..quoted.len() - 1]);
            }
        }
    }
    filled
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
                .take_while(|byte| {
                    byte.is_ascii_alphanumeric()
                        || matches!(byte, b'_' | b'-')
                        || *byte == b'.' && after.starts_with(AWS)
                })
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
            steps.push(match element.strip_suffix(']')? {
                "*" => Step::Elements,
                index => Step::Element(index.parse().ok()?),
            });
        }
    }
    Some(steps)
}

/// Returns the JSON text at a path.
fn follow<'a>(value: &'a RawValue, steps: &[Step]) -> Option<Cow<'a, str>> {
    let Some((step, rest)) = steps.split_first() else {
        return Some(value.get().into());
    };
    let elements = || serde_json::from_str::<Vec<&'a RawValue>>(value.get()).ok();
    let next = match step {
        Step::Field(name) => serde_json::from_str::<BTreeMap<String, &RawValue>>(value.get())
            .ok()?
            .remove(name)?,
        Step::Element(at) => *elements()?.get(*at)?,
        Step::Elements => {
            let found: Vec<_> = elements()?
                .into_iter()
                .filter_map(|one| follow(one, rest))
                .collect();
            return Some(format!("[{}]", found.join(",")).into());
        }
    };
    follow(next, rest)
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
        serde_json::from_str(&transform.render(&event, &Variables::default()).unwrap()).unwrap()
    }

    #[test]
    fn a_string_is_a_template_of_eventbridge() {
        let event = json!({"id": "a\"b", "detail": {"n": 5, "items": [{"k": "x"}, {"k": "y"}]}});
        let paths =
            json!({"n": "$.detail.n", "id": "$.id", "ks": "$.detail.items[*].k", "no": "$.no"});
        for (template, expected) in [
            (
                r#"{"n": <n>, "id": <id>, "no": <no>}"#,
                json!({"n": 5, "id": "a\"b", "no": null}),
            ),
            (
                r#"["<n>", "\"<id><no>", <ks>, "<ks>"]"#,
                json!(["5", "\"a\"b", ["x", "y"], "[x,y]"]),
            ),
            (r#""n is <n>""#, json!("n is 5")),
            ("[late] <n>", json!("[late] 5")),
            (
                "[<aws.events.event>, <aws.events.event.json>]",
                json!([{"id": "a\"b"}, event]),
            ),
        ] {
            let compiled = transform(paths.clone(), json!(template)).compile().unwrap();
            assert_eq!(render(&compiled, &event), expected);
        }
        for wrong in [r#"{"n": <n>"#, r#"{"n": <m>}"#, "<aws.events.other>"] {
            assert!(transform(paths.clone(), json!(wrong)).compile().is_err());
        }
    }

    #[test]
    fn long_numbers_keep_their_digits() {
        let event =
            RawValue::from_string(r#"{"n": 1234567890123456789012.50}"#.to_owned()).unwrap();
        let compiled = transform(json!({"n": "$.n"}), json!(["<n>", "n=<n>"]))
            .compile()
            .unwrap();
        assert_eq!(
            compiled.render(&event, &Variables::default()).unwrap(),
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
