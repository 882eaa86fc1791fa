//! Stored manifests of partitions (segments with their objects and checksums) and of topics (name,
//! partitions, options).

use crate::error::Error;
use crate::layout::Kind;
use crate::transactions::OpenTransaction;
use bytes::Bytes;
use millstream_record::crc32c;
use millstream_storage::Epochs;
use millstream_types::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use uuid::Uuid;

/// Format of manifests and checkpoints; others are refused. It also stands for the rest of the
/// bucket, including the metadata and internal topics in a backup.
pub const FORMAT: u32 = 3;
/// Start of a manifest whose first field is the CRC-32C of everything after the field's comma.
const CRC_FIELD: &str = "{\"crc32c\": ";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    /// Name relative to the partition.
    pub name: String,
    pub bytes: u64,
    /// CRC-32C of the whole object.
    pub crc32c: u32,
}

/// A segment in the object store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// Unique id of the upload.
    pub id: Uuid,
    /// First offset.
    pub base: Offset,
    /// Offset after the last record. After a restore, the objects can have later records.
    pub end: Offset,
    /// Largest timestamp, -1 if no record has one.
    pub max_timestamp: TimestampMs,
    /// First offset and smallest timestamp of each part of the segment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub min_timestamps: Vec<(Offset, TimestampMs)>,
    /// Number of records.
    pub records: u64,
    /// Epoch of the leader that uploaded it.
    pub leader_epoch: LeaderEpoch,
    /// Time of the upload.
    pub uploaded: TimestampMs,
    /// Objects by type: `log`, `chunks`, `index`, `timeindex`, `txnindex`, `epochs`, `snapshot`.
    /// Other types are further representations.
    pub objects: BTreeMap<String, Object>,
}

impl Segment {
    /// Size of the log object.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.objects
            .get(Kind::Log.text())
            .map_or(0, |object| object.bytes)
    }

    pub(crate) fn object(&self, kind: Kind) -> Option<&Object> {
        self.objects.get(kind.text())
    }
}

/// Segments of a partition in the object store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Format version, see [`FORMAT`].
    pub format: u32,
    /// Manifest number. The highest one is current; 0 means that none exists.
    pub number: u64,
    /// Unique for each write, so that a writer recognizes its own manifest after a lost response.
    pub write_id: Uuid,
    pub topic: String,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// Epoch of the leader that wrote it. Writers with a lower epoch are fenced.
    pub leader_epoch: LeaderEpoch,
    /// Time of the write.
    pub written: TimestampMs,
    /// First readable offset.
    pub log_start: Offset,
    /// Start offset of each leader epoch that the segments contain.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// Segments by base offset. They may overlap. Offsets between two segments have no records.
    pub segments: Vec<Segment>,
    /// Offsets from the end of the last segment to this one have no records: an operator has
    /// accepted their loss.
    pub vacant_to: Offset,
    /// Transactions that are open at the end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub open: Vec<OpenTransaction>,
}

impl Manifest {
    pub(crate) fn empty(topic: &str, partition: TopicPartition) -> Self {
        Self {
            format: FORMAT,
            number: 0,
            write_id: Uuid::nil(),
            topic: topic.to_owned(),
            topic_id: partition.topic,
            partition: partition.partition,
            leader_epoch: LeaderEpoch::NONE,
            written: TimestampMs::NONE,
            log_start: Offset::ZERO,
            epochs: Vec::new(),
            segments: Vec::new(),
            vacant_to: Offset::ZERO,
            open: Vec::new(),
        }
    }

    #[must_use]
    pub const fn id(&self) -> TopicPartition {
        TopicPartition::new(self.topic_id, self.partition)
    }

    /// Offset after the last record, or `None` without segments.
    #[must_use]
    pub fn end(&self) -> Option<Offset> {
        self.segments.last().map(|segment| segment.end)
    }

    /// First readable offset in the store, or `None` without segments.
    #[must_use]
    pub fn start(&self) -> Option<Offset> {
        self.segments
            .first()
            .map(|segment| segment.base.max(self.log_start))
    }

    /// Size of all log objects.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(Segment::bytes).sum()
    }

    /// Leader epoch of the record at `offset`.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs
            .iter()
            .rev()
            .find(|(_, start)| *start <= offset)
            .map(|(epoch, _)| *epoch)
    }

    /// The leader epochs as a log stores them.
    #[must_use]
    pub fn leader_epochs(&self) -> Epochs {
        let mut epochs = Epochs::default();
        for (epoch, start) in &self.epochs {
            epochs.assign(*epoch, *start);
        }
        epochs
    }

    /// First part of `offsets` that is neither in the segments nor known to have no records.
    pub(crate) fn lacks(&self, offsets: &Range<Offset>) -> Option<Range<Offset>> {
        let start = offsets.start.max(self.log_start);
        let lacking = match self.segments.first() {
            Some(first) if start < first.base => start..first.base.min(offsets.end),
            _ => start.max(self.end().unwrap_or(start)).max(self.vacant_to)..offsets.end,
        };
        (!lacking.is_empty()).then_some(lacking)
    }

    /// Index of the first segment that ends after `from`.
    pub(crate) fn ordinal_of(&self, from: Offset) -> usize {
        self.segments.partition_point(|segment| segment.end <= from)
    }

    pub(crate) fn encode(&self) -> Bytes {
        encode(self)
    }

    pub(crate) fn decode(object: &str, content: &[u8]) -> Result<Self, Error> {
        let manifest: Self = decode(object, content)?;
        let is_ordered = manifest
            .segments
            .windows(2)
            .all(|pair| pair[0].base < pair[1].base && pair[0].end < pair[1].end);
        let is_whole = manifest.segments.iter().all(|segment| {
            segment.base < segment.end
                && segment.object(Kind::Log).is_some()
                && segment.object(Kind::Chunks).is_some()
        });
        if is_ordered && is_whole {
            Ok(manifest)
        } else {
            Err(Error::corrupt(
                object,
                "its segments are out of order, or lack their log or chunk index",
            ))
        }
    }
}

