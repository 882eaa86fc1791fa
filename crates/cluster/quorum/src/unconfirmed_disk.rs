//! Keeps a restarted member out of every majority while its disk may be a restored snapshot.
//!
//! A snapshot can lack entries that the member has acknowledged. If the other members that have them are absent, a majority
//! with this member would overwrite them. The member therefore takes part at once only if its disk is confirmed: by the
//! [`Witness`] in the machine's memory, by an operator ([`confirm_disk`]), or by [`Config::trusts_disk`].
//!
//! Otherwise it waits for a controller that has a majority without it, or for answers from so many voters that every majority
//! contains one of them. The newest of their logs has all committed entries, and the member supports no older one.

use crate::error::DiskContext;
use crate::handle::Shared;
use crate::raft_types::{LogPosition, ReplicaId};
use crate::service::FOLDER;
use crate::vote_guard::Round;
use crate::{Config, Error, Handle, identity};
use millstream_metadata::AwaitedBrokers;
use millstream_runtime::{Disk, FolderState, OpenMode, Runtime, Witness};
use millstream_types::{BrokerId, FolderIdentity};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// File in the quorum's folder while the node waits. An operator confirms the disk by removing it, so that no confirmation
/// can outlast the wait.
const WAITING: &str = "disk-unconfirmed";
/// Pause between two checks for the reports of absent replicas.
const PAUSE: Duration = Duration::from_millis(100);
/// Interval between log messages while the node waits.
const REPORT: Duration = Duration::from_secs(5);

/// Declares that the data folder of a waiting node is not a restored snapshot. The node continues.
///
/// # Errors
/// No node waits on the folder, or the folder can't be written.
pub async fn confirm_disk(disk: &dyn Disk, data_dir: &Path) -> Result<(), Error> {
    let path = waiting_file(data_dir);
    let is_waiting = disk.exists(&path).await.while_at("look for", &path)?
        && matches!(identity::lock(disk, data_dir).await, Err(Error::FolderInUse { .. }));
    if !is_waiting {
        return Err(Error::NotWaiting { path: data_dir.to_owned() });
    }
    disk.remove_file(&path).await.while_at("remove", &path)
}

pub(crate) fn waiting_file(data_dir: &Path) -> PathBuf {
    data_dir.join(FOLDER).join(WAITING)
}

/// Witnesses of the node's data folders, and their findings at the start.
#[derive(Default)]
pub(crate) struct Witnesses {
    /// One for each data folder, in the order of the settings. Empty without a store.
    pub all: Vec<Arc<Witness>>,
    /// Set if one of the folders lacks writes that this machine has seen.
    pub is_restored: bool,
    /// Set if every folder has all writes of the last process.
    is_current: bool,
    /// Set if the machine has no record of the last process.
    is_forgotten: bool,
    /// Set if the node expects other nodes, and the machine can't remember whether they have joined.
    pub may_predate_members: bool,
}

impl Witnesses {
    pub(crate) async fn open(runtime: &Runtime, config: &Config, identity: FolderIdentity, has_log: bool) -> Self {
        let Some(store) = &config.witness_store else { return Self { is_forgotten: has_log, ..Self::default() } };
        let mut witnesses = Self { is_current: true, ..Self::default() };
        for folder in std::iter::once(&config.data_dir).chain(&config.other_dirs) {
            let absolute = std::path::absolute(folder).unwrap_or_else(|_| folder.clone());
            let place = crate::frame::crc32c(absolute.as_os_str().as_encoded_bytes());
            let name = format!("{}-{}-{place:08x}", identity.cluster_id, identity.node_id);
            let witness = Witness::open(runtime, store, folder, &name).await;
            // An empty folder is a new or missing disk, which other checks notice.
            let is_used = has_log && runtime.disk.exists(&folder.join(FolderIdentity::FILE)).await.unwrap_or(false);
            witnesses.is_current &= !is_used || witness.state() == FolderState::Current;
            witnesses.is_forgotten |= is_used && witness.is_forgotten();
            if is_used && witness.state() == FolderState::Restored {
                tracing::warn!(folder = %folder.display(), "the data folder lacks writes that this machine has seen, so it was restored");
                witnesses.is_restored = true;
            }
            witnesses.all.push(Arc::new(witness));
        }
        witnesses
    }

    /// Returns whether the node's disk counts as having everything that its last process wrote.
    pub(crate) fn confirm(&self, config: &Config) -> bool {
        self.is_current || self.trusts(config)
    }

    /// Notes whether the machine has lost its memory of the folders, and lets it remember this process. A new container has no
    /// memory either, although its boot id is the same.
    pub(crate) async fn note_start(&mut self, config: &Config, has_rebooted: bool) {
        let is_forgotten = has_rebooted || self.is_forgotten;
        self.may_predate_members = is_forgotten && config.expects_members() && !self.confirm(config);
        // A restart of the process must not end the wait for a confirmation.
        if self.may_predate_members {
            return;
        }
        for witness in &self.all {
            if let Err(error) = witness.remember().await {
                tracing::debug!(%error, "could not write to cluster.witness.dir; a start with cluster settings may need a confirmation");
            }
        }
    }

