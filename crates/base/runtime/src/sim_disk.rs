//! In-memory disk that loses unsynced data at a simulated power failure and can inject errors.

mod content;
mod file;
mod tree;

use crate::disk::{Disk, DiskFile, EntryKind, OpenMode};
use async_trait::async_trait;
use file::{DiskProperties, SimFile};
use parking_lot::Mutex;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tree::{Node, Tree, not_found};

/// Error condition of a simulated disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The disk is full: appends fail with `StorageFull`.
    Full,
    /// The disk has this many free bytes: only larger appends fail with `StorageFull`.
    NearlyFull(u64),
    /// The disk is full until a file on it is truncated.
    FullUntilTruncated,
    /// Every write and sync fails.
    WriteError,
    /// The disk was removed, so its paths do not exist. Operations on open files still succeed, but
    /// their data is lost.
    Missing,
}

/// In-memory disk with the weakest durability that POSIX allows. A power failure loses unsynced
/// changes ([`SimDisk::after_power_cut`]):
///
/// - Bytes written to a file since its last sync: all of them, none, all after some position, or
///   some of the sectors in any order. One sector may be torn. A truncation may be undone as well.
/// - Names created, renamed and removed in a directory since its last sync: a later change never
///   survives without the earlier ones of the same directory. A synced file in an unsynced
///   directory can be lost, and so can a directory with its content.
#[derive(Default)]
pub struct SimDisk {
    tree: Mutex<Tree>,
    properties: Arc<DiskProperties>,
    /// Number of copies that led to this disk. It serves as the birth number of all files.
    copies: u64,
}

impl SimDisk {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty disk whose syncs let other tasks run first, so that a crash can happen
    /// during a sync.
    #[must_use]
    pub fn slow() -> Self {
        Self {
            properties: Arc::new(DiskProperties {
                slow: true,
                ..DiskProperties::default()
            }),
            ..Self::default()
        }
    }

    /// Returns the disk after a power failure at this moment. `draw(n)` must return a number in
    /// `0..=n`. Tasks that still use this disk do not affect the returned one.
    #[must_use]
    pub fn after_power_cut(&self, draw: impl FnMut(u64) -> u64) -> Self {
        let properties = Arc::new(DiskProperties {
            slow: self.properties.slow,
            ..DiskProperties::default()
        });
        Self {
            tree: Mutex::new(self.tree.lock().after_crash(&properties, draw)),
            properties,
            copies: self.copies,
        }
    }

    /// Returns a disk to which all files were copied, as by a backup program.
    #[must_use]
    pub fn copied(&self) -> Self {
        Self {
            copies: self.copies + 1,
            ..self.after_power_cut(|len| len)
        }
    }

    /// Simulates a power failure in place. Only files that are still open keep the previous state.
    pub fn crash(&self, draw: impl FnMut(u64) -> u64) {
        *self.properties.fault.lock() = None;
        self.properties.folder_faults.lock().clear();
        let mut tree = self.tree.lock();
        *tree = tree.after_crash(&self.properties, draw);
    }

    /// Sets or clears an error condition for all operations.
    pub fn set_fault(&self, fault: Option<Fault>) {
        *self.properties.fault.lock() = fault;
    }

    /// Sets or clears an error condition for one directory, as if it were a separate disk. A file
    /// belongs to the directory where it was created.
    pub fn set_fault_in(&self, folder: &Path, fault: Option<Fault>) {
        let mut faults = self.properties.folder_faults.lock();
        match fault {
            Some(fault) => drop(faults.insert(folder.to_owned(), fault)),
            None => drop(faults.remove(folder)),
        }
    }

    /// Makes the calls that open a file fail with `EMFILE` or `ENFILE`, if their number is in the
    /// range. The next one has the number 0.
    pub fn fail_opens(&self, numbers: Range<u64>) {
        *self.properties.failing_opens.lock() = numbers;
    }

    /// Returns whether a call has failed since [`SimDisk::fail_opens`], or the next one will.
    #[must_use]
    pub fn has_reached_failing_opens(&self) -> bool {
        self.properties.failing_opens.lock().start == 0
    }

    /// Returns the number of bytes that were appended to all files.
    #[must_use]
    pub fn appended_bytes(&self) -> u64 {
        self.properties.appended_bytes.load(Ordering::Relaxed)
    }

    /// Flips bits of a stored byte to simulate corruption. Returns false if the file has no such
    /// byte.
    pub fn flip(&self, path: &Path, position: usize, mask: u8) -> bool {
        match self.tree.lock().get(path) {
            Some(Node::File(file)) => file.flip(position, mask),
            Some(Node::Folder(_)) | None => false,
        }
    }

