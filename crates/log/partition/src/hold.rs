//! Asks for the positions of the cluster's own readers before retention or compaction removes
//! records. No position is cached, so a restart, an election or a reset leaves no outdated one.

use crate::partition::Partition;
use crate::{PartitionHandle, Partitions};
use async_trait::async_trait;
use millstream_runtime::Publish;
use millstream_storage::{Cleanup, Positions, Removal};
use millstream_types::{Offset, TopicPartition};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;

/// Share of free space below which no reader holds records on a disk.
const FREE_PERCENT_MIN: u64 = 5;
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);

/// Port to the deployments of the cluster.
#[async_trait]
pub trait Readers: Send + Sync + 'static {
    /// Returns the offsets at which all readers of a partition would continue after a crash, or
    /// `None` if the readers are not known now. It is cancel safe.
    async fn positions(&self, partition: TopicPartition) -> Option<Positions>;

    /// Returns whether the cluster has created a compacted topic for itself.
    fn is_own(&self, topic: &str) -> bool;

    /// Returns whether a deployment writes to the topic, or it is a table of SQL.
    fn is_output(&self, topic: &str) -> bool;

    /// Returns whether one key can have different bytes, because its schema has several versions.
    fn has_key_versions(&self, topic: &str) -> bool;
}

/// `None` without [`crate::Config::has_readers`]; empty while the node starts or stops.
pub(crate) type ReaderPort = Option<watch::Sender<Option<Arc<dyn Readers>>>>;

impl Partitions {
    /// Connects or disconnects the port of [`crate::Config::has_readers`].
    pub fn set_readers(&self, readers: Option<Arc<dyn Readers>>) {
        if let Some(port) = &self.0.readers {
            port.publish(readers);
        }
    }
}

impl PartitionHandle {
    /// Returns the end of the records that `removal` may remove now, and stores the holds.
    pub async fn release(&self, mut removal: Removal) -> Offset {
        let Partition { log, runtime, .. } = self.0.as_ref();
        let holds = log.holds(removal.cleanup);
        if self.0.readers.is_none() || (holds.is_empty() && removal.due <= removal.forced) {
            self.0.failed_checks.lock().remove(&removal.cleanup);
            return removal.due;
        }
        // While uploads work, they free the disk without a loss.
        let is_stuck = removal.due > log.local_start()
            && (log.config().remote_log_copy_disable
                || self.0.is_upload_failing.load(Ordering::Acquire));
        if (removal.cleanup == Cleanup::Compaction || !log.is_tiered() || is_stuck)
            && let Ok((free, total)) = runtime.disk.space(&self.0.folder.path).await
            && free < total / 100 * FREE_PERCENT_MIN
        {
            removal.forced = removal.due;
        }
        let limit_ms = log.config().retention_hold_ms;
        let readers = self
            .0
            .readers
            .as_ref()
            .and_then(|port| port.borrow().clone());
        let positions = match readers {
            _ if limit_ms == 0 => Some(Positions::new()),
            None => return removal.forced.min(removal.due),
            Some(readers) => tokio::select! {
                biased;
                positions = readers.positions(self.0.id) => positions,
                () = runtime.clock.sleep(ANSWER_TIME_MAX) => None,
            },
        };
        if positions
            .as_ref()
            .is_some_and(|all| all.values().all(Option::is_some))
        {
            self.0.failed_checks.lock().remove(&removal.cleanup);
        } else {
            *self
                .0
                .failed_checks
                .lock()
                .entry(removal.cleanup)
                .or_default() += 1;
        }
        let Some(positions) = positions else {
            return removal.forced.min(removal.due);
        };
        let (allowed, next) = removal.decide(&holds, &positions, limit_ms);
        if next != holds
            && let Err(error) = log.set_holds(removal.cleanup, next).await
        {
            tracing::warn!(partition = %self.0.name, %error, "could not store a hold; the next checkpoint tries again");
        }
        allowed
    }

    /// Returns whether a cleanup waits because a position can't be read. A failover explains one
    /// failed check.
    #[must_use]
    pub fn lacks_positions(&self) -> bool {
        let fails = |cleanup: Cleanup| self.0.failed_checks.lock().get(&cleanup) > Some(&1);
        fails(Cleanup::Retention) || (self.config().compact && fails(Cleanup::Compaction))
    }

    /// Returns whether the log keeps expired records for a reader.
    #[must_use]
    pub fn is_held(&self) -> bool {
        let now = self.0.runtime.clock.now();
        let limit_ms = self.config().retention_hold_ms;
        let holds = self.0.log.holds(Cleanup::Retention);
        holds.iter().any(|hold| hold.left_ms(limit_ms, now) > 0)
    }
}
