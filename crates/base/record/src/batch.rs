//! A whole record batch as bytes, with accessors for its header fields.

use crate::codec::Codec;
use crate::error::Error;
use crate::layout as at;
use crate::layout::{BATCH_HEADER_BYTES, LENGTH_PREFIX_BYTES};
use bytes::{Bytes, BytesMut};
use millstream_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};
use std::ops::Range;

/// Source of a batch's timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimestampType {
    /// Each record has the timestamp of its producer.
    CreateTime,
    /// All records have the batch's `max_timestamp`, which the broker sets on append.
    LogAppendTime,
}

/// A whole record batch of format v2. Cheap to clone. Its length, magic and codec are valid;
/// [`crate::check`] also validates its CRC and records.
#[derive(Clone, PartialEq, Eq)]
pub struct Batch(Bytes);

/// Splits stored bytes into batches by their length fields. Used when reading, where the batches
/// were validated before they were stored. Drops an incomplete batch at the end, which fetch
/// responses may contain.
///
/// # Errors
/// Fails for an invalid length or magic.
pub fn split(records: Bytes) -> Result<Vec<Batch>, Error> {
    let mut batches = Vec::new();
    let mut rest = records;
    let mut position = 0;
    loop {
        match Batch::split_first(&mut rest, position) {
            Ok(batch) => {
                position += batch.0.len();
                batches.push(batch);
            }
            Err(Error::Truncated { .. }) => return Ok(batches),
            Err(error) => return Err(error),
        }
    }
}

impl Batch {
    /// Removes the first batch from `rest`. `position` is used in error messages.
    pub(crate) fn split_first(rest: &mut Bytes, position: usize) -> Result<Self, Error> {
        let available = rest.len();
        if available < BATCH_HEADER_BYTES {
            return Err(Error::Truncated {
                position,
                needed: BATCH_HEADER_BYTES,
                available,
            });
        }
        let size = Self::size_of(rest, position)?;
        if available < size {
            return Err(Error::Truncated {
                position,
                needed: size,
                available,
            });
        }
        Codec::from_id(codec_bits(rest))?;
        Ok(Self(rest.split_to(size)))
    }

    /// Returns the size of the batch whose header starts with `header`, which must have at least 17
    /// bytes.
    fn size_of(header: &[u8], position: usize) -> Result<usize, Error> {
        let length = at::i32_at(header, at::LENGTH);
        let magic = header[at::MAGIC_AT];
        if magic != at::MAGIC {
            return Err(Error::Magic { magic });
        }
        let size = usize::try_from(length)
            .ok()
            .and_then(|length| length.checked_add(LENGTH_PREFIX_BYTES));
        size.filter(|size| *size >= BATCH_HEADER_BYTES)
            .ok_or(Error::Length { position, length })
    }

    /// Parses only the header of a batch, for scans that do not read the records. `header` must
    /// have at least [`BATCH_HEADER_BYTES`]. [`Batch::size`] returns the size of the whole batch,
    /// but [`Batch::bytes`] only has the header.
    ///
    /// # Errors
    /// Fails for an invalid or incomplete header.
    pub fn header(header: &Bytes) -> Result<Self, Error> {
        if header.len() < BATCH_HEADER_BYTES {
            return Err(Error::Truncated {
                position: 0,
                needed: BATCH_HEADER_BYTES,
                available: header.len(),
            });
        }
        Self::size_of(header, 0)?;
        Codec::from_id(codec_bits(header))?;
        Ok(Self(header.slice(..BATCH_HEADER_BYTES)))
    }

    /// Checks the CRC in the header against the bytes.
    ///
    /// # Errors
    /// [`Error::Crc`].
    pub fn check_crc(&self) -> Result<(), Error> {
        let stored = self.crc();
        let computed = at::crc32c(&[&self.0[at::ATTRIBUTES..]]);
        if stored == computed {
            Ok(())
        } else {
            Err(Error::Crc { stored, computed })
        }
    }

    /// Returns the batch with its base offset and leader epoch, and with the broker's timestamp for
    /// topics with LogAppendTime. The result has two buffers, a new header and the shared rest, so
    /// the records are not copied. The CRC is computed again only if the timestamp changes.
    #[must_use]
    pub fn with_offsets(
        &self,
        base: Offset,
        epoch: LeaderEpoch,
        append_time: Option<TimestampMs>,
    ) -> [Bytes; 2] {
        let head_bytes = if append_time.is_some() {
            BATCH_HEADER_BYTES
        } else {
            at::MAGIC_AT
        };
        let tail = self.0.slice(head_bytes..);
        let mut head = BytesMut::from(&self.0[..head_bytes]);
        head[at::BASE_OFFSET..at::LENGTH].copy_from_slice(&base.0.to_be_bytes());
        head[at::LEADER_EPOCH..at::MAGIC_AT].copy_from_slice(&epoch.0.to_be_bytes());
        if let Some(time) = append_time {
            stamp(&mut head, &tail, TimestampType::LogAppendTime, time.0);
        }
        [head.freeze(), tail]
    }

