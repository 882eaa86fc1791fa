//! Reads a task's partition and decodes committed batches to columns.

pub(crate) mod backfill;
mod bounded;
pub(crate) mod guarded;
pub(crate) mod latest;
pub(crate) mod pattern;
pub(crate) mod start;
pub(crate) mod tombstones;
mod whole;

use crate::commit::pending::InputPosition;
use crate::context::Context;
use crate::{Bounds, Error, Fetched, TopicView};
use millstream_record::{Columns, TimestampType, split};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use std::ops::Range;

/// Size of decoded records after which a read ends. Compressed batches can grow by a factor of
/// thousands.
const DECODED_BYTES_MAX: usize = 16 << 20;

/// Reader of one partition.
pub(crate) struct Input {
    pub topic: String,
    pub partition: TopicPartition,
    pub bytes_max: usize,
}

/// Result of one read.
#[derive(Debug, Clone)]
pub(crate) struct Batch {
    /// Decoded records. They are empty if the log contains only control batches there.
    pub records: Columns,
    /// Next offset to read.
    pub next: Offset,
    /// Leader epoch of the last batch, or `NONE` without batches.
    pub epoch: LeaderEpoch,
    /// Readable range of the partition.
    pub bounds: Bounds,
    /// Set instead of `records` if batches are damaged.
    pub damage: Option<Damage>,
    /// End of the last range of offsets in the read whose records compaction has removed.
    pub gaps_end: Option<Offset>,
    /// Set if the read has transactional batches or markers.
    pub has_transactions: bool,
    /// Set if the leader has replaced timestamps with the time of their append.
    pub has_append_times: bool,
    /// Start of the transactional batches after the last marker, if the read ends with any.
    pub open_from: Option<Offset>,
}

impl Batch {
    /// Creates a batch that does not come from batches of the log.
    fn new(records: Columns, next: Offset, bounds: Bounds) -> Self {
        Self {
            records,
            next,
            epoch: LeaderEpoch::NONE,
            bounds,
            damage: None,
            gaps_end: None,
            has_transactions: false,
            has_append_times: false,
            open_from: None,
        }
    }

    /// Returns the leader epoch in which the batch was read.
    pub fn read_epoch(&self) -> LeaderEpoch {
        self.bounds.leader_epoch.max(self.epoch)
    }
}

/// Range of records that cannot be read because their batches are damaged.
#[derive(Debug, Clone)]
pub(crate) struct Damage {
    pub offsets: Range<Offset>,
    pub message: String,
}

impl Input {
    /// Returns the origin of the timers of a stateful task. It has no topic and is never read.
    pub fn timers() -> Self {
        Self {
            topic: String::new(),
            partition: TopicPartition::new(TopicId::ZERO, PartitionIndex(0)),
            bytes_max: 0,
        }
    }

    /// Names one of the input's records in a message.
    pub fn describe(&self, records: &Columns, at: usize) -> String {
        if self.topic.is_empty() {
            let key = String::from_utf8_lossy(records.keys.get(at).unwrap_or_default());
            let has_value = records.values.get(at).is_some();
            let noun = if has_value { "item" } else { "timer" };
            return format!("the {noun} of key \"{key:.200}\"");
        }
        format!(
            "the record at offset {} of {}",
            records.offsets[at],
            self.name()
        )
    }

    /// Returns the partition's name, such as "flights-0".
    pub fn name(&self) -> String {
        if self.topic.is_empty() {
            return "timers".to_owned();
        }
        format!("{}-{}", self.topic, self.partition.partition)
    }

    async fn read_unbounded(&self, context: &Context, from: Offset) -> Result<Batch, Error> {
        let backfill = &context.backfill;
        if let Some(batch) = backfill.read(self, from).await? {
            return Ok(batch);
        }
        match self.read_log(context, from).await {
            Ok(batch) if batch.next >= batch.bounds.high_watermark => {
                backfill.set_live(self, true);
                Ok(batch)
            }
            // Retention can have overtaken the reader.
            Err(error) if error.kind == ErrorKind::Invalid => {
                backfill.set_live(self, false);
                backfill.read(self, from).await?.ok_or(error)
            }
            read => read,
        }
    }

    async fn read_log(&self, context: &Context, from: Offset) -> Result<Batch, Error> {
        let fetched = match context
            .topics
            .read(self.partition, from, self.bytes_max)
            .await
        {
            Ok(fetched) => fetched,
            Err(error) if error.kind == ErrorKind::Invalid => {
                return Err(self.out_of_range(context, from, error).await);
            }
            Err(Error {
                damaged: Some(offsets),
                message,
                ..
            }) => {
                let damage = Damage {
                    offsets: offsets.start.max(from)..offsets.end.max(from + 1),
                    message,
                };
                let bounds = context
                    .topics
                    .bounds(self.partition)
                    .await
                    .map_err(|error| self.explain(error))?;
                let mut batch = Batch::new(Columns::default(), damage.offsets.end, bounds);
                batch.damage = Some(damage);
                return Ok(batch);
            }
            Err(error) => return Err(self.explain(error)),
        };
        if fetched.bounds.log_start > from {
            return Err(self.lost(from, fetched.bounds));
        }
        self.decode(context, fetched, from)
    }

