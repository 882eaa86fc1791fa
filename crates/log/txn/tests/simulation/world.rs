//! State of the simulation: network, coordinator with its log, partitions, and the responses that
//! clients got.

use crate::simulation::client::{Client, ClientStep, ObservedOutcome};
use millstream_testing::Rng;
use millstream_txn::{
    AddRequest, Change, Config, Effects, EndRequest, Error, Guard, Identity, InitRequest, Marker,
    Now, Outcome, Partition, Producers, Sequenced, Shard, StoredRecord, Transaction,
    TransactionState, Verdict, VerificationRequest, Version, Waiter, Write, WriteError,
};
use millstream_types::{Offset, ProducerEpoch, ProducerId, TimestampMs};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

pub const PARTITIONS: usize = 3;
const IDS: [&str; 2] = ["one", "two"];
const TIMEOUT_MS: i32 = 5_000;
/// Transaction timeout, and the interval at which it is checked.
const LONG_MS: u64 = 16_000;

/// Identifies one transaction of one client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tag(pub u64);

/// A message on the network.
#[derive(Debug, Clone)]
pub enum Message {
    Init {
        client: usize,
        call: u64,
        expected: Option<Identity>,
    },
    Produce {
        client: usize,
        call: u64,
        tag: Tag,
        identity: Identity,
        sequence: i32,
        partition: usize,
    },
    /// A produce request after the coordinator has verified its transaction.
    Append {
        client: usize,
        call: u64,
        tag: Tag,
        batch: Sequenced,
        partition: usize,
        guard: Option<Guard>,
    },
    End {
        client: usize,
        call: u64,
        tag: Tag,
        identity: Identity,
        outcome: Outcome,
    },
    Mark {
        id: Arc<str>,
        marker: Marker,
        version: Version,
        partition: Partition,
    },
    Marked {
        id: Arc<str>,
        marker: Marker,
        partition: Partition,
    },
    Answer {
        client: usize,
        call: u64,
        answer: Result<Identity, Error>,
    },
}

/// Receiver of a coordinator's reply.
enum Requester {
    Client(usize, u64),
    Append(Message),
}

/// An entry in the log of a partition.
#[derive(Debug, Clone, PartialEq)]
enum Stored {
    Record(ProducerId, Tag, u64),
    Marker(Marker),
}

#[derive(Default)]
struct Log {
    producers: Producers,
    stored: Vec<Stored>,
}

/// Result of a transaction according to the responses that the client got.
#[derive(Default)]
struct ExpectedOutcome {
    asked_commit: bool,
    answered: Option<Outcome>,
    acked: BTreeSet<u64>,
}

/// State of the simulation.
pub struct Simulation {
    rng: Rng,
    shard: Shard,
    records: Vec<StoredRecord>,
    writes: VecDeque<Write>,
    coordinator_epoch: i32,
    now_ms: u64,
    logs: [Log; PARTITIONS],
    network: Vec<Message>,
    clients: Vec<Client>,
    requesters: BTreeMap<Waiter, Requester>,
    expected_outcomes: BTreeMap<Tag, ExpectedOutcome>,
    drawn: u64,
    /// Set if commits are chained, as those of tasks are.
    chains: bool,
    pub counts: BTreeMap<&'static str, u64>,
}

impl Simulation {
    pub fn new(seed: u64, chains: bool) -> Self {
        let mut world = Self {
            rng: Rng(seed),
            shard: Shard::new(Config::default(), 0),
            records: vec![nearly_used_up()],
            writes: VecDeque::new(),
            coordinator_epoch: 0,
            now_ms: 0,
            logs: Default::default(),
            network: Vec::new(),
            clients: [0, 0, 1]
                .into_iter()
                .enumerate()
                .map(|(number, id)| Client::new(number, id))
                .collect(),
            requesters: BTreeMap::new(),
            expected_outcomes: BTreeMap::new(),
            drawn: 1_000,
            chains,
            counts: BTreeMap::new(),
        };
        world.load();
        world
    }

