//! Both ends of the calls to an operator with state and without timers. Calls without an answer
//! travel with the next call that has one.

use super::decoder::{DECODER, RemoteDecoder};
use super::{Connection, PLANNED, Planned, Supervisor, decoder};
use crate::Error;
use crate::both::calls::columns::{decode_columns, encode_columns, encode_range};
use crate::both::calls::link::Channel;
use crate::both::calls::message::{Message, malformed, put, take};
use crate::both::calls::outcome;
use crate::both::limits::outgrown;
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use millstream_local_copy::Position;
use millstream_record::Columns;
use millstream_runtime::Shortage;
use millstream_task::{
    BatchDecoder, Condition, Decoded, DiskOperator, DiskUsage, Error as TaskError, InputPartition,
    Outcome, QueryStatus, Rejection, StateSink, StatefulOperator, StatefulPlan, TimeChange,
};
use millstream_types::{ErrorKind, TimestampMs};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Size at which a part of a flush is complete.
const PART_BYTES: usize = 1 << 20;
/// A limit on the records of a call ends when it has grown to this number.
const RECORDS_MAX: usize = 1 << 16;
/// A shortage of memory does not reduce a smaller batch.
const REDUCED_RECORDS_MIN: usize = 64;
/// Maximum number of rejected records in an answer. The task passes the others again.
const REJECTED_MAX: usize = 4_096;

#[derive(Serialize, Deserialize)]
enum Call {
    Time(TimeChange),
    Commit,
    Abort,
    Restore,
    OpenCopy(PathBuf),
    AdvanceCopy(Position),
    Close,
    /// With the id of a channel, the records are those that it has decoded.
    Process(InputPartition, TimestampMs, Option<u64>),
    Flush(TimestampMs),
}

/// Answer to [`Call::Process`].
#[derive(Serialize, Deserialize)]
enum Processed {
    /// The outcome, the event time of the partition, and whether a commit is due.
    Done(outcome::Head, Option<i64>, bool),
    /// The state contains the records, but their results are too large for the node.
    TooLarge,
    Records(Vec<(u32, String)>),
    Batch(String),
    Retry(TaskError),
    Fatal(TaskError),
}

/// Answer to [`Call::Flush`]. Its parts are output records and state entries.
#[derive(Default, Serialize, Deserialize)]
struct Flushed {
    has_more: bool,
    usage: Usage,
    status: Option<QueryStatus>,
    next_flush: Option<TimestampMs>,
}

/// Size of the state. It is the answer to [`Call::Restore`] and [`Call::OpenCopy`].
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Usage {
    state_bytes: usize,
    needs_disk: bool,
    disk: DiskUsage,
}

impl Usage {
    fn of(operator: &mut dyn StatefulOperator) -> Result<Self, Error> {
        let state_bytes = operator.state_bytes();
        let disk = disk(operator)?;
        Ok(Self {
            state_bytes,
            needs_disk: disk.needs_disk(),
            disk: disk.disk_usage(),
        })
    }
}

struct RemoteOperator {
    connection: Connection,
    was_opened: bool,
    /// Error of all calls, while the worker's state does not match the task's position.
    failure: Option<TaskError>,
    deferred: Vec<Call>,
    /// The channel that has decoded the records of the next call.
    decoded: Option<Box<Channel>>,
    /// Restored entries that are not sent yet.
    entries: Vec<u8>,
    event_times: BTreeMap<(usize, i32), Option<i64>>,
    flushed: Flushed,
    has_processed: bool,
    has_copy: bool,
    is_full: bool,
    records_max: Option<usize>,
    /// Number of records of the last batch, until its commit.
    batch_records: usize,
    /// Size of the results of the current batch. The task bisects a batch in calls with one time.
    batch_bytes: (TimestampMs, usize),
}

pub(super) fn connect(mut plan: StatefulPlan, supervisor: Arc<Supervisor>) -> StatefulPlan {
    let fingerprint = plan.fingerprint.clone();
    plan.operator = Box::new(move || {
        let mut memory = supervisor.memory.lock();
        memory.bytes = 0;
        memory.is_reduced = false;
        let opening = Message::new(&(&fingerprint, memory.bytes_max));
        Ok(Box::new(RemoteOperator {
            connection: Connection {
                supervisor: supervisor.clone(),
                partition: None,
                opening: ("stateful operator", opening),
                open: None,
            },
            was_opened: false,
            failure: None,
            deferred: Vec::new(),
            decoded: None,
            entries: Vec::new(),
            event_times: BTreeMap::new(),
            flushed: Flushed::default(),
            has_processed: false,
            has_copy: false,
            is_full: false,
            records_max: memory.records_max.take(),
            batch_records: 0,
            batch_bytes: (TimestampMs(0), 0),
        }))
    });
    plan
}

