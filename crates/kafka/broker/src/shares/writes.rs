//! Writes the state changes of a share partition in the order of the decisions: first dead letters,
//! then the state.

use crate::codes::Failure;
use crate::shares::dead_letter_queue;
use crate::shares::open_partition::{OpenPartition, Outcome};
use crate::shares::registry::Registry;
use millstream_group::Error as GroupError;
use millstream_group::share::{StateWrite, WriteState};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Queue of pending writes. The limit on records in flight bounds its length.
#[derive(Default)]
pub(super) struct Queue {
    waiting: VecDeque<PendingWrite>,
    is_writing: bool,
}

struct PendingWrite {
    write: StateWrite,
    answer: oneshot::Sender<Outcome>,
}

impl Queue {
    /// Returns whether no write is pending or in progress.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && !self.is_writing
    }

    /// Appends a write to the queue. The caller must then call [`Registry::write`].
    pub(super) fn push(&mut self, write: StateWrite) -> oneshot::Receiver<Outcome> {
        let (answer, outcome) = oneshot::channel();
        self.waiting.push_back(PendingWrite { write, answer });
        outcome
    }
}

impl Registry {
    /// Starts a task that writes the queue, unless one is running. The task completes even if its
    /// callers stop waiting.
    pub(super) fn write(self: &Arc<Self>, opened: &Arc<OpenPartition>) {
        {
            let mut state = opened.state.lock();
            if state.queue.is_writing || state.queue.waiting.is_empty() {
                return;
            }
            state.queue.is_writing = true;
        }
        let registry = self.clone();
        let opened = opened.clone();
        self.runtime
            .tasks
            .spawn("state of a share partition", async move {
                registry.write_all(&opened).await
            });
    }

    async fn write_all(&self, opened: &Arc<OpenPartition>) {
        loop {
            let waiting: Vec<PendingWrite> = {
                let mut state = opened.state.lock();
                let waiting = state.queue.waiting.drain(..).collect::<Vec<_>>();
                state.queue.is_writing = !waiting.is_empty();
                waiting
            };
            if waiting.is_empty() {
                return;
            }
            self.write_batch(opened, waiting).await;
        }
    }

    /// Writes dead letters and state, and reports the result.
    async fn write_batch(&self, opened: &Arc<OpenPartition>, waiting: Vec<PendingWrite>) {
        let mut sound = Vec::with_capacity(waiting.len());
        for one in waiting {
            match dead_letter_queue::write_dead_letters(self, opened, &one.write.dead_letters).await
            {
                Ok(()) => sound.push(one),
                Err(failure) => {
                    let topic = opened.log.topic();
                    let partition = opened.key.partition;
                    let group = &opened.key.group;
                    tracing::warn!(%group, topic, partition, failure = %failure.message, "could not write dead letters; retrying");
                    self.complete_writes(opened, vec![one], &Err(failure));
                }
            }
        }
        let Some(state) = merge_writes(opened, &sound) else {
            return;
        };
        let stored = self.store(opened, state).await;
        if let Err(failure) = &stored {
            let topic = opened.log.topic();
            let partition = opened.key.partition;
            let group = &opened.key.group;
            tracing::warn!(%group, topic, partition, failure = %failure.message, "could not store the state of a share partition");
        }
        self.complete_writes(opened, sound, &stored);
    }

    async fn store(&self, opened: &OpenPartition, write: WriteState) -> Outcome {
        let stored = self.coordinator.store_share(&opened.key, write).await;
        if let Err(millstream_coordinator::Error::Group(
            GroupError::FencedShareLeader { .. }
            | GroupError::FencedStateEpoch { .. }
            | GroupError::NoShareState { .. },
        )) = &stored
        {
            self.close(opened);
        }
        stored.map_err(super::registry::persister_failure)
    }

    fn complete_writes(
        &self,
        opened: &OpenPartition,
        waiting: Vec<PendingWrite>,
        outcome: &Result<(), Failure>,
    ) {
        let now_ms = self.now_ms();
        let mut has_new_records = false;
        let deadline = {
            let mut state = opened.state.lock();
            state.has_start |= outcome.is_ok();
            for one in &waiting {
                has_new_records |=
                    state
                        .partition
                        .written(one.write.ticket, outcome.is_ok(), now_ms);
            }
            state.partition.next_deadline()
        };
        self.note_lock_expiry(deadline);
        for one in waiting {
            // The receiver may have stopped waiting.
            let _ = one.answer.send(outcome.clone());
        }
        if has_new_records {
            opened.notify_readers();
        }
    }
}

/// Merges all pending writes into one. Later decisions build on earlier ones.
fn merge_writes(opened: &OpenPartition, writes: &[PendingWrite]) -> Option<WriteState> {
    let last = &writes.last()?.write;
    Some(WriteState {
        state_epoch: opened.state_epoch,
        leader_epoch: opened.leader_epoch.0,
        start: last.start,
        complete: i32::try_from(last.complete).unwrap_or(i32::MAX),
        batches: writes
            .iter()
            .flat_map(|one| one.write.batches.iter().copied())
            .collect(),
    })
}
