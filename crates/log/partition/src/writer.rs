//! The combining writer: the first caller drains the queue for all others, so appends are ordered
//! without a lock across I/O.
//!
//! ```text
//!   append A --+
//!   append B --+--> queue --drain--> check producers --> one vectored append --> results
//!   append C --+        (the first caller polls the drain itself; a drain that blocks moves to a task of its own)
//! ```
//!
//! A caller with several appends, such as a connection with several requests in its buffer, queues
//! them all before it starts the first write, so that they share one write.
//!
//! Dropping a caller's future loses no append: a drain that blocks never belongs to that future.

use crate::after_append::{Written, apply_batch};
use crate::config::{APPENDS_QUEUED_MAX, WRITE_BYTES_MAX};
use crate::folders::health;
use crate::handle::PartitionHandle;
use crate::partition::Partition;
use crate::producers::{marker, sequenced};
use crate::{AppendOptions, Appended, Error, Origin, record_check, sync};
use millstream_record::Batch;
use millstream_replica::Acks;
use millstream_runtime::Pause;
use millstream_storage::Appended as Placed;
use millstream_txn::{Duplicate, Guard, Producers, Sequenced, Verdict, Version};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, ProducerId, TimestampMs};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::sync::oneshot;

type Answer = Result<Appended, Error>;

/// Queue of the appends to a partition.
#[derive(Default)]
pub(crate) struct Queue {
    waiting: VecDeque<Entry>,
    draining: bool,
    /// Tasks that wait for the writer to pause, in order.
    turn_waiters: VecDeque<oneshot::Sender<Turn>>,
}

pub(crate) struct Entry {
    pub(crate) batches: Vec<Batch>,
    pub(crate) bytes: usize,
    acks: Acks,
    pub(crate) origin: Origin,
    /// Epoch that the caller considers current, or `NONE`.
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) guard: Option<Guard>,
    version: Version,
    /// Offset and timestamp of the first batch if it is a duplicate.
    pub(crate) duplicate: Option<Duplicate>,
    pub(crate) answer: oneshot::Sender<Answer>,
}

/// A queued append. It is written after all appends that were queued before it, even if this value
/// is dropped.
#[must_use = "the append is written only after `write`, `done` or a drop"]
pub struct Appending {
    partition: Arc<Partition>,
    answered: oneshot::Receiver<Answer>,
    /// Set if no other caller was draining the queue, so that this caller has to drain it.
    turn: Option<Turn>,
    acks: Acks,
    timeout: Duration,
    /// Start time of the append, by the clock's `elapsed`.
    begun: Duration,
}

impl Appending {
    /// Queues an append.
    pub(crate) fn begin(
        partition: &Arc<Partition>,
        batches: Vec<Batch>,
        options: &AppendOptions,
    ) -> Result<Self, Error> {
        let AppendOptions {
            acks,
            origin,
            leader_epoch,
            guard,
            version,
            timeout,
        } = *options;
        let (answer, answered) = oneshot::channel();
        let bytes = batches.iter().map(Batch::size).sum();
        let entry = Entry {
            batches,
            bytes,
            acks,
            origin,
            leader_epoch,
            guard,
            version,
            duplicate: None,
            answer,
        };
        let is_checked = matches!(origin, Origin::Client | Origin::Internal);
        let has_turn = if is_checked && record_check::is_needed(partition, origin) {
            record_check::enqueue(partition, entry)?;
            false
        } else {
            enqueue(partition, entry)?
        };
        Ok(Self {
            turn: has_turn.then(|| Turn(Some(partition.clone()))),
            partition: partition.clone(),
            answered,
            acks,
            timeout,
            begun: partition.runtime.clock.elapsed(),
        })
    }

    #[must_use]
    pub fn partition(&self) -> PartitionHandle {
        PartitionHandle(self.partition.clone())
    }

    /// Writes the queued appends, unless another caller is doing so.
    pub fn write(&mut self) {
        if let Some(turn) = self.turn.take() {
            turn.drain();
        }
    }

