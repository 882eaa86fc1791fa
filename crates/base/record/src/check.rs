//! Validates batches before they are stored. The rest of the broker treats batches as opaque bytes.

use crate::batch::{Batch, TimestampType};
use crate::codec::{Codec, Compression, Limits};
use crate::error::{Error, InvalidRecord};
use crate::walk;
use bytes::Bytes;
use millstream_types::{Offset, TimestampMs};
use std::ops::RangeInclusive;

/// Maximum number of invalid records that an error lists individually, to limit the size of the
/// response.
const INVALID_RECORDS_MAX: usize = 1_000;

/// Validation rules for incoming batches.
#[derive(Debug, Clone)]
pub struct ValidationRules {
    /// Maximum batch size: `max.message.bytes`.
    pub batch_bytes_max: usize,
    /// Require exactly one batch with base offset 0 that is not a control batch, as Kafka does for
    /// clients.
    pub from_client: bool,
    /// Require a key for each record, as compacted topics do.
    pub keys_required: bool,
    /// Valid range of record timestamps in milliseconds since the Unix epoch; `None` accepts all.
    /// -1 ("no timestamp") is always valid.
    pub timestamps: Option<RangeInclusive<i64>>,
    /// The topic uses LogAppendTime. Batches whose producer has already set that type are rejected.
    pub append_time: bool,
    /// Validate compressed records too. This costs a decompression, and the broker does not depend
    /// on it.
    pub validate_compressed: bool,
    /// Compression of stored batches; `None` keeps the producer's codec. A different codec costs a
    /// recompression.
    pub stored: Option<Compression>,
    /// Limits for decompression and for the number of records.
    pub limits: Limits,
}

impl ValidationRules {
    /// Rules for client batches on a topic without further restrictions.
    #[must_use]
    pub fn client(batch_bytes_max: usize) -> Self {
        Self {
            batch_bytes_max,
            from_client: true,
            keys_required: false,
            timestamps: None,
            append_time: false,
            validate_compressed: false,
            stored: None,
            limits: Limits::default(),
        }
    }

    /// Returns whether the producer has set LogAppendTime, which only the broker may do.
    fn has_client_append_time(&self, batch: &Batch) -> bool {
        self.append_time && batch.timestamp_type() == TimestampType::LogAppendTime
    }

    fn accepts_timestamp(&self, timestamp: i64) -> bool {
        timestamp == -1
            || self
                .timestamps
                .as_ref()
                .is_none_or(|range| range.contains(&timestamp))
    }

    /// Returns the topic rule that a well-formed record violates, if any.
    fn violation(
        &self,
        batch: &Batch,
        index: usize,
        has_key: bool,
        timestamp: i64,
    ) -> Option<InvalidRecord> {
        if self.keys_required && !has_key {
            return Some(InvalidRecord::KeyMissing { index });
        }
        if self.has_client_append_time(batch) {
            return Some(InvalidRecord::TimestampType { index });
        }
        let range = self
            .timestamps
            .as_ref()
            .filter(|_| !self.accepts_timestamp(timestamp))?;
        Some(InvalidRecord::Timestamp {
            index,
            timestamp,
            earliest: *range.start(),
            latest: *range.end(),
        })
    }

    /// Rules for batches that a leader sends to a follower. They must be intact, and they are
    /// stored unchanged.
    #[must_use]
    pub fn replica() -> Self {
        Self {
            from_client: false,
            ..Self::client(usize::MAX)
        }
    }
}

/// Validates batches before an append: lengths, magic, size, CRC, codec and counts, and the records
/// if they are uncompressed. Like Kafka, corrects a wrong largest timestamp or timestamp type in
/// the header, which copies the batch.
///
/// # Errors
/// Returns the first violated rule. Nothing may be appended then.
pub fn check(records: Bytes, rules: &ValidationRules) -> Result<Vec<Batch>, Error> {
    let mut batches = Vec::with_capacity(1);
    let mut rest = records;
    let mut position = 0;
    while !rest.is_empty() {
        let batch = Batch::split_first(&mut rest, position)?;
        if rules.from_client && !rest.is_empty() {
            return Err(Error::BatchCount { batches: 2 });
        }
        position += batch.size();
        batches.push(check_batch(batch, rules)?);
    }
    if rules.from_client && batches.is_empty() {
        return Err(Error::BatchCount { batches: 0 });
    }
    Ok(batches)
}

