//! The check on produce. Every append to a topic with `produce.function` or
//! `produce.schema.validation` passes it on the leader, whatever its protocol or node of origin.
//! So does each append of a client to a table, for its keys.
//!
//! ```text
//!   append --> check queue --one at a time--> RecordCheck --> the writer's queue
//! ```
//!
//! The queue keeps the order of pipelined requests. Transaction markers do not wait in it.

use crate::config::APPENDS_QUEUED_MAX;
use crate::partition::Partition;
use crate::producers::sequenced;
use crate::writer::{self, Entry};
use crate::{Error, Origin, Partitions};
use async_trait::async_trait;
use millstream_record::{Batch, Columns};
use millstream_runtime::Publish;
use millstream_txn::{Sequenced, Verdict};
use millstream_types::{PartitionIndex, ProducerEpoch, ProducerId, TopicConfig};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Longest time from the arrival of an append to the end of its check. Clients wait 30 s.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// Size of the queued batches above which further appends fail.
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// Maximum number of producers that must repeat their first batch.
const FIRST_RETRIES_MAX: usize = 1024;

/// The partition that checked records are written to.
#[derive(Debug, Clone)]
pub struct CheckTarget {
    pub topic: Arc<str>,
    pub partition: PartitionIndex,
    pub config: Arc<TopicConfig>,
    /// Set if the batch must have no [`RecordCheck::wrong_keys`].
    pub checks_keys: bool,
}

/// Reason why a batch has not passed the check. None of its records is stored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    /// The topic does not accept the batch.
    #[error(transparent)]
    Rejected(#[from] millstream_record::Error),
    /// The check has no result. A retry may succeed.
    #[error("the records could not be checked, so they were not stored: {0}")]
    Unavailable(String),
}

/// Port to schemas and functions. Dropping a future cancels its check.
#[async_trait]
pub trait RecordCheck: Send + Sync + 'static {
    /// Returns the batch to store, with the producer, sequence, keys and timestamps of `batch`.
    async fn check(&self, target: CheckTarget, batch: Batch) -> Result<Batch, CheckError>;

    /// Returns the index of each record that [`Self::check`] would reject, with the reason.
    async fn refusals(
        &self,
        target: CheckTarget,
        records: &Columns,
    ) -> Result<Vec<(usize, String)>, CheckError>;

    /// Returns the index of each record whose key a table refuses, with the reason. Without a
    /// `partition`, each record counts as being in its own. The node's own writers ask before they
    /// append, because the leader cannot tell them from the table's maker.
    fn wrong_keys(
        &self,
        topic: &str,
        partition: Option<PartitionIndex>,
        records: &Columns,
    ) -> Vec<(usize, String)> {
        let _ = (topic, partition, records);
        Vec::new()
    }
}

/// The port, which is `None` while the node starts.
pub(crate) type CheckPort = watch::Sender<Option<Arc<dyn RecordCheck>>>;

/// Appends of one partition that wait for their check.
#[derive(Default)]
pub(crate) struct CheckQueue {
    /// Appends with their deadlines, by the clock's `elapsed`.
    waiting: VecDeque<(Entry, Duration)>,
    bytes: usize,
    is_draining: bool,
    /// Producers whose first batch could not be checked or written. The log accepts any sequence of an
    /// unknown producer, so the next batch would overtake the retry.
    first_retries: VecDeque<(ProducerId, ProducerEpoch)>,
}

impl Partitions {
    /// Connects the check. Until then, appends to the topics that need it wait.
    pub fn set_record_check(&self, check: Arc<dyn RecordCheck>) {
        self.0.record_check.publish(Some(check));
    }

    /// Returns the check if it is connected.
    #[must_use]
    pub fn record_check(&self) -> Option<Arc<dyn RecordCheck>> {
        self.0.record_check.borrow().clone()
    }
}

/// Returns whether records must go through the queue. After the check was turned off, they still
/// follow those that are in it.
pub(crate) fn is_needed(partition: &Partition, origin: Origin) -> bool {
    let config = partition.log.config();
    config.checks_records()
        || checks_keys(&config, origin)
        || partition.check_queue.lock().is_draining
}

fn checks_keys(config: &TopicConfig, origin: Origin) -> bool {
    origin == Origin::Client && !config.primary_key.is_empty()
}

/// Queues an append for its check.
pub(crate) fn enqueue(partition: &Arc<Partition>, entry: Entry) -> Result<(), Error> {
    let deadline = partition.runtime.clock.elapsed() + CHECK_TIMEOUT;
    let mut queue = partition.check_queue.lock();
    let queued = queue.waiting.len();
    if queued >= APPENDS_QUEUED_MAX || queue.bytes > QUEUED_BYTES_MAX {
        queue.expect_retry(&entry);
        let reason = format!("{queued} batches wait for the check; send less, or retry later");
        return Err(failed(partition, CheckError::Unavailable(reason)));
    }
    queue.bytes += entry.bytes;
    queue.waiting.push_back((entry, deadline));
    if !std::mem::replace(&mut queue.is_draining, true) {
        let tasks = &partition.runtime.tasks;
        tasks.spawn("check on produce", drain(partition.clone()));
    }
    Ok(())
}

