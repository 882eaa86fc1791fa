//! Offsets of cursors, in an internal compacted topic.
//!
//! ```text
//! "<name>/<lane>/<partition>/done"   written with the outputs; exactly once depends on it alone
//! "<name>/<lane>/<partition>/mark"   an offset without open work before it, and maybe a session
//! "<name>/<lane>/<partition>/sent"   end of the last redelivery that has finished, with its retries
//! ":<session>"                       checkpoint of a feed, for each mark that names the session
//! ```
//! A cursor continues at the largest of `done`, `mark` and the checkpoint.

use crate::Error;
use crate::commit::pending::InputPosition;
use crate::context::Context;
use crate::input::Input;
use crate::input::start;
use crate::input::tombstones::TombstoneWatch;
use crate::source::positions::CONFIGS;
use millstream_record::Columns;
use millstream_types::internal_topics::RULE_OFFSETS_TOPIC;
use millstream_types::{ErrorKind, LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::{Mutex as AsyncMutex, MutexGuard};

/// Maximum number of log bytes per read.
const READ_BYTES_MAX: usize = 1 << 20;
/// Maximum number of records per append.
const APPEND_RECORDS_MAX: usize = 2_000;
/// Key of the tombstone that a new owner writes before it reads.
const BARRIER: &str = "barrier";

/// Value of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stored {
    pub offset: Offset,
    /// A leader epoch in which the input reached `offset`.
    #[serde(default = "unknown_epoch")]
    pub epoch: LeaderEpoch,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<u64>,
    /// Set in the mark of a cursor that reads a compacted topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tombstones: Option<TombstoneWatch>,
}

/// Format 1 has no epochs.
const fn unknown_epoch() -> LeaderEpoch {
    LeaderEpoch::NONE
}

impl Stored {
    const fn new(offset: Offset, epoch: LeaderEpoch, session: Option<u64>) -> Self {
        Self {
            offset,
            epoch,
            session,
            tombstones: None,
        }
    }
}

/// A key with its next value.
pub(super) type Change = (String, Option<Stored>);

pub(super) fn done(cursor: &str, offset: Offset, epoch: LeaderEpoch) -> Change {
    (
        format!("{cursor}/done"),
        Some(Stored::new(offset, epoch, None)),
    )
}

pub(super) fn sent(cursor: &str, end: Offset) -> Change {
    (
        format!("{cursor}/sent"),
        Some(Stored::new(end, LeaderEpoch::NONE, None)),
    )
}

/// Returns the changes that move a stopped cursor, also backwards.
pub(super) fn reset(cursor: &str, offset: Offset, epoch: LeaderEpoch) -> [Change; 3] {
    [
        (format!("{cursor}/sent"), None),
        done(cursor, offset, epoch),
        mark(cursor, offset, epoch, None),
    ]
}

pub(super) fn mark(
    cursor: &str,
    offset: Offset,
    epoch: LeaderEpoch,
    session: Option<u64>,
) -> Change {
    stored_mark(cursor, Stored::new(offset, epoch, session))
}

pub(super) fn stored_mark(cursor: &str, mark: Stored) -> Change {
    (format!("{cursor}/mark"), Some(mark))
}

pub(super) fn checkpoint(session: u64, offset: Offset, epoch: LeaderEpoch) -> Change {
    (
        format!(":{session}"),
        Some(Stored::new(offset, epoch, None)),
    )
}

/// Access to the topic. Concurrent callers share reads and appends, because thousands of cursors
/// start and stop together.
#[derive(Default)]
pub(super) struct Store {
    table: AsyncMutex<Table>,
    /// Number of reads that have begun.
    reads: AtomicU64,
    next_append: Mutex<Append>,
    appending: AsyncMutex<()>,
}

#[derive(Default)]
struct Append {
    changes: Vec<Change>,
    outcome: Arc<OnceLock<Result<(), Error>>>,
}