/// Splits stored bytes into batches and checks CRC-32C, counts, and the order of offsets. Returns
/// the valid batches before the first damaged one, and the error for that one.
#[must_use]
pub fn check_stored(records: Bytes) -> (Vec<Batch>, Option<Error>) {
    let mut batches: Vec<Batch> = Vec::new();
    let mut rest = records;
    let mut position = 0;
    while !rest.is_empty() {
        let batch = Batch::split_first(&mut rest, position).and_then(|batch| {
            batch.check_crc()?;
            check_header(&batch, &ValidationRules::replica())?;
            Ok(batch)
        });
        let batch = match batch {
            Ok(batch) => batch,
            Err(error) => return (batches, Some(error)),
        };
        let expected = batches.last().map_or(Offset::ZERO, Batch::next_offset);
        if batch.base_offset() < expected {
            // The CRC does not cover the base offset, so either of the two batches may have a wrong
            // one.
            batches.pop();
            return (
                batches,
                Some(Error::Order {
                    base_offset: batch.base_offset().0,
                    expected: expected.0,
                }),
            );
        }
        position += batch.size();
        batches.push(batch);
    }
    (batches, None)
}

fn check_batch(batch: Batch, rules: &ValidationRules) -> Result<Batch, Error> {
    check_size(&batch, rules)?;
    batch.check_crc()?;
    check_header(&batch, rules)?;
    if !rules.from_client {
        return Ok(batch);
    }
    let recompression = rules.stored.filter(|stored| stored.codec != batch.codec());
    let latest = batch.max_timestamp().0;
    let has_invalid_timestamp =
        rules.has_client_append_time(&batch) || !rules.accepts_timestamp(latest);
    let true_max = if batch.codec() == Codec::None {
        walk_records(&batch, &batch.payload(), rules)?
    } else if rules.validate_compressed
        || rules.keys_required
        || recompression.is_some()
        || has_invalid_timestamp
    {
        let plain = batch
            .codec()
            .decompress(&batch.payload(), rules.limits.decompressed_bytes_max)?;
        walk_records(&batch, &plain, rules)?
    } else {
        latest
    };
    // Like Kafka, never store a timestamp below -1 ("no timestamp").
    let true_max = true_max.max(TimestampMs::NONE.0);
    let is_header_correct =
        batch.timestamp_type() == TimestampType::CreateTime && batch.max_timestamp().0 == true_max;
    let batch = if is_header_correct {
        batch
    } else {
        batch.with_max_timestamp(TimestampType::CreateTime, true_max)
    };
    let Some(stored) = recompression else {
        return Ok(batch);
    };
    let batch = batch.recompress(stored, &rules.limits)?;
    check_size(&batch, rules)?;
    Ok(batch)
}

fn check_size(batch: &Batch, rules: &ValidationRules) -> Result<(), Error> {
    let bytes = batch.size();
    let limit = rules.batch_bytes_max;
    if bytes > limit {
        Err(Error::TooLarge {
            bytes,
            limit,
            option: "max.message.bytes",
        })
    } else {
        Ok(())
    }
}

fn check_header(batch: &Batch, rules: &ValidationRules) -> Result<(), Error> {
    let record_count = batch.record_count();
    let last_offset_delta = batch.last_offset_delta();
    if !rules.from_client {
        // A compacted batch has fewer records than offsets, or none.
        let fits = record_count >= 0
            && last_offset_delta >= 0
            && i64::from(record_count) <= i64::from(last_offset_delta) + 1;
        return if fits {
            Ok(())
        } else {
            Err(Error::Counts {
                record_count,
                last_offset_delta,
            })
        };
    }
    if record_count <= 0 || last_offset_delta != record_count - 1 {
        return Err(Error::Counts {
            record_count,
            last_offset_delta,
        });
    }
    if usize::try_from(record_count).is_ok_and(|count| count > rules.limits.records_max) {
        return Err(Error::TooManyRecords {
            record_count,
            limit: rules.limits.records_max,
        });
    }
    if batch.base_offset().0 != 0 {
        return Err(Error::BaseOffset {
            base_offset: batch.base_offset().0,
        });
    }
    if batch.is_control() {
        return Err(Error::Control);
    }
    let producer_id = batch.producer_id().0;
    if producer_id >= 0 && batch.base_sequence() < 0 {
        return Err(Error::Sequence {
            producer_id,
            base_sequence: batch.base_sequence(),
        });
    }
    Ok(())
}

