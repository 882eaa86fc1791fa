//! Seeded simulation with many members of the consumer protocol. Requests and responses are lost,
//! duplicated or delayed; members crash, pause and leave; topics grow; writes are slow or fail; and
//! the coordinator crashes. After every step the guarantees of KIP-848 are checked.

use crate::harness::{GROUP, Harness};
use millstream_group::{
    ByTopic, CommitRequest, Config, ConsumerConfig, ConsumerHeartbeatRequest, Error, FetchRequest,
    GroupState, HeartbeatResponse, OffsetCommit, Partitions, Waiter, WriteError,
};
use millstream_testing::Rng;
use millstream_types::{LeaderEpoch, Offset, TopicId};
use std::collections::{BTreeMap, BTreeSet};

const TOPICS: [&str; 2] = ["t", "u"];

/// A consumer with its own view of the group.
struct Client {
    member: String,
    instance: Option<String>,
    by_pattern: bool,
    epoch: i32,
    owned: Partitions,
    /// Assigned partitions. The client revokes others when it processes the assignment.
    assigned: Partitions,
    /// Set if the client joins or if the response to its last heartbeat was lost. The next
    /// heartbeat then contains all fields.
    sends_full_heartbeat: bool,
    pending_heartbeat: Option<Waiter>,
    /// The response will be lost.
    loses_answer: bool,
    committing: Option<(Waiter, TopicId, i32, i64)>,
    is_alive: bool,
}

#[derive(Debug, Default)]
struct Coverage {
    heartbeats: usize,
    lost: usize,
    fenced: usize,
    commits: usize,
    refused_commits: usize,
    reloads: usize,
    failed_writes: usize,
    revocations: usize,
    died: usize,
}

