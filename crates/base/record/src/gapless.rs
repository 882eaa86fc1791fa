//! Prepares the batches of another cluster for a log in which every record keeps its offset.
//!
//! ```text
//! source   0..3 producer 7 | 3 marker | 4..6 aborted |  compacted  | 9..10 producer 8
//! copy     0..3            | 3..9 placeholder                      | 9..10
//! ```

use crate::batch::Batch;
use crate::check::check_stored;
use crate::error::Error;
use crate::layout as at;
use millstream_types::{LeaderEpoch, Offset, ProducerId};

/// Offsets that one placeholder covers at most.
const PLACEHOLDER_OFFSETS_MAX: i64 = i32::MAX as i64;
/// Offsets that one call covers at most. Each full placeholder takes a segment.
const OFFSETS_MAX: i64 = 4096 * PLACEHOLDER_OFFSETS_MAX;

/// Returns batches without producers that cover the offsets from `from` on without a gap, and at
/// least those before `fill_to`. Placeholders stand for markers, empty batches and gaps. The caller
/// has emptied the batches of aborted transactions.
///
/// # Errors
/// A batch is damaged, out of order, or implausibly far from `from`.
pub fn gapless(batches: Vec<Batch>, from: Offset, fill_to: Offset) -> Result<Vec<Batch>, Error> {
    let end = batches.iter().map(Batch::next_offset).max();
    let end = end.unwrap_or(from).max(fill_to);
    if end.0.saturating_sub(from.0) > OFFSETS_MAX {
        return Err(Error::Gap {
            from: from.0,
            to: end.0,
            limit: OFFSETS_MAX,
        });
    }
    let mut copies = Vec::with_capacity(batches.len());
    let mut copied_to = from;
    let mut read_to = Offset::ZERO;
    for batch in batches {
        // A new CRC must not hide damage.
        if let (_, Some(error)) = check_stored(batch.bytes().clone()) {
            return Err(error);
        }
        if batch.base_offset() < read_to {
            return Err(Error::Order {
                base_offset: batch.base_offset().0,
                expected: read_to.0,
            });
        }
        read_to = batch.next_offset();
        if read_to <= from || batch.is_control() || batch.record_count() == 0 {
            continue;
        }
        if let Some(rest) = batch.starting_at(from)? {
            fill(&mut copies, copied_to, rest.base_offset());
            copied_to = rest.next_offset();
            copies.push(without_producer(rest)?);
        }
    }
    fill(&mut copies, copied_to, end);
    Ok(copies)
}

fn fill(copies: &mut Vec<Batch>, mut from: Offset, to: Offset) {
    while from < to {
        let next = from + (to - from).min(PLACEHOLDER_OFFSETS_MAX);
        copies.push(Batch::placeholder(&(from..next), LeaderEpoch::NONE));
        from = next;
    }
}

/// Removes the producer, because this cluster can give its id to another one.
fn without_producer(batch: Batch) -> Result<Batch, Error> {
    if batch.producer_id() == ProducerId::NONE && !batch.is_transactional() {
        return Ok(batch);
    }
    batch.with_payload(&batch.payload(), |head| {
        let attributes = at::u16_at(head, at::ATTRIBUTES) & !at::TRANSACTIONAL_BIT;
        head[at::ATTRIBUTES..at::LAST_OFFSET_DELTA].copy_from_slice(&attributes.to_be_bytes());
        // Id, epoch and sequence become -1.
        head[at::PRODUCER_ID..at::RECORD_COUNT].fill(0xff);
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, Codec, Limits, split};
    use millstream_types::{ProducerEpoch, TimestampMs};

    fn build(mut builder: BatchBuilder, base: i64, count: i64) -> Batch {
        for offset in base..base + count {
            let value = offset.to_string();
            let headers = [("h", Some(&b"v"[..]))];
            builder.push(TimestampMs(offset), None, Some(value.as_bytes()), headers);
        }
        builder.build(Offset(base), LeaderEpoch(3)).unwrap()
    }

    fn transactional(codec: Codec) -> BatchBuilder {
        BatchBuilder::new(codec)
            .producer(ProducerId(7), ProducerEpoch(1), 0)
            .transactional()
    }

    fn data(base: i64, count: i64) -> Batch {
        build(transactional(Codec::Lz4), base, count)
    }

    /// Returns first offset, end and number of records of each copy.
    fn layout(batches: &[Batch], from: i64, fill_to: i64) -> Vec<(i64, i64, i32)> {
        let copies = gapless(batches.to_vec(), Offset(from), Offset(fill_to)).unwrap();
        for copy in &copies {
            copy.check_crc().unwrap();
            assert!(!copy.is_transactional() && !copy.is_control());
            assert_eq!(copy.producer_id(), ProducerId::NONE);
            assert_eq!(copy.producer_epoch(), ProducerEpoch::NONE);
            assert_eq!(copy.base_sequence(), -1);
            assert!(copy.record_count() == 0 || copy.codec() == Codec::Lz4);
            let read = copy.for_each_record(&Limits::default(), |record| {
                assert_eq!(record.value, Some(record.offset.0.to_string().as_bytes()));
                assert_eq!(record.timestamp.0, record.offset.0);
                assert_eq!(record.headers.count(), 1);
            });
            read.unwrap();
        }
        let shape = |one: &Batch| (one.base_offset().0, one.next_offset().0, one.record_count());
        copies.iter().map(shape).collect()
    }

    #[test]
    fn records_keep_their_offsets_and_holes_are_joined() {
        let marker = |base| build(transactional(Codec::None).control(), base, 1);
        let aborted = data(4, 2).without_records();
        let all = [data(0, 3), marker(3), aborted, data(9, 1), marker(10)];
        let rest = [(3, 9, 0), (9, 10, 1), (10, 11, 0)];
        assert_eq!(layout(&all, 3, 3), rest);
        assert_eq!(layout(&all, 0, 0), [&[(0, 3, 3)][..], &rest[..]].concat());
        assert_eq!(layout(&all, 1, 1), [&[(1, 3, 2)][..], &rest[..]].concat());
        assert_eq!(layout(&all, 5, 20), [(5, 9, 0), (9, 10, 1), (10, 20, 0)]);
        assert!(layout(&all, 12, 5).is_empty());
        let most = PLACEHOLDER_OFFSETS_MAX;
        assert_eq!(
            layout(&[], 0, most + 5),
            [(0, most, 0), (most, most + 5, 0)]
        );
    }

    #[test]
    fn bad_batches_are_refused() {
        let error = |batches| gapless(batches, Offset(0), Offset(0)).unwrap_err();
        let mut bytes = data(0, 3).bytes().to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        let damaged = split(bytes.into()).unwrap();
        assert!(matches!(error(damaged), Error::Crc { .. }));
        let overlapping = vec![data(0, 3), data(2, 3)];
        assert!(matches!(error(overlapping), Error::Order { .. }));
        assert!(matches!(error(vec![data(1 << 62, 1)]), Error::Gap { .. }));
    }
}