/// Returns the largest timestamp of the records.
fn walk_records(batch: &Batch, plain: &[u8], rules: &ValidationRules) -> Result<i64, Error> {
    let count = usize::try_from(batch.record_count()).unwrap_or_default();
    let base_timestamp = batch.base_timestamp().0;
    if !rules.has_client_append_time(batch)
        && let Some(summary) = walk::scan_fast(plain, count)
        && let Some(earliest) = base_timestamp.checked_add(summary.timestamp_delta_min)
        && let Some(latest) = base_timestamp.checked_add(summary.timestamp_delta_max)
        && rules
            .timestamps
            .as_ref()
            .is_none_or(|range| range.contains(&earliest) && range.contains(&latest))
        && (summary.all_have_keys || !rules.keys_required)
    {
        return Ok(latest);
    }
    // The fast path found an unusual or invalid record. Parse all of them to find the exact error.
    let mut rest = plain;
    let mut max = i64::MIN;
    let mut invalid = Vec::new();
    for (index, expected_delta) in (0..count).zip(0i64..) {
        let record = walk::next(&mut rest, index)?;
        if record.offset_delta != expected_delta {
            return Err(Error::Record {
                index,
                problem: "its offset delta is not its index in the batch",
            });
        }
        let timestamp =
            base_timestamp
                .checked_add(record.timestamp_delta)
                .ok_or(Error::Record {
                    index,
                    problem: "its timestamp has more than 64 bits",
                })?;
        max = max.max(timestamp);
        if invalid.len() < INVALID_RECORDS_MAX {
            invalid.extend(rules.violation(batch, index, record.key.is_some(), timestamp));
        }
    }
    match (rest, invalid.is_empty()) {
        ([], true) => Ok(max),
        ([], false) => Err(Error::Records(invalid)),
        _ => Err(Error::Trailing {
            bytes: rest.len(),
            record_count: count,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BatchBuilder;
    use millstream_types::LeaderEpoch;

    fn stored(bases: &[i64]) -> Vec<u8> {
        let batch = |base: &i64| {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(TimestampMs(1), None, Some(b"value"), []);
            builder
                .build(Offset(*base), LeaderEpoch(0))
                .unwrap()
                .into_bytes()
                .to_vec()
        };
        bases.iter().flat_map(batch).collect()
    }

    fn intact(records: Vec<u8>) -> (Vec<i64>, Option<Error>) {
        let (batches, problem) = check_stored(records.into());
        (
            batches.iter().map(|batch| batch.base_offset().0).collect(),
            problem,
        )
    }

    #[test]
    fn every_flipped_bit_outside_of_offset_and_epoch_is_found() {
        let records = stored(&[3, 4, 9]);
        let size = stored(&[0]).len();
        assert_eq!(intact(records.clone()), (vec![3, 4, 9], None));
        let covered = (8..12).chain(16..size);
        for at in covered {
            let mut damaged = records.clone();
            damaged[size + at] ^= 4;
            let (before, problem) = intact(damaged);
            assert_eq!(before, [3], "byte {at}");
            assert!(problem.is_some(), "byte {at}");
        }
    }

    #[test]
    fn unordered_and_truncated_batches_are_damage() {
        assert!(
            matches!(intact(stored(&[3, 260, 5])), (before, Some(Error::Order { .. })) if before == [3])
        );
        let records = stored(&[3, 4]);
        let cut = records[..records.len() - 1].to_vec();
        assert!(matches!(intact(cut), (before, Some(Error::Truncated { .. })) if before == [3]));
    }
}