    const fn trusts(&self, config: &Config) -> bool {
        config.trusts_disk && !self.is_restored
    }

    async fn start(&self) {
        for witness in &self.all {
            witness.start().await;
        }
    }
}

/// Starts the witnesses once the node has caught up. A single node that expects no others has no use for them.
pub(crate) async fn start_witnesses(quorum: Handle) {
    let (shared, mut images) = (quorum.shared(), quorum.watch());
    let was_restored = shared.witnesses.all.iter().any(|witness| witness.state() == FolderState::Restored);
    let is_needed = was_restored || shared.config.expects_members();
    // The handle keeps both senders alive.
    let _ = shared.broker_epoch.subscribe().wait_for(Option::is_some).await.map(drop);
    let _ = images.wait_for(|image| is_needed || image.has_several_brokers()).await.map(drop);
    shared.witnesses.start().await;
}

/// Logs that a restarted member may support with a vote or an acknowledgement.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Support {
    /// The disk is confirmed.
    #[default]
    Any,
    /// Too few voters have answered to rule out entries that the member has forgotten.
    Nobody,
    /// Logs that reach this entry.
    AtLeast(LogPosition),
}

impl Support {
    /// Returns the support that the answers of `round` justify for an unconfirmed disk.
    fn after(round: &Round, voters: &[ReplicaId]) -> Self {
        let is_in_every_majority = |voters: &[ReplicaId]| {
            voters.iter().filter(|voter| round.log_ends.contains_key(&voter.node)).count() >= voters.len().div_ceil(2)
        };
        let is_enough = is_in_every_majority(voters) && is_in_every_majority(&round.newest_voters);
        let newest = round.log_ends.values().map(|last| last.unwrap_or_default()).max().filter(|_| is_enough);
        let newest = round.controller_log_end.or(newest);
        newest.map_or(Self::Nobody, Self::AtLeast)
    }

    /// Returns whether the member may vote for a log that ends at `last`.
    pub(crate) fn covers(self, last: Option<LogPosition>) -> bool {
        match self {
            Self::Any => true,
            Self::Nobody => false,
            Self::AtLeast(newest) => last >= Some(newest),
        }
    }

    /// Returns whether the member may follow a leader. A leader of an earlier term may have missed its replacement.
    pub(crate) fn covers_leader(self, term: u64) -> bool {
        self.covers(Some((term, u64::MAX)))
    }
}

/// Wait for absent nodes, which an operator can end with [`confirm_disk`].
pub(crate) struct DiskWait<'a> {
    shared: &'a Shared,
    path: PathBuf,
    has_file: bool,
    reported_at: Option<Duration>,
}

impl<'a> DiskWait<'a> {
    pub(crate) fn new(shared: &'a Shared) -> Self {
        Self { shared, path: waiting_file(&shared.config.data_dir), has_file: false, reported_at: None }
    }

    /// Lets an operator confirm the disk from here on. After a disk error, the next call tries again.
    pub(crate) async fn allow_confirmation(&mut self) {
        self.has_file = self.has_file || self.shared.runtime.disk.open(&self.path, OpenMode::Append).await.is_ok();
    }

    pub(crate) async fn is_confirmed(&self) -> bool {
        self.has_file && !self.shared.runtime.disk.exists(&self.path).await.unwrap_or(true)
    }

    /// Logs which nodes are missing, at most once per [`REPORT`].
    pub(crate) fn report(&mut self, missing: &BTreeSet<BrokerId>) {
        let now = self.shared.runtime.clock.elapsed();
        if self.reported_at.is_some_and(|at| now - at < REPORT) {
            return;
        }
        self.reported_at = Some(now);
        let missing = missing.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(" and ");
        let folder = self.shared.config.data_dir.display();
        if missing.is_empty() {
            tracing::warn!(
                "this node can't tell whether its data folder {folder} is a snapshot from before other nodes joined, so it waits. If other nodes have joined, start them. If the folder was not restored, run `millstream cluster confirm-disk {folder}` on this machine. While the node stays alone, cluster.trust.disk=true avoids this wait"
            );
        } else if self.shared.witnesses.is_restored {
            tracing::warn!(
                "the data folder {folder} was restored, so this node waits for {missing}, which may have newer data. Start the missing nodes. If they are gone for good, `millstream cluster confirm-disk {folder}` continues without their data"
            );
        } else {
            tracing::warn!(
                "this node can't tell whether its data folder {folder} was restored from a snapshot, so it waits for {missing}. Start the missing nodes. If they stay down or have lost their disks, and this folder was not restored, run `millstream cluster confirm-disk {folder}` on this machine"
            );
        }
    }
}

impl Handle {
    /// Witnesses of the data folders, in the order of the settings. Writers of records must advance them.
    #[must_use]
    pub fn witnesses(&self) -> &[Arc<Witness>] {
        &self.shared().witnesses.all
    }

