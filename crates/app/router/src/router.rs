//! Finds the node for a call, and repeats the call while the leader changes.

use crate::Failure;
use crate::conditional_appends::LastAppends;
use crate::error::{partition_error, unavailable};
use crate::queues::OpenQueues;
use crate::table_keys::Role;
use crate::topic_changes::TopicChanges;
use crate::waits::Waits;
use futures::future::BoxFuture;
use millstream_coordinator::Handle as Coordinator;
use millstream_metadata::owners::Ownership;
use millstream_offload::FailedDeletions;
use millstream_partition::{PartitionHandle, Partitions};
use millstream_peer::{Call, Links, Service};
use millstream_quorum::Handle as Quorum;
use millstream_runtime::Runtime;
use millstream_task::Error;
use millstream_telemetry::Metrics;
use millstream_tier::Tier;
use millstream_types::{BrokerId, ErrorKind, LeaderEpoch, TopicPartition};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

/// Longest wait for a leader that opens its log, or for the successor of one that does not answer.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait for a partition without a leader.
const OFFLINE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time that a former leader has to answer a call that can't be repeated.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY_MIN: Duration = Duration::from_millis(2);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(200);

/// Services of this node.
pub struct Deps {
    pub runtime: Runtime,
    pub metrics: Metrics,
    pub quorum: Quorum,
    pub partitions: Partitions,
    pub coordinator: Coordinator,
    pub tier: Tier,
    pub failed_deletions: FailedDeletions,
}

/// The partitions and groups of the whole cluster. Clones share their connections.
#[derive(Clone)]
pub struct Router(
    pub(crate) Arc<Shared>,
    pub(crate) Option<Arc<Ownership>>,
    pub(crate) Role,
);

pub(crate) struct Shared {
    deps: Deps,
    links: Arc<Links>,
    pub waits: Waits,
    pub topic_changes: TopicChanges,
    pub last_appends: LastAppends,
    pub queues: OpenQueues,
}

impl Deref for Router {
    type Target = Deps;

    fn deref(&self) -> &Deps {
        &self.0.deps
    }
}

impl Router {
    #[must_use]
    pub fn new(deps: Deps, links: Arc<Links>) -> Self {
        Self(
            Arc::new(Shared {
                links,
                waits: Waits::default(),
                topic_changes: TopicChanges::new(deps.quorum.image()),
                last_appends: LastAppends::default(),
                queues: OpenQueues::default(),
                deps,
            }),
            None,
            Role::Other,
        )
    }

    #[must_use]
    pub fn links(&self) -> &Arc<Links> {
        &self.0.links
    }

