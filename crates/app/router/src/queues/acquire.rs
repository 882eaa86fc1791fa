//! The call that takes messages from a partition of a queue, and moves its dead letters.

use super::Part;
use super::open::OpenQueue;
use super::wait::Outlook;
use crate::error::unavailable;
use crate::{Failure, Router};
use bytes::Bytes;
use millstream_coordinator::group::share::Message;
use millstream_operations::{
    Delivery, MESSAGE_ID_HEADER, MESSAGE_SENT_HEADER, MESSAGE_SOURCE_HEADER, Receipt, Receive,
    Redrive,
};
use millstream_partition::PartitionHandle;
use millstream_peer::{Api, Call};
use millstream_record::{Codec, Columns, Limits, encode, split};
use millstream_task::{Error, Topics};
use millstream_types::{ErrorKind, Offset, PartitionIndex, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;
use uuid::{Builder, Uuid};

/// Size of one read of new records, which later calls use up.
const READ_BYTES: usize = 128 << 10;
/// Number of these reads in one call. Reads find no message among aborted records.
const READS_MAX: usize = 64;
/// Number of expired locks that one call looks at.
const EXPIRED_MAX: usize = 100;
/// Size from which an answer gets no further message.
const ANSWER_BYTES_MAX: usize = 8 << 20;

#[derive(Serialize, Deserialize)]
pub(crate) struct Acquire {
    pub(super) part: Part,
    pub(super) request: Receive,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Acquired {
    /// The records of the deliveries, as one batch.
    #[serde(skip)]
    batches: Vec<Bytes>,
    pub deliveries: Vec<Delivery>,
    pub outlook: Outlook,
    /// Time until the next lock ends.
    pub visible_in: Duration,
}

impl Acquired {
    pub fn records(&self) -> Result<Columns, Error> {
        let mut records = Columns::default();
        for bytes in &self.batches {
            for batch in split(bytes.clone()).map_err(internal)? {
                let added = records.append_batch(&batch, Offset::ZERO, &Limits::default());
                added.map_err(internal)?;
            }
        }
        records.offsets = Vec::from_iter(self.deliveries.iter().map(|one| one.receipt.offset.0));
        Ok(records)
    }
}

impl Call for Acquire {
    const API: Api = Api::AcquireMessages;
    /// The messages of a lost answer are visible again after their timeout.
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = Acquired;

    async fn run(&self, node: &Router) -> Result<Acquired, Failure> {
        let (open, log) = node.open_queue(&self.part).await?;
        let mut taking = Taking {
            node,
            call: self,
            open: &open,
            log: &log,
            records: Columns::default(),
            deliveries: Vec::new(),
        };
        let taken = taking.take().await;
        let mut batches = Vec::new();
        if !taking.records.is_empty() {
            let batch = encode(&taking.records, Codec::None).map_err(internal)?;
            batches.push(batch.into_bytes());
        }
        node.store_queue(&open).await?;
        // After some messages, the next call reports the failure.
        if batches.is_empty() {
            taken?;
        }
        let state = open.state.lock();
        let visible_at = state.next_deadline().unwrap_or(u64::MAX);
        Ok(Acquired {
            batches,
            deliveries: taking.deliveries,
            outlook: Outlook::of(&state),
            visible_in: Duration::from_millis(visible_at.saturating_sub(node.now().elapsed_ms)),
        })
    }

    fn answer_batches(answer: &mut Acquired) -> Option<&mut Vec<Bytes>> {
        Some(&mut answer.batches)
    }

    fn answer_bytes(&self) -> usize {
        READ_BYTES
    }
}

/// State that the calls on one partition share.
#[derive(Default)]
pub(super) struct Reader {
    ahead: Window,
    /// Set after a call had room only for expired locks. Otherwise a message that always fails at
    /// once would keep all others from a single worker.
    starts_with_new: bool,
}

/// All committed records of a range of offsets.
#[derive(Default)]
struct Window {
    offsets: Range<i64>,
    records: Columns,
    /// Progress of the compaction before the read. A later one may have erased records.
    cleaned_to: Option<Offset>,
}

impl Window {
    /// Reads about `bytes` from `offset` on, unless the window contains it.
    async fn cover(
        &mut self,
        log: &PartitionHandle,
        offset: i64,
        bytes: usize,
    ) -> Result<(), Failure> {
        let cleaned_to = log.log().cleaned_to();
        if self.offsets.contains(&offset) && self.cleaned_to == cleaned_to {
            return Ok(());
        }
        let (batches, bounds) = log.read_committed(Offset(offset), bytes).await?;
        let mut records = Columns::default();
        let mut end = offset;
        for batch in &batches {
            if !batch.is_control() && batch.record_count() > 0 {
                let added = records.append_batch(batch, Offset(offset), &Limits::default());
                match added {
                    Ok(()) => {}
                    Err(error) if end == offset => {
                        return Err(unreadable(log, offset, error).into());
                    }
                    // The read that starts at this batch reports it.
                    Err(_) => break,
                }
            }
            end = batch.next_offset().0;
            if records.payload_bytes() >= bytes {
                break;
            }
        }
        if batches.is_empty() {
            end = bounds.log_start.0;
        }
        if end <= offset {
            let message = format!("offset {offset} of {} is not readable yet", log.topic());
            return Err(unavailable(message).into());
        }
        self.offsets = offset..end;
        self.records = records;
        self.cleaned_to = cleaned_to;
        Ok(())
    }
}

/// A call in progress.
struct Taking<'a> {
    node: &'a Router,
    call: &'a Acquire,
    open: &'a OpenQueue,
    log: &'a PartitionHandle,
    records: Columns,
    deliveries: Vec<Delivery>,
}

impl Taking<'_> {
    async fn take(&mut self) -> Result<(), Failure> {
        let open = self.open;
        let mut reader = open.reader.lock().await;
        // A lock of this call can expire at once, so the list comes first.
        let now = self.node.now();
        if let Some((_, range)) = &self.call.request.within {
            let range = range.start.0..range.end.0;
            let offsets = Vec::from_iter(open.state.lock().visible_in(range, now));
            self.take_expired(offsets).await?;
            return self.take_new(&mut reader.ahead).await;
        }
        let offsets = Vec::from_iter(open.state.lock().visible(now).take(EXPIRED_MAX));
        if std::mem::take(&mut reader.starts_with_new) {
            let new = self.take_new(&mut reader.ahead).await;
            return self.take_expired(offsets).await.and(new);
        }
        let expired = self.take_expired(offsets).await;
        reader.starts_with_new = !self.has_room();
        self.take_new(&mut reader.ahead).await.and(expired)
    }

    fn has_room(&self) -> bool {
        self.deliveries.len() < self.call.request.messages_max
            && self.records.payload_bytes() < ANSWER_BYTES_MAX
    }

    async fn take_new(&mut self, window: &mut Window) -> Result<(), Failure> {
        let open = self.open;
        let within = self.call.request.within.as_ref();
        let limit = within.map_or(i64::MAX, |(_, range)| range.end.0);
        for _ in 0..READS_MAX {
            let (from, is_full) = {
                let state = open.state.lock();
                (state.end(), state.is_full())
            };
            if is_full || !self.has_room() || from >= self.log.bounds().last_stable.0.min(limit) {
                break;
            }
            window.cover(self.log, from, READ_BYTES).await?;
            let offsets = &window.records.offsets;
            let first = offsets.partition_point(|offset| *offset < from);
            let until = window.offsets.end.min(limit);
            let end = offsets.partition_point(|offset| *offset < until);
            if (first..end).all(|index| self.deliver(&window.records, index)) {
                open.state.lock().skip_to(until);
                *window = Window::default();
            }
        }
        Ok(())
    }

    async fn take_expired(&mut self, offsets: Vec<i64>) -> Result<(), Failure> {
        let Self {
            node, call, open, ..
        } = *self;
        let mut redrive = call.request.redrive.as_ref();
        let mut window = Window::default();
        for offset in offsets {
            if !self.has_room() {
                break;
            }
            window.cover(self.log, offset, 1).await?;
            let Some(message) = open.state.lock().visible_message(offset, node.now()) else {
                continue;
            };
            let Ok(index) = window.records.offsets.binary_search(&offset) else {
                // Compaction or retention has removed the record.
                open.state.lock().remove(offset);
                continue;
            };
            if let Some(policy) = redrive.filter(|policy| message.count >= policy.receives_max) {
                let Err(error) = self.copy_to(policy, &window.records, index).await else {
                    open.state.lock().remove(offset);
                    continue;
                };
                tracing::warn!(queue = %call.part.name, offset, %error, "a message stays in its queue, because its dead-letter queue did not take it");
                redrive = redrive.filter(|_| error.kind == ErrorKind::Invalid);
            }
            self.deliver(&window.records, index);
        }
        Ok(())
    }

    /// Locks a record and adds it to the answer. Returns false if it cannot be delivered now.
    fn deliver(&mut self, records: &Columns, index: usize) -> bool {
        if !self.has_room() {
            return false;
        }
        let Acquire { part, request } = self.call;
        let offset = records.offsets[index];
        let duration_ms = u32::try_from(request.visibility.as_millis()).unwrap_or(u32::MAX);
        let now = self.node.now();
        let delivered = self.open.state.lock().deliver(offset, duration_ms, now);
        let Some(Message { count, lock, .. }) = delivered else {
            return false;
        };
        let (id, sent_at) = identity(part.partition, records, index);
        self.records.push_from(records, index);
        self.deliveries.push(Delivery {
            id,
            sent_at,
            first_received_at: lock.first_received_at,
            receipt: Receipt {
                queue: part.id,
                partition: part.partition,
                offset: Offset(offset),
                count,
            },
        });
        true
    }

    /// Appends a dead letter. It gets the current time, so that retention does not delete it at once.
    async fn copy_to(
        &self,
        policy: &Redrive,
        records: &Columns,
        index: usize,
    ) -> Result<(), Error> {
        let topic = policy.topic.as_str();
        let target = Topics::topic(self.node, topic);
        let target = target.ok_or_else(|| {
            Error::new(
                ErrorKind::NotFound,
                format!("topic {topic:?} does not exist"),
            )
        })?;
        self.node.check_writable(topic)?;
        if let Some(bytes_max) = policy.bytes_max
            && self.node.readable_bytes(&target).await >= bytes_max
        {
            let message =
                format!("topic {topic:?} is full: task.dead.letters.bytes is {bytes_max}");
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        let part = &self.call.part;
        let (id, sent_at) = identity(part.partition, records, index);
        let added = [
            (MESSAGE_ID_HEADER, id.to_string()),
            (MESSAGE_SENT_HEADER, sent_at.0.to_string()),
            (MESSAGE_SOURCE_HEADER, part.name.clone()),
        ];
        let mut headers = Vec::from_iter(records.headers.get(index));
        for (name, value) in &added {
            headers.retain(|(known, _)| known != name);
            headers.push((*name, Some(value.as_bytes())));
        }
        let mut letter = Columns::default();
        let now = self.node.runtime.clock.now();
        letter.push(
            now.0,
            records.keys.get(index),
            records.values.get(index),
            headers,
        );
        let partition = TopicPartition::new(target.id, PartitionIndex(0));
        Topics::append(self.node, partition, &letter)
            .await
            .map(drop)
    }
}

/// Returns the id of a message and the time at which it was sent.
fn identity(partition: TopicPartition, records: &Columns, index: usize) -> (Uuid, TimestampMs) {
    let id = header(records, index, MESSAGE_ID_HEADER).unwrap_or_else(|| {
        // These bits avoid those of the version and the variant.
        let position = (u128::from(partition.partition.0.unsigned_abs()) << 96)
            | u128::from(records.offsets[index].unsigned_abs());
        let bits = partition.topic.0.as_u128() ^ position;
        Builder::from_random_bytes(bits.to_be_bytes()).into_uuid()
    });
    let sent_at = header(records, index, MESSAGE_SENT_HEADER);
    (
        id,
        TimestampMs(sent_at.unwrap_or(records.timestamps[index])),
    )
}

fn header<T: FromStr>(records: &Columns, index: usize, name: &str) -> Option<T> {
    let (_, value) = records
        .headers
        .get(index)
        .find(|(known, _)| *known == name)?;
    std::str::from_utf8(value?).ok()?.parse().ok()
}

fn unreadable(log: &PartitionHandle, offset: i64, error: impl Display) -> Error {
    let message = format!(
        "the record batch at offset {offset} of topic {:?} can't be decoded: {error}; a purge of the queue skips it, with all other messages",
        log.topic()
    );
    Error::new(ErrorKind::Corrupt, message)
}

fn internal(error: impl Display) -> Error {
    let message = format!("the messages can't be passed on: {error}");
    Error::new(ErrorKind::Internal, message)
}
