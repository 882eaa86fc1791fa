//! Durable Raft state next to the log: the vote, the purged index and the clean end of the log.
//!
//! Stored in a small file of two lines that is replaced atomically: JSON, and its CRC-32C in hex.
//! The JSON contains the birth time of the file itself, which reveals a copy. The file is new after
//! every start, stop and vote, so this also works if a restore overwrites files in place or skips
//! unchanged ones.
//!
//! Its `version` is the format of the whole data folder. Every release reads it before its first
//! write, so one that lacks the folder's feature level refuses the folder.

use crate::Error;
use crate::error::DiskContext;
use crate::log::frame::{FORMAT, crc32c};
use crate::raft_types::{LogId, Vote};
use bytes::Bytes;
use millstream_metadata::features::{LEVEL_OF_0_4, LEVEL_SUPPORTED};
use millstream_runtime::{Disk, OpenMode};
use millstream_types::TopicId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Mutex;
use uuid::Uuid;

/// File name in the quorum's folder.
pub(crate) const FILE: &str = "quorum-state";
/// Newest format of a data folder that this version reads.
pub(crate) const FORMAT_MAX: u32 = format_at(LEVEL_SUPPORTED);

/// Returns the format of a data folder at a feature level. Each level after that of 0.4 adds one.
pub(crate) const fn format_at(level: i16) -> u32 {
    if level > LEVEL_OF_0_4 {
        FORMAT + level.abs_diff(LEVEL_OF_0_4) as u32
    } else {
        FORMAT
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredState {
    version: u32,
    /// Last vote.
    pub vote: Option<Vote>,
    /// Last entry that was removed from the log. Everything up to it is in a snapshot.
    pub purged: Option<LogId>,
    /// End of the log at a clean shutdown. `None` while the log is open.
    pub clean_end: Option<CleanEnd>,
    /// Random id of the last process that was about to register with other nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registering: Option<Uuid>,
    /// Boot id of the machine at the last start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot: Option<String>,
    /// Set if the node ran alone on an old copy of its data folder, so that its logs diverge from
    /// the cluster's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub diverged: bool,
    /// Set if the cluster has continued without entries that this node has committed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forked: bool,
    /// Set from the first start after a power failure until the controller knows of it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost_writes: bool,
    /// Topics whose replicas on this node lose no records in a power failure.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub synced_topics: BTreeSet<TopicId>,
    /// [`Disk::birth`] of the file that this state was written to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    birth: Option<u64>,
    /// Set from the moment that the folder is found to be a copy until the node may start on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied: Option<CopyState>,
    /// Set after the node has started on a copy without becoming a new member.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_served_as_copy: bool,
}

/// State of a data folder that is a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CopyState {
    /// The copy may have the newest state of its node.
    Unconfirmed,
    /// Another node has shown that the copy is old.
    Outdated,
}

impl StoredState {
    /// Notes that the log is open. This also closes a folder from before 0.4 to all earlier releases,
    /// because those that have refused it would misread its converted specs.
    pub(crate) const fn note_open(&mut self) {
        self.clean_end = None;
        if self.version < FORMAT {
            self.version = FORMAT_MAX;
        }
    }

    /// Notes that another member remembers more of this node than its disk has.
    pub(crate) fn note_outdated(&mut self) {
        // A snapshot of a whole disk may have served any number of times without being noticed.
        self.has_served_as_copy |= self.copied.is_none();
        self.copied = Some(CopyState::Outdated);
    }

    fn content(&self) -> std::io::Result<Bytes> {
        let json = serde_json::to_string(self)?;
        Ok(Bytes::from(format!(
            "{json}\n{:08x}\n",
            crc32c(json.as_bytes())
        )))
    }
}

/// End of a cleanly closed log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CleanEnd {
    /// Number of the last log file.
    pub file: u64,
    /// Length of that file in bytes.
    pub len: u64,
}

/// The state file. Writes are serialized.
pub(crate) struct HardState {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    stored: Mutex<StoredState>,
}

impl HardState {
    /// Reads the file, or starts with an empty state if it does not exist.
    pub(crate) async fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<Self, Error> {
        let mut stored = read(&*disk, dir).await?;
        let path = dir.join(FILE);
        if stored.birth.is_some()
            && stored.birth != disk.birth(&path).await.disk_context("look at", &path)?
        {
            // Every later write stores this, because the new file will not look like a copy.
            stored.copied.get_or_insert(CopyState::Unconfirmed);
        }
        Ok(Self {
            disk,
            path,
            stored: Mutex::new(stored),
        })
    }