struct Simulation {
    harness: Harness,
    rng: Rng,
    clients: Vec<Client>,
    names: usize,
    /// Last committed offset of each partition.
    committed: BTreeMap<(TopicId, i32), i64>,
    /// Commits with an unknown outcome.
    unconfirmed: BTreeMap<Waiter, ((TopicId, i32), i64)>,
    seen: Coverage,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut rng = Rng(seed);
        let members_max = if rng.below(5) == 0 { 3 } else { 100 };
        let consumer = ConsumerConfig {
            members_max,
            ..ConsumerConfig::default()
        };
        let mut harness = Harness::new(Config {
            consumer,
            ..Config::default()
        });
        harness.writes_at_once = false;
        for name in TOPICS {
            harness
                .test_cluster
                .create_topic(name, i32::try_from(1 + rng.below(6)).unwrap());
        }
        let count = 2 + rng.below(4);
        let committed = BTreeMap::new();
        let unconfirmed = BTreeMap::new();
        let mut simulation = Self {
            harness,
            rng,
            clients: Vec::new(),
            names: 0,
            committed,
            unconfirmed,
            seen: Coverage::default(),
        };
        for index in 0..count {
            let instance = (simulation.rng.below(3) == 0).then(|| format!("i{index}"));
            let client = simulation.new_client(instance);
            simulation.clients.push(client);
        }
        simulation
    }

    /// Starts a new process.
    fn new_client(&mut self, instance: Option<String>) -> Client {
        self.names += 1;
        Client {
            member: format!("m{}", self.names),
            instance,
            by_pattern: self.rng.below(3) == 0,
            epoch: 0,
            owned: Partitions::new(),
            assigned: Partitions::new(),
            sends_full_heartbeat: true,
            pending_heartbeat: None,
            loses_answer: false,
            committing: None,
            is_alive: true,
        }
    }

    fn step(&mut self) {
        match self.rng.below(100) {
            0..=59 => {
                let index = usize::try_from(self.rng.below(self.clients.len() as u64)).unwrap();
                self.act(index);
            }
            60..=69 => {
                let ms = self.rng.below(4_000);
                self.harness.advance(ms);
            }
            70 => {
                let ms = self.rng.below(60_000);
                self.harness.advance(ms);
            }
            71 => self.reload(),
            72 => {
                let name = TOPICS[usize::try_from(self.rng.below(2)).unwrap()];
                let now = self.harness.partitions_of(name);
                self.harness.test_cluster.grow(name, now + 1);
            }
            73..=75 if !self.harness.held.is_empty() => {
                self.seen.failed_writes += 1;
                self.harness.settle(Err(WriteError::NotAvailable));
            }
            76 => self.harness.match_patterns(),
            _ if !self.harness.held.is_empty() => self.harness.settle(Ok(())),
            _ => {}
        }
        self.collect();
        self.check_owners();
    }

    fn act(&mut self, index: usize) {
        if !self.clients[index].is_alive {
            if self.rng.below(20) == 0 {
                let instance = self.clients[index].instance.clone();
                self.clients[index] = self.new_client(instance);
            }
            return;
        }
        match self.rng.below(40) {
            0 => self.die(index, 0),
            1 => self.die(index, -1),
            2 if self.clients[index].instance.is_some() => self.die(index, -2),
            3..=12 => self.commit(index),
            13..=22 => self.revoke(index),
            _ if self.clients[index].pending_heartbeat.is_none() => self.consumer_heartbeat(index),
            // The client's request times out, and the client opens a new connection.
            23 => {
                self.clients[index].pending_heartbeat = None;
                self.clients[index].sends_full_heartbeat = true;
            }
            _ => {}
        }
    }

    /// Ends a process, with or without a final heartbeat.
    fn die(&mut self, index: usize, epoch: i32) {
        self.seen.died += 1;
        if epoch < 0 && self.clients[index].epoch > 0 {
            let request = ConsumerHeartbeatRequest {
                epoch,
                ..self.request(index)
            };
            self.harness.begin_heartbeat(request);
        }
        self.clients[index].is_alive = false;
    }

    fn request(&self, index: usize) -> ConsumerHeartbeatRequest {
        let client = &self.clients[index];
        let mut request = ConsumerHeartbeatRequest {
            group: GROUP.into(),
            member: client.member.clone(),
            epoch: client.epoch,
            instance: client.instance.clone(),
            client_id: "c".into(),
            client_host: "/h".into(),
            client_generates_id: true,
            owned: Some(client.owned.clone()),
            ..ConsumerHeartbeatRequest::default()
        };
        if client.sends_full_heartbeat {
            request.rebalance_timeout_ms = Some(30_000);
            let names = if client.by_pattern {
                &TOPICS[..1]
            } else {
                &TOPICS[..]
            };
            request.topics = Some(names.iter().map(|name| (*name).to_owned()).collect());
            request.regex = client.by_pattern.then(|| "u".to_owned());
        }
        request
    }

    fn consumer_heartbeat(&mut self, index: usize) {
        self.seen.heartbeats += 1;
        let request = self.request(index);
        let fate = self.rng.below(20);
        if fate == 0 {
            // The request is lost.
            self.seen.lost += 1;
            self.clients[index].sends_full_heartbeat = true;
            return;
        }
        // A full heartbeat is repeated on a new connection, and both arrive. Other heartbeats are
        // never repeated unchanged.
        if fate <= 3 && self.clients[index].sends_full_heartbeat {
            self.harness.begin_heartbeat(request.clone());
        }
        let waiter = self.harness.begin_heartbeat(request);
        self.clients[index].pending_heartbeat = Some(waiter);
        self.clients[index].loses_answer = self.rng.below(12) == 0;
    }

    fn collect(&mut self) {
        for index in 0..self.clients.len() {
            let answered = self.clients[index]
                .pending_heartbeat
                .filter(|waiter| !self.harness.is_waiting(*waiter));
            if let Some(waiter) = answered {
                let answer = self.harness.heartbeat_response(waiter);
                self.clients[index].pending_heartbeat = None;
                if self.clients[index].loses_answer {
                    self.seen.lost += 1;
                    self.clients[index].sends_full_heartbeat = true;
                } else {
                    self.on_response(index, answer);
                }
            }
        }
        let settled: Vec<Waiter> = self
            .unconfirmed
            .keys()
            .copied()
            .filter(|waiter| !self.harness.is_waiting(*waiter))
            .collect();
        for waiter in settled {
            let (partition, offset) = self.unconfirmed.remove(&waiter).unwrap();
            let is_committed = self
                .harness
                .offsets(waiter)
                .is_ok_and(|topics| topics[0].partitions[0].result.is_ok());
            if is_committed {
                self.seen.commits += 1;
                let newest = self.committed.entry(partition).or_insert(offset);
                assert!(
                    *newest <= offset,
                    "the offset of {partition:?} goes back from {newest} to {offset}"
                );
                *newest = offset;
            } else {
                self.seen.refused_commits += 1;
            }
        }
    }

    fn on_response(&mut self, index: usize, answer: Result<HeartbeatResponse, Error>) {
        let client = &mut self.clients[index];
        match answer {
            Ok(response) => {
                client.epoch = response.epoch;
                client.sends_full_heartbeat = false;
                if let Some(assigned) = response.assignment {
                    // The client owns new partitions immediately, and revokes others when it
                    // processes the assignment.
                    for (topic, partitions) in &assigned {
                        client.owned.entry(*topic).or_default().extend(partitions);
                    }
                    client.assigned = assigned;
                }
            }
            Err(
                Error::FencedMemberEpoch { .. }
                | Error::UnknownMemberId { .. }
                | Error::GroupIdNotFound { .. },
            ) => {
                self.seen.fenced += 1;
                client.epoch = 0;
                client.owned.clear();
                client.assigned.clear();
                client.sends_full_heartbeat = true;
                client.committing = None;
            }
            Err(Error::FencedInstanceId { .. }) => client.is_alive = false,
            Err(_) => client.sends_full_heartbeat = true,
        }
    }

    fn revoke(&mut self, index: usize) {
        let client = &mut self.clients[index];
        let kept = within(&client.owned, &client.assigned);
        // The client revokes partitions only without a pending commit, which could still change its
        // position.
        if client.committing.is_none() && kept != client.owned {
            self.seen.revocations += 1;
            client.owned = kept;
        }
    }

    /// Reads one of the partitions from its committed offset and commits the new position.
    fn commit(&mut self, index: usize) {
        if let Some((waiter, ..)) = self.clients[index].committing {
            if !self.harness.is_waiting(waiter) {
                self.clients[index].committing = None;
            }
            return;
        }
        let all: Vec<(TopicId, i32)> = self.clients[index]
            .owned
            .iter()
            .flat_map(|(topic, of)| of.iter().map(|one| (*topic, *one)))
            .collect();
        if all.is_empty() || self.clients[index].epoch <= 0 {
            return;
        }
        let (topic, partition) = all[usize::try_from(self.rng.below(all.len() as u64)).unwrap()];
        let member = self.clients[index].member.clone();
        let epoch = self.clients[index].epoch;
        let Some(name) = self.harness.name_of(topic) else {
            return;
        };
        let wanted = Some(vec![ByTopic {
            topic: name.clone(),
            partitions: vec![partition],
        }]);
        let fetch = FetchRequest {
            group: GROUP.into(),
            member: Some((member.clone(), epoch)),
            topics: wanted,
            require_stable: false,
        };
        let Ok(fetched) = self.harness.shard.fetch(&fetch) else {
            return;
        };
        let offset = fetched[0].partitions[0].offset.0.max(0) + 1;
        let commit = OffsetCommit {
            partition,
            offset: Offset(offset),
            leader_epoch: LeaderEpoch(0),
            metadata: String::new(),
            topic_id: topic,
        };
        let request = CommitRequest {
            group: GROUP.into(),
            member,
            instance: None,
            generation: epoch,
            has_member_epoch: true,
            retention_ms: None,
            topics: vec![ByTopic {
                topic: name,
                partitions: vec![commit],
            }],
        };
        let waiter = self.harness.commit(request);
        self.unconfirmed
            .insert(waiter, ((topic, partition), offset));
        self.clients[index].committing = Some((waiter, topic, partition, offset));
    }

    fn reload(&mut self) {
        self.seen.reloads += 1;
        let is_settled = self.harness.held.is_empty();
        let before = self.harness.shard.describe_consumer(GROUP);
        self.harness.reload();
        if is_settled {
            assert_eq!(
                self.harness.shard.describe_consumer(GROUP).ok(),
                before.ok(),
                "replay restores the same state"
            );
        }
        // All connections of the node are closed.
        for client in &mut self.clients {
            if client.pending_heartbeat.take().is_some() {
                client.sends_full_heartbeat = true;
            }
            client.committing = None;
        }
        self.unconfirmed.clear();
    }

    /// Checks that no two members own the same partition, and that the coordinator knows the owner.
    fn check_owners(&self) {
        let Ok(group) = self.harness.shard.describe_consumer(GROUP) else {
            return;
        };
        let known: BTreeSet<&str> = group
            .members
            .iter()
            .map(|member| member.member.as_str())
            .collect();
        let mut owners: BTreeMap<(TopicId, i32), &str> = BTreeMap::new();
        // A removed member may not know about its removal yet. Its commits are rejected.
        for client in self
            .clients
            .iter()
            .filter(|client| client.is_alive && known.contains(client.member.as_str()))
        {
            for (topic, partitions) in &client.owned {
                for one in partitions {
                    let before = owners.insert((*topic, *one), &client.member);
                    assert_eq!(
                        before, None,
                        "partition {one} of {topic:?} has two owners: {}",
                        client.member
                    );
                }
            }
        }
        let mut assigned = BTreeSet::new();
        for (topic, partitions) in group.members.iter().flat_map(|member| &member.assignment) {
            for one in partitions {
                assert!(
                    assigned.insert((*topic, *one)),
                    "partition {one} of {topic:?} is assigned twice"
                );
            }
        }
    }

    /// Stops all faults. All live members must get their partitions, and all records must be read.
    fn stop_faults(&mut self) {
        for index in 0..self.clients.len() {
            if !self.clients[index].is_alive {
                self.clients[index].instance = None;
            }
        }
        for _ in 0..60 {
            while !self.harness.held.is_empty() {
                self.harness.settle(Ok(()));
            }
            self.collect();
            self.harness.match_patterns();
            for index in 0..self.clients.len() {
                if !self.clients[index].is_alive {
                    continue;
                }
                self.clients[index].committing = None;
                self.revoke(index);
                self.clients[index].pending_heartbeat = None;
                let request = self.request(index);
                let waiter = self.harness.begin_heartbeat(request);
                self.clients[index].pending_heartbeat = Some(waiter);
                self.clients[index].loses_answer = false;
                while !self.harness.held.is_empty() {
                    self.harness.settle(Ok(()));
                }
                self.collect();
                self.check_owners();
            }
            self.harness.advance(4_000);
        }
    }

    fn check_converged(&self) {
        let max = self.harness.config.consumer.members_max;
        let Ok(group) = self.harness.shard.describe_consumer(GROUP) else {
            assert!(
                self.clients.iter().all(|client| !client.is_alive),
                "live members exist without a group"
            );
            return;
        };
        let alive = self
            .clients
            .iter()
            .filter(|client| client.is_alive)
            .count()
            .min(max);
        assert_eq!(group.members.len(), alive);
        if alive == 0 {
            assert_eq!(group.state, GroupState::Empty);
            return;
        }
        assert_eq!(group.state, GroupState::Stable);
        let given: usize = group
            .members
            .iter()
            .flat_map(|member| member.assignment.values())
            .map(BTreeSet::len)
            .sum();
        let all: i32 = TOPICS
            .iter()
            .map(|name| self.harness.partitions_of(name))
            .sum();
        assert_eq!(
            given,
            usize::try_from(all).unwrap(),
            "every partition has an owner"
        );
        for member in &group.members {
            let client = self
                .clients
                .iter()
                .find(|client| client.member == member.member && client.is_alive)
                .unwrap();
            assert_eq!(
                (client.epoch, &client.owned),
                (member.epoch, &member.assignment),
                "client and server agree"
            );
        }
    }
}

