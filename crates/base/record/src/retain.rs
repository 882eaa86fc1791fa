//! Rewrites a batch for compaction. The result is the same batch, one with fewer records, or none.
//! Offsets, the producer's sequence numbers and the codec do not change.
//!
//! ```text
//! before   base 10, last 14: a b c d e         base timestamp = a's
//! after    base 10, last 14:   b   d           base timestamp = b's, or the delete horizon if one is set (KAFKA-8522)
//! ```

use crate::batch::{Batch, TimestampType};
use crate::codec::{Compression, Limits};
use crate::error::Error;
use crate::layout as at;
use crate::layout::{BATCH_HEADER_BYTES, LENGTH_PREFIX_BYTES};
use crate::varint;
use crate::walk::RecordRef;
use bytes::Bytes;
use millstream_types::{Offset, TimestampMs};

/// Options for rewriting a batch.
#[derive(Debug, Clone, Copy)]
pub struct RetainOptions {
    /// Delete horizon for a batch that keeps a tombstone and has no horizon yet.
    pub horizon: TimestampMs,
    /// Set the delete horizon in any case. Used for a marker whose transaction has no records left.
    pub needs_horizon: bool,
    /// Limits for decompression.
    pub limits: Limits,
}

/// Remaining part of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RetainedBatch {
    /// The batch is unchanged.
    Whole,
    /// The batch is replaced by this one.
    Rewritten(Batch),
    /// No record remains.
    Nothing,
}

/// Remaining part of a batch and record counts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Retained {
    pub kept: RetainedBatch,
    /// Number of records before.
    pub read: usize,
    /// Number of remaining records.
    pub records: usize,
}

/// Record that remains in the batch.
struct RetainedRecord<'a> {
    timestamp: i64,
    offset_delta: i64,
    body: &'a [u8],
}

