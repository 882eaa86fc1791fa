//! Handle through which other crates use a partition.

use crate::partition::Partition;
use crate::writer::Appending;
use crate::{AppendOptions, Appended, Bounds, EpochEnd, Error, Meter, maintenance, producers};
use millstream_record::{Batch, Codec, Compression, ValidationRules};
use millstream_replica::Committed;
use millstream_storage::{ClosedSegment, Epochs, Log, RecordCount};
use millstream_types::{LeaderEpoch, Offset, TimestampMs, TopicConfig, TopicPartition};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;

/// Handle of a partition on this broker. Cheap to clone. All of its futures are cancel safe.
#[derive(Clone)]
pub struct PartitionHandle(pub(crate) Arc<Partition>);

/// Compression of the topic, or `None` if batches are stored as the producer sent them.
fn stored_compression(config: &TopicConfig) -> Option<Compression> {
    let at = |codec, level| Some(Compression { codec, level });
    match config.compression_type.as_str() {
        "producer" => None,
        "uncompressed" => Some(Codec::None.into()),
        "gzip" => at(Codec::Gzip, config.compression_gzip_level),
        "lz4" => at(Codec::Lz4, config.compression_lz4_level),
        "zstd" => at(Codec::Zstd, config.compression_zstd_level),
        name => name.parse::<Codec>().ok().map(Compression::from),
    }
}

/// Rules of a topic with these options for batches from clients.
#[must_use]
pub fn validation_rules(config: &TopicConfig, now: TimestampMs) -> ValidationRules {
    let before = now.0.saturating_sub(config.message_timestamp_before_max_ms);
    let after = now.0.saturating_add(config.message_timestamp_after_max_ms);
    ValidationRules {
        keys_required: config.compact,
        // Timestamps that the broker sets are always valid.
        timestamps: (!config.log_append_time).then_some(before..=after),
        append_time: config.log_append_time,
        // A batch header contains the latest timestamp of its records, but not the earliest.
        validate_compressed: !config.log_append_time
            && config.message_timestamp_before_max_ms < i64::MAX,
        stored: stored_compression(config),
        ..ValidationRules::client(usize::try_from(config.max_message_bytes).unwrap_or(0))
    }
}

impl PartitionHandle {
    #[must_use]
    pub fn id(&self) -> TopicPartition {
        self.0.id
    }

    /// Returns whether both handles refer to the same open log. After a disk failure the log is
    /// reopened.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    #[must_use]
    pub fn topic(&self) -> &str {
        &self.0.topic
    }

    /// Current options of the topic.
    #[must_use]
    pub fn config(&self) -> Arc<TopicConfig> {
        self.0.log.config()
    }

    /// Metrics of the topic.
    #[must_use]
    pub fn meter(&self) -> &Meter {
        &self.0.meter
    }

    /// Current offsets of the partition.
    #[must_use]
    pub fn bounds(&self) -> Bounds {
        self.0.bounds()
    }

    /// Counts the records in `offsets` that a read_committed consumer would get now: see
    /// [`Log::count_records`].
    pub async fn count_records(&self, offsets: Range<Offset>, deadline: Duration) -> RecordCount {
        let stable = offsets.start..offsets.end.min(self.bounds().last_stable);
        self.0.log.count_records(stable, deadline).await
    }

    /// Current rules of the topic for batches from clients.
    #[must_use]
    pub fn validation_rules(&self) -> ValidationRules {
        validation_rules(&self.0.log.config(), self.0.runtime.clock.now())
    }

    /// Like [`Self::validation_rules`], for a Kafka producer. A table leaves a missing key to the check
    /// on produce, which names the right one.
    #[must_use]
    pub fn producer_rules(&self) -> ValidationRules {
        let config = self.0.log.config();
        let mut rules = validation_rules(&config, self.0.runtime.clock.now());
        rules.keys_required &= config.primary_key.is_empty();
        rules
    }

    /// Appends batches that have passed [`millstream_record::check`], and answers according to
    /// `options.acks`. Appends all of them or none.
    ///
    /// # Errors
    /// `Replica` for leadership, epochs and in-sync replicas; `Producer` for epochs and sequences;
    /// `Storage` if the log could not be written; `Timeout` if it was written, but the in-sync
    /// replicas did not confirm in time; `Check`; `Busy`; `Closed`.
    pub async fn append(
        &self,
        batches: Vec<Batch>,
        options: AppendOptions,
    ) -> Result<Appended, Error> {
        self.begin_append(batches, options)?.done().await
    }

    /// Queues an append. It is written after all appends that were queued before it.
    /// [`Appending::done`] returns the outcome.
    ///
    /// # Errors
    /// `Replica`, `Busy` and `Closed`, as [`PartitionHandle::append`].
    pub fn begin_append(
        &self,
        batches: Vec<Batch>,
        options: AppendOptions,
    ) -> Result<Appending, Error> {
        let partition = &self.0;
        partition.check_open()?;
        {
            let replica = partition.replica.lock();
            replica
                .check_epoch(options.leader_epoch)
                .map_err(|error| partition.refused(error))?;
            replica
                .check_append(options.acks)
                .map_err(|error| partition.refused(error))?;
        }
        Appending::begin(partition, batches, &options)
    }