    /// Waits until the append is in the log and, for acks=all, on the disk of every in-sync replica.
    ///
    /// # Errors
    /// As [`PartitionHandle::append`].
    pub async fn done(mut self) -> Result<Appended, Error> {
        let appended = self.written().await?;
        let partition = &self.partition;
        // The waits are boxed to keep the future small.
        if self.acks == Acks::All {
            let handle = self.partition();
            let end = (appended.leader_epoch, appended.next_offset);
            if !handle.is_committed(end)? {
                Box::pin(handle.wait_until_committed(end, self.begun, self.timeout)).await?;
            }
        } else if self.acks == Acks::Leader
            && partition.log.config().is_flush_messages_set
            && partition.is_sync_due()
        {
            // As in Kafka, the option also holds for acks=1.
            let synced = Box::pin(partition.log.sync()).await;
            synced.map_err(|error| partition.failed(error))?;
        }
        Ok(appended)
    }

    /// Like [`Appending::done`], but waits only for the leader's page cache. Call it at most once.
    ///
    /// # Errors
    /// As [`PartitionHandle::append`].
    pub async fn written(&mut self) -> Result<Appended, Error> {
        self.write();
        (&mut self.answered).await.unwrap_or_else(|_| {
            Err(Error::Closed {
                name: self.partition.name.clone(),
            })
        })
    }
}

/// Writes an append that has passed the check on produce.
pub(crate) fn submit(partition: &Arc<Partition>, entry: Entry) {
    if matches!(enqueue(partition, entry), Ok(true)) {
        Turn(Some(partition.clone())).drain();
    }
}

/// Adds an append to the queue. Returns whether the caller has to drain it.
fn enqueue(partition: &Partition, entry: Entry) -> Result<bool, Error> {
    let mut queue = partition.queue.lock();
    let queued = queue.waiting.len();
    if queued >= APPENDS_QUEUED_MAX {
        let error = Error::Busy {
            name: partition.name.clone(),
            queued,
        };
        // The caller of a checked append waits for the answer already.
        let _ = entry.answer.send(Err(error.clone()));
        return Err(error);
    }
    queue.waiting.push_back(entry);
    Ok(!std::mem::replace(&mut queue.draining, true))
}

/// Waits until no write is in progress, and blocks further writes until the turn is dropped. New
/// appends wait in the queue.
pub(crate) async fn pause(partition: &Arc<Partition>) -> Turn {
    loop {
        let turn = {
            let mut queue = partition.queue.lock();
            if !std::mem::replace(&mut queue.draining, true) {
                return Turn(Some(partition.clone()));
            }
            let (given, turn) = oneshot::channel();
            queue.turn_waiters.push_back(given);
            turn
        };
        // The writer passes on its turn between two writes. If it panicked instead, try again.
        if let Ok(turn) = turn.await {
            return turn;
        }
    }
}

/// Returns whether a write or another change of the log is in progress.
pub(crate) fn is_busy(partition: &Partition) -> bool {
    partition.queue.lock().draining
}

/// Exclusive right and duty to drain the queue. If a caller drops it, a task drains the queue.
pub(crate) struct Turn(Option<Arc<Partition>>);

impl Turn {
    /// Writes what was queued meanwhile, and ends the turn.
    pub(crate) fn drain(mut self) {
        let Some(partition) = self.0.take() else {
            return;
        };
        if let Some(entries) = take(&partition) {
            run_eagerly(&partition.clone(), "append", drain(partition, entries));
        }
    }
}

/// Runs a future that completes at its first poll in most cases. Otherwise it continues in a task,
/// so that it does not end with the caller. The task polls the future again and registers its own
/// waker.
pub(crate) fn run_eagerly(
    partition: &Partition,
    name: &'static str,
    work: impl Future<Output = ()> + Send + 'static,
) {
    let mut work = Box::pin(work);
    if work
        .as_mut()
        .poll(&mut Context::from_waker(Waker::noop()))
        .is_pending()
    {
        partition.runtime.tasks.spawn(name, work);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if let Some(partition) = self.0.take()
            && let Some(entries) = take(&partition)
        {
            partition
                .runtime
                .tasks
                .clone()
                .spawn("append", drain(partition, entries));
        }
    }
}

/// Resets the queue after a panic in a drain, so that other callers can drain it.
struct Draining(Arc<Partition>);

impl Drop for Draining {
    fn drop(&mut self) {
        let mut queue = self.0.queue.lock();
        if std::thread::panicking() {
            queue.draining = false;
            // Callers notice that their sender was dropped.
            queue.waiting.clear();
            queue.turn_waiters.clear();
        }
    }
}

async fn drain(partition: Arc<Partition>, mut entries: VecDeque<Entry>) {
    let draining = Draining(partition);
    loop {
        write(&draining.0, entries).await;
        let Some(next) = take(&draining.0) else {
            return;
        };
        entries = next;
    }
}