impl RemoteOperator {
    async fn ask(&mut self, call: Call, part: Bytes) -> Result<Message, TaskError> {
        if self.failure.is_some() || self.is_lost() {
            let lost = || {
                TaskError::new(
                    ErrorKind::Unavailable,
                    "a call of the SQL worker was cancelled",
                )
            };
            return Err(self.failure.clone().unwrap_or_else(lost));
        }
        self.was_opened = true;
        // The size of the state determines the time for loading it.
        let is_timed = !matches!(call, Call::OpenCopy(_));
        self.deferred.push(call);
        let request = Message::new(&mem::take(&mut self.deferred)).with([part]);
        let answer = self.connection.call(request, is_timed).await;
        self.failure = answer.as_ref().err().cloned();
        let is_shortage = |error: &TaskError| Shortage::is_cause_of(&error.to_string());
        if self.failure.as_ref().is_some_and(is_shortage)
            && self.batch_records >= REDUCED_RECORDS_MIN
        {
            // A state moves to disk only between two batches, so this one could fail for ever.
            self.records_max = Some(self.batch_records / 8);
            self.connection.supervisor.memory.lock().records_max = self.records_max;
        }
        answer
    }

    fn is_lost(&self) -> bool {
        self.was_opened && self.connection.open.is_none()
    }

    fn set_usage(&mut self, usage: Usage) {
        self.flushed.usage = usage;
        self.connection.supervisor.memory.lock().bytes = usage.state_bytes;
    }

    /// Makes the task return to its last commit, and continue with smaller batches.
    fn shrink_batches(&mut self, records: usize) -> Rejection {
        let error = if self.records_max == Some(1) {
            TaskError::new(ErrorKind::Invalid, outcome::too_large())
        } else {
            TaskError::new(
                ErrorKind::Unavailable,
                "the results of a batch were too large, so smaller batches follow",
            )
        };
        self.records_max = Some(records.div_ceil(8));
        self.failure = Some(error.clone());
        rejection(error)
    }
}

#[async_trait]
impl StatefulOperator for RemoteOperator {
    fn restore(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), TaskError> {
        put(&mut self.entries, Some(key));
        put(&mut self.entries, value);
        Ok(())
    }

    async fn restored(&mut self) -> Result<(), TaskError> {
        let entries = mem::take(&mut self.entries);
        let answer = self.ask(Call::Restore, entries.into()).await?;
        self.set_usage(answer.head()?);
        if self.flushed.usage.needs_disk {
            return Err(outgrown(self.connection.supervisor.memory.lock().bytes_max));
        }
        Ok(())
    }

    fn condition(&self) -> Condition {
        Condition {
            records_max: self.records_max,
            is_full: self.is_full,
            is_flushing: self.flushed.has_more,
            is_lost: self.is_lost(),
        }
    }

    fn follow_time(&mut self, change: TimeChange) {
        self.deferred.push(Call::Time(change));
    }

    fn event_time(&self, of: InputPartition) -> Option<i64> {
        *self.event_times.get(&(of.input, of.partition))?
    }

    async fn process(
        &mut self,
        from: InputPartition,
        records: &Columns,
        now: TimestampMs,
    ) -> Result<Outcome, Rejection> {
        let fatal = |error: Error| Rejection::Fatal(error.into());
        self.batch_records = records.len();
        // The channel must stay open until the worker has taken its batch.
        let decoded = self.decoded.take();
        let id = decoded.as_deref().map(Channel::id);
        let part = id.map_or_else(|| encode_columns(records), |_| Bytes::new());
        let answer = self
            .ask(Call::Process(from, now, id), part)
            .await
            .map_err(rejection)?;
        let earlier = if self.batch_bytes.0 == now {
            self.batch_bytes.1
        } else {
            0
        };
        self.batch_bytes = (now, earlier + answer.bytes());
        match answer.head().map_err(fatal)? {
            Processed::Done(head, event_time, is_full) if earlier <= outcome::BYTES_MAX => {
                self.is_full = is_full;
                self.has_processed = true;
                self.event_times
                    .insert((from.input, from.partition), event_time);
                if self.records_max == Some(records.len())
                    && answer.bytes() < outcome::BYTES_MAX / 4
                {
                    self.records_max = Some(records.len() * 2).filter(|count| *count < RECORDS_MAX);
                }
                outcome::decode(head, answer.parts)
                    .map_err(|error| rejection(self.failure.insert(error.into()).clone()))
            }
            Processed::Done(..) | Processed::TooLarge => Err(self.shrink_batches(records.len())),
            Processed::Records(pairs) => Err(Rejection::Records(outcome::failures(pairs))),
            Processed::Batch(message) => Err(Rejection::Batch(message)),
            Processed::Retry(error) => Err(Rejection::Retry(error)),
            Processed::Fatal(error) => Err(Rejection::Fatal(error)),
        }
    }

