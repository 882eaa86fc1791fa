//! Check and repair of the metadata in a data folder that no node uses. A repair keeps every
//! readable decision. The old files get the ending `.damaged`.

use crate::Error;
use crate::error::DiskContext;
use crate::lifecycle::identity::lock;
use crate::lifecycle::service::FOLDER;
use crate::log::entry_codec::{encode_entries, encode_entry};
use crate::log::frame::{frame, header};
use crate::log::hard_state::{self, HardState, StoredState};
use crate::log::recovery::{MAGIC, numbers, segment_path};
use crate::log::snapshot_file;
use crate::raft_types::{
    Entry, LogId, Payload, Peer, Proposal, ReplicaId, SnapshotMeta, StoredMembership, Vote, log_id,
};
use crate::restore::copied_folder::check_has_metadata;
use crate::restore::salvage::{File, MetadataDamage, Salvaged, Scanned};
use bytes::BytesMut;
use millstream_metadata::removal::{self, Recovery};
use millstream_metadata::{Image, PartitionRecord, Record, TopicConfigRecord, TopicRecord};
use millstream_runtime::Runtime;
use millstream_types::{FolderIdentity, LeaderEpoch, PartitionIndex, TopicId};
use openraft::entry::RaftEntry;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Number of entries per frame of a repaired log.
const ENTRIES_PER_FRAME: usize = 1_000;

/// Terms that a recovered quorum skips, because the lost voters may have used the next ones.
const RECOVERY_TERMS: u64 = 1_000;

/// Makes the stopped node of this data folder a cluster of its own, with all that the folder has.
///
/// # Errors
/// The folder is in use, has no metadata or damaged ones, or can't be written. The call can be
/// repeated.
pub async fn recover_quorum(runtime: &Runtime, data_dir: &Path) -> Result<Recovery, Error> {
    check_has_metadata(&*runtime.disk, data_dir).await?;
    let _lock = lock(&*runtime.disk, data_dir).await?;
    let unusable = || Error::Unrepairable {
        path: data_dir.join(FOLDER),
        reason: "they are damaged or empty; recover from the data folder of another node",
    };
    let closed = ClosedMetadata::open(runtime, data_dir).await?;
    let closed = closed
        .filter(|closed| closed.damages().is_empty())
        .ok_or_else(unusable)?;
    let own = closed.identity;
    let Salvaged {
        mut entries, image, ..
    } = closed.read_entries()?;
    let decision = removal::keep_only(&image, own.node)?;
    let last = entries
        .last()
        .map(|entry| entry.log_id)
        .or(closed.purged())
        .ok_or_else(unusable)?;
    let vote = closed.stored.as_ref().and_then(|stored| stored.vote);
    let term = vote
        .map_or(0, |vote| vote.leader_id.term)
        .max(last.leader_id.term)
        + RECOVERY_TERMS;
    let members =
        openraft::Membership::new(vec![[own].into()], BTreeMap::from([(own, Peer::default())]));
    let members = Payload::Membership(members.map_err(|_| unusable())?);
    let records = Payload::Normal(Proposal {
        term,
        records: Arc::new(decision.records),
    });
    entries.push(Entry::new(log_id(term, last.index + 1), members));
    entries.push(Entry::new(log_id(term, last.index + 2), records));
    closed
        .replace_log(runtime, &entries, ".before-recovery")
        .await?;
    let state = HardState::open(runtime.disk.clone(), &closed.dir).await?;
    let update = state.update(|stored| {
        stored.vote = Some(Vote::new(term, own));
        stored.purged = closed.purged();
        stored.clean_end = None;
        stored.copied = None;
        stored.forked = false;
        stored.diverged = false;
    });
    update.await.disk_context("write", &closed.dir)?;
    Ok(decision.answer)
}

/// A topic whose partitions are in the data folder. If the metadata have lost it, a repair creates
/// it again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundTopic {
    pub id: TopicId,
    pub name: String,
    /// Last leader epoch of each partition.
    pub partitions: BTreeMap<PartitionIndex, LeaderEpoch>,
    /// Options for the new topic.
    pub configs: BTreeMap<String, String>,
}

