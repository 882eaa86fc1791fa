//! Assigns records to partitions by key like Kafka's default partitioner, so that equal keys of
//! different topics are in the same partition.

use millstream_record::Columns;
use std::borrow::Cow;

const SEED: u32 = 0x9747_b28c;
const MIX: u32 = 0x5bd1_e995;
const SHIFT: u32 = 24;

/// MurmurHash2 (32 bits, by Austin Appleby) with the seed of Kafka's clients.
pub(crate) fn murmur2(key: &[u8]) -> u32 {
    let mut hash = SEED ^ u32::try_from(key.len()).unwrap_or(u32::MAX);
    let (words, tail) = key.as_chunks();
    for word in words {
        let mut bits = u32::from_le_bytes(*word).wrapping_mul(MIX);
        bits ^= bits >> SHIFT;
        hash = hash.wrapping_mul(MIX) ^ bits.wrapping_mul(MIX);
    }
    if !tail.is_empty() {
        let bits = tail
            .iter()
            .rev()
            .fold(0, |bits, byte| (bits << 8) | u32::from(*byte));
        hash = (hash ^ bits).wrapping_mul(MIX);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(MIX);
    hash ^ (hash >> 15)
}

/// Returns the partition of a key like Kafka's default partitioner (murmur2).
#[must_use]
pub fn partition_for_key(key: &[u8], partitions: i32) -> i32 {
    // Kafka clears the sign bit, and the rest fits an i32.
    i32::try_from(murmur2(key) & 0x7fff_ffff).unwrap_or(0) % partitions.max(1)
}

/// Rules for distributing the records of one output.
pub(crate) struct Placement<'a> {
    /// Partition count of the output.
    pub partitions: i32,
    /// Returns the partition of a record without a key by its index.
    pub keyless_partition: &'a (dyn Fn(usize) -> i32 + Sync),
    /// Maximum size of keys, values and headers in one piece, in bytes.
    pub bytes_max: usize,
    /// Returns the default timestamp of a record by its index.
    pub timestamp: &'a (dyn Fn(usize) -> i64 + Sync),
}

/// Records for one append.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Chunk {
    /// Output partition.
    pub partition: i32,
    /// Records with offsets from 0.
    pub records: Columns,
    /// Index of each record in the original list.
    pub indexes: Vec<u32>,
}

/// Splits records by partition and size. The order within a partition is preserved.
pub(crate) fn split_by_partition(records: &Columns, placement: &Placement<'_>) -> Vec<Chunk> {
    let mut done = Vec::new();
    let mut open: Vec<Option<Chunk>> =
        vec![None; usize::try_from(placement.partitions.max(1)).unwrap_or(1)];
    for at in 0..records.len() {
        let key = records.keys.get(at);
        let partition = key.map_or_else(
            || (placement.keyless_partition)(at) % placement.partitions.max(1),
            |key| partition_for_key(key, placement.partitions),
        );
        let slot = &mut open[usize::try_from(partition).unwrap_or(0)];
        let bytes = key.map_or(0, <[u8]>::len) + records.values.get(at).map_or(0, <[u8]>::len);
        if slot
            .as_ref()
            .is_some_and(|chunk| chunk.records.payload_bytes() + bytes > placement.bytes_max)
        {
            done.extend(slot.take());
        }
        let chunk = slot.get_or_insert_with(|| Chunk {
            partition,
            records: Columns::default(),
            indexes: Vec::new(),
        });
        let timestamp = Some(records.timestamps[at])
            .filter(|given| *given >= 0)
            .unwrap_or_else(|| (placement.timestamp)(at));
        chunk.records.push(
            timestamp,
            key,
            records.values.get(at),
            records.headers.get(at),
        );
        chunk.indexes.push(u32::try_from(at).unwrap_or(u32::MAX));
    }
    done.extend(open.into_iter().flatten());
    done
}

/// Returns a range of a piece. The whole piece is not copied.
pub(crate) fn part(chunk: &Chunk, range: std::ops::Range<usize>) -> Cow<'_, Chunk> {
    if range.len() == chunk.indexes.len() {
        return Cow::Borrowed(chunk);
    }
    let mut records = Columns::default();
    for at in range.clone() {
        records.push(
            chunk.records.timestamps[at],
            chunk.records.keys.get(at),
            chunk.records.values.get(at),
            chunk.records.headers.get(at),
        );
    }
    Cow::Owned(Chunk {
        partition: chunk.partition,
        records,
        indexes: chunk.indexes[range].to_vec(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn hashes_match_kafka() {
        // Test cases of Kafka's UtilsTest.testMurmur2.
        let cases: [(&str, i32); 6] = [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            (
                "lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8",
                -58_897_971,
            ),
            ("abc", 479_470_107),
        ];
        for (key, hash) in cases {
            assert_eq!(murmur2(key.as_bytes()).cast_signed(), hash, "{key}");
        }
    }

    proptest! {
        #[test]
        fn splitting_keeps_every_record_once_and_in_order(keys: Vec<Option<u8>>, partitions in 1..5i32, bytes_max in 0..12usize) {
            let mut records = Columns::default();
            for (at, key) in keys.iter().enumerate() {
                let value = [u8::try_from(at % 256).unwrap()];
                records.push(-1, key.as_ref().map(std::slice::from_ref), Some(&value), []);
            }
            let timestamp = |at: usize| i64::try_from(at).unwrap();
            let chunks = split_by_partition(&records, &Placement { partitions, keyless_partition: &|_| 7, bytes_max, timestamp: &timestamp });
            let mut seen = vec![0; keys.len()];
            let mut last = vec![None; usize::try_from(partitions).unwrap()];
            for chunk in &chunks {
                prop_assert!(chunk.records.len() == 1 || chunk.records.payload_bytes() <= bytes_max);
                for (at, place) in chunk.indexes.iter().enumerate() {
                    seen[*place as usize] += 1;
                    prop_assert_eq!(chunk.records.values.get(at), records.values.get(*place as usize));
                    prop_assert_eq!(chunk.records.timestamps[at], i64::from(*place));
                    let last = &mut last[usize::try_from(chunk.partition).unwrap()];
                    prop_assert!(last.is_none_or(|last| last < *place));
                    *last = Some(*place);
                }
            }
            prop_assert!(seen.iter().all(|count| *count == 1));
        }
    }

    #[test]
    fn records_without_a_key_follow_their_input_partition() {
        let mut records = Columns::default();
        records.push(5, None, Some(b"v"), []);
        let chunks = split_by_partition(
            &records,
            &Placement {
                partitions: 3,
                keyless_partition: &|_| 4,
                bytes_max: 100,
                timestamp: &|_| 0,
            },
        );
        assert_eq!(
            (
                chunks.len(),
                chunks[0].partition,
                chunks[0].records.timestamps[0]
            ),
            (1, 1, 5)
        );
    }
}