impl Batch {
    /// Removes all records for which `keep` returns false.
    ///
    /// # Errors
    /// Fails if the records cannot be decompressed within the limits or cannot be parsed.
    pub fn retain(
        &self,
        options: &RetainOptions,
        mut keep: impl FnMut(&RecordRef<'_>) -> bool,
    ) -> Result<Retained, Error> {
        let plain = self.decompressed_payload(&options.limits)?;
        let mut retained = Vec::new();
        let mut read = 0;
        let mut has_tombstone = false;
        self.visit(&plain, |raw, record| {
            read += 1;
            if keep(&record) {
                has_tombstone |= record.value.is_none();
                retained.push(RetainedRecord {
                    timestamp: record.timestamp.0,
                    offset_delta: raw.offset_delta,
                    body: raw.body,
                });
            }
        })?;
        let records = retained.len();
        let gets_horizon =
            (has_tombstone || options.needs_horizon) && self.delete_horizon().is_none();
        let kept = if retained.is_empty() {
            RetainedBatch::Nothing
        } else if records == read && !gets_horizon {
            RetainedBatch::Whole
        } else {
            let horizon = if gets_horizon {
                Some(options.horizon)
            } else {
                self.delete_horizon()
            };
            RetainedBatch::Rewritten(self.rewritten(&retained, horizon)?)
        };
        Ok(Retained {
            kept,
            read,
            records,
        })
    }

    /// Returns the part of the batch from `start` on, or `None` if that has no records. `start` is
    /// below the end of the batch.
    pub(crate) fn starting_at(self, start: Offset) -> Result<Option<Self>, Error> {
        let skipped = start - self.base_offset();
        if skipped <= 0 {
            return Ok(Some(self));
        }
        let plain = self.decompressed_payload(&Limits::default())?;
        let mut retained = Vec::new();
        self.visit(&plain, |raw, record| {
            if record.offset >= start {
                retained.push(RetainedRecord {
                    timestamp: record.timestamp.0,
                    offset_delta: raw.offset_delta - skipped,
                    body: raw.body,
                });
            }
        })?;
        if retained.is_empty() {
            return Ok(None);
        }
        let last = i32::try_from(self.last_offset() - start).unwrap_or_default();
        let rest = self.rewritten(&retained, self.delete_horizon())?;
        let moved = rest.with_payload(&rest.payload(), |head| {
            head[at::BASE_OFFSET..at::LENGTH].copy_from_slice(&start.0.to_be_bytes());
            head[at::LAST_OFFSET_DELTA..at::BASE_TIMESTAMP].copy_from_slice(&last.to_be_bytes());
        });
        moved.map(Some)
    }

    fn rewritten(
        &self,
        retained: &[RetainedRecord<'_>],
        horizon: Option<TimestampMs>,
    ) -> Result<Self, Error> {
        let first = retained.first().map_or(-1, |record| record.timestamp);
        let base_timestamp = horizon.map_or(first, |horizon| horizon.0);
        let mut plain =
            Vec::with_capacity(retained.iter().map(|record| record.body.len() + 16).sum());
        retained
            .iter()
            .for_each(|record| write(&mut plain, record, base_timestamp));
        let attributes = at::u16_at(self.bytes(), at::ATTRIBUTES) & !at::DELETE_HORIZON_BIT;
        let attributes = if horizon.is_some() {
            attributes | at::DELETE_HORIZON_BIT
        } else {
            attributes
        };
        self.with_payload(&self.codec().compress(plain)?, |head| {
            let mut set = |position: usize, field: &[u8]| {
                head[position..position + field.len()].copy_from_slice(field)
            };
            set(at::ATTRIBUTES, &attributes.to_be_bytes());
            set(at::BASE_TIMESTAMP, &base_timestamp.to_be_bytes());
            if self.timestamp_type() == TimestampType::CreateTime {
                let largest = retained
                    .iter()
                    .map(|record| record.timestamp)
                    .max()
                    .unwrap_or(-1);
                set(at::MAX_TIMESTAMP, &largest.to_be_bytes());
            }
            set(
                at::RECORD_COUNT,
                &i32::try_from(retained.len())
                    .unwrap_or(i32::MAX)
                    .to_be_bytes(),
            );
        })
    }

    /// Returns the same records with another codec. Like Kafka, keeps only some attributes.
    pub(crate) fn recompress(&self, stored: Compression, limits: &Limits) -> Result<Self, Error> {
        let payload = stored.compress(self.decompressed_payload(limits)?.to_vec())?;
        let kept = at::u16_at(self.bytes(), at::ATTRIBUTES)
            & (at::APPEND_TIME_BIT | at::TRANSACTIONAL_BIT);
        let attributes = kept | u16::from(stored.codec.id());
        self.with_payload(&payload, |head| {
            head[at::ATTRIBUTES..at::LAST_OFFSET_DELTA].copy_from_slice(&attributes.to_be_bytes());
        })
    }

    /// Returns the batch with another payload. `set` changes the rest of the header.
    pub(crate) fn with_payload(
        &self,
        payload: &[u8],
        set: impl FnOnce(&mut [u8]),
    ) -> Result<Self, Error> {
        let bytes = BATCH_HEADER_BYTES + payload.len();
        let too_large = Error::TooLarge {
            bytes,
            limit: i32::MAX as usize,
            option: "bytes a batch can count",
        };
        let length = i32::try_from(bytes - LENGTH_PREFIX_BYTES).map_err(|_| too_large)?;
        let mut whole = Vec::with_capacity(bytes);
        whole.extend_from_slice(&self.bytes()[..BATCH_HEADER_BYTES]);
        whole.extend_from_slice(payload);
        whole[at::LENGTH..at::LEADER_EPOCH].copy_from_slice(&length.to_be_bytes());
        set(&mut whole[..BATCH_HEADER_BYTES]);
        let crc = at::crc32c(&[&whole[at::ATTRIBUTES..]]);
        whole[at::CRC..at::ATTRIBUTES].copy_from_slice(&crc.to_be_bytes());
        Self::split_first(&mut Bytes::from(whole), 0)
    }
}

fn write(out: &mut Vec<u8>, record: &RetainedRecord<'_>, base_timestamp: i64) {
    let timestamp_delta = record.timestamp.wrapping_sub(base_timestamp);
    let size =
        1 + varint::size(timestamp_delta) + varint::size(record.offset_delta) + record.body.len();
    varint::write(out, i64::try_from(size).unwrap_or(i64::MAX));
    // Record attributes. None are defined.
    out.push(0);
    varint::write(out, timestamp_delta);
    varint::write(out, record.offset_delta);
    out.extend_from_slice(record.body);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::builder::BatchBuilder;
    use crate::codec::Codec;
    use millstream_types::{LeaderEpoch, ProducerEpoch, ProducerId};

    const OPTIONS: RetainOptions = RetainOptions {
        horizon: TimestampMs(1_000_000),
        needs_horizon: false,
        limits: Limits {
            decompressed_bytes_max: 1 << 20,
            records_max: 1000,
        },
    };

    /// Keys a, b, c, d at 500, 510, 505, 520; the value of c is null.
    fn batch(codec: Codec) -> Batch {
        let mut builder = BatchBuilder::new(codec)
            .producer(ProducerId(7), ProducerEpoch(1), 30)
            .transactional();
        for (time, key, value) in [
            (500, "a", Some("1")),
            (510, "b", Some("2")),
            (505, "c", None),
            (520, "d", Some("4")),
        ] {
            builder.push(
                TimestampMs(time),
                Some(key.as_bytes()),
                value.map(str::as_bytes),
                [("h", Some(&b"v"[..]))],
            );
        }
        builder.build(Offset(10), LeaderEpoch(3)).unwrap()
    }

    fn keys(batch: &Batch) -> Vec<(i64, i64, String)> {
        let mut found = Vec::new();
        batch
            .for_each_record(&OPTIONS.limits, |record| {
                let key = String::from_utf8(record.key.unwrap().to_vec()).unwrap();
                assert_eq!(record.headers.count(), 1);
                found.push((record.offset.0, record.timestamp.0, key));
            })
            .unwrap();
        found
    }

    fn rewritten(batch: &Batch, options: &RetainOptions, keep: &str) -> Batch {
        let retained = batch
            .retain(options, |record| {
                keep.as_bytes().contains(&record.key.unwrap()[0])
            })
            .unwrap();
        match retained.kept {
            RetainedBatch::Rewritten(batch) => batch,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn retained_records_keep_offsets_times_codec_and_sequences() {
        for codec in Codec::ALL {
            let before = batch(codec);
            let after = rewritten(&before, &OPTIONS, "bd");
            after.check_crc().unwrap();
            assert_eq!(
                keys(&after),
                [(11, 510, "b".to_owned()), (13, 520, "d".to_owned())]
            );
            assert_eq!(
                (
                    after.base_offset(),
                    after.last_offset(),
                    after.record_count()
                ),
                (Offset(10), Offset(13), 2)
            );
            assert_eq!(
                (after.codec(), after.partition_leader_epoch()),
                (codec, LeaderEpoch(3))
            );
            assert_eq!(
                (after.producer_id(), after.base_sequence()),
                (ProducerId(7), 30)
            );
            assert!(
                after.is_transactional() && !after.is_control() && after.delete_horizon().is_none()
            );
            assert_eq!(
                (after.base_timestamp(), after.max_timestamp()),
                (TimestampMs(510), TimestampMs(520))
            );
        }
    }

    #[test]
    fn a_retained_tombstone_sets_the_horizon_once() {
        let before = batch(Codec::Lz4);
        let first = rewritten(&before, &OPTIONS, "abcd");
        assert_eq!(first.delete_horizon(), Some(TimestampMs(1_000_000)));
        assert_eq!(keys(&first), keys(&before));
        let later = RetainOptions {
            horizon: TimestampMs(2_000_000),
            ..OPTIONS
        };
        assert_eq!(
            first.retain(&later, |_| true).unwrap().kept,
            RetainedBatch::Whole
        );
        let second = rewritten(&first, &later, "ac");
        assert_eq!(second.delete_horizon(), Some(TimestampMs(1_000_000)));
        assert_eq!(
            keys(&second),
            [(10, 500, "a".to_owned()), (12, 505, "c".to_owned())]
        );
    }

    #[test]
    fn a_fully_retained_batch_is_unchanged() {
        let before = rewritten(&batch(Codec::Gzip), &OPTIONS, "abd");
        let retained = before.retain(&OPTIONS, |_| true).unwrap();
        assert_eq!(
            retained,
            Retained {
                kept: RetainedBatch::Whole,
                read: 3,
                records: 3
            }
        );
        assert_eq!(
            before.retain(&OPTIONS, |_| false).unwrap().kept,
            RetainedBatch::Nothing
        );
        let forced = RetainOptions {
            needs_horizon: true,
            ..OPTIONS
        };
        assert_eq!(
            rewritten(&before, &forced, "abd").delete_horizon(),
            Some(OPTIONS.horizon)
        );
    }

    #[test]
    fn log_append_time_is_preserved() {
        let before = batch(Codec::None).with_max_timestamp(TimestampType::LogAppendTime, 900);
        let after = rewritten(&before, &OPTIONS, "ac");
        assert_eq!(after.timestamp_type(), TimestampType::LogAppendTime);
        assert_eq!(after.max_timestamp(), TimestampMs(900));
        assert_eq!(
            keys(&after),
            [(10, 900, "a".to_owned()), (12, 900, "c".to_owned())]
        );
    }

    #[test]
    fn an_emptied_batch_keeps_its_offsets_and_has_no_horizon() {
        let emptied = rewritten(&batch(Codec::Zstd), &OPTIONS, "abcd").without_records();
        emptied.check_crc().unwrap();
        assert_eq!(
            (
                emptied.base_offset(),
                emptied.last_offset(),
                emptied.record_count()
            ),
            (Offset(10), Offset(13), 0)
        );
        assert_eq!(
            (emptied.base_timestamp(), emptied.max_timestamp()),
            (TimestampMs(-1), TimestampMs(520))
        );
        assert!(emptied.delete_horizon().is_none() && emptied.codec() == Codec::None);
        assert_eq!(
            (emptied.producer_id(), emptied.base_sequence()),
            (ProducerId(7), 30)
        );
        assert_eq!(keys(&emptied), []);
    }
}
