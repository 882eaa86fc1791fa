//! Detects an old data folder by what the other members remember, and a folder that has lost its
//! metadata.
//!
//! Before the Raft library starts, the member asks the others what they remember of it. If they
//! remember more than the disk, the folder is old, even if it is a snapshot of the whole disk that
//! does not look like a copy. `restore/copied_folder.rs` decides what follows.
//!
//! Only running members answer. Without their answers the node trusts its disk, as in Kafka and
//! etcd. A node on a snapshot from before the others joined knows no member to ask, unless it is
//! started with `--join`. That node stops when a member calls it.

use crate::error::DiskContext;
use crate::log::state_machine::StateMachine;
use crate::log::store::{LogReader, LogStore};
use crate::raft_types::{ReplicaId, TypeConfig};
use crate::rpc::network::{Peers, cluster_address, listener_address};
use crate::rpc::wire;
use crate::{Config, Error, Handle};
use futures::future::join_all;
use millstream_metadata::{Image, Partition, Record};
use millstream_peer::Api;
use millstream_runtime::{Disk, EntryKind, Publish};
use millstream_types::{BrokerEpoch, BrokerId, DirectoryId, FolderIdentity};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use uuid::Uuid;

/// Timeout for asking the other members. A node whose peers are unreachable starts this much later.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for asking a controller that another member has named. It runs, but may be busy.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(5);

/// Facts that one member remembers of another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownState {
    /// Term of the answering member's last vote, if that vote was for the member in question.
    candidate_in: Option<u64>,
    /// Last log entry that the member acknowledged to this leader.
    acknowledged: Option<u64>,
    /// Latest registration of the member's broker: epoch and process.
    registered: Option<(BrokerEpoch, Uuid)>,
}

/// Answer to a starting member.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct MemberCheckResponse {
    #[serde(flatten)]
    known_state: KnownState,
    /// Address of the controller, if it is a third node.
    controller: Option<String>,
    /// Set if the answering member is the controller and has a majority without the asking node.
    decides_without: bool,
    /// Set if the asking node is the only eligible leader of a partition that has other replicas.
    is_last_in_sync: bool,
    /// Index of the last entry that the answering member has applied.
    applied: Option<u64>,
    /// Voters according to the answering member.
    voters: Vec<ReplicaId>,
    /// Registrations of the asking node's id below this epoch have ended: the node was removed, or
    /// has registered again.
    ended_below: Option<BrokerEpoch>,
}

/// Latest registration of a broker.
struct Registration {
    epoch: BrokerEpoch,
    process: Uuid,
    directory: DirectoryId,
    address: Option<String>,
}

/// Returns the registrations in the image and in the log. After a restart, the image lacks the
/// newest entries of the log.
fn registrations(image: &Image, log: &LogReader) -> BTreeMap<BrokerId, Registration> {
    let mut brokers = BTreeMap::new();
    for broker in image.brokers() {
        let epoch = broker.epoch;
        let process = broker.incarnation;
        let directory = broker.directory;
        brokers.insert(
            broker.id,
            Registration {
                epoch,
                process,
                directory,
                address: listener_address(&broker.listeners),
            },
        );
    }
    log.each_record(|record| {
        if let Record::RegisterBroker(broker) = record {
            let epoch = broker.epoch;
            let process = broker.incarnation;
            let directory = broker.directory;
            let address = listener_address(&broker.listeners);
            brokers.insert(
                broker.broker,
                Registration {
                    epoch,
                    process,
                    directory,
                    address,
                },
            );
        }
    });
    brokers
}

/// Facts on the disk of a starting member.
#[derive(Debug, Clone, Copy, Default)]
struct LocalState {
    voted_term: u64,
    last_index: Option<u64>,
    registered: Option<BrokerEpoch>,
    /// Process that was about to register.
    registering: Option<Uuid>,
}

impl LocalState {
    /// Returns whether `known_state` contains a fact that should be on this disk but is missing.
    fn is_behind(&self, known_state: &KnownState) -> bool {
        let registration = known_state
            .registered
            .filter(|(_, process)| !has_same_prefix(*process, self.registering));
        known_state.candidate_in > Some(self.voted_term)
            || known_state.acknowledged > self.last_index
            || registration.map(|(epoch, _)| epoch) > self.registered
    }
}