    /// Waits until every in-sync replica has the records that were appended in a leader epoch before
    /// an offset, for at most `limit` after `begun`.
    pub(crate) async fn wait_until_committed(
        &self,
        end: (LeaderEpoch, Offset),
        begun: Duration,
        limit: Duration,
    ) -> Result<(), Error> {
        let partition = &self.0;
        let confirmed = async {
            loop {
                let mut waiting = partition.waiting_appends.add(end.1);
                let is_committed = self.is_committed(end);
                if matches!(is_committed, Ok(true)) {
                    return Ok(());
                }
                partition.check_open()?;
                is_committed?;
                partition.check_can_sync()?;
                waiting.woken().await;
            }
        };
        let clock = &partition.runtime.clock;
        let left = (begun + limit).saturating_sub(clock.elapsed());
        tokio::select! {
            biased;
            outcome = confirmed => outcome,
            () = clock.sleep(left) => Err(Error::Timeout { name: partition.name.clone(), waited: limit }),
        }
    }

    /// Returns whether every in-sync replica has the appended records.
    pub(crate) fn is_committed(
        &self,
        (appended_in, end): (LeaderEpoch, Offset),
    ) -> Result<bool, Error> {
        let replica = self.0.replica.lock();
        let local = replica.local();
        let leader = replica.assignment().leader;
        let epoch = replica.leader_epoch();
        // The removal of a replica begins the next epoch under the same leader.
        if epoch != appended_in && epoch != appended_in.next() {
            // Even if this broker leads again, a leader in between may have replaced the records.
            return Err(self.0.refused(millstream_replica::Error::NotLeader {
                local,
                leader,
                epoch,
            }));
        }
        let committed = replica
            .committed(end)
            .map_err(|error| self.0.refused(error))?;
        Ok(committed == Committed::Yes)
    }

    /// Watches the high watermark. The value is [`Offset::NONE`] after the partition was closed on
    /// this broker.
    #[must_use]
    pub fn high_watermark(&self) -> watch::Receiver<Offset> {
        self.0.high_watermark.subscribe()
    }

    /// Waits until the last stable offset is above `from`, which means that readers of committed
    /// records have more to read.
    ///
    /// # Errors
    /// `Closed` if the partition was removed.
    pub async fn readable(&self, from: Offset) -> Result<(), Error> {
        let mut high_watermark = self.high_watermark();
        loop {
            let now = *high_watermark.borrow_and_update();
            if now == Offset::NONE || (now > from && self.0.bounds().last_stable > from) {
                return self.0.check_open();
            }
            // The last stable offset passes a transaction only when the high watermark passes its
            // marker, so this wait sees it. The sender lives as long as the partition, and this
            // future holds the partition.
            let _ = high_watermark.changed().await;
        }
    }

    /// End offset of the epoch `requested` on this replica. `current` is the epoch that the caller
    /// considers current; `NONE` skips the check.
    ///
    /// # Errors
    /// `Replica` for epochs and leadership.
    pub fn epoch_end(
        &self,
        current: LeaderEpoch,
        requested: LeaderEpoch,
    ) -> Result<EpochEnd, Error> {
        self.check_leads(current)?;
        let end = self.0.log.epoch_end(requested);
        Ok(end.map_or(
            EpochEnd {
                epoch: LeaderEpoch::NONE,
                end_offset: Offset::NONE,
            },
            |end| EpochEnd {
                epoch: end.epoch,
                end_offset: end.end_offset,
            },
        ))
    }

    /// Moves the log start offset to `before`, or to the high watermark for [`Offset::NONE`].
    /// Returns the new log start offset.
    ///
    /// # Errors
    /// `Replica` for leadership and an offset out of range; `OnlyCompacted`; `Storage`.
    pub async fn delete_records(&self, before: Offset) -> Result<Offset, Error> {
        let partition = &self.0;
        self.check_leads(LeaderEpoch::NONE)?;
        let config = partition.log.config();
        if config.compact && !config.delete {
            return Err(Error::OnlyCompacted {
                name: partition.name.clone(),
            });
        }
        self.raise_log_start(before).await
    }

    /// Like [`Self::delete_records`], but also in a topic that is only compacted.
    ///
    /// # Errors
    /// `Replica` for leadership and an offset out of range; `Storage`.
    pub async fn raise_log_start(&self, before: Offset) -> Result<Offset, Error> {
        let partition = &self.0;
        self.check_leads(LeaderEpoch::NONE)?;
        let Bounds {
            log_start: start,
            high_watermark: end,
            ..
        } = partition.bounds();
        let before = if before == Offset::NONE { end } else { before };
        if before < Offset::ZERO || before > end {
            return Err(
                partition.refused(millstream_replica::Error::OffsetOutOfRange {
                    offset: before,
                    start,
                    end,
                }),
            );
        }
        maintenance::delete_before(partition, before)
            .await
            .map_err(|error| partition.failed(error))?;
        Ok(partition.update_log_start())
    }

