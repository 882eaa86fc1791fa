//! One data folder: its identity, how the last process left it, and whether it is usable now.
//!
//! ```text
//! <folder>/
//!   meta.properties, .lock   identity; lock of the running process (the quorum handles both for the first folder)
//!   .kafka_cleanshutdown     exists only after a clean shutdown: no recovery is needed
//!   boot-id                  boot id of the machine when the folder was last opened
//!   *-checkpoint             checkpoints of the logs in the folder
//!   <topic>-<partition>/     one log
//! ```

use crate::Error;
use crate::sync::FolderSyncs;
use bytes::Bytes;
use millstream_runtime::{Disk, DiskFile, Runtime, is_file_shortage, lock_folder};
use millstream_storage::{Probe, Recovery, probe_folder};
use millstream_types::{DirectoryId, FolderIdentity};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use uuid::Builder;

const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
const BOOT_ID: &str = "boot-id";
/// Minimum time between two log messages about a disk that rejects writes.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Duration of a test write after which the disk counts as hanging. It is below the default of
/// `replica.lag.time.max.ms`.
const PROBE_LIMIT: Duration = Duration::from_secs(20);

pub(crate) struct Folder {
    pub(crate) path: PathBuf,
    /// Index among the node's data folders. Folder 0 holds the metadata.
    pub(crate) index: usize,
    /// Serializes writes of the cleaner checkpoint.
    pub(crate) cleaner_checkpointing: tokio::sync::Mutex<()>,
    /// Serializes writes of the other checkpoint files.
    pub(crate) checkpointing: tokio::sync::Mutex<()>,
    /// Notified when the high watermark of a partition with several replicas has moved.
    pub(crate) high_watermark_moved: tokio::sync::Notify,
    pub(crate) syncs: FolderSyncs,
    /// Number of logs that could not be written at the last check.
    pub(crate) offline: AtomicUsize,
    /// Set after a failed write. The next check tests whether the folder takes writes.
    pub(crate) is_suspect: AtomicBool,
    /// Set from a check that finds the disk full until it has room again.
    is_full: AtomicBool,
    /// Size of the largest rejected write since the disk last accepted writes.
    refused_bytes: AtomicU64,
    disk: Arc<dyn Disk>,
    state: Mutex<State>,
}

struct State {
    id: Option<DirectoryId>,
    recovery: Recovery,
    /// Reason why the folder is offline. `None` while it is online.
    failure: Option<String>,
    /// Reason why the disk rejects writes. `None` while it accepts them.
    refusal: Option<String>,
    /// Time of the last log message about rejected writes, by the clock's `elapsed`.
    refusal_logged: Option<Duration>,
    /// Start of the running test write, by the clock's `elapsed`.
    probing_since: Option<Duration>,
    lock: Option<Arc<dyn DiskFile>>,
}

impl Folder {
    pub(crate) fn new(runtime: &Runtime, path: &Path, index: usize) -> Self {
        let state = State {
            id: None,
            recovery: Recovery::POWER_LOST,
            failure: Some("it is not open".into()),
            refusal: None,
            refusal_logged: None,
            probing_since: None,
            lock: None,
        };
        Self {
            path: path.to_owned(),
            index,
            cleaner_checkpointing: tokio::sync::Mutex::new(()),
            checkpointing: tokio::sync::Mutex::new(()),
            high_watermark_moved: tokio::sync::Notify::new(),
            syncs: FolderSyncs::new(),
            offline: AtomicUsize::new(0),
            is_suspect: AtomicBool::new(false),
            is_full: AtomicBool::new(false),
            refused_bytes: AtomicU64::new(0),
            disk: runtime.disk.clone(),
            state: Mutex::new(state),
        }
    }

    /// Opens the first data folder and creates it if it is missing. The quorum has already checked
    /// its identity and locked it.
    pub(crate) async fn open_first(&self, boot: Option<&str>) -> Result<(), Error> {
        self.disk
            .create_dir_durable(&self.path)
            .await
            .map_err(|error| Error::io(&self.path, error))?;
        self.note_opened(boot).await
    }