/// Takes the next appends to write together. Returns `None` if the queue is empty, which ends the
/// drain, or if the turn was passed to another task.
fn take(partition: &Arc<Partition>) -> Option<VecDeque<Entry>> {
    let mut queue = partition.queue.lock();
    while let Some(waiter) = queue.turn_waiters.pop_front() {
        match waiter.send(Turn(Some(partition.clone()))) {
            Ok(()) => return None,
            // The receiver is gone.
            Err(mut turn) => drop(turn.0.take()),
        }
    }
    let mut entries = VecDeque::with_capacity(queue.waiting.len());
    let mut bytes = 0;
    while let Some(entry) = queue.waiting.front() {
        bytes += entry.bytes;
        if bytes > WRITE_BYTES_MAX && !entries.is_empty() {
            break;
        }
        entries.extend(queue.waiting.pop_front());
    }
    queue.draining = !entries.is_empty();
    (!entries.is_empty()).then_some(entries)
}

/// Writes appends in order, with as few writes as possible.
async fn write(partition: &Arc<Partition>, mut entries: VecDeque<Entry>) {
    let is_marker = |entry: &Entry| entry.batches.iter().any(Batch::is_control);
    if cfg!(debug_assertions) && entries.iter().any(is_marker) {
        Pause::Marker.sometimes().await;
    }
    while !entries.is_empty() {
        if let Some(entry) = entries.pop_front_if(|entry| entry.origin == Origin::Link) {
            Box::pin(write_copy(partition, entry)).await;
            continue;
        }
        let Accepted {
            epoch,
            new,
            duplicates,
        } = accept(partition, &mut entries);
        write_accepted(partition, epoch, new).await;
        for entry in duplicates {
            answer_duplicate(partition, entry);
        }
    }
}

/// Writes the append of a link if its batches get the offsets that they have in the source.
async fn write_copy(partition: &Arc<Partition>, entry: Entry) {
    let epoch = match check_replica(partition, &entry) {
        Ok(epoch) => epoch,
        Err(error) => return drop(entry.answer.send(Err(error))),
    };
    if entry.batches.first().map(Batch::base_offset) == Some(partition.log.log_end()) {
        write_accepted(partition, epoch, vec![entry]).await;
    } else {
        answer_duplicate(partition, entry);
    }
}

/// Appends that can be written together.
struct Accepted {
    /// Leader epoch in which the appends were accepted. They keep this epoch even if the leader
    /// changes before the write: the new leader may write other batches at the same offsets in its
    /// own epoch.
    epoch: LeaderEpoch,
    new: Vec<Entry>,
    /// Appends that contain only duplicates.
    duplicates: Vec<Entry>,
}

/// Takes the next appends that can be written together. An append that depends on earlier ones and
/// does not simply continue their sequence waits until they are in the log: rejections and
/// duplicates are decided only against the log.
fn accept(partition: &Partition, entries: &mut VecDeque<Entry>) -> Accepted {
    let mut accepted = Vec::with_capacity(entries.len());
    let mut duplicates = Vec::new();
    let mut run = Run::default();
    let mut epoch = None;
    while let Some((mut entry, follows)) = run.next(entries) {
        let checked = match check_replica(partition, &entry) {
            Ok(current) if epoch.is_some_and(|epoch| epoch != current) => {
                entries.push_front(entry);
                break;
            }
            Ok(current) => {
                epoch = Some(current);
                if follows {
                    Ok(())
                } else {
                    check_producers(partition, &mut entry)
                }
            }
            Err(error) => Err(error),
        };
        match checked {
            Ok(()) if entry.batches.is_empty() => duplicates.push(entry),
            Ok(()) => {
                // Only later entries are checked against the run, so the last entry need not be
                // added.
                if !entries.is_empty() {
                    run.note(&entry);
                }
                accepted.push(entry);
            }
            // The caller may be gone.
            Err(error) => drop(entry.answer.send(Err(error))),
        }
    }
    Accepted {
        epoch: epoch.unwrap_or(LeaderEpoch::NONE),
        new: accepted,
        duplicates,
    }
}

/// Last batch of each producer among appends that are to be written together. `None` stands for a
/// marker.
#[derive(Default)]
struct Run(BTreeMap<ProducerId, Option<Sequenced>>);