/// Metadata of a data folder that no node uses.
pub struct ClosedMetadata {
    dir: PathBuf,
    identity: ReplicaId,
    snapshot: Option<(SnapshotMeta, Image)>,
    numbers: Vec<u64>,
    stored: Option<StoredState>,
    scanned: Scanned,
    /// Damage of the snapshot and of the state file.
    others: Vec<MetadataDamage>,
}

impl ClosedMetadata {
    /// Reads the metadata without changing them. Returns `None` if the folder has none.
    ///
    /// # Errors
    /// Disk errors; a newer version has written the files.
    pub async fn open(runtime: &Runtime, data_dir: &Path) -> Result<Option<Self>, Error> {
        let disk = &*runtime.disk;
        let dir = data_dir.join(FOLDER);
        if !disk.exists(&dir).await.disk_context("look for", &dir)? {
            return Ok(None);
        }
        let meta = data_dir.join(FolderIdentity::FILE);
        let content = disk.read(&meta).await.disk_context("read", &meta)?;
        let identity = FolderIdentity::parse(&content).map_err(|error| Error::Corrupt {
            path: meta,
            position: 0,
            reason: error.to_string(),
        })?;
        let mut others = Vec::new();
        let stored = collect_damage(hard_state::read(disk, &dir).await, &mut others)?;
        let snapshot =
            collect_damage(snapshot_file::load(disk, &dir).await, &mut others)?.flatten();
        let numbers = numbers(disk, &dir).await?;
        let clean_end = stored.as_ref().and_then(|stored| stored.clean_end);
        let mut scanned = Scanned::default();
        for (place, number) in numbers.iter().enumerate() {
            let path = segment_path(&dir, *number);
            if place > 0 && numbers[place - 1] + 1 != *number {
                let problem = format!("file {} of the log before it is missing", number - 1);
                scanned.damages.push(MetadataDamage {
                    path: path.clone(),
                    position: 0,
                    bytes: 0,
                    problem,
                });
            }
            let content = disk.read(&path).await.disk_context("read", &path)?;
            let is_last = place + 1 == numbers.len();
            scanned.read(&File {
                path: &path,
                number: *number,
                content: &content,
                clean_end,
                is_last,
            })?;
        }
        let identity = ReplicaId {
            node: identity.node_id,
            directory: identity.directory,
        };
        let snapshot = snapshot.map(|(meta, image, _)| (meta, image));
        Ok(Some(Self {
            dir,
            identity,
            snapshot,
            numbers,
            stored,
            scanned,
            others,
        }))
    }

    /// Returns the damage, file by file.
    #[must_use]
    pub fn damages(&self) -> Vec<MetadataDamage> {
        self.others
            .iter()
            .chain(&self.scanned.damages)
            .cloned()
            .collect()
    }

    /// Returns the metadata after the last entry of the log, which need not be committed.
    ///
    /// # Errors
    /// The snapshot or an entry is missing, or an entry can't be applied.
    pub fn image(&self) -> Result<Image, Error> {
        let salvaged = self.read_entries()?;
        match salvaged.unreadable.iter().chain(&salvaged.dependent).min() {
            None => Ok(salvaged.image),
            Some(index) => Err(Error::Corrupt {
                path: self.dir.clone(),
                position: 0,
                reason: format!("entry {index} is missing or can't be applied"),
            }),
        }
    }