/// Returns whether two process ids have the same first half: see [`StartState::process_id`].
fn has_same_prefix(process: Uuid, other: Option<Uuid>) -> bool {
    other.is_some_and(|other| other.as_u64_pair().0 == process.as_u64_pair().0)
}

/// Returns whether the data folder has a partition, or the checkpoint that a node writes after its
/// start.
pub(crate) async fn has_data(disk: &dyn Disk, data_dir: &Path) -> Result<bool, Error> {
    for (name, kind) in disk
        .read_dir(data_dir)
        .await
        .disk_context("list", data_dir)?
    {
        let topic_id = data_dir.join(&name).join("partition.metadata");
        // A folder that can't be read, such as `lost+found`, is no partition.
        let is_partition =
            kind == EntryKind::Directory && disk.exists(&topic_id).await.unwrap_or(false);
        if is_partition || name == "replication-offset-checkpoint" {
            return Ok(true);
        }
    }
    Ok(false)
}

/// State of a starting member according to its disk, and the members that it can ask.
pub(crate) struct StartState {
    pub own: ReplicaId,
    local: LocalState,
    addresses: Vec<String>,
    /// Last process, if its registration is not on this disk.
    pending_process: Option<Uuid>,
    /// Set if the folder knows no other voter.
    is_only_voter: bool,
    /// Set if the folder has a log that names no other broker.
    pub is_alone: bool,
    /// Set if, according to the folder, no node has ever joined. A removed node could still call.
    pub was_always_alone: bool,
}

/// Summary of the other members' answers.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MemberCheck {
    /// Set if a member remembers more than the disk.
    pub is_outdated: bool,
    /// Set if a controller has a majority without the asking node.
    pub has_controller: bool,
    /// Set if that controller needs the asking node to give some partition a leader.
    pub is_last_in_sync: bool,
    /// Set if a member knows no other voter than the asking node.
    pub is_only_voter: bool,
}

impl StartState {
    pub(crate) async fn read(
        config: &Config,
        identity: FolderIdentity,
        log: &LogStore,
        machine: &StateMachine,
    ) -> Self {
        let own = ReplicaId {
            node: identity.node_id,
            directory: identity.directory,
        };
        let image = machine.image();
        let is_only_voter = log
            .reader()
            .last_voters()
            .unwrap_or_else(|| machine.voters())
            == [own];
        let mut brokers = registrations(image, &log.reader());
        let registration = brokers.remove(&own.node);
        let (registered, directory) = registration
            .as_ref()
            .map(|own| (own.epoch, own.directory))
            .unzip();
        // With another directory id, the node is already on its way back into its cluster.
        let is_alone = brokers.is_empty() && directory == Some(own.directory);
        let registering = log.hard_state().get().await.registering;
        let local = LocalState {
            voted_term: log.voted_term(),
            last_index: log.last_index(),
            registered,
            registering,
        };
        let mut addresses: Vec<String> = brokers
            .into_values()
            .filter_map(|broker| broker.address)
            .collect();
        if local.last_index.is_some() {
            addresses.extend(config.seeds.iter().cloned());
        }
        addresses.sort_unstable();
        addresses.dedup();
        let was_always_alone = is_alone && image.nodes().is_empty();
        let pending_process = registering
            .filter(|process| registration.is_none_or(|known| known.process != *process));
        Self {
            own,
            local,
            addresses,
            pending_process,
            is_only_voter,
            is_alone,
            was_always_alone,
        }
    }

    /// Last term of the previous process on this node. This process makes no decisions in it.
    pub(crate) const fn term(&self) -> u64 {
        self.local.voted_term
    }

    /// Returns the id of this process. A process can die after it has registered, but before that
    /// entry has reached this disk. Its successors then keep the first half of its id, so that they
    /// recognize the registration as their own.
    pub(crate) fn process_id(&self, random: Uuid) -> Uuid {
        Uuid::from_u64_pair(
            self.pending_process.unwrap_or(random).as_u64_pair().0,
            random.as_u64_pair().1,
        )
    }

    /// Returns whether the folder has a registration of this node.
    pub(crate) const fn was_registered(&self) -> bool {
        self.local.registered.is_some()
    }

