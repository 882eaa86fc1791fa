//! Appends the outputs of tasks: distributes records by key, splits them into bounded pieces, and
//! retries until the log accepts or refuses them.

use crate::commit::pending::{ErrorScope, error_scope};
use crate::commit::transaction::Transaction;
use crate::context::{Context, Halt};
use crate::output::partitioner::{self, Chunk, Placement};
use crate::status::Progress;
use crate::{Bisection, Error, REPROCESSED_HEADER, State, TopicView};
use futures::future::try_join_all;
use millstream_record::{Columns, HeaderColumn};
use millstream_runtime::Shutdown;
use millstream_types::{ErrorKind, PartitionIndex, TopicPartition};
use std::collections::BTreeMap;

/// Writer of one task.
pub(crate) struct Writer<'a> {
    pub context: &'a Context,
    pub progress: &'a Progress,
    pub shutdown: &'a Shutdown,
    /// Transaction for the appends, or `None` if each append is committed at once.
    pub transaction: Option<&'a Transaction>,
}

/// Records for one topic.
pub(crate) struct Write<'a> {
    pub topic: &'a str,
    pub records: &'a Columns,
    /// Returns the partition of a record without a key by its index.
    pub keyless_partition: &'a (dyn Fn(usize) -> i32 + Sync),
    /// Returns the default timestamp of a record by its index.
    pub timestamp: &'a (dyn Fn(usize) -> i64 + Sync),
}

/// Index of a record that the log refused, with the reason.
pub(crate) type Refusal = (u32, String);

impl Writer<'_> {
    /// Writes records and returns those that the log refused, in order. Partitions are written
    /// concurrently, each in order.
    pub async fn write(&self, write: &Write<'_>) -> Result<Vec<Refusal>, Halt> {
        let replay = self.context.replay.as_deref().filter(|it| it.cut > 0);
        let is_kept = replay.is_some_and(|it| it.kept.iter().any(|kept| kept == write.topic));
        if write.records.is_empty() || is_kept {
            return Ok(Vec::new());
        }
        let marked = replay.map(|it| reprocessed(write.records, it.cut));
        let topic = self
            .context
            .topics
            .topic(write.topic)
            .ok_or_else(|| deleted(write.topic))?;
        let placement = Placement {
            partitions: topic.partitions,
            keyless_partition: write.keyless_partition,
            bytes_max: self.context.config.append_bytes_max,
            timestamp: write.timestamp,
        };
        let mut by_partition: BTreeMap<i32, Vec<Chunk>> = BTreeMap::new();
        let chunks =
            partitioner::split_by_partition(marked.as_ref().unwrap_or(write.records), &placement);
        self.warn_of_retention(&topic, &chunks);
        for chunk in chunks {
            by_partition.entry(chunk.partition).or_default().push(chunk);
        }
        let partitions = by_partition
            .into_values()
            .map(|chunks| self.append_all(&topic, chunks));
        let mut refused = try_join_all(partitions).await?.concat();
        refused.sort_unstable();
        Ok(refused)
    }

    /// Outputs have the timestamp of their input. If the input topic keeps its records for longer
    /// than the output topic, they can be due for deletion when they are written.
    fn warn_of_retention(&self, topic: &TopicView, chunks: &[Chunk]) {
        if !self.context.topics.expires_by_timestamp(topic) {
            return;
        }
        let Some(retention_ms) = self.context.topics.retention_ms(topic) else {
            return;
        };
        let now = self.context.runtime.clock.now();
        let expired = 0..now.0.saturating_sub(retention_ms);
        if !chunks
            .iter()
            .flat_map(|chunk| &chunk.records.timestamps)
            .any(|time| expired.contains(time))
        {
            return;
        }
        let name = &topic.name;
        let message = format!(
            "records that it wrote to topic {name:?} have timestamps older than the topic's retention.ms of {retention_ms}, so retention can delete them at once. To keep them: millstream topic alter {name} --config retention.ms=-1"
        );
        self.progress.notice_once(message, now);
    }

    async fn append_all(
        &self,
        topic: &TopicView,
        chunks: Vec<Chunk>,
    ) -> Result<Vec<Refusal>, Halt> {
        let mut refused = Vec::new();
        for chunk in chunks {
            let mut bisection = Bisection::new(chunk.indexes.len());
            while let Some(range) = bisection.next_part() {
                let part = partitioner::part(&chunk, range.clone());
                let appended = match self.transaction {
                    Some(transaction) => append_in(transaction, topic, &part).await?,
                    None => self.append(topic, &part).await?,
                };
                if let Err(error) = appended
                    && !bisection.split(&range)
                {
                    refused.push((chunk.indexes[range.start], error.message));
                }
            }
        }
        Ok(refused)
    }

    /// Appends one piece, with retries. The inner error means that the log refused these records.
    async fn append(&self, topic: &TopicView, chunk: &Chunk) -> Result<Result<(), Error>, Halt> {
        let partition = partition_of(topic, chunk);
        let mut backoff = self.context.backoff();
        loop {
            match self.context.topics.append(partition, &chunk.records).await {
                Ok(_) => {
                    if backoff.failures() > 0 {
                        self.progress.recovered();
                    }
                    return Ok(Ok(()));
                }
                Err(error) if error.kind.is_retriable() => {
                    let error = Error::new(
                        error.kind,
                        format!("could not write to {}: {error}", topic.name),
                    );
                    self.progress
                        .error(State::Retrying, &error, self.context.runtime.clock.now());
                    self.context.back_off(&mut backoff, self.shutdown).await?;
                }
                Err(error) if error.kind == ErrorKind::Invalid => return Ok(Err(error)),
                Err(error) if error.kind == ErrorKind::NotFound => {
                    return Err(deleted(&topic.name).into());
                }
                Err(error) => {
                    return Err(Error::new(
                        error.kind,
                        format!("could not write to {}: {error}", topic.name),
                    )
                    .into());
                }
            }
        }
    }
}

