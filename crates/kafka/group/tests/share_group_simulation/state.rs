//! Interaction of the group, the share coordinator and the partition leaders: requested work, reads and writes of
//! state, and crashes in between.

use crate::harness::GROUP;
use crate::share_group_simulation::partition::Shared;
use crate::share_group_simulation::simulation::{PartitionKey, Simulation};
use millstream_group::share::{ShareKey, StateReply, StateWrite};
use millstream_group::{ClusterWatch, Error, PersisterRequest, PersisterResponse, Ticket, Waiter};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Work of the share coordinator for the group.
pub struct Job {
    waiting: BTreeMap<Waiter, PartitionKey>,
    worked: PersisterResponse,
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
                let key = ShareKey { group: Arc::from(GROUP), topic: topic.id, partition };
                self.shared.entry((topic.id, partition)).or_insert_with(|| Shared::new(key));
            }
        }
    }

    /// Processes replies until there are no more effects.
    pub fn collect(&mut self) {
        loop {
            self.collect_heartbeats();
            let before = (self.errands.len(), self.openings.len(), self.writings.len(), self.harness.shares.len());
            self.begin_errands();
            self.end_errands();
            self.end_openings();
            self.end_writings();
            self.begin_writings();
            self.stale_asked.retain(|waiter| match self.keeper.answer(*waiter) {
                Some(StateReply::Stored(Err(Error::FencedShareLeader { .. }))) => {
                    self.seen.fenced_leaders += 1;
                    false
                }
                answer => answer.is_none(),
            });
            let after = (self.errands.len(), self.openings.len(), self.writings.len(), self.harness.shares.len());
            if before == after && self.harness.shares.is_empty() {
                break;
            }
        }
    }

    fn begin_errands(&mut self) {
        let now = self.harness.now();
        for work in std::mem::take(&mut self.harness.shares) {
            let PersisterRequest::Initialize { group, state_epoch, starts } = work else {
                panic!("{work:?}: nothing is deleted here");
            };
            let mut errand = Job { waiting: BTreeMap::new(), worked: PersisterResponse::default() };
            for one in starts {
                let place = (one.topic, one.partition);
                let key = ShareKey { group: group.clone(), topic: one.topic, partition: one.partition };
                let begin = (state_epoch, one.start);
                let waiter = self.keeper.ask(now, |shard, waiter, now| shard.initialize(&key, begin, waiter, now));
                errand.waiting.insert(waiter, place);
            }
            self.errands.push(errand);
        }
    }

    fn end_errands(&mut self) {
        for mut errand in std::mem::take(&mut self.errands) {
            let waiting: Vec<(Waiter, PartitionKey)> =
                errand.waiting.iter().map(|(waiter, place)| (*waiter, *place)).collect();
            for (waiter, place) in waiting {
                if let Some(answer) = self.keeper.answer(waiter) {
                    errand.waiting.remove(&waiter);
                    let StateReply::Stored(stored) = answer else { panic!("{answer:?}: nothing is read here") };
                    errand.note(place, stored);
                }
            }
            if errand.waiting.is_empty() {
                let effects =
                    self.harness.shard.persister_completed(&Arc::from(GROUP), errand.worked, self.harness.now());
                self.harness.absorb(effects);
            } else {
                self.errands.push(errand);
            }
        }
    }

    /// Lets the leader open the partition, unless it is open or being opened.
    pub fn open(&mut self, place: PartitionKey) {
        let shared = &self.shared[&place];
        if shared.open.is_some() || self.openings.contains_key(&place) {
            return;
        }
        let (key, epoch) = (shared.key.clone(), shared.leader_epoch);
        let waiter = self.keeper.ask(self.harness.now(), |shard, waiter, now| shard.read(&key, epoch, waiter, now));
        self.openings.insert(place, Opening(waiter));
        self.end_openings();
    }

    fn end_openings(&mut self) {
        let waiting: Vec<(PartitionKey, Waiter)> =
            self.openings.iter().map(|(place, opening)| (*place, opening.0)).collect();
        for (place, waiter) in waiting {
            let Some(answer) = self.keeper.answer(waiter) else { continue };
            self.openings.remove(&place);
            if let StateReply::Read(Ok(state)) = answer {
                self.shared.get_mut(&place).unwrap().begin(&state);
            }
        }
    }

    fn begin_writings(&mut self) {
        let places: Vec<PartitionKey> = self.shared.keys().copied().collect();
        for place in places.into_iter().filter(|place| !self.writings.contains_key(place)).collect::<Vec<_>>() {
            let shared = self.shared.get_mut(&place).unwrap();
            let Some(open) = &mut shared.open else { continue };
            let mut writes: Vec<StateWrite> = open.queue.drain(..).collect();
            for write in writes.extract_if(.., |write| !write.dead_letters.is_empty() && self.rng.below(10) == 0) {
                // The write to the dead-letter queue has failed.
                shared.written(&[write], false, self.harness.now_ms);
            }
            for write in &writes {
                shared.bury(write);
                self.seen.letters += write.dead_letters.len();
            }
            let Some(asked) = shared.open.as_ref().and_then(|open| open.together(&writes)) else { continue };
            let key = shared.key.clone();
            let waiter =
                self.keeper.ask(self.harness.now(), |shard, waiter, now| shard.write(&key, asked, waiter, now));
            self.writings.insert(place, Writing { waiter, writes });
        }
    }

    fn end_writings(&mut self) {
        let waiting: Vec<(PartitionKey, Waiter)> =
            self.writings.iter().map(|(place, one)| (*place, one.waiter)).collect();
        for (place, waiter) in waiting {
            let Some(answer) = self.keeper.answer(waiter) else { continue };
            let is_stored = match answer {
                StateReply::Stored(Ok(())) => true,
                StateReply::Stored(Err(Error::CoordinatorNotAvailable { .. })) => false,
                other => panic!("{place:?}: who leads is answered {other:?}"),
            };
            let writing = self.writings.remove(&place).unwrap();
            self.shared.get_mut(&place).unwrap().written(&writing.writes, is_stored, self.harness.now_ms);
        }
    }

    pub fn crash_somewhere(&mut self) {
        match self.rng.below(8) {
            0 | 1 => self.crash_group(),
            2 | 3 => self.crash_states(),
            4 => {
                self.crash_group();
                self.crash_states();
                let places: Vec<PartitionKey> = self.shared.keys().copied().collect();
                places.into_iter().for_each(|place| self.change_leader(place));
            }
            _ => {
                let places: Vec<PartitionKey> = self.shared.keys().copied().collect();
                let at = usize::try_from(self.rng.below(places.len() as u64)).unwrap();
                self.change_leader(places[at]);
            }
        }
    }

    fn crash_group(&mut self) {
        self.seen.group_crashes += 1;
        let is_settled = self.harness.held.is_empty() && self.errands.is_empty();
        let before = self.harness.shard.describe_share(GROUP).ok();
        self.harness.reload();
        if is_settled {
            assert_eq!(self.harness.shard.describe_share(GROUP).ok(), before, "what is read back is what was");
        }
        self.errands.clear();
        self.disconnect();
    }

    /// Crashes the share coordinator. Pending writes are lost, and their callers get no reply.
    fn crash_states(&mut self) {
        self.seen.state_crashes += 1;
        self.keeper.reload(self.harness.now());
        self.openings.clear();
        self.stale_asked.clear();
        for (place, writing) in std::mem::take(&mut self.writings) {
            self.shared.get_mut(&place).unwrap().written(&writing.writes, false, self.harness.now_ms);
        }
        for errand in &mut self.errands {
            let lost = std::mem::take(&mut errand.waiting);
            lost.into_values().for_each(|place| errand.note(place, Err(not_available())));
        }
    }

    /// Changes the leader of the partition. Writes that the old leader has requested may still succeed before the new
    /// leader reads the state.
    fn change_leader(&mut self, place: PartitionKey) {
        self.seen.leader_changes += 1;
        self.openings.remove(&place);
        self.writings.remove(&place);
        let shared = self.shared.get_mut(&place).unwrap();
        shared.leader_epoch += 1;
        if let Some(open) = shared.open.take() {
            let (start, complete, nothing) = (open.partition.start(), 0, Vec::new());
            let idle = StateWrite { ticket: Ticket(0), start, complete, batches: nothing, dead_letters: Vec::new() };
            let writes: Vec<StateWrite> = std::iter::once(idle).chain(open.queue.iter().cloned()).collect();
            writes.iter().for_each(|write| shared.bury(write));
            self.stale.extend(open.together(&writes).map(|asked| (place, asked)));
        }
    }

    /// Sends a write from an old leader that does not know about its successor.
    pub fn send_stale(&mut self) {
        let Some((place, asked)) = self.stale.pop() else { return };
        let key = self.shared[&place].key.clone();
        let waiter = self.keeper.ask(self.harness.now(), |shard, waiter, now| shard.write(&key, asked, waiter, now));
        self.stale_asked.push(waiter);
    }
}

impl Job {
    fn note(&mut self, (topic, partition): PartitionKey, stored: Result<(), Error>) {
        match stored {
            Ok(()) => {
                self.worked.done.entry(topic).or_default().insert(partition);
            }
            Err(error) => {
                self.worked.failed.entry(topic).or_default().insert(partition, error);
            }
        }
    }
}

fn not_available() -> Error {
    Error::CoordinatorNotAvailable { group: GROUP.into() }
}
