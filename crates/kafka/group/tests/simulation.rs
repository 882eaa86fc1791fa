//! Seeded simulation with many members of the classic protocol. Members join, sync, commit, crash,
//! pause and leave; writes are slow or fail; and the coordinator crashes. After every step Kafka's
//! guarantees are checked.

use crate::harness;
use crate::harness::{GROUP, Harness, commit_request, join_request};
use millstream_group::{
    CommitRequest, Config, Error, JoinRequest, JoinResponse, Protocol, Reply, SyncRequest,
    SyncResponse, Waiter, WriteError,
};
use millstream_testing::Rng;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone)]
enum ClientStep {
    Nothing,
    Joining(Waiter),
    Joined(JoinResponse),
    Syncing(JoinResponse, Waiter),
    Working(JoinResponse),
}

struct Client {
    member: String,
    instance: Option<String>,
    step: ClientStep,
    committing: Option<(Waiter, i64)>,
}

#[derive(Default, Debug)]
struct Coverage {
    generations: BTreeMap<i32, (String, String)>,
    assigned: BTreeMap<(i32, String), Vec<u8>>,
    /// Assignments that the leader of each generation has sent, possibly more than one.
    sent: BTreeMap<(i32, String), BTreeSet<Vec<u8>>>,
    joins: usize,
    syncs: usize,
    commits: usize,
    reloads: usize,
    failed_writes: usize,
    fenced: usize,
    rebalances: usize,
    crashes: usize,
}

impl Coverage {
    fn counts(&self) -> [(&'static str, usize); 8] {
        [
            ("joins", self.joins),
            ("syncs", self.syncs),
            ("rebalances", self.rebalances),
            ("commits", self.commits),
            ("crashes of members", self.crashes),
            ("crashes of the coordinator", self.reloads),
            ("failed writes", self.failed_writes),
            ("fenced", self.fenced),
        ]
    }
}

struct Simulation {
    harness: Harness,
    rng: Rng,
    clients: Vec<Client>,
    seen: Coverage,
    next_offset: i64,
    acknowledged: i64,
    /// Offsets whose commit has no response yet or failed.
    unconfirmed: BTreeSet<i64>,
    abandoned: BTreeSet<Waiter>,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut rng = Rng(seed);
        let config = Config {
            initial_rebalance_delay_ms: rng.below(2) * 3_000,
            members_max: if rng.below(4) == 0 { 4 } else { 100 },
            ..Config::default()
        };
        let mut harness = Harness::new(config);
        harness.writes_at_once = false;
        let clients = (0..3 + rng.below(6))
            .map(|index| Client {
                member: String::new(),
                instance: (rng.below(3) == 0).then(|| format!("i{}", index % 4)),
                step: ClientStep::Nothing,
                committing: None,
            })
            .collect();
        let seen = Coverage::default();
        let unconfirmed = BTreeSet::new();
        let abandoned = BTreeSet::new();
        Self {
            harness,
            rng,
            clients,
            seen,
            next_offset: 0,
            acknowledged: -1,
            unconfirmed,
            abandoned,
        }
    }

    fn step(&mut self) {
        match self.rng.below(100) {
            0..=54 => {
                let index = usize::try_from(self.rng.below(self.clients.len() as u64)).unwrap();
                self.act(index);
            }
            55..=69 => {
                let ms = self.rng.below(4_000);
                self.harness.advance(ms);
            }
            70..=71 => {
                let ms = self.rng.below(90_000);
                self.harness.advance(ms);
            }
            72 => self.reload(),
            73..=75 if !self.harness.held.is_empty() => {
                self.seen.failed_writes += 1;
                let cause = [WriteError::NotAvailable, WriteError::TooLarge]
                    [usize::try_from(self.rng.below(2)).unwrap()];
                self.harness.settle(Err(cause));
            }
            _ if !self.harness.held.is_empty() => self.harness.settle(Ok(())),
            _ => {}
        }
        self.collect();
        self.forget_generations();
        self.check();
    }

