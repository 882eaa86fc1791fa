//! The order of the syncs of a store in a real folder.

use crate::{Counters, CountingStore, Created, Error, TierStore};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_runtime::{Disk, DiskFile, EntryKind, OpenMode, RealDisk};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

/// The syncs of a new object `a/b/x`, in order.
const SYNCS: [&str; 5] = ["a/b/x#1", "a/b/x", "a/b", "a", ""];

/// The real disk, with a record of its syncs.
#[derive(Clone, Default)]
struct Recorder {
    synced: Arc<Mutex<Vec<PathBuf>>>,
    /// End of the path whose syncs fail.
    failing: Option<&'static str>,
}

struct RecordedFile {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    recorder: Recorder,
}

impl Recorder {
    fn record(&self, path: &Path) -> io::Result<()> {
        assert!(path.exists(), "{path:?} was renamed before its sync");
        if self.failing.is_some_and(|end| path.ends_with(end)) {
            return Err(io::Error::other("the sync failed"));
        }
        self.synced.lock().push(path.to_owned());
        Ok(())
    }
}

#[async_trait]
impl Disk for Recorder {
    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = RealDisk.open(path, mode).await?;
        Ok(Arc::new(RecordedFile {
            file,
            path: path.to_owned(),
            recorder: self.clone(),
        }))
    }

    async fn read_dir(&self, path: &Path) -> io::Result<Vec<(String, EntryKind)>> {
        RealDisk.read_dir(path).await
    }

    async fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir_all(path).await
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to).await
    }

    async fn remove_file(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_file(path).await
    }

    async fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_dir_all(path).await
    }

    async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.record(path)
    }

    async fn exists(&self, path: &Path) -> io::Result<bool> {
        RealDisk.exists(path).await
    }

    async fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        RealDisk.space(path).await
    }

    async fn sync_all(&self, path: &Path) -> io::Result<()> {
        self.record(path)
    }
}

#[async_trait]
impl DiskFile for RecordedFile {
    async fn append_at(&self, position: u64, buffers: &[Bytes]) -> io::Result<()> {
        self.file.append_at(position, buffers).await
    }

    async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        self.file.read_at(position, len).await
    }

    async fn write_at(&self, position: u64, content: Bytes) -> io::Result<()> {
        self.file.write_at(position, content).await
    }

    async fn sync(&self) -> io::Result<()> {
        self.recorder.record(&self.path)
    }

    async fn truncate(&self, len: u64) -> io::Result<()> {
        self.file.truncate(len).await
    }

    fn len(&self) -> u64 {
        self.file.len()
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.fd()
    }
}

struct Rig {
    store: CountingStore,
    recorder: Recorder,
    dir: TempDir,
}

impl Rig {
    fn new(failing: Option<&'static str>) -> Self {
        let dir = TempDir::new().unwrap();
        let store = TierStore::from_url(dir.path().to_str().unwrap(), &BTreeMap::new()).unwrap();
        let recorder = Recorder {
            failing,
            ..Recorder::default()
        };
        let disk = Arc::new(recorder.clone());
        Self {
            store: CountingStore::new(store, Counters::default(), disk, None),
            recorder,
            dir,
        }
    }

    /// Returns the paths below the root that were synced since the last call.
    fn take_syncs(&self) -> Vec<String> {
        let synced = std::mem::take(&mut *self.recorder.synced.lock());
        let root = self.store.store.name();
        let relative = synced.iter().map(|path| path.strip_prefix(root).unwrap());
        relative.map(|path| path.display().to_string()).collect()
    }

    /// Returns the files in `a/b` as `NAME=CONTENT`, including staged ones.
    fn files(&self) -> Vec<String> {
        let mut files = Vec::new();
        for entry in std::fs::read_dir(self.dir.path().join("a/b")).unwrap() {
            let entry = entry.unwrap();
            let content = std::fs::read_to_string(entry.path()).unwrap();
            files.push(format!("{}={content}", entry.file_name().display()));
        }
        files.sort();
        files
    }
}

fn object() -> object_store::path::Path {
    "a/b/x".into()
}

#[tokio::test]
async fn every_write_syncs_its_content_before_its_name() {
    let rig = Rig::new(None);
    let created = rig.store.create(&object(), "1".into()).await.unwrap();
    assert_eq!(created, Created::Yes);
    assert_eq!(rig.take_syncs(), SYNCS);
    rig.store.put(&object(), "2".into()).await.unwrap();
    assert_eq!(rig.take_syncs(), SYNCS);
    let mut upload = rig.store.begin(&object()).await.unwrap();
    upload.write("3".into()).await.unwrap();
    upload.write("4".into()).await.unwrap();
    assert_eq!(rig.files(), ["x#1=34", "x=2"]);
    upload.finish().await.unwrap();
    assert_eq!(rig.take_syncs(), SYNCS);
    assert_eq!(rig.files(), ["x=34"]);
}

#[tokio::test]
async fn a_refused_or_aborted_write_changes_nothing() {
    let rig = Rig::new(None);
    rig.store.put(&object(), "1".into()).await.unwrap();
    let upload = rig.store.begin(&object()).await.unwrap();
    let created = rig.store.create(&object(), "2".into()).await.unwrap();
    assert_eq!(created, Created::Exists);
    upload.abort().await;
    assert_eq!(rig.files(), ["x=1"]);
}

#[tokio::test]
async fn content_whose_sync_fails_gets_no_name() {
    let rig = Rig::new(Some("x#1"));
    let error = rig.store.create(&object(), "1".into()).await.unwrap_err();
    assert!(matches!(error, Error::Request { .. }), "{error}");
    assert!(rig.files().is_empty());
}

#[tokio::test]
async fn a_name_whose_sync_fails_is_no_success() {
    let rig = Rig::new(Some("a"));
    let error = rig.store.create(&object(), "1".into()).await.unwrap_err();
    assert!(matches!(error, Error::Sync { .. }), "{error}");
    assert!(rig.store.sync_names(&"a/b".into()).await.is_err());
}