    /// Starts recording reads.
    pub fn record_reads(&self) {
        *self.properties.reads.lock() = Some(Vec::new());
    }

    /// Returns the file ranges read since [`SimDisk::record_reads`] in order. Renamed files appear
    /// under their original name.
    #[must_use]
    pub fn take_reads(&self) -> Vec<(PathBuf, Range<u64>)> {
        self.properties.reads.lock().take().unwrap_or_default()
    }

    /// Returns path and length of every file, sorted by path, for use in traces.
    #[must_use]
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        self.tree
            .lock()
            .files()
            .into_iter()
            .map(|(path, file)| (path, file.len()))
            .collect()
    }
}

#[async_trait]
impl Disk for SimDisk {
    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.properties.open().await?;
        self.properties.check_present(path)?;
        let mut tree = self.tree.lock();
        match (tree.get(path), mode) {
            (Some(Node::File(_)), OpenMode::CreateNew | OpenMode::CreatePrivate) => {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            (Some(Node::File(file)), OpenMode::Read | OpenMode::Append) => return Ok(file),
            (Some(Node::Folder(_)), _) => return Err(io::ErrorKind::IsADirectory.into()),
            (None, OpenMode::Read) => return Err(not_found(path)),
            (None, OpenMode::Append | OpenMode::CreateNew | OpenMode::CreatePrivate) => {}
        }
        if matches!(
            self.properties.fault_at(path),
            Some(Fault::Full | Fault::FullUntilTruncated)
        ) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = Arc::new(SimFile::new(self.properties.clone(), path));
        tree.add_file(path, file.clone())?;
        Ok(file)
    }

    async fn read_dir(&self, path: &Path) -> io::Result<Vec<(String, EntryKind)>> {
        self.properties.open().await?;
        self.properties.check_present(path)?;
        self.tree.lock().entries(path)
    }

