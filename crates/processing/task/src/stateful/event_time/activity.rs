//! The origins that hold the event time of a task, and the time of the last record of each.
//!
//! The graph of the deployments gives the *expected* origins. Any other origin *joins* with its
//! first record, as when a client writes to the output of a stream, and leaves when it is idle.
//! None joins before the first horizon: records that are older than the reader have no header, and
//! the partitions that they seem to come from would hold the time for a whole idle timeout.

use super::Positions;
use crate::{Origin, Origins};
use millstream_types::Offset;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Time from the failure of a node or link until the controller has fenced a node, with a reserve.
const DETECTION: Duration = Duration::from_secs(20);
/// Time for which a producer can wait for a lost node. librdkafka gives up after 60 s.
const FAILOVER: Duration = Duration::from_secs(75);

pub(in crate::stateful) type OriginSet = BTreeSet<Origin>;

/// The origins of a task according to the graph of the deployments.
pub(in crate::stateful) struct Graph {
    pub origins: Origins,
    pub expected: OriginSet,
    /// Set if a deployment has changed since the last lookup.
    pub has_new_steps: bool,
}

#[derive(Default)]
pub(super) struct Activity {
    /// The value that the operator has.
    pub origins: Origins,
    expected: OriginSet,
    /// Last record of each expected or joined origin, in the time of idleness.
    active_at: BTreeMap<Origin, Duration>,
    /// A record of each origin from after the backlog, as the index of its cursor and its offset.
    pub after_backlog: BTreeMap<Origin, (usize, Offset)>,
    /// Origins whose later records a run of `reprocess` holds back. They are never quiet.
    pub withheld: OriginSet,
    pub accepts_joins: bool,
    /// Set if all origins were quiet at the start of the last round, and still are.
    pub is_asleep: bool,
    /// Cleared by the first horizon, after which records without a header have other origins.
    pub has_graph: bool,
    fenced_nodes: usize,
    /// The last time at which that number rose.
    fenced_at: Option<Duration>,
}

impl Activity {
    /// Continues with the joined origins of a checkpoint.
    pub fn restore(joined: Option<&[Origin]>, now: Duration) -> Self {
        Self {
            accepts_joins: joined.is_some(),
            active_at: joined.into_iter().flatten().map(|it| (*it, now)).collect(),
            ..Self::default()
        }
    }

    /// Returns the joined origins, or `None` before the first horizon.
    pub fn joined(&self) -> Option<Vec<Origin>> {
        self.accepts_joins.then(|| self.except(&self.expected))
    }

    pub fn except(&self, others: &OriginSet) -> Vec<Origin> {
        let all = self.active_at.keys().copied();
        all.filter(|origin| !others.contains(origin)).collect()
    }

    /// Returns the origins without a record for `timeout`. A horizon tells whether they are idle.
    pub fn quiet(&self, now: Duration, timeout: Duration) -> OriginSet {
        let all = self.active_at.iter();
        let quiet = all.filter(|(_, at)| now.saturating_sub(**at) >= timeout);
        &OriginSet::from_iter(quiet.map(|(origin, _)| *origin)) - &self.withheld
    }

    /// Returns the quiet origins whose producers may wait for a lost node, while others go on.
    pub fn stalled(&self, now: Duration, timeout: Duration) -> OriginSet {
        let Some(fenced_at) = self.fenced_at.filter(|at| now < *at + FAILOVER) else {
            return OriginSet::new();
        };
        let mut quiet = self.quiet(now, timeout);
        let has_active = quiet.len() < self.active_at.len();
        let since = fenced_at.saturating_sub(timeout).saturating_sub(DETECTION);
        quiet.retain(|origin| has_active && self.active_at[origin] >= since);
        quiet
    }

    /// Returns the next time at which an origin becomes quiet, or is no longer stalled.
    pub fn next_change(&self, now: Duration, timeout: Duration) -> Option<Duration> {
        let quiet_at = self.active_at.values().map(|at| at.saturating_add(timeout));
        let mut failover_end = self.fenced_at.map(|at| at + FAILOVER);
        failover_end.take_if(|_| self.stalled(now, timeout).is_empty());
        quiet_at.chain(failover_end).filter(|at| *at > now).min()
    }

    /// Notes the number of fenced nodes, and returns whether it has risen.
    pub fn observe_nodes(&mut self, fenced: usize, now: Duration) -> bool {
        let has_risen = std::mem::replace(&mut self.fenced_nodes, fenced) < fenced;
        if has_risen {
            self.fenced_at = Some(now);
        }
        has_risen
    }

    /// Returns whether each origin is quiet, or has a processed record from after the backlog. Any
    /// other origin can hold windows open that an earlier computation had closed.
    pub fn all_have_new_records(&self, quiet: &OriginSet, positions: Positions<'_>) -> bool {
        let has_record = |origin: &Origin| {
            let record = self.after_backlog.get(origin);
            record.is_some_and(|(at, offset)| *offset < positions(*at))
        };
        self.origins.upstream.is_empty() || self.except(quiet).iter().all(has_record)
    }

    /// Ends a round that has found these origins idle.
    pub fn pass(&mut self, idle: &OriginSet) {
        for origin in idle.difference(&self.expected) {
            self.active_at.remove(origin);
        }
        if !std::mem::replace(&mut self.accepts_joins, true) {
            self.has_graph = false;
        }
    }

    pub fn expect(&mut self, expected: OriginSet, now: Duration) {
        for origin in self.expected.difference(&expected) {
            self.active_at.remove(origin);
        }
        for origin in &expected {
            self.active_at.entry(*origin).or_insert(now);
        }
        self.expected = expected;
    }

    /// The first record after an idle period wakes all origins. Records that are written together
    /// arrive one partition after another, and the first partition would make the others late.
    pub fn observe(&mut self, origin: Origin, now: Duration) {
        if std::mem::take(&mut self.is_asleep) {
            self.active_at.values_mut().for_each(|at| *at = now);
        }
        if self.accepts_joins || self.expected.contains(&origin) {
            self.active_at.insert(origin, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_origin_that_stops_at_the_loss_of_a_node_is_stalled() {
        let seconds = Duration::from_secs;
        // Fenced nodes from second 100 on, the last record of each origin, now, and the stalled ones.
        let cases: [(usize, [u64; 3], u64, &[i32]); 6] = [
            (0, [98, 10, 160], 160, &[]),
            (1, [98, 10, 160], 160, &[0]),
            (1, [88, 101, 110], 110, &[0, 1]),
            (1, [158, 10, 160], 160, &[]),
            (1, [98, 10, 120], 160, &[]),
            (1, [98, 10, 175], 175, &[]),
        ];
        for (fenced, records, now, expected) in cases {
            let origin = |partition| {
                Origin::from(crate::InputPartition {
                    input: 0,
                    partition,
                })
            };
            let mut activity = Activity {
                active_at: (0..).map(origin).zip(records.map(seconds)).collect(),
                ..Activity::default()
            };
            assert_eq!(activity.observe_nodes(fenced, seconds(100)), fenced > 0);
            assert!(!activity.observe_nodes(fenced, seconds(now)));
            let stalled = activity.stalled(seconds(now), seconds(5));
            assert_eq!(
                Vec::from_iter(stalled.iter().map(|it| it.id())),
                expected,
                "{records:?} at {now}"
            );
        }
    }
}