/// Appends one piece to a transaction without retries, because an error aborts the transaction. The
/// inner error means that the log refused these records.
async fn append_in(
    transaction: &Transaction,
    topic: &TopicView,
    chunk: &Chunk,
) -> Result<Result<(), Error>, Halt> {
    let Err(error) = transaction
        .append(partition_of(topic, chunk), &chunk.records)
        .await
    else {
        return Ok(Ok(()));
    };
    let ended = error_scope(error.kind);
    if ended == ErrorScope::Records {
        return Ok(Err(error));
    }
    let error = match error.kind {
        ErrorKind::NotFound => deleted(&topic.name),
        kind => Error::new(kind, format!("could not write to {}: {error}", topic.name)),
    };
    transaction.mark_failed(error.clone());
    Err(if ended == ErrorScope::Attempt {
        Halt::Aborted(error)
    } else {
        Halt::Failed(error)
    })
}

/// Returns the records with the header of a replay. It is first, because the reader of a dead letter
/// expects its cause last.
fn reprocessed(records: &Columns, cut: u64) -> Columns {
    let cut = cut.to_string();
    let mut headers = HeaderColumn::default();
    for at in 0..records.len() {
        let others = records
            .headers
            .get(at)
            .filter(|it| it.0 != REPROCESSED_HEADER);
        headers.push(std::iter::once((REPROCESSED_HEADER, Some(cut.as_bytes()))).chain(others));
    }
    Columns {
        headers,
        ..records.clone()
    }
}

fn partition_of(topic: &TopicView, chunk: &Chunk) -> TopicPartition {
    TopicPartition::new(topic.id, PartitionIndex(chunk.partition))
}

pub(super) fn deleted(topic: &str) -> Error {
    Error::new(
        ErrorKind::NotFound,
        format!("the output topic {topic:?} does not exist any more: create it and resume"),
    )
}
