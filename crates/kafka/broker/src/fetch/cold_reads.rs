//! Reads from the object store for fetches. They run in the background, in parallel, and outlive
//! the fetch that has started them, so that a slow store does not hold up local partitions.

use crate::codes::Failure;
use crate::fetch::pass::{Budget, Target};
use futures::FutureExt;
use futures::future::{Shared, join_all};
use millstream_partition::{Isolation, PartitionHandle, Read, ReadRequest};
use millstream_runtime::Runtime;
use millstream_types::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Time from its start for which a read delays a response: Kafka's default for
/// `remote.fetch.max.wait.ms`.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// Reads that run or wait for their consumer. Further partitions are read by later fetches.
const READS_MAX: usize = 32;
/// Time for which a result waits for its consumer.
const RESULT_LIFETIME: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq)]
struct Key {
    partition: TopicPartition,
    leader_epoch: LeaderEpoch,
    from: Offset,
    max_bytes: usize,
    isolation: Isolation,
}

/// A read that runs or has ended.
#[derive(Clone)]
pub(crate) struct ColdRead {
    key: Key,
    started: Duration,
    result: Shared<oneshot::Receiver<Result<Read, Failure>>>,
}

impl ColdRead {
    /// Returns the result, or `None` while the read runs.
    pub(crate) fn result(&self) -> Option<Result<Read, Failure>> {
        self.result.clone().now_or_never()?.ok()
    }

    /// Waits for the result. A read that the shutdown has cancelled never has one.
    pub(crate) async fn ended(&self) {
        if self.result.clone().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Location of the records that a fetch asks for in one partition.
pub(crate) enum Source {
    Local,
    Cold(ColdRead),
    /// In the object store, but beyond the limits of this fetch.
    Postponed,
    /// On this broker, an in-sync follower in the consumer's rack.
    Follower,
    /// On another broker, an in-sync follower in the consumer's rack.
    Other(BrokerId),
}

/// The cold reads of a broker, oldest first.
#[derive(Default)]
pub(crate) struct ColdReads(Arc<Mutex<Vec<ColdRead>>>);

impl ColdReads {
    /// Starts or joins the reads of the targets whose records are cold, and waits for them within
    /// [`WAIT_MAX`].
    pub(crate) async fn start(&self, runtime: &Runtime, targets: &mut [Target], budget: Budget) {
        let mut left = budget.max_bytes.max(1);
        let mut reads = Vec::new();
        for target in targets {
            let (Ok(handle), Source::Local) = (&target.handle, &target.source) else {
                continue;
            };
            let bounds = handle.bounds();
            if !(bounds.log_start..bounds.local_start).contains(&target.wanted.offset) {
                continue;
            }
            let max_bytes = usize::try_from(target.wanted.max_bytes).unwrap_or(0);
            let key = Key {
                partition: handle.id(),
                leader_epoch: bounds.leader_epoch,
                from: target.wanted.offset,
                max_bytes: max_bytes.min(budget.max_bytes),
                isolation: budget.isolation,
            };
            let has_room = left > 0 && reads.len() < READS_MAX;
            let read = has_room.then(|| self.read(runtime, handle, key)).flatten();
            left = left.saturating_sub(key.max_bytes);
            reads.extend(read.clone());
            target.source = read.map_or(Source::Postponed, Source::Cold);
        }
        if let Some(newest) = reads.iter().map(|read| read.started).max() {
            let wait = (newest + WAIT_MAX).saturating_sub(runtime.clock.elapsed());
            tokio::select! {
                biased;
                _ = join_all(reads.iter().map(ColdRead::ended)) => {}
                () = runtime.clock.sleep(wait) => {}
            }
        }
    }

    /// Drops a result that its consumer has received.
    pub(crate) fn remove(&self, read: &ColdRead) {
        self.0.lock().retain(|other| other.key != read.key);
    }

    fn read(&self, runtime: &Runtime, handle: &PartitionHandle, key: Key) -> Option<ColdRead> {
        let mut reads = self.0.lock();
        if let Some(read) = reads.iter().find(|read| read.key == key) {
            return Some(read.clone());
        }
        if reads.len() >= READS_MAX {
            // Its chunks stay in the cache of cold storage.
            let oldest_ended = reads.iter().position(|read| read.result().is_some())?;
            reads.remove(oldest_ended);
        }
        let (sender, result) = oneshot::channel();
        let started = runtime.clock.elapsed();
        let read = ColdRead {
            key,
            started,
            result: result.shared(),
        };
        reads.push(read.clone());
        let request = ReadRequest {
            isolation: key.isolation,
            ..ReadRequest::new(key.from, key.max_bytes)
        };
        let handle = handle.clone();
        let clock = runtime.clock.clone();
        let all = self.0.clone();
        runtime.tasks.spawn_until_stopped("cold read", async move {
            // No fetch may be waiting any more.
            let _ = sender.send(handle.read(request).await.map_err(Failure::from));
            drop(handle);
            clock.sleep(RESULT_LIFETIME).await;
            all.lock()
                .retain(|read| read.key != key || read.started != started);
        });
        Some(read)
    }
}
