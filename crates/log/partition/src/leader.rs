//! The leader's half of replication: serves the fetches of followers and tracks their positions.

pub(crate) mod changes;
pub(crate) mod handover;
pub(crate) mod isr_changes;
pub(crate) mod status;
pub(crate) mod throttle;
pub(crate) mod waiting_appends;

use crate::partition::Partition;
use crate::port::FetchPosition;
use crate::read::empty_read;
use crate::{EpochEnd, Error, Isolation, PartitionHandle, Read, ReadRequest};
use millstream_replica::{Change, Fetched, Replica};
use millstream_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Size above which a follower skips uploaded records that the leader still has on its disk. A skip
/// deletes all records of the follower, so a short absence must not cause one.
const SKIPPED_BYTES_MIN: u64 = 64 << 20;

/// Fetch of a follower from one partition.
#[derive(Debug, Clone, Copy)]
pub struct FollowerFetch {
    pub broker: BrokerId,
    /// Epoch of the follower's registration (KIP-903), or `NONE` if the request does not name one.
    pub broker_epoch: BrokerEpoch,
    pub position: FetchPosition,
    /// Limit of the returned bytes.
    pub max_bytes: usize,
    /// Returns one whole batch even if it exceeds `max_bytes`.
    pub at_least_one: bool,
}

/// Result of a follower's fetch.
#[derive(Debug, Clone)]
pub enum FollowerRead {
    /// Records up to the log end. Empty if the follower has them all.
    Records(Read),
    /// The follower's log differs from this one. It has to be truncated (KIP-595).
    Diverged(EpochEnd),
    /// The follower should skip the records that it finds in the object store (KIP-405).
    Tiered {
        log_start: Offset,
        tiered_to: Offset,
    },
}

impl PartitionHandle {
    /// Notes the position of a follower, and reads records for it.
    ///
    /// # Errors
    /// As [`PartitionHandle::read`]. `Replica` also if the broker has no replica of the partition.
    pub async fn fetch_as_replica(&self, fetch: &FollowerFetch) -> Result<FollowerRead, Error> {
        if let Some(end) = self.update_follower_position(fetch)? {
            return Ok(FollowerRead::Diverged(end));
        }
        if let Some(tiered_to) = self.0.skippable_end(fetch.position) {
            let log_start = self.0.log.log_start();
            return Ok(FollowerRead::Tiered {
                log_start,
                tiered_to,
            });
        }
        if !self.0.admits(fetch.broker, fetch.position.offset) {
            // The session must read this partition again, although nothing has changed.
            self.0.observers.note(false);
            return Ok(FollowerRead::Records(empty_read(self.bounds())));
        }
        let FetchPosition {
            offset: from,
            leader_epoch,
            ..
        } = fetch.position;
        let FollowerFetch {
            max_bytes,
            at_least_one,
            ..
        } = *fetch;
        let request = ReadRequest {
            from,
            max_bytes,
            at_least_one,
            leader_epoch,
            isolation: Isolation::LogEnd,
        };
        Ok(FollowerRead::Records(self.read(request).await?))
    }

    /// Notes the position of a follower without a read. Returns the common end of both logs if they
    /// differ; the position does not count then.
    ///
    /// # Errors
    /// As [`PartitionHandle::fetch_as_replica`].
    pub fn update_follower_position(
        &self,
        fetch: &FollowerFetch,
    ) -> Result<Option<EpochEnd>, Error> {
        let FetchPosition {
            offset,
            leader_epoch,
            last_fetched_epoch,
            ..
        } = fetch.position;
        let partition = &self.0;
        if last_fetched_epoch != LeaderEpoch::NONE {
            let end = self.epoch_end(leader_epoch, last_fetched_epoch)?;
            if end.end_offset == Offset::NONE {
                // A new leader has not started its epoch in the log yet.
                let requested = last_fetched_epoch;
                let current = partition.replica.lock().leader_epoch();
                return Err(partition
                    .refused(millstream_replica::Error::UnknownEpoch { requested, current }));
            }
            if end.epoch < last_fetched_epoch || end.end_offset < offset {
                return Ok(Some(end));
            }
        }
        partition.record_follower_fetch(fetch)?;
        Ok(None)
    }

