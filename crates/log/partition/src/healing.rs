//! Repairs damaged replicas with the records of the other replicas.
//!
//! ```text
//!   damage --a replica has the batches--------------------> write them over the damage
//!          --the log of the leader is intact--------------> delete the log, and copy it again
//!          --no replica has them, and an operator agrees--> replace them with empty batches
//! ```
//!
//! Only the last step loses a record that this replica alone has. Replicas that are damaged at
//! different places therefore repair each other, and the last in-sync replica can use one that is
//! out of sync. Until its repair a replica counts as offline, so that another one leads.

use crate::folders::{reopen, scan};
use crate::service::{Shared, Slot};
use crate::{Error, PartitionHandle, Partitions, lost_records, open};
use async_trait::async_trait;
use millstream_metadata::Partition as State;
use millstream_runtime::Backoff;
use millstream_storage::{
    ClosedPartition, Damage, Error as LogError, INTACT_BYTES, Intact, MarkerFile, Recovery,
    folder_name,
};
use millstream_types::{BrokerId, ErrorKind, Offset, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Pause between two searches for damaged replicas.
const PAUSE: Duration = Duration::from_secs(1);
/// Pause after attempts that have repaired nothing.
const BACKOFF: Backoff = Backoff::new(PAUSE, Duration::from_secs(15));

/// Port to the replicas on other nodes.
#[async_trait]
pub trait Replicas: Send + Sync {
    /// Runs [`Partitions::read_intact`] on another node. Returns `None` if that fails.
    async fn read_intact(
        &self,
        node: BrokerId,
        partition: TopicPartition,
        offsets: Range<Offset>,
    ) -> Option<Intact>;
}

impl Partitions {
    /// Repairs damaged replicas from now on.
    pub fn start_healing(&self, replicas: Arc<dyn Replicas>) {
        let healer = Healer {
            shared: self.0.clone(),
            replicas,
            consents: BTreeSet::new(),
            marked: BTreeSet::new(),
            retries: BTreeMap::new(),
        };
        self.0.tasks.spawn("healing", healer.run());
    }

    /// Returns the first intact batches at these offsets, for the repair of another replica. It
    /// works in any role, and also for a log that is too damaged to be opened.
    ///
    /// # Errors
    /// As [`Partitions::get`], and I/O errors.
    pub async fn read_intact(
        &self,
        partition: TopicPartition,
        offsets: Range<Offset>,
    ) -> Result<Intact, Error> {
        if let Ok(handle) = self.get(partition) {
            let intact = handle.0.log.read_intact(&offsets).await;
            handle.0.count_damage();
            return intact.map_err(|error| handle.0.failed(error));
        }
        let _open_guard = self.0.open_lock.lock().await;
        let target = Target::of(&self.0, partition).filter(|target| target.open.is_none());
        let target = target.ok_or(Error::NotOpen { partition })?;
        let read = async {
            let closed = ClosedPartition::open(&self.0.runtime, &target.path).await?;
            closed.read_intact(&offsets).await
        };
        read.await.map_err(|error| Error::Storage {
            name: target.name.as_str().into(),
            source: Arc::new(error),
        })
    }
}

/// A replica that is open, or whose damage keeps it from being opened.
struct Target {
    id: TopicPartition,
    name: String,
    path: PathBuf,
    open: Option<PartitionHandle>,
    is_compacted: bool,
    state: State,
}

impl Target {
    fn of(shared: &Shared, id: TopicPartition) -> Option<Self> {
        let open = match shared.partitions.read().get(&id)? {
            Slot::Open(handle) => Some(handle.clone()),
            Slot::Failed(error) if is_damaged_log(error) => None,
            Slot::Failed(_) => return None,
        };
        let topic = shared.image.borrow().topic(id.topic)?.clone();
        let name = folder_name(&topic.name, id.partition);
        let folder = shared.folders.folder_of(id, &name).ok()?;
        Some(Self {
            id,
            path: folder.path.join(&name),
            name,
            open,
            is_compacted: topic.config.compact,
            state: topic.partition(id.partition)?.clone(),
        })
    }
}

fn is_damaged_log(error: &Error) -> bool {
    matches!(error, Error::Storage { .. }) && error.kind() == ErrorKind::Corrupt
}

/// Change of the files of a replica that is closed.
enum Change<'a> {
    Patch(&'a Damage, &'a Intact),
    Delete,
    GiveUp(&'a [Damage]),
}

/// Result of the search for a copy of damaged batches.
#[derive(PartialEq, Eq)]
enum Search {
    Patched,
    /// A replica has not answered, or has records there that can't be written in place.
    Undecided,
    NoReplicaHasThem,
}

struct Healer {
    shared: Arc<Shared>,
    replicas: Arc<dyn Replicas>,
    /// Replicas with [`MarkerFile::LOSS_ACCEPTED`].
    consents: BTreeSet<TopicPartition>,
    /// Indexes of the data folders with [`MarkerFile::REPLICATED`].
    marked: BTreeSet<usize>,
    /// Failed attempts of a replica, and the time of the next one.
    retries: BTreeMap<TopicPartition, (u32, Duration)>,
}

impl Healer {
    async fn run(mut self) {
        let shared = self.shared.clone();
        let shutdown = shared.tasks.shutdown();
        let mut images = shared.image.clone();
        self.read_markers().await;
        loop {
            let has_consents = !self.consents.is_empty();
            let due = async {
                shared.runtime.clock.sleep(PAUSE).await;
                // A single node needs no timer.
                let several = images.wait_for(|image| has_consents || image.has_several_brokers());
                several.await.is_ok()
            };
            tokio::select! {
                biased;
                () = shutdown.requested() => return,
                is_due = due => if !is_due { return },
            }
            self.mark_folders().await;
            self.look_for_damage().await;
            self.heal_all().await;
        }
    }

    async fn read_markers(&mut self) {
        let shared = self.shared.clone();
        let disk = &*shared.runtime.disk;
        for folder in shared.folders.all() {
            if let Ok(true) = MarkerFile::REPLICATED.is_in(disk, &folder.path).await {
                self.marked.insert(folder.index);
            }
        }
        if self.marked.is_empty() {
            return;
        }
        let ids: Vec<TopicPartition> = shared.partitions.read().keys().copied().collect();
        for id in ids {
            if let Some(target) = Target::of(&shared, id)
                && let Ok(true) = MarkerFile::LOSS_ACCEPTED.is_in(disk, &target.path).await
            {
                self.consents.insert(id);
            }
        }
    }

    async fn mark_folders(&mut self) {
        let shared = self.shared.clone();
        let disk = &*shared.runtime.disk;
        for folder in shared.folders.all() {
            if folder.is_online()
                && !self.marked.contains(&folder.index)
                && let Ok(()) = MarkerFile::REPLICATED.write(disk, &folder.path).await
            {
                self.marked.insert(folder.index);
            }
        }
    }

    /// A leader sends its own recent records unchecked, so their receivers notice damage first.
    /// A follower can ask it to check. A client can only read again.
    async fn look_for_damage(&self) {
        for handle in self.shared.open() {
            let end = handle.0.log.log_end();
            handle.0.sample_below.store(end.0, Ordering::Relaxed);
            let Some(offset) = handle.0.damaged_on_leader.lock().take() else {
                continue;
            };
            let leader = handle.0.replica.lock().assignment().leader;
            self.read(leader, handle.0.id, offset..offset + 1).await;
        }
    }

    async fn heal_all(&mut self) {
        let shared = self.shared.clone();
        let mut damaged = self.consents.clone();
        damaged.extend(shared.partitions.read().iter().filter_map(|(id, slot)| {
            let is_damaged = match slot {
                Slot::Open(handle) => handle.0.log.damage_count() > 0,
                Slot::Failed(error) => is_damaged_log(error),
            };
            is_damaged.then_some(*id)
        }));
        self.retries.retain(|id, _| damaged.contains(id));
        for id in damaged {
            let (failures, due) = self.retries.get(&id).copied().unwrap_or_default();
            let target = Target::of(&shared, id).filter(|_| shared.runtime.clock.elapsed() >= due);
            let Some(target) = target else { continue };
            let outcome = self.heal(&target).await;
            if let Err(error) = &outcome {
                tracing::warn!(partition = target.name, %error, "could not repair a replica; trying again");
            }
            if matches!(outcome, Ok(true)) {
                self.retries.remove(&id);
            } else {
                let due = shared.runtime.clock.elapsed() + BACKOFF.delay(failures);
                self.retries.insert(id, (failures.saturating_add(1), due));
            }
        }
    }

    /// Returns whether the replica has changed.
    async fn heal(&mut self, target: &Target) -> Result<bool, LogError> {
        let has_consent = self.consents.contains(&target.id);
        if target.state.replicas.len() == 1 && !has_consent {
            return Ok(false);
        }
        let damages = self.damages(target, has_consent).await?;
        if damages.is_empty() && target.open.is_some() {
            let disk = &*self.shared.runtime.disk;
            MarkerFile::LOSS_ACCEPTED.remove(disk, &target.path).await?;
            self.consents.remove(&target.id);
            return Ok(false);
        }
        let mut is_patched = false;
        let mut lost = Vec::new();
        for damage in &damages {
            match self.search(target, damage).await? {
                // The log has been opened again.
                Search::Patched if target.open.is_none() => return Ok(true),
                Search::Patched => is_patched = true,
                Search::Undecided => {}
                Search::NoReplicaHasThem => lost.push(damage.offsets.clone()),
            }
        }
        if is_patched {
            return Ok(true);
        }
        if self.has_intact_leader(target).await {
            return self.change(target, Change::Delete).await;
        }
        if has_consent && !damages.is_empty() && lost.len() == damages.len() {
            return self.change(target, Change::GiveUp(&damages)).await;
        }
        if let Some(handle) = &target.open {
            *handle.0.lost_everywhere.lock() = lost;
        }
        Ok(false)
    }

    /// With a consent, the result also has missing records, and the damage that no reader has met.
    async fn damages(&self, target: &Target, has_consent: bool) -> Result<Vec<Damage>, LogError> {
        if let Some(handle) = target.open.as_ref().filter(|_| !has_consent) {
            return Ok(handle.0.log.damages());
        }
        let closed = ClosedPartition::open(&self.shared.runtime, &target.path).await?;
        let damages = closed.damages().await?;
        if let Some(handle) = &target.open {
            for damage in damages.iter().filter(|damage| !damage.bytes.is_empty()) {
                let from = damage.offsets.start;
                handle.0.find_damage(from, INTACT_BYTES).await?;
            }
        }
        Ok(damages)
    }

    /// Asks the other replicas for the damaged batches, and writes the first copy that fits.
    async fn search(&self, target: &Target, damage: &Damage) -> Result<Search, LogError> {
        let mut search = Search::NoReplicaHasThem;
        let others = target.state.replicas.iter().copied();
        let others: Vec<BrokerId> = others
            .filter(|node| *node != self.shared.config.local)
            .collect();
        for node in others {
            let Some(copy) = self.read(node, target.id, damage.offsets.clone()).await else {
                search = Search::Undecided;
                continue;
            };
            if copy.batches.iter().any(|batch| batch.record_count() > 0) {
                search = Search::Undecided;
            }
            let is_patched = match &target.open {
                _ if copy.batches.is_empty() => false,
                Some(handle) => {
                    let patched = handle.0.log.patch(damage, &copy).await;
                    handle.0.count_damage();
                    patched?
                }
                None => self.change(target, Change::Patch(damage, &copy)).await?,
            };
            if is_patched {
                let first = damage.offsets.start.0;
                tracing::warn!(partition = target.name, first, %node, "repaired damaged records with those of another replica; check the disk");
                return Ok(Search::Patched);
            }
        }
        Ok(search)
    }

    /// Reads the whole log of the leader, because this replica may have the only intact copy of
    /// other records.
    async fn has_intact_leader(&self, target: &Target) -> bool {
        let leader = target.state.leader;
        if !self.may_delete(target) || target.state.offline.contains(&leader) {
            return false;
        }
        let open = target.open.as_ref();
        let end = open.map_or(Offset(i64::MAX), |handle| handle.0.log.log_end());
        let mut from = Offset::ZERO;
        while let Some(intact) = self.read(leader, target.id, from..end).await {
            match intact.batches.last() {
                _ if intact.skips_damage => break,
                Some(last) => from = last.next_offset(),
                None => return true,
            }
        }
        false
    }

    /// Returns whether the same other node still leads. A log that was open reports its loss before
    /// it takes a role again, but one that was never open can't notice it.
    fn may_delete(&self, target: &Target) -> bool {
        let local = self.shared.config.local;
        let image = self.shared.image.borrow();
        image.partition(target.id).is_some_and(|state| {
            state.leader_epoch == target.state.leader_epoch
                && ![BrokerId::NONE, local].contains(&state.leader)
                && (target.open.is_some() || !state.is_eligible(local))
        })
    }

    /// Closes the replica, changes its files, and opens it again. Returns whether they have changed.
    async fn change(&self, target: &Target, change: Change<'_>) -> Result<bool, LogError> {
        let shared = &self.shared;
        let id = target.id;
        let _pause = shared.cleaners.pause(&*shared.runtime.clock, id).await;
        let _open_guard = shared.open_lock.lock().await;
        let topic = shared.image.borrow().topic(id.topic).cloned();
        let current = Target::of(shared, id).filter(|current| {
            current.path == target.path && current.open.is_some() == target.open.is_some()
        });
        let folder = shared.folders.folder_of(id, &target.name);
        let (Some(topic), Some(current), Ok(folder)) = (topic, current, folder) else {
            return Ok(false);
        };
        if matches!(change, Change::Delete) && !self.may_delete(target) {
            return Ok(false);
        }
        if let Some(handle) = &current.open {
            handle.0.is_moving.store(true, Ordering::Release);
            reopen::retire(shared, &handle.0).await;
        }
        let closed = ClosedPartition::open(&shared.runtime, &target.path);
        let changed = async {
            match change {
                Change::Patch(damage, copy) => {
                    closed.await?.patch(damage, copy, target.is_compacted).await
                }
                Change::Delete => {
                    tracing::warn!(
                        partition = target.name,
                        "copying a damaged replica from its leader again; check the disk"
                    );
                    Ok(scan::remove_replica(shared, &folder, (&topic.name, id)).await)
                }
                Change::GiveUp(damages) => {
                    let closed = closed.await?;
                    // The log was open while the other replicas were asked.
                    if closed.damages().await? != damages {
                        return Ok(false);
                    }
                    for one in closed.repair(damages).await? {
                        tracing::warn!(partition = target.name, offsets = ?one.damage.offsets, keeps_records = one.keeps_records, "no replica has these records; their loss was accepted with `millstream log repair`");
                    }
                    Ok(true)
                }
            }
        };
        let changed = Box::pin(changed).await;
        let recovery = Recovery {
            clean: false,
            same_boot: current.open.is_some() || folder.recovery().same_boot,
        };
        Box::pin(open::reopen(shared, &topic, id.partition, recovery)).await;
        lost_records::report_losses(shared).await;
        shared.changed();
        changed
    }

    async fn read(
        &self,
        node: BrokerId,
        id: TopicPartition,
        offsets: Range<Offset>,
    ) -> Option<Intact> {
        let shutdown = self.shared.tasks.shutdown();
        tokio::select! {
            biased;
            () = shutdown.requested() => None,
            intact = self.replicas.read_intact(node, id, offsets) => intact,
        }
    }
}