    /// All decisions and stored records as text.
    pub fn trace(&self) -> String {
        let logs: Vec<_> = self.logs.iter().map(|log| &log.stored).collect();
        format!("{:?} {logs:?} {:?}", self.records, self.counts)
    }

    fn count(&mut self, event: &'static str) {
        *self.counts.entry(event).or_default() += 1;
    }

    fn draw(&mut self) -> u64 {
        self.drawn += 1;
        self.drawn
    }

    fn now(&self) -> Now {
        Now {
            wall: TimestampMs(i64::try_from(self.now_ms).unwrap()),
            elapsed_ms: self.now_ms,
        }
    }

    /// Executes a random event.
    pub fn step(&mut self) {
        self.now_ms += self.rng.below(20);
        match self.rng.below(1_000) {
            0..2 => self.crash(),
            2 => {
                self.count("time passed");
                self.now_ms += LONG_MS;
            }
            3..250 => self.act(),
            250..500 => self.write(),
            _ => self.deliver(),
        }
        self.tick();
    }

    /// Delivers all messages without starting new transactions, and lets open transactions time
    /// out.
    pub fn heal(&mut self) {
        self.rng = Rng(0);
        for _ in 0..50 {
            while !self.network.is_empty() || !self.writes.is_empty() {
                self.settle_first(Ok(()));
                if !self.network.is_empty() {
                    let message = self.network.remove(0);
                    self.arrive(message);
                }
            }
            self.now_ms += LONG_MS;
            self.tick();
        }
    }

    fn tick(&mut self) {
        let before = self.writes.len();
        let effects = self.shard.tick(self.now());
        self.run(effects);
        if self.writes.len() > before {
            self.count("timed out");
        }
    }

    fn crash(&mut self) {
        self.count("crash");
        // Some of the pending writes have succeeded, but no response was sent.
        let written = self.rng.index(self.writes.len() + 1);
        self.records.extend(
            self.writes
                .drain(..)
                .take(written)
                .map(|write| write.record),
        );
        self.requesters.clear();
        self.coordinator_epoch += 1;
        self.load();
    }

    fn load(&mut self) {
        self.writes.clear();
        self.shard = Shard::new(Config::default(), self.coordinator_epoch);
        for record in &self.records {
            self.shard
                .replay(Change::decode(&record.key, record.value.as_deref()).unwrap());
        }
        let effects = self.shard.loaded(self.now());
        self.run(effects);
    }

    fn act(&mut self) {
        let call = self.draw();
        // The second client of an id acts rarely. Two clients that alternate would only fence each
        // other.
        let client = if self.rng.below(100) == 0 {
            1
        } else {
            2 * self.rng.index(2)
        };
        let client = &mut self.clients[client];
        if client.step != ClientStep::Nothing && client.is_sent && self.rng.below(10) != 0 {
            return;
        }
        client.is_sent = true;
        client.choose(&mut self.rng, call);
        let request = client.request();
        if let Message::End {
            tag,
            outcome: Outcome::Commit,
            ..
        } = request
        {
            self.expected_outcomes.entry(tag).or_default().asked_commit = true;
        }
        self.network.push(request);
    }

    fn write(&mut self) {
        let outcome = if self.rng.below(20) == 0 {
            Err(WriteError::NotAvailable)
        } else {
            Ok(())
        };
        self.settle_first(outcome);
    }

    fn settle_first(&mut self, outcome: Result<(), WriteError>) {
        let Some(write) = self.writes.pop_front() else {
            return;
        };
        match outcome {
            Ok(()) => self.records.push(write.record),
            Err(_) => self.count("write failed"),
        }
        let effects = self.shard.written(write.ticket, outcome, self.now());
        self.run(effects);
    }