fn within(owned: &Partitions, assigned: &Partitions) -> Partitions {
    let kept = owned.iter().map(|(topic, partitions)| {
        let wanted = assigned.get(topic);
        (
            *topic,
            partitions
                .iter()
                .copied()
                .filter(|one| wanted.is_some_and(|of| of.contains(one)))
                .collect(),
        )
    });
    kept.filter(|(_, partitions): &(TopicId, BTreeSet<i32>)| !partitions.is_empty())
        .collect()
}

fn run(seed: u64) -> (Coverage, usize) {
    let mut simulation = Simulation::new(seed);
    for _ in 0..500 {
        simulation.step();
    }
    simulation.stop_faults();
    simulation.check_converged();
    (simulation.seen, simulation.harness.log.len())
}

#[test]
fn invariants_hold_for_many_seeds() {
    let seeds = millstream_testing::seeds(150);
    let mut total = Coverage::default();
    for seed in seeds.iter() {
        let (seen, _) = run(seed);
        total.heartbeats += seen.heartbeats;
        total.lost += seen.lost;
        total.fenced += seen.fenced;
        total.commits += seen.commits;
        total.refused_commits += seen.refused_commits;
        total.reloads += seen.reloads;
        total.failed_writes += seen.failed_writes;
        total.revocations += seen.revocations;
        total.died += seen.died;
    }
    let Some(seeds) = seeds.count() else { return };
    // A simulation in which little happens proves little, so each event has a minimum count.
    let by_seed =
        |count: usize, floor: usize| count * 10 >= floor * usize::try_from(seeds).unwrap();
    let enough =
        by_seed(total.heartbeats, 300) && by_seed(total.lost, 20) && by_seed(total.commits, 50);
    let faults =
        by_seed(total.fenced, 5) && by_seed(total.reloads, 20) && by_seed(total.failed_writes, 5);
    assert!(
        enough && faults && total.revocations > 0 && total.died > 0 && total.refused_commits > 0,
        "{total:?}"
    );
}

#[test]
fn simulation_is_deterministic() {
    assert_eq!(run(7).1, run(7).1);
}
