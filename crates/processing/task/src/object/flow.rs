//! The facts from which [`carry`](super::carry) predicts the harm of a change.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The way of records through one generation of an object. It is a part of its footprint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Flow {
    /// Names and patterns of the topics that it reads.
    pub inputs: Vec<String>,
    /// Inputs of which only the newest record of each key counts.
    pub by_key: Vec<String>,
    /// Number of shards with state that divide each input, if there are several.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub shards: BTreeMap<String, u32>,
    /// Inputs whose deleted records it reads from their Iceberg tables.
    pub history: Vec<String>,
    /// Names and patterns of the topics that get its results.
    pub outputs: Vec<String>,
    /// Columns that a query reads of each input. Without an entry, it may read all.
    pub read_columns: BTreeMap<String, BTreeSet<String>>,
    /// Columns that a query writes to its first output.
    pub columns: BTreeSet<String>,
    /// Columns that only some records of that output have.
    pub partial_columns: BTreeSet<String>,
    /// Types of a view's columns, as its schema spells them.
    pub types: BTreeMap<String, [serde_json::Value; 2]>,
    /// Key columns of that output.
    pub key: Vec<String>,
    /// Table of each input, for a sink that can empty its tables.
    pub targets: BTreeMap<String, String>,
    /// Options that its outputs need if their rows have keys.
    pub options: BTreeMap<String, String>,
    /// Set if its outputs are the only copy of rows that it reads once, so new ones never expire.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_rows: bool,
    /// Objects of which it stores a copy, as `KIND/NAME`. It changes with them.
    pub copies: Vec<String>,
    /// Set if a new object reads the records that its inputs have already.
    pub reads_stored: bool,
    /// Set if it also sends those records out of the cluster.
    pub sends_stored: bool,
    /// Set if a new computation replaces the rows of its output, as for a view.
    pub replaces: bool,
    /// Set if a sink keeps every record even of a compacted topic.
    pub appends: bool,
    /// Set if each result depends on one record, and goes only to the outputs.
    pub is_pure: bool,
}

impl Flow {
    /// Returns whether a column of `old` has another type.
    #[must_use]
    pub fn retypes(&self, old: &Self) -> bool {
        (self.types.iter()).any(|(name, new)| old.types.get(name).is_some_and(|it| it != new))
    }
}

/// An effect of a change that a comparison of the two [`Flow`]s does not show.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// The object starts again like a new one.
    Restart,
    /// The project no longer declares the object. It may still run.
    Retire,
    /// A new target of a rule writes the stored events to this topic.
    Replay(String),
    /// A view is computed again. The node checks the history of the inputs that it keeps.
    Recompute,
    /// That check has found this gap, which the statement allows.
    LostHistory(String),
    /// The object returns to this input, in which it still has old offsets.
    Resume(String),
    /// This topic is deleted, and may be created again.
    NewTopic(String),
    /// New records lack a column.
    RemovedColumn {
        /// Name or pattern of their topics.
        topic: String,
        /// Name of the column.
        column: String,
    },
}

/// A fact about a topic before a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicFact {
    /// A record was written to it.
    Written,
    /// Its cleanup policy includes compaction.
    Compacted,
    /// It has lost its first records.
    Truncated,
    /// Compaction has run on it.
    Cleaned,
    /// The node would refuse to compute its view again, because an input has lost records.
    Irreplaceable,
    /// Its partition count, if shards with state read it.
    Partitions(i32),
}

/// Names of topics, each with a fact that holds for it.
pub type TopicFacts = BTreeSet<(String, TopicFact)>;