    /// Size of the log on local disk in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.0.log.size()
    }

    /// Folder of the partition.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.0.log.folder()
    }

    /// Data folder that contains the partition's folder.
    #[must_use]
    pub fn data_folder(&self) -> &Path {
        &self.0.folder.path
    }

    /// Leader epochs of the log.
    #[must_use]
    pub fn epochs(&self) -> Epochs {
        self.0.log.epochs()
    }

    /// Closed segments, oldest first.
    ///
    /// # Errors
    /// `Storage`.
    pub async fn closed_segments(&self) -> Result<Vec<ClosedSegment>, Error> {
        self.0
            .log
            .closed_segments()
            .await
            .map_err(|error| self.0.failed(error))
    }

    /// Closes the active segment so that it can be offloaded. Does nothing if the segment is empty.
    ///
    /// # Errors
    /// `Storage`.
    pub async fn roll(&self) -> Result<(), Error> {
        let rolled = maintenance::roll(&self.0).await;
        rolled.map_err(|error| self.0.failed(error))
    }

    /// Deletes local segments that end before `offset` and have been offloaded. Returns the number
    /// of deleted segments.
    ///
    /// # Errors
    /// `Storage`.
    pub async fn delete_local_before(&self, offset: Offset) -> Result<usize, Error> {
        let deleted = self.0.log.delete_local_before(offset).await;
        // The followers of a quiet partition must learn the new local start too.
        self.0.observers.note(false);
        deleted.map_err(|error| self.0.failed(error))
    }

    /// Moves the log start offset for the retention of a tiered topic, also on a full disk. Returns
    /// the new log start offset.
    ///
    /// # Errors
    /// `Storage`.
    pub async fn start_at(&self, start: Offset) -> Result<Offset, Error> {
        maintenance::delete_before(&self.0, start)
            .await
            .map_err(|error| self.0.failed(error))?;
        Ok(self.0.update_log_start())
    }

    /// Records that the object store has everything below `offset`.
    pub fn set_tiered_to(&self, offset: Offset) {
        self.0.tiered_to.fetch_max(offset.0, Ordering::AcqRel);
    }

    /// Records whether uploads fail. Holds then give way to a nearly full disk.
    pub fn set_upload_failing(&self, is_failing: bool) {
        self.0
            .is_upload_failing
            .store(is_failing, Ordering::Release);
    }

    /// Sets the log start offset to the local start after everything was removed from the object
    /// store. Returns the log start offset.
    ///
    /// # Errors
    /// `Storage`.
    pub async fn start_at_local_start(&self) -> Result<Offset, Error> {
        let start = self.start_at(self.bounds().local_start).await?;
        self.0.tiered_to.store(Offset::ZERO.0, Ordering::Release);
        Ok(start)
    }

    /// First offset on the disk of the leader that this replica follows. The leader has earlier
    /// records in its object store.
    #[must_use]
    pub fn leader_local_start(&self) -> Offset {
        Offset(self.0.leader_local_start.load(Ordering::Acquire))
    }

    /// The underlying log, for offloading and for recovery from the object store.
    #[must_use]
    pub fn log(&self) -> &Log {
        &self.0.log
    }

    /// Reloads offsets and producer state after the log was changed directly, by a recovery from
    /// the object store. Must not run concurrently with appends.
    ///
    /// # Errors
    /// Errors of the log.
    pub async fn reload(&self) -> Result<(), millstream_storage::Error> {
        let partition = &self.0;
        let (loaded, _) = producers::load(&partition.log).await?;
        partition.sync_if_due().await?;
        {
            let mut producers = partition.producers.lock();
            *producers = loaded;
            partition
                .producer_state_end
                .store(partition.log.log_end().0, Ordering::Release);
            partition.update_first_unstable(&producers);
        }
        let mut replica = partition.replica.lock();
        replica.start_at(partition.log.log_start());
        replica.appended(partition.log.log_end());
        partition.publish_high_watermark(&replica);
        Ok(())
    }

    /// Checks that this node leads the partition and, unless `epoch` is `NONE`, that `epoch` is
    /// current.
    ///
    /// # Errors
    /// `Replica` for epochs and leadership.
    pub fn check_leads(&self, epoch: LeaderEpoch) -> Result<(), Error> {
        self.0.check_open()?;
        let replica = self.0.replica.lock();
        replica
            .check_epoch(epoch)
            .and_then(|()| replica.check_leader())
            .map_err(|error| self.0.refused(error))
    }
}
