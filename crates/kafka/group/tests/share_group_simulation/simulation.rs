//! State of the share group simulation: members, the node, and the events that affect them.

use crate::harness::{GROUP, Harness};
use crate::share_group_simulation::coordinator::ShareCoordinator;
use crate::share_group_simulation::partition::{LOCK_MS, PartitionModel};
use crate::share_group_simulation::state::{Job, Opening, Writing};
use millstream_group::share::AcquireRequest;
use millstream_group::{
    ClusterWatch, Config, Error, GroupState, HeartbeatResponse, Partitions, ShareConfig,
    ShareHeartbeatRequest, Waiter, WriteError,
};
use millstream_testing::Rng;
use millstream_types::TopicId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const TOPICS: [&str; 2] = ["t", "u"];
pub type PartitionKey = (TopicId, i32);

/// Counters of events.
macro_rules! seen {
    ($($name:ident: $floor:expr),* $(,)?) => {
        #[derive(Debug, Default)]
        pub struct Coverage { $(pub $name: usize),* }

        impl Coverage {
            pub fn add(&mut self, other: &Self) {
                $(self.$name += other.$name;)*
            }

            /// Events that occurred less often than the minimum for this number of seeds.
            pub fn below(&self, seeds: usize) -> Vec<&'static str> {
                let floors = [$((stringify!($name), self.$name, $floor)),*];
                floors.iter().filter(|(_, count, floor)| count * 10 < floor * seeds).map(|(name, ..)| *name).collect()
            }
        }
    };
}

seen! {
    heartbeats: 100, lost: 10, late: 5, fenced: 5, pruned: 5, died: 10, left: 5, reassigned: 20,
    acquired: 100, again: 20, accepted: 50, released: 20, rejected: 20, renewed: 10, gaps: 1, refused: 10, expired: 10,
    dead_letters: 10, group_crashes: 10, state_crashes: 10, leader_changes: 20, fenced_leaders: 1, failed_writes: 20,
    prunes: 1, compacted: 5, cut: 5, limited: 20,
}

/// A member with its own view of the group.
struct Client {
    id: String,
    topics: BTreeSet<String>,
    epoch: i32,
    assigned: Partitions,
    /// Set if the member joins or if a response was lost. The next heartbeat then contains all
    /// fields.
    sends_full_heartbeat: bool,
    pending_heartbeat: Option<Waiter>,
    loses_answer: bool,
    /// Acquired records that are not acknowledged yet.
    held: BTreeMap<PartitionKey, BTreeSet<i64>>,
    is_alive: bool,
}

/// State of the simulation.
pub struct Simulation {
    pub harness: Harness,
    pub coordinator: ShareCoordinator,
    pub rng: Rng,
    clients: Vec<Client>,
    names: usize,
    /// Delayed heartbeats. The responses to them are ignored.
    late: Vec<ShareHeartbeatRequest>,
    pub shared: BTreeMap<PartitionKey, PartitionModel>,
    pub jobs: Vec<Job>,
    pub openings: BTreeMap<PartitionKey, Opening>,
    pub writings: BTreeMap<PartitionKey, Writing>,
    /// Pending writes of former leaders.
    pub stale: Vec<(PartitionKey, millstream_group::share::WriteState)>,
    pub stale_waiters: Vec<Waiter>,
    pub seen: Coverage,
}

impl Simulation {
    pub fn new(seed: u64) -> Self {
        let mut rng = Rng(seed);
        let members_max = if rng.below(5) == 0 { 3 } else { 100 };
        let share = ShareConfig {
            members_max,
            ..ShareConfig::default()
        };
        let mut harness = Harness::new(Config {
            share,
            ..Config::default()
        });
        harness.writes_at_once = false;
        for name in TOPICS {
            harness
                .test_cluster
                .create_topic(name, i32::try_from(1 + rng.below(3)).unwrap());
        }
        let coordinator = ShareCoordinator::new(harness.now());
        let mut simulation = Self {
            harness,
            coordinator,
            rng,
            clients: Vec::new(),
            names: 0,
            late: Vec::new(),
            shared: BTreeMap::new(),
            jobs: Vec::new(),
            openings: BTreeMap::new(),
            writings: BTreeMap::new(),
            stale: Vec::new(),
            stale_waiters: Vec::new(),
            seen: Coverage::default(),
        };
        for _ in 0..2 + simulation.rng.below(4) {
            let client = simulation.new_client();
            simulation.clients.push(client);
        }
        simulation.make_partitions();
        simulation
    }