    fn decode(&self, context: &Context, fetched: Fetched, from: Offset) -> Result<Batch, Error> {
        let gaps_end = fetched.gaps_end(from);
        let mut records = Columns::default();
        let mut next = from;
        let mut epoch = LeaderEpoch::NONE;
        let mut has_transactions = false;
        let mut has_append_times = false;
        let mut open_from = None;
        'read: for bytes in fetched.batches {
            let batches = split(bytes).map_err(|error| self.corrupt(next, &error))?;
            for batch in batches.iter().filter(|batch| batch.next_offset() > from) {
                has_transactions |= batch.is_transactional();
                has_append_times |= batch.timestamp_type() == TimestampType::LogAppendTime;
                if batch.is_control() {
                    open_from = None;
                } else {
                    open_from = open_from.or(batch.is_transactional().then_some(next));
                    records
                        .append_batch(batch, from, &context.config.batch)
                        .map_err(|error| self.corrupt(batch.base_offset(), &error))?;
                }
                (next, epoch) = (batch.next_offset(), batch.partition_leader_epoch());
                if records.payload_bytes() >= DECODED_BYTES_MAX.max(self.bytes_max) {
                    break 'read;
                }
            }
        }
        Ok(Batch {
            records,
            next,
            epoch,
            bounds: fetched.bounds,
            damage: None,
            gaps_end,
            has_transactions,
            has_append_times,
            open_from,
        })
    }

    /// Returns the first offset before a position whose record the partition has lost, by an
    /// unclean election or a restore. Other records can have these offsets by now.
    pub async fn lost_from(
        &self,
        context: &Context,
        position: InputPosition,
    ) -> Result<Option<Offset>, Error> {
        let end = context.topics.epoch_end(self.partition, position.epoch);
        let end = end.await.map_err(|error| self.explain(error))?;
        Ok(end.filter(|end| *end < position.offset))
    }

    /// Returns when the topic differs from `known`, or the partition has a leader after `epoch`.
    pub async fn changed(&self, context: &Context, known: Option<&TopicView>, epoch: LeaderEpoch) {
        tokio::select! {
            biased;
            () = context.topics.changed(&self.topic, known) => {}
            () = context.topics.elected(self.partition, epoch) => {}
        }
    }

    /// Describes the loss of the processed records at these offsets.
    pub fn describe_loss(&self, offsets: Range<Offset>) -> String {
        format!(
            "{} has lost the processed records from offset {} to {}, and new records get these offsets",
            self.name(),
            offsets.start,
            offsets.end.0 - 1
        )
    }

    /// Checks that retention has not deleted records between `from` and the log start.
    pub fn check(&self, from: Offset, bounds: Bounds) -> Result<(), Error> {
        if from < bounds.log_start || from > bounds.high_watermark {
            Err(self.lost(from, bounds))
        } else {
            Ok(())
        }
    }

    async fn out_of_range(&self, context: &Context, from: Offset, error: Error) -> Error {
        match context.topics.bounds(self.partition).await {
            Ok(bounds) => self.check(from, bounds).err().unwrap_or(error),
            Err(error) => self.explain(error),
        }
    }

    /// Adds the task's context to an error of the port.
    pub fn explain(&self, error: Error) -> Error {
        if error.kind == ErrorKind::NotFound {
            return deleted(&self.topic);
        }
        Error::new(
            error.kind,
            format!("could not read {}: {error}", self.name()),
        )
    }

    fn lost(&self, from: Offset, bounds: Bounds) -> Error {
        let name = self.name();
        let start = bounds.log_start;
        let end = bounds.high_watermark;
        let message = if from < start {
            format!(
                "{} records of {name} were deleted before they were read (next to read: {from}, the log now starts at {start}): retention is shorter than the lag, or records were deleted; its command `accept-loss` continues from {start}, and keeps the state",
                start - from
            )
        } else {
            format!(
                "the next record to read of {name} is {from}, but the log ends at {end}: it was truncated or created again; reset to earliest or latest to continue, which deletes any state"
            )
        };
        Error::new(ErrorKind::Invalid, message)
    }

    fn corrupt(&self, at: Offset, error: &millstream_record::Error) -> Error {
        let message = format!(
            "the batch at offset {at} of {} can't be read: {error}; reset to an offset after it to continue (without --partition, that deletes any state)",
            self.name()
        );
        Error::new(ErrorKind::Corrupt, message)
    }
}

/// Returns the error of a deployment whose input is deleted.
pub(crate) fn deleted(topic: &str) -> Error {
    let message = format!(
        "the input topic {topic:?} was deleted while it was read. If it had an Iceberg table, run `millstream tier restore {topic}`; otherwise create it, then reset and resume, which deletes the rows of a view (to keep the state of a function, only resume)"
    );
    Error::new(ErrorKind::NotFound, message)
}
