//! Object names. Stored: never rename them.

use millstream_types::{Offset, TopicId, TopicPartition};
use object_store::path::Path;
use uuid::Uuid;

/// Type of a segment's object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Log,
    Index,
    TimeIndex,
    TxnIndex,
    Snapshot,
    Epochs,
    Chunks,
}

impl Kind {
    pub const fn text(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Index => "index",
            Self::TimeIndex => "timeindex",
            Self::TxnIndex => "txnindex",
            Self::Snapshot => "snapshot",
            Self::Epochs => "epochs",
            Self::Chunks => "chunks",
        }
    }
}

/// Start of the top-level names that are not topics. No topic name has `=`.
pub const RESERVED: &str = "millstream=";
/// Folder of a partition's copies for checkpoints.
pub const BACKUP: &str = "backup";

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

/// Name of an object of a copy, relative to the partition.
pub fn backup_object(offset: Offset, unique: Uuid, extension: &str) -> String {
    format!("{BACKUP}/{:020}-{}.{extension}", offset.0, unique.simple())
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

/// Folder of a partition's segments.
pub fn segments(prefix: &Path, name: &str, partition: TopicPartition) -> Path {
    partition_prefix(prefix, name, partition).join("segments")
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

/// Name of a segment's object, relative to the partition.
pub fn segment_object(base: Offset, unique: Uuid, kind: Kind) -> String {
    format!(
        "segments/{:020}-{}.{}",
        base.0,
        unique.simple(),
        kind.text()
    )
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
    fn object_names_match_the_documented_layout() {
        let id = TopicPartition::new(TopicId(Uuid::from_u128(1)), PartitionIndex(3));
        let manifest = numbered(&manifests(&Path::from("a/b"), "orders.v1", id), 42);
        assert_eq!(
            manifest.as_ref(),
            "a/b/orders.v1/AAAAAAAAAAAAAAAAAAAAAQ/3/manifest/00000000000000000042.json"
        );
        assert_eq!(number_of(&manifest), Some(42));
        assert_eq!(number_of(&Path::from("a/42.json")), None);
        let object = segment_object(Offset(7), Uuid::from_u128(2), Kind::TimeIndex);
        assert_eq!(
            object,
            "segments/00000000000000000007-00000000000000000000000000000002.timeindex"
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
