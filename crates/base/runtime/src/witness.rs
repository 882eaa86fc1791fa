//! Counter of the writes to a data folder, kept both in the folder and in the machine's memory.
//!
//! A restored disk snapshot looks like the real disk, but it has an older counter than the memory. The comparison is possible
//! until the machine reboots. Neither file is synced, because the page cache lasts just as long.
//!
//! An equal counter confirms the folder only on the same mount. After an unmount, the disk may be a snapshot that has the counter
//! but lacks other unsynced pages, or it may have served on another machine. A folder without a mount id is never confirmed.
//!
//! A single node does not count its writes. Its store has the counter 0, which shows only that the folder was in use on this mount.
//!
//! ```text
//! <data folder>/millstream.witness   counter u64
//! <store>/<name>                     counter u64 | mount id u64 | boot id
//! ```

use crate::{Disk, DiskFile, OpenMode, Runtime};
use bytes::{BufMut, Bytes, BytesMut};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::Mutex;

const FILE: &str = "millstream.witness";
const NO_MOUNT_ID: u64 = u64::MAX;

/// Folder for witnesses. It must be in memory (tmpfs), so that no disk snapshot contains it.
#[derive(Clone)]
pub struct WitnessStore {
    pub disk: Arc<dyn Disk>,
    pub folder: PathBuf,
    /// Boot id of the machine. Counters of other boots are ignored.
    pub boot_id: String,
}

/// State of a data folder according to its witness.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FolderState {
    /// The folder has every write of the last process.
    Current,
    /// The folder lacks writes that the machine has seen.
    Restored,
    /// The machine has no counter of the folder's last process, or the disk may have been mounted again.
    Unknown,
}

