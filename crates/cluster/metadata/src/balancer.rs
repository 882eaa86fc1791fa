//! The balancer: spreads leaders evenly over the brokers.
//!
//! ```text
//!   controller:  spread_preferred --> order of the replicas
//!   each leader: leader_moves --> holds appends until the successor has them all --> MoveLeaders
//! ```
//!
//! The leader makes each move, because only it knows when no record can be lost, even with `acks=1`.

use crate::election::{Election, changes};
use crate::{Decision, Image, Partition, Record, Topic, automatic_factor};
use millstream_types::{BrokerId, LeaderEpoch, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Limit of the partitions that one decision changes.
const CHANGES_MAX: usize = 1_000;

/// Planned change of a partition's leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LeaderMove {
    pub partition: TopicPartition,
    /// Epoch of the leader that gives up the partition.
    pub leader_epoch: LeaderEpoch,
    pub successor: BrokerId,
}

/// Request of a leader to give up partitions. Moves that are outdated or impossible are ignored, so
/// the request can be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveLeaders(pub Vec<LeaderMove>);

/// Counts that [`spread_preferred`] evens out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The leaders of each topic. A new topic then moves no leader of another one.
    EachTopic,
    /// Also the sums over all topics, after the brokers have changed.
    AllTopics,
}

/// Returns the partitions that `leader` should give up now: all of them if it is draining, and
/// otherwise those whose preferred replica can lead, or whose move waits for that.
#[must_use]
pub fn leader_moves(image: &Image, leader: BrokerId) -> Vec<LeaderMove> {
    if !image.is_spread() {
        return Vec::new();
    }
    let is_draining = !image.takes_work(leader);
    let mut moves = Vec::new();
    for topic in image.topics() {
        let led = topic
            .partitions()
            .filter(|(_, state)| state.leader == leader);
        moves.extend(led.filter_map(|(index, state)| {
            let candidates: &[BrokerId] = match state.reassignment {
                _ if is_draining => &state.replicas,
                Some(_) if state.awaits_handover() => state.target(),
                Some(_) => return None,
                None => state.replicas.get(..1)?,
            };
            let mut replicas = candidates.iter().copied();
            Some(LeaderMove {
                partition: TopicPartition::new(topic.id, index),
                leader_epoch: state.leader_epoch,
                successor: replicas.find(|one| *one != leader && can_lead(image, state, *one))?,
            })
        }));
    }
    moves
}

/// Returns whether all brokers run, and all partitions have their replicas in sync.
#[must_use]
pub fn is_settled(image: &Image) -> bool {
    let factor = automatic_factor(image);
    let is_complete = |topic: &Topic, state: &Partition| {
        (topic.fixed_replication || state.replicas.len() >= factor)
            && state
                .replicas
                .iter()
                .all(|one| can_lead(image, state, *one))
    };
    image.is_spread()
        && image.brokers().all(|broker| image.takes_work(broker.id))
        && image.topics().all(|topic| {
            topic
                .partitions
                .iter()
                .all(|state| is_complete(topic, state))
        })
}

/// Reorders the replicas of a settled cluster, so that the brokers are preferred for equal numbers
/// of partitions. Topics with a manual assignment keep their order. Repeat it until it returns no
/// records: each change brings two counts closer, so this ends.
#[must_use]
pub fn spread_preferred(image: &Image, scope: Scope) -> Vec<Record> {
    let mut records = Vec::new();
    if !is_settled(image) {
        return records;
    }
    let mut total = Counts::of(image.topics().flat_map(|topic| &topic.partitions));
    for topic in image.topics().filter(|topic| !topic.manual_assignment) {
        let mut own = Counts::of(topic.partitions.iter());
        for (index, current) in topic.partitions() {
            let places = current.replicas.iter().copied().enumerate();
            let Some((place, to)) = places.min_by_key(|(_, one)| (own.get(*one), total.get(*one)))
            else {
                continue;
            };
            let from = current.replicas[0];
            let surplus = own.get(from) - own.get(to);
            let evens_total = scope == Scope::AllTopics && total.get(from) - total.get(to) > 1;
            if surplus > 1 || surplus == 1 && evens_total {
                own.transfer(from, to);
                total.transfer(from, to);
                let mut replicas = current.replicas.clone();
                replicas.rotate_left(place);
                let next = Election::new(image).next(topic, current, replicas, current.isr.clone());
                records.extend(changes(topic, index, current, next));
            }
            if records.len() >= CHANGES_MAX {
                return records;
            }
        }
    }
    records
}

pub(crate) fn move_leaders(image: &Image, request: &MoveLeaders) -> Decision<()> {
    let mut records = Vec::new();
    let mut seen = BTreeSet::new();
    for one in &request.0 {
        let id = one.partition;
        let Some((topic, current)) = image.topic(id.topic).zip(image.partition(id)) else {
            continue;
        };
        let is_current = seen.insert(id) && current.leader_epoch == one.leader_epoch;
        if is_current && can_lead(image, current, one.successor) {
            let election = Election {
                candidate: Some(one.successor),
                ..Election::new(image)
            };
            let next = election.next(
                topic,
                current,
                current.replicas.clone(),
                current.isr.clone(),
            );
            records.extend(changes(topic, id.partition, current, next));
        }
    }
    Decision::new(records, ())
}

fn can_lead(image: &Image, partition: &Partition, broker: BrokerId) -> bool {
    image.takes_work(broker)
        && partition.isr.contains(&broker)
        && !partition.offline.contains(&broker)
}

/// Number of partitions for which each broker is preferred.
struct Counts(BTreeMap<BrokerId, i64>);

impl Counts {
    fn of<'a>(partitions: impl Iterator<Item = &'a Partition>) -> Self {
        let mut counts = BTreeMap::new();
        for broker in partitions.filter_map(|state| state.replicas.first()) {
            *counts.entry(*broker).or_default() += 1;
        }
        Self(counts)
    }

    fn get(&self, broker: BrokerId) -> i64 {
        self.0.get(&broker).copied().unwrap_or(0)
    }

    fn transfer(&mut self, from: BrokerId, to: BrokerId) {
        *self.0.entry(from).or_default() -= 1;
        *self.0.entry(to).or_default() += 1;
    }
}