    pub(crate) fn support(&self) -> Support {
        self.shared().vote_guard.lock().as_ref().map_or(Support::Any, |guard| guard.support)
    }

    /// Widens the support of a member as far as a round of answers, or a confirmation of its disk, allows.
    pub(crate) async fn widen_support(&self, round: &Round, voters: &[ReplicaId], wait: &mut DiskWait<'_>) {
        let (shared, justified) = (self.shared(), Support::after(round, voters));
        let support = match self.support() {
            Support::Any => return,
            _ if wait.is_confirmed().await => {
                tracing::info!("the data folder is confirmed; the node takes part in majorities");
                shared.witnesses.start().await;
                self.confirm_logs().await;
                Support::Any
            }
            earlier if justified == Support::Nobody => earlier,
            // The newest entry of an earlier round may have been uncommitted, and be gone now.
            _ => justified,
        };
        if let Some(guard) = &mut *shared.vote_guard.lock() {
            guard.support = support;
        }
        if support == Support::Any {
            return;
        }
        wait.allow_confirmation().await;
        // The voter with the newest log may have answered once, and then died.
        if justified == Support::Nobody {
            let nodes = voters.iter().chain(&round.newest_voters).map(|voter| voter.node);
            wait.report(&nodes.filter(|node| *node != self.node_id() && !round.log_ends.contains_key(node)).collect());
        }
    }

    /// Stores that the node has registered, and therefore has all committed entries.
    pub(crate) async fn note_caught_up(&self) -> Result<(), Error> {
        let shared = self.shared();
        // The file exists only after a wait, and counts only during one.
        let _ = shared.runtime.disk.remove_file(&waiting_file(&shared.config.data_dir)).await;
        let stored = shared.hard.update(|stored| (stored.lost_writes, stored.has_rebooted) = (false, false)).await;
        stored.while_at("write", &shared.config.data_dir)
    }

    /// Waits until all replicas, also absent ones, have reported the partitions that this node would lead on an unconfirmed disk.
    /// An absent replica may have left the eligible ones after a failure of its own, and still have more records.
    pub(crate) async fn wait_for_absent_replicas(&self) {
        let shared = self.shared();
        let is_exempt =
            shared.past.is_accepted || shared.witnesses.trusts(&shared.config) || self.state().voters.len() < 2;
        if is_exempt || !shared.hard.get().await.has_unconfirmed_logs {
            return;
        }
        let mut wait = DiskWait::new(shared);
        loop {
            let missing = AwaitedBrokers::of(&self.image(), self.node_id()).reporters;
            if missing.is_empty() || wait.is_confirmed().await {
                break;
            }
            wait.allow_confirmation().await;
            wait.report(&missing);
            shared.runtime.clock.sleep(PAUSE).await;
        }
        // The file is gone after a confirmation.
        let _ = shared.runtime.disk.remove_file(&wait.path).await;
    }

    /// Stores that the node may lead with the logs that it has.
    pub(crate) async fn confirm_logs(&self) {
        if let Err(error) = self.shared().hard.update(|stored| stored.has_unconfirmed_logs = false).await {
            tracing::warn!(%error, "could not store that the logs are confirmed; the node may wait for absent replicas");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn support(voters: u64, answers: &[(u64, LogPosition)]) -> Support {
        let log_ends = answers.iter().map(|(member, last)| (ReplicaId::from(*member).node, Some(*last))).collect();
        Support::after(&Round { log_ends, ..Round::default() }, &(1..=voters).map(ReplicaId::from).collect::<Vec<_>>())
    }

    #[test]
    fn the_answers_must_include_a_voter_of_every_majority() {
        assert_eq!(support(2, &[(2, (1, 5))]), Support::AtLeast((1, 5)));
        assert_eq!(support(3, &[(2, (1, 5)), (4, (1, 5))]), Support::Nobody, "node 4 is no voter");
        assert_eq!(support(3, &[(2, (1, 5)), (3, (2, 4))]), Support::AtLeast((2, 4)));
        assert_eq!(support(5, &[(2, (1, 5)), (3, (1, 5))]), Support::Nobody);
        assert_eq!(support(5, &[(2, (1, 5)), (3, (1, 6)), (5, (1, 5))]), Support::AtLeast((1, 6)));
    }

    #[test]
    fn voters_that_have_joined_after_the_snapshot_count_too() {
        let voters = |count: u64| (1..=count).map(ReplicaId::from).collect::<Vec<_>>();
        let log_ends = [2, 3].map(|node| (BrokerId(node), Some((1, 5)))).into();
        let round = Round { log_ends, newest_voters: voters(5), ..Round::default() };
        assert_eq!(Support::after(&round, &voters(3)), Support::Nobody);
    }

    #[test]
    fn older_logs_and_leaders_of_earlier_terms_get_no_support() {
        let support = Support::AtLeast((3, 20));
        assert!(support.covers(Some((3, 20))) && support.covers(Some((4, 1))) && support.covers_leader(3));
        assert!(!support.covers(Some((3, 19))) && !support.covers(None) && !support.covers_leader(2));
    }
}
