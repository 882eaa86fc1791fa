//! Port to the sorted files of a copy, and its fake. `lsm-tree` has no pluggable file system.

use crate::{Bytes, Error};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) type Entry = (Bytes, Bytes);
pub(crate) type Entries = Box<dyn DoubleEndedIterator<Item = Result<Entry, Error>> + Send>;
/// Keys with their values, or `None` for a deletion.
pub(crate) type Run<'a> = Box<dyn Iterator<Item = (Bytes, Option<Bytes>)> + 'a>;
/// Returns the entries that a half-open range had when the snapshot was taken.
pub(crate) type Version = Arc<dyn Fn(&[u8], &[u8]) -> Entries + Send + Sync>;

/// Sorted entries with short keys that are not empty. The implementation compacts by itself.
pub(crate) trait Files: Send + Sync {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error>;

    fn snapshot(&self) -> Version;

    /// Applies changes in ascending order of their keys, atomically and durably.
    fn ingest(&self, run: Run<'_>) -> Result<(), Error>;

    /// Lets many runs pile up, so that one compaction merges them all.
    fn delay_compaction(&self, _is_delayed: bool) {}

    fn disk_bytes(&self) -> u64;

    fn cache_bytes(&self) -> u64;
}

#[derive(Default)]
pub(crate) struct MemoryFiles(Mutex<Arc<BTreeMap<Bytes, Bytes>>>);

impl Files for MemoryFiles {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.0.lock().get(key).cloned())
    }

    fn snapshot(&self) -> Version {
        let entries = self.0.lock().clone();
        Arc::new(move |from, to| {
            let range = entries.range(Bytes::from(from)..Bytes::from(to));
            let all: Vec<_> = range
                .map(|(key, value)| Ok((key.clone(), value.clone())))
                .collect();
            Box::new(all.into_iter())
        })
    }

    fn ingest(&self, run: Run<'_>) -> Result<(), Error> {
        let mut entries = self.0.lock();
        let entries = Arc::make_mut(&mut entries);
        for (key, value) in run {
            match value {
                Some(value) => entries.insert(key, value),
                None => entries.remove(&key),
            };
        }
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        let entries = self.0.lock();
        let sizes = entries.iter().map(|(key, value)| key.len() + value.len());
        sizes.sum::<usize>() as u64
    }

    fn cache_bytes(&self) -> u64 {
        0
    }
}
