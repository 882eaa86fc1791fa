//! Changelog of a stateful task: a compacted internal topic with one partition for each shard.
//! Compaction makes it its own snapshot. The key of a shard selects its partition.
//!
//! | key | value | written |
//! |---|---|---|
//! | `h` | [`Header`] as JSON | once, before all entries |
//! | `l` | the text of the layout | with the first checkpoint that names it |
//! | `e`, then the key of an entry | the entry, or null | when the entry changes |
//! | `r`, then the key of a result | the result, or null | while a view is computed again |
//! | `c` | [`Checkpoint`] as JSON | last in every transaction, and when records are skipped |
//! | `b` | empty | outside of transactions, before the changelog is read |

use super::shards::Assignment;
use crate::context::Context;
use crate::copies::STATE_PURPOSE;
use crate::input::tombstones::TombstoneWatch;
use crate::input::{Batch, Input};
use crate::{CopySource, DeploymentKey, Error, TopicView, Topics, Waiting};
use millstream_record::{Columns, Limits, split};
use millstream_types::internal_topics::changelog_topic;
use millstream_types::{
    ErrorKind, LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId, TopicPartition,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ops::Range;

pub(super) const HEADER: &[u8] = b"h";
pub(super) const LAYOUT: &[u8] = b"l";
pub(super) const ENTRY: &[u8] = b"e";
pub(super) const STAGED: &[u8] = b"r";
pub(super) const CHECKPOINT: &[u8] = b"c";
const BARRIER: &[u8] = b"b";

/// Only sealed segments are compacted, so the segment size limits the superseded entries that a
/// restore reads.
pub(crate) const CONFIGS: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("compression.type", "lz4"),
    ("segment.bytes", "67108864"),
    ("max.message.bytes", "33554432"),
];
const READ_BYTES_MAX: usize = 4 << 20;
/// Number of offsets at the end of the changelog that a search for one entry reads first.
pub(super) const SEARCH_OFFSETS: i64 = 200_000;
/// The same for a checkpoint, which ends every transaction.
pub(super) const CHECKPOINT_SEARCH_OFFSETS: i64 = 8;
/// Size at which a batch of entries is complete.
const BATCH_BYTES: usize = 512 << 10;

type TimedValue = (TimestampMs, Vec<u8>);

/// Fingerprint and definition of the plan that began the state.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Header {
    pub fingerprint: String,
    pub definition: String,
}

/// Input positions that belong to the state. The offsets of the consumer group are only a copy for
/// Kafka's tools, because they can expire or be changed without the state.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct Checkpoint {
    /// Random number that identifies the transaction.
    pub id: u64,
    /// Topic of each input, with the next offset of each partition that the shard reads.
    pub inputs: Vec<(TopicId, Vec<Offset>)>,
    /// For each of these offsets, a leader epoch in which the log reached it.
    pub epochs: Vec<Vec<LeaderEpoch>>,
    /// Indexes of the inputs that are tables.
    #[serde(default)]
    pub tables: Vec<usize>,
    /// Topic of the first output of a view or stream.
    pub output: Option<TopicId>,
    /// Watch of each partition of each input.
    #[serde(default)]
    pub tombstones: Vec<Vec<TombstoneWatch>>,
    /// Set if the results are in the changelog, and the output topic has those of an earlier state.
    #[serde(default)]
    pub is_staging: bool,
    /// Set if a view without earlier results has not caught up yet.
    #[serde(default)]
    pub is_partial: bool,
    /// Number of rows on which the query of a view fails.
    #[serde(default)]
    pub failed_rows: u64,
    /// Set if the owner and the standbys keep the state in local copies.
    #[serde(default)]
    pub is_on_disk: bool,
    /// Records that the operator holds back, if it does that.
    #[serde(default)]
    pub waiting: Option<Waiting>,
    /// Latest time of a commit, if the state has timers.
    #[serde(default)]
    pub stored_time: Option<TimestampMs>,
    /// Set if no record was joined with one of the tables yet.
    #[serde(default)]
    pub has_new_tables: bool,
    /// [`crate::ColumnNames::id`] of the results.
    #[serde(default)]
    pub names_id: i32,
    /// Origins with an event time that the graph does not show; `None` before the first horizon.
    #[serde(default)]
    pub joined_origins: Option<Vec<crate::Origin>>,
    /// Records after the offsets that a function has processed in the order of time.
    #[serde(default)]
    pub sorted: Vec<super::sorting::Sorted>,
    /// End of the results that the state of a view has written to each partition of `output`.
    #[serde(default)]
    pub output_ends: Vec<Offset>,
    /// [`crate::StateLayout::id`] of the entries. Release 0.4 neither writes nor reads it.
    #[serde(default)]
    pub layout: Option<u64>,
}