    fn deliver(&mut self) {
        if self.network.is_empty() {
            return;
        }
        let index = self.rng.index(self.network.len());
        let message = match self.rng.below(10) {
            // The message is duplicated.
            0 => self.network[index].clone(),
            // The message is lost. The coordinator retries its own messages until it gets a
            // response, so those are not dropped.
            1 if !matches!(
                self.network[index],
                Message::Mark { .. } | Message::Marked { .. }
            ) =>
            {
                self.network.swap_remove(index);
                return;
            }
            _ => self.network.swap_remove(index),
        };
        self.arrive(message);
    }

    fn arrive(&mut self, message: Message) {
        let now = self.now();
        match message {
            Message::Init {
                client,
                call,
                expected,
            } => self.init((client, call), expected),
            Message::Produce {
                client,
                call,
                tag,
                identity,
                sequence,
                partition,
            } => {
                self.produce((client, call, tag), identity, sequence, partition);
            }
            Message::Append {
                client,
                call,
                tag,
                batch,
                partition,
                guard,
            } => {
                let answer = self.append((tag, call), &batch, partition, guard);
                self.network.push(Message::Answer {
                    client,
                    call,
                    answer,
                });
            }
            Message::End {
                client,
                call,
                identity,
                outcome,
                ..
            } => self.end((client, call), identity, outcome),
            Message::Mark {
                id,
                marker,
                version,
                partition,
            } => self.mark(id, marker, version, partition),
            Message::Marked {
                id,
                marker,
                partition,
            } => {
                let effects = self.shard.marked(&id, &marker, &partition, now);
                self.run(effects);
            }
            Message::Answer {
                client,
                call,
                answer,
            } => self.answer(client, call, answer),
        }
    }

    fn init(&mut self, (client, call): (usize, u64), expected: Option<Identity>) {
        let now = self.now();
        let fresh = Some(ProducerId(i64::try_from(self.draw()).unwrap()));
        let id = IDS[self.clients[client].id].to_owned();
        let request = InitRequest {
            id,
            timeout_ms: TIMEOUT_MS,
            expected,
            fresh,
        };
        let waiter = self.requester(Requester::Client(client, call));
        let effects = self.shard.init(&request, waiter, now);
        self.run(effects);
    }

    fn end(&mut self, (client, call): (usize, u64), identity: Identity, outcome: Outcome) {
        let now = self.now();
        let fresh = Some(ProducerId(i64::try_from(self.draw()).unwrap()));
        let id = IDS[self.clients[client].id].to_owned();
        let request = EndRequest {
            id,
            identity,
            outcome,
            version: Version::EpochBump,
            fresh,
        };
        let waiter = self.requester(Requester::Client(client, call));
        let end = if self.chains {
            Shard::end_chained
        } else {
            Shard::end
        };
        let effects = end(&mut self.shard, &request, waiter, now);
        self.run(effects);
    }

    fn requester(&mut self, requester: Requester) -> Waiter {
        let waiter = Waiter(self.draw());
        self.requesters.insert(waiter, requester);
        waiter
    }

    fn produce(
        &mut self,
        (client, call, tag): (usize, u64, Tag),
        identity: Identity,
        sequence: i32,
        partition: usize,
    ) {
        let Identity { producer, epoch } = identity;
        let batch = Sequenced {
            producer,
            epoch,
            first_sequence: sequence,
            records: 1,
            is_transactional: true,
        };
        let requested = VerificationRequest {
            producer,
            epoch,
            first_sequence: sequence,
            bumps: true,
        };
        let now = self.now();
        // A fenced producer is rejected when it appends.
        let guard = self.logs[partition]
            .producers
            .verify(&requested, now.wall)
            .unwrap_or_default();
        let append = Message::Append {
            client,
            call,
            tag,
            batch,
            partition,
            guard,
        };
        if guard.is_none() {
            return self.arrive(append);
        }
        let id = IDS[self.clients[client].id].to_owned();
        let partitions = [named(partition)].into_iter().collect();
        let waiter = self.requester(Requester::Append(append));
        let effects = self.shard.add(
            &AddRequest {
                id,
                identity,
                partitions,
                version: Version::EpochBump,
            },
            waiter,
            now,
        );
        self.run(effects);
    }

