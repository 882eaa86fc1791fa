//! Maps a group to its partition of the offsets topic, in the same way as all Kafka clients and
//! tools.

use millstream_types::PartitionIndex;

/// Java's `String.hashCode`, computed over UTF-16 code units.
#[must_use]
pub fn java_string_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0i32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    })
}

/// Partition of `group` among `partitions`: the absolute value of its hash modulo the number of
/// partitions. Like Kafka's `Utils.abs`, the absolute value of the minimum integer is 0.
#[must_use]
pub fn partition_of(group: &str, partitions: i32) -> PartitionIndex {
    PartitionIndex(java_string_hash(group).checked_abs().unwrap_or(0) % partitions.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_match_java() {
        // Computed with java.lang.String.hashCode.
        for (text, hash) in [
            ("", 0),
            ("a", 97),
            ("console-consumer-1", 35_782_224),
            ("größe", 98_762_257),
            ("\u{1F980}", 1_772_802),
        ] {
            assert_eq!(java_string_hash(text), hash, "{text}");
        }
    }

    #[test]
    fn a_negative_hash_has_a_partition() {
        assert!(java_string_hash("polygenelubricants") < 0);
        assert_eq!(partition_of("polygenelubricants", 50), PartitionIndex(0));
    }

    #[test]
    fn partitions_match_kafka() {
        // Values of GroupCoordinatorService.partitionFor in Kafka 4.3: two ids with a negative
        // hash, two with a positive one.
        for (group, partition) in [
            ("orders", 31),
            ("my-group", 12),
            ("payments", 13),
            ("g1", 42),
        ] {
            assert_eq!(
                partition_of(group, 50),
                PartitionIndex(partition),
                "{group}"
            );
        }
    }
}