impl FolderState {
    const fn of(on_disk: Count, in_memory: Option<Count>) -> Self {
        match in_memory {
            Some(seen) if on_disk.writes < seen.writes => Self::Restored,
            _ if on_disk.mount_id == NO_MOUNT_ID || on_disk.writes == 0 => Self::Unknown,
            // A process can die between its two writes.
            Some(seen) if on_disk.writes - seen.writes <= 1 && on_disk.mount_id == seen.mount_id => Self::Current,
            _ => Self::Unknown,
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Count {
    writes: u64,
    /// [`Disk::mount_id`] of the folder, or [`NO_MOUNT_ID`].
    mount_id: u64,
}

impl Count {
    /// Parses a file of the store. Returns `None` for another boot.
    fn parse(content: &[u8], boot_id: &str) -> Option<Self> {
        let (writes, rest) = content.split_first_chunk()?;
        let (mount_id, rest) = rest.split_first_chunk()?;
        let count = Self { writes: u64::from_be_bytes(*writes), mount_id: u64::from_be_bytes(*mount_id) };
        (rest == boot_id.as_bytes()).then_some(count)
    }

    fn encode(self, boot_id: &str) -> Bytes {
        let mut content = BytesMut::with_capacity(16 + boot_id.len());
        content.put_u64(self.writes);
        content.put_u64(self.mount_id);
        content.put_slice(boot_id.as_bytes());
        content.freeze()
    }
}

/// Witness of one data folder.
pub struct Witness {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    store: WitnessStore,
    stored_path: PathBuf,
    state: FolderState,
    is_forgotten: bool,
    /// Set if no write to the folder was ever counted.
    is_uncounted: bool,
    is_started: AtomicBool,
    /// Number of calls of [`Witness::advance`].
    calls: AtomicU64,
    counter: Mutex<Counter>,
}

struct Counter {
    count: Count,
    /// Number of the last call that `count` covers.
    covered: u64,
    /// File in the data folder, and file in the store.
    files: Option<[Arc<dyn DiskFile>; 2]>,
    has_failed: bool,
}

impl Witness {
    /// Compares the counter of `folder` with the one that the store has under `name`. The witness of a current folder is started.
    pub async fn open(runtime: &Runtime, store: &WitnessStore, folder: &Path, name: &str) -> Self {
        let (path, stored_path) = (folder.join(FILE), store.folder.join(name));
        let content = runtime.disk.read(&path).await.unwrap_or_default();
        let mut count = Count {
            writes: content.first_chunk().map_or(0, |writes| u64::from_be_bytes(*writes)),
            mount_id: runtime.disk.mount_id(folder).await.unwrap_or(NO_MOUNT_ID),
        };
        let in_memory = Count::parse(&store.disk.read(&stored_path).await.unwrap_or_default(), &store.boot_id);
        let state = FolderState::of(count, in_memory);
        let is_forgotten =
            in_memory.is_none_or(|seen| count.writes.abs_diff(seen.writes) > 1 || count.mount_id != seen.mount_id);
        if state != FolderState::Current {
            // A new series starts at the time in microseconds, so that no other copy of the folder has one of its values.
            let now = u64::try_from(runtime.clock.now().0).unwrap_or(0).saturating_mul(1_000);
            count.writes = now.max(count.writes.max(in_memory.map_or(0, |seen| seen.writes)).saturating_add(2));
        }
        Self {
            disk: runtime.disk.clone(),
            path,
            store: store.clone(),
            stored_path,
            state,
            is_forgotten,
            is_uncounted: content.is_empty() && in_memory.is_none_or(|seen| seen.writes == 0),
            is_started: AtomicBool::new(state == FolderState::Current),
            calls: AtomicU64::new(0),
            counter: Mutex::new(Counter { count, covered: 0, files: None, has_failed: false }),
        }
    }

    /// State of the folder when the witness was opened.
    #[must_use]
    pub const fn state(&self) -> FolderState {
        self.state
    }

    /// Returns whether the memory had no record of the folder's last process: after a reboot, in a new container, on another machine,
    /// or on another mount.
    #[must_use]
    pub const fn is_forgotten(&self) -> bool {
        self.is_forgotten
    }

    /// Records in the memory that a folder without a counter is in use, so that it is not forgotten at the next start. This does not
    /// confirm the folder, and its writes are not counted.
    ///
    /// # Errors
    /// The store can't be written.
    pub async fn remember(&self) -> io::Result<()> {
        if !self.is_uncounted {
            return Ok(());
        }
        let content = Count { writes: 0, ..self.counter.lock().await.count }.encode(&self.store.boot_id);
        self.store.disk.open(&self.stored_path, OpenMode::Append).await?.append_at(0, &[content]).await
    }

    /// Declares the folder current, and counts its writes from here on.
    pub async fn start(&self) {
        self.is_started.store(true, Ordering::Release);
        self.advance().await;
    }

    /// Counts a finished write to the folder. Call it before the write is acknowledged. Concurrent calls share one step of the
    /// counter, which costs two system calls. After a disk error the folder's state is unknown until a later call succeeds.
    pub async fn advance(&self) {
        if !self.is_started.load(Ordering::Acquire) {
            return;
        }
        let call = self.calls.fetch_add(1, Ordering::AcqRel) + 1;
        let mut counter = self.counter.lock().await;
        if counter.covered >= call {
            return;
        }
        let covered = self.calls.load(Ordering::Acquire);
        let written = self.write(&mut counter).await;
        if let Err(error) = &written {
            counter.files = None;
            // An outdated counter in the store would confirm an old snapshot. The file may not exist.
            let _ = self.store.disk.remove_file(&self.stored_path).await;
            if !counter.has_failed {
                let (path, stored) = (self.path.display(), self.stored_path.display());
                tracing::warn!(%error, "could not write {path} or {stored}; the next start may have to wait for all voters");
            }
        }
        (counter.covered, counter.has_failed) = (covered, written.is_err());
    }

    async fn write(&self, counter: &mut Counter) -> io::Result<()> {
        counter.count.writes = counter.count.writes.wrapping_add(1);
        let content = counter.count.encode(&self.store.boot_id);
        let [on_disk, in_memory] = match &mut counter.files {
            Some(files) => files,
            none => none.insert([
                self.disk.open(&self.path, OpenMode::Append).await?,
                self.store.disk.open(&self.stored_path, OpenMode::Append).await?,
            ]),
        };
        on_disk.append_at(0, &[content.slice(..8)]).await?;
        in_memory.append_at(0, &[content]).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Fault, SimDisk};

    async fn new_disk() -> Arc<SimDisk> {
        let disk = Arc::new(SimDisk::new());
        disk.create_dir_durable(Path::new("/folder")).await.unwrap();
        disk
    }

    async fn open(disk: &Arc<SimDisk>, memory: &Arc<SimDisk>, boot_id: &str) -> Witness {
        let store = WitnessStore { disk: memory.clone(), folder: "/folder".into(), boot_id: boot_id.to_owned() };
        Witness::open(&Runtime::simulated(1, disk.clone()), &store, Path::new("/folder"), "node").await
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_is_restored_from_the_next_write_until_a_reboot() {
        let (disk, memory) = (new_disk().await, new_disk().await);
        let witness = open(&disk, &memory, "first").await;
        witness.advance().await;
        assert_eq!(open(&disk, &memory, "first").await.state(), FolderState::Unknown, "it was not started");
        witness.start().await;
        let snapshot = Arc::new(disk.after_power_cut(|len| len));
        assert_eq!(open(&snapshot, &memory, "first").await.state(), FolderState::Current);
        // A witness that finds a current folder continues by itself.
        open(&disk, &memory, "first").await.advance().await;
        assert_eq!(open(&snapshot, &memory, "first").await.state(), FolderState::Restored);
        assert_eq!(open(&disk, &memory, "first").await.state(), FolderState::Current);
        assert_eq!(open(&disk, &memory, "later").await.state(), FolderState::Unknown);
    }

    #[tokio::test(start_paused = true)]
    async fn a_folder_that_has_run_on_another_machine_is_unknown() {
        let (disk, memory) = (new_disk().await, new_disk().await);
        open(&disk, &memory, "first").await.start().await;
        open(&disk, &new_disk().await, "other").await.start().await;
        let witness = open(&disk, &memory, "first").await;
        assert_eq!((witness.state(), witness.is_forgotten()), (FolderState::Unknown, true));
    }

    #[tokio::test(start_paused = true)]
    async fn a_remembered_folder_is_neither_current_nor_forgotten() {
        let (disk, memory) = (new_disk().await, new_disk().await);
        open(&disk, &memory, "first").await.remember().await.unwrap();
        assert!(open(&disk, &new_disk().await, "first").await.is_forgotten());
        assert!(open(&Arc::new(disk.copied()), &memory, "first").await.is_forgotten(), "it is another mount");
        let witness = open(&disk, &memory, "first").await;
        assert_eq!((witness.state(), witness.is_forgotten()), (FolderState::Unknown, false));
        let snapshot = Arc::new(disk.after_power_cut(|len| len));
        witness.start().await;
        open(&snapshot, &memory, "first").await.remember().await.unwrap();
        assert_eq!(open(&snapshot, &memory, "first").await.state(), FolderState::Restored);
    }

    #[tokio::test(start_paused = true)]
    async fn another_mount_is_never_current() {
        let (disk, memory) = (new_disk().await, new_disk().await);
        let witness = open(&disk, &memory, "first").await;
        witness.start().await;
        let mounted = Arc::new(disk.copied());
        assert_eq!(open(&mounted, &memory, "first").await.state(), FolderState::Unknown);
        witness.advance().await;
        assert_eq!(open(&mounted, &memory, "first").await.state(), FolderState::Restored);
    }

    #[test]
    fn a_folder_without_a_mount_id_is_never_current() {
        let count = |writes| Count { writes, mount_id: NO_MOUNT_ID };
        assert_eq!(FolderState::of(count(7), Some(count(7))), FolderState::Unknown);
        assert_eq!(FolderState::of(count(6), Some(count(7))), FolderState::Restored);
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_that_was_not_counted_confirms_no_snapshot() {
        let (disk, memory) = (new_disk().await, new_disk().await);
        let witness = open(&disk, &memory, "first").await;
        witness.start().await;
        let snapshot = Arc::new(disk.after_power_cut(|len| len));
        disk.set_fault(Some(Fault::Full));
        witness.advance().await;
        assert_eq!(open(&snapshot, &memory, "first").await.state(), FolderState::Unknown);
        disk.set_fault(None);
        witness.advance().await;
        assert_eq!(open(&disk, &memory, "first").await.state(), FolderState::Current);
    }
}
