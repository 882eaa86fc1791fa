//! Sends the probes, and acts on broken links and on a lost majority.

use super::graph::{Graph, Link, Nodes};
use super::reports::{Probe, ROUND};
use crate::rpc::network::cluster_address;
use crate::rpc::wire;
use crate::{Handle, Peers};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use millstream_peer::Api;
use millstream_runtime::Publish;
use millstream_types::BrokerEpoch;
use std::sync::Arc;
use std::time::Duration;

/// Probes overlap, so that a slow link answers in each round.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// Rounds after which probes connect again, because a firewall can block only new connections.
const CONNECTION_ROUNDS: u32 = 3;
/// Rounds for which the graph must stay the same, so that the controller has all reports of a cut.
const SETTLE_ROUNDS: u32 = 3;
/// Rounds beyond the time of a failover after which a node without a majority is cut off.
const CUT_OFF_ROUNDS: u32 = 4;

pub(crate) async fn watch_links(quorum: Handle) {
    quorum.until_several_brokers().await;
    futures::join!(
        quorum.send_probes(),
        quorum.resolve_cuts(),
        quorum.watch_majority()
    );
}

impl Handle {
    /// Returns the broken links between running nodes.
    #[must_use]
    pub fn broken_links(&self) -> Vec<Link> {
        Vec::from_iter(self.link_graph().broken)
    }

    /// Returns a broken link of this node, if the node is outside the serving set.
    #[must_use]
    pub fn excluding_link(&self) -> Option<Link> {
        let graph = self.link_graph();
        let own = self.node_id();
        let mut links = graph.broken.iter();
        let link = links.find(|link| link.from == own || link.to == own)?;
        (!self.serving_set(&graph)?.contains(&own)).then_some(*link)
    }

    /// Completes while this node has been without a majority for much longer than an election
    /// takes. Other nodes may lead its partitions by then.
    pub async fn until_cut_off(&self) {
        let mut is_cut_off = self.shared().is_cut_off.subscribe();
        // The handle keeps the sender alive.
        let _ = is_cut_off.wait_for(|is_set| *is_set).await.map(drop);
    }

    pub(crate) fn answer_probe(&self, probe: Probe) -> Probe {
        let mut reports = self.shared().reports.lock();
        reports.merge(probe.reports);
        reports.probe()
    }

    pub(crate) fn link_graph(&self) -> Graph {
        self.shared().reports.lock().graph()
    }

    pub(crate) fn set_cut_off(&self, is_cut_off: bool) {
        let replace = |known: &mut bool| std::mem::replace(known, is_cut_off) != is_cut_off;
        match (self.shared().is_cut_off.publish_if(replace), is_cut_off) {
            (true, true) => tracing::warn!(
                "this node reaches no majority; it closes the connections of Kafka clients, so that they move to other nodes"
            ),
            (true, false) => tracing::info!("this node serves Kafka clients again"),
            (false, _) => {}
        }
    }

    fn serving_set(&self, graph: &Graph) -> Option<Nodes> {
        graph.serving_set(&self.image(), &self.state().voters, self.controller())
    }

    async fn send_probes(&self) {
        let shared = self.shared();
        let mut calls = FuturesUnordered::new();
        let now = shared.runtime.clock.now();
        shared
            .reports
            .lock()
            .skip_to(u64::try_from(now.0).unwrap_or(0));
        loop {
            let peers = shared.config.peers.separate();
            for _ in 0..CONNECTION_ROUNDS {
                // A node that can't store metadata must not count for a serving set.
                let epoch = self.reporting_epoch().filter(|_| !self.wants_fence());
                shared.reports.lock().begin_round(epoch);
                for broker in self.image().brokers() {
                    let address = cluster_address(broker).filter(|_| broker.id != self.node_id());
                    calls.extend(address.map(|address| self.probe(peers.clone(), address)));
                }
                let mut round = shared.runtime.clock.sleep(ROUND);
                loop {
                    tokio::select! {
                        biased;
                        Some(answer) = calls.next() => if let Some(answer) = answer {
                            shared.reports.lock().note_answer(answer);
                        },
                        () = &mut round => break,
                    }
                }
            }
        }
    }

    /// A starting node reports under the epoch of its last process, because a broken link to the
    /// controller can be what keeps it from registering.
    fn reporting_epoch(&self) -> Option<BrokerEpoch> {
        self.broker_epoch()
            .or_else(|| Some(self.image().broker(self.node_id())?.epoch))
    }

    async fn probe(&self, peers: Arc<dyn Peers>, address: String) -> Option<Probe> {
        let body = wire::to_json(&self.shared().reports.lock().probe()).ok()?;
        let answer = peers.call(&address, Api::Probe, body, PROBE_TIMEOUT).await;
        wire::from_json(&answer.ok()?).ok()
    }

    async fn resolve_cuts(&self) {
        let mut known = Graph::default();
        let mut rounds = 0_u32;
        loop {
            self.shared().runtime.clock.sleep(ROUND).await;
            let graph = self.link_graph();
            for Link { from, to } in graph.broken.difference(&known.broken) {
                tracing::warn!(%from, %to, "a node can't reach the cluster listener of another");
            }
            rounds = if graph.broken == known.broken {
                rounds.saturating_add(1)
            } else {
                0
            };
            known = graph;
            if rounds >= SETTLE_ROUNDS && !known.broken.is_empty() && self.leader_term().is_some() {
                self.keep_serving_set(&known).await;
            }
        }
    }

    async fn keep_serving_set(&self, graph: &Graph) {
        let Some(serving) = self.serving_set(graph) else {
            return;
        };
        if !serving.contains(&self.node_id()) {
            return self.step_down(&serving, "it has broken links").await;
        }
        for broker in self.active_others() {
            if graph.running.contains(&broker.id) && !serving.contains(&broker.id) {
                self.fence(&broker, "it has broken links").await;
            }
        }
    }

    async fn watch_majority(&self) {
        let mut rounds = 0_u32;
        let mut known = None;
        loop {
            self.shared().runtime.clock.sleep(ROUND).await;
            let current = Some((self.reaches_majority(), self.check_majority().is_ok()));
            if std::mem::replace(&mut known, current) != current {
                self.announce_standing();
            }
            rounds = if self.broker_epoch().is_none() || self.check_majority().is_ok() {
                0
            } else if self.excluding_link().is_some() {
                // No election helps a node that is outside the serving set.
                u32::MAX
            } else {
                rounds.saturating_add(1)
            };
            self.set_cut_off(rounds > CUT_OFF_ROUNDS);
            // A voter that hears this leader votes for no other, and a majority may need its vote
            // (openraft's issue 2080). The library's `quorum_loss_probe_interval` would also
            // silence the leader of three voters after each stall, and hide it from a wiped node.
            let successors = self.answering_voters();
            if !self.reaches_majority() {
                self.step_down(&successors, "it reaches no majority").await;
            }
        }
    }
}
