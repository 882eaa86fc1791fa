//! Compatibility checks between versions of a schema.

mod avro;
mod json;
mod protobuf;

use crate::schema::{Body, Schema};
use crate::{Error, SchemaLookup, SchemaType};
use serde::{Deserialize, Serialize};
use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;

/// Compatibility level of a subject. The names are those of the registry API; stored: never rename.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Level {
    /// New versions are not checked.
    None,
    /// Consumers with the new schema can read data of the latest version.
    #[default]
    Backward,
    /// Consumers with the new schema can read data of all previous versions.
    BackwardTransitive,
    /// Consumers with the latest version can read data of the new schema.
    Forward,
    /// Consumers with any previous version can read data of the new schema.
    ForwardTransitive,
    /// Backward and forward compatible.
    Full,
    /// Backward and forward compatible with all previous versions.
    FullTransitive,
}

/// Names of the levels.
const LEVELS: [(Level, &str); 7] = [
    (Level::None, "NONE"),
    (Level::Backward, "BACKWARD"),
    (Level::BackwardTransitive, "BACKWARD_TRANSITIVE"),
    (Level::Forward, "FORWARD"),
    (Level::ForwardTransitive, "FORWARD_TRANSITIVE"),
    (Level::Full, "FULL"),
    (Level::FullTransitive, "FULL_TRANSITIVE"),
];

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            LEVELS
                .iter()
                .find(|(level, _)| level == self)
                .map_or("", |(_, word)| word),
        )
    }
}

impl FromStr for Level {
    type Err = Error;

    fn from_str(word: &str) -> Result<Self, Error> {
        let upper = word.to_ascii_uppercase();
        let found = LEVELS.iter().find(|(_, name)| *name == upper);
        found
            .map(|(level, _)| *level)
            .ok_or_else(|| Error::UnknownLevel {
                word: word.to_owned(),
            })
    }
}

/// Result of a compatibility check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Compatibility {
    /// Reasons against the new version. Empty if it is compatible.
    pub conflicts: Vec<String>,
}

impl Compatibility {
    #[must_use]
    pub fn is_compatible(&self) -> bool {
        self.conflicts.is_empty()
    }

    /// Checks `new` against the previous versions, oldest first.
    #[must_use]
    pub fn check(level: Level, new: &Schema, before: &[Schema]) -> Self {
        Self::check_each(level, new, before.iter())
    }

    /// Checks `new` against the versions of a subject. It parses only those that the level needs.
    #[must_use]
    pub fn check_in(level: Level, new: &Schema, subject: &str, lookup: &dyn SchemaLookup) -> Self {
        let versions = lookup.version_ids(subject).into_iter();
        let before = versions.filter_map(|(version, _)| Schema::at(subject, version, lookup));
        Self::check_each(level, new, before)
    }

    fn check_each(
        level: Level,
        new: &Schema,
        mut before: impl DoubleEndedIterator<Item = impl Borrow<Schema>>,
    ) -> Self {
        let (backward, forward, all) = match level {
            Level::None => return Self::default(),
            Level::Backward => (true, false, false),
            Level::BackwardTransitive => (true, false, true),
            Level::Forward => (false, true, false),
            Level::ForwardTransitive => (false, true, true),
            Level::Full => (true, true, false),
            Level::FullTransitive => (true, true, true),
        };
        let latest = before.next_back();
        let earlier = all.then_some(before).into_iter().flatten();
        let mut conflicts = Vec::new();
        for old in earlier.chain(latest) {
            let old = old.borrow();
            if backward {
                let found = read(old, new);
                conflicts.extend(found.into_iter().map(|conflict| {
                    format!("the new schema can't read what the old one wrote: {conflict}")
                }));
            }
            if forward {
                let found = read(new, old);
                conflicts.extend(found.into_iter().map(|conflict| {
                    format!("the old schema can't read what the new one writes: {conflict}")
                }));
            }
        }
        Self { conflicts }
    }
}

/// Maximum number of conflicts listed for a pair of schemas.
const CONFLICTS_MAX: usize = 100;

fn read(writer: &Schema, reader: &Schema) -> Vec<String> {
    match (&writer.body, &reader.body) {
        (Body::Avro(writer), Body::Avro(reader)) => avro::conflicts(&writer.nodes, &reader.nodes),
        (Body::Json(writer), Body::Json(reader)) => json::conflicts(writer, reader),
        (Body::Protobuf(writer), Body::Protobuf(reader)) => protobuf::conflicts(writer, reader),
        _ => vec![other_type(writer.schema_type(), reader.schema_type())],
    }
}

fn other_type(writer: SchemaType, reader: SchemaType) -> String {
    format!("one is {writer} and the other is {reader}")
}