    fn pick(&mut self, count: usize) -> usize {
        usize::try_from(self.rng.below(count as u64)).unwrap()
    }

    /// Starts a new process.
    fn new_client(&mut self) -> Client {
        self.names += 1;
        let names = if self.rng.below(4) == 0 {
            &TOPICS[..1]
        } else {
            &TOPICS[..]
        };
        Client {
            id: format!("m{}", self.names),
            topics: names.iter().map(|name| (*name).to_owned()).collect(),
            epoch: 0,
            assigned: Partitions::new(),
            sends_full_heartbeat: true,
            pending_heartbeat: None,
            loses_answer: false,
            held: BTreeMap::new(),
            is_alive: true,
        }
    }

    pub fn step(&mut self) {
        match self.rng.below(100) {
            0..=54 => {
                let index = self.pick(self.clients.len());
                self.act(index);
            }
            55..=60 => {
                let ms = self.rng.below(4_000);
                self.advance(ms);
            }
            61 => {
                let ms = self.rng.below(50_000);
                self.advance(ms);
            }
            62..=66 => self.change_logs(),
            67..=69 => self.fail(),
            70 => self.crash_somewhere(),
            71..=74 if !self.late.is_empty() => {
                let index = self.pick(self.late.len());
                let request = self.late.remove(index);
                self.harness.begin_share_heartbeat(request);
            }
            75 => self.send_stale(),
            76..=85 => self.settle_group(Ok(())),
            _ => self.settle_states(Ok(())),
        }
        self.collect();
    }

    fn fail(&mut self) {
        let outcome = Err(WriteError::NotAvailable);
        if self.rng.below(3) == 0 {
            self.settle_group(outcome)
        } else {
            self.settle_states(outcome)
        }
    }

    pub fn settle_group(&mut self, outcome: Result<(), WriteError>) {
        if !self.harness.held.is_empty() {
            self.seen.failed_writes += usize::from(outcome.is_err());
            self.harness.settle(outcome);
        }
    }

    pub fn settle_states(&mut self, outcome: Result<(), WriteError>) {
        self.seen.failed_writes +=
            usize::from(outcome.is_err() && !self.coordinator.held.is_empty());
        for change in self.coordinator.settle(outcome) {
            let key = change.key().unwrap();
            self.shared
                .get_mut(&(key.topic, key.partition))
                .unwrap()
                .stored(&change);
        }
        self.seen.prunes += std::mem::take(&mut self.coordinator.prunes);
    }

    fn advance(&mut self, ms: u64) {
        let before = self.members();
        self.harness.advance(ms);
        self.seen.pruned += before.saturating_sub(self.members());
        self.coordinator.tick(self.harness.now());
        for shared in self.shared.values_mut() {
            self.seen.expired += shared.expire(self.harness.now_ms);
        }
    }

    fn members(&self) -> usize {
        self.harness
            .shard
            .describe_share(GROUP)
            .map_or(0, |group| group.members.len())
    }

    fn change_logs(&mut self) {
        let partition_keys: Vec<PartitionKey> = self.shared.keys().copied().collect();
        let partition_key = partition_keys[self.pick(partition_keys.len())];
        let what = self.rng.below(20);
        let count = self.rng.below(12);
        let is_aborted = self.rng.below(8) == 0;
        let records = &mut self.shared.get_mut(&partition_key).unwrap().records;
        match what {
            0 => {
                let name = TOPICS[self.pick(TOPICS.len())];
                let now = self.harness.partitions_of(name);
                if now < 5 {
                    self.harness.test_cluster.grow(name, now + 1);
                    self.make_partitions();
                }
            }
            // Compaction removes a batch, even if members hold its records. The last batch always
            // stays.
            1..=3 if records.batches.len() > 1 => {
                let at = usize::try_from(count).unwrap() % (records.batches.len() - 1);
                records.batches.remove(at);
                self.seen.compacted += 1;
            }
            4 => {
                records.cut(records.start + i64::try_from(count).unwrap() * 2);
                self.seen.cut += 1;
            }
            _ => records.append(1 + i64::try_from(count).unwrap(), is_aborted),
        }
    }

