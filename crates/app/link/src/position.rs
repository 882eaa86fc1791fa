//! The stored position of a link: the facts that its logs can't tell after a restart. It is one
//! record, so it must stay small.

use crate::offsets::Memo;
use crate::stop::Stop;
use millstream_types::{Offset, TimestampMs, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of topics that one link copies at a time.
pub const TOPICS_MAX: usize = 3_000;
/// Size limit of the memos. After a restart, a group without one is only moved forward, and
/// gets a warning if it is ahead here.
const MEMO_BYTES_MAX: usize = 300 << 10;
/// Size of a memo in JSON, without its name.
const MEMO_BYTES: usize = 40;
/// Size limit of the bookmarks, and the sizes in JSON of one without offsets and of an offset.
const BOOKMARK_BYTES_MAX: usize = 200 << 10;
const BOOKMARK_BYTES: usize = 120;
const OFFSET_BYTES: usize = 24;

/// Bookmarks by group and topic.
pub type Bookmarks = BTreeMap<String, BTreeMap<String, Bookmark>>;
/// Memos by group and topic.
pub type Memos = BTreeMap<String, BTreeMap<String, Memo>>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Rises with each new leader epoch, which is stored before any record of it is copied.
    pub revision: u64,
    /// Topics by their ids in this cluster.
    pub topics: BTreeMap<TopicId, TopicPosition>,
    pub groups: Memos,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub bookmarks: Bookmarks,
    pub promoted: Promoted,
}

/// The offsets that a moved group has committed in a copy. The deletion of the copy deletes them, and
/// the older offsets of the source must not take their place in the next copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bookmark {
    pub copy: TopicId,
    pub source: TopicId,
    /// Offsets by partition. Empty if they can mean other records in the source.
    pub offsets: Vec<(i32, Offset)>,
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
    fitting(memos, MEMO_BYTES_MAX, |_| MEMO_BYTES)
}

pub fn storable_bookmarks(bookmarks: &Bookmarks) -> Bookmarks {
    fitting(bookmarks, BOOKMARK_BYTES_MAX, |one| {
        BOOKMARK_BYTES + one.offsets.len() * OFFSET_BYTES
    })
}

fn fitting<T: Clone>(
    groups: &BTreeMap<String, BTreeMap<String, T>>,
    bytes_max: usize,
    size: impl Fn(&T) -> usize,
) -> BTreeMap<String, BTreeMap<String, T>> {
    let mut bytes = 0;
    let fitting = groups.iter().take_while(|(group, topics)| {
        let sizes = topics.iter().map(|(name, one)| name.len() + size(one));
        bytes += group.len() + MEMO_BYTES + sizes.sum::<usize>();
        bytes <= bytes_max
    });
    fitting
        .map(|(group, topics)| (group.clone(), topics.clone()))
        .collect()
}