/// Content of the topic.
#[derive(Default)]
pub(super) struct Table {
    values: BTreeMap<String, Stored>,
    partition: Option<TopicPartition>,
    read_to: Offset,
    /// Number of the last complete read.
    read: u64,
    /// The same for [`Store::read`].
    seen: u64,
    /// Owner epoch that the leader of the topic has confirmed.
    epoch: Option<u64>,
}

impl Store {
    /// Returns everything that was written before the call, or that an owner before `epoch` can
    /// still commit.
    pub async fn load(
        &self,
        context: &Context,
        epoch: u64,
    ) -> Result<MutexGuard<'_, Table>, Error> {
        let begun = self.reads.load(Ordering::SeqCst);
        let mut table = self.table.lock().await;
        let is_confirmed = table.epoch >= Some(epoch);
        if is_confirmed && table.read > begun {
            return Ok(table);
        }
        if !is_confirmed {
            // A leader that accepts this owner refuses all earlier ones.
            append(context, &[(BARRIER.to_owned(), None)]).await?;
        }
        let read = self.reads.fetch_add(1, Ordering::SeqCst) + 1;
        Box::pin(table.catch_up(context)).await?;
        if table.read == 0 {
            append(context, &table.unused_checkpoints()).await?;
        }
        table.read = read;
        table.epoch = table.epoch.max(Some(epoch));
        Ok(table)
    }

    /// Returns everything that was written before the call, on any node. It writes nothing.
    pub async fn read(&self, context: &Context) -> Result<MutexGuard<'_, Table>, Error> {
        let begun = self.reads.load(Ordering::SeqCst);
        let mut table = self.table.lock().await;
        if table.seen <= begun && exists(context) {
            let read = self.reads.fetch_add(1, Ordering::SeqCst) + 1;
            Box::pin(table.catch_up(context)).await?;
            table.seen = read;
        }
        Ok(table)
    }

    /// Writes changes in order, outside of a transaction.
    pub async fn write(&self, context: &Context, changes: Vec<Change>) -> Result<(), Error> {
        if changes.is_empty() {
            return Ok(());
        }
        let outcome = {
            let mut next = self.next_append.lock();
            next.changes.extend(changes);
            next.outcome.clone()
        };
        let _turn = self.appending.lock().await;
        if outcome.get().is_none() {
            let next = std::mem::take(&mut *self.next_append.lock());
            let appended = append(context, &next.changes).await;
            next.outcome.get_or_init(|| appended);
        }
        let cancelled = || Err(unavailable("the write was cancelled"));
        outcome.get().cloned().unwrap_or_else(cancelled)
    }
}

impl Table {
    /// Returns the position at which a cursor continues.
    pub fn position(&self, cursor: &str) -> Option<InputPosition> {
        let done = self.values.get(&format!("{cursor}/done"));
        let mark = self.values.get(&format!("{cursor}/mark"));
        let checkpoint = mark.and_then(|mark| self.values.get(&format!(":{}", mark.session?)));
        let all = [done, mark, checkpoint].into_iter().flatten();
        let (offset, epoch) = all.map(|stored| (stored.offset, stored.epoch)).max()?;
        Some(InputPosition { offset, epoch })
    }

    /// Returns the position before which a cursor has sent its dead letters again. Its own position
    /// does not prove that, because it passes records that wait for a retry.
    pub fn sent(&self, cursor: &str) -> Option<InputPosition> {
        let sent = self.values.get(&format!("{cursor}/sent"))?;
        let mut position = self.position(cursor)?;
        position.offset = position.offset.min(sent.offset);
        Some(position)
    }

    pub fn tombstones(&self, cursor: &str) -> Option<TombstoneWatch> {
        self.values.get(&format!("{cursor}/mark"))?.tombstones
    }

    /// Returns the keys with a prefix.
    pub fn keys<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a String> {
        let keys = self.values.range(prefix.to_owned()..).map(|(key, _)| key);
        keys.take_while(move |key| key.starts_with(prefix))
    }