impl Run {
    /// Takes the next append, unless it depends on others of the run in a way that needs a check.
    /// The flag is set if it directly continues the sequence of an append in the run, so that it is
    /// valid if that one is.
    fn next(&self, entries: &mut VecDeque<Entry>) -> Option<(Entry, bool)> {
        let front = entries
            .front()
            .filter(|entry| entry.origin != Origin::Link)?;
        let batches = &front.batches;
        let is_independent = self.0.is_empty()
            || !batches
                .iter()
                .any(|batch| self.0.contains_key(&batch.producer_id()));
        let follows =
            !is_independent && matches!(batches.as_slice(), [only] if self.is_followed_by(only));
        if is_independent || follows {
            entries.pop_front().map(|entry| (entry, follows))
        } else {
            None
        }
    }

    fn is_followed_by(&self, batch: &Batch) -> bool {
        let last = self.0.get(&batch.producer_id()).copied().flatten();
        last.zip(sequenced(batch))
            .is_some_and(|(last, next)| next.follows(&last))
    }

    fn note(&mut self, entry: &Entry) {
        let of_producers = entry
            .batches
            .iter()
            .filter(|batch| batch.producer_id() != ProducerId::NONE);
        self.0
            .extend(of_producers.map(|batch| (batch.producer_id(), sequenced(batch))));
    }
}

/// Checks that the partition accepts appends and has enough in-sync replicas for the requested
/// acks. Returns the leader epoch for the batches.
fn check_replica(partition: &Partition, entry: &Entry) -> Result<LeaderEpoch, Error> {
    partition.check_open()?;
    let replica = partition.replica.lock();
    let checked = replica
        .check_epoch(entry.leader_epoch)
        .and_then(|()| replica.check_append(entry.acks));
    checked.map_err(|error| partition.refused(error))
}

/// Checks an append against the producer state and removes batches that are already in the log.
fn check_producers(partition: &Partition, entry: &mut Entry) -> Result<(), Error> {
    let guard = entry.guard;
    let version = entry.version;
    let check = |duplicates: &Producers, batch: &Batch| {
        let verdict = match (sequenced(batch), marker(batch)) {
            (Some(sequenced), _) => duplicates.check(&sequenced, guard),
            (None, Some(marker)) => duplicates
                .check_marker(&marker, version)
                .map(|()| Verdict::Accept),
            (None, None) => Ok(Verdict::Accept),
        };
        verdict.map_err(|source| Error::Producer {
            name: partition.name.clone(),
            source,
        })
    };
    let producers = partition.producers.lock();
    if let [only] = entry.batches.as_slice() {
        if let Verdict::Duplicate(duplicate) = check(&producers, only)? {
            entry.duplicate = Some(duplicate);
            entry.batches.clear();
        } else if let Some(batch) = sequenced(only) {
            let is_known = producers.get(batch.producer).is_some();
            drop(producers);
            record_check::check_order(partition, &batch, is_known)
                .map_err(|error| record_check::failed(partition, error))?;
        }
        return Ok(());
    }
    // Each batch is checked as if the batches before it were in the log.
    let mut ahead: BTreeMap<ProducerId, Producers> = BTreeMap::new();
    for batch in std::mem::take(&mut entry.batches) {
        let producer = batch.producer_id();
        let duplicates = ahead
            .entry(producer)
            .or_insert_with(|| producers.only(producer));
        match check(duplicates, &batch)? {
            Verdict::Duplicate(duplicate) => entry.duplicate = entry.duplicate.or(Some(duplicate)),
            Verdict::Accept => {
                apply_batch(duplicates, &batch, Offset::ZERO, batch.max_timestamp());
                entry.batches.push(batch);
            }
        }
    }
    Ok(())
}

/// Answers an append whose batches are already in the log.
fn answer_duplicate(partition: &Partition, entry: Entry) {
    let bounds = partition.bounds();
    let log_append_time = partition.log.config().log_append_time;
    let answer = entry.duplicate.map(
        |Duplicate {
             base_offset,
             timestamp,
         }| Appended {
            base_offset,
            // The duplicate is below the current log end offset, so acks=all waits long enough.
            next_offset: bounds.log_end,
            append_time: log_append_time.then_some(timestamp),
            log_start: bounds.log_start,
            leader_epoch: bounds.leader_epoch,
            duplicate: true,
        },
    );
    // An append without batches changes nothing and returns the log end offset.
    let nothing = Appended {
        base_offset: bounds.log_end,
        next_offset: bounds.log_end,
        append_time: None,
        log_start: bounds.log_start,
        leader_epoch: bounds.leader_epoch,
        duplicate: false,
    };
    // The caller may be gone.
    let _ = entry.answer.send(Ok(answer.unwrap_or(nothing)));
}

