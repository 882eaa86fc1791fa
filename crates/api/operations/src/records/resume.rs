//! Position of a reader in the form that a client needs to continue after an interruption.

use chrono::{DateTime, SecondsFormat};
use millstream_task::Error;
use millstream_types::{ErrorKind, Offset, TimestampMs, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Next offset of each partition, by its index.
type Offsets = BTreeMap<i32, i64>;

/// Position of a reader. The response begins with it if the request sets `show_start`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReadPosition {
    /// A topic that is deleted and created again gets another id, and its offsets name other
    /// records.
    pub topic_id: String,
    offsets: Offsets,
    /// The request's `since` as a date and time, because an age would mean another time in the next
    /// request.
    since: Option<String>,
}

impl ReadPosition {
    pub(super) fn new(
        topic: TopicId,
        starts: impl Iterator<Item = (TopicPartition, Offset)>,
        since: Option<TimestampMs>,
    ) -> Self {
        let since = since.and_then(|time| DateTime::from_timestamp_millis(time.0));
        Self {
            topic_id: topic.to_string(),
            offsets: starts
                .map(|(partition, start)| (partition.partition.0, start.0))
                .collect(),
            since: since.map(|time| time.to_rfc3339_opts(SecondsFormat::Millis, true)),
        }
    }

    /// Moves past a record that the client has received.
    pub fn advance(&mut self, partition: i32, offset: i64) {
        self.offsets.insert(partition, offset.saturating_add(1));
    }

    /// Makes `query` begin at this position.
    pub fn resume(&self, query: &mut super::Consume) {
        let offsets: Vec<_> = self
            .offsets
            .iter()
            .map(|(partition, offset)| format!("{partition}:{offset}"))
            .collect();
        (query.from, query.since, query.offsets) =
            (None, self.since.clone(), Some(offsets.join(",")));
    }
}

/// Parses a list such as `0:41,2:7`.
pub(super) fn parse_offsets(list: &str) -> Result<Offsets, Error> {
    let one = |item: &str| {
        let (partition, offset) = item.split_once(':')?;
        Some((
            partition.trim().parse().ok()?,
            offset.trim().parse().ok().filter(|offset| *offset >= 0)?,
        ))
    };
    list.split(',').map(one).collect::<Option<_>>().ok_or_else(|| {
        let message =
            format!("{list:?} is not a list of offsets: expected PARTITION:OFFSET with commas, such as 0:41,2:7");
        Error::new(ErrorKind::Invalid, message)
    })
}
