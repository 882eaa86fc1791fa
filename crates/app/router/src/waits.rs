//! Waits for new records. The waits for the partitions of another node share few calls.
//!
//! A call carries the positions that no open call has, and ends when one of them is readable. The
//! others go into the next call. So idle partitions stay together, and a busy one does not cause
//! them to be sent again for each record.

use crate::reads::LeaderBounds;
use crate::{Failure, Router};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use millstream_metadata::{Image, Topic};
use millstream_peer::{Api, Call};
use millstream_runtime::{Deadline, Publish, idle};
use millstream_task::Error;
use millstream_types::{BrokerId, Offset, TopicPartition};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Longest duration of a call, which the caller can't cancel.
const CALL_MS_MAX: u32 = 1_000;
/// Number of open calls to one node. Further positions share the next call.
const CALLS_MAX: usize = 256;
/// A wait that fails after this time starts again, with a new time limit for its retries.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// A partition, and the offset that should become readable.
type Position = (TopicPartition, Offset);
/// Positions of a call that are readable or have failed.
type Ended = Vec<(Position, Result<LeaderBounds, Failure>)>;
type Waiters = watch::Sender<Option<Result<(), Failure>>>;

/// Waits by leader.
#[derive(Default)]
pub(crate) struct Waits(Mutex<BTreeMap<BrokerId, Arc<NodeWaits>>>);

#[derive(Default)]
struct NodeWaits {
    state: Mutex<State>,
    has_unsent: Notify,
}

#[derive(Default)]
struct State {
    /// Each of these positions is either in `unsent` or in one open call.
    waiters: BTreeMap<Position, Waiters>,
    unsent: Vec<Position>,
    /// Last answers. Without them, a reader that takes the first readable of several partitions
    /// would always take a local one.
    known: BTreeMap<TopicPartition, LeaderBounds>,
}

impl Router {
    pub(crate) async fn until_readable(&self, position: Position) -> Result<(), Error> {
        let clock = &*self.runtime.clock;
        let began = &Mutex::new(Duration::ZERO);
        let round = |leader| async move {
            *began.lock() = clock.elapsed();
            tokio::select! {
                biased;
                outcome = self.wait_at(leader, position) => outcome.map(|()| true),
                _ = idle(clock, Deadline::NONE, self.until_moved(position.0, leader)) => Ok(false),
            }
        };
        loop {
            *began.lock() = Duration::MAX;
            let outcome = self.route(position.0, true, round).await;
            let has_settled = || clock.elapsed().saturating_sub(*began.lock()) >= SETTLE_TIME;
            match outcome {
                Ok(false) => {}
                // `route` counts its time limit from its first failure.
                Err(error) if error.kind.is_retriable() && has_settled() => {}
                outcome => return outcome.map(drop),
            }
        }
    }

    /// Returns when `leader` does not lead the partition any more.
    async fn until_moved(&self, partition: TopicPartition, leader: BrokerId) {
        let Some(topic) = self.quorum.image().topic(partition.topic).cloned() else {
            return;
        };
        let has_moved = |now: Option<&Arc<Topic>>| {
            let same = now.filter(|now| now.id == partition.topic);
            let state = same.and_then(|now| now.partition(partition.partition));
            state.is_none_or(|state| state.leader != leader)
        };
        self.until_topic(&topic.name, has_moved).await;
    }

    async fn wait_at(&self, leader: BrokerId, position: Position) -> Result<(), Failure> {
        if leader == self.quorum.node_id() {
            return self.wait_here(position).await.map(drop);
        }
        let waits = self.waits_of(leader);
        if waits
            .state
            .lock()
            .is_readable(position, &self.quorum.image())
        {
            return Ok(());
        }
        let mut outcome = waits.state.lock().waiters_of(position).subscribe();
        waits.has_unsent.notify_one();
        let outcome = outcome.wait_for(Option::is_some).await;
        let outcome = outcome.ok().and_then(|outcome| outcome.clone());
        outcome.unwrap_or_else(|| Err(Failure::lost(leader, "the wait was dropped")))
    }