    /// Asks the other members before the Raft library starts.
    pub(crate) async fn check_with_members(&self, peers: &dyn Peers) -> MemberCheck {
        let answers = self.collect_responses(peers).await;
        // A node that is alone knows no third node that could be its controller.
        let misses_nodes =
            self.is_alone && answers.iter().any(|answer| answer.controller.is_some());
        // The only voter has stored every committed entry. On an old disk it would elect itself and
        // overwrite the others.
        let misses_entries = self.is_only_voter
            && answers
                .iter()
                .any(|answer| answer.applied > self.local.last_index);
        let controller = answers.iter().find(|answer| answer.decides_without);
        MemberCheck {
            is_outdated: misses_nodes
                || misses_entries
                || answers
                    .iter()
                    .any(|answer| self.local.is_behind(&answer.known_state)),
            has_controller: controller.is_some(),
            is_only_voter: answers.iter().any(|answer| answer.voters == [self.own]),
            is_last_in_sync: controller.is_some_and(|answer| answer.is_last_in_sync),
        }
    }

    /// Returns the answers of the other members, and of the controller that they name.
    async fn collect_responses(&self, peers: &dyn Peers) -> Vec<MemberCheckResponse> {
        let mut answers = query_members(peers, &self.addresses, self.own, TIMEOUT).await;
        let named = answers.iter().find_map(|answer| answer.controller.clone());
        if let Some(named) = named.filter(|named| !self.addresses.contains(named)) {
            answers.extend(query_members(peers, &[named], self.own, CONTROLLER_TIMEOUT).await);
        }
        answers
    }
}

/// Returns the memories of the members that answer within `limit`.
async fn query_members(
    peers: &dyn Peers,
    addresses: &[String],
    own: ReplicaId,
    limit: Duration,
) -> Vec<MemberCheckResponse> {
    let Ok(question) = wire::to_json(&own) else {
        return Vec::new();
    };
    let calls = addresses
        .iter()
        .map(|address| peers.call(address, Api::MemberCheck, question.clone(), limit));
    let answers = join_all(calls).await;
    answers
        .into_iter()
        .filter_map(|answer| wire::from_json(&answer.ok()?).ok())
        .collect()
}

pub(crate) fn forked(config: &Config) -> Error {
    Error::Forked {
        path: config.data_dir.clone(),
        node: config.node_id,
    }
}

impl Handle {
    /// Checks a node that calls as a member. The only voter of a cluster knows every node that ever
    /// joined it, so an unknown caller proves that this data folder is an old copy. The node then
    /// stops for good: see [`Self::until_excluded`].
    pub(crate) async fn check_caller(&self, caller: BrokerId) -> Result<(), Error> {
        // The image is complete only after the registration. Until then the check can wait, because
        // the caller retries.
        let shared = self.shared();
        let is_registered = self.broker_epoch().is_some();
        let image = self.image();
        let is_known = image.broker(caller).is_some() || image.nodes().contains_key(&caller);
        if is_known || !shared.raft.voter_ids().eq([self.replica_id()]) {
            return Ok(());
        }
        if is_registered && !*shared.diverged.borrow() {
            if let Err(error) = shared
                .hard_state
                .update(|stored| stored.diverged = true)
                .await
            {
                tracing::warn!(%error, "could not store that the data folder is an old copy");
            }
            shared.diverged.publish(true);
        }
        Err(self.old_copy())
    }

