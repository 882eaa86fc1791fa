//! The operator of a delay: holds each record as a state with a timer.
//!
//! | key of a state entry | value |
//! |---|---|
//! | `m` | [`Summary`] as JSON |
//! | `sr`, then the time and the offset of the append | a [`Stored`] record, with its timer |
//! | `si`, then an id | the key of the record with that id |
//! | `d`, then a timer and its key | empty; only for a delay on disk |
//!
//! During a backlog the time is that of the last record's append, so a cancel wins whenever it was
//! appended before the due time. Each step loads its states before it changes one, so that the work
//! before an error can be committed.

use super::request::Request;
use super::stored::Stored;
use super::{Delay, DelaySpec, Delays};
use async_trait::async_trait;
use millstream_record::{Columns, Failure, Outcome, Output};
use millstream_task::keyed::{DEADLINE, Disk, Entry, KeyState, Position, Store, unreadable};
use millstream_task::{
    Condition, DiskOperator, DiskUsage, Error, InputPartition, MergedBatch, MergedResult,
    MergedStop, Rejection, StateSink, StatefulOperator, TimerOperator, Waiting, WithTimers,
};
use millstream_types::{ErrorKind, TimestampMs};
use serde::{Deserialize, Serialize};
use std::path::Path;

const SUMMARY: &[u8] = b"m";
const STATE: &[u8] = b"s";
const RECORD: &[u8] = b"r";
const ID: &[u8] = b"i";
/// Size that a waiting record counts with, in addition to its content.
const OVERHEAD_BYTES: u64 = 200;
/// Half of the largest record of the changelog.
const RECORD_BYTES_MAX: usize = 16 << 20;
/// Number and size of the due records after which a call ends.
const FIRED_MAX: usize = 8192;
const FIRED_BYTES_MAX: usize = 8 << 20;
/// A time after all timers.
const END_OF_TIME: i64 = i64::MAX / 2;

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Summary {
    records: u64,
    bytes: u64,
    /// Set once the records have outgrown the memory.
    is_on_disk: bool,
}

pub struct Holder {
    delays: Delays,
    name: String,
    spec: DelaySpec,
    start_ms: Option<i64>,
    store: Store,
    disk: Option<Disk>,
    /// Entries of the open transaction, which the disk gets after the commit.
    flushed: Vec<Entry>,
    summary: Summary,
    committed: Summary,
    next_due: Option<TimestampMs>,
}

/// The work of one call.
#[derive(Default)]
struct Pass {
    now: i64,
    /// The taken records of the batch, and the due ones between them.
    seen: WithTimers,
    taken: usize,
    output: Output,
    failures: Vec<Failure>,
}

impl Holder {
    pub fn new(delays: Delays, name: &str, spec: DelaySpec) -> Self {
        Self {
            delays,
            name: name.to_owned(),
            start_ms: spec.start_ms(),
            spec,
            store: Store::new(STATE.to_vec(), None),
            disk: None,
            flushed: Vec::new(),
            summary: Summary::default(),
            committed: Summary::default(),
            next_due: None,
        }
    }

    async fn advance(&mut self, batch: &MergedBatch, pass: &mut Pass) -> Result<(), Error> {
        let records = &batch.records;
        if records.is_empty() {
            self.fire(batch.caught_up_at.0.min(pass.now), pass).await?;
            return Ok(());
        }
        self.delays.check_input(&self.name)?;
        for (index, timestamp) in records.timestamps.iter().enumerate() {
            let appended = if self.delays.has_test_clock {
                pass.now
            } else {
                *timestamp
            };
            // A writer that is behind can still cancel a record that is due.
            let reached = if appended < batch.backlog_from {
                appended
            } else {
                batch.caught_up_at.0
            };
            if !self.fire(reached.min(pass.now), pass).await? {
                break;
            }
            self.accept(records, index, appended, pass)?;
            pass.seen.records.push_from(records, index);
            pass.seen.indexes.push(Some(index as u32));
            pass.taken += 1;
        }
        Ok(())
    }

