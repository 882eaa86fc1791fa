//! Kafka's file and folder names.

use millstream_types::{Offset, PartitionIndex};
use std::path::{Path, PathBuf};

/// Type of a segment file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suffix {
    Log,
    Index,
    TimeIndex,
    TxnIndex,
    Snapshot,
}

impl Suffix {
    const ALL: [Self; 5] = [
        Self::Log,
        Self::Index,
        Self::TimeIndex,
        Self::TxnIndex,
        Self::Snapshot,
    ];

    const fn text(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Index => "index",
            Self::TimeIndex => "timeindex",
            Self::TxnIndex => "txnindex",
            Self::Snapshot => "snapshot",
        }
    }
}

const OFFSET_DIGITS: usize = 20;
/// Extension of compaction output until it is complete.
pub const CLEANED: &str = ".cleaned";
/// Extension of complete compaction output until it is in place.
pub const SWAP: &str = ".swap";

/// Returns the path of a file of the segment or snapshot at `base`.
pub fn file(folder: &Path, base: Offset, suffix: Suffix) -> PathBuf {
    folder.join(format!("{:020}.{}", base.0, suffix.text()))
}

/// Returns the path of a segment file with an additional extension.
pub fn file_ending(folder: &Path, base: Offset, suffix: Suffix, ending: &str) -> PathBuf {
    let mut path = file(folder, base, suffix).into_os_string();
    path.push(ending);
    path.into()
}

/// Parses the offset and type in a file name. Returns `None` for other files.
pub fn parse(name: &str) -> Option<(Offset, Suffix)> {
    let (digits, suffix) = name.split_once('.')?;
    if digits.len() != OFFSET_DIGITS || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let suffix = Suffix::ALL
        .into_iter()
        .find(|known| known.text() == suffix)?;
    Some((Offset(digits.parse().ok()?), suffix))
}

/// Returns whether the file is left over from an interrupted deletion or compaction, by Millstream
/// or Kafka.
pub fn is_leftover(name: &str) -> bool {
    [".tmp", ".deleted", CLEANED, SWAP]
        .iter()
        .any(|ending| name.ends_with(ending))
}

/// Returns the name of a partition's folder in a data directory.
#[must_use]
pub fn folder_name(topic: &str, partition: PartitionIndex) -> String {
    format!("{topic}-{partition}")
}

/// Parses the topic and partition in a folder name. Returns `None` for other folders, such as
/// deleted ones.
#[must_use]
pub fn parse_folder_name(name: &str) -> Option<(&str, PartitionIndex)> {
    let (topic, partition) = name.rsplit_once('-')?;
    let partition: i32 = partition.parse().ok()?;
    (!topic.is_empty() && partition >= 0 && name == folder_name(topic, PartitionIndex(partition)))
        .then_some((topic, PartitionIndex(partition)))
}

const DELETED: &str = "-delete";
const FUTURE: &str = "-future";
const NAME_BYTES_MAX: usize = 255;

/// Returns the name of a folder during its deletion: `<topic>-<partition>.<32 hex digits>-delete`.
/// Long topic names are cut.
pub fn deleted_folder_name(topic: &str, partition: PartitionIndex, unique: u128) -> String {
    let ending = format!("-{partition}.{unique:032x}{DELETED}");
    // Topic names are ASCII, so a cut at any byte is valid.
    let room = NAME_BYTES_MAX - ending.len();
    format!("{}{ending}", topic.get(..room).unwrap_or(topic))
}

pub fn is_deleted_folder(name: &str) -> bool {
    parse_deleted_folder_name(name).is_some()
}

/// Returns the name of the folder that a partition is copied to:
/// `<topic>-<partition>.<32 hex digits>-future`. The name is too long for a file system if the
/// topic name has the maximum length.
pub fn future_folder_name(topic: &str, partition: PartitionIndex, unique: u128) -> String {
    format!("{topic}-{partition}.{unique:032x}{FUTURE}")
}

/// Parses the topic, the partition and the hex digits in the name of a deleted folder.
#[must_use]
pub fn parse_deleted_folder_name(name: &str) -> Option<(&str, PartitionIndex, u128)> {
    parse_unique(name.strip_suffix(DELETED)?)
}

/// Parses the topic, the partition and the hex digits in the name of a folder that a partition is
/// copied to.
#[must_use]
pub fn parse_future_folder_name(name: &str) -> Option<(&str, PartitionIndex, u128)> {
    parse_unique(name.strip_suffix(FUTURE)?)
}

fn parse_unique(name: &str) -> Option<(&str, PartitionIndex, u128)> {
    let (partition, unique) = name.rsplit_once('.')?;
    let (topic, partition) = parse_folder_name(partition)?;
    let is_hex = unique.len() == 32 && unique.bytes().all(|digit| digit.is_ascii_hexdigit());
    Some((
        topic,
        partition,
        u128::from_str_radix(unique, 16).ok().filter(|_| is_hex)?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_kafkas() {
        let log = file(Path::new("t-0"), Offset(42), Suffix::Log);
        assert_eq!(log, Path::new("t-0/00000000000000000042.log"));
        assert_eq!(
            parse("00000000000000000042.timeindex"),
            Some((Offset(42), Suffix::TimeIndex))
        );
        assert_eq!(parse("42.log"), None);
        assert_eq!(parse("00000000000000000042.log.deleted"), None);
        assert_eq!(parse_folder_name("a-b-7"), Some(("a-b", PartitionIndex(7))));
        assert_eq!(parse_folder_name("a-b"), None);
        assert_eq!(parse_folder_name("a--1"), Some(("a-", PartitionIndex(1))));
        assert_eq!(parse_folder_name("a-01"), None);
    }

    #[test]
    fn a_deleted_folder_differs_from_a_topic_with_that_suffix() {
        let name = deleted_folder_name("orders", PartitionIndex(3), 0xabc);
        assert_eq!(name, "orders-3.00000000000000000000000000000abc-delete");
        assert!(is_deleted_folder(&name));
        assert!(!is_deleted_folder("orders-delete"));
        assert_eq!(parse_folder_name(&name), None);
        assert!(deleted_folder_name(&"x".repeat(249), PartitionIndex(1_000_000), 1).len() <= 255);
    }

    #[test]
    fn a_future_folder_is_recognized_by_its_name() {
        let name = future_folder_name("orders", PartitionIndex(3), 0xabc);
        assert_eq!(name, "orders-3.00000000000000000000000000000abc-future");
        assert_eq!(
            parse_future_folder_name(&name),
            Some(("orders", PartitionIndex(3), 0xabc))
        );
        assert_eq!(parse_deleted_folder_name(&name), None);
        for other in [
            "orders-future",
            "orders-3.abc-future",
            "orders.00000000000000000000000000000abc-future",
        ] {
            assert_eq!(parse_future_folder_name(other), None, "{other}");
        }
    }
}
