//! The records of `__share_group_state`, as Kafka 4.3 writes them. Stored: never renumber.
//!
//! ```text
//! key    0|1 group, topic id, partition i32         0: a snapshot, 1: an update
//! value  0  snapshot epoch i32 | state epoch i32 | leader epoch i32 | start i64 | created i64 | written i64 | [batch] | tag 0: completed i32
//!        1  snapshot epoch i32 | leader epoch i32 | start i64 | [batch] | tag 0: completed i32
//! batch  first i64 | last i64 | state i8 | delivery count i16 | tag 10000: lock
//! lock   first received i64 | until i64 | duration u32      only in queues, not in Kafka
//! ```
//!
//! Every value has the flexible version 0.

use crate::Error;
use crate::share::{
    Delivery, ShareKey, ShareState, StateBatch, StateChange, StateUpdate, StoredLock,
};
use bytes::Bytes;
use millstream_record::{Malformed, StoredReader, StoredRecord, StoredWriter};
use millstream_types::{TimestampMs, TopicId};
use std::sync::Arc;
use uuid::Uuid;

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;
/// Only version of every value; it is flexible.
const VERSION: i16 = 0;
/// Default when the number of completed offsets is missing.
const COMPLETE_COUNT_UNKNOWN: i32 = -1;
/// Far above the tags that Kafka assigns.
const LOCK_TAG: usize = 10_000;

impl StateChange {
    /// Decodes a record written at `timestamp`.
    ///
    /// # Errors
    /// `CorruptRecord` with the field at which decoding failed.
    pub fn decode(key: &[u8], value: Option<&[u8]>, timestamp: TimestampMs) -> Result<Self, Error> {
        read(key, value).map_err(|Malformed { field, why }| Error::CorruptRecord {
            field,
            timestamp,
            why,
        })
    }

    /// Encodes the change. Returns `None` for [`StateChange::Other`] and for a group name that is
    /// too long for Kafka's layout.
    #[must_use]
    pub fn encode(&self) -> Option<StoredRecord> {
        let (kind, key, value) = match self {
            Self::Snapshot(key, state) => (SNAPSHOT, key, state.as_ref().map(snapshot)),
            Self::Update(key, update) => (UPDATE, key, update.as_ref().map(self::update)),
            Self::Other(_) => return None,
        };
        let mut out = StoredWriter::plain(kind);
        out.string(&key.group);
        out.raw(key.topic.0.as_bytes());
        out.i32(key.partition);
        let value = match value {
            Some(written) => Some(written?),
            None => None,
        };
        Some(StoredRecord {
            key: out.finish()?,
            value,
        })
    }
}

fn read(key: &[u8], value: Option<&[u8]>) -> Result<StateChange, Malformed> {
    let mut key = StoredReader::plain(key);
    let kind = key.i16("key version")?;
    if kind != SNAPSHOT && kind != UPDATE {
        return Ok(StateChange::Other(kind));
    }
    let share = ShareKey {
        group: Arc::from(key.string("group")?),
        topic: TopicId(Uuid::from_bytes(key.array("topic id")?)),
        partition: key.i32("partition")?,
    };
    if kind == SNAPSHOT {
        return Ok(StateChange::Snapshot(
            share,
            value.map(read_snapshot).transpose()?,
        ));
    }
    Ok(StateChange::Update(
        share,
        value.map(read_update).transpose()?,
    ))
}

fn read_snapshot(value: &[u8]) -> Result<ShareState, Malformed> {
    let (mut value, _) = StoredReader::versioned(value, VERSION, VERSION)?;
    let mut state = ShareState {
        snapshot_epoch: value.i32("snapshot epoch")?,
        state_epoch: value.i32("state epoch")?,
        leader_epoch: value.i32("leader epoch")?,
        start: value.i64("start offset")?,
        complete: COMPLETE_COUNT_UNKNOWN,
        created_at: TimestampMs(value.i64("creation time")?),
        written_at: TimestampMs(value.i64("write time")?),
        batches: value.each("state batches", read_batch)?,
    };
    state.complete = read_complete_count(&mut value)?;
    Ok(state)
}

fn read_update(value: &[u8]) -> Result<StateUpdate, Malformed> {
    let (mut value, _) = StoredReader::versioned(value, VERSION, VERSION)?;
    let mut update = StateUpdate {
        snapshot_epoch: value.i32("snapshot epoch")?,
        leader_epoch: value.i32("leader epoch")?,
        start: value.i64("start offset")?,
        complete: COMPLETE_COUNT_UNKNOWN,
        batches: value.each("state batches", read_batch)?,
    };
    update.complete = read_complete_count(&mut value)?;
    Ok(update)
}

fn read_batch(value: &mut StoredReader<'_>) -> Result<StateBatch, Malformed> {
    let first = value.i64("first offset")?;
    let last = value.i64("last offset")?;
    let field = "delivery state";
    let mut delivery = Delivery::of_id(value.i8(field)?).ok_or(Malformed {
        field,
        why: "there is no such state",
    })?;
    let count = value.i16("delivery count")?;
    value.for_each_tag(|tag, mut lock| {
        if tag == LOCK_TAG {
            delivery = Delivery::Locked(StoredLock {
                first_received_at: TimestampMs(lock.i64("time of the first delivery")?),
                until: TimestampMs(lock.i64("end of the lock")?),
                duration_ms: u32::from_be_bytes(lock.array("duration of the lock")?),
            });
        }
        Ok(())
    })?;
    Ok(StateBatch {
        first,
        last,
        delivery,
        count,
    })
}

fn read_complete_count(value: &mut StoredReader<'_>) -> Result<i32, Malformed> {
    let mut complete_count = COMPLETE_COUNT_UNKNOWN;
    value.for_each_tag(|tag, mut field| {
        if tag == 0 {
            complete_count = field.i32("settled offsets")?;
        }
        Ok(())
    })?;
    Ok(complete_count)
}

fn snapshot(state: &ShareState) -> Option<Bytes> {
    let mut out = StoredWriter::flexible(VERSION);
    out.i32(state.snapshot_epoch);
    out.i32(state.state_epoch);
    out.i32(state.leader_epoch);
    out.i64(state.start);
    out.i64(state.created_at.0);
    out.i64(state.written_at.0);
    out.each(state.batches.iter(), batch);
    write_complete_count(&mut out, state.complete);
    out.finish()
}

fn update(update: &StateUpdate) -> Option<Bytes> {
    let mut out = StoredWriter::flexible(VERSION);
    out.i32(update.snapshot_epoch);
    out.i32(update.leader_epoch);
    out.i64(update.start);
    out.each(update.batches.iter(), batch);
    write_complete_count(&mut out, update.complete);
    out.finish()
}

fn batch(out: &mut StoredWriter, batch: &StateBatch) {
    out.i64(batch.first);
    out.i64(batch.last);
    out.i8(batch.delivery.id());
    out.i16(batch.count);
    let Delivery::Locked(lock) = batch.delivery else {
        return out.tags(&[]);
    };
    let fields: [&[u8]; 3] = [
        &lock.first_received_at.0.to_be_bytes(),
        &lock.until.0.to_be_bytes(),
        &lock.duration_ms.to_be_bytes(),
    ];
    out.tags(&[(LOCK_TAG, &fields.concat())]);
}

fn write_complete_count(out: &mut StoredWriter, count: i32) {
    if count == COMPLETE_COUNT_UNKNOWN {
        out.tags(&[]);
    } else {
        out.tags(&[(0, &count.to_be_bytes())]);
    }
}
