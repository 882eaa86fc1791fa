//! Kafka's ConsumerProtocolSubscription and ConsumerProtocolAssignment, which consumers of the
//! classic protocol exchange. The coordinator decodes subscriptions and, in groups of the consumer
//! protocol, encodes assignments. Later versions only append fields.
//!
//! ```text
//! subscription  i16 version | [topic] | user data | 1: owned [(topic, [partition])] | 2: generation i32 | 3: rack
//! assignment    i16 version | [(topic, [partition])] | user data
//! ```

use bytes::Bytes;
use millstream_record::{Malformed, StoredReader, StoredWriter};
use std::collections::{BTreeMap, BTreeSet};

/// Protocol type of consumers.
pub(crate) const CONSUMER: &str = "consumer";
/// Newest supported version of subscriptions and assignments.
const VERSION_MAX: i16 = 3;

/// Partitions by topic name.
pub type PartitionsByName = BTreeMap<String, BTreeSet<i32>>;

/// Subscription of a consumer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subscription {
    /// Version, at most the newest supported one.
    pub version: i16,
    pub topics: BTreeSet<String>,
    /// Owned partitions; empty in versions without them.
    pub owned: PartitionsByName,
    pub rack: Option<String>,
}

impl Subscription {
    /// Decodes a subscription.
    ///
    /// # Errors
    /// For truncated bytes, a negative count or version, or an invalid name.
    pub fn read(metadata: &[u8]) -> Result<Self, Malformed> {
        let (mut reader, version, topics) = read_header(metadata)?;
        skip_user_data(&mut reader)?;
        let owned = if version >= 1 {
            read_partitions(&mut reader)?
        } else {
            PartitionsByName::new()
        };
        if version >= 2 {
            reader.i32("generation")?;
        }
        let rack = if version >= 3 {
            reader.nullable("rack")?
        } else {
            None
        };
        Ok(Self {
            version,
            topics,
            owned,
            rack,
        })
    }
}

/// Decodes the version and the topics.
fn read_header(metadata: &[u8]) -> Result<(StoredReader<'_>, i16, BTreeSet<String>), Malformed> {
    let mut reader = StoredReader::plain(metadata);
    let version = reader.i16("version")?;
    if version < 0 {
        return Err(Malformed {
            field: "version",
            why: "it is negative",
        });
    }
    let topics = reader.each("topics", |reader| reader.string("topic"))?;
    Ok((
        reader,
        version.min(VERSION_MAX),
        topics.into_iter().collect(),
    ))
}

/// Skips the user data and returns whether there was any.
fn skip_user_data(reader: &mut StoredReader<'_>) -> Result<bool, Malformed> {
    let size = reader.count_or_null("user data")?.unwrap_or(0);
    reader.take(size, "user data")?;
    Ok(size > 0)
}

fn read_partitions(reader: &mut StoredReader<'_>) -> Result<PartitionsByName, Malformed> {
    let topics = reader.each("partitions", |reader| {
        let topic = reader.string("topic")?;
        let partitions = reader.each("partitions of a topic", |reader| reader.i32("partition"))?;
        Ok((topic, partitions.into_iter().collect()))
    })?;
    Ok(topics.into_iter().collect())
}

/// Adds the topics of `metadata` to `topics`. Returns `None` if it is not a consumer's
/// subscription.
pub fn add_topics(metadata: &[u8], topics: &mut BTreeSet<String>) -> Option<()> {
    let (_, _, read) = read_header(metadata).ok()?;
    topics.extend(read);
    Some(())
}

/// Decodes the partitions of an assignment and returns whether it has user data. An empty
/// assignment has no partitions.
///
/// # Errors
/// See [`Subscription::read`].
pub fn read_assignment(assignment: &[u8]) -> Result<(PartitionsByName, bool), Malformed> {
    if assignment.is_empty() {
        return Ok((PartitionsByName::new(), false));
    }
    let mut reader = StoredReader::plain(assignment);
    reader.i16("version")?;
    let partitions = read_partitions(&mut reader)?;
    let has_user_data = skip_user_data(&mut reader)?;
    Ok((partitions, has_user_data))
}

/// Encodes an assignment in the version of the member's subscription. Returns `None` if a name is
/// too long for the layout.
#[must_use]
pub fn write_assignment(version: i16, partitions: &PartitionsByName) -> Option<Bytes> {
    let mut out = StoredWriter::plain(version);
    out.each(partitions.iter(), |out, (topic, partitions)| {
        out.string(topic);
        out.each(partitions.iter(), |out, partition| out.i32(*partition));
    });
    out.null_array();
    out.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn subscription(topics: &[&str]) -> Vec<u8> {
        let mut out = vec![0, 1];
        out.extend(i32::try_from(topics.len()).unwrap().to_be_bytes());
        for topic in topics {
            out.extend(i16::try_from(topic.len()).unwrap().to_be_bytes());
            out.extend(topic.as_bytes());
        }
        out.extend((-1i32).to_be_bytes());
        out
    }

    #[test]
    fn topics_are_read_without_the_later_fields() {
        let mut topics = BTreeSet::new();
        assert_eq!(
            add_topics(&subscription(&["a", "bc"]), &mut topics),
            Some(())
        );
        assert_eq!(topics.into_iter().collect::<Vec<_>>(), ["a", "bc"]);
    }

    #[test]
    fn a_count_beyond_the_bytes_is_refused() {
        assert_eq!(
            add_topics(&[0, 0, 0x7f, 0xff, 0xff, 0xff], &mut BTreeSet::new()),
            None
        );
        assert_eq!(
            add_topics(&[0, 0, 0xff, 0xff, 0xff, 0xff], &mut BTreeSet::new()),
            None
        );
    }

    #[test]
    fn owned_partitions_of_a_newer_version_are_read() {
        let mut bytes = subscription(&["a"]);
        bytes[1] = 3;
        // owned: "a" with partitions 0 and 2; generation 7; rack "r"
        bytes.extend([
            0, 0, 0, 1, 0, 1, b'a', 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 7, 0, 1, b'r',
        ]);
        let read = Subscription::read(&bytes).unwrap();
        assert_eq!(read.owned["a"], [0, 2].into_iter().collect());
        assert_eq!((read.version, read.rack.as_deref()), (3, Some("r")));
    }

    #[test]
    fn an_assignment_is_read_back() {
        let partitions: PartitionsByName = [("a".to_owned(), [0, 5].into_iter().collect())]
            .into_iter()
            .collect();
        let written = write_assignment(1, &partitions).unwrap();
        assert_eq!(read_assignment(&written).unwrap(), (partitions, false));
        assert_eq!(
            read_assignment(&[]).unwrap(),
            (PartitionsByName::new(), false)
        );
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_without_a_panic(bytes: Vec<u8>) {
            let _ = add_topics(&bytes, &mut BTreeSet::new());
            let _ = Subscription::read(&bytes);
            let _ = read_assignment(&bytes);
        }
    }
}