    /// Delivers the records that are due at `time`. Returns false if the call is full before that.
    async fn fire(&mut self, time: i64, pass: &mut Pass) -> Result<bool, Error> {
        while let Some((_, key)) = self.store.first_due(time, FIRED_MAX).await? {
            if pass.is_full() {
                return Ok(false);
            }
            let state = self.store.get(&key).and_then(|state| state.value.clone());
            let bytes = state.ok_or_else(unreadable)?;
            let record = Stored::decode(&bytes)?;
            let (appended, offset) = place_of(&key).ok_or_else(unreadable)?;
            self.remove(&key);
            if let Some(id) = record.id() {
                self.store.set(&[ID, id].concat(), KeyState::default());
            }
            pass.deliver(&record);
            let seen = &mut pass.seen;
            // If it becomes a dead letter and is sent back, it is due at once and replaces nothing.
            let headers = record
                .own_headers()
                .chain([(Delay::AFTER, Some(&b"0"[..]))]);
            seen.records
                .push(appended, record.key, record.value, headers);
            seen.records.offsets[seen.indexes.len()] = offset;
            seen.indexes.push(None);
        }
        Ok(true)
    }

    /// Holds, delivers or refuses one record of the input. A refused record changes nothing.
    fn accept(
        &mut self,
        records: &Columns,
        index: usize,
        appended: i64,
        pass: &mut Pass,
    ) -> Result<(), Error> {
        let from_ms = self.start_ms.unwrap_or(i64::MIN);
        let (due, id) = match Request::parse(records, index, appended) {
            // Another cluster has delivered or refused these. A delivered one still replaces its id.
            Ok(Request::Deliver { due, id }) if due.max(appended) < from_ms => (None, id),
            Err(_) if appended < from_ms => return Ok(()),
            Ok(Request::Deliver { due, id }) => (Some(due), id),
            Ok(Request::Cancel { id }) => (None, Some(id)),
            Err(reason) => {
                pass.refuse(reason);
                return Ok(());
            }
        };
        let key = key_of(records.timestamps[index], records.offsets[index]);
        let id = id.map(|id| [ID, id].concat());
        // After a reset, a record can be read again.
        let replaced = match &id {
            Some(id) => self.load(id)?.map(<[u8]>::to_vec),
            None => Some(key.clone()),
        };
        let freed = match &replaced {
            Some(replaced) => self.load(replaced)?.map_or(0, size),
            None => 0,
        };
        let record = Stored::of(records, index);
        let waits = due.is_some_and(|due| due > appended.min(pass.now));
        let held = waits.then(|| record.encode());
        if let Some(reason) = held.as_ref().and_then(|bytes| self.refusal(bytes, freed)) {
            pass.refuse(reason);
            return Ok(());
        }
        if let Some(replaced) = &replaced {
            self.remove(replaced);
        }
        if let Some(id) = id.filter(|_| waits || replaced.is_some()) {
            self.store.set(&id, state(waits.then(|| key.clone()), None));
        }
        if let Some(bytes) = held {
            self.summary.records += 1;
            self.summary.bytes += size(&bytes);
            self.store.set(&key, state(Some(bytes), due));
        } else if due.is_some() {
            pass.deliver(&record);
        }
        Ok(())
    }

    /// Returns the reason why a record that replaces `freed` bytes cannot wait.
    fn refusal(&self, record: &[u8], freed: u64) -> Option<String> {
        let Summary { records, bytes, .. } = self.summary;
        let limit = self.spec.waiting_bytes();
        let name = &self.name;
        if record.len() > RECORD_BYTES_MAX {
            let len = record.len();
            return Some(format!(
                "it has {len} bytes, and a waiting record can have {RECORD_BYTES_MAX}"
            ));
        }
        (size(record) > freed && bytes + size(record) - freed > limit).then(|| {
            format!(
                "delay {name:?} is full: {records} records wait with {bytes} bytes, and its limit is {limit}; raise it with `millstream delay create {name} --replace --waiting-bytes BYTES`"
            )
        })
    }

