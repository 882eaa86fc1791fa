//! Local cache of cold data: chunks of immutable objects as files, limited in bytes. Every read
//! verifies the chunk's checksum.
//!
//! ```text
//! <cache dir>/<object, 32 hex digits>-<chunk>-<bytes>.chunk
//! ```
//! Files are neither synced nor written atomically. After a crash, a torn file fails its checksum
//! and is fetched again.

use crate::lru::Lru;
use bytes::Bytes;
use millstream_runtime::{Disk, EntryKind, OpenMode};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use uuid::Uuid;

/// Identifies a chunk by the unique id of its object and its position in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    pub object: Uuid,
    pub ordinal: usize,
}

pub struct Cache {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    limit: u64,
    /// Size of each file.
    files: Mutex<Lru<Key, u64>>,
    /// Objects that were used since the last [`Self::forget_idle`].
    active: Mutex<BTreeSet<Uuid>>,
    ready: tokio::sync::OnceCell<()>,
    is_paused: AtomicBool,
}

impl Cache {
    pub fn new(disk: Arc<dyn Disk>, dir: PathBuf, limit: u64) -> Self {
        Self {
            disk,
            dir,
            limit,
            files: Mutex::new(Lru::new(limit)),
            active: Mutex::default(),
            ready: tokio::sync::OnceCell::new(),
            is_paused: AtomicBool::new(false),
        }
    }

    /// Size of the cache on disk.
    pub fn used(&self) -> u64 {
        self.files.lock().used()
    }

    pub fn contains(&self, key: &Key) -> bool {
        self.files.lock().contains(key)
    }

    /// Loads the files of an earlier run.
    async fn ready(&self) -> bool {
        if self.limit == 0 {
            return false;
        }
        let scanned = self.ready.get_or_try_init(|| self.scan()).await;
        if let Err(error) = &scanned {
            tracing::warn!(folder = %self.dir.display(), %error, "the cache of cold data can't be used; every read goes to the object store");
        }
        scanned.is_ok()
    }

