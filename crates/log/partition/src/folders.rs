//! Data folders of a node. The first one holds the metadata and is required. If another one fails,
//! only its partitions go offline.

pub(crate) mod folder;
pub(crate) mod health;
mod locations;
pub(crate) mod log_dir_moves;
mod record;
pub(crate) mod reopen;
pub(crate) mod scan;

pub(crate) use locations::ReplicaLocation;

use crate::Error;
use crate::folders::folder::Folder;
use bytes::Bytes;
use locations::ReplicaLocations;
use millstream_runtime::Runtime;
use millstream_types::{BrokerId, ClusterId, DirectoryId, FolderIdentity, TopicPartition};
use parking_lot::Mutex;
use record::Record;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Configured data folders of a node and their identity.
#[derive(Debug, Clone)]
pub struct Layout {
    /// First data folder. The quorum has already locked it.
    pub first: PathBuf,
    /// Further data folders, in the order in which new partitions are placed.
    pub others: Vec<PathBuf>,
    /// Identity of the first data folder.
    pub identity: FolderIdentity,
}

impl Layout {
    /// Creates the layout of a node with a single data folder and a default identity.
    #[must_use]
    pub fn one(first: &Path) -> Self {
        let none = uuid::Uuid::nil();
        let identity = FolderIdentity {
            cluster_id: ClusterId(none),
            node_id: BrokerId::NONE,
            directory: DirectoryId(none),
        };
        Self {
            first: first.to_owned(),
            others: Vec::new(),
            identity,
        }
    }
}

/// Current state of a data folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FolderStatus {
    pub path: PathBuf,
    /// Reason why the folder is offline. `None` while it is online.
    pub failure: Option<String>,
    /// Reason why the disk rejects writes. `None` while it accepts them. Existing records remain
    /// readable.
    pub refusal: Option<String>,
    /// Set if the folder is offline or its disk hangs.
    pub is_broken: bool,
    /// Median duration of the recent syncs of its logs. `None` if there were too few.
    pub sync_time: Option<std::time::Duration>,
}

pub struct Folders {
    all: Vec<Arc<Folder>>,
    runtime: Runtime,
    identity: FolderIdentity,
    boot: Option<String>,
    locations: Mutex<ReplicaLocations>,
    /// The first folder's record of the other folders, as last written.
    stored: tokio::sync::Mutex<Record>,
    /// Last known path of each directory id.
    last_seen: BTreeMap<DirectoryId, PathBuf>,
}

impl Folders {
    /// Opens the data folders and creates new ones. `boot` is the machine's boot id. An unusable
    /// folder other than the first is marked as offline.
    ///
    /// # Errors
    /// The first folder is unusable, or another folder belongs to another node, is in use by
    /// another process, or is configured twice.
    pub async fn open(
        runtime: &Runtime,
        layout: &Layout,
        boot: Option<&str>,
    ) -> Result<Self, Error> {
        let paths = std::iter::once(&layout.first).chain(&layout.others);
        let all: Vec<Arc<Folder>> = paths
            .enumerate()
            .map(|(place, path)| Arc::new(Folder::new(runtime, path, place)))
            .collect();
        all[0].open_first(boot).await?;
        let stored = read_record(runtime, &layout.first).await?;
        let folders = Self {
            all,
            runtime: runtime.clone(),
            identity: layout.identity,
            boot: boot.map(str::to_owned),
            locations: Mutex::default(),
            last_seen: stored.directories.clone(),
            stored: tokio::sync::Mutex::new(stored),
        };
        let mut empty = Vec::new();
        for folder in &folders.all[1..] {
            match folders.open_other(folder, true).await {
                // An empty folder may mean a missing disk. That can be decided only after all
                // folders have been read.
                Err(Error::FolderEmpty { .. }) => empty.push(folder),
                outcome => folders.note_outcome(folder, outcome).await?,
            }
        }
        for folder in empty {
            let are_present = folders.has_replicas(folder).await;
            let outcome = folders.open_other(folder, are_present).await;
            folders.note_outcome(folder, outcome).await?;
        }
        let record = folders.stored.lock().await.clone();
        *folders.locations.lock() =
            ReplicaLocations::new(&record, folders.all.len(), |id| folders.index_of(id));
        Ok(folders)
    }