impl CheckQueue {
    fn take(&mut self) -> Option<(Entry, Duration)> {
        let next = self.waiting.pop_front();
        self.is_draining = next.is_some();
        next.inspect(|(entry, _)| self.bytes -= entry.bytes)
    }

    /// Remembers the producer of an append that it will send again, if it was its first one.
    pub(crate) fn expect_retry(&mut self, entry: &Entry) {
        let batch = entry.batches.first().and_then(sequenced);
        if let Some(first) = batch.filter(|batch| batch.first_sequence == 0) {
            self.first_retries.push_front((first.producer, first.epoch));
            self.first_retries.truncate(FIRST_RETRIES_MAX);
        }
    }
}

async fn drain(partition: Arc<Partition>) {
    let clock = &partition.runtime.clock;
    let shutdown = partition.runtime.tasks.shutdown();
    let take = || partition.check_queue.lock().take();
    while let Some((mut entry, deadline)) = take() {
        let checked = tokio::select! {
            biased;
            () = shutdown.requested() => Err(CheckError::Unavailable("the node stops".to_owned())),
            checked = check(&partition, &mut entry) => checked,
            () = clock.sleep(deadline.saturating_sub(clock.elapsed())) => {
                let reason = format!("the check did not end within {CHECK_TIMEOUT:?}; retry, or make the topic's produce.function faster");
                Err(CheckError::Unavailable(reason))
            }
        };
        match checked {
            Ok(()) => writer::submit(&partition, entry),
            Err(error) => {
                if matches!(error, CheckError::Unavailable(_)) {
                    partition.check_queue.lock().expect_retry(&entry);
                }
                // The caller may be gone.
                let _ = entry.answer.send(Err(failed(&partition, error)));
            }
        }
    }
}

/// Replaces the batches of an append by those to store.
async fn check(partition: &Partition, entry: &mut Entry) -> Result<(), CheckError> {
    check_producer(partition, entry)?;
    let config = partition.log.config();
    let target = CheckTarget {
        topic: partition.topic.clone(),
        partition: partition.id.partition,
        checks_keys: checks_keys(&config, entry.origin),
        config,
    };
    if !target.config.checks_records() && !target.checks_keys {
        return Ok(());
    }
    let mut ports = partition.record_check.subscribe();
    let port = loop {
        if let Some(port) = ports.borrow_and_update().clone() {
            break port;
        }
        // The partition keeps the sender alive.
        let _ = ports.changed().await;
    };
    for batch in &mut entry.batches {
        *batch = port.check(target.clone(), batch.clone()).await?;
    }
    entry.bytes = entry.batches.iter().map(Batch::size).sum();
    Ok(())
}

/// Removes a batch that is in the log already, because a second check could reject it. Fails a
/// batch that would overtake the first one of its producer.
fn check_producer(partition: &Partition, entry: &mut Entry) -> Result<(), CheckError> {
    let only = entry.batches.first().filter(|_| entry.batches.len() == 1);
    let Some(batch) = only.and_then(sequenced) else {
        return Ok(());
    };
    let epoch = partition.replica.lock().leader_epoch();
    let producers = partition.producers.lock();
    if let Ok(Verdict::Duplicate(duplicate)) = producers.check(&batch, entry.guard) {
        entry.duplicate = Some(duplicate);
        entry.batches.clear();
        // In a later epoch the batch may have been truncated.
        entry.leader_epoch = epoch;
    }
    let is_known = producers.get(batch.producer).is_some();
    drop(producers);
    check_order(partition, &batch, is_known)
}

/// Fails a batch that would overtake the retry of its producer's first one. A producer would take
/// its success for that of both, and the first one would be lost.
pub(crate) fn check_order(
    partition: &Partition,
    batch: &Sequenced,
    is_known: bool,
) -> Result<(), CheckError> {
    let producer = (batch.producer, batch.epoch);
    let mut queue = partition.check_queue.lock();
    if is_known || batch.first_sequence == 0 {
        queue.first_retries.retain(|other| *other != producer);
    } else if queue.first_retries.contains(&producer) {
        let reason = "an earlier batch of the producer must be sent again first";
        return Err(CheckError::Unavailable(reason.to_owned()));
    }
    Ok(())
}

pub(crate) fn failed(partition: &Partition, source: CheckError) -> Error {
    Error::Check {
        name: partition.name.clone(),
        source,
    }
}
