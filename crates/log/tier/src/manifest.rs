//! Stored manifests of partitions and of topics. The manifest of a partition is a tree: each commit
//! writes a new *root*, which names the newest segments and the pages with all older ones.

use crate::entry::Entry;
use crate::error::Error;
use crate::loss::Hole;
use crate::transactions::OpenTransaction;
use bytes::Bytes;
use millstream_record::crc32c;
use millstream_storage::Epochs;
use millstream_types::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use uuid::Uuid;

/// Format of manifests, and of the checkpoints of 0.4. See [`crate::Checkpoint::format_at`] for the
/// later ones, and [`millstream_upgrade::bucket`] for the earlier ones.
pub const FORMAT: u32 = 5;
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

impl Object {
    /// Returns whether it is a copy of a release before 0.3. Its name lacks its log start, so no
    /// segment of the partition is deleted while it exists.
    #[must_use]
    pub fn is_flat(&self) -> bool {
        crate::layout::is_flat(&self.name.as_str().into())
    }
}

/// The segments above the log start and outside of holes. With this summary, the status and an idle
/// turn read no page.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Live {
    pub segments: usize,
    pub bytes: u64,
    pub oldest: Option<Entry>,
}

/// Root of the tree of a partition's segments.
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
    /// Entries by offset, so higher levels come first. They never overlap, and offsets between two
    /// of them have no records.
    pub entries: Vec<Entry>,
    pub live: Live,
    /// Holes by offset.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holes: Vec<Hole>,
    /// No orphan has a name up to this offset.
    pub swept_to: Offset,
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
            entries: Vec::new(),
            live: Live::default(),
            holes: Vec::new(),
            swept_to: Offset::ZERO,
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
        self.entries.last().map(|entry| entry.end)
    }

    /// First readable offset in the store, or `None` without segments.
    #[must_use]
    pub fn start(&self) -> Option<Offset> {
        self.entries
            .first()
            .map(|entry| entry.base.max(self.log_start))
    }

    /// Size of all log objects.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.live.bytes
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
        let lacking = match self.entries.first() {
            Some(first) if start < first.base => start..first.base.min(offsets.end),
            _ => start.max(self.end().unwrap_or(start)).max(self.vacant_to)..offsets.end,
        };
        (!lacking.is_empty()).then_some(lacking)
    }

    /// Raises the log start to the first entry, after its predecessor has left the root. The offsets
    /// between the two have no records, but [`Self::lacks`] would now take them for lost.
    /// That predecessor must have reached back to the log start, or this hides a real loss.
    pub(crate) fn skip_leading_gap(&mut self) {
        self.log_start = self.start().unwrap_or(self.log_start);
    }

    /// Appends a segment.
    pub fn push(&mut self, segment: Entry) {
        // Another replica may still have had records whose loss was accepted.
        self.end_holes_at(segment.base);
        self.entries.push(segment);
        self.live.segments += 1;
        self.live.bytes += segment.bytes;
        self.live.oldest.get_or_insert(segment);
    }

    /// Removes all segments.
    pub fn clear(&mut self) {
        self.entries.clear();
        self.holes.clear();
        self.live = Live::default();
    }

    pub(crate) fn is_in_hole(&self, entry: &Entry) -> bool {
        let mut holes = self.holes.iter();
        holes.any(|hole| hole.offsets.start <= entry.base && entry.end <= hole.offsets.end)
    }

    pub(crate) fn end_holes_at(&mut self, end: Offset) {
        self.holes.retain_mut(|hole| {
            hole.offsets.end = hole.offsets.end.min(end);
            !hole.offsets.is_empty()
        });
    }

    pub(crate) fn encode(&self) -> Bytes {
        with_crc(serde_json::to_string(self))
    }

    pub(crate) fn decode(object: &str, content: &[u8]) -> Result<Self, Error> {
        let manifest: Self = decode(object, content)?;
        check_order(object, &manifest.entries)?;
        Ok(manifest)
    }
}

/// Stored form of a page.
#[derive(Serialize, Deserialize)]
pub(crate) struct Page {
    format: u32,
    entries: Vec<Entry>,
}

impl Page {
    pub fn encode(entries: &[Entry]) -> Bytes {
        with_crc(serde_json::to_string(&Self {
            format: FORMAT,
            entries: entries.to_vec(),
        }))
    }

    pub fn decode(object: &str, content: Bytes) -> Result<Arc<[Entry]>, Error> {
        let page: Self = decode(object, &content)?;
        check_order(object, &page.entries)?;
        Ok(page.entries.into())
    }
}

fn check_order(object: &str, entries: &[Entry]) -> Result<(), Error> {
    let is_ordered = entries.is_sorted_by(|one, next| one.end <= next.base);
    if is_ordered && entries.iter().all(|entry| entry.base < entry.end) {
        return Ok(());
    }
    Err(Error::corrupt(object, "its entries are out of order"))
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
    with_crc(serde_json::to_string_pretty(value))
}

fn with_crc(json: serde_json::Result<String>) -> Bytes {
    let json = json.expect("manifests have text keys");
    let fields = json.strip_prefix('{').unwrap_or(&json);
    format!("{CRC_FIELD}{},{fields}", crc32c(&[fields.as_bytes()])).into()
}

/// Returns whether the content fits its CRC, or `None` if it has none.
fn fits_crc(content: &[u8]) -> Option<bool> {
    let text = std::str::from_utf8(content).ok()?;
    let (crc, fields) = text.strip_prefix(CRC_FIELD)?.split_once(',')?;
    Some(crc.parse::<u32>().ok() == Some(crc32c(&[fields.as_bytes()])))
}

fn decode<T: serde::de::DeserializeOwned>(object: &str, content: &[u8]) -> Result<T, Error> {
    decode_up_to(FORMAT, object, content)
}

/// Decodes an object whose format is at most `newest`.
pub(crate) fn decode_up_to<T: serde::de::DeserializeOwned>(
    newest: u32,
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
    if version.format > newest {
        return Err(Error::NewerFormat {
            object: object.to_owned(),
            found: version.format,
            known: newest,
        });
    }
    // The first objects of format 1 had none.
    if fits_crc.is_none() && version.format != 1 {
        return Err(Error::corrupt(object, "it has no CRC"));
    }
    let decoded = if version.format < FORMAT {
        millstream_upgrade::bucket::object(content).and_then(serde_json::from_value)
    } else {
        serde_json::from_slice(content)
    };
    decoded.map_err(|error| Error::corrupt(object, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment(base: i64, end: i64) -> Entry {
        Entry {
            base: Offset(base),
            end: Offset(end),
            aborts_from: Some(Offset(base)),
            ..Entry::default()
        }
    }

    fn manifest(entries: Vec<Entry>) -> Manifest {
        let id = TopicPartition::new(TopicId(Uuid::from_u128(1)), PartitionIndex(0));
        Manifest {
            number: 3,
            entries,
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
    fn an_older_format_without_its_fields_is_corrupt() {
        let error = Manifest::decode("m/42.json", br#"{"format": 1}"#).unwrap_err();
        assert!(matches!(error, Error::Corrupt { .. }), "{error}");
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
}
