//! Decides whether a *step*, which is a stream or a function, keeps the key of the table that it
//! reads. Its output is then a table too. Any other step writes *events*, one for each change.
//!
//! No spec stores the decision, because a step can be older than its input. A step that keeps the
//! key declares it in its output, and finds it there at each start.

use super::Footprint;
use crate::TopicView;
use millstream_types::{PRIMARY_KEY, SQL_TABLE, primary_key_columns};
use std::collections::BTreeSet;

/// Last key column of a view whose rows can be equal. It is no column of the rows.
const COPY: &str = "_copy";

/// The effect of an object on the keys of its inputs, as far as its spec tells.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Keys {
    /// It is no step, or its author has asked for events.
    #[default]
    Unconcerned,
    /// It cannot keep a key, for a reason such as "it has state".
    Lost(&'static str),
    /// It turns each record of its one input into at most one of its one output.
    Passed(Passage),
}

/// The way of a row through a step that can keep a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Passage {
    /// Columns that it leaves unchanged, or `None` if only its results show that.
    pub columns: Option<BTreeSet<String>>,
    /// Set if it can leave rows out.
    pub filters: bool,
    /// Set if the spec is older than its input's key, or than tables. It writes events as before.
    pub is_outdated: bool,
}

/// The records that a step writes for the changes of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Written {
    /// The rows of a table with the same key.
    Table,
    /// Events, for this reason.
    Events(String),
    /// Events, although the step could keep the key after a new deploy or with an empty output.
    EventsAsBefore,
}

/// The topics of a step, and the other objects.
pub struct Surroundings<'a> {
    /// An input of the step that is a table.
    pub input: &'a TopicView,
    /// The first output, if it exists.
    pub output: Option<&'a TopicView>,
    /// Set if that output has no records.
    pub is_empty: bool,
    /// Set if another object writes to it.
    pub is_shared: bool,
}

impl Footprint {
    /// Returns the inputs whose changes a step processes.
    pub fn changing_inputs(&self) -> impl Iterator<Item = &String> {
        let is_step = self.keys != Keys::Unconcerned;
        let inputs = self.inputs.iter();
        inputs.filter(move |name| is_step && !self.by_key.contains(name))
    }
}

impl Keys {
    /// Decides about a step that reads a table.
    #[must_use]
    pub fn decide(&self, found: &Surroundings<'_>) -> Written {
        let events = |reason: &str| Written::Events(reason.to_owned());
        let passage = match self {
            Self::Unconcerned => return events("it reads the changes"),
            Self::Lost(reason) => return events(reason),
            Self::Passed(passage) => passage,
        };
        let key = key_of(found.input);
        let is_kept = |name: &String| {
            name != COPY && passage.columns.as_ref().is_none_or(|it| it.contains(name))
        };
        if let Some(name) = key.iter().find(|name| !is_kept(name)) {
            return Written::Events(format!(
                "its results lack the key column {name:?}, unchanged and under that name"
            ));
        }
        match found.output {
            _ if found.is_shared => events("it is not the only writer of its output"),
            Some(output) if output.configs.contains_key(SQL_TABLE) => {
                events("`CREATE TABLE` has made its output, whose other rows it must not delete")
            }
            Some(output) if output.is_table() && key_of(output) != key => {
                events("its output has another key")
            }
            Some(output) if !output.is_table() && forbids_compaction(output) => {
                events("the options of its output rule out cleanup.policy=compact")
            }
            _ if passage.is_outdated => Written::EventsAsBefore,
            Some(output) if !output.is_table() && !found.is_empty => Written::EventsAsBefore,
            _ => Written::Table,
        }
    }
}

/// Returns the columns of a topic's primary key.
pub(crate) fn key_of(topic: &TopicView) -> Vec<String> {
    primary_key_columns(topic.configs.get(PRIMARY_KEY).map_or("", String::as_str))
}

fn forbids_compaction(topic: &TopicView) -> bool {
    let option = |name: &str| topic.configs.get(name).map(String::as_str);
    option("remote.storage.enable") == Some("true")
        || option("cleanup.policy").is_some_and(|policy| policy != "compact")
}
