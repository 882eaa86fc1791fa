//! Open file of a simulated disk.

use super::Fault;
use super::content::Content;
use super::tree::not_found;
use crate::disk::DiskFile;
use crate::file_shortage::opening;
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Path and range of a read.
pub(super) type Read = (PathBuf, Range<u64>);

/// Properties of a simulated disk, shared by its files.
#[derive(Default)]
pub(super) struct DiskProperties {
    pub(super) fault: Mutex<Option<Fault>>,
    /// Faults of directories that act as separate disks.
    pub(super) folder_faults: Mutex<BTreeMap<PathBuf, Fault>>,
    /// Syncs let other tasks run first.
    pub(super) slow: bool,
    /// Recorded reads, or `None` if recording is off.
    pub(super) reads: Mutex<Option<Vec<Read>>>,
    /// See [`super::SimDisk::fail_opens`].
    pub(super) failing_opens: Mutex<Range<u64>>,
    pub(super) appended_bytes: AtomicU64,
}

impl DiskProperties {
    /// Counts a call that opens a file on a real disk, and fails it if that was requested.
    pub(super) async fn open(&self) -> io::Result<()> {
        let attempt = || {
            let mut numbers = self.failing_opens.lock();
            let error = [Errno::MFILE, Errno::NFILE][usize::from(numbers.end.is_multiple_of(2))];
            let fails = numbers.contains(&0);
            *numbers = numbers.start.saturating_sub(1)..numbers.end.saturating_sub(1);
            std::future::ready(if fails { Err(error.into()) } else { Ok(()) })
        };
        opening(attempt).await
    }

    /// Returns the fault that applies to a path.
    pub(super) fn fault_at(&self, path: &Path) -> Option<Fault> {
        let everywhere = *self.fault.lock();
        let here = || {
            self.folder_faults
                .lock()
                .iter()
                .find(|(folder, _)| path.starts_with(folder))
                .map(|(_, fault)| *fault)
        };
        everywhere.or_else(here)
    }

    /// Ends [`Fault::FullUntilTruncated`].
    fn clear_full_fault(&self) {
        self.fault
            .lock()
            .take_if(|fault| *fault == Fault::FullUntilTruncated);
    }

    /// Returns an error if the path is on a removed disk.
    pub(super) fn check_present(&self, path: &Path) -> io::Result<()> {
        if self.fault_at(path) == Some(Fault::Missing) {
            Err(not_found(path))
        } else {
            Ok(())
        }
    }

    /// Lets other tasks run if the disk is slow.
    pub(super) async fn wait(&self) {
        if self.slow {
            tokio::task::yield_now().await;
        }
    }
}

pub(super) struct SimFile {
    content: Mutex<Content>,
    properties: Arc<DiskProperties>,
    /// Original path, which determines the disk that the file belongs to.
    original_path: PathBuf,
}

impl SimFile {
    pub(super) fn new(properties: Arc<DiskProperties>, path: &Path) -> Self {
        Self {
            content: Mutex::default(),
            properties,
            original_path: path.to_owned(),
        }
    }

    /// Returns the file after a power failure.
    pub(super) fn after_crash(
        &self,
        properties: &Arc<DiskProperties>,
        draw: &mut impl FnMut(u64) -> u64,
    ) -> Self {
        let content = Mutex::new(self.content.lock().after_crash(draw));
        Self {
            content,
            properties: properties.clone(),
            original_path: self.original_path.clone(),
        }
    }

    pub(super) fn flip(&self, position: usize, mask: u8) -> bool {
        self.content.lock().flip(position, mask)
    }

    pub(super) fn sync_now(&self) {
        self.content.lock().sync();
    }

    /// Returns whether the disk accepts a write of this size.
    fn check_writable(&self, bytes: usize) -> io::Result<()> {
        match self.properties.fault_at(&self.original_path) {
            None | Some(Fault::Missing) => Ok(()),
            Some(Fault::NearlyFull(free)) if bytes as u64 <= free => Ok(()),
            Some(Fault::NearlyFull(_)) => Err(io::ErrorKind::StorageFull.into()),
            Some(Fault::Full | Fault::FullUntilTruncated) => Err(io::ErrorKind::StorageFull.into()),
            Some(Fault::WriteError) => Err(io::Error::other("simulated input/output error")),
        }
    }
}

#[async_trait]
impl DiskFile for SimFile {
    async fn append_at(&self, position: u64, buffers: &[Bytes]) -> io::Result<()> {
        let mut at = usize::try_from(position).map_err(io::Error::other)?;
        let mut content = self.content.lock();
        if let Err(error) = self.check_writable(buffers.iter().map(Bytes::len).sum()) {
            if content.len() > at {
                content.resize(at);
            }
            return Err(error);
        }
        for buffer in buffers {
            content.write(at, buffer);
            at += buffer.len();
            self.properties
                .appended_bytes
                .fetch_add(buffer.len() as u64, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let from = usize::try_from(position).unwrap_or(usize::MAX);
        let content: Bytes = self
            .content
            .lock()
            .read(from, from.saturating_add(len))
            .into();
        if let Some(reads) = self.properties.reads.lock().as_mut() {
            reads.push((
                self.original_path.clone(),
                position..position + content.len() as u64,
            ));
        }
        Ok(content)
    }

    async fn write_at(&self, position: u64, new: Bytes) -> io::Result<()> {
        self.check_writable(new.len())?;
        let from = usize::try_from(position).map_err(io::Error::other)?;
        self.content.lock().write(from, &new);
        Ok(())
    }

    async fn sync(&self) -> io::Result<()> {
        // A full disk can still sync existing data. A disk with write errors cannot.
        self.check_writable(0).or_else(|error| {
            if error.kind() == io::ErrorKind::StorageFull {
                Ok(())
            } else {
                self.content.lock().fail_sync();
                Err(error)
            }
        })?;
        self.properties.wait().await;
        self.sync_now();
        Ok(())
    }

    async fn truncate(&self, len: u64) -> io::Result<()> {
        if len < self.len() {
            self.properties.clear_full_fault();
        }
        self.content
            .lock()
            .resize(usize::try_from(len).map_err(io::Error::other)?);
        Ok(())
    }

    fn len(&self) -> u64 {
        self.content.lock().len() as u64
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}