/// Writes appends together. If the log rejects the input, each append is written alone, so that
/// only the invalid one fails.
async fn write_accepted(partition: &Arc<Partition>, epoch: LeaderEpoch, entries: Vec<Entry>) {
    let Err((error, entries)) = try_write(partition, epoch, entries).await else {
        return;
    };
    if error.kind() != ErrorKind::Invalid || entries.len() == 1 {
        return refuse(partition, entries, error);
    }
    Box::pin(write_each(partition, entries)).await;
}

async fn write_each(partition: &Arc<Partition>, entries: Vec<Entry>) {
    for mut entry in entries {
        // The earlier check assumed that the previous appends would be in the log by now.
        let checked = check_replica(partition, &entry)
            .and_then(|epoch| check_producers(partition, &mut entry).map(|()| epoch));
        match checked {
            Ok(_) if entry.batches.is_empty() => answer_duplicate(partition, entry),
            Ok(epoch) => {
                if let Err((error, entries)) = try_write(partition, epoch, vec![entry]).await {
                    refuse(partition, entries, error);
                }
            }
            Err(error) => drop(entry.answer.send(Err(error))),
        }
    }
}

fn refuse(partition: &Partition, entries: Vec<Entry>, error: millstream_storage::Error) {
    let bytes = entries.iter().map(|entry| entry.bytes).sum();
    health::note_failed_write(partition, &error, bytes);
    let is_retried = error.kind() != ErrorKind::Invalid;
    let error = partition.failed(error);
    for entry in entries {
        if is_retried && entry.origin == Origin::Client {
            partition.check_queue.lock().expect_retry(&entry);
        }
        // The caller may be gone.
        let _ = entry.answer.send(Err(error.clone()));
    }
}

/// Writes all appends, or returns them with the error.
async fn try_write(
    partition: &Arc<Partition>,
    epoch: LeaderEpoch,
    mut entries: Vec<Entry>,
) -> Result<(), (millstream_storage::Error, Vec<Entry>)> {
    if entries.is_empty() {
        return Ok(());
    }
    // A single append needs no second list of its batches.
    let batches = match entries.as_mut_slice() {
        [only] => std::mem::take(&mut only.batches),
        several => several
            .iter()
            .flat_map(|entry| entry.batches.iter().cloned())
            .collect(),
    };
    let is_copy = entries[0].origin == Origin::Link;
    let placed = match partition
        .log
        .append_as_leader(&batches, epoch, is_copy)
        .await
    {
        Ok(placed) => placed,
        Err(error) => {
            if let [only] = entries.as_mut_slice() {
                only.batches = batches;
            }
            return Err((error, entries));
        }
    };
    match (Written {
        batches: &batches,
        placed,
        are_replicated: false,
    })
    .apply(partition)
    .await
    {
        Ok(()) => {
            sync::start(partition);
            answer_all(partition, entries, &batches, &placed, epoch);
            Ok(())
        }
        Err(error) => Err((error, entries)),
    }
}

fn answer_all(
    partition: &Partition,
    entries: Vec<Entry>,
    batches: &[Batch],
    placed: &Placed,
    leader_epoch: LeaderEpoch,
) {
    let log_start = partition.replica.lock().log_start();
    let mut rest = batches;
    let mut next = placed.base_offset;
    let mut records = 0;
    let mut bytes = 0;
    for entry in entries {
        // For a single append, `try_write` has taken the batches out of the entry.
        let count = if entry.batches.is_empty() {
            rest.len()
        } else {
            entry.batches.len()
        };
        let (own, others) = rest.split_at(count);
        rest = others;
        let base_offset = entry
            .duplicate
            .map_or(next, |duplicate| duplicate.base_offset);
        for batch in own {
            if !batch.is_control() {
                records += i64::from(batch.record_count());
            }
            bytes += batch.size();
            next = next + i64::from(batch.last_offset_delta()) + 1;
        }
        let append_time: Option<TimestampMs> = placed.append_time;
        let appended = Appended {
            base_offset,
            next_offset: next,
            append_time,
            log_start,
            leader_epoch,
            duplicate: false,
        };
        // The caller may be gone.
        let _ = entry.answer.send(Ok(appended));
    }
    partition
        .meter
        .messages_in
        .add(u64::try_from(records).unwrap_or(0));
    partition.meter.bytes_in.add(bytes as u64);
}