    fn decoder(&self) -> Option<Arc<dyn BatchDecoder>> {
        let (worker, _) = self.connection.open.as_ref()?;
        Some(Arc::new(RemoteDecoder(worker.link().clone())))
    }

    fn use_decoded(&mut self, decoded: Decoded) {
        self.decoded = decoded.downcast().ok();
    }

    async fn flush(
        &mut self,
        now: TimestampMs,
        state: &mut StateSink<'_>,
    ) -> Result<Columns, TaskError> {
        let answer = self.ask(Call::Flush(now), Bytes::new()).await?;
        self.flushed = answer.head()?;
        self.set_usage(self.flushed.usage);
        self.is_full = false;
        let entries = answer.part(1)?;
        let mut rest = &entries[..];
        while !rest.is_empty() {
            state(take(&mut rest)?.unwrap_or_default(), take(&mut rest)?);
        }
        Ok(decode_columns(answer.into_part()?)?)
    }

    fn next_flush(&self) -> Option<TimestampMs> {
        self.flushed.next_flush
    }

    fn changed(&self) -> BoxFuture<'static, ()> {
        match &self.connection.open {
            Some((_, channel)) => Box::pin(channel.failed()),
            None => Box::pin(std::future::ready(())),
        }
    }

    fn commit(&mut self) {
        self.deferred.push(Call::Commit);
        self.batch_records = 0;
        self.connection.recover(self.has_processed);
    }

    fn abort(&mut self) {
        self.deferred.push(Call::Abort);
        self.event_times.clear();
        self.failure = None;
        self.flushed.has_more = false;
        self.has_processed = false;
        self.is_full = false;
    }

    fn state_bytes(&self) -> usize {
        self.flushed.usage.state_bytes
    }

    fn query_status(&self) -> Option<QueryStatus> {
        self.flushed.status.clone()
    }

    fn disk(&mut self) -> Option<&mut dyn DiskOperator> {
        Some(self)
    }
}

#[async_trait]
impl DiskOperator for RemoteOperator {
    fn needs_disk(&self) -> bool {
        self.flushed.usage.needs_disk || self.connection.supervisor.memory.lock().is_reduced
    }

    async fn open_copy(&mut self, folder: &Path) -> Result<(), TaskError> {
        self.has_copy = true;
        // The worker can have to give way while it loads this much.
        let state_bytes = self.connection.supervisor.memory.lock().bytes_max / 2;
        self.set_usage(Usage {
            state_bytes,
            ..Usage::default()
        });
        let answer = self
            .ask(Call::OpenCopy(folder.to_owned()), Bytes::new())
            .await?;
        self.set_usage(answer.head()?);
        Ok(())
    }

    fn advance_copy(&mut self, position: Position) {
        self.deferred.push(Call::AdvanceCopy(position));
    }

    /// Ends the worker, so that the next operator has a fresh heap.
    async fn close(&mut self) {
        if !self.was_opened {
            return;
        }
        self.connection.supervisor.current.lock().await.take();
        if self.has_copy {
            self.failure = None;
            // After an error, the next start reads more of the changelog.
            let _ = self.ask(Call::Close, Bytes::new()).await;
        }
        self.connection.open = None;
    }

    fn disk_usage(&self) -> DiskUsage {
        self.flushed.usage.disk
    }

    /// The index of the view's rows has the same limit.
    fn results_bytes_max(&self) -> usize {
        let supervisor = &self.connection.supervisor;
        let state_bytes = supervisor.memory.lock().configured_bytes;
        state_bytes.max(supervisor.engine.context().limits.memory_bytes_max)
    }
}

fn rejection(error: TaskError) -> Rejection {
    if error.kind == ErrorKind::Unavailable {
        Rejection::Retry(error)
    } else {
        Rejection::Fatal(error)
    }
}