    fn act(&mut self, index: usize) {
        if !self.clients[index].is_alive {
            if self.rng.below(15) == 0 {
                self.clients[index] = self.new_client();
            }
            return;
        }
        match self.rng.below(80) {
            0 => self.die(index, false),
            1 => self.die(index, true),
            2 => {
                // The member's request times out, and the member opens a new connection.
                self.clients[index].pending_heartbeat = None;
                self.clients[index].sends_full_heartbeat = true;
            }
            3..=24 => self.heartbeat(index),
            25..=49 => self.fetch(index),
            _ => self.acknowledge(index),
        }
    }

    /// Ends a process, with or without a final heartbeat. The node may notice the closed connection
    /// late.
    fn die(&mut self, index: usize, leaves: bool) {
        if leaves && self.clients[index].epoch > 0 {
            self.seen.left += 1;
            let request = ShareHeartbeatRequest {
                epoch: -1,
                topics: None,
                ..self.request(index)
            };
            self.harness.begin_share_heartbeat(request);
        }
        self.seen.died += usize::from(!leaves);
        if leaves || self.rng.below(2) == 0 {
            let id = self.clients[index].id.clone();
            self.shared
                .values_mut()
                .for_each(|shared| shared.release(&id));
        }
        self.clients[index].is_alive = false;
    }

    fn request(&self, index: usize) -> ShareHeartbeatRequest {
        let client = &self.clients[index];
        ShareHeartbeatRequest {
            group: GROUP.into(),
            member: client.id.clone(),
            epoch: client.epoch,
            topics: client.sends_full_heartbeat.then(|| client.topics.clone()),
            client_id: "c".into(),
            client_host: "/h".into(),
            ..ShareHeartbeatRequest::default()
        }
    }

    fn heartbeat(&mut self, index: usize) {
        if self.clients[index].pending_heartbeat.is_some() {
            return;
        }
        self.seen.heartbeats += 1;
        let request = self.request(index);
        match self.rng.below(20) {
            0 => {
                // The request is lost.
                self.seen.lost += 1;
                self.clients[index].sends_full_heartbeat = true;
                return;
            }
            1 => {
                // The request arrives after the member has sent another one.
                self.seen.late += 1;
                self.late.push(request);
                self.clients[index].sends_full_heartbeat = true;
                return;
            }
            2..=3 => drop(self.harness.begin_share_heartbeat(request.clone())),
            _ => {}
        }
        self.clients[index].pending_heartbeat = Some(self.harness.begin_share_heartbeat(request));
        self.clients[index].loses_answer = self.rng.below(12) == 0;
    }