/// Rows that the topic of a view lacks.
#[derive(Debug, Clone, Copy, Default)]
pub struct MissingRows {
    /// Set if the view has not caught up, and has no rows of an earlier computation.
    pub is_partial: bool,
    /// Number of rows on which its query fails.
    pub failed: u64,
    /// [`crate::ColumnNames::id`] of the rows, if the present run has not committed yet.
    pub names_id: Option<i32>,
}

impl Checkpoint {
    /// Returns all fields without their names, in the order in which `Deserialize` reads them.
    pub fn short(&self) -> impl Serialize {
        let fields = |input: &Vec<_>| Vec::from_iter(input.iter().map(TombstoneWatch::fields));
        let mut all = serde_json::json!([
            self.id,
            &self.inputs,
            &self.epochs,
            &self.tables,
            self.output,
            Vec::from_iter(self.tombstones.iter().map(fields)),
            self.is_staging,
            self.is_partial,
            self.failed_rows,
            self.is_on_disk,
            self.waiting,
            self.stored_time,
            self.has_new_tables,
            self.names_id,
            &self.joined_origins,
            &self.sorted,
            &self.output_ends,
        ]);
        if let Some((all, layout)) = all.as_array_mut().zip(self.layout) {
            all.push(layout.into());
        }
        all
    }
}

pub(crate) fn topic_name(key: &DeploymentKey) -> String {
    changelog_topic(key.kind.as_str(), &key.deployment().name)
}

/// Returns the partition of a shard in its changelog.
pub(crate) fn partition(topic: &TopicView, shard: &DeploymentKey) -> TopicPartition {
    TopicPartition::new(topic.id, PartitionIndex(shard.shard_index().cast_signed()))
}

/// Returns the number of shards that the state of a deployment has, or 0 without a changelog.
#[must_use]
pub fn stored_shards(topics: &dyn Topics, key: &DeploymentKey) -> u32 {
    let topic = topics.topic(&topic_name(key));
    topic.map_or(0, |topic| topic.partitions.unsigned_abs())
}

/// Deletes the state of a stopped deployment, if it has any.
pub(crate) async fn delete(topics: &dyn Topics, key: &DeploymentKey) -> Result<(), Error> {
    match topics.topic(&topic_name(key)) {
        Some(topic) => topics.delete(&topic).await,
        None => Ok(()),
    }
}

/// Returns the committed value of one state entry of a shard. It searches the changelog, so it
/// works on every node, and also while the deployment is paused or failed.
///
/// # Errors
/// Errors of the log.
pub async fn committed_state(
    topics: &dyn Topics,
    deployment: &DeploymentKey,
    entry: &[u8],
) -> Result<Option<Vec<u8>>, Error> {
    let found = search(topics, deployment, &[ENTRY, entry].concat(), SEARCH_OFFSETS).await?;
    Ok(found.map(|(_, value)| value))
}

/// Returns the rows that a view lacked at its last commit.
pub(crate) async fn missing_rows(
    topics: &dyn Topics,
    view: &DeploymentKey,
) -> Result<MissingRows, Error> {
    Ok(match search_checkpoint(topics, view).await? {
        Some(last) if !last.is_staging => MissingRows {
            is_partial: last.is_partial,
            failed: last.failed_rows,
            names_id: Some(last.names_id),
        },
        _ => MissingRows::default(),
    })
}

/// Returns the lowest offset of an input in the last checkpoints of the shards that read it, or
/// `None` if one of them has none. A checkpoint can have an input twice.
pub(crate) async fn position(
    topics: &dyn Topics,
    key: &DeploymentKey,
    input: TopicPartition,
    is_table: bool,
) -> Result<Option<Offset>, Error> {
    let count = stored_shards(topics, key);
    let mut lowest = Vec::new();
    for index in 0..count {
        let slot = |is_table: bool| Assignment { index, count }.slot(input.partition.0, is_table);
        if slot(is_table).is_none() {
            continue;
        }
        let Some(last) = search_checkpoint(topics, &key.shard(index)).await? else {
            return Ok(None);
        };
        let own = (0..last.inputs.len()).filter(|at| last.inputs[*at].0 == input.topic);
        let offsets = own.filter_map(|at| last.inputs[at].1.get(slot(last.tables.contains(&at))?));
        lowest.push(offsets.min().copied());
    }
    Ok(lowest.into_iter().min().flatten())
}

/// Waits until the last commits of a stopped deployment are readable.
pub(crate) async fn settle(topics: &dyn Topics, key: &DeploymentKey) -> Result<(), Error> {
    for index in 0..stored_shards(topics, key) {
        settled_checkpoint(topics, &key.shard(index)).await?;
    }
    Ok(())
}