    /// Runs a call on the leader of a partition, and waits during a failover.
    ///
    /// # Errors
    /// The error of the call; `NotFound` for a deleted partition; `Unavailable` if no leader was
    /// reached; `Timeout` if the outcome is unknown.
    pub fn at_leader<'a, C: Call<Service = Self>>(
        &'a self,
        partition: TopicPartition,
        call: &'a C,
    ) -> BoxFuture<'a, Result<C::Answer, Error>> {
        self.at_leader_with(self, partition, call)
    }

    /// Like [`Self::at_leader`], for the call of any service of this node.
    pub fn at_leader_with<'a, S: Service<Error = Failure>, C: Call<Service = S>>(
        &'a self,
        service: &'a S,
        partition: TopicPartition,
        call: &'a C,
    ) -> BoxFuture<'a, Result<C::Answer, Error>> {
        let attempt = move |node| self.at_node_with(service, node, call);
        Box::pin(self.route(partition, C::IS_REPEATABLE, attempt))
    }

    /// Runs a call once on a node, which may be this one.
    ///
    /// # Errors
    /// The failure of the call or of the connection.
    pub fn at_node<'a, C: Call<Service = Self>>(
        &'a self,
        node: BrokerId,
        call: &'a C,
    ) -> BoxFuture<'a, Result<C::Answer, Failure>> {
        self.at_node_with(self, node, call)
    }

    /// Like [`Self::at_node`], for the call of any service of this node.
    pub fn at_node_with<'a, S: Service<Error = Failure>, C: Call<Service = S>>(
        &'a self,
        service: &'a S,
        node: BrokerId,
        call: &'a C,
    ) -> BoxFuture<'a, Result<C::Answer, Failure>> {
        if node == self.quorum.node_id() {
            return Box::pin(call.run(service));
        }
        Box::pin(async move {
            let outcome = millstream_peer::call(&*self.0.links, node, call).await;
            outcome.map_err(|error| Failure::of_call(node, &error))?
        })
    }

    /// Makes attempts on the current leader until one has a final outcome.
    pub(crate) async fn route<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        partition: TopicPartition,
        is_repeatable: bool,
        attempt: impl Fn(BrokerId) -> F,
    ) -> Result<T, Error> {
        let mut first_failure = None;
        loop {
            let node = self.leader_of(partition)?;
            let outcome = match node {
                BrokerId::NONE => Err(Failure::Refused(self.offline(partition))),
                _ if node == self.quorum.node_id() => attempt(node).await,
                _ => tokio::select! {
                    biased;
                    outcome = attempt(node) => outcome,
                    lost = self.until_replaced(partition, node, is_repeatable) => Err(lost),
                },
            };
            let failure = match outcome {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            let now = self.runtime.clock.elapsed();
            let waited = now.saturating_sub(*first_failure.get_or_insert(now));
            let limit = match node {
                BrokerId::NONE => OFFLINE_TIMEOUT,
                _ => FAILOVER_TIMEOUT,
            };
            if !failure.allows_retry(is_repeatable) || waited >= limit {
                return Err(failure.into());
            }
            let delay = (waited / 4).clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
            self.runtime.clock.sleep(delay).await;
        }
    }

    /// Returns the leader, or `NONE`. A log that has failed on this node stands in for a missing
    /// leader, because its error names the cause.
    pub(crate) fn leader_of(&self, partition: TopicPartition) -> Result<BrokerId, Error> {
        let image = self.quorum.image();
        let state = image.partition(partition).ok_or_else(|| {
            let message = format!("partition {partition} does not exist: its topic was deleted");
            Error::new(ErrorKind::NotFound, message)
        })?;
        if state.leader == BrokerId::NONE && matches!(self.led(partition), Err(Failure::Failed(_)))
        {
            return Ok(self.quorum.node_id());
        }
        Ok(state.leader)
    }

    /// Returns a partition that this node leads now.
    pub fn led(&self, partition: TopicPartition) -> Result<PartitionHandle, Failure> {
        let refused = |error| Failure::before_effect(partition_error(&error));
        let handle = self.partitions.get(partition).map_err(refused)?;
        handle.check_leads(LeaderEpoch::NONE).map_err(refused)?;
        Ok(handle)
    }

    /// Returns the error for a partition without a leader.
    pub fn offline(&self, partition: TopicPartition) -> Error {
        let image = self.quorum.image();
        let replicas = image.partition(partition).into_iter();
        let nodes: Vec<_> = replicas
            .flat_map(|state| &state.replicas)
            .map(|node| format!("node {node}"))
            .collect();
        unavailable(format!(
            "{} is offline until {} can lead it; see `millstream cluster status`",
            self.name_of(partition),
            nodes.join(" or ")
        ))
    }

    /// Returns the name of a partition for messages.
    pub fn name_of(&self, partition: TopicPartition) -> String {
        match self.quorum.image().topic(partition.topic) {
            Some(topic) => format!("{}-{}", topic.name, partition.partition),
            None => partition.to_string(),
        }
    }

    /// Completes after `node` has lost the partition. A paused node keeps its connections open, so
    /// its calls would otherwise use up their time limit.
    async fn until_replaced(
        &self,
        partition: TopicPartition,
        node: BrokerId,
        is_repeatable: bool,
    ) -> Failure {
        let mut images = self.quorum.watch();
        // The quorum keeps the sender alive.
        let _ = images
            .wait_for(|image| {
                image
                    .partition(partition)
                    .is_none_or(|now| now.leader != node)
            })
            .await
            .map(drop);
        if !is_repeatable {
            self.runtime.clock.sleep(FINISH_TIMEOUT).await;
        }
        let name = self.name_of(partition);
        Failure::lost(node, format!("it does not lead {name} any more"))
    }
}
