//! The links of this node, and the reports of all nodes. Pure.
//!
//! Time is counted in *rounds* of probes, so a pause of this process breaks no link.

use super::graph::{Graph, Link, Nodes};
use millstream_types::{BrokerEpoch, BrokerId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Duration of a round.
pub(crate) const ROUND: Duration = Duration::from_secs(1);
/// Rounds beyond the session timeout after which a silent link is broken.
const PATIENCE_ROUNDS: u64 = 8;
/// Rounds in which a broken link must answer. A longer silence starts the count again.
const MEND_ROUNDS: u64 = 10;
/// Rounds without a newer report after which a node does not count as running.
const FRESH_ROUNDS: u64 = 4;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Report {
    node: BrokerId,
    epoch: BrokerEpoch,
    /// Round of the reporting process.
    round: u64,
    unreachable: Nodes,
}

/// Request and response of a probe.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub sender: BrokerId,
    /// Latest reports of all running nodes.
    pub reports: Vec<Report>,
}

pub(crate) struct Reports {
    own: BrokerId,
    round: u64,
    silent_rounds_max: u64,
    nodes: BTreeMap<BrokerId, Reporter>,
}

struct Reporter {
    report: Report,
    /// Round of this node in which the report arrived.
    received: u64,
    /// Rounds in which the reporter has run since it last answered a probe of this node.
    silent_rounds: u64,
    /// Rounds with answers that the link still needs. It is broken unless this is zero.
    rounds_to_mend: u64,
}

impl Reporter {
    const fn is_running(&self, round: u64) -> bool {
        round - self.received <= FRESH_ROUNDS
    }
}

impl Reports {
    pub(crate) fn new(own: BrokerId, session_timeout: Duration) -> Self {
        Self {
            own,
            round: 0,
            silent_rounds_max: session_timeout.as_secs() + PATIENCE_ROUNDS,
            nodes: BTreeMap::new(),
        }
    }

    /// Counts the rounds from the start time of this process, so that its reports replace those of
    /// the last process in the same epoch. After a clock went back, they count from the registration.
    pub(crate) fn skip_to(&mut self, start_ms: u64) {
        self.round = self.round.max(start_ms);
    }

    /// Judges the links by the answers so far. This node reports them if it has an `epoch`.
    pub(crate) fn begin_round(&mut self, epoch: Option<BrokerEpoch>) {
        self.round += 1;
        let mut unreachable = Nodes::new();
        for (node, other) in self.nodes.iter_mut().filter(|(node, _)| **node != self.own) {
            let is_broken = other.rounds_to_mend > 0;
            if other.silent_rounds == 0 {
                other.rounds_to_mend = other.rounds_to_mend.saturating_sub(1);
            } else if other.silent_rounds >= self.silent_rounds_max
                || is_broken && other.silent_rounds >= FRESH_ROUNDS
            {
                other.rounds_to_mend = MEND_ROUNDS;
            }
            other.silent_rounds = if is_broken || other.is_running(self.round) {
                other.silent_rounds + 1
            } else {
                0
            };
            unreachable.extend((other.rounds_to_mend > 0).then_some(*node));
        }
        self.merge(epoch.map(|epoch| Report {
            node: self.own,
            epoch,
            round: self.round,
            unreachable,
        }));
    }

    /// Notes the response to a probe of this node.
    pub(crate) fn note_answer(&mut self, answer: Probe) {
        self.merge(answer.reports);
        if let Some(sender) = self.nodes.get_mut(&answer.sender) {
            sender.silent_rounds = 0;
        }
    }

    /// Keeps the newer reports. The link to a new process starts intact.
    pub(crate) fn merge(&mut self, reports: impl IntoIterator<Item = Report>) {
        for report in reports {
            match self.nodes.get_mut(&report.node) {
                Some(known) if known.report.epoch >= report.epoch => {
                    if known.report.epoch == report.epoch && known.report.round < report.round {
                        known.report = report;
                        known.received = self.round;
                    }
                }
                _ => {
                    let new = Reporter {
                        report,
                        received: self.round,
                        silent_rounds: 0,
                        rounds_to_mend: 0,
                    };
                    self.nodes.insert(new.report.node, new);
                }
            }
        }
    }

    pub(crate) fn probe(&self) -> Probe {
        Probe {
            sender: self.own,
            reports: self.fresh().cloned().collect(),
        }
    }

    pub(crate) fn graph(&self) -> Graph {
        let running: Nodes = self.fresh().map(|report| report.node).collect();
        let links = self.fresh().flat_map(|report| {
            let from = report.node;
            let others = report.unreachable.intersection(&running);
            others.map(move |to| Link { from, to: *to })
        });
        let broken = links.collect();
        Graph { running, broken }
    }

    /// Returns whether the link from this node to `node` is broken, and has not begun to mend.
    pub(crate) fn is_silent(&self, node: BrokerId) -> bool {
        self.nodes
            .get(&node)
            .is_some_and(|other| other.silent_rounds >= self.silent_rounds_max)
    }

    fn fresh(&self) -> impl Iterator<Item = &Report> {
        let running = self.nodes.values().filter(|one| one.is_running(self.round));
        running.map(|one| &one.report)
    }
}