/// Returns whether the state of a deployment was on disk at its last commit.
pub(crate) async fn is_on_disk(topics: &dyn Topics, key: &DeploymentKey) -> Result<bool, Error> {
    let last = search_checkpoint(topics, key).await?;
    Ok(last.is_some_and(|last| last.is_on_disk))
}

/// Describes the copy of a changelog, which has the entries of the operator.
pub(crate) fn copy_source(key: &DeploymentKey, partition: TopicPartition) -> CopySource {
    CopySource {
        topic: topic_name(key),
        partition,
        prefix: ENTRY,
        purpose: STATE_PURPOSE.to_owned(),
        // The node only writes to it.
        limits: millstream_local_copy::Limits {
            cache_bytes: 1 << 20,
            ..Default::default()
        },
    }
}

/// Returns the changelog of a stopped deployment whose transaction has ended, and its checkpoint.
pub(super) async fn last_checkpoint(
    context: &Context,
    key: &DeploymentKey,
) -> Result<(TopicPartition, Option<Checkpoint>), Error> {
    let reader = open(context, key).await?;
    let checkpoint = checkpoint_before_barrier(context, key, &reader).await?;
    Ok((reader.input.partition, checkpoint))
}

/// Returns the last checkpoint that a reader from [`open`] would find.
pub(super) async fn checkpoint_before_barrier(
    context: &Context,
    key: &DeploymentKey,
    reader: &RangeReader,
) -> Result<Option<Checkpoint>, Error> {
    let topics = context.topics.as_ref();
    let barrier = reader.range.end + -1;
    topics.readable(reader.input.partition, barrier).await?;
    let last = search_checkpoint(topics, key).await;
    last.map_err(|error| match error.damaged {
        Some(_) => damaged(&reader.input, &error.message),
        None => error,
    })
}

pub(super) async fn search_checkpoint(
    topics: &dyn Topics,
    key: &DeploymentKey,
) -> Result<Option<Checkpoint>, Error> {
    let value = search(topics, key, CHECKPOINT, CHECKPOINT_SEARCH_OFFSETS).await?;
    value.map(|(_, value)| parse(&value)).transpose()
}

/// Like [`search_checkpoint`], after the end of the transaction that is open now.
pub(super) async fn settled_checkpoint(
    topics: &dyn Topics,
    key: &DeploymentKey,
) -> Result<Option<Checkpoint>, Error> {
    if let Some(topic) = topics.topic(&topic_name(key)) {
        topics.settled_offsets(partition(&topic, key)).await?;
    }
    search_checkpoint(topics, key).await
}

/// Searches backwards for the time and value of a key, first in the last `offsets` offsets.
pub(super) async fn search(
    topics: &dyn Topics,
    deployment: &DeploymentKey,
    key: &[u8],
    mut offsets: i64,
) -> Result<Option<TimedValue>, Error> {
    let Some(topic) = topics.topic(&topic_name(deployment)) else {
        return Ok(None);
    };
    let partition = partition(&topic, deployment);
    let bounds = topics.bounds(partition).await?;
    let mut end = bounds.high_watermark;
    while end > bounds.log_start {
        let start = Offset(end.0 - offsets).max(bounds.log_start);
        if let Some(value) = last_value(topics, partition, start..end, key).await? {
            return Ok(value);
        }
        end = start;
        // Compaction leaves few records in the older offsets.
        offsets = offsets.saturating_mul(2);
    }
    Ok(None)
}

