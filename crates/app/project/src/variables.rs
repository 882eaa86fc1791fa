//! Replaces `${var:NAME}` in specs and statements.

use millstream_task::object::did_you_mean;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

const OPENING: &str = "${var:";

/// The variables of a project.
#[derive(Default)]
pub struct Variables {
    values: Map<String, Value>,
    /// Variables that `[vars]` declares or a file uses.
    known: BTreeSet<String>,
    /// Problems of the texts so far.
    pub problems: Vec<String>,
}

impl Variables {
    /// Combines the defaults of `[vars]` with the values that override them.
    pub fn new(mut defaults: Map<String, Value>, given: &Map<String, Value>) -> Self {
        let known = defaults.keys().cloned().collect();
        defaults.extend(given.clone());
        Self {
            values: defaults,
            known,
            problems: Vec::new(),
        }
    }

    /// Replaces the variables in all texts and keys. A text that is one variable takes its type.
    pub fn replace(&mut self, value: &Value) -> Value {
        match value {
            Value::String(text) => match split(text) {
                Some(("", name, "")) => self.value(name),
                _ => Value::String(self.replace_in_text(text)),
            },
            Value::Array(items) => items.iter().map(|item| self.replace(item)).collect(),
            Value::Object(fields) => fields
                .iter()
                .map(|(key, field)| (self.replace_in_text(key), self.replace(field)))
                .collect(),
            Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
        }
    }

    pub fn replace_in_text(&mut self, mut text: &str) -> String {
        let mut replaced = String::new();
        while let Some((before, name, after)) = split(text) {
            replaced.push_str(before);
            match self.value(name) {
                Value::String(value) => replaced.push_str(&value),
                other => replaced.push_str(&other.to_string()),
            }
            text = after;
        }
        if text.contains(OPENING) {
            self.problems
                .push(format!("{OPENING} has no end: expected {OPENING}NAME}}"));
        }
        replaced + text
    }

    /// Returns a problem for each given variable that the project does not have. A misspelled one
    /// would leave the default in effect.
    pub fn unused(&self) -> Vec<String> {
        let unused = self
            .values
            .keys()
            .filter(|name| !self.known.contains(*name));
        let problem = |name: &String| {
            let advice = did_you_mean(name, self.known.iter().map(String::as_str))
                .unwrap_or_else(|| "remove it, or declare it in [vars]".to_owned());
            format!("--vars sets {name:?}, which the project does not use: {advice}")
        };
        unused.map(problem).collect()
    }

    fn value(&mut self, name: &str) -> Value {
        self.known.insert(name.to_owned());
        if let Some(value) = self.values.get(name) {
            return value.clone();
        }
        let advice = did_you_mean(name, self.values.keys().map(String::as_str))
            .unwrap_or_else(|| "add it to [vars], or to the file of --vars".to_owned());
        self.problems
            .push(format!("the variable {name:?} is not set: {advice}"));
        Value::Null
    }
}

/// Splits a text at its first variable: the text before it, its name, and the text after it.
fn split(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_once(OPENING)?;
    let (name, after) = rest.split_once('}')?;
    Some((before, name, after))
}