    /// Checks that a current leader has the entries that this node has committed. The Raft library
    /// takes that for granted, and would apply the leader's entries on top of the other history. If
    /// the check fails, the node stays out of its cluster.
    pub(crate) async fn check_history(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<(), Error> {
        let shared = self.shared();
        let mut ids = request
            .prev_log_id
            .iter()
            .chain(request.entries.iter().map(|entry| &entry.log_id));
        let is_current = request.vote.leader_id.term >= shared.log.voted_term();
        if !is_current || !ids.any(|id| shared.log.contradicts(id)) {
            return Ok(());
        }
        if let Err(error) = shared
            .hard_state
            .update(|stored| stored.forked = true)
            .await
        {
            tracing::warn!(%error, "could not store that the cluster has overwritten committed entries of this node");
        }
        shared.forked.publish(true);
        Err(forked(&shared.config))
    }

    /// Returns once the node must stop, because it would serve partitions by outdated metadata:
    /// with [`Error::Forked`], [`Error::OldCopy`], [`Error::Removed`], or with [`Error::Stopped`]
    /// after a disk error.
    pub async fn until_excluded(&self) -> Error {
        let mut is_forked = self.shared().forked.subscribe();
        let mut has_diverged = self.shared().diverged.subscribe();
        tokio::select! {
            biased;
            // The handle keeps the senders alive.
            _ = has_diverged.wait_for(|has_diverged| *has_diverged) => self.old_copy(),
            _ = is_forked.wait_for(|is_forked| *is_forked) => forked(&self.shared().config),
            error = self.until_raft_fails() => error,
            () = self.until_removed() => Error::Removed { node: self.node_id() },
        }
    }

    /// Returns whether another member knows that this node's registration in `epoch` has ended.
    pub(crate) async fn has_registration_ended(&self, epoch: BrokerEpoch) -> bool {
        let answers = query_members(
            &*self.shared().config.peers,
            &self.other_addresses(),
            self.replica_id(),
            TIMEOUT,
        )
        .await;
        answers
            .iter()
            .any(|answer| answer.ended_below > Some(epoch))
    }

    pub(crate) fn old_copy(&self) -> Error {
        Error::OldCopy {
            path: self.shared().config.data_dir.clone(),
            node: self.node_id(),
        }
    }

    /// Answers a starting member.
    pub(crate) async fn answer_member_check(&self, member: ReplicaId) -> MemberCheckResponse {
        if member.node != self.node_id() && self.check_caller(member.node).await.is_err() {
            return MemberCheckResponse::default();
        }
        let shared = self.shared();
        let image = self.image();
        let third = self
            .controller()
            .filter(|node| *node != member.node && *node != self.node_id());
        let is_last = |one: &Partition| {
            one.isr == [member.node] && one.elr.is_empty() && one.replicas.len() > 1
        };
        let is_last_in_sync = image
            .topics()
            .flat_map(|topic| &topic.partitions)
            .any(is_last);
        let is_settled = self.leader_term().is_some() && !self.state().is_changing;
        let applied = shared.published.progress.borrow().index;
        MemberCheckResponse {
            ended_below: Some(
                image
                    .broker(member.node)
                    .map_or(image.last_broker_epoch().next(), |known| known.epoch),
            ),
            known_state: self.known_state_of(member),
            controller: third.and_then(|node| cluster_address(image.broker(node)?)),
            decides_without: is_settled && self.has_majority_contact(Some(member.node)),
            is_last_in_sync,
            applied,
            voters: shared.raft.voter_ids().collect(),
        }
    }

    fn known_state_of(&self, member: ReplicaId) -> KnownState {
        let broker = registrations(&self.image(), &self.shared().log).remove(&member.node);
        let broker = broker.filter(|broker| broker.directory == member.directory);
        let metrics = self.shared().raft.metrics();
        let metrics = metrics.borrow_watched();
        KnownState {
            candidate_in: (metrics.vote.leader_id.voted_for == member)
                .then_some(metrics.vote.leader_id.term),
            acknowledged: metrics
                .replication
                .as_ref()
                .and_then(|all| Some(all.get(&member)?.as_ref()?.index)),
            registered: broker.map(|broker| (broker.epoch, broker.process)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_lacks_a_vote_an_entry_or_a_registration_is_old() {
        let process = Uuid::from_u64_pair(5, 1);
        let local = LocalState {
            voted_term: 4,
            last_index: Some(10),
            registered: Some(BrokerEpoch(3)),
            registering: Some(process),
        };
        let known_state = KnownState {
            candidate_in: Some(4),
            acknowledged: Some(10),
            registered: Some((BrokerEpoch(3), Uuid::from_u128(1))),
        };
        assert!(!local.is_behind(&known_state));
        assert!(!local.is_behind(&KnownState::default()));
        assert!(local.is_behind(&KnownState {
            candidate_in: Some(5),
            ..known_state
        }));
        assert!(local.is_behind(&KnownState {
            acknowledged: Some(11),
            ..known_state
        }));
        assert!(local.is_behind(&KnownState {
            registered: Some((BrokerEpoch(4), Uuid::from_u128(2))),
            ..known_state
        }));
        // The process, or one before it, ended before its registration had reached this disk.
        assert!(!local.is_behind(&KnownState {
            registered: Some((BrokerEpoch(4), Uuid::from_u64_pair(5, 0))),
            ..known_state
        }));
        assert!(!local.is_behind(&KnownState {
            registered: Some((BrokerEpoch(4), process)),
            ..known_state
        }));
    }
}
