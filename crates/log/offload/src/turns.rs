//! Schedules the work of each partition in the object store.
//!
//! A *turn* is a bounded piece of that work, such as one commit of uploads. Each *round* starts a
//! task for every partition, and waits for none of them. The task takes turns until nothing is left,
//! and queues again before each one, so a backlog does not stop other partitions. If the task of an
//! earlier round still runs, the new one only applies retention.

use crate::status::active_base;
use crate::{ColdStorage, Error, FailedDeletions, PartitionSource};
use millstream_partition::{PartitionHandle, Partitions};
use millstream_quorum::Handle as Quorum;
use millstream_runtime::Backoff;
use millstream_tier::Work;
use millstream_types::{LeaderEpoch, TopicId, TopicPartition};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Concurrent turns of a node.
const TURNS_MAX: usize = 16;
/// Pauses between the attempts to delete objects that the backup still needs.
const BACKUP_RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(3600));

pub(crate) struct Turns {
    cold: ColdStorage,
    quorum: Quorum,
    failed: FailedDeletions,
    permits: Semaphore,
    slots: Mutex<BTreeMap<TopicPartition, Arc<Slot>>>,
}

/// The lock of the turns of one partition. Each of its tasks has a reference.
type Slot = tokio::sync::Mutex<Option<Emptied>>;

/// The last deletion of the objects of a partition whose remote storage is off.
#[derive(Clone, Copy)]
struct Emptied {
    epoch: LeaderEpoch,
    /// Time of the next one, by the clock's `elapsed`.
    until: Duration,
    retries: u32,
}

impl Turns {
    pub(crate) fn new(cold: &ColdStorage, quorum: &Quorum, failed: &FailedDeletions) -> Arc<Self> {
        Arc::new(Self {
            cold: cold.clone(),
            quorum: quorum.clone(),
            failed: failed.clone(),
            permits: Semaphore::new(TURNS_MAX),
            slots: Mutex::default(),
        })
    }

    /// Returns whether a task may still write objects of a deleted topic.
    pub(crate) fn has_topic(&self, topic: TopicId) -> bool {
        let slots = self.slots.lock();
        slots
            .iter()
            .any(|(id, slot)| id.topic == topic && Arc::strong_count(slot) > 1)
    }

    pub(crate) async fn run_rounds(self: Arc<Self>, partitions: Partitions) {
        // Topics that may have objects. Remote storage may have been turned off before this start.
        let mut known = BTreeSet::new();
        for topic in self.quorum.image().topics() {
            known.extend(
                topic
                    .config
                    .remote_log_delete_on_disable
                    .then_some(topic.id),
            );
        }
        while !self.quorum.image().is_rehearsal() {
            let image = self.quorum.image();
            known.retain(|id| image.topic(*id).is_some());
            for topic in image.topics() {
                known.extend(topic.config.remote_storage_enable.then_some(topic.id));
            }
            self.forget_removed(&partitions);
            for handle in partitions.all() {
                if known.contains(&handle.id().topic) {
                    let slot = self.slots.lock().entry(handle.id()).or_default().clone();
                    let task = self.clone().run_partition(handle, slot);
                    self.cold
                        .runtime
                        .tasks
                        .spawn_until_stopped("cold storage of a partition", task);
                }
            }
            self.cold.runtime.clock.sleep(self.cold.interval).await;
        }
    }

    fn forget_removed(&self, partitions: &Partitions) {
        self.slots.lock().retain(|id, slot| {
            let stays = Arc::strong_count(slot) > 1 || partitions.get(*id).is_ok();
            if !stays {
                self.failed.clear((id.topic, Some(id.partition)));
            }
            stays
        });
    }

    async fn run_partition(self: Arc<Self>, handle: PartitionHandle, slot: Arc<Slot>) {
        let status = self.cold.tier.status_of(handle.id());
        handle
            .set_upload_failing(status.is_some_and(|one| one.failures.contains_key(&Work::Upload)));
        let outcome = if let Ok(mut emptied) = slot.try_lock() {
            self.take_turns(&handle, &mut emptied).await
        } else if handle.config().remote_storage_enable && handle.bounds().is_leader {
            // A turn can hang for minutes on a dead store, while the disk fills.
            let source = PartitionSource::new(&self.quorum, &handle);
            self.cold.tier.retain(&source).await.map_err(Error::from)
        } else {
            Ok(())
        };
        if let Err(error) = outcome {
            tracing::warn!(partition = %handle.folder().display(), %error, "could not update cold storage; retrying");
        }
    }

    async fn take_turns(
        &self,
        handle: &PartitionHandle,
        emptied: &mut Option<Emptied>,
    ) -> Result<(), Error> {
        let id = handle.id();
        let target = (id.topic, Some(id.partition));
        loop {
            let _permit = self.permits.acquire().await;
            if self.quorum.image().topic(id.topic).is_none() {
                return Ok(());
            }
            if !handle.config().remote_storage_enable {
                match self.empty(handle, emptied).await {
                    Ok(()) => self.failed.clear(target),
                    Err(error) => self.failed.record(target, handle.topic(), &error),
                }
                return Ok(());
            }
            *emptied = None;
            self.failed.clear(target);
            if !handle.bounds().is_leader {
                return self.follow(handle).await;
            }
            let source = PartitionSource::new(&self.quorum, handle);
            if !self.cold.tier.maintain(&source).await?.has_more {
                return Ok(self.cold.tier.verify_if_due(&source).await?);
            }
        }
    }

    /// Drops the local records that the leader has dropped. Only closed segments can go.
    async fn follow(&self, handle: &PartitionHandle) -> Result<(), Error> {
        let leader_start = handle.leader_local_start();
        let first_active = active_base(handle).max(handle.bounds().log_start);
        let rolled = if first_active < leader_start {
            handle.roll().await
        } else {
            Ok(())
        };
        // A full disk can refuse the new segment until older ones are gone.
        let source = PartitionSource::new(&self.quorum, handle);
        self.cold.tier.follow(&source, leader_start).await?;
        Ok(rolled?)
    }

    /// Deletes the objects of a partition without remote storage. That can be turned on again, so
    /// only the leader deletes them, and never during its uploads.
    async fn empty(
        &self,
        handle: &PartitionHandle,
        emptied: &mut Option<Emptied>,
    ) -> Result<(), Error> {
        let tier = &self.cold.tier;
        let id = handle.id();
        let bounds = handle.bounds();
        let epoch = bounds.leader_epoch;
        let now = self.cold.runtime.clock.elapsed();
        // The image can have remote storage before the log has it.
        let is_off = || {
            let image = self.quorum.image();
            image
                .topic(id.topic)
                .is_some_and(|topic| !topic.config.remote_storage_enable)
        };
        if !bounds.is_leader {
            tier.forget(id);
        } else if emptied.is_none_or(|last| last.epoch != epoch || last.until <= now)
            && self.quorum.confirm_leadership(id, epoch).await
            && is_off()
        {
            handle.start_at_local_start().await?;
            let has_backup = self.quorum.image().has_backup();
            let retries = emptied.map_or(0, |last| last.retries + 1);
            let until = if tier
                .delete_partition(handle.topic(), id, has_backup)
                .await?
            {
                now + BACKUP_RETRY.delay(retries)
            } else {
                Duration::MAX
            };
            *emptied = Some(Emptied {
                epoch,
                until,
                retries,
            });
        }
        Ok(())
    }
}
