//! Interaction of the group, the share coordinator and the partition leaders: requested work, reads
//! and writes of state, and crashes in between.

use crate::harness::GROUP;
use crate::share_group_simulation::partition::PartitionModel;
use crate::share_group_simulation::simulation::{PartitionKey, Simulation};
use millstream_group::share::{ShareKey, StateReply, StateWrite};
use millstream_group::{ClusterWatch, Error, PersisterRequest, PersisterResponse, Ticket, Waiter};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Work of the share coordinator for the group.
pub struct Job {
    waiting: BTreeMap<Waiter, PartitionKey>,
    response: PersisterResponse,
}

/// A leader that is reading the stored state.
pub struct Opening(Waiter);

/// Writes of a leader, which the share coordinator receives as one.
pub struct Writing {
    waiter: Waiter,
    writes: Vec<StateWrite>,
}

impl Simulation {
    pub fn make_partitions(&mut self) {
        for name in self.harness.test_cluster.latest().names() {
            let topic = self.harness.test_cluster.latest().topic(&name).unwrap();
            for partition in 0..topic.partitions {
                let key = ShareKey {
                    group: Arc::from(GROUP),
                    topic: topic.id,
                    partition,
                };
                self.shared
                    .entry((topic.id, partition))
                    .or_insert_with(|| PartitionModel::new(key));
            }
        }
    }

    /// Processes replies until there are no more effects.
    pub fn collect(&mut self) {
        loop {
            self.collect_heartbeats();
            let before = (
                self.jobs.len(),
                self.openings.len(),
                self.writings.len(),
                self.harness.shares.len(),
            );
            self.start_jobs();
            self.finish_jobs();
            self.finish_openings();
            self.finish_writes();
            self.start_writes();
            self.stale_waiters
                .retain(|waiter| match self.coordinator.answer(*waiter) {
                    Some(StateReply::Stored(Err(Error::FencedShareLeader { .. }))) => {
                        self.seen.fenced_leaders += 1;
                        false
                    }
                    answer => answer.is_none(),
                });
            let after = (
                self.jobs.len(),
                self.openings.len(),
                self.writings.len(),
                self.harness.shares.len(),
            );
            if before == after && self.harness.shares.is_empty() {
                break;
            }
        }
    }

    fn start_jobs(&mut self) {
        let now = self.harness.now();
        for work in std::mem::take(&mut self.harness.shares) {
            let PersisterRequest::Initialize {
                group,
                state_epoch,
                starts,
            } = work
            else {
                panic!("{work:?}: nothing is deleted here");
            };
            let mut job = Job {
                waiting: BTreeMap::new(),
                response: PersisterResponse::default(),
            };
            for one in starts {
                let partition_key = (one.topic, one.partition);
                let key = ShareKey {
                    group: group.clone(),
                    topic: one.topic,
                    partition: one.partition,
                };
                let begin = (state_epoch, one.start);
                let waiter = self.coordinator.ask(now, |shard, waiter, now| {
                    shard.initialize(&key, begin, waiter, now)
                });
                job.waiting.insert(waiter, partition_key);
            }
            self.jobs.push(job);
        }
    }

    fn finish_jobs(&mut self) {
        for mut job in std::mem::take(&mut self.jobs) {
            let waiting: Vec<(Waiter, PartitionKey)> = job
                .waiting
                .iter()
                .map(|(waiter, partition_key)| (*waiter, *partition_key))
                .collect();
            for (waiter, partition_key) in waiting {
                if let Some(answer) = self.coordinator.answer(waiter) {
                    job.waiting.remove(&waiter);
                    let StateReply::Stored(stored) = answer else {
                        panic!("{answer:?}: nothing is read here")
                    };
                    job.note(partition_key, stored);
                }
            }
            if job.waiting.is_empty() {
                let effects = self.harness.shard.persister_completed(
                    &Arc::from(GROUP),
                    job.response,
                    self.harness.now(),
                );
                self.harness.absorb(effects);
            } else {
                self.jobs.push(job);
            }
        }
    }

    /// Lets the leader open the partition, unless it is open or being opened.
    pub fn open(&mut self, partition_key: PartitionKey) {
        let shared = &self.shared[&partition_key];
        if shared.open.is_some() || self.openings.contains_key(&partition_key) {
            return;
        }
        let key = shared.key.clone();
        let epoch = shared.leader_epoch;
        let waiter = self
            .coordinator
            .ask(self.harness.now(), |shard, waiter, now| {
                shard.read(&key, epoch, waiter, now)
            });
        self.openings.insert(partition_key, Opening(waiter));
        self.finish_openings();
    }

    fn finish_openings(&mut self) {
        let waiting: Vec<(PartitionKey, Waiter)> = self
            .openings
            .iter()
            .map(|(partition_key, opening)| (*partition_key, opening.0))
            .collect();
        for (partition_key, waiter) in waiting {
            let Some(answer) = self.coordinator.answer(waiter) else {
                continue;
            };
            self.openings.remove(&partition_key);
            if let StateReply::Read(Ok(state)) = answer {
                self.shared.get_mut(&partition_key).unwrap().begin(&state);
            }
        }
    }