    /// Opens another data folder: locks it, checks that it belongs to `owner`, and reads how the
    /// last process left it. Initializes a missing or empty folder. If the folder should hold
    /// replicas (`are_present`), its disk is missing, and the call fails instead.
    pub(crate) async fn open(
        &self,
        runtime: &Runtime,
        (owner, boot): (&FolderIdentity, Option<&str>),
        are_present: bool,
    ) -> Result<(), Error> {
        let meta = self.path.join(FolderIdentity::FILE);
        let failed = |error| Error::io(&meta, error);
        let is_new = !self.disk.exists(&meta).await.map_err(failed)?;
        if is_new && are_present {
            return Err(Error::FolderEmpty {
                path: self.path.clone(),
            });
        }
        self.disk
            .create_dir_durable(&self.path)
            .await
            .map_err(|error| Error::io(&self.path, error))?;
        self.unlock();
        let locked = lock_folder(&*self.disk, &self.path)
            .await
            .map_err(|error| Error::io(&self.path, error))?;
        let lock = locked.ok_or_else(|| Error::FolderInUse {
            path: self.path.clone(),
        })?;
        let found = if is_new {
            let directory = DirectoryId(
                Builder::from_random_bytes(runtime.random.next_u128().to_be_bytes()).into_uuid(),
            );
            let own = FolderIdentity {
                directory,
                ..*owner
            };
            self.disk
                .write_atomic(&meta, Bytes::from(own.text()))
                .await
                .map_err(failed)?;
            own
        } else {
            self.read_identity().await?
        };
        check(&self.path, &found, owner)?;
        if let Some(expected) = self
            .id()
            .filter(|expected| are_present && *expected != found.directory)
        {
            return Err(Error::FolderReplaced {
                path: self.path.clone(),
                expected,
                found: found.directory,
            });
        }
        {
            let mut state = self.state.lock();
            state.id = Some(found.directory);
            state.lock = Some(lock);
        }
        self.note_opened(boot).await
    }

    async fn read_identity(&self) -> Result<FolderIdentity, Error> {
        let meta = self.path.join(FolderIdentity::FILE);
        let content = self
            .disk
            .read(&meta)
            .await
            .map_err(|error| Error::io(&meta, error))?;
        FolderIdentity::parse(&content).map_err(|error| Error::FolderIdentity {
            path: meta,
            source: error,
        })
    }

    async fn note_opened(&self, boot: Option<&str>) -> Result<(), Error> {
        let clean = self.path.join(CLEAN_SHUTDOWN);
        let clean = self
            .disk
            .exists(&clean)
            .await
            .map_err(|error| Error::io(&clean, error))?;
        let last_boot = read_small(&*self.disk, &self.path.join(BOOT_ID)).await?;
        let same_boot = boot.is_some() && last_boot.as_deref() == boot;
        if let Some(boot) = boot.filter(|_| !same_boot) {
            write_small(&*self.disk, &self.path.join(BOOT_ID), boot.to_owned()).await?;
        }
        let mut state = self.state.lock();
        state.recovery = Recovery { clean, same_boot };
        state.failure = None;
        Ok(())
    }

