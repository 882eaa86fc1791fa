//! Entry of this node into the cluster: it forms the cluster or waits for its controller, and
//! registers the broker.

use crate::error::DiskContext;
use crate::raft_types::{Peer, ReplicaId};
use crate::rpc::network::listener_address;
use crate::{Error, Handle, Unfence};
use millstream_metadata::{Error as Refusal, brokers};
use millstream_runtime::Publish;
use millstream_types::{BrokerId, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Builder;

/// Interval between log messages while the node waits for a controller.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Pause before another attempt to register.
const REGISTER_RETRY: Duration = Duration::from_millis(200);
/// The same if the controller's disk is full. Each attempt is logged.
const CONTROLLER_FULL_RETRY: Duration = Duration::from_secs(1);

impl Handle {
    /// Forms the cluster if this node has to, or waits for the controller, and registers the
    /// broker.
    ///
    /// When this returns, [`Handle::image`] includes the registration and everything before it.
    /// Logs must not be opened earlier: an older image would not know all replicas of this node.
    ///
    /// # Errors
    /// The registration is refused, or the quorum has stopped. A missing controller is no error:
    /// the node waits for it.
    pub async fn register(&self) -> Result<(), Error> {
        let shared = self.shared();
        let fatal = |error: &dyn std::fmt::Display| Error::Stopped {
            reason: error.to_string(),
        };
        let id = self.replica_id();
        let formed = shared
            .raft
            .is_initialized()
            .await
            .map_err(|error| fatal(&error))?;
        if !formed && shared.config.form {
            let address = listener_address(&shared.config.listeners).unwrap_or_default();
            let members = BTreeMap::from([(id, Peer { address })]);
            shared
                .raft
                .initialize(members)
                .await
                .map_err(|error| fatal(&error))?;
        }
        let is_alone = self.stored_voters().await? == [id];
        if is_alone {
            // No other node can win the election, so there is no reason to wait for the timeout. A
            // new cluster has already started its election. A second one would outdate the vote of
            // the first, which the library logs as a warning.
            if formed {
                shared
                    .raft
                    .trigger()
                    .elect(false)
                    .await
                    .map_err(|error| fatal(&error))?;
            }
            let cluster_id = shared.identity.cluster_id;
            let stored = self.ask(brokers::FormCluster { cluster_id }).await?;
            crate::lifecycle::service::check_cluster(
                &shared.config.data_dir,
                &shared.identity,
                Some(stored),
            )?;
        }
        self.register_broker(!is_alone).await?;
        // The controller knows of the lost writes now.
        shared
            .hard_state
            .update(|stored| stored.lost_writes = false)
            .await
            .disk_context("write", &shared.config.data_dir)?;
        if shared.config.unfence == Unfence::AtStart {
            self.heartbeat(false).await?;
        }
        shared.free_space.set_waits(true);
        Ok(())
    }

    /// Returns the topics for which this node's replicas stay eligible as leaders if it registers
    /// after a power failure.
    pub async fn synced_topics(&self) -> BTreeSet<TopicId> {
        self.shared().hard_state.get().await.synced_topics
    }

    /// Replaces [`Handle::synced_topics`].
    ///
    /// # Errors
    /// The state file can't be written.
    pub async fn store_synced_topics(&self, topics: BTreeSet<TopicId>) -> Result<(), Error> {
        let shared = self.shared();
        shared
            .hard_state
            .update(|stored| stored.synced_topics = topics)
            .await
            .disk_context("write", &shared.config.data_dir)
    }

    /// Returns the voters according to the log. The Raft library's metrics may not show them yet.
    async fn stored_voters(&self) -> Result<Vec<ReplicaId>, Error> {
        let voters = self.shared().raft.with_raft_state(|state| {
            state
                .membership_state
                .effective()
                .membership()
                .voter_ids()
                .collect()
        });
        voters.await.map_err(|error| Error::Stopped {
            reason: error.to_string(),
        })
    }

    /// Registers the broker. With `waits`, a missing controller is no error.
    async fn register_broker(&self, waits: bool) -> Result<(), Error> {
        let shared = self.shared();
        let clock = &*shared.runtime.clock;
        let random =
            Builder::from_random_bytes(shared.runtime.random.next_u128().to_be_bytes()).into_uuid();
        let request = brokers::Register {
            broker: self.node_id(),
            incarnation: shared.start_state.process_id(random),
            directory: self.directory_id(),
            listeners: shared.config.listeners.clone(),
            rack: shared.config.rack.clone(),
            capacity: shared.config.capacity,
            // The controller overwrites this field. If this node is the controller, `false` is
            // correct: the lock on the data folder proves that no other process of this node is
            // alive.
            predecessor_alive: false,
            feature_level: millstream_metadata::features::LEVEL_SUPPORTED,
            // A single node has no other replica to copy the missing records from.
            lost_writes: shared.lost_writes && (waits || self.image().has_several_brokers()),
            synced_topics: self.synced_topics().await,
        };
        if waits {
            let process = Some(request.incarnation);
            let stored = shared
                .hard_state
                .update(|stored| stored.registering = process)
                .await;
            stored.disk_context("write", &shared.config.data_dir)?;
        }
        // A killed predecessor counts as alive until its session expires, so wait longer than that.
        let session_wait = shared.config.session_timeout * 2;
        // A controller that has just regained its majority can need much longer to fence the
        // predecessor of a new folder.
        let leader_wait = shared.config.leader_wait;
        let fencing_wait = session_wait + leader_wait;
        let mut since = clock.elapsed();
        let limit = if waits { REPORT_INTERVAL } else { leader_wait };
        loop {
            match self.ask_within(request.clone(), limit).await {
                // This node has applied other entries than the controller. The controller's next
                // call reveals that.
                Ok(_)
                    if self
                        .image()
                        .broker(request.broker)
                        .is_none_or(|own| own.incarnation != request.incarnation) =>
                {
                    clock.sleep(REGISTER_RETRY).await;
                }
                Ok(epoch) => {
                    self.note_majority();
                    shared.broker_epoch.publish(Some(epoch));
                    return Ok(());
                }
                // The same incarnation can register again, so an unknown outcome does no harm.
                Err(error) if waits && error.is_controller_unavailable() => {
                    self.wait_for_controller(&error).await;
                    // An unavailable controller has not fenced the predecessor either.
                    since = clock.elapsed();
                }
                Err(Error::Refused(Refusal::DirectoryChanged { .. }))
                    if clock.elapsed() < since + fencing_wait =>
                {
                    clock.sleep(REGISTER_RETRY).await;
                }
                Err(Error::Refused(Refusal::DuplicateBroker { .. }))
                    if clock.elapsed() < since + session_wait =>
                {
                    clock.sleep(REGISTER_RETRY).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Logs why the start waits, and pauses before its next attempt.
    pub(crate) async fn wait_for_controller(&self, error: &Error) {
        let clock = &*self.shared().runtime.clock;
        if matches!(error, Error::ControllerFull { .. }) {
            tracing::warn!(%error, "waiting until the controller's disk has room, or another node is the controller");
            clock.sleep(CONTROLLER_FULL_RETRY).await;
        } else {
            self.report_waiting();
            clock.sleep(REGISTER_RETRY).await;
        }
    }

    fn report_waiting(&self) {
        let state = self.state();
        let asked = self.other_addresses().join(", ");
        let voters = node_list(&state.voters);
        match state.leader.filter(|leader| *leader != self.node_id()) {
            None if asked.is_empty() => {
                tracing::warn!(
                    "this node knows no member of its cluster yet; start it with --join HOST:PORT of one"
                );
            }
            Some(leader) => {
                tracing::info!(%leader, asked, "waiting until the cluster's controller has added this node")
            }
            None => {
                tracing::info!(
                    asked,
                    voters,
                    "waiting for the cluster's controller; a majority of the voters must run. If their disks are lost for good, see `millstream cluster recover-quorum --help`"
                )
            }
        }
    }
}

fn node_list(nodes: &[BrokerId]) -> String {
    nodes
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}