    /// Returns the batch without its records, in the form that compaction leaves.
    #[must_use]
    pub fn without_records(&self) -> Self {
        let mut head = BytesMut::from(&self.0[..BATCH_HEADER_BYTES]);
        let length = i32::try_from(BATCH_HEADER_BYTES - LENGTH_PREFIX_BYTES).unwrap_or_default();
        head[at::LENGTH..at::LEADER_EPOCH].copy_from_slice(&length.to_be_bytes());
        let attributes =
            at::u16_at(&head, at::ATTRIBUTES) & !(at::CODEC_BITS | at::DELETE_HORIZON_BIT);
        head[at::ATTRIBUTES..at::LAST_OFFSET_DELTA].copy_from_slice(&attributes.to_be_bytes());
        head[at::BASE_TIMESTAMP..at::MAX_TIMESTAMP].copy_from_slice(&(-1i64).to_be_bytes());
        head[at::RECORD_COUNT..].copy_from_slice(&0i32.to_be_bytes());
        let crc = at::crc32c(&[&head[at::ATTRIBUTES..]]);
        head[at::CRC..at::ATTRIBUTES].copy_from_slice(&crc.to_be_bytes());
        Self(head.freeze())
    }

    /// Creates an empty batch without timestamps and producer that covers a range of offsets. It
    /// replaces damaged batches, and fills the gaps of a linked topic.
    #[must_use]
    pub fn placeholder(offsets: &Range<Offset>, epoch: LeaderEpoch) -> Self {
        let none = [0xff; 8];
        let last = i32::try_from(offsets.end - offsets.start)
            .unwrap_or(i32::MAX)
            .saturating_sub(1)
            .max(0);
        let mut head = BytesMut::zeroed(BATCH_HEADER_BYTES);
        head[at::BASE_OFFSET..at::LENGTH].copy_from_slice(&offsets.start.0.to_be_bytes());
        head[at::LEADER_EPOCH..at::MAGIC_AT].copy_from_slice(&epoch.0.to_be_bytes());
        head[at::MAGIC_AT] = at::MAGIC;
        head[at::LAST_OFFSET_DELTA..at::BASE_TIMESTAMP].copy_from_slice(&last.to_be_bytes());
        head[at::MAX_TIMESTAMP..at::PRODUCER_ID].copy_from_slice(&none);
        head[at::PRODUCER_ID..at::PRODUCER_EPOCH].copy_from_slice(&none);
        head[at::PRODUCER_EPOCH..at::BASE_SEQUENCE].copy_from_slice(&none[..2]);
        head[at::BASE_SEQUENCE..at::RECORD_COUNT].copy_from_slice(&none[..4]);
        Self(head.freeze()).without_records()
    }

    /// Returns whether a batch header can begin here: a cheap test for a search through damaged
    /// bytes.
    #[must_use]
    pub fn is_plausible_header(bytes: &[u8]) -> bool {
        bytes.len() >= BATCH_HEADER_BYTES
            && bytes[at::MAGIC_AT] == at::MAGIC
            && Self::size_of(bytes, 0).is_ok()
    }

