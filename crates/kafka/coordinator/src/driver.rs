//! Task of one led partition: loads the log, then writes the shard's decisions, runs its jobs and
//! fires its timers until it is stopped.

use crate::append::append;
use crate::config::{APPEND_BYTES_MAX, RELOAD_BACKOFF, SLEEP_MAX};
use crate::load;
use crate::port::{CoordinatorLog, LogError};
use crate::shard::{JobRunner, Shard};
use crate::slot::Slot;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use millstream_runtime::{Clock, Publish};
use millstream_types::PartitionIndex;
use std::sync::Arc;
use tokio::sync::watch;

pub(crate) struct Driver<S: Shard> {
    pub(crate) index: PartitionIndex,
    pub(crate) slot: Arc<Slot<S>>,
    pub(crate) log: Arc<dyn CoordinatorLog>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) config: S::Config,
    pub(crate) jobs: Arc<dyn JobRunner<S>>,
    /// Incremented when a partition is loaded or unloaded.
    pub(crate) changes: Arc<watch::Sender<u64>>,
}

impl<S: Shard> Driver<S> {
    /// Runs until the future is dropped.
    pub(crate) async fn run(self) {
        let mut backoff = RELOAD_BACKOFF;
        loop {
            let shard = S::open(&self.config, self.log.leader_epoch());
            match load::load(&*self.log, shard).await {
                Ok(shard) => {
                    let count = shard.count();
                    self.slot.install(shard);
                    self.changes.publish_with(|count| *count += 1);
                    tracing::debug!(topic = S::TOPIC, partition = %self.index, count, "{} loaded", S::ENTRY_NAME);
                    backoff.reset();
                    let cause = self.drive().await;
                    tracing::warn!(topic = S::TOPIC, partition = %self.index, %cause, "{} are loaded again after a failed write", S::ENTRY_NAME);
                    self.slot.unload();
                    self.changes.publish_with(|count| *count += 1);
                }
                Err(cause) => {
                    tracing::error!(topic = S::TOPIC, partition = %self.index, %cause, "{} could not be loaded; trying again", S::ENTRY_NAME);
                    if let LogError::Corrupt(cause) = cause {
                        self.slot.set_damaged(cause);
                        self.changes.publish_with(|count| *count += 1);
                    }
                }
            }
            self.clock.sleep(backoff.next_delay()).await;
        }
    }

    /// Serves the shard until the outcome of a write is unknown. The memory may then differ from
    /// the log, which must be loaded again.
    async fn drive(&self) -> LogError {
        let mut flight = None;
        let mut jobs = FuturesUnordered::new();
        loop {
            if flight.is_none() {
                let writes = self.slot.take_writes(APPEND_BYTES_MAX);
                if !writes.is_empty() {
                    flight = Some(append(self.log.clone(), writes, self.clock.now()).boxed());
                }
            }
            for job in self.slot.take_jobs() {
                jobs.push(self.jobs.run(job, &self.slot, &self.log, &self.clock));
            }
            let pause = self.slot.until_next_timer().min(SLEEP_MAX);
            let landed = async {
                match &mut flight {
                    Some(append) => append.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                outcome = landed => {
                    flight = None;
                    match outcome {
                        Ok(all) => all.into_iter().for_each(|one| self.slot.complete_writes(one.ticket, one.transactional, one.outcome)),
                        Err(cause) => return cause,
                    }
                }
                Some(()) = jobs.next() => {}
                () = self.slot.wake.notified() => {}
                () = self.clock.sleep(pause) => self.slot.tick(),
            }
        }
    }
}