    fn append(
        &mut self,
        (tag, call): (Tag, u64),
        batch: &Sequenced,
        partition: usize,
        guard: Option<Guard>,
    ) -> Result<Identity, Error> {
        let log = &mut self.logs[partition];
        let verdict = log.producers.check(batch, guard).inspect_err(|_| {
            *self.counts.entry("late append refused").or_default() += u64::from(guard.is_some());
        })?;
        if verdict == Verdict::Accept {
            let base = Offset(i64::try_from(log.stored.len()).unwrap());
            log.producers.apply(batch, base, TimestampMs(0));
            log.stored.push(Stored::Record(batch.producer, tag, call));
        }
        Ok(Identity {
            producer: batch.producer,
            epoch: batch.epoch,
        })
    }

    fn mark(&mut self, id: Arc<str>, marker: Marker, version: Version, partition: Partition) {
        let log = &mut self.logs[usize::try_from(partition.index).unwrap()];
        if let Err(error) = log.producers.check_marker(&marker, version) {
            // Only a late marker may be stale: from a coordinator that crashed, or a duplicate.
            let is_known = |stored: &Stored| matches!(stored, Stored::Marker(known) if (known.producer, known.epoch) == (marker.producer, marker.epoch));
            let is_late = marker.coordinator_epoch < self.coordinator_epoch
                || log.stored.iter().any(is_known);
            assert!(is_late, "{error}: {marker:?}");
            if self.chains && matches!(error, Error::InvalidProducerEpoch { .. }) {
                assert!(log.stored.iter().any(is_known), "{error}: {marker:?}");
                self.network.push(Message::Marked {
                    id,
                    marker,
                    partition,
                });
            }
            return;
        }
        let offset = Offset(i64::try_from(log.stored.len()).unwrap());
        log.producers.end(&marker, offset, TimestampMs(0));
        log.stored.push(Stored::Marker(marker));
        log.producers.replicated_to(offset + 1);
        self.network.push(Message::Marked {
            id,
            marker,
            partition,
        });
    }

    fn answer(&mut self, client: usize, call: u64, answer: Result<Identity, Error>) {
        let tag = Tag(self.draw());
        let next_call = self.draw();
        let client = &mut self.clients[client];
        if client.call != call || client.step == ClientStep::Nothing {
            return;
        }
        let before = client.identity;
        let of = client.tag;
        let learned = client.answered(answer, tag, next_call, &mut self.rng);
        let is_rotated = client.identity.producer != before.producer && before != Identity::NONE;
        let expected_outcomes = self.expected_outcomes.entry(of).or_default();
        let event = match learned {
            ObservedOutcome::Nothing => None,
            ObservedOutcome::Acked => {
                expected_outcomes.acked.insert(call);
                None
            }
            ObservedOutcome::Ended(outcome) => {
                expected_outcomes.answered = Some(outcome);
                Some(if outcome == Outcome::Commit {
                    "commit answered"
                } else {
                    "abort answered"
                })
            }
            ObservedOutcome::Fenced => Some("fenced"),
        };
        event.into_iter().for_each(|event| self.count(event));
        if is_rotated {
            self.count("producer id changed");
        }
    }