pub(crate) async fn serve(request: Message, channel: &Channel) -> Result<(), Error> {
    let Some(Planned::Stateful(plan)) = PLANNED.get() else {
        return Err(malformed("the worker has no plan"));
    };
    let (fingerprint, memory_bytes_max): (String, usize) = request.head()?;
    if plan.fingerprint != fingerprint {
        let reason = "the plan of the query has changed since its start; resume it".to_owned();
        return Err(Error::Invalid { reason });
    }
    let mut operator = (plan.operator)()?;
    disk(operator.as_mut())?.limit_memory(memory_bytes_max);
    *DECODER.lock() = operator.decoder();
    let mut pending = PendingFlush::default();
    while let Some(request) = channel.recv().await? {
        let calls: Vec<Call> = request.head()?;
        let mut part = request.into_part()?;
        let mut answer = Message::default();
        for call in calls {
            match call {
                Call::Time(change) => operator.follow_time(change),
                Call::Commit => operator.commit(),
                Call::Abort => {
                    pending = PendingFlush::default();
                    operator.abort();
                }
                Call::Restore => {
                    let mut rest = &part[..];
                    while !rest.is_empty() {
                        operator.restore(take(&mut rest)?.unwrap_or_default(), take(&mut rest)?)?;
                    }
                    answer = Message::new(&Usage::of(operator.as_mut())?);
                }
                Call::OpenCopy(folder) => {
                    disk(operator.as_mut())?.open_copy(&folder).await?;
                    answer = Message::new(&Usage::of(operator.as_mut())?);
                }
                Call::AdvanceCopy(position) => disk(operator.as_mut())?.advance_copy(position),
                Call::Close => disk(operator.as_mut())?.close().await,
                Call::Process(from, now, id) => {
                    let records = match id {
                        Some(id) => {
                            let (records, decoded) = decoder::take(id)?;
                            operator.use_decoded(decoded);
                            records
                        }
                        None => decode_columns(mem::take(&mut part))?,
                    };
                    let result = operator.process(from, &records, now).await;
                    let is_full = operator.condition().is_full;
                    answer = processed(result, operator.event_time(from), is_full);
                }
                Call::Flush(now) => answer = pending.next(operator.as_mut(), now).await?,
            }
        }
        channel.send(answer).await?;
    }
    Ok(())
}

fn disk(operator: &mut dyn StatefulOperator) -> Result<&mut dyn DiskOperator, Error> {
    let disk = operator.disk();
    disk.ok_or_else(|| malformed("the operator can't keep its state on disk"))
}

fn processed(
    result: Result<Outcome, Rejection>,
    event_time: Option<i64>,
    is_full: bool,
) -> Message {
    let short = |error: TaskError| TaskError::new(error.kind, outcome::shorten(error.message));
    Message::new(&match result.map(outcome::encode) {
        Ok(Some((head, parts))) => {
            return Message::new(&Processed::Done(head, event_time, is_full)).with(parts);
        }
        Ok(None) => Processed::TooLarge,
        Err(Rejection::Records(failures)) => {
            let first = failures.into_iter().take(REJECTED_MAX);
            Processed::Records(
                first
                    .map(|one| (one.input, outcome::shorten(one.message)))
                    .collect(),
            )
        }
        Err(Rejection::Batch(message)) => Processed::Batch(outcome::shorten(message)),
        Err(Rejection::Retry(error)) => Processed::Retry(short(error)),
        Err(Rejection::Fatal(error)) => Processed::Fatal(short(error)),
    })
}

/// The rest of a flush, which the node fetches in parts.
#[derive(Default)]
struct PendingFlush {
    output: Columns,
    /// Number of output records that the node has.
    sent: usize,
    entries: VecDeque<Vec<u8>>,
}

impl PendingFlush {
    fn has_more(&self) -> bool {
        self.sent < self.output.len() || !self.entries.is_empty()
    }

    /// Returns the next part, after a new flush if the node has all of the last one.
    async fn next(
        &mut self,
        operator: &mut dyn StatefulOperator,
        now: TimestampMs,
    ) -> Result<Message, Error> {
        if !self.has_more() {
            let mut part = Vec::new();
            let mut sink = |key: &[u8], value: Option<&[u8]>| {
                if part.len() >= PART_BYTES {
                    self.entries.push_back(mem::take(&mut part));
                }
                put(&mut part, Some(key));
                put(&mut part, value);
            };
            self.output = operator.flush(now, &mut sink).await?;
            self.entries.push_back(part);
        }
        let first = self.sent;
        let mut bytes = 0;
        while self.sent < self.output.len() && bytes < PART_BYTES {
            let fields = [
                self.output.keys.get(self.sent),
                self.output.values.get(self.sent),
            ];
            bytes += outcome::RECORD_BYTES
                + fields.into_iter().flatten().map(<[u8]>::len).sum::<usize>();
            self.sent += 1;
        }
        let entries = self.entries.pop_front().unwrap_or_default();
        if bytes.max(entries.len()) > PART_BYTES + outcome::BYTES_MAX {
            return Err(Error::Invalid {
                reason: outcome::too_large(),
            });
        }
        let parts = [
            encode_range(&self.output, first..self.sent, bytes),
            entries.into(),
        ];
        if !self.has_more() {
            *self = Self::default();
        }
        let head = Flushed {
            has_more: self.has_more() || operator.condition().is_flushing,
            usage: Usage::of(operator)?,
            status: operator.query_status(),
            next_flush: operator.next_flush(),
        };
        Ok(Message::new(&head).with(parts))
    }
}