    /// Generations restart when an empty group without offsets is removed. A generation whose
    /// assignment was not stored is reused after a crash. Both are as in Kafka.
    fn forget_generations(&mut self) {
        let current = self
            .harness
            .shard
            .describe(GROUP)
            .map_or(0, |described| described.generation);
        self.seen
            .generations
            .retain(|generation, _| *generation <= current);
        self.seen
            .assigned
            .retain(|(generation, _), _| *generation <= current);
    }

    fn act(&mut self, index: usize) {
        let step = self.clients[index].step.clone();
        match step {
            ClientStep::Nothing => self.join(index),
            ClientStep::Joining(_) | ClientStep::Syncing(..) if self.rng.below(30) == 0 => {
                self.crash(index)
            }
            ClientStep::Joining(_) | ClientStep::Syncing(..) => {}
            ClientStep::Joined(joined) => self.sync(index, joined),
            ClientStep::Working(joined) => self.work(index, &joined),
        }
    }

    /// Crashes a process and starts another one. A static member keeps its instance id.
    fn crash(&mut self, index: usize) {
        self.seen.crashes += 1;
        let client = &mut self.clients[index];
        if let ClientStep::Joining(waiter) | ClientStep::Syncing(_, waiter) = client.step {
            self.abandoned.insert(waiter);
        }
        if let Some((waiter, _)) = client.committing.take() {
            self.abandoned.insert(waiter);
        }
        client.member = String::new();
        client.step = ClientStep::Nothing;
    }

    fn join(&mut self, index: usize) {
        let protocols = self.protocols();
        let client = &self.clients[index];
        let request = JoinRequest {
            instance: client.instance.clone(),
            requires_known_member: self.rng.below(4) != 0,
            supports_skipping_assignment: self.rng.below(2) == 0,
            rebalance_timeout_ms: 20_000,
            protocols,
            ..join_request(&client.member)
        };
        let waiter = self.harness.join(request);
        self.clients[index].step = ClientStep::Joining(waiter);
    }

    /// The same two protocols in a random order of preference.
    fn protocols(&mut self) -> Vec<Protocol> {
        let names = if self.rng.below(4) == 0 {
            ["sticky", "range"]
        } else {
            ["range", "sticky"]
        };
        names
            .map(|name| Protocol {
                name: name.into(),
                metadata: harness::subscription(&["t"]),
            })
            .to_vec()
    }

    fn sync(&mut self, index: usize, joined: JoinResponse) {
        let mut assignments = Vec::new();
        if joined.leader == joined.member && !joined.skip_assignment {
            for member in &joined.members {
                let plan = format!(
                    "{}/{}/{}",
                    joined.generation,
                    member.member,
                    self.rng.below(1_000)
                )
                .into_bytes();
                self.seen
                    .sent
                    .entry((joined.generation, member.member.clone()))
                    .or_default()
                    .insert(plan.clone());
                assignments.push((member.member.clone(), plan.into()));
            }
        }
        let request = SyncRequest {
            group: GROUP.into(),
            member: joined.member.clone(),
            instance: self.clients[index].instance.clone(),
            generation: joined.generation,
            protocol_type: joined.protocol_type.clone(),
            protocol: joined.protocol.clone(),
            assignments,
        };
        let waiter = self.harness.sync_with(request);
        self.clients[index].step = ClientStep::Syncing(joined, waiter);
    }

    fn work(&mut self, index: usize, joined: &JoinResponse) {
        match self.rng.below(20) {
            0 => self.crash(index),
            1 => {
                let member = joined.member.clone();
                let leaving = self
                    .harness
                    .begin_leave(&[(&member, self.clients[index].instance.clone().as_deref())]);
                self.abandoned.insert(leaving);
                self.crash(index);
            }
            2 => self.clients[index].step = ClientStep::Nothing,
            3..=9 if self.clients[index].committing.is_none() => {
                let offset = self.next_offset;
                self.next_offset += 1;
                self.unconfirmed.insert(offset);
                let waiter = self.harness.commit(CommitRequest {
                    member: joined.member.clone(),
                    instance: self.clients[index].instance.clone(),
                    generation: joined.generation,
                    ..commit_request("t", offset)
                });
                self.clients[index].committing = Some((waiter, offset));
            }
            _ => match self.harness.heartbeat(&joined.member, joined.generation) {
                Ok(()) => {}
                Err(error) => self.lost(index, &error),
            },
        }
    }

