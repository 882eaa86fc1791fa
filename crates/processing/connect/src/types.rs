//! Registry of connector types. It answers all questions about a spec that need no I/O.

mod erased;
mod object;

pub(crate) use erased::{ErasedType, Factory, SinkFactory, SourceFactory};

use crate::problem;
use crate::{ConnectorType, Direction, Error, Problem, Sink, Source, Spec};
use erased::Registered;
use millstream_secret::{self as secret, Secrets};
use millstream_task::is_pattern;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Connector types of a node.
#[derive(Clone, Default)]
pub struct ConnectorTypes {
    types: BTreeMap<&'static str, Arc<dyn ErasedType>>,
}

impl ConnectorTypes {
    /// Adds a source type.
    ///
    /// # Panics
    /// One of the type's `secret_fields` is not among its settings.
    #[must_use]
    pub fn with_source<S: Source>(mut self, source: S) -> Self {
        self.types
            .insert(source.about().name, Arc::new(Registered::source(source)));
        self
    }

    /// Adds a sink type.
    ///
    /// # Panics
    /// One of the type's `secret_fields` is not among its settings.
    #[must_use]
    pub fn with_sink<S: Sink>(mut self, sink: S) -> Self {
        self.types
            .insert(sink.about().name, Arc::new(Registered::sink(sink)));
        self
    }

    /// Describes all types, sorted by name.
    #[must_use]
    pub fn list(&self) -> Vec<ConnectorType> {
        self.types.values().map(|known| known.describe()).collect()
    }

    /// Describes one type, or returns `None` if it does not exist.
    #[must_use]
    pub fn describe(&self, name: &str) -> Option<ConnectorType> {
        self.types.get(name).map(|known| known.describe())
    }

    /// Returns the direction of a type, or `None` if it does not exist.
    #[must_use]
    pub fn direction(&self, name: &str) -> Option<Direction> {
        self.types.get(name).map(|known| known.direction())
    }

    /// Validates a spec as far as possible without contacting the external system.
    ///
    /// # Errors
    /// All invalid fields.
    pub fn check(&self, spec: &Value) -> Result<Spec, Error> {
        let parsed = self.check_form(spec)?;
        self.check_values(&parsed)
            .map_err(|error| error.mask_secrets(&self.secrets_in(spec)))?;
        Ok(parsed)
    }

    /// Returns a stored position of the source `spec`, changed so that it copies `tables` again.
    ///
    /// # Errors
    /// The type takes no snapshots, or the source does not read one of the tables.
    pub fn snapshot(
        &self,
        spec: &Value,
        position: Value,
        tables: &[String],
    ) -> Result<Value, Error> {
        let spec = self.check(spec)?;
        self.get(&spec.kind)?
            .snapshot(&Value::Object(spec.settings), position, tables)
    }

    /// Returns a stored position of the source `spec` without its lasting warnings about `tables`.
    ///
    /// # Errors
    /// The type has no such warnings, or the source does not read one of the tables.
    pub fn accept(&self, spec: &Value, position: Value, tables: &[String]) -> Result<Value, Error> {
        let spec = self.check(spec)?;
        self.get(&spec.kind)?
            .accept(&Value::Object(spec.settings), position, tables)
    }

    /// Validates the names and types of a spec's fields.
    pub(crate) fn check_form(&self, spec: &Value) -> Result<Spec, Error> {
        self.parse(spec)
            .map_err(|error| error.mask_secrets(&self.secrets_in(spec)))
    }

    pub(crate) fn secret_fields(&self, spec: &Value) -> &'static [&'static str] {
        type_name(spec)
            .and_then(|name| self.types.get(name))
            .map_or(&[], |known| known.about().secret_fields)
    }

    /// Returns the secrets that are written directly into a spec.
    pub(crate) fn secrets_in(&self, spec: &Value) -> Secrets {
        secret::inline_secrets(&spec["settings"], self.secret_fields(spec))
    }

    pub(crate) fn get(&self, name: &str) -> Result<&dyn ErasedType, Error> {
        self.types.get(name).map(Arc::as_ref).ok_or_else(|| {
            let known: Vec<&str> = self.types.keys().copied().collect();
            Error::UnknownType {
                name: name.to_owned(),
                known: known.join(", "),
            }
        })
    }

    fn parse(&self, spec: &Value) -> Result<Spec, Error> {
        let known = type_name(spec).map(|name| self.get(name)).transpose()?;
        let parse = |value: &Value| {
            serde_json::from_value::<Spec>(value.clone())
                .err()
                .map(|error| error.to_string())
        };
        let mut problems = problem::check("", Spec::schema(), spec, parse);
        problems.extend(known.and_then(|known| topics_problem(known, &spec["topics"])));
        let settings = spec
            .get("settings")
            .cloned()
            .unwrap_or_else(|| Value::Object(serde_json::Map::new()));
        problems.extend(
            known
                .filter(|_| settings.is_object())
                .map(|known| known.problems(&settings))
                .unwrap_or_default(),
        );
        if !problems.is_empty() {
            return Err(Error::Spec(problems));
        }
        serde_json::from_value(spec.clone()).map_err(|error| {
            Error::Spec(vec![Problem {
                field: "spec".to_owned(),
                value: None,
                expected: error.to_string(),
            }])
        })
    }

    fn check_values(&self, parsed: &Spec) -> Result<(), Error> {
        let known = self.get(&parsed.kind)?;
        let about = known.about();
        if about.one_topic && parsed.topics.len() != 1 {
            let name = about.name.to_owned();
            return Err(Error::OneTopic {
                name,
                direction: known.direction(),
                count: parsed.topics.len(),
            });
        }
        let takes_patterns = known.direction() == Direction::Sink && !about.one_topic;
        if let Some(pattern) = parsed.topics.iter().find(|name| is_pattern(name))
            && !takes_patterns
        {
            return Err(Error::Spec(vec![Problem {
                field: "topics".to_owned(),
                value: Some(format!("{pattern:?}")),
                expected: format!("a topic name: the type {:?} takes no patterns", about.name),
            }]));
        }
        if let Some(text) = &parsed.verify_every
            && let Err(expected) = millstream_task::check_interval(text)
        {
            return Err(Error::Spec(vec![Problem {
                field: "verify_every".to_owned(),
                value: Some(format!("{text:?}")),
                expected: expected.to_owned(),
            }]));
        }
        known.check(&Value::Object(parsed.settings.clone()))
    }
}

/// Returns the type of a spec that need not parse: its secrets are masked, and all of its problems
/// are reported at once.
fn type_name(spec: &Value) -> Option<&str> {
    spec["type"].as_str()
}

/// Checks that a spec has topics, unless its type names them itself.
fn topics_problem(known: &dyn ErasedType, topics: &Value) -> Option<Problem> {
    let has_topics = !topics.is_null() && topics.as_array().is_none_or(|list| !list.is_empty());
    let expected = match (has_topics, known.declares_topics()) {
        (false, false) => "at least one topic".to_owned(),
        (true, true) => format!(
            "none, because the type {:?} names its topics itself: see `millstream connector types {}`",
            known.about().name,
            known.about().name
        ),
        (true, false) | (false, true) => return None,
    };
    Some(Problem {
        field: "topics".to_owned(),
        value: (!topics.is_null()).then(|| topics.to_string()),
        expected,
    })
}