    async fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.properties.check_present(path)?;
        self.tree.lock().add_folders(path)
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.properties.check_present(from)?;
        self.tree.lock().rename(from, to)
    }

    async fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.properties.check_present(path)?;
        self.tree.lock().remove_file(path)
    }

    async fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.properties.open().await?;
        self.properties.check_present(path)?;
        self.tree.lock().remove_folder(path)
    }

    async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.properties.open().await?;
        self.properties.check_present(path)?;
        self.properties.wait().await;
        self.tree.lock().sync(path)
    }

    async fn sync_all(&self, path: &Path) -> io::Result<()> {
        self.properties.open().await?;
        self.properties.check_present(path)?;
        match self.properties.fault_at(path) {
            Some(Fault::WriteError) => Err(io::Error::other("simulated input/output error")),
            Some(
                Fault::Full | Fault::NearlyFull(_) | Fault::FullUntilTruncated | Fault::Missing,
            )
            | None => {
                self.tree.lock().sync_all();
                Ok(())
            }
        }
    }

    async fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(self.properties.check_present(path).is_ok() && self.tree.lock().get(path).is_some())
    }

    async fn birth(&self, path: &Path) -> io::Result<Option<u64>> {
        self.properties.check_present(path)?;
        self.tree
            .lock()
            .get(path)
            .map(|_| Some(self.copies))
            .ok_or_else(|| not_found(path))
    }

    async fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.properties.check_present(path)?;
        let free = match self.properties.fault_at(path) {
            Some(Fault::Full | Fault::FullUntilTruncated) => 0,
            Some(Fault::NearlyFull(free)) => free,
            Some(Fault::WriteError | Fault::Missing) | None => 1 << 40,
        };
        Ok((free, 1 << 40))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    async fn write(disk: &SimDisk, path: &str, content: &'static str, sync: bool) {
        let file = disk.open(Path::new(path), OpenMode::Append).await.unwrap();
        file.append(&[Bytes::from_static(content.as_bytes())])
            .await
            .unwrap();
        if sync {
            file.sync().await.unwrap();
        }
    }

    async fn text(disk: &SimDisk, path: &str) -> Option<String> {
        disk.read(Path::new(path))
            .await
            .ok()
            .map(|bytes| String::from_utf8(bytes.to_vec()).unwrap())
    }

    /// Simulates the worst power failure, which loses all unsynced data.
    fn lose_unsynced(disk: &SimDisk) -> SimDisk {
        disk.after_power_cut(|_| 0)
    }

    #[tokio::test]
    async fn only_synced_data_survives() {
        let disk = SimDisk::new();
        disk.create_dir_all(Path::new("a/b")).await.unwrap();
        disk.sync_dir(Path::new("")).await.unwrap();
        disk.sync_dir(Path::new("a")).await.unwrap();
        write(&disk, "a/b/kept", "1", true).await;
        disk.sync_dir(Path::new("a/b")).await.unwrap();
        write(&disk, "a/b/kept", "2", false).await;
        write(&disk, "a/b/nameless", "3", true).await;
        let left = lose_unsynced(&disk);
        assert_eq!(text(&left, "a/b/kept").await.as_deref(), Some("1"));
        assert_eq!(
            text(&left, "a/b/nameless").await,
            None,
            "its folder was not synced"
        );
        assert_eq!(
            text(&disk, "a/b/kept").await.as_deref(),
            Some("12"),
            "the lost world goes on"
        );
    }

    #[tokio::test]
    async fn a_folder_is_lost_unless_its_parent_was_synced() {
        let disk = SimDisk::new();
        disk.create_dir_all(Path::new("a")).await.unwrap();
        write(&disk, "a/file", "1", true).await;
        disk.sync_dir(Path::new("a")).await.unwrap();
        assert_eq!(lose_unsynced(&disk).files(), []);
        disk.sync_dir(Path::new("")).await.unwrap();
        assert_eq!(lose_unsynced(&disk).files(), [(PathBuf::from("a/file"), 1)]);
    }

    #[tokio::test]
    async fn a_durable_folder_needs_no_other_sync() {
        for path in ["a/b", "/a/b"] {
            let disk = SimDisk::new();
            disk.create_dir_durable(Path::new(path)).await.unwrap();
            assert!(lose_unsynced(&disk).exists(Path::new(path)).await.unwrap());
        }
    }

    #[tokio::test]
    async fn a_rename_and_a_removal_are_undone_unless_the_folder_was_synced() {
        let disk = SimDisk::new();
        write(&disk, "old", "1", true).await;
        write(&disk, "gone", "2", true).await;
        disk.sync_dir(Path::new("")).await.unwrap();
        disk.rename(Path::new("old"), Path::new("new"))
            .await
            .unwrap();
        disk.remove_file(Path::new("gone")).await.unwrap();
        assert_eq!(
            text(&lose_unsynced(&disk), "old").await.as_deref(),
            Some("1")
        );
        assert_eq!(
            text(&lose_unsynced(&disk), "gone").await.as_deref(),
            Some("2")
        );
        let first_only = disk.after_power_cut(|most| most.min(1));
        assert_eq!(
            text(&first_only, "new").await.as_deref(),
            Some("1"),
            "changes are lost from the last one on"
        );
        assert_eq!(text(&first_only, "gone").await.as_deref(), Some("2"));
        disk.sync_dir(Path::new("")).await.unwrap();
        assert_eq!(lose_unsynced(&disk).files(), [(PathBuf::from("new"), 1)]);
    }

    #[tokio::test]
    async fn an_atomic_write_is_old_or_new_after_any_power_cut() {
        for kept in 0..6 {
            let disk = SimDisk::new();
            disk.write_atomic(Path::new("f"), Bytes::from_static(b"old"))
                .await
                .unwrap();
            disk.write_atomic(Path::new("f"), Bytes::from_static(b"new"))
                .await
                .unwrap();
            let left = disk.after_power_cut(|most| most.min(kept));
            assert_eq!(
                text(&left, "f").await.as_deref(),
                Some("new"),
                "its folder is synced with it"
            );
        }
    }

    #[tokio::test]
    async fn injected_faults_and_bit_flips_take_effect() {
        let disk = SimDisk::new();
        write(&disk, "f", "a", true).await;
        assert!(
            disk.flip(Path::new("f"), 0, 3)
                && !disk.flip(Path::new("f"), 1, 3)
                && !disk.flip(Path::new("g"), 0, 3)
        );
        assert_eq!(text(&disk, "f").await.as_deref(), Some("b"));
        disk.set_fault(Some(Fault::Full));
        assert_eq!(
            disk.open(Path::new("g"), OpenMode::Append)
                .await
                .err()
                .unwrap()
                .kind(),
            io::ErrorKind::StorageFull
        );
        let file = disk.open(Path::new("f"), OpenMode::Append).await.unwrap();
        assert!(file.append(&[Bytes::from_static(b"x")]).await.is_err());
        disk.set_fault(None);
        file.append(&[Bytes::from_static(b"x")]).await.unwrap();
        assert_eq!(text(&disk, "f").await.as_deref(), Some("bx"));
    }
}