    /// Returns a copy with another timestamp type and largest timestamp, and a new CRC.
    pub(crate) fn with_max_timestamp(&self, kind: TimestampType, max_timestamp: i64) -> Self {
        let mut whole = BytesMut::from(self.0.as_ref());
        let tail = whole.split_off(BATCH_HEADER_BYTES);
        stamp(&mut whole, &tail, kind, max_timestamp);
        whole.unsplit(tail);
        Self(whole.freeze())
    }

    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        &self.0
    }

    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.0
    }

    /// Returns the size of the whole batch.
    #[must_use]
    pub fn size(&self) -> usize {
        usize::try_from(at::i32_at(&self.0, at::LENGTH)).unwrap_or_default() + LENGTH_PREFIX_BYTES
    }

    /// Returns the records as stored, compressed or not.
    pub(crate) fn payload(&self) -> Bytes {
        self.0.slice(BATCH_HEADER_BYTES..)
    }

    /// Returns the offset of the first record.
    #[must_use]
    pub fn base_offset(&self) -> Offset {
        Offset(at::i64_at(&self.0, at::BASE_OFFSET))
    }

    /// Returns the offset of the last record.
    #[must_use]
    pub fn last_offset(&self) -> Offset {
        Offset(
            self.base_offset()
                .0
                .saturating_add(i64::from(self.last_offset_delta())),
        )
    }

    /// Returns the offset after the last record.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        Offset(self.last_offset().0.saturating_add(1))
    }

    /// Returns the difference between the last and the first offset.
    #[must_use]
    pub fn last_offset_delta(&self) -> i32 {
        at::i32_at(&self.0, at::LAST_OFFSET_DELTA)
    }

    /// Returns the number of records in the header. After compaction it can be smaller than the
    /// range of offsets.
    #[must_use]
    pub fn record_count(&self) -> i32 {
        at::i32_at(&self.0, at::RECORD_COUNT)
    }

    /// Returns the base of the records' timestamp deltas: the timestamp of the first record, or the
    /// delete horizon.
    #[must_use]
    pub fn base_timestamp(&self) -> TimestampMs {
        TimestampMs(at::i64_at(&self.0, at::BASE_TIMESTAMP))
    }

    /// Returns the largest timestamp of the batch, or the append time.
    #[must_use]
    pub fn max_timestamp(&self) -> TimestampMs {
        TimestampMs(at::i64_at(&self.0, at::MAX_TIMESTAMP))
    }

    #[must_use]
    pub fn timestamp_type(&self) -> TimestampType {
        if self.has(at::APPEND_TIME_BIT) {
            TimestampType::LogAppendTime
        } else {
            TimestampType::CreateTime
        }
    }

    #[must_use]
    pub fn codec(&self) -> Codec {
        Codec::from_id(codec_bits(&self.0)).unwrap_or_default()
    }

    /// Returns whether the batch is part of a transaction.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        self.has(at::TRANSACTIONAL_BIT)
    }

    /// Returns whether the batch is a control batch, which holds a marker instead of client
    /// records.
    #[must_use]
    pub fn is_control(&self) -> bool {
        self.has(at::CONTROL_BIT)
    }

    /// Returns the time after which compaction can remove the batch's tombstones or marker, if set
    /// (KAFKA-8522).
    #[must_use]
    pub fn delete_horizon(&self) -> Option<TimestampMs> {
        self.has(at::DELETE_HORIZON_BIT)
            .then(|| self.base_timestamp())
    }

    /// Returns the idempotent producer, or [`ProducerId::NONE`].
    #[must_use]
    pub fn producer_id(&self) -> ProducerId {
        ProducerId(at::i64_at(&self.0, at::PRODUCER_ID))
    }

    /// Returns the producer's epoch, or [`ProducerEpoch::NONE`].
    #[must_use]
    pub fn producer_epoch(&self) -> ProducerEpoch {
        ProducerEpoch(at::i16_at(&self.0, at::PRODUCER_EPOCH))
    }

    /// Returns the producer's sequence number of the first record, or -1.
    #[must_use]
    pub fn base_sequence(&self) -> i32 {
        at::i32_at(&self.0, at::BASE_SEQUENCE)
    }

    /// Returns the epoch of the leader that appended the batch.
    #[must_use]
    pub fn partition_leader_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(at::i32_at(&self.0, at::LEADER_EPOCH))
    }

    /// Returns the CRC-32C in the header.
    #[must_use]
    pub fn crc(&self) -> u32 {
        at::u32_at(&self.0, at::CRC)
    }

    fn has(&self, bit: u16) -> bool {
        at::u16_at(&self.0, at::ATTRIBUTES) & bit != 0
    }
}

impl std::fmt::Debug for Batch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Batch({}..={}, {} records, {} bytes, {})",
            self.base_offset(),
            self.last_offset(),
            self.record_count(),
            self.size(),
            self.codec()
        )
    }
}

fn codec_bits(header: &[u8]) -> u8 {
    u8::try_from(at::u16_at(header, at::ATTRIBUTES) & at::CODEC_BITS).unwrap_or_default()
}

fn stamp(head: &mut BytesMut, tail: &[u8], kind: TimestampType, max_timestamp: i64) {
    let attributes = at::u16_at(head, at::ATTRIBUTES) & at::DEFINED_BITS;
    let attributes = match kind {
        TimestampType::CreateTime => attributes & !at::APPEND_TIME_BIT,
        TimestampType::LogAppendTime => attributes | at::APPEND_TIME_BIT,
    };
    head[at::ATTRIBUTES..at::LAST_OFFSET_DELTA].copy_from_slice(&attributes.to_be_bytes());
    head[at::MAX_TIMESTAMP..at::PRODUCER_ID].copy_from_slice(&max_timestamp.to_be_bytes());
    let crc = at::crc32c(&[&head[at::ATTRIBUTES..], tail]);
    head[at::CRC..at::ATTRIBUTES].copy_from_slice(&crc.to_be_bytes());
}
