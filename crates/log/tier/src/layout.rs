//! Object names. Stored: never rename them.

use millstream_types::{Offset, TopicId, TopicPartition};
use object_store::path::Path;
use std::collections::BTreeSet;
use uuid::Uuid;

/// Type of an object with a [`Name`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Log,
    Meta,
    Page,
    /// Root of a copy for a checkpoint.
    Copy,
    /// The other objects of a flat segment that are still read.
    Chunks,
    TxnIndex,
    Snapshot,
}

impl Kind {
    const fn extension(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Meta => "meta",
            Self::Page => "page",
            Self::Copy => "json",
            Self::Chunks => "chunks",
            Self::TxnIndex => "txnindex",
            Self::Snapshot => "snapshot",
        }
    }
}

/// The name `<end>-<base>-<id>` of a segment, page or copy. The end comes first, so that a listing
/// begins with the objects that expire first. The base leads to the entry in the tree.
///
/// A flat segment is named `<base>-<id>`, so its `end` here is its base. A flat copy is named
/// `<end>-<id>`, so its `base` here is 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub base: Offset,
    pub end: Offset,
    pub id: Uuid,
}

impl Name {
    pub fn of(object: &Path) -> Option<Self> {
        let mut parts = object.filename()?.split(['-', '.']);
        let end = Offset(parts.next()?.parse().ok()?);
        let base = match (is_flat(object), is_copy(object)) {
            (true, true) => Offset::ZERO,
            (true, false) => end,
            (false, _) => Offset(parts.next()?.parse().ok()?),
        };
        let id = parts.next()?.parse().ok()?;
        Some(Self { base, end, id })
    }

    pub fn all<'a>(objects: impl IntoIterator<Item = &'a Path>) -> BTreeSet<Self> {
        objects.into_iter().filter_map(Self::of).collect()
    }

    /// Text that sorts after all names with an end up to `end`, and before all others.
    pub fn after(end: Offset) -> String {
        format!("{:020}", end.0.saturating_add(1))
    }

    /// Name of an object, relative to the partition.
    pub fn object(&self, folder: &str, kind: Kind) -> String {
        let id = self.id.simple();
        let extension = kind.extension();
        if self.base == self.end && kind != Kind::Copy {
            return format!("{folder}/{:020}-{id}.{extension}", self.base.0);
        }
        format!(
            "{folder}/{:020}-{}-{id}.{extension}",
            self.end.0, self.base.0
        )
    }
}

/// Start of the top-level names that are not topics. No topic name has `=`.
pub const RESERVED: &str = "millstream=";
/// Folder of a partition's copies for checkpoints.
pub const BACKUP: &str = "backup";
/// Folder of a partition's segments and pages.
pub const SEGMENTS: &str = "segments";

/// Prefix of the objects that describe the whole cluster.
pub fn cluster_prefix(prefix: &Path) -> Path {
    prefix.clone().join(format!("{RESERVED}cluster"))
}

/// Folder of a topic's Iceberg table.
pub fn table(prefix: &Path, name: &str, id: TopicId) -> Path {
    tables(prefix, name).join(id.to_string())
}

/// Prefix of the tables of all topics with that name.
pub fn tables(prefix: &Path, name: &str) -> Path {
    prefix.clone().join(millstream_store::TABLES).join(name)
}

/// Folder of the checkpoints.
pub fn checkpoints(prefix: &Path) -> Path {
    cluster_prefix(prefix).join("checkpoints")
}

/// Returns whether an object in the backup's folder is the root of a copy.
pub fn is_copy(object: &Path) -> bool {
    object.extension() == Some(Kind::Copy.extension())
}

/// Returns whether an object has the name of a flat segment or copy.
pub fn is_flat(object: &Path) -> bool {
    let stem = object.filename().and_then(|name| name.split('.').next());
    stem.is_some_and(|stem| stem.split('-').count() == 2)
}

/// Prefix of all topics with that name.
pub fn name_prefix(prefix: &Path, name: &str) -> Path {
    prefix.clone().join(name)
}

/// Prefix of a topic.
pub fn topic_prefix(prefix: &Path, name: &str, id: TopicId) -> Path {
    name_prefix(prefix, name).join(id.to_string())
}

/// Folder of a topic's own manifests.
pub fn topic_manifests(prefix: &Path, name: &str, id: TopicId) -> Path {
    topic_prefix(prefix, name, id).join("topic")
}

/// Prefix of a partition.
pub fn partition_prefix(prefix: &Path, name: &str, partition: TopicPartition) -> Path {
    topic_prefix(prefix, name, partition.topic).join(partition.partition.to_string())
}

/// Folder of a partition's manifests.
pub fn manifests(prefix: &Path, name: &str, partition: TopicPartition) -> Path {
    partition_prefix(prefix, name, partition).join("manifest")
}

/// Name of manifest `number` in `folder`.
pub fn numbered(folder: &Path, number: u64) -> Path {
    folder.clone().join(format!("{number:020}.json"))
}

/// Number in a manifest's name, or `None` for other objects.
pub fn number_of(object: &Path) -> Option<u64> {
    let digits = object.filename()?.strip_suffix(".json")?;
    (digits.len() == 20).then(|| digits.parse().ok()).flatten()
}

/// Full name of an object that a manifest names relative to its partition.
pub fn within(partition: &Path, name: &str) -> Path {
    name.split('/')
        .fold(partition.clone(), |path, part| path.join(part))
}

/// Topic id in a folder name below the topic's name.
pub fn topic_id_of(folder: &Path) -> Option<TopicId> {
    folder.parts().next_back()?.as_ref().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::PartitionIndex;

    #[test]
    fn flat_names_do_not_promise_an_end_or_a_log_start() {
        let stem = "00000000000000000007-00000000000000000000000000000002";
        let name = |object: String| Name::of(&Path::from(object)).unwrap();
        let segment = name(format!("segments/{stem}.timeindex"));
        assert_eq!(segment.base..segment.end, Offset(7)..Offset(7));
        let chunks = segment.object(SEGMENTS, Kind::Chunks);
        assert_eq!(chunks, format!("segments/{stem}.chunks"));
        assert_eq!(name(format!("backup/{stem}.json")).base, Offset::ZERO);
    }

    #[test]
    fn object_names_match_the_documented_layout() {
        let id = TopicPartition::new(TopicId(Uuid::from_u128(1)), PartitionIndex(3));
        let manifest = numbered(&manifests(&Path::from("a/b"), "orders.v1", id), 42);
        assert_eq!(
            manifest.as_ref(),
            "a/b/orders.v1/AAAAAAAAAAAAAAAAAAAAAQ/3/manifest/00000000000000000042.json"
        );
        assert_eq!(number_of(&manifest), Some(42));
        assert_eq!(number_of(&Path::from("a/42.json")), None);
        let name = Name {
            base: Offset(5),
            end: Offset(7),
            id: Uuid::from_u128(2),
        };
        let object = name.object(SEGMENTS, Kind::Meta);
        assert_eq!(Name::of(&Path::from(object.as_str())), Some(name));
        assert_eq!(
            object,
            "segments/00000000000000000007-5-00000000000000000000000000000002.meta"
        );
        let partition = partition_prefix(&Path::default(), "t", id);
        assert_eq!(
            within(&partition, &object).as_ref(),
            format!("t/AAAAAAAAAAAAAAAAAAAAAQ/3/{object}")
        );
        assert_eq!(
            topic_id_of(&topic_prefix(&Path::default(), "t", id.topic)),
            Some(id.topic)
        );
    }
}