    async fn note_outcome(&self, folder: &Folder, outcome: Result<(), Error>) -> Result<(), Error> {
        match outcome {
            Err(
                error @ (Error::FolderInUse { .. }
                | Error::WrongFolder { .. }
                | Error::SameFolder { .. }),
            ) => Err(error),
            Err(error) => {
                let stored = self.stored.lock().await;
                // The partitions belong to the folder that was last at this path.
                let last = stored
                    .directories
                    .iter()
                    .find(|(_, path)| **path == folder.path);
                if let Some((id, _)) = last.filter(|(id, _)| self.index_of(**id).is_none()) {
                    folder.set_id(*id);
                }
                folder.fail(error.to_string());
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Returns whether the folder is known to hold replicas.
    async fn has_replicas(&self, folder: &Folder) -> bool {
        let stored = self.stored.lock().await;
        let is_it = |id: &DirectoryId| match self.index_of(*id) {
            Some(number) => number == folder.index,
            None => stored.directories.get(id) == Some(&folder.path),
        };
        stored.replicas.values().any(is_it)
    }

    /// Reopens a folder that was offline.
    pub(crate) async fn reopen(&self, folder: &Folder) -> Result<(), Error> {
        if folder.index == 0 {
            // The folder must not be created again: its content is missing.
            folder
                .check_present()
                .await
                .map_err(|cause| Error::io(&folder.path, io::Error::other(cause)))?;
            return folder.open_first(self.boot.as_deref()).await;
        }
        let are_present = self.has_replicas(folder).await;
        self.open_other(folder, are_present).await
    }

    async fn open_other(&self, folder: &Folder, are_present: bool) -> Result<(), Error> {
        folder
            .open(
                &self.runtime,
                (&self.identity, self.boot.as_deref()),
                are_present,
            )
            .await?;
        let same = self
            .all
            .iter()
            .find(|other| other.index != folder.index && self.id_of(other) == folder.id());
        match same {
            Some(other) => Err(Error::SameFolder {
                first: other.path.clone(),
                second: folder.path.clone(),
            }),
            None => Ok(()),
        }
    }

    fn index_of(&self, id: DirectoryId) -> Option<usize> {
        self.all
            .iter()
            .find(|folder| self.id_of(folder) == Some(id))
            .map(|folder| folder.index)
    }

    /// Directory id, or `None` if the folder was never read.
    pub(crate) fn id_of(&self, folder: &Folder) -> Option<DirectoryId> {
        folder
            .id()
            .or((folder.index == 0).then_some(self.identity.directory))
    }

    /// Returns whether the id belongs to a current or former data folder of this node.
    pub(crate) fn knows(&self, id: DirectoryId) -> bool {
        self.index_of(id).is_some() || self.last_seen.contains_key(&id)
    }

    pub(crate) fn all(&self) -> &[Arc<Folder>] {
        &self.all
    }

    pub(crate) fn first(&self) -> &Arc<Folder> {
        &self.all[0]
    }

    /// Returns whether the node has only ever had the first data folder.
    pub(crate) fn is_single(&self) -> bool {
        self.all.len() == 1 && self.last_seen.is_empty()
    }

    pub(crate) fn statuses(&self) -> Vec<FolderStatus> {
        let now = self.runtime.clock.elapsed();
        let status = |folder: &Arc<Folder>| FolderStatus {
            path: folder.path.clone(),
            failure: folder.failure(),
            refusal: folder.refusal().or_else(|| folder.stall(now)),
            is_broken: folder.is_broken(now),
            sync_time: folder.syncs.median_time(now),
        };
        self.all.iter().map(status).collect()
    }

    pub(crate) fn location(&self, replica: TopicPartition) -> Option<ReplicaLocation> {
        self.locations.lock().get(replica)
    }

    /// Replicas that are assigned to the folder.
    pub(crate) fn replicas_in(&self, folder: &Folder) -> Vec<TopicPartition> {
        let locations = self.locations.lock();
        locations
            .iter()
            .filter(|(_, place)| *place == ReplicaLocation::In(folder.index))
            .map(|(replica, _)| replica)
            .collect()
    }

    /// Records that a replica was found in a folder. Returns the other folder if the replica was
    /// already found in one.
    pub(crate) fn found(&self, replica: TopicPartition, folder: &Folder) -> Option<Arc<Folder>> {
        self.locations
            .lock()
            .found(replica, folder.index)
            .map(|other| self.all[other].clone())
    }

    /// Folder in which a replica was found or created.
    pub(crate) fn found_in(&self, replica: TopicPartition) -> Option<usize> {
        self.locations.lock().found_in(replica)
    }

    /// Directory id of the folder that holds the replica, if it is known.
    pub(crate) fn directory_of(&self, replica: TopicPartition) -> Option<DirectoryId> {
        match self.location(replica) {
            None => self.id_of(self.first()),
            Some(ReplicaLocation::In(number)) => self.id_of(&self.all[number]),
            Some(ReplicaLocation::MissingFolder(id)) => Some(id),
            Some(ReplicaLocation::Duplicated(..)) => None,
        }
    }

    /// Records that a missing replica belongs to the folder with that directory id.
    pub(crate) fn expect_in(&self, replica: TopicPartition, id: DirectoryId) {
        let place = self
            .index_of(id)
            .map_or(ReplicaLocation::MissingFolder(id), ReplicaLocation::In);
        self.locations.lock().set(replica, place);
    }

    pub(crate) fn set_location(&self, replica: TopicPartition, place: ReplicaLocation) {
        let mut locations = self.locations.lock();
        match place {
            ReplicaLocation::In(folder) => locations.set_only_folder(replica, folder),
            other => locations.set(replica, other),
        }
    }

    /// Assigns folders to new replicas and writes the assignment to the first folder.
    pub(crate) async fn choose(
        &self,
        replicas: impl IntoIterator<Item = TopicPartition>,
        avoid: &[usize],
    ) {
        let mut new = Vec::new();
        {
            let mut locations = self.locations.lock();
            let usable = self.usable(avoid);
            for replica in replicas {
                if locations.get(replica).is_none() {
                    locations.choose(replica, &usable);
                    new.push(replica);
                }
            }
        }
        let Err(error) = self.store().await else {
            return;
        };
        tracing::error!(%error, "could not write the list of partitions per data folder; new partitions are created in the first folder");
        let mut locations = self.locations.lock();
        new.into_iter()
            .for_each(|replica| locations.set_only_folder(replica, 0));
    }

    /// Returns which folders can take new replicas. Folders with recent write failures are used
    /// only if there are no others.
    fn usable(&self, avoid: &[usize]) -> Vec<bool> {
        let is_online = |folder: &Arc<Folder>| folder.is_online() && !avoid.contains(&folder.index);
        let is_healthy =
            |folder: &Arc<Folder>| is_online(folder) && !folder.is_suspect.load(Ordering::Acquire);
        let well: Vec<bool> = self.all.iter().map(is_healthy).collect();
        if well.contains(&true) {
            well
        } else {
            self.all.iter().map(is_online).collect()
        }
    }

    pub(crate) fn forget(&self, replicas: impl IntoIterator<Item = TopicPartition>) {
        let mut locations = self.locations.lock();
        replicas
            .into_iter()
            .for_each(|replica| locations.forget(replica));
    }

    /// Removes replicas of partitions that no longer exist.
    pub(crate) fn retain(&self, is_local: impl Fn(TopicPartition) -> bool) {
        let mut locations = self.locations.lock();
        let gone: Vec<TopicPartition> = locations
            .iter()
            .map(|(replica, _)| replica)
            .filter(|replica| !is_local(*replica))
            .collect();
        gone.into_iter()
            .for_each(|replica| locations.forget(replica));
    }

    /// Writes the record of the other folders to the first folder if it has changed.
    pub(crate) async fn store(&self) -> Result<(), Error> {
        if self.is_single() {
            return Ok(());
        }
        let mut stored = self.stored.lock().await;
        let record = self.record();
        if *stored != record {
            let path = self.record_path();
            let text = Bytes::from(record.text());
            self.runtime
                .disk
                .write_atomic(&path, text)
                .await
                .map_err(|error| Error::io(&path, error))?;
            *stored = record;
        }
        Ok(())
    }

    fn record(&self) -> Record {
        let mut record = Record::default();
        for (replica, place) in self.locations.lock().iter() {
            let id = match place {
                ReplicaLocation::In(folder) => self.all[folder].id(),
                ReplicaLocation::MissingFolder(id) => Some(id),
                ReplicaLocation::Duplicated(..) => None,
            };
            record.replicas.extend(id.map(|id| (replica, id)));
        }
        let seen = self
            .all
            .iter()
            .filter_map(|folder| Some((folder.id()?, folder.path.clone())));
        record.directories.extend(seen);
        let gone = record
            .replicas
            .values()
            .filter(|id| !record.directories.contains_key(id));
        let gone: Vec<DirectoryId> = gone.copied().collect();
        record.directories.extend(
            gone.into_iter()
                .filter_map(|id| Some((id, self.last_seen.get(&id)?.clone()))),
        );
        record
    }

    fn record_path(&self) -> PathBuf {
        self.first().path.join(record::NAME)
    }

    /// Returns whether the folder of the replica is offline or missing.
    pub(crate) fn is_offline(&self, replica: TopicPartition) -> bool {
        match self.location(replica) {
            None => !self.first().is_online(),
            Some(ReplicaLocation::In(number)) => !self.all[number].is_online(),
            Some(ReplicaLocation::MissingFolder(_) | ReplicaLocation::Duplicated(..)) => true,
        }
    }

    /// Returns the folder of the replica, or the reason why the replica cannot be served from it.
    pub(crate) fn folder_of(
        &self,
        replica: TopicPartition,
        name: &str,
    ) -> Result<Arc<Folder>, Error> {
        match self.location(replica) {
            None => Ok(self.first().clone()),
            Some(ReplicaLocation::In(number)) => {
                let folder = &self.all[number];
                match folder.failure() {
                    None => Ok(folder.clone()),
                    Some(cause) => Err(Error::FolderOffline {
                        name: name.into(),
                        path: folder.path.clone(),
                        cause,
                    }),
                }
            }
            Some(ReplicaLocation::MissingFolder(id)) => Err(Error::FolderGone {
                name: name.into(),
                path: self.last_path(id),
                id,
                record: self.record_path(),
            }),
            Some(ReplicaLocation::Duplicated(first, second)) => Err(Error::TwoFolders {
                name: name.into(),
                first: self.all[first].path.clone(),
                second: self.all[second].path.clone(),
            }),
        }
    }

    fn last_path(&self, id: DirectoryId) -> PathBuf {
        self.last_seen.get(&id).cloned().unwrap_or_default()
    }

    /// Logs which folders are offline and how many partitions they hold.
    pub(crate) fn report(&self) {
        let mut gone: BTreeMap<DirectoryId, usize> = BTreeMap::new();
        for (_, place) in self.locations.lock().iter() {
            if let ReplicaLocation::MissingFolder(id) = place {
                *gone.entry(id).or_default() += 1;
            }
        }
        for (id, partitions) in gone {
            let folder = self.last_path(id);
            let known = self.record_path();
            tracing::error!(folder = %folder.display(), directory = %id, partitions, known_by = %known.display(), "the node was started without a data folder that has partitions; they are offline");
        }
        for folder in &self.all {
            if let Some(cause) = folder.failure() {
                let partitions = self.replicas_in(folder).len();
                tracing::error!(folder = %folder.path.display(), partitions, cause, "a data folder is offline, and the partitions in it");
            }
        }
    }
}

async fn read_record(runtime: &Runtime, first: &Path) -> Result<Record, Error> {
    let path = first.join(record::NAME);
    if !runtime
        .disk
        .exists(&path)
        .await
        .map_err(|error| Error::io(&path, error))?
    {
        return Ok(Record::default());
    }
    let content = runtime
        .disk
        .read(&path)
        .await
        .map_err(|error| Error::io(&path, error))?;
    Record::parse(&content).map_err(|problem| Error::FolderList { path, problem })
}
