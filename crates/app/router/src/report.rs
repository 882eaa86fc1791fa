//! Collects figures from several nodes, with one call to each. A report does not wait for a
//! failover: it names the node that is missing.

use crate::{Failure, Router};
use futures::future::join_all;
use millstream_metadata::Topic;
use millstream_peer::{Api, Call, Service};
use millstream_task::Error;
use millstream_types::{BrokerId, TopicPartition};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Longest wait for the report of a node.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// A request for figures of one partition.
pub(crate) trait Probe: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The call that carries such probes.
    const API: Api;

    type Answer: Serialize + DeserializeOwned + Send;

    fn partition(&self) -> TopicPartition;

    /// Reads the figures on this node. `begun` is the start of the call, by the clock's `elapsed`.
    fn run(
        &self,
        node: &Router,
        begun: Duration,
    ) -> impl Future<Output = Result<Self::Answer, Failure>> + Send;
}

/// The probes for one node, each with its index in the report.
#[derive(Serialize, Deserialize)]
pub(crate) struct Batched<P>(Vec<(usize, P)>);

impl<P: Probe> Call for Batched<P> {
    const API: Api = P::API;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = REPORT_TIMEOUT;
    type Service = Router;
    type Answer = Vec<(usize, Result<P::Answer, Failure>)>;

    async fn run(&self, node: &Router) -> Result<Self::Answer, Failure> {
        let begun = node.runtime.clock.elapsed();
        let mut answers = Vec::with_capacity(self.0.len());
        for (index, probe) in &self.0 {
            answers.push((*index, probe.run(node, begun).await));
        }
        Ok(answers)
    }
}

pub fn partitions_of(topic: &Topic) -> impl Iterator<Item = TopicPartition> {
    topic
        .partitions()
        .map(|(index, _)| TopicPartition::new(topic.id, index))
}

impl Router {
    /// Runs a call on all nodes. The error of a node that is fenced or does not answer names it.
    pub async fn report<C: Call<Service = Self>>(
        &self,
        call: &C,
    ) -> BTreeMap<BrokerId, Result<C::Answer, Error>> {
        self.report_with(self, call).await
    }

    /// Like [`Self::report`], for the call of any service of this node.
    pub async fn report_with<S: Service<Error = Failure>, C: Call<Service = S>>(
        &self,
        service: &S,
        call: &C,
    ) -> BTreeMap<BrokerId, Result<C::Answer, Error>> {
        let image = &self.quorum.image();
        let ask = |node| async move {
            let answer = if image.is_alive(node) || node == self.quorum.node_id() {
                self.at_node_with(service, node, call).await
            } else {
                Err(Failure::unreachable(node, "it is fenced"))
            };
            (node, answer.map_err(Error::from))
        };
        let calls: Vec<_> = image.brokers().map(|broker| ask(broker.id)).collect();
        join_all(calls).await.into_iter().collect()
    }

    /// Runs each probe on the leader of its partition. Returns the answers in the same order.
    pub(crate) async fn probe<P: Probe>(&self, probes: Vec<P>) -> Vec<Result<P::Answer, Error>> {
        let mut answers = BTreeMap::new();
        let mut by_node: BTreeMap<BrokerId, Vec<(usize, P)>> = BTreeMap::new();
        for (index, probe) in probes.into_iter().enumerate() {
            match self.reporter_of(probe.partition()) {
                Ok(node) => by_node.entry(node).or_default().push((index, probe)),
                Err(error) => answers.extend([(index, Err(error))]),
            }
        }
        let ask = |(node, probes)| async move {
            let call = Batched::<P>(probes);
            self.at_node(node, &call).await.unwrap_or_else(|failure| {
                let indexes = call.0.iter().map(|(index, _)| *index);
                indexes.map(|index| (index, Err(failure.clone()))).collect()
            })
        };
        let reports = join_all(by_node.into_iter().map(ask)).await;
        for (index, answer) in reports.into_iter().flatten() {
            answers.insert(index, answer.map_err(Error::from));
        }
        answers.into_values().collect()
    }

    /// Returns the leader. A replica on this node stands in for a missing one.
    fn reporter_of(&self, partition: TopicPartition) -> Result<BrokerId, Error> {
        match self.leader_of(partition)? {
            BrokerId::NONE if self.partitions.get(partition).is_ok() => Ok(self.quorum.node_id()),
            BrokerId::NONE => Err(self.offline(partition)),
            leader => Ok(leader),
        }
    }
}