    async fn scan(&self) -> io::Result<()> {
        self.disk.create_dir_all(&self.dir).await?;
        for (name, kind) in self.disk.read_dir(&self.dir).await? {
            match parse(&name) {
                Some((key, bytes)) if kind == EntryKind::File => {
                    self.insert_entry(key, bytes).await
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the chunk if it is cached and `damage_of` finds nothing.
    pub async fn get(
        &self,
        key: Key,
        damage_of: impl FnOnce(&[u8]) -> Option<String>,
    ) -> Option<Bytes> {
        if !self.ready().await {
            return None;
        }
        self.active.lock().insert(key.object);
        let bytes = self.files.lock().get(&key)?;
        let path = self.path(key, bytes);
        let found = self.disk.read(&path).await;
        let problem = match &found {
            Ok(content) => damage_of(content),
            Err(error) => Some(error.to_string()),
        };
        match (found, problem) {
            (Ok(content), None) => Some(content),
            (_, problem) => {
                tracing::warn!(file = %path.display(), problem = problem.as_deref(), "a cached chunk is unusable and is fetched again");
                self.files.lock().remove(&key);
                let _ = self.disk.remove_file(&path).await;
                None
            }
        }
    }

    /// Stores a chunk. A disk error only costs another fetch.
    pub async fn put(&self, key: Key, content: &Bytes) {
        if self.is_paused.load(Ordering::Relaxed)
            || !self.ready().await
            || content.len() as u64 > self.limit
        {
            return;
        }
        let path = self.path(key, content.len() as u64);
        if let Err(error) = self.write(&path, content).await {
            tracing::debug!(file = %path.display(), %error, "could not cache a chunk");
            let _ = self.disk.remove_file(&path).await;
            return;
        }
        self.insert_entry(key, content.len() as u64).await;
    }

    async fn write(&self, path: &std::path::Path, content: &Bytes) -> io::Result<()> {
        if self.disk.exists(path).await? {
            self.disk.remove_file(path).await?;
        }
        self.disk
            .open(path, OpenMode::CreateNew)
            .await?
            .append(std::slice::from_ref(content))
            .await?;
        Ok(())
    }

    async fn insert_entry(&self, key: Key, bytes: u64) {
        let gone = self.files.lock().insert(key, bytes, bytes);
        self.remove(gone).await;
    }

    /// Removes the chunks of all objects that were not read since the last call. Another node may
    /// have deleted them to erase their rows.
    pub async fn forget_idle(&self) {
        if self.ready().await {
            let active = std::mem::take(&mut *self.active.lock());
            let is_idle = |key: &Key| !active.contains(&key.object);
            let gone = self.files.lock().remove_where(is_idle);
            self.remove(gone).await;
        }
    }

    /// Pauses or resumes the cache. A paused cache is empty, which leaves its space to the logs.
    pub async fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Relaxed);
        if is_paused && self.disk.exists(&self.dir).await.unwrap_or(false) && self.ready().await {
            let gone = self.files.lock().remove_where(|_| true);
            self.remove(gone).await;
        }
    }

    async fn remove(&self, gone: Vec<(Key, u64)>) {
        for (key, bytes) in gone {
            let path = self.path(key, bytes);
            match self.disk.remove_file(&path).await {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    tracing::warn!(file = %path.display(), %error, "could not remove a cached chunk; the cache exceeds its limit");
                }
                _ => {}
            }
        }
    }

    fn path(&self, key: Key, bytes: u64) -> PathBuf {
        self.dir.join(format!(
            "{}-{}-{bytes}.chunk",
            key.object.simple(),
            key.ordinal
        ))
    }
}

fn parse(name: &str) -> Option<(Key, u64)> {
    let mut parts = name.strip_suffix(".chunk")?.splitn(3, '-');
    let object = Uuid::try_parse(parts.next()?).ok()?;
    let ordinal = parts.next()?.parse().ok()?;
    Some((Key { object, ordinal }, parts.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_runtime::RealDisk;

    fn chunk(content: &'static [u8]) -> impl FnOnce(&[u8]) -> Option<String> {
        move |found| (found != content).then(|| "it differs".to_owned())
    }

    fn key(ordinal: usize) -> Key {
        Key {
            object: Uuid::from_u128(7),
            ordinal,
        }
    }

    fn cache(dir: &std::path::Path, limit: u64) -> Cache {
        Cache::new(Arc::new(RealDisk::new()), dir.to_owned(), limit)
    }

    #[tokio::test]
    async fn chunks_outlive_the_process_and_stay_within_the_limit() {
        let dir = tempfile::tempdir().unwrap();
        let first = cache(dir.path(), 10);
        for ordinal in 0..3 {
            first.put(key(ordinal), &Bytes::from_static(b"abcd")).await;
        }
        assert_eq!((first.used(), first.contains(&key(0))), (8, false));
        let second = cache(dir.path(), 10);
        assert_eq!(second.get(key(0), chunk(b"abcd")).await, None);
        assert_eq!(second.get(key(2), chunk(b"abcd")).await.unwrap(), "abcd");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2);
    }

    #[tokio::test]
    async fn a_paused_cache_has_no_files() {
        let dir = tempfile::tempdir().unwrap();
        let cache = cache(dir.path(), 10);
        for (ordinal, is_paused) in [false, true, false].into_iter().enumerate() {
            cache.set_paused(is_paused).await;
            cache.put(key(ordinal), &Bytes::from_static(b"abcd")).await;
            let files = std::fs::read_dir(dir.path()).unwrap().count();
            assert_eq!(files, usize::from(!is_paused));
        }
    }

    #[tokio::test]
    async fn a_changed_file_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let cache = cache(dir.path(), 10);
        cache.put(key(0), &Bytes::from_static(b"abcd")).await;
        std::fs::write(cache.path(key(0), 4), b"abXd").unwrap();
        assert_eq!(cache.get(key(0), chunk(b"abcd")).await, None);
        assert_eq!(
            (cache.used(), std::fs::read_dir(dir.path()).unwrap().count()),
            (0, 0)
        );
    }

    #[tokio::test]
    async fn a_cache_without_room_stores_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let none = cache(dir.path(), 0);
        none.put(key(0), &Bytes::from_static(b"a")).await;
        assert_eq!(none.get(key(0), chunk(b"a")).await, None);
        let small = cache(dir.path(), 3);
        small.put(key(0), &Bytes::from_static(b"abcd")).await;
        assert!(!small.contains(&key(0)));
    }
}