    pub fn collect_heartbeats(&mut self) {
        for index in 0..self.clients.len() {
            let answered = self.clients[index]
                .pending_heartbeat
                .filter(|waiter| !self.harness.is_waiting(*waiter));
            let Some(waiter) = answered else { continue };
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

    fn on_response(&mut self, index: usize, answer: Result<HeartbeatResponse, Error>) {
        let client = &mut self.clients[index];
        match answer {
            Ok(response) => {
                assert!(
                    response.epoch >= client.epoch,
                    "{}'s epoch goes back from {}",
                    client.id,
                    client.epoch
                );
                client.epoch = response.epoch;
                client.sends_full_heartbeat = false;
                if let Some(assigned) = response.assignment {
                    self.seen.reassigned += usize::from(assigned != client.assigned);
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
                client.assigned.clear();
                client.sends_full_heartbeat = true;
            }
            Err(_) => client.sends_full_heartbeat = true,
        }
    }

    fn partitions_of_client(&self, index: usize) -> Vec<PartitionKey> {
        let assigned = self.clients[index].assigned.iter();
        assigned
            .flat_map(|(topic, of)| of.iter().map(|partition| (*topic, *partition)))
            .collect()
    }

    fn fetch(&mut self, index: usize) {
        let partition_keys = self.partitions_of_client(index);
        if partition_keys.is_empty() {
            return;
        }
        let partition_key = partition_keys[self.pick(partition_keys.len())];
        let request = AcquireRequest {
            member: Arc::from(self.clients[index].id.as_str()),
            records_max: 1 + i64::try_from(self.rng.below(15)).unwrap(),
            is_limit_strict: self.rng.below(2) == 0,
            batch_records: 1 + i64::try_from(self.rng.below(9)).unwrap(),
        };
        let is_lost = self.rng.below(15) == 0;
        self.take(index, partition_key, &request, is_lost);
    }

    /// Fetches records. Returns whether there were any.
    fn take(
        &mut self,
        index: usize,
        partition_key: PartitionKey,
        request: &AcquireRequest,
        is_lost: bool,
    ) -> bool {
        self.open(partition_key);
        let given = self
            .shared
            .get_mut(&partition_key)
            .unwrap()
            .acquire(request, self.harness.now_ms);
        self.seen.limited += usize::from(request.is_limit_strict && !given.is_empty());
        for one in &given {
            self.seen.acquired += 1;
            self.seen.again += usize::from(one.count > 1);
            // If the response is lost, its records stay acquired until their locks expire.
            if !is_lost {
                self.clients[index]
                    .held
                    .entry(partition_key)
                    .or_default()
                    .extend(one.first..=one.last);
            }
        }
        !given.is_empty()
    }

    /// Acknowledges some adjacent records that the member believes it holds.
    fn acknowledge(&mut self, index: usize) {
        let partition_keys: Vec<PartitionKey> = self.clients[index].held.keys().copied().collect();
        if partition_keys.is_empty() {
            return;
        }
        let partition_key = partition_keys[self.pick(partition_keys.len())];
        let held: Vec<i64> = self.clients[index].held[&partition_key]
            .iter()
            .copied()
            .collect();
        let at = self.pick(held.len());
        let longest = held[at..]
            .windows(2)
            .take_while(|pair| pair[0] + 1 == pair[1])
            .count();
        let length = self.pick(longest + 1);
        let first = held[at];
        let last = held[at + length];
        let one_for_all = [1, 1, 1, 2, 3, 4][self.pick(6)];
        let differ = self.rng.below(3) == 0;
        let records = &self.shared[&partition_key].records;
        let is_whole = (first..=last).all(|offset| records.has(offset));
        let kinds: Vec<i8> = if differ || !is_whole {
            let kinds = (first..=last).map(|offset| {
                if self.shared[&partition_key].records.has(offset) {
                    [1, 1, 2, 3, 4][usize::try_from(self.rng.below(5)).unwrap()]
                } else {
                    // The record was compacted away.
                    0
                }
            });
            kinds.collect()
        } else {
            vec![one_for_all]
        };
        self.send_acknowledgement(index, partition_key, (first, last, kinds));
    }

    fn send_acknowledgement(
        &mut self,
        index: usize,
        partition_key: PartitionKey,
        acks: (i64, i64, Vec<i8>),
    ) {
        let (first, last, kinds) = acks.clone();
        if self.rng.below(20) == 0 {
            // The request is lost, but the member believes that it arrived.
            return;
        }
        let id = self.clients[index].id.clone();
        let shared = self.shared.get_mut(&partition_key).unwrap();
        let is_taken = shared.acknowledge(&id, acks.clone(), self.harness.now_ms);
        if self.rng.below(12) == 0 {
            // The request is duplicated.
            shared.acknowledge(&id, acks, self.harness.now_ms);
        }
        let held = self.clients[index].held.get_mut(&partition_key).unwrap();
        for (at, offset) in (first..=last).enumerate() {
            let kind = *kinds.get(at).unwrap_or(&kinds[0]);
            if !is_taken || kind != 4 {
                held.remove(&offset);
            }
            if is_taken {
                match kind {
                    0 => self.seen.gaps += 1,
                    1 => self.seen.accepted += 1,
                    2 => self.seen.released += 1,
                    3 => self.seen.rejected += 1,
                    _ => self.seen.renewed += 1,
                }
            }
        }
        self.seen.refused += usize::from(!is_taken);
        if held.is_empty() {
            self.clients[index].held.remove(&partition_key);
        }
    }

    /// All connections of the node are closed.
    pub fn disconnect(&mut self) {
        for client in &mut self.clients {
            client.sends_full_heartbeat |= client.pending_heartbeat.take().is_some();
        }
    }

    /// Stops all faults. All live members must get their partitions, and they accept all records.
    pub fn stop_faults(&mut self) {
        self.late.clear();
        for round in 0..40 {
            // A delayed heartbeat may have consumed an assignment that the member never received.
            // Like Kafka, the coordinator does not repeat it, so the member sends a full heartbeat.
            self.clients
                .iter_mut()
                .for_each(|client| client.sends_full_heartbeat |= round < 2);
            for index in 0..self.clients.len() {
                if self.clients[index].is_alive {
                    self.clients[index].pending_heartbeat = None;
                    self.clients[index].loses_answer = false;
                    let request = self.request(index);
                    self.clients[index].pending_heartbeat =
                        Some(self.harness.begin_share_heartbeat(request));
                    self.settle_all();
                    self.accept_all(index);
                }
            }
            self.settle_all();
            self.advance(4_000);
            self.settle_all();
        }
    }

    fn settle_all(&mut self) {
        self.collect();
        while !self.harness.held.is_empty() || !self.coordinator.held.is_empty() {
            self.settle_group(Ok(()));
            self.settle_states(Ok(()));
            self.collect();
        }
    }

    fn accept_all(&mut self, index: usize) {
        let member: Arc<str> = Arc::from(self.clients[index].id.as_str());
        for partition_key in self.partitions_of_client(index) {
            let request = AcquireRequest {
                member: member.clone(),
                records_max: 500,
                is_limit_strict: false,
                batch_records: 1,
            };
            self.open(partition_key);
            self.settle_all();
            while self.take(index, partition_key, &request, false) {}
        }
        for (partition_key, held) in std::mem::take(&mut self.clients[index].held) {
            for offset in held {
                let kind = i8::from(self.shared[&partition_key].records.has(offset));
                self.shared.get_mut(&partition_key).unwrap().acknowledge(
                    &member,
                    (offset, offset, vec![kind]),
                    self.harness.now_ms,
                );
            }
        }
        self.settle_all();
    }

    pub fn check_converged(&self) {
        let alive = self.clients.iter().filter(|client| client.is_alive).count();
        let Ok(group) = self.harness.shard.describe_share(GROUP) else {
            assert_eq!(alive, 0, "somebody lives, and there is no group");
            return;
        };
        assert_eq!(
            group.members.len(),
            alive.min(self.harness.config.share.members_max)
        );
        assert_eq!(
            group.state,
            if alive == 0 {
                GroupState::Empty
            } else {
                GroupState::Stable
            }
        );
        let mut read: BTreeMap<PartitionKey, usize> = BTreeMap::new();
        let mut wanted = BTreeSet::new();
        for member in &group.members {
            let client = self
                .clients
                .iter()
                .find(|client| client.id == member.member && client.is_alive)
                .unwrap();
            assert_eq!(
                (client.epoch, &client.assigned),
                (member.epoch, &member.assignment),
                "{}",
                client.id
            );
            for name in &client.topics {
                let topic = self.harness.test_cluster.latest().topic(name).unwrap();
                wanted.extend((0..topic.partitions).map(|partition| (topic.id, partition)));
            }
            assert!(
                !client.assigned.is_empty(),
                "{} has nothing to read",
                client.id
            );
            for (topic, partitions) in &client.assigned {
                partitions
                    .iter()
                    .for_each(|one| *read.entry((*topic, *one)).or_default() += 1);
            }
        }
        assert_eq!(
            read.keys().copied().collect::<BTreeSet<PartitionKey>>(),
            wanted,
            "every partition is read"
        );
        let longest = u64::try_from(40 * 4_000).unwrap();
        assert!(longest > LOCK_MS, "locks of the dead have ended");
        read.keys()
            .for_each(|partition_key| self.shared[partition_key].check_nothing_is_lost());
    }
}