    /// Reaction of a client to an error: it joins again with its member id, or without one if it
    /// has lost it.
    fn lost(&mut self, index: usize, error: &Error) {
        let client = &mut self.clients[index];
        client.step = ClientStep::Nothing;
        match error {
            Error::MemberIdRequired { member, .. } => client.member.clone_from(member),
            Error::RebalanceInProgress { .. } => {}
            Error::FencedInstanceId { .. } => {
                self.seen.fenced += 1;
                client.member = String::new();
            }
            _ => client.member = String::new(),
        }
    }

    fn collect(&mut self) {
        for index in 0..self.clients.len() {
            let step = self.clients[index].step.clone();
            match step {
                ClientStep::Joining(waiter) if !self.harness.is_waiting(waiter) => {
                    match self.harness.join_answer(waiter) {
                        Ok(joined) => self.saw_join(index, joined),
                        Err(refused) => self.lost(index, &refused.error),
                    }
                }
                ClientStep::Syncing(joined, waiter) if !self.harness.is_waiting(waiter) => {
                    match self.harness.synced(waiter) {
                        Ok(synced) => self.saw_sync(index, joined, &synced),
                        Err(error) => self.lost(index, &error),
                    }
                }
                _ => {}
            }
            let answered = self.clients[index]
                .committing
                .filter(|(waiter, _)| !self.harness.is_waiting(*waiter));
            if let Some((waiter, offset)) = answered {
                self.clients[index].committing = None;
                if self.harness.offsets(waiter).is_ok() {
                    self.seen.commits += 1;
                    self.unconfirmed.remove(&offset);
                    self.acknowledged = self.acknowledged.max(offset);
                }
            }
        }
    }

    fn saw_join(&mut self, index: usize, joined: JoinResponse) {
        self.seen.joins += 1;
        let protocol = joined.protocol.clone().unwrap_or_default();
        // A static leader that returned may learn its old or its new id. The protocol of the
        // generation is the same.
        self.seen.rebalances +=
            usize::from(!self.seen.generations.contains_key(&joined.generation));
        let first = self
            .seen
            .generations
            .entry(joined.generation)
            .or_insert((protocol.clone(), joined.leader.clone()));
        assert_eq!(first.0, protocol, "one generation has one protocol");
        self.clients[index].member.clone_from(&joined.member);
        self.clients[index].step = ClientStep::Joined(joined);
    }

    fn saw_sync(&mut self, index: usize, joined: JoinResponse, synced: &SyncResponse) {
        self.seen.syncs += 1;
        let plan = synced.assignment.to_vec();
        if !plan.is_empty() {
            let text = String::from_utf8(plan.clone()).unwrap();
            let generation: i32 = text.split('/').next().unwrap().parse().unwrap();
            let owner = text.split('/').nth(1).unwrap().to_owned();
            assert_eq!(
                generation, joined.generation,
                "an assignment is of the generation it was made for"
            );
            assert!(
                self.seen.sent[&(generation, owner)].contains(&plan),
                "an assignment is what a leader sent"
            );
        }
        let known = self
            .seen
            .assigned
            .entry((joined.generation, joined.member.clone()))
            .or_insert_with(|| plan.clone());
        assert_eq!(*known, plan, "a member has one assignment in a generation");
        self.clients[index].step = ClientStep::Working(joined);
    }

    fn reload(&mut self) {
        self.seen.reloads += 1;
        self.harness.reload();
        self.forget_generations();
        // All connections of the node are closed.
        for client in &mut self.clients {
            if let ClientStep::Joining(_) | ClientStep::Syncing(..) = client.step {
                client.step = ClientStep::Nothing;
            }
            client.committing = None;
        }
        self.abandoned.clear();
    }

