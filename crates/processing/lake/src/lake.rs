//! The tables in the store of a cluster, and the caches for reading them.

use crate::checksums::Verified;
use crate::folder::Folder;
use crate::manifests::Entry;
use crate::name::Name;
use crate::{Catalog, Error, Loaded, Snapshot};
use bytes::Bytes;
use millstream_runtime::Runtime;
use millstream_store::{Cache, CountingStore, Lru};
use millstream_types::TopicId;
use object_store::ObjectMeta;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;

const TAILS_BYTES_MAX: usize = 32 << 20;
const MANIFESTS_BYTES_MAX: usize = 32 << 20;
/// Files in all cached snapshots.
const SNAPSHOT_FILES_MAX: u64 = 50_000;
/// Number of files that a snapshot counts as without any.
const SNAPSHOT_WEIGHT: u64 = 50;

/// Identifies a table. A topic that is created again has a new one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TableId {
    pub topic: String,
    pub topic_id: TopicId,
}

/// The tables of a cluster. Clones share their caches.
#[derive(Clone)]
pub struct Lake(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub runtime: Runtime,
    pub store: Arc<CountingStore>,
    pub cache: Arc<Cache>,
    /// Tails of Parquet files, by name and size.
    pub tails: Mutex<Lru<(Name, u64), Bytes>>,
    pub manifests: Mutex<Lru<Name, Arc<[Entry]>>>,
    /// The newest snapshot of each table, with its metadata file.
    snapshots: Mutex<Lru<TableId, (ObjectMeta, Arc<Snapshot>)>>,
    /// Held while files are rewritten, which bounds the memory of all tables for it.
    pub rewriting: tokio::sync::Mutex<()>,
}

impl Lake {
    #[must_use]
    pub fn new(runtime: Runtime, store: Arc<CountingStore>, cache: Arc<Cache>) -> Self {
        let size = runtime.memory.size();
        Self(Arc::new(Shared {
            runtime,
            store,
            cache,
            tails: Mutex::new(Lru::new(size.scale(TAILS_BYTES_MAX) as u64)),
            manifests: Mutex::new(Lru::new(size.scale(MANIFESTS_BYTES_MAX) as u64)),
            snapshots: Mutex::new(Lru::new(SNAPSHOT_FILES_MAX)),
            rewriting: tokio::sync::Mutex::new(()),
        }))
    }

    /// Returns the URL of a table's folder.
    #[must_use]
    pub fn location(&self, table: &TableId) -> String {
        Folder::new(self, table).url
    }

    /// Returns the current metadata, or `None` if the table does not exist.
    ///
    /// # Errors
    /// [`Error::Store`] and [`Error::Damaged`].
    pub async fn metadata(&self, table: &TableId) -> Result<Option<Loaded>, Error> {
        Folder::new(self, table).load().await
    }

    /// Returns the current snapshot, or `None` if the table does not exist. An unchanged table
    /// costs one request.
    ///
    /// # Errors
    /// [`Error::Store`] and [`Error::Damaged`].
    pub async fn snapshot(&self, table: &TableId) -> Result<Option<Arc<Snapshot>>, Error> {
        let folder = Folder::new(self, table);
        let Some(newest) = folder.newest().await? else {
            return Ok(None);
        };
        let cached = self.0.snapshots.lock().get(table);
        if let Some((_, snapshot)) = cached.filter(|(known, _)| *known == newest) {
            return Ok(Some(snapshot));
        }
        let (loaded, manifests) = folder.read_from(newest.clone(), true).await?;
        let snapshot = Arc::new(Snapshot::new(table, &loaded, &manifests)?);
        let weight = SNAPSHOT_FILES_MAX.min(SNAPSHOT_WEIGHT + snapshot.files.len() as u64);
        let mut snapshots = self.0.snapshots.lock();
        snapshots.insert(table.clone(), (newest, snapshot.clone()), weight);
        Ok(Some(snapshot))
    }

    /// Reads and verifies a range of the [`crate::File`] with this name and size.
    ///
    /// # Errors
    /// [`Error::Store`] and [`Error::Damaged`].
    pub async fn read(
        &self,
        table: &TableId,
        name: &str,
        size: u64,
        range: Range<u64>,
    ) -> Result<Bytes, Error> {
        let folder = Folder::new(self, table);
        let file = Verified::open(&folder, folder.name_in(name)?, size).await?;
        file.read(range).await
    }

    /// Returns a table whose metadata or manifests are damaged or missing to its newest readable
    /// version, or to none, because no writer can open it. The files of later versions are lost.
    ///
    /// # Errors
    /// [`Error::Store`], and [`Error::Loss`] for such a table without `accepts_loss`.
    pub async fn drop_unreadable(&self, table: &TableId, accepts_loss: bool) -> Result<(), Error> {
        // The writer can be on a node that has nothing cached.
        let shared = &self.0;
        let uncached = Self::new(
            shared.runtime.clone(),
            shared.store.clone(),
            shared.cache.clone(),
        );
        let folder = Folder::new(&uncached, table);
        let read = async {
            if let Some(newest) = folder.newest_of_all().await? {
                folder.read_from(newest, true).await?;
            }
            Ok::<_, Error>(())
        };
        match read.await {
            Err(Error::Damaged { .. }) if accepts_loss => {}
            Err(Error::Damaged {
                object, problem, ..
            }) => {
                return Err(Error::Loss {
                    table: table.topic.clone(),
                    loss: format!(
                        "the rows of all versions that need {object}, which {problem}, unless the log still has them, and their erasures. Restore that object, or copy the table's folder"
                    ),
                });
            }
            outcome => return outcome,
        }
        while let Some(newest) = folder.newest().await? {
            match folder.read_from(newest.clone(), true).await {
                Err(Error::Damaged { .. }) => shared.store.delete(&newest.location).await?,
                Err(error) => return Err(error),
                Ok(_) => break,
            }
        }
        folder.forget_missing().await
    }
}
