//! Local and remote segments of a partition, for the table `system.segments`.

use crate::report::Probe;
use crate::{Failure, Router, tier_error};
use millstream_peer::Api;
use millstream_storage::LocalSegment;
use millstream_task::Error;
use millstream_tier::Entry;
use millstream_types::{ErrorKind, Offset, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::time::Duration;

/// A segment on the leader's disk, in the object store, or in both.
#[derive(Debug, Serialize, Deserialize)]
pub struct StoredSegment {
    pub topic: String,
    pub partition: i32,
    pub offsets: Range<Offset>,
    pub bytes: u64,
    pub max_timestamp: Option<TimestampMs>,
    /// `hot`, `cold` or `both`.
    pub state: String,
    /// Path of the log file in the object store.
    pub object: Option<String>,
}

impl Router {
    /// Lists the segments of all partitions.
    ///
    /// # Errors
    /// A node is missing, so that the list would be incomplete.
    pub async fn segments(&self) -> Result<Vec<StoredSegment>, Error> {
        let probes = self.all_partitions().into_iter().map(ListSegments);
        let mut segments = Vec::new();
        for answer in self.probe(probes.collect()).await {
            match answer {
                Err(deleted) if deleted.kind == ErrorKind::NotFound => {}
                answer => segments.extend(answer?),
            }
        }
        Ok(segments)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ListSegments(TopicPartition);

impl Probe for ListSegments {
    const API: Api = Api::ListSegments;
    type Answer = Vec<StoredSegment>;

    fn partition(&self) -> TopicPartition {
        self.0
    }

    async fn run(&self, node: &Router, _: Duration) -> Result<Self::Answer, Failure> {
        let Ok(handle) = node.partitions.get(self.0) else {
            return Ok(Vec::new());
        };
        let local = handle.log().local_segments().await;
        let local = local.map_err(|error| Error::new(error.kind(), error.to_string()))?;
        let cold = match node.tier.manifest(self.0) {
            Some(manifest) => node.tier.segments(&manifest).await.map_err(tier_error)?,
            None => Vec::new(),
        };
        let segments = merge(&local, &cold).into_iter().map(|row| StoredSegment {
            topic: handle.topic().to_owned(),
            partition: self.0.partition.0,
            offsets: row.base..row.next,
            bytes: row.bytes,
            max_timestamp: row.max_timestamp,
            state: row.state.text().to_owned(),
            object: row.cold.and_then(|cold| node.tier.log_object(self.0, cold)),
        });
        Ok(segments.collect())
    }
}

/// Location of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Only on the local disk.
    Hot,
    /// Only in the object store.
    Cold,
    /// In the object store and on the local disk.
    Both,
}

impl State {
    /// Value in the table.
    const fn text(self) -> &'static str {
        match self {
            Self::Hot => "hot",
            Self::Cold => "cold",
            Self::Both => "both",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Row<'a> {
    /// First offset.
    base: Offset,
    /// Offset after the last record.
    next: Offset,
    /// Size of the log file.
    bytes: u64,
    /// Largest timestamp, or `None` if no record has one.
    max_timestamp: Option<TimestampMs>,
    state: State,
    /// Metadata of the copy in the object store.
    cold: Option<&'a Entry>,
}

/// Merges local and remote segments in offset order. Segments with the same offsets and size are
/// one row. Others stay separate, because a new leader may have rolled its segments at different
/// offsets.
fn merge<'a>(local: &[LocalSegment], cold: &'a [Entry]) -> Vec<Row<'a>> {
    let is_copy = |one: &LocalSegment, other: &Entry| {
        (one.base, one.next, one.size) == (other.base, other.end, other.bytes)
    };
    let time = |largest: TimestampMs| (largest != TimestampMs::NONE).then_some(largest);
    let cold_rows = cold.iter().map(|segment| Row {
        base: segment.base,
        next: segment.end,
        bytes: segment.bytes,
        max_timestamp: time(segment.max_timestamp),
        state: if local.iter().any(|one| is_copy(one, segment)) {
            State::Both
        } else {
            State::Cold
        },
        cold: Some(segment),
    });
    let only_local = local
        .iter()
        .filter(|one| !cold.iter().any(|segment| is_copy(one, segment)));
    let local_rows = only_local.map(|one| Row {
        base: one.base,
        next: one.next,
        bytes: one.size,
        max_timestamp: time(one.max_timestamp),
        state: State::Hot,
        cold: None,
    });
    let mut rows: Vec<Row<'a>> = cold_rows.chain(local_rows).collect();
    rows.sort_by_key(|row| (row.base, row.next));
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    fn local(base: i64, next: i64) -> LocalSegment {
        LocalSegment {
            base: Offset(base),
            next: Offset(next),
            size: (next - base) as u64,
            max_timestamp: TimestampMs::NONE,
        }
    }

    fn cold(base: i64, end: i64) -> Entry {
        Entry {
            base: Offset(base),
            end: Offset(end),
            bytes: (end - base) as u64,
            max_timestamp: TimestampMs(9),
            ..Entry::default()
        }
    }

    #[test]
    fn local_and_remote_copy_are_one_row() {
        let cold = [cold(0, 10), cold(10, 25)];
        let rows = merge(&[local(10, 25), local(25, 30)], &cold);
        let seen: Vec<_> = rows
            .iter()
            .map(|row| (row.base.0, row.next.0, row.state, row.cold.is_some()))
            .collect();
        assert_eq!(
            seen,
            [
                (0, 10, State::Cold, true),
                (10, 25, State::Both, true),
                (25, 30, State::Hot, false)
            ]
        );
        assert_eq!(
            (rows[0].max_timestamp, rows[2].max_timestamp),
            (Some(TimestampMs(9)), None)
        );
    }

    #[test]
    fn segments_with_other_boundaries_stay_separate() {
        let cold = [cold(0, 10)];
        let states: Vec<State> = merge(&[local(0, 8), local(8, 12)], &cold)
            .iter()
            .map(|row| row.state)
            .collect();
        assert_eq!(states, [State::Hot, State::Cold, State::Hot]);
    }
}
