//! The node's side of [`Files`]: the checks of rights, and the files that one query has opened.

use super::bucket::{Bucket, Buckets};
use crate::both::files::footers::Footers;
use crate::both::files::{DataFile, FileId, Files, OpenTable, OpenUrl, READ_BYTES_MAX, lake_error};
use crate::{Access, Error, Right};
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::try_join_all;
use millstream_lake::{Lake, Snapshot, TableId, is_outdated};
use millstream_runtime::Clock;
use millstream_task::{TopicView, Topics};
use millstream_types::{ErrorKind, TopicId};
use object_store::ObjectMeta;
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A query reads the log if its table has not opened after this time.
const OPEN_TIME_MAX: Duration = Duration::from_secs(5);

/// The stores of files, and the caches that the queries of one process share.
pub(crate) struct Stores {
    pub(crate) lake: OnceLock<Lake>,
    pub(crate) buckets: Buckets,
    pub(crate) footers: Footers,
    topics: Arc<dyn Topics>,
    clock: Arc<dyn Clock>,
}

impl Stores {
    pub(crate) fn new(topics: Arc<dyn Topics>, clock: Arc<dyn Clock>) -> Self {
        Self {
            lake: OnceLock::new(),
            buckets: Buckets::default(),
            footers: Footers::default(),
            topics,
            clock,
        }
    }
}

pub(crate) struct OpenFiles {
    stores: Arc<Stores>,
    /// Permissions of the caller; `None` for the node itself.
    access: Option<Arc<dyn Access>>,
    sets: Mutex<Vec<Arc<FileSet>>>,
}

enum FileSet {
    Table(Lake, TableId, Arc<Snapshot>),
    Objects(Bucket, Vec<ObjectMeta>),
}

impl OpenFiles {
    pub(crate) fn new(stores: Arc<Stores>, access: Option<Arc<dyn Access>>) -> Self {
        Self {
            stores,
            access,
            sets: Mutex::default(),
        }
    }

    fn add(&self, set: FileSet) -> usize {
        let mut sets = self.sets.lock();
        sets.push(Arc::new(set));
        sets.len() - 1
    }

    async fn pin(&self, lake: &Lake, topic: &TopicView) -> Result<Option<OpenTable>, Error> {
        let topics = &self.stores.topics;
        let Some(first) = topic.topic_partitions().next() else {
            return Ok(None);
        };
        // The table of a compacted topic has only the newest record of each key.
        if topics.compaction(first).await?.is_some() {
            return Ok(None);
        }
        let table = TableId {
            topic: topic.name.clone(),
            topic_id: topic.id,
        };
        let Some(snapshot) = lake.snapshot(&table).await.map_err(lake_error)? else {
            return Ok(None);
        };
        let snapshot = snapshot.since(&topic.beginning);
        if snapshot.files.iter().any(|file| file.deleted_rows > 0) {
            return Ok(None);
        }
        let is_outdated = is_outdated(&snapshot.progress, topics.as_ref(), first);
        let mut ends = Vec::new();
        for partition in topic.topic_partitions() {
            let position = snapshot.progress.partitions.get(&partition.partition);
            let last = position.and_then(|at| Some((at.next, at.leader_epoch?)));
            ends.push(async move {
                let mut is_lost = is_outdated;
                if let Some((next, epoch)) = last {
                    let end = topics.epoch_end(partition, epoch).await?;
                    is_lost |= end.is_some_and(|end| end < next);
                }
                Ok::<_, Error>(is_lost.then_some(partition.partition.0))
            });
        }
        Ok(Some(OpenTable {
            diverged: try_join_all(ends).await?.into_iter().flatten().collect(),
            snapshot: Snapshot::clone(&snapshot),
            set: self.add(FileSet::Table(lake.clone(), table, snapshot)),
        }))
    }
}

#[async_trait]
impl Files for OpenFiles {
    async fn open_table(&self, topic: &str, id: TopicId) -> Result<Option<OpenTable>, Error> {
        if let Some(access) = &self.access {
            access.require(Right::Read, topic)?;
        }
        let topic = self.stores.topics.topic(topic).filter(|one| one.id == id);
        let Some((lake, topic)) = self.stores.lake.get().zip(topic) else {
            return Ok(None);
        };
        tokio::select! {
            pinned = self.pin(lake, &topic) => pinned,
            () = self.stores.clock.sleep(OPEN_TIME_MAX) => Err(Error::Service {
                kind: ErrorKind::Unavailable,
                message: format!(
                    "the object store has not answered within {} s for the table of {:?}; check the store, and try again",
                    OPEN_TIME_MAX.as_secs(),
                    topic.name
                ),
            }),
        }
    }

    async fn open_url(&self, url: &str) -> Result<OpenUrl, Error> {
        let (bucket, objects) = self.stores.buckets.list(url, self.access.clone()).await?;
        let set = self.add(FileSet::Objects(bucket.clone(), objects.clone()));
        let file = |(index, object): (usize, &ObjectMeta)| DataFile {
            id: FileId::Opened { set, index },
            name: bucket.url_of(&object.location),
            version: format!(
                "{} {:?} {}",
                bucket.connection, object.e_tag, object.last_modified
            ),
            bytes: object.size,
        };
        Ok(OpenUrl {
            files: objects.iter().enumerate().map(file).collect(),
            connection: bucket.connection,
        })
    }

    async fn read(&self, file: FileId, range: Range<u64>) -> Result<Bytes, Error> {
        let refused = || Error::Internal {
            reason: format!("the query may not read {range:?} of {file:?}"),
        };
        let is_allowed = !range.is_empty() && range.end - range.start <= READ_BYTES_MAX;
        let (set, index) = match &file {
            FileId::Opened { set, index } => (self.sets.lock().get(*set).cloned(), *index),
            FileId::Named { table, name, bytes } => {
                let lake = self.stores.lake.get();
                let lake = lake.filter(|_| is_allowed && self.access.is_none());
                let read = lake.ok_or_else(refused)?.read(table, name, *bytes, range);
                return read.await.map_err(|error| Error::Service {
                    kind: ErrorKind::Unavailable,
                    message: format!("{error}; check that all nodes have the same tier.url"),
                });
            }
        };
        match &*set.filter(|_| is_allowed).ok_or_else(refused)? {
            FileSet::Table(lake, table, snapshot) => {
                let file = snapshot.files.get(index).ok_or_else(refused)?;
                let read = lake.read(table, &file.name, file.bytes, range).await;
                read.map_err(lake_error)
            }
            FileSet::Objects(bucket, objects) => {
                let object = objects.get(index).ok_or_else(refused)?;
                bucket.read(object, range).await
            }
        }
    }
}