/// Returns the value of the last record with this key, which is `Some(None)` for a tombstone.
async fn last_value(
    topics: &dyn Topics,
    partition: TopicPartition,
    mut range: Range<Offset>,
    key: &[u8],
) -> Result<Option<Option<TimedValue>>, Error> {
    let corrupt =
        |error: millstream_record::Error| Error::new(ErrorKind::Corrupt, error.to_string());
    let mut last = None;
    while !range.is_empty() {
        let from = range.start;
        let mut records = Columns::default();
        for bytes in topics.read(partition, from, BATCH_BYTES).await?.batches {
            for batch in &split(bytes).map_err(corrupt)? {
                if !batch.is_control() {
                    records
                        .append_batch(batch, from, &Limits::default())
                        .map_err(corrupt)?;
                }
                range.start = range.start.max(batch.next_offset());
            }
        }
        if range.start == from {
            let message = "the state is not readable yet: try again";
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        if let Some(at) = (0..records.len()).rfind(|at| records.keys.get(*at) == Some(key)) {
            let time = TimestampMs(records.timestamps[at]);
            last = Some(records.values.get(at).map(|value| (time, value.to_vec())));
        }
        tokio::task::yield_now().await;
    }
    Ok(last)
}

/// Creates the changelog if necessary, and returns a reader of all transactions of fenced
/// producers.
///
/// A new leader's last stable offset can be behind a transaction that has committed. The reader
/// therefore ends at a barrier record, which is readable only when all earlier transactions are
/// decided.
pub(super) async fn open(context: &Context, key: &DeploymentKey) -> Result<RangeReader, Error> {
    let topic = create(context, key, 1).await?;
    let partition = partition(&topic, key);
    let mut barrier = Columns::default();
    barrier.push(context.runtime.clock.now().0, Some(BARRIER), Some(&[]), []);
    let end = context.topics.append(partition, &barrier).await? + 1;
    Ok(RangeReader::new(topic.name, partition, Offset::ZERO..end))
}

/// Returns the changelog. If it is missing, shard 0 creates it with a partition for each shard.
pub(super) async fn create(
    context: &Context,
    shard: &DeploymentKey,
    shards: u32,
) -> Result<TopicView, Error> {
    let name = topic_name(shard);
    let topics = &context.topics;
    let configs = CONFIGS
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();
    match topics.topic(&name) {
        Some(topic) => Ok(topic),
        None if shard.shard_index() == 0 => {
            topics.create(&name, shards.cast_signed(), &configs).await
        }
        None => {
            let message = format!("the first shard has not created the topic {name} yet");
            Err(Error::new(ErrorKind::Unavailable, message))
        }
    }
}

/// Reader of all committed records in a range of offsets.
pub(crate) struct RangeReader {
    pub input: Input,
    pub range: Range<Offset>,
}

impl RangeReader {
    pub fn new(topic: String, partition: TopicPartition, range: Range<Offset>) -> Self {
        Self {
            input: Input {
                topic,
                partition,
                bytes_max: READ_BYTES_MAX,
            },
            range,
        }
    }

    /// Returns the next records, or `None` at the end.
    pub async fn read(&mut self, context: &Context) -> Result<Option<Columns>, Error> {
        if self.range.is_empty() {
            return Ok(None);
        }
        let batch = self.next_batch(context).await?;
        self.range.start = batch.next;
        Ok(Some(batch.records))
    }

    /// Reads at the start of the range. The batch can end after the range.
    pub async fn next_batch(&self, context: &Context) -> Result<Batch, Error> {
        context
            .topics
            .readable(self.input.partition, self.range.start)
            .await?;
        let batch = self.input.read(context, self.range.start).await?;
        if let Some(damage) = &batch.damage {
            return Err(damaged(&self.input, &damage.message));
        }
        if batch.next == self.range.start {
            let message = format!(
                "offset {} of {} is not readable yet",
                batch.next,
                self.input.name()
            );
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        Ok(batch)
    }
}

fn damaged(input: &Input, cause: &str) -> Error {
    let message = format!(
        "{} is damaged: {cause}; reset to earliest, which deletes the state",
        input.name()
    );
    Error::new(ErrorKind::Corrupt, message)
}

/// Returns the value of the last record with this key.
pub(super) fn find<T: DeserializeOwned>(records: &Columns, key: &[u8]) -> Result<Option<T>, Error> {
    let at = (0..records.len()).rfind(|at| records.keys.get(*at) == Some(key));
    at.map(|at| parse(records.values.get(at).unwrap_or_default()))
        .transpose()
}

fn parse<T: DeserializeOwned>(value: &[u8]) -> Result<T, Error> {
    let converted = millstream_upgrade::task::checkpoint(value);
    serde_json::from_slice(converted.as_deref().unwrap_or(value)).map_err(|error| {
        Error::new(
            ErrorKind::Corrupt,
            format!("the stored state can't be read: {error}; reset to compute it again"),
        )
    })
}

/// Changelog records of one transaction.
pub(super) struct Changes {
    pub batches: Vec<Columns>,
    now: TimestampMs,
    key: Vec<u8>,
}

impl Changes {
    pub fn new(now: TimestampMs) -> Self {
        Self {
            batches: Vec::new(),
            now,
            key: Vec::new(),
        }
    }

    pub fn push(&mut self, prefix: &[u8], key: &[u8], value: Option<&[u8]>) {
        prefix.clone_into(&mut self.key);
        self.key.extend_from_slice(key);
        if self
            .batches
            .last()
            .is_none_or(|batch| batch.payload_bytes() >= BATCH_BYTES)
        {
            self.batches.push(Columns::default());
        }
        if let Some(batch) = self.batches.last_mut() {
            batch.push(self.now.0, Some(&self.key), value, []);
        }
    }

    pub fn push_json(&mut self, key: &[u8], value: &impl Serialize) -> Result<(), Error> {
        let value = serde_json::to_vec(value)
            .map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))?;
        self.push(key, &[], Some(&value));
        Ok(())
    }
}
