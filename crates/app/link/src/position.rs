//! The stored position of a link: the facts that its logs can't tell after a restart. It is one
//! record, so it must stay small.

use crate::offsets::Memo;
use crate::stop::Stop;
use millstream_types::{TimestampMs, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of topics that one link copies at a time.
pub const TOPICS_MAX: usize = 3_000;
/// Size limit of the memos. After a restart, a group without one is only moved forward, and
/// gets a warning if it is ahead here.
const MEMO_BYTES_MAX: usize = 300 << 10;
/// Size of a memo in JSON, without its name.
const MEMO_BYTES: usize = 40;

/// Memos by group and topic.
pub type Memos = BTreeMap<String, BTreeMap<String, Memo>>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Rises with each new leader epoch, which is stored before any record of it is copied.
    pub revision: u64,
    /// Topics by their ids in this cluster.
    pub topics: BTreeMap<TopicId, TopicPosition>,
    pub groups: Memos,
    pub promoted: Promoted,
}

/// The promotions of a link. They outlast the deletion of their topics.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promoted {
    pub names: BTreeSet<String>,
    /// Set if the last promotion has left no copy. A new one would make the subjects read-only
    /// again.
    pub is_complete: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicPosition {
    /// For each partition, the epoch of a leader in the source whose log has all copied records.
    pub epochs: Vec<i32>,
    /// Partitions whose first copy is not complete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub loading: Vec<usize>,
    /// No tombstone that is not copied yet was compacted before this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<TimestampMs>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<Stop>,
}

/// Returns as many memos as fit into a position.
pub fn storable(memos: &Memos) -> Memos {
    let mut bytes = 0;
    let fitting = memos.iter().take_while(|(group, topics)| {
        let names = topics.keys().chain([*group]);
        bytes += names.map(|name| name.len() + MEMO_BYTES).sum::<usize>();
        bytes <= MEMO_BYTES_MAX
    });
    fitting
        .map(|(group, topics)| (group.clone(), topics.clone()))
        .collect()
}