    fn unused_checkpoints(&self) -> Vec<Change> {
        let sessions = self.values.values().filter_map(|stored| stored.session);
        let used: BTreeSet<String> = sessions.map(|session| format!(":{session}")).collect();
        let unused = self.keys(":").filter(|key| !used.contains(*key));
        unused.map(|key| (key.clone(), None)).collect()
    }

    async fn catch_up(&mut self, context: &Context) -> Result<(), Error> {
        let partition = partition(context).await?;
        let offsets = context.topics.settled_offsets(partition).await?;
        // Compaction may have removed tombstones that were written since the last read.
        let compaction = context.topics.compaction(partition).await?;
        if self.partition.replace(partition) != Some(partition)
            || compaction.is_some_and(|compaction| compaction.cleaned_to > self.read_to)
        {
            self.values.clear();
            self.read_to = Offset(0);
            self.read = 0;
        }
        self.read_to = self.read_to.max(offsets.start);
        let input = Input {
            topic: RULE_OFFSETS_TOPIC.to_owned(),
            partition,
            bytes_max: READ_BYTES_MAX,
        };
        while self.read_to < offsets.end {
            let batch = input.read(context, self.read_to).await?;
            if let Some(damage) = batch.damage {
                return Err(Error::new(ErrorKind::Corrupt, damage.message));
            }
            if batch.next == self.read_to {
                return Err(unavailable("its end is not readable yet"));
            }
            self.replay(&batch.records)?;
            self.read_to = batch.next;
        }
        Ok(())
    }

    fn replay(&mut self, records: &Columns) -> Result<(), Error> {
        for (key, value) in records.keys.iter().zip(records.values.iter()) {
            let key = String::from_utf8_lossy(key.unwrap_or_default()).into_owned();
            match value.map(serde_json::from_slice) {
                None => self.values.remove(&key),
                Some(Ok(stored)) => self.values.insert(key, stored),
                Some(Err(error)) => {
                    let message = format!(
                        "the value of {key:?} in {RULE_OFFSETS_TOPIC} can't be read: {error}"
                    );
                    return Err(Error::new(ErrorKind::Corrupt, message));
                }
            };
        }
        Ok(())
    }
}

/// Returns whether any offset was ever stored.
pub(super) fn exists(context: &Context) -> bool {
    context.topics.topic(RULE_OFFSETS_TOPIC).is_some()
}

/// Returns the only partition of the topic, which is created if necessary.
pub(super) async fn partition(context: &Context) -> Result<TopicPartition, Error> {
    let topics = context.topics.as_ref();
    let configs = CONFIGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
    start::create_topic(topics, RULE_OFFSETS_TOPIC, 1, &configs.into()).await?;
    let topic = topics.topic(RULE_OFFSETS_TOPIC);
    let topic = topic.ok_or_else(|| unavailable("it does not exist yet"))?;
    Ok(TopicPartition::new(topic.id, PartitionIndex(0)))
}

/// Returns the records of changes, divided into appends.
pub(super) fn records(context: &Context, changes: &[Change]) -> Vec<Columns> {
    let now = context.runtime.clock.now();
    let encode = |changes: &[Change]| {
        let mut records = Columns::default();
        for (key, stored) in changes {
            let value = stored.map(|stored| serde_json::to_vec(&stored).unwrap_or_default());
            records.push(now.0, Some(key.as_bytes()), value.as_deref(), []);
        }
        records
    };
    changes.chunks(APPEND_RECORDS_MAX).map(encode).collect()
}

async fn append(context: &Context, changes: &[Change]) -> Result<(), Error> {
    for records in records(context, changes) {
        let partition = partition(context).await?;
        let appended = context.topics.append(partition, &records).await;
        appended.map_err(|error| unavailable(&error.message))?;
    }
    Ok(())
}

fn unavailable(reason: &str) -> Error {
    let message = format!("the offsets in {RULE_OFFSETS_TOPIC} are unavailable: {reason}");
    Error::new(ErrorKind::Unavailable, message)
}