    fn load(&mut self, key: &[u8]) -> Result<Option<&[u8]>, Error> {
        self.store.load_now(key)?;
        Ok(self.store.get(key).and_then(|state| state.value.as_deref()))
    }

    /// Removes a record that is loaded, if it exists.
    fn remove(&mut self, key: &[u8]) {
        let record = self.store.get(key).and_then(|state| state.value.as_deref());
        if let Some(bytes) = record.map(size) {
            self.summary.records -= 1;
            self.summary.bytes -= bytes;
            self.store.set(key, KeyState::default());
        }
    }

    fn flush_entries(&self, sink: &mut StateSink<'_>) {
        self.store.flush(sink);
        if self.committed.is_on_disk {
            self.store.flush_deadlines(sink);
        } else if self.summary.is_on_disk {
            self.store.flush_all_deadlines(sink);
        }
        if self.summary != self.committed {
            let summary = serde_json::json!(self.summary).to_string();
            sink(SUMMARY, Some(summary.as_bytes()));
        }
    }
}

#[async_trait]
impl StatefulOperator for Holder {
    fn restore(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        if let Some(key) = key.strip_prefix(STATE) {
            return self.store.restore(key, value);
        }
        if !key.starts_with(DEADLINE) {
            let summary = serde_json::from_slice(value.unwrap_or_default());
            self.committed = summary.map_err(|_| unreadable())?;
        }
        Ok(())
    }

    /// The task would create a missing target, with other partitions and options than it had.
    fn start(&mut self, _: TimestampMs) -> Result<(), Error> {
        self.summary = self.committed;
        let checked = self.delays.target(&self.name).map(drop);
        let checked = checked.and_then(|()| self.delays.check_input(&self.name));
        checked.map_err(until_resumed)
    }

    /// On disk, the copy has half of the memory.
    fn condition(&self) -> Condition {
        let limit = self.spec.state_bytes() / if self.disk.is_some() { 2 } else { 1 };
        Condition {
            is_full: self.store.has_changes() && self.store.held_bytes() > limit,
            ..Condition::default()
        }
    }

    async fn process(
        &mut self,
        _: InputPartition,
        _: &Columns,
        _: TimestampMs,
    ) -> Result<Outcome, Rejection> {
        let error = Error::new(ErrorKind::Internal, "a delay has no tables");
        Err(Rejection::Fatal(error))
    }

    async fn flush(&mut self, _: TimestampMs, sink: &mut StateSink<'_>) -> Result<Columns, Error> {
        if let Some(disk) = &self.disk {
            disk.write(false).await?;
        }
        self.summary.is_on_disk |= self.store.held_bytes() > self.spec.state_bytes();
        let first = self.store.first_due(END_OF_TIME, 1).await?;
        self.next_due = first.map(|(due, _)| TimestampMs(due));
        let mut flushed = Vec::new();
        self.flush_entries(&mut |key, value| {
            if self.disk.is_some() {
                flushed.push((key.to_vec(), value.map(<[u8]>::to_vec)));
            }
            sink(key, value);
        });
        self.flushed = flushed;
        Ok(Columns::default())
    }

    fn commit(&mut self) {
        self.store.commit();
        self.committed = self.summary;
    }

    fn abort(&mut self) {
        self.store.abort();
        self.flushed.clear();
        self.summary = self.committed;
    }

    fn state_bytes(&self) -> usize {
        self.store.held_bytes() + self.disk.as_ref().map_or(0, Disk::memory_bytes)
    }

    fn disk(&mut self) -> Option<&mut dyn DiskOperator> {
        Some(self)
    }

    fn timers(&mut self) -> Option<&mut dyn TimerOperator> {
        Some(self)
    }
}

#[async_trait]
impl DiskOperator for Holder {
    /// The disk needs the entries of the timers, which were committed with the flag.
    fn needs_disk(&self) -> bool {
        self.disk.is_none() && self.committed.is_on_disk
    }