    /// Describes what a repair loses, one sentence per line. `found` are the topics in the data
    /// folder.
    ///
    /// # Errors
    /// [`Error::Unrepairable`] if no repair is possible.
    pub fn losses(&self, found: &[FoundTopic]) -> Result<Vec<String>, Error> {
        let salvaged = self.salvage()?;
        let mut losses = Vec::new();
        let mut count = |entries: &[u64], what: &str| {
            if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
                losses.push(format!(
                    "{} decisions {what} (entries {first} to {last})",
                    entries.len()
                ));
            }
        };
        count(&salvaged.unreadable, "that can't be read");
        count(&salvaged.dependent, "that depend on them");
        for topic in lost(found, &salvaged.image) {
            let partitions = topic.partitions.len();
            losses.push(format!(
                "the options of topic {:?}; the topic itself is created again from its {partitions} partitions",
                topic.name
            ));
        }
        Ok(losses)
    }

    /// Writes a new log with everything that is readable, and renames the old files. Returns their
    /// new paths.
    ///
    /// # Errors
    /// As [`Self::losses`], and disk errors. The call can be repeated.
    pub async fn repair(
        &self,
        runtime: &Runtime,
        found: &[FoundTopic],
    ) -> Result<Vec<PathBuf>, Error> {
        let mut salvaged = self.salvage()?;
        let purged = self.purged();
        self.restore_membership(&mut salvaged);
        let last = salvaged.entries.last().map(|entry| entry.log_id).or(purged);
        if let Some(last) = last {
            let created = self.recreation_entry(last, lost(found, &salvaged.image));
            salvaged.entries.extend(created);
        }
        let kept = self
            .replace_log(runtime, &salvaged.entries, ".damaged")
            .await?;
        let term = last.map_or(0, |last| last.leader_id.term);
        let vote = self.stored.as_ref().and_then(|stored| stored.vote);
        let state = HardState::open(runtime.disk.clone(), &self.dir).await?;
        let update = state.update(|stored| {
            stored.vote = vote.or_else(|| Some(Vote::new(term, self.identity)));
            (stored.purged, stored.clean_end) = (purged, None);
        });
        update.await.disk_context("write", &self.dir)?;
        Ok(kept)
    }

    /// Writes a log with `entries`, and gives the old files the `ending`. Returns their new paths.
    async fn replace_log(
        &self,
        runtime: &Runtime,
        entries: &[Entry],
        ending: &str,
    ) -> Result<Vec<PathBuf>, Error> {
        let disk = &*runtime.disk;
        let number = self.numbers.last().map_or(1, |last| last + 1);
        let path = segment_path(&self.dir, number);
        let content = file(number, entries).disk_context("encode", &path)?;
        disk.write_atomic(&path, content.freeze())
            .await
            .disk_context("write", &path)?;
        let old = self
            .numbers
            .iter()
            .map(|number| segment_path(&self.dir, *number));
        let mut kept = Vec::new();
        for path in old.chain(self.others.iter().map(|damage| damage.path.clone())) {
            let mut copy = path.clone().into_os_string();
            copy.push(ending);
            let copy = PathBuf::from(copy);
            disk.rename(&path, &copy)
                .await
                .disk_context("rename", &path)?;
            kept.push(copy);
        }
        disk.sync_dir(&self.dir)
            .await
            .disk_context("sync", &self.dir)?;
        Ok(kept)
    }

    /// Last entry of the snapshot.
    fn purged(&self) -> Option<LogId> {
        self.snapshot.as_ref()?.0.last_log_id
    }

    fn salvage(&self) -> Result<Salvaged, Error> {
        let salvaged = self.read_entries()?;
        if self
            .membership(&salvaged)
            .is_some_and(|members| members.voter_ids().count() > 1)
        {
            return Err(Error::Unrepairable {
                path: self.dir.clone(),
                reason: "the quorum has other nodes, which have the metadata: remove this node and add it again",
            });
        }
        Ok(salvaged)
    }

    fn read_entries(&self) -> Result<Salvaged, Error> {
        let unrepairable = |reason: &'static str| Error::Unrepairable {
            path: self.dir.clone(),
            reason,
        };
        let is_whole = self
            .scanned
            .entries
            .keys()
            .next()
            .is_none_or(|first| *first == 0);
        let has_purged = self
            .stored
            .as_ref()
            .map_or(!is_whole, |stored| stored.purged.is_some());
        if self.snapshot.is_none() && has_purged {
            return Err(unrepairable(
                "no snapshot is readable, and the log has only the decisions after it",
            ));
        }
        let (first, term) = match self
            .snapshot
            .as_ref()
            .and_then(|(meta, _)| meta.last_log_id)
        {
            Some(last) => (last.index + 1, last.leader_id.term),
            None => (0, 0),
        };
        let image = self
            .snapshot
            .as_ref()
            .map(|(_, image)| image.clone())
            .unwrap_or_default();
        Ok(Salvaged::of(
            self.scanned.entries.clone(),
            (first, term),
            image,
        ))
    }

    /// Last known members of the quorum.
    fn membership(&self, salvaged: &Salvaged) -> Option<StoredMembership> {
        let of_entry = |entry: &Entry| match &entry.payload {
            Payload::Membership(members) => {
                Some(StoredMembership::new(Some(entry.log_id), members.clone()))
            }
            Payload::Blank | Payload::Normal(_) => None,
        };
        let stored = || {
            self.snapshot
                .as_ref()
                .map(|(meta, _)| meta.last_membership.clone())
        };
        salvaged
            .entries
            .iter()
            .rev()
            .find_map(of_entry)
            .or_else(stored)
    }

    /// Replaces the first blank entry by the membership of a single node if the damage removed it.
    fn restore_membership(&self, salvaged: &mut Salvaged) {
        if self
            .membership(salvaged)
            .is_some_and(|members| members.voter_ids().count() > 0)
        {
            return;
        }
        let members = BTreeMap::from([(self.identity, Peer::default())]);
        let blank = salvaged
            .entries
            .iter_mut()
            .find(|entry| matches!(entry.payload, Payload::Blank));
        if let (Some(entry), Ok(members)) = (
            blank,
            openraft::Membership::new(vec![[self.identity].into()], members),
        ) {
            entry.payload = Payload::Membership(members);
        }
    }

    /// Creates an entry that creates lost topics again.
    fn recreation_entry<'a>(
        &self,
        last: LogId,
        lost: impl Iterator<Item = &'a FoundTopic>,
    ) -> Option<Entry> {
        let mut records = Vec::new();
        for topic in lost {
            records.push(Record::Topic(TopicRecord {
                id: topic.id,
                name: topic.name.clone(),
            }));
            let config = |(name, value): (&String, &String)| {
                Record::TopicConfig(TopicConfigRecord {
                    topic: topic.id,
                    name: name.clone(),
                    value: Some(value.clone()),
                })
            };
            records.extend(topic.configs.iter().map(config));
            let count = topic
                .partitions
                .keys()
                .next_back()
                .map_or(0, |last| last.0 + 1);
            records.extend((0..count).map(PartitionIndex).map(|partition| {
                let epoch = topic.partitions.get(&partition).map_or(-1, |epoch| epoch.0);
                Record::Partition(PartitionRecord {
                    topic: topic.id,
                    partition,
                    leader: self.identity.node,
                    leader_epoch: LeaderEpoch(epoch + 1),
                    partition_epoch: 0,
                    replicas: vec![self.identity.node],
                    isr: vec![self.identity.node],
                })
            }));
        }
        if records.is_empty() {
            return None;
        }
        let term = last.leader_id.term;
        let payload = Payload::Normal(Proposal {
            term,
            records: Arc::new(records),
        });
        Some(Entry::new(log_id(term, last.index + 1), payload))
    }
}

/// Topics in the data folder that the metadata do not have.
fn lost<'a>(found: &'a [FoundTopic], image: &'a Image) -> impl Iterator<Item = &'a FoundTopic> {
    found
        .iter()
        .filter(|topic| image.topic(topic.id).is_none() && image.topic_named(&topic.name).is_none())
}

/// Separates damage from other errors.
fn collect_damage<T>(
    read: Result<T, Error>,
    damages: &mut Vec<MetadataDamage>,
) -> Result<Option<T>, Error> {
    match read {
        Ok(content) => Ok(Some(content)),
        Err(Error::Corrupt {
            path,
            position,
            reason,
        }) => {
            damages.push(MetadataDamage {
                path,
                position,
                bytes: 0,
                problem: reason,
            });
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Encodes a log file.
fn file(number: u64, entries: &[Entry]) -> std::io::Result<BytesMut> {
    let mut content = BytesMut::from(&header(MAGIC, number)[..]);
    for group in entries.chunks(ENTRIES_PER_FRAME) {
        let encoded = group
            .iter()
            .map(encode_entry)
            .collect::<Result<Vec<_>, _>>()?;
        content.extend_from_slice(&frame(&encode_entries(None, &encoded)?)?);
    }
    Ok(content)
}