    async fn wait_here(&self, (partition, from): Position) -> Result<LeaderBounds, Failure> {
        let handle = self.led(partition)?;
        handle.readable(from).await?;
        Ok(handle.bounds().into())
    }

    fn waits_of(&self, node: BrokerId) -> Arc<NodeWaits> {
        let start = || {
            let waits = Arc::<NodeWaits>::default();
            let task = self.clone().send_waits(node, waits.clone());
            self.links().spawn("waits for records of a node", task);
            waits
        };
        self.0
            .waits
            .0
            .lock()
            .entry(node)
            .or_insert_with(start)
            .clone()
    }

    async fn send_waits(self, node: BrokerId, waits: Arc<NodeWaits>) {
        let mut calls = FuturesUnordered::new();
        let mut images = self.quorum.watch();
        loop {
            tokio::select! {
                biased;
                Some((sent, answer)) = calls.next() => {
                    waits.state.lock().settle(sent, answer);
                    waits.has_unsent.notify_one();
                }
                Ok(()) = images.changed() => waits.state.lock().forget_deleted(&self.quorum.image()),
                () = waits.has_unsent.notified(), if calls.len() < CALLS_MAX => {
                    let positions = std::mem::take(&mut waits.state.lock().unsent);
                    if !positions.is_empty() {
                        calls.push(self.send_wait(node, positions));
                    }
                }
            }
        }
    }

    async fn send_wait(
        &self,
        node: BrokerId,
        positions: Vec<Position>,
    ) -> (Vec<Position>, Result<Ended, Failure>) {
        // Idle calls end at the same time, so that their positions merge.
        let limit_ms = CALL_MS_MAX - self.runtime.clock.elapsed().subsec_millis() % CALL_MS_MAX;
        let call = Wait {
            positions,
            limit_ms,
        };
        let answer = self.at_node(node, &call).await;
        (call.positions, answer)
    }
}

impl State {
    /// The last stable offset never decreases within a leader epoch.
    fn is_readable(&self, (partition, from): Position, image: &Image) -> bool {
        let both = self.known.get(&partition).zip(image.partition(partition));
        both.is_some_and(|(known, now)| {
            known.leader_epoch == now.leader_epoch && known.last_stable > from
        })
    }

    fn forget_deleted(&mut self, image: &Image) {
        self.known.retain(|one, _| image.partition(*one).is_some());
    }

    fn waiters_of(&mut self, position: Position) -> &Waiters {
        self.waiters.entry(position).or_insert_with(|| {
            self.unsent.push(position);
            watch::Sender::new(None)
        })
    }

    /// Wakes the waiters that a call has answered, and queues the positions that still have some.
    fn settle(&mut self, sent: Vec<Position>, answer: Result<Ended, Failure>) {
        let fail_all = |failure: Failure| {
            sent.iter()
                .map(|one| (*one, Err(failure.clone())))
                .collect()
        };
        for (position, outcome) in answer.unwrap_or_else(fail_all) {
            if let Ok(bounds) = outcome {
                self.known.insert(position.0, bounds);
            }
            if let Some(waiters) = self.waiters.remove(&position) {
                waiters.publish(Some(outcome.map(drop)));
            }
        }
        for position in sent {
            if self.waiters.get(&position).is_none_or(Waiters::is_closed) {
                self.waiters.remove(&position);
            } else {
                self.unsent.push(position);
            }
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Wait {
    positions: Vec<Position>,
    limit_ms: u32,
}

impl Call for Wait {
    const API: Api = Api::Wait;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = Duration::from_secs(4);
    type Service = Router;
    type Answer = Ended;

    async fn run(&self, node: &Router) -> Result<Ended, Failure> {
        let wait = |position: Position| async move { (position, node.wait_here(position).await) };
        let waits: FuturesUnordered<_> = self.positions.iter().copied().map(wait).collect();
        let mut ended = waits.ready_chunks(self.positions.len().max(1));
        let limit = Duration::from_millis(self.limit_ms.into());
        tokio::select! {
            biased;
            ended = ended.next() => Ok(ended.unwrap_or_default()),
            () = node.runtime.clock.sleep(limit) => Ok(Vec::new()),
        }
    }
}