    async fn open_copy(&mut self, folder: &Path) -> Result<(), Error> {
        let disk = Disk::open(folder.to_owned(), self.spec.state_bytes()).await?;
        self.restore(SUMMARY, disk.get(SUMMARY)?.as_deref())?;
        // The summary has the number of records.
        self.store.open(disk.clone(), 0);
        self.disk = Some(disk);
        Ok(())
    }

    fn advance_copy(&mut self, position: Position) {
        if let Some(disk) = &self.disk {
            disk.apply(&std::mem::take(&mut self.flushed), position);
        }
    }

    async fn close(&mut self) {
        if let Some(disk) = &self.disk {
            // After an error, the next run replays more of the changelog.
            let _ = disk.write(true).await;
        }
    }

    fn disk_usage(&self) -> DiskUsage {
        self.disk.as_ref().map(Disk::usage).unwrap_or_default()
    }
}

#[async_trait]
impl TimerOperator for Holder {
    async fn process_merged(&mut self, batch: &MergedBatch, now: TimestampMs) -> MergedResult {
        let mut pass = Pass {
            now: now.0,
            ..Pass::default()
        };
        let error = self.advance(batch, &mut pass).await.err();
        let has_fired = pass.seen.indexes.len() > pass.taken;
        MergedResult {
            taken: pass.taken,
            // A record gets the time of its delivery.
            frontier: None,
            with_timers: has_fired.then_some(pass.seen),
            page: None,
            outcome: Outcome {
                outputs: vec![pass.output],
                failures: pass.failures,
            },
            stop: error.map(|error| {
                if error.kind.is_retriable() {
                    MergedStop::Retry(error)
                } else {
                    MergedStop::Fatal(until_resumed(error))
                }
            }),
        }
    }

    fn next_timer(&self) -> Option<TimestampMs> {
        let next = self.store.next_timer().filter(|_| self.summary.records > 0);
        next.map(TimestampMs)
    }

    fn waiting(&self) -> Option<Waiting> {
        Some(Waiting {
            records: self.summary.records,
            next_due: self.next_due,
        })
    }
}

impl Pass {
    fn is_full(&self) -> bool {
        let fired = self.seen.indexes.len() - self.taken;
        fired >= FIRED_MAX || fired > 0 && self.output.records.payload_bytes() >= FIRED_BYTES_MAX
    }

    /// Adds the output of the record that `seen` gets next.
    fn deliver(&mut self, record: &Stored<'_>) {
        let headers = record.own_headers();
        let output = &mut self.output;
        output
            .records
            .push(self.now, record.key, record.value, headers);
        output.inputs.push(self.seen.indexes.len() as u32);
    }

    /// Makes a dead letter of the record that `seen` gets next.
    fn refuse(&mut self, message: String) {
        let input = self.seen.indexes.len() as u32;
        self.failures.push(Failure { input, message });
    }
}

/// Returns the key of a record's state. Records with the same due time leave in its order. The
/// offset alone is not unique, because the delay topic can be created again.
fn key_of(appended: i64, offset: i64) -> Vec<u8> {
    [RECORD, &appended.to_be_bytes(), &offset.to_be_bytes()].concat()
}

fn place_of(key: &[u8]) -> Option<(i64, i64)> {
    let (rest, offset) = key.split_last_chunk::<8>()?;
    let appended = rest.last_chunk::<8>()?;
    Some((i64::from_be_bytes(*appended), i64::from_be_bytes(*offset)))
}

fn state(value: Option<Vec<u8>>, timer: Option<i64>) -> KeyState {
    KeyState {
        value,
        timer,
        ..KeyState::default()
    }
}

fn size(record: &[u8]) -> u64 {
    OVERHEAD_BYTES + record.len() as u64
}

fn until_resumed(mut error: Error) -> Error {
    error.message += ". The records keep waiting until you resume the delay. `millstream delay delete --force` drops them, and so does `millstream queue create` for the delay of a queue";
    error
}