    /// Waits until all records before `end` are committed. A new leader does not know that until
    /// its followers have fetched.
    ///
    /// # Errors
    /// `Replica` if this broker does not lead the partition any more; `Closed`.
    pub async fn committed(&self, end: Offset) -> Result<(), Error> {
        loop {
            let mut waiting = self.0.waiting_appends.add(end);
            self.check_leads(LeaderEpoch::NONE)?;
            if self.0.replica.lock().high_watermark() >= end {
                return Ok(());
            }
            waiting.woken().await;
        }
    }

    /// Checks that the high watermark is known (KIP-207).
    ///
    /// # Errors
    /// `Replica`: a new leader has to wait for its followers.
    pub fn check_high_watermark(&self) -> Result<(), Error> {
        self.0
            .replica
            .lock()
            .check_high_watermark()
            .map_err(|error| self.0.refused(error))
    }

    /// Waits until the replicas on all running brokers have deleted the records before `start`.
    /// Returns the lowest log start offset.
    ///
    /// # Errors
    /// `Timeout` after `limit`; `Replica` if this broker does not lead the partition any more;
    /// `Closed`.
    pub async fn wait_for_low_watermark(
        &self,
        start: Offset,
        limit: Duration,
    ) -> Result<Offset, Error> {
        let partition = &self.0;
        let deleted = async {
            loop {
                let fetched = partition.follower_fetched.notified();
                self.check_leads(LeaderEpoch::NONE)?;
                let is_running =
                    |broker| partition.isr_changes.is_eligible(broker, BrokerEpoch::NONE);
                let low_watermark = partition.replica.lock().low_watermark(is_running);
                if low_watermark >= start {
                    return Ok(low_watermark);
                }
                fetched.await;
            }
        };
        tokio::select! {
            biased;
            deleted = deleted => deleted,
            () = partition.runtime.clock.sleep(limit) => {
                Err(Error::Timeout { name: partition.name.clone(), waited: limit })
            }
        }
    }
}

impl Partition {
    /// Returns the end of the uploaded records, if a follower should not copy them. They are
    /// committed, so a follower that lacks one is not in sync.
    fn skippable_end(&self, position: FetchPosition) -> Option<Offset> {
        let config = self.log.config();
        if position.copies_tiered || !config.remote_storage_enable || self.cold.is_none() {
            return None;
        }
        let bounds = self.bounds();
        let mut end = bounds.local_start;
        if !config.remote_log_copy_disable {
            let tiered_to = Offset(self.tiered_to.load(Ordering::Acquire));
            end = end.max(tiered_to.min(bounds.high_watermark));
        }
        let from = position.offset;
        let is_large = || self.log.size_from(from) > self.log.size_from(end) + SKIPPED_BYTES_MIN;
        (from < bounds.local_start || (from < end && is_large())).then_some(end)
    }

    /// Records a follower's position, which can complete waiting appends and change the in-sync
    /// replicas.
    fn record_follower_fetch(&self, fetch: &FollowerFetch) -> Result<(), Error> {
        let FollowerFetch {
            broker,
            broker_epoch,
            position,
            ..
        } = *fetch;
        let fetched = Fetched {
            broker,
            broker_epoch,
            log_start: position.log_start,
            log_end: position.offset,
            is_eligible: self.isr_changes.is_eligible(broker, broker_epoch)
                && !self.is_throttled(broker),
        };
        let now = self.runtime.clock.elapsed();
        let mut replica = self.replica.lock();
        let went_back = replica
            .followers()
            .any(|(one, known)| one == broker && position.offset < known.log_end);
        let noted = replica
            .check_epoch(position.leader_epoch)
            .and_then(|()| replica.check_readable(position.offset))
            .and_then(|()| replica.fetched(&fetched, self.isr_changes.lag_max, now));
        let progress = noted.map_err(|error| self.refused(error))?;
        if progress.is_advanced {
            self.publish_high_watermark(&replica);
        }
        if progress.needs_isr_change {
            self.isr_changes.add(self.id);
        }
        drop(replica);
        if went_back {
            // This may be a late request of a closed connection. The current session must name its
            // position again, or the follower would count as lagging until the next append.
            self.observers.note(true);
        }
        self.follower_fetched.notify_waiters();
        Ok(())
    }

    /// Tells waiting appends and followers that the role or the replicas have changed.
    pub(crate) fn notify_role_change(&self, replica: &Replica, change: Change) {
        if change == Change::None {
            return;
        }
        if change != Change::Members {
            self.waiting_appends.wake_all();
            self.observers.note(true);
        }
        if replica.has_followers() {
            self.isr_changes.add(self.id);
        }
    }
}