    fn check(&mut self) {
        let stored = self.harness.fetched("t");
        // Later commits have higher offsets here, but a delayed write of a lower offset may have
        // arrived last.
        assert!(
            stored == self.acknowledged
                || self.unconfirmed.contains(&stored)
                || stored >= 0 && stored < self.acknowledged,
            "{stored} was never committed"
        );
        assert!(
            stored >= 0 || self.acknowledged < 0,
            "an acknowledged commit is gone"
        );
    }

    /// Completes all writes and advances the clock. Every waiting request must get a response.
    fn finish(&mut self) {
        for _ in 0..20 {
            while !self.harness.held.is_empty() {
                self.harness.settle(Ok(()));
            }
            self.harness.advance(60_000);
        }
        self.collect();
        for waiter in &self.abandoned {
            assert!(
                !self.harness.is_waiting(*waiter),
                "{waiter:?} is lost, though its client is gone too"
            );
        }
        for client in &self.clients {
            assert!(
                !matches!(
                    client.step,
                    ClientStep::Joining(_) | ClientStep::Syncing(..)
                ),
                "a lost waiter: {:?}",
                client.step
            );
            assert!(client.committing.is_none(), "a lost commit");
        }
        self.check();
        let before = self.harness.fetched("t");
        self.harness.reload();
        assert_eq!(self.harness.fetched("t"), before, "memory and log agree");
        // A group without activity becomes empty and accepts new members.
        self.harness.advance(60_000);
        self.harness.writes_at_once = true;
        while !self.harness.held.is_empty() {
            self.harness.settle(Ok(()));
        }
        let generation = self
            .harness
            .shard
            .describe(GROUP)
            .map_or(0, |described| described.generation);
        let join = self.harness.join(join_request(""));
        self.harness.advance(10_000);
        assert_eq!(self.harness.joined(join).generation, generation + 1);
    }
}

fn run(seed: u64) -> (Coverage, Vec<(Waiter, Reply)>) {
    let mut simulation = Simulation::new(seed);
    for _ in 0..600 {
        simulation.step();
    }
    simulation.finish();
    (
        simulation.seen,
        simulation.harness.replies.into_iter().collect(),
    )
}

const SEEDS: u64 = 400;
/// Minimum count of each event, per seed and per hundred seeds.
const COVERAGE_MIN: [(&str, usize, usize); 8] = [
    ("joins", 20, 5_000),
    ("syncs", 0, 1_200),
    ("rebalances", 5, 1_900),
    ("commits", 0, 550),
    ("crashes of members", 0, 550),
    ("crashes of the coordinator", 0, 480),
    ("failed writes", 0, 220),
    ("fenced", 0, 300),
];

#[test]
fn invariants_hold_for_many_seeds() {
    let mut totals: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    let seeds = millstream_testing::seeds(SEEDS);
    for seed in seeds.iter() {
        let (seen, _) = run(seed);
        for (name, count) in seen.counts() {
            let (least, total) = totals.entry(name).or_insert((usize::MAX, 0));
            (*least, *total) = ((*least).min(count), *total + count);
        }
    }
    let Some(seeds) = seeds.count() else { return };
    println!("{seeds} seeds, the least in one and the total: {totals:?}");
    // A simulation in which little happens proves little.
    for (name, each, of_hundred) in COVERAGE_MIN {
        let (least, total) = totals[name];
        let floor = of_hundred * usize::try_from(seeds).unwrap() / 100;
        assert!(
            least >= each && total >= floor,
            "{name}: {least} in a seed, {total} of at least {floor} in all"
        );
    }
}

#[test]
fn simulation_is_deterministic() {
    for seed in millstream_testing::seeds(SEEDS).iter().step_by(100) {
        assert_eq!(run(seed).1, run(seed).1, "seed {seed}");
    }
}