    fn start_writes(&mut self) {
        let partition_keys: Vec<PartitionKey> = self.shared.keys().copied().collect();
        for partition_key in partition_keys
            .into_iter()
            .filter(|partition_key| !self.writings.contains_key(partition_key))
            .collect::<Vec<_>>()
        {
            let shared = self.shared.get_mut(&partition_key).unwrap();
            let Some(open) = &mut shared.open else {
                continue;
            };
            let mut writes: Vec<StateWrite> = open.queue.drain(..).collect();
            for write in writes.extract_if(.., |write| {
                !write.dead_letters.is_empty() && self.rng.below(10) == 0
            }) {
                // The write to the dead-letter queue has failed.
                shared.written(&[write], false, self.harness.now_ms);
            }
            for write in &writes {
                shared.write_dead_letters(write);
                self.seen.dead_letters += write.dead_letters.len();
            }
            let Some(pending_heartbeat) = shared
                .open
                .as_ref()
                .and_then(|open| open.merge_writes(&writes))
            else {
                continue;
            };
            let key = shared.key.clone();
            let waiter = self
                .coordinator
                .ask(self.harness.now(), |shard, waiter, now| {
                    shard.write(&key, pending_heartbeat, waiter, now)
                });
            self.writings
                .insert(partition_key, Writing { waiter, writes });
        }
    }

    fn finish_writes(&mut self) {
        let waiting: Vec<(PartitionKey, Waiter)> = self
            .writings
            .iter()
            .map(|(partition_key, one)| (*partition_key, one.waiter))
            .collect();
        for (partition_key, waiter) in waiting {
            let Some(answer) = self.coordinator.answer(waiter) else {
                continue;
            };
            let is_stored = match answer {
                StateReply::Stored(Ok(())) => true,
                StateReply::Stored(Err(Error::CoordinatorNotAvailable { .. })) => false,
                other => panic!("{partition_key:?}: who leads is answered {other:?}"),
            };
            let writing = self.writings.remove(&partition_key).unwrap();
            self.shared.get_mut(&partition_key).unwrap().written(
                &writing.writes,
                is_stored,
                self.harness.now_ms,
            );
        }
    }

    pub fn crash_somewhere(&mut self) {
        match self.rng.below(8) {
            0 | 1 => self.crash_group(),
            2 | 3 => self.crash_states(),
            4 => {
                self.crash_group();
                self.crash_states();
                let partition_keys: Vec<PartitionKey> = self.shared.keys().copied().collect();
                partition_keys
                    .into_iter()
                    .for_each(|partition_key| self.change_leader(partition_key));
            }
            _ => {
                let partition_keys: Vec<PartitionKey> = self.shared.keys().copied().collect();
                let at = usize::try_from(self.rng.below(partition_keys.len() as u64)).unwrap();
                self.change_leader(partition_keys[at]);
            }
        }
    }

    fn crash_group(&mut self) {
        self.seen.group_crashes += 1;
        let is_settled = self.harness.held.is_empty() && self.jobs.is_empty();
        let before = self.harness.shard.describe_share(GROUP).ok();
        self.harness.reload();
        if is_settled {
            assert_eq!(
                self.harness.shard.describe_share(GROUP).ok(),
                before,
                "what is read back is what was"
            );
        }
        self.jobs.clear();
        self.disconnect();
    }

    /// Crashes the share coordinator. Pending writes are lost, and their callers get no reply.
    fn crash_states(&mut self) {
        self.seen.state_crashes += 1;
        self.coordinator.reload(self.harness.now());
        self.openings.clear();
        self.stale_waiters.clear();
        for (partition_key, writing) in std::mem::take(&mut self.writings) {
            self.shared.get_mut(&partition_key).unwrap().written(
                &writing.writes,
                false,
                self.harness.now_ms,
            );
        }
        for job in &mut self.jobs {
            let lost = std::mem::take(&mut job.waiting);
            lost.into_values()
                .for_each(|partition_key| job.note(partition_key, Err(not_available())));
        }
    }

    /// Changes the leader of the partition. Writes that the old leader has requested may still
    /// succeed before the new leader reads the state.
    fn change_leader(&mut self, partition_key: PartitionKey) {
        self.seen.leader_changes += 1;
        self.openings.remove(&partition_key);
        self.writings.remove(&partition_key);
        let shared = self.shared.get_mut(&partition_key).unwrap();
        shared.leader_epoch += 1;
        if let Some(open) = shared.open.take() {
            let start = open.partition.start();
            let complete = 0;
            let nothing = Vec::new();
            let idle = StateWrite {
                ticket: Ticket(0),
                start,
                complete,
                batches: nothing,
                dead_letters: Vec::new(),
            };
            let writes: Vec<StateWrite> = std::iter::once(idle)
                .chain(open.queue.iter().cloned())
                .collect();
            writes
                .iter()
                .for_each(|write| shared.write_dead_letters(write));
            self.stale.extend(
                open.merge_writes(&writes)
                    .map(|pending_heartbeat| (partition_key, pending_heartbeat)),
            );
        }
    }

    /// Sends a write from an old leader that does not know about its successor.
    pub fn send_stale(&mut self) {
        let Some((partition_key, pending_heartbeat)) = self.stale.pop() else {
            return;
        };
        let key = self.shared[&partition_key].key.clone();
        let waiter = self
            .coordinator
            .ask(self.harness.now(), |shard, waiter, now| {
                shard.write(&key, pending_heartbeat, waiter, now)
            });
        self.stale_waiters.push(waiter);
    }
}

impl Job {
    fn note(&mut self, (topic, partition): PartitionKey, stored: Result<(), Error>) {
        match stored {
            Ok(()) => {
                self.response
                    .done
                    .entry(topic)
                    .or_default()
                    .insert(partition);
            }
            Err(error) => {
                self.response
                    .failed
                    .entry(topic)
                    .or_default()
                    .insert(partition, error);
            }
        }
    }
}

fn not_available() -> Error {
    Error::CoordinatorNotAvailable {
        group: GROUP.into(),
    }
}
