//! Deployments that share the reading of their input, such as the rules of a bus.
//!
//! ```text
//!                                    +-> cursor: operator --+
//! partition -> feed: read, select ---+-> cursor: operator --+-> outlet: one transaction -> topic
//!                                    +-> cursor: operator -> external system
//!                                    .   cursors without a selected record sleep
//! ```
//! A *lane* is a reader with its own filter and progress, such as one target of a rule. It has a
//! *cursor* in each partition of its input. A node has one *feed* for each partition, which reads
//! it for all cursors, and one *outlet* for each output topic, which writes for all of them in one
//! transaction. A cursor stores its offset with its outputs. Cursors without selected records share
//! one checkpoint of their feed, so that idle lanes cause no writes of their own.

mod cursor;
mod feed;
mod lanes;
mod members;
mod outlet;
mod redelivered;
mod run;
mod store;

pub(crate) use cursor::push_with;
pub(crate) use lanes::{Lanes, Shared};

use crate::{Error, Operator, TopicView, Topics};
use millstream_record::Columns;
use millstream_types::{Offset, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::any::Any;
use std::ops::Range;
use std::sync::Arc;

/// Header of a dead letter with the [`Lane::target`] that failed.
pub const TARGET_HEADER: &str = "millstream.target";

/// Prefix of the headers with the origin of a dead letter.
pub const ORIGIN_HEADERS: &str = "millstream.source.";

/// Condition for the records of a lane. Only the [`Selector`] of its kind reads it.
pub type Filter = Arc<dyn Any + Send + Sync>;

/// Matches a record against the filters of all lanes of a topic at once. It runs on a compute
/// thread.
pub trait Selector: Send + Sync {
    /// Returns the numbers of the filters that accept a record, each at most once. A filter that
    /// cannot read the record comes with the reason, and its lane makes a dead letter of it.
    fn select(&self, records: &Columns, at: usize) -> Vec<(usize, Option<Arc<str>>)>;
}

/// Execution plan of a deployment with lanes.
pub struct FanOutPlan {
    /// Input topic, for the status.
    pub input: String,
    /// Lanes, of which none waits for another.
    pub lanes: Vec<Lane>,
}

/// The records of a topic that a filter accepts, on their way to one target.
pub struct Lane {
    /// Name within the deployment, without a slash. The progress is stored under it.
    pub name: String,
    /// Name of the target, for dead letters.
    pub target: String,
    /// Input topic.
    pub input: String,
    /// Set if the input records are dead letters, of whose cause only the origin is kept.
    pub reads_dead_letters: bool,
    /// Set if the lane wants only new events, and so no rows of a table's first snapshot.
    pub skips_initial_rows: bool,
    /// Offsets to read. Without a span, the lane reads the whole log.
    pub span: Option<Span>,
    /// Condition for the records.
    pub filter: Filter,
    /// Builds the index over the filters of all lanes.
    pub selector: fn(&[Filter]) -> Box<dyn Selector>,
    /// Topic for at most one output per record, exactly once. Without it, the operator delivers
    /// the records itself, at least once.
    pub output: Option<String>,
    /// Topic for failed records.
    pub dead_letter_topic: String,
    /// Partitions whose operator has stored work, and so must not wait for a record. Each has the
    /// first offset of that work.
    pub backlog: Vec<(TopicPartition, Offset)>,
    /// Creates the operator of a partition, at its first record.
    pub operator: Box<dyn Fn(TopicPartition) -> Box<dyn Operator> + Send + Sync>,
}

/// Offsets that a lane reads. They are stored with the deployment, so they do not depend on the
/// time at which its owner starts it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// Name of the lane. No lane reads a span whose name starts with a colon.
    pub lane: String,
    /// Topic of the offsets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<TopicId>,
    /// First offset by partition. Other partitions and topics are read from their start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub start: Vec<Offset>,
    /// End offset by partition, if the lane ends. It then reads no other partitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<Vec<Offset>>,
}

impl Span {
    /// Returns the span of all records that a topic has now.
    ///
    /// # Errors
    /// Errors of the log.
    pub async fn of(topics: &dyn Topics, topic: &TopicView) -> Result<Self, Error> {
        let mut start = Vec::new();
        let mut end = Vec::new();
        for partition in topic.topic_partitions() {
            let bounds = topics.bounds(partition).await?;
            start.push(bounds.log_start);
            end.push(bounds.high_watermark);
        }
        Ok(Self {
            lane: String::new(),
            topic: Some(topic.id),
            start,
            end: Some(end),
        })
    }

    /// Returns the offsets in a partition.
    #[must_use]
    pub fn range(&self, partition: TopicPartition) -> Range<Offset> {
        let of = |offsets| self.offset(offsets, partition).unwrap_or(Offset(0));
        of(&self.start[..])..self.end.as_deref().map_or(NO_END, of)
    }

    fn offset(&self, offsets: &[Offset], partition: TopicPartition) -> Option<Offset> {
        let offset = offsets.get(usize::try_from(partition.partition.0).ok()?)?;
        (self.topic == Some(partition.topic)).then_some(*offset)
    }
}

/// End offset of a lane that does not end.
const NO_END: Offset = Offset(i64::MAX);

impl Lane {
    /// Returns the first offset of a partition that waits for a retry.
    fn first_retry(&self, partition: TopicPartition) -> Option<Offset> {
        let found = self.backlog.iter().find(|(one, _)| *one == partition);
        found.map(|(_, offset)| *offset)
    }

    fn end(&self, partition: TopicPartition) -> Offset {
        let span = self.span.as_ref();
        span.map_or(NO_END, |span| span.range(partition).end)
    }
}