    /// Checks that the path still leads to the folder that was opened. After a deletion or an
    /// unmount, writes would be lost.
    pub(crate) async fn check_present(&self) -> Result<(), String> {
        let Some(expected) = self.id() else {
            return match self.disk.exists(&self.path).await {
                Ok(true) => Ok(()),
                Ok(false) => Err("it is not there any more".into()),
                Err(error) => Err(error.to_string()),
            };
        };
        match self.read_identity().await {
            Ok(found) if found.directory == expected => Ok(()),
            Ok(found) => Err(Error::FolderReplaced {
                path: self.path.clone(),
                expected,
                found: found.directory,
            }
            .to_string()),
            // The next check reads it again.
            Err(Error::Io { source, .. }) if is_file_shortage(&source) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Directory id (KIP-858), or `None` if the folder was never read. The quorum knows the id of
    /// the first folder.
    pub(crate) fn id(&self) -> Option<DirectoryId> {
        self.state.lock().id
    }

    /// Sets the directory id of a folder that cannot be read.
    pub(crate) fn set_id(&self, id: DirectoryId) {
        self.state.lock().id.get_or_insert(id);
    }

    /// Recovery that the logs need: whether the last shutdown was clean, and whether its writes are
    /// still in the page cache.
    pub(crate) fn recovery(&self) -> Recovery {
        self.state.lock().recovery
    }

    /// Reason why the folder is offline.
    pub(crate) fn failure(&self) -> Option<String> {
        self.state.lock().failure.clone()
    }

    pub(crate) fn is_online(&self) -> bool {
        self.state.lock().failure.is_none()
    }

    /// Marks the folder as offline. Returns whether the state or the reason has changed.
    pub(crate) fn fail(&self, cause: String) -> bool {
        let mut state = self.state.lock();
        let is_new = state.failure.as_ref() != Some(&cause);
        state.failure = Some(cause);
        is_new
    }

    /// Reason why the disk rejects writes. `None` while it accepts them.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.state.lock().refusal.clone()
    }

    /// Makes a test write.
    pub(crate) async fn probe(&self, probe: Probe, now: Duration) -> std::io::Result<()> {
        self.state.lock().probing_since = Some(now);
        let probed = probe_folder(&*self.disk, &self.path, probe).await;
        self.state.lock().probing_since = None;
        probed
    }

    /// Describes a test write that hangs.
    pub(crate) fn stall(&self, now: Duration) -> Option<String> {
        let time = now.saturating_sub(self.state.lock().probing_since?);
        (time > PROBE_LIMIT).then(|| format!("a write has been hanging for {} s", time.as_secs()))
    }

    /// Returns whether the folder is offline or its disk hangs.
    pub(crate) fn is_broken(&self, now: Duration) -> bool {
        !self.is_online() || self.stall(now).is_some()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Acquire)
    }

    pub(crate) fn note_full(&self) {
        self.is_full.store(true, Ordering::Release);
    }

    /// Records a rejected write. Returns whether to log it: the first time, and then once a minute.
    pub(crate) fn note_refusal(&self, cause: String, now: Duration) -> bool {
        self.is_suspect.store(true, Ordering::Release);
        let mut state = self.state.lock();
        state.refusal = Some(cause);
        let is_due = state
            .refusal_logged
            .is_none_or(|logged| now.saturating_sub(logged) >= REFUSAL_LOG_INTERVAL);
        if is_due {
            state.refusal_logged = Some(now);
        }
        is_due
    }

    /// Records the size of a rejected write.
    pub(crate) fn note_refused_bytes(&self, bytes: usize) {
        self.refused_bytes.fetch_max(bytes as u64, Ordering::AcqRel);
    }

    /// Returns why the disk still has no room for the largest rejected write, although it accepts
    /// smaller ones. After any rejected write, it must also have `margin` free bytes.
    pub(crate) async fn lacks_room(&self, margin: u64) -> Option<String> {
        self.refusal()?;
        let bytes = self.refused_bytes.load(Ordering::Acquire);
        let (free, _) = self.disk.space(&self.path).await.ok()?;
        if free < margin {
            return Some(format!(
                "the disk is nearly full: {free} bytes are free; {} MiB are needed",
                margin >> 20
            ));
        }
        (free < bytes).then(|| {
            format!("the disk is nearly full: a batch of {bytes} bytes was rejected, {free} bytes are free; make room")
        })
    }

    /// Records that the disk accepts writes. Returns whether it rejected them before.
    pub(crate) fn end_refusal(&self) -> bool {
        self.refused_bytes.store(0, Ordering::Release);
        self.is_full.store(false, Ordering::Release);
        self.state.lock().refusal.take().is_some()
    }