    fn run(&mut self, effects: Effects) {
        self.writes.extend(effects.writes);
        for (waiter, answer) in effects.replies {
            match (self.requesters.remove(&waiter), answer) {
                (None, _) => {}
                (Some(Requester::Client(client, call)), answer) => {
                    self.network.push(Message::Answer {
                        client,
                        call,
                        answer,
                    });
                }
                (Some(Requester::Append(append)), Ok(_)) => self.network.push(append),
                (Some(Requester::Append(Message::Append { client, call, .. })), Err(error)) => {
                    self.network.push(Message::Answer {
                        client,
                        call,
                        answer: Err(error),
                    });
                }
                (Some(Requester::Append(_)), Err(_)) => {
                    unreachable!("only an append asks for partitions")
                }
            }
        }
        for ending in effects.endings {
            let id = ending.id;
            let marker = ending.marker;
            let version = ending.version;
            self.network.extend(
                ending
                    .partitions
                    .into_iter()
                    .map(|partition| Message::Mark {
                        id: id.clone(),
                        marker,
                        version,
                        partition,
                    }),
            );
        }
    }

    /// Compares the responses that clients got with the logs.
    pub fn check(&mut self) {
        let mut fates: BTreeMap<Tag, BTreeSet<Outcome>> = BTreeMap::new();
        let mut present: BTreeMap<Tag, BTreeSet<u64>> = BTreeMap::new();
        let mut ended = Vec::new();
        for (number, log) in self.logs.iter().enumerate() {
            assert_eq!(
                log.producers.first_unstable(),
                None,
                "a transaction hangs in partition {number}"
            );
            for (offset, stored) in log.stored.iter().enumerate() {
                let Stored::Record(producer, tag, call) = stored else {
                    continue;
                };
                let end = log.stored[offset..].iter().find_map(|later| match later {
                    Stored::Marker(marker) if marker.producer == *producer => Some(marker.outcome),
                    Stored::Marker(_) | Stored::Record(..) => None,
                });
                let end = end.expect("no record is left without a marker");
                ended.push(end);
                fates.entry(*tag).or_default().insert(end);
                assert!(
                    present.entry(*tag).or_default().insert(*call),
                    "{tag:?}: call {call} is there twice"
                );
            }
        }
        for (tag, expected_outcomes) in &self.expected_outcomes {
            let fate = fates.remove(tag).unwrap_or_default();
            assert!(
                fate.len() <= 1,
                "{tag:?} was committed here and aborted there"
            );
            let committed = fate.contains(&Outcome::Commit);
            assert!(
                !committed || expected_outcomes.asked_commit,
                "{tag:?} was committed, and nobody asked for that"
            );
            assert!(
                expected_outcomes
                    .acked
                    .is_subset(&present.remove(tag).unwrap_or_default()),
                "{tag:?}: records are missing"
            );
            if let (Some(answered), false) = (
                expected_outcomes.answered,
                expected_outcomes.acked.is_empty(),
            ) {
                assert_eq!(fate, [answered].into_iter().collect(), "{tag:?}");
            }
        }
        assert!(
            fates.values().all(|fate| !fate.contains(&Outcome::Commit)),
            "of nobody who asked: {fates:?}"
        );
        for outcome in ended {
            self.count(if outcome == Outcome::Commit {
                "records committed"
            } else {
                "records aborted"
            });
        }
    }
}

fn named(partition: usize) -> Partition {
    Partition {
        topic: "t".to_owned(),
        index: i32::try_from(partition).unwrap(),
    }
}

/// The second id has few epochs left.
fn nearly_used_up() -> StoredRecord {
    let transaction = Transaction {
        producer: ProducerId(500),
        previous_producer: ProducerId::NONE,
        next_producer: ProducerId::NONE,
        epoch: ProducerEpoch(i16::MAX - 5),
        last_epoch: ProducerEpoch::NONE,
        is_chained: false,
        timeout_ms: TIMEOUT_MS,
        state: TransactionState::Empty,
        partitions: BTreeSet::new(),
        started_at: TimestampMs::NONE,
        updated_at: TimestampMs(0),
        version: Version::EpochBump,
    };
    Change::Transaction(IDS[1].to_owned(), Some(transaction))
        .encode()
        .unwrap()
}
