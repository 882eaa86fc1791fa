//! Kafka's checkpoint files: one offset for each partition of a data folder, as text.
//!
//! ```text
//! 0                     version (stored: never renumber)
//! 2                     how many lines follow
//! orders 0 1207         topic, partition, offset
//! orders 1 13
//! ```

use crate::Error;
use bytes::Bytes;
use millstream_runtime::Disk;
use millstream_types::Offset;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

/// Recovery points: offsets below which each log is synced to disk.
pub(crate) const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
pub(crate) const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
/// Log start offsets that `DeleteRecords` set.
pub(crate) const LOG_STARTS: &str = "log-start-offset-checkpoint";
/// Offsets up to which each log is compacted.
pub(crate) const CLEANED: &str = "cleaner-offset-checkpoint";

/// High watermarks by topic id, in the same format. They show which records existed if the folder
/// of a partition is missing. The key is the id because a topic of the same name may have been
/// created since.
pub(crate) const HIGH_WATERMARKS_BY_ID: &str = "millstream.high-watermarks";

/// Offsets by topic name (or id) and partition.
pub type Offsets = BTreeMap<(String, i32), Offset>;

/// Reads a checkpoint file. A missing file counts as empty.
pub(crate) async fn read(disk: &dyn Disk, path: &Path) -> Result<Offsets, Error> {
    if !disk
        .exists(path)
        .await
        .map_err(|error| Error::io(path, error))?
    {
        return Ok(Offsets::new());
    }
    let content = disk
        .read(path)
        .await
        .map_err(|error| Error::io(path, error))?;
    parse(&content).ok_or_else(|| Error::Checkpoint {
        path: path.to_owned(),
    })
}

/// Reads a checkpoint file that the node can do without. If it cannot be read, it counts as empty.
/// `consequence` is logged.
pub(crate) async fn read_if_usable(disk: &dyn Disk, path: &Path, consequence: &str) -> Offsets {
    read(disk, path).await.unwrap_or_else(|error| {
        tracing::warn!(%error, consequence, "a checkpoint file can't be read; the node goes on without it");
        Offsets::new()
    })
}

/// Replaces a checkpoint file atomically, unless it has these offsets. An idle node thus syncs nothing.
pub(crate) async fn write(disk: &dyn Disk, path: &Path, offsets: &Offsets) -> Result<(), Error> {
    let content = print(offsets);
    if disk.read(path).await.is_ok_and(|stored| stored == content) {
        return Ok(());
    }
    disk.write_atomic(path, content)
        .await
        .map_err(|error| Error::io(path, error))
}

/// Encodes the content of a checkpoint file.
#[must_use]
pub fn print(offsets: &Offsets) -> Bytes {
    let mut text = format!("0\n{}\n", offsets.len());
    for ((topic, partition), offset) in offsets {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{topic} {partition} {offset}");
    }
    text.into()
}

/// Decodes the content of a checkpoint file. Returns `None` if it is incomplete or malformed.
#[must_use]
pub fn parse(content: &[u8]) -> Option<Offsets> {
    let mut lines = std::str::from_utf8(content).ok()?.lines();
    if lines.next()? != "0" {
        return None;
    }
    let count: usize = lines.next()?.parse().ok()?;
    let mut offsets = Offsets::new();
    for line in lines {
        let mut words = line.split_whitespace();
        let topic = words.next()?;
        let partition = words.next()?.parse().ok()?;
        let offset = words.next()?.parse().ok()?;
        offsets.insert((topic.to_owned(), partition), Offset(offset));
    }
    (offsets.len() == count).then_some(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_runtime::SimDisk;

    #[test]
    fn the_text_is_kafkas() {
        let offsets = Offsets::from([
            (("a".into(), 0), Offset(7)),
            (("b.c".into(), 12), Offset(0)),
        ]);
        assert_eq!(&print(&offsets)[..], b"0\n2\na 0 7\nb.c 12 0\n");
        assert_eq!(parse(&print(&offsets)), Some(offsets));
    }

    #[test]
    fn a_truncated_file_is_refused() {
        for text in [
            "",
            "1\n0\n",
            "0\n",
            "0\n2\na 0 7\n",
            "0\n1\na 0\n",
            "0\n1\na x 7\n",
        ] {
            assert_eq!(parse(text.as_bytes()), None, "{text:?}");
        }
    }

    #[tokio::test]
    async fn a_missing_file_is_empty() {
        assert_eq!(
            read(&SimDisk::new(), Path::new("x")).await.unwrap(),
            Offsets::new()
        );
    }
}