/// Description of a topic, sufficient to create it again from the bucket alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDescription {
    pub name: String,
    pub id: TopicId,
    /// Number of partitions.
    pub partitions: i32,
    /// Explicitly set options.
    pub configs: BTreeMap<String, String>,
}

/// Stored form of [`TopicDescription`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TopicManifest {
    pub format: u32,
    pub number: u64,
    pub written: TimestampMs,
    pub topic: TopicDescription,
}

impl TopicManifest {
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    pub fn decode(object: &str, content: &[u8]) -> Result<Self, Error> {
        decode(object, content)
    }
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    let json = serde_json::to_string_pretty(value).expect("manifests have text keys");
    let fields = json.strip_prefix('{').unwrap_or(&json);
    format!("{CRC_FIELD}{},{fields}", crc32c(&[fields.as_bytes()])).into()
}

/// Returns whether the content fits its CRC, or `None` if it has none.
fn fits_crc(content: &[u8]) -> Option<bool> {
    let text = std::str::from_utf8(content).ok()?;
    let (crc, fields) = text.strip_prefix(CRC_FIELD)?.split_once(',')?;
    Some(crc.parse::<u32>().ok() == Some(crc32c(&[fields.as_bytes()])))
}

pub(crate) fn decode<T: serde::de::DeserializeOwned>(
    object: &str,
    content: &[u8],
) -> Result<T, Error> {
    #[derive(Deserialize)]
    struct Version {
        format: u32,
    }
    let fits_crc = fits_crc(content);
    if fits_crc == Some(false) {
        return Err(Error::corrupt(object, "its CRC does not fit its content"));
    }
    // Read the format first: fields of a newer format may not parse.
    let version: Version = serde_json::from_slice(content)
        .map_err(|error| Error::corrupt(object, error.to_string()))?;
    if version.format > FORMAT {
        return Err(Error::NewerFormat {
            object: object.to_owned(),
            found: version.format,
            known: FORMAT,
        });
    }
    if version.format < FORMAT {
        return Err(Error::OlderFormat {
            object: object.to_owned(),
            found: version.format,
            known: FORMAT,
        });
    }
    fits_crc.ok_or_else(|| Error::corrupt(object, "it has no CRC"))?;
    serde_json::from_slice(content).map_err(|error| Error::corrupt(object, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment(base: i64, end: i64) -> Segment {
        let object = |kind: Kind| {
            (
                kind.text().to_owned(),
                Object {
                    name: kind.text().into(),
                    bytes: 10,
                    crc32c: 1,
                },
            )
        };
        Segment {
            id: Uuid::from_u128(9),
            base: Offset(base),
            end: Offset(end),
            max_timestamp: TimestampMs(5),
            min_timestamps: Vec::new(),
            records: 1,
            leader_epoch: LeaderEpoch(0),
            uploaded: TimestampMs(6),
            objects: [object(Kind::Log), object(Kind::Chunks)].into(),
        }
    }

    fn manifest(segments: Vec<Segment>) -> Manifest {
        let id = TopicPartition::new(TopicId(Uuid::from_u128(1)), PartitionIndex(0));
        Manifest {
            number: 3,
            segments,
            ..Manifest::empty("t", id)
        }
    }

    #[test]
    fn a_manifest_round_trips() {
        let manifest = manifest(vec![segment(0, 10), segment(10, 20)]);
        assert_eq!(Manifest::decode("m", &manifest.encode()).unwrap(), manifest);
    }

    #[test]
    fn no_flipped_bit_changes_a_manifest() {
        let written = manifest(vec![segment(0, 10)]);
        let content = written.encode();
        for bit in 0..content.len() * 8 {
            let mut flipped = content.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(
                Manifest::decode("m", &flipped)
                    .ok()
                    .is_none_or(|read| read == written),
                "bit {bit}"
            );
        }
    }

    #[test]
    fn a_newer_format_is_refused_before_other_checks() {
        let error =
            Manifest::decode("m/42.json", br#"{"format": 99, "strange": true}"#).unwrap_err();
        assert_eq!(
            error.to_string(),
            format!(
                "object m/42.json has format 99; this version knows up to {FORMAT}; upgrade this node"
            )
        );
    }

    #[test]
    fn an_older_format_is_refused() {
        let error = Manifest::decode("m/42.json", br#"{"format": 1}"#).unwrap_err();
        assert!(
            matches!(error, Error::OlderFormat { found: 1, .. }),
            "{error}"
        );
    }

    #[test]
    fn a_manifest_out_of_order_is_corrupt() {
        let error = Manifest::decode(
            "m",
            &manifest(vec![segment(10, 20), segment(0, 10)]).encode(),
        )
        .unwrap_err();
        assert!(matches!(error, Error::Corrupt { .. }), "{error}");
        assert!(matches!(
            Manifest::decode("m", b"{").unwrap_err(),
            Error::Corrupt { .. }
        ));
    }

    #[test]
    fn segments_are_found_with_and_without_overlap() {
        let manifest = manifest(vec![segment(5, 10), segment(8, 20)]);
        let places: Vec<usize> = [0, 5, 9, 10, 19, 20]
            .into_iter()
            .map(|from| manifest.ordinal_of(Offset(from)))
            .collect();
        assert_eq!(places, [0, 0, 0, 1, 1, 2]);
    }
}