    pub(crate) async fn get(&self) -> StoredState {
        self.stored.lock().await.clone()
    }

    /// Changes the state and syncs it. After an error the state is unchanged.
    pub(crate) async fn update(
        &self,
        change: impl FnOnce(&mut StoredState),
    ) -> std::io::Result<()> {
        let mut stored = self.stored.lock().await;
        let mut next = stored.clone();
        change(&mut next);
        if next != *stored {
            self.write(&mut next).await?;
            *stored = next;
        }
        Ok(())
    }

    /// Raises the format of the folder to that of a feature level.
    pub(crate) async fn raise_format(&self, level: i16) -> std::io::Result<()> {
        self.update(|stored| stored.version = stored.version.max(format_at(level)))
            .await
    }

    /// Replaces the file by one that contains its own birth time.
    async fn write(&self, next: &mut StoredState) -> std::io::Result<()> {
        let disk = &*self.disk;
        let temporary = self.path.with_extension("tmp");
        if disk.exists(&temporary).await? {
            disk.remove_file(&temporary).await?;
        }
        let file = disk.open(&temporary, OpenMode::CreateNew).await?;
        next.birth = disk.birth(&temporary).await?;
        file.append(&[next.content()?]).await?;
        file.sync().await?;
        disk.rename(&temporary, &self.path).await?;
        if disk.birth(&self.path).await? != next.birth {
            // On this file system every start would look like one on a copy.
            next.birth = None;
            return disk.write_atomic(&self.path, next.content()?).await;
        }
        disk.sync_dir(self.path.parent().unwrap_or(Path::new(".")))
            .await
    }
}

/// Reads the file. Returns an empty state if it does not exist.
pub(crate) async fn read(disk: &dyn Disk, dir: &Path) -> Result<StoredState, Error> {
    let path = dir.join(FILE);
    if disk.exists(&path).await.disk_context("look for", &path)? {
        parse(&path, &disk.read(&path).await.disk_context("read", &path)?)
    } else {
        Ok(StoredState {
            version: FORMAT,
            vote: None,
            purged: None,
            clean_end: None,
            registering: None,
            boot: None,
            diverged: false,
            forked: false,
            lost_writes: false,
            synced_topics: BTreeSet::new(),
            birth: None,
            copied: None,
            has_served_as_copy: false,
        })
    }
}

fn parse(path: &Path, content: &[u8]) -> Result<StoredState, Error> {
    let corrupt = |reason: String| Error::Corrupt {
        path: path.to_owned(),
        position: 0,
        reason,
    };
    let text = std::str::from_utf8(content).map_err(|error| corrupt(error.to_string()))?;
    let mut lines = text.lines();
    let json = lines.next().unwrap_or_default();
    let crc = lines.next().unwrap_or_default();
    if u32::from_str_radix(crc, 16) != Ok(crc32c(json.as_bytes())) {
        return Err(corrupt("its checksum is wrong".into()));
    }
    let value: serde_json::Value =
        serde_json::from_str(json).map_err(|error| corrupt(error.to_string()))?;
    let version = value
        .get("version")
        .and_then(serde_json::Value::as_u64)
        .and_then(|version| u32::try_from(version).ok());
    match version {
        Some(found) if found > FORMAT_MAX => Err(Error::NewerFormat {
            path: path.to_owned(),
            found,
            supported: FORMAT_MAX,
        }),
        Some(1..) => serde_json::from_value(value).map_err(|error| corrupt(error.to_string())),
        Some(0) | None => Err(corrupt("it has no version".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_crc(json: &str) -> Vec<u8> {
        format!("{json}\n{:08x}\n", crc32c(json.as_bytes())).into_bytes()
    }

    #[test]
    fn a_newer_version_is_refused() {
        let error = parse(
            Path::new("quorum-state"),
            &with_crc(r#"{"version":99,"vote":null,"shape":1}"#),
        )
        .unwrap_err();
        assert!(
            matches!(
                error,
                Error::NewerFormat {
                    found: 99,
                    supported: FORMAT_MAX,
                    ..
                }
            ),
            "{error}"
        );
    }

    #[test]
    fn a_changed_byte_is_found() {
        let json = format!(r#"{{"version":{FORMAT},"vote":null,"purged":null,"clean_end":null}}"#);
        let mut content = with_crc(&json);
        assert!(parse(Path::new("f"), &content).is_ok());
        content[12] = b'0';
        assert!(matches!(
            parse(Path::new("f"), &content),
            Err(Error::Corrupt { .. })
        ));
    }
}