    /// Releases the lock of the folder.
    pub(crate) fn unlock(&self) {
        self.state.lock().lock = None;
    }

    /// Removes the marker of a clean shutdown before the first write. From here on, every exit
    /// counts as a crash until [`Folder::mark_clean`].
    pub(crate) async fn clear_clean(&self) -> Result<(), Error> {
        let marker = self.path.join(CLEAN_SHUTDOWN);
        let failed = |error| Error::io(&marker, error);
        if self.disk.exists(&marker).await.map_err(failed)? {
            self.disk.remove_file(&marker).await.map_err(failed)?;
            self.disk.sync_dir(&self.path).await.map_err(failed)?;
        }
        Ok(())
    }

    /// Writes the marker of a clean shutdown. All logs must be synced, and nothing may be written
    /// afterwards.
    pub(crate) async fn mark_clean(&self) -> Result<(), Error> {
        // Kafka stores the broker epoch of the shutdown here, or -1 if it is unknown.
        let content = r#"{"version":0,"brokerEpoch":-1}"#;
        write_small(
            &*self.disk,
            &self.path.join(CLEAN_SHUTDOWN),
            content.to_owned(),
        )
        .await
    }
}

fn check(path: &Path, found: &FolderIdentity, owner: &FolderIdentity) -> Result<(), Error> {
    let wrong = |what: &'static str, stored: String, given: String| {
        Err(Error::WrongFolder {
            path: path.to_owned(),
            what,
            stored,
            given,
        })
    };
    if found.cluster_id != owner.cluster_id {
        return wrong(
            "cluster",
            found.cluster_id.to_string(),
            owner.cluster_id.to_string(),
        );
    }
    if found.node_id != owner.node_id {
        return wrong("node", found.node_id.to_string(), owner.node_id.to_string());
    }
    Ok(())
}

async fn read_small(disk: &dyn Disk, path: &Path) -> Result<Option<String>, Error> {
    if !disk
        .exists(path)
        .await
        .map_err(|error| Error::io(path, error))?
    {
        return Ok(None);
    }
    let content = disk
        .read(path)
        .await
        .map_err(|error| Error::io(path, error))?;
    Ok(Some(String::from_utf8_lossy(&content).into_owned()))
}

async fn write_small(disk: &dyn Disk, path: &Path, content: String) -> Result<(), Error> {
    disk.write_atomic(path, Bytes::from(content))
        .await
        .map_err(|error| Error::io(path, error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_runtime::SimDisk;

    async fn open(runtime: &Runtime, boot: Option<&str>) -> Folder {
        let folder = Folder::new(runtime, Path::new("data"), 0);
        folder.open_first(boot).await.unwrap();
        folder
    }

    #[tokio::test]
    async fn the_kind_of_the_last_shutdown_is_detected() {
        let runtime = Runtime::simulated(1, Arc::new(SimDisk::new()));
        let first = open(&runtime, Some("boot-1")).await;
        assert_eq!(
            first.recovery(),
            Recovery::POWER_LOST,
            "nothing is known of a new folder"
        );
        first.mark_clean().await.unwrap();
        let second = open(&runtime, Some("boot-1")).await;
        assert_eq!(second.recovery(), Recovery::CLEAN);
        second.clear_clean().await.unwrap();
        assert_eq!(
            open(&runtime, Some("boot-1")).await.recovery(),
            Recovery::KILLED
        );
        assert_eq!(
            open(&runtime, Some("boot-2")).await.recovery(),
            Recovery::POWER_LOST
        );
    }

    #[tokio::test]
    async fn without_a_boot_id_the_worst_is_assumed() {
        let runtime = Runtime::simulated(1, Arc::new(SimDisk::new()));
        open(&runtime, Some("boot-1")).await;
        assert_eq!(open(&runtime, None).await.recovery(), Recovery::POWER_LOST);
    }
}
