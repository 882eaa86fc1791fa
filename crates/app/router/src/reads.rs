//! Calls that read a partition. Offsets always come from its leader, because a follower can lack
//! acknowledged records. Records come from this node if its replica is in sync.

use crate::{Failure, Router};
use bytes::Bytes;
use millstream_partition::{Bounds as PartitionBounds, PartitionHandle, ReadRequest, TimeQuery};
use millstream_peer::{Api, Call};
use millstream_record::Batch;
use millstream_task::{Bounds, Error};
use millstream_types::{LeaderEpoch, Offset, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::time::Duration;

/// Longest wait for a new leader to learn its high watermark from its followers.
const HIGH_WATERMARK_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest wait for the followers to copy the records that their leader has.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(10);
const REPLICATION_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Limit of one read, well below that of a frame between nodes.
pub(crate) const READ_BYTES_MAX: usize = 16 << 20;

/// Offsets of a partition on its leader.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct LeaderBounds {
    pub log_start: Offset,
    pub last_stable: Offset,
    pub high_watermark: Offset,
    pub leader_epoch: LeaderEpoch,
    log_end: Offset,
}

impl From<PartitionBounds> for LeaderBounds {
    fn from(bounds: PartitionBounds) -> Self {
        Self {
            log_start: bounds.log_start,
            last_stable: bounds.last_stable,
            high_watermark: bounds.high_watermark,
            log_end: bounds.log_end,
            leader_epoch: bounds.leader_epoch,
        }
    }
}

impl Router {
    /// Returns the bounds of a partition for its readers.
    pub(crate) fn readable_bounds(
        &self,
        partition: TopicPartition,
        bounds: LeaderBounds,
    ) -> Bounds {
        let image = self.quorum.image();
        let topic = image.topic(partition.topic);
        Bounds {
            beginning: topic.map_or(Offset::ZERO, |it| it.beginning.offset(partition.partition)),
            log_start: bounds.log_start,
            high_watermark: bounds.last_stable,
            leader_epoch: bounds.leader_epoch,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Read {
    pub partition: TopicPartition,
    pub from: Offset,
    pub max_bytes: usize,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ReadBatches {
    #[serde(skip)]
    pub batches: Vec<Bytes>,
    pub bounds: LeaderBounds,
}

impl Call for Read {
    const API: Api = Api::Read;
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = ReadBatches;

    async fn run(&self, node: &Router) -> Result<ReadBatches, Failure> {
        let handle = node.led(self.partition)?;
        // A query that has its end from the former leader must not see an earlier one.
        if self.from >= handle.bounds().last_stable {
            node.wait_for_high_watermark(&handle).await?;
        }
        let (batches, bounds) = handle.read_committed(self.from, self.max_bytes).await?;
        Ok(ReadBatches {
            batches: batches.into_iter().map(Batch::into_bytes).collect(),
            bounds: bounds.into(),
        })
    }

    fn answer_batches(answer: &mut ReadBatches) -> Option<&mut Vec<Bytes>> {
        Some(&mut answer.batches)
    }

    fn answer_bytes(&self) -> usize {
        self.max_bytes
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct GetBounds(pub TopicPartition);

impl Call for GetBounds {
    const API: Api = Api::GetBounds;
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = LeaderBounds;

    async fn run(&self, node: &Router) -> Result<LeaderBounds, Failure> {
        let handle = node.led(self.0)?;
        node.wait_for_high_watermark(&handle).await?;
        handle.check_leads(LeaderEpoch::NONE)?;
        Ok(handle.bounds().into())
    }
}

/// Returns the offset at which the leaders after an epoch began to write, if that epoch is over.
#[derive(Serialize, Deserialize)]
pub(crate) struct GetEpochEnd(pub TopicPartition, pub LeaderEpoch);

impl Call for GetEpochEnd {
    const API: Api = Api::GetEpochEnd;
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = Option<Offset>;

    async fn run(&self, node: &Router) -> Result<Option<Offset>, Failure> {
        let handle = node.led(self.0)?;
        let bounds = handle.bounds();
        let end = handle.epoch_end(LeaderEpoch::NONE, self.1)?.end_offset;
        // A new leader starts its epoch in the log a moment later.
        let end = if end == Offset::NONE {
            bounds.log_end
        } else {
            end
        };
        Ok((self.1 < bounds.leader_epoch).then_some(end))
    }
}

/// Returns the cleaned offset, and the retention of tombstones if the topic is compacted.
#[derive(Serialize, Deserialize)]
pub(crate) struct GetCompaction(pub TopicPartition);

/// The cleaned offset, the retention of tombstones, and the cleaner's target.
#[derive(Serialize, Deserialize)]
pub(crate) struct CompactionAnswer(pub Offset, pub Option<Duration>, pub Offset);

impl Call for GetCompaction {
    const API: Api = Api::GetCompaction;
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = CompactionAnswer;

    async fn run(&self, node: &Router) -> Result<Self::Answer, Failure> {
        let handle = node.led(self.0)?;
        let config = handle.config();
        let cleaned_to = handle.log().cleaned_to().unwrap_or(Offset::ZERO);
        let retention_ms = u64::try_from(config.delete_retention_ms).unwrap_or(0);
        let retention = Duration::from_millis(retention_ms);
        let target = handle.log().cleaner_target();
        let retention = config.compact.then_some(retention);
        Ok(CompactionAnswer(cleaned_to, retention, target))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct OffsetForTime {
    pub partition: TopicPartition,
    pub time: TimestampMs,
}

impl Call for OffsetForTime {
    const API: Api = Api::OffsetForTime;
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = Option<Offset>;

    async fn run(&self, node: &Router) -> Result<Option<Offset>, Failure> {
        let handle = node.led(self.partition)?;
        let found = handle.offset_for_time(TimeQuery::At(self.time), LeaderEpoch::NONE);
        Ok(found.await?.map(|at| at.offset))
    }
}

/// Returns the cold offsets whose records are newer than a time.
#[derive(Serialize, Deserialize)]
pub(crate) struct OffsetsAfter {
    pub partition: TopicPartition,
    pub time: TimestampMs,
}

impl Call for OffsetsAfter {
    const API: Api = Api::OffsetsAfter;
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = Vec<Range<Offset>>;

    async fn run(&self, node: &Router) -> Result<Self::Answer, Failure> {
        let bounds = node.led(self.partition)?.bounds();
        if bounds.log_start >= bounds.local_start {
            return Ok(Vec::new());
        }
        let ranges = node
            .tier
            .offsets_after(self.partition, self.time, bounds.local_start)
            .await;
        Ok(ranges.map_err(|error| Error::new(error.kind(), error.to_string()))?)
    }
}

impl Router {
    /// Reads from the replica on this node if it is in sync and has the records, and otherwise from
    /// the leader.
    pub(crate) async fn read_nearest(&self, call: &Read) -> Result<ReadBatches, Error> {
        let partition = call.partition;
        let Some(follower) = self.in_sync_follower(partition) else {
            return self.at_leader(partition, call).await;
        };
        let bounds = self.at_leader(partition, &GetBounds(partition)).await?;
        let from = call.from.max(bounds.log_start);
        if from == bounds.last_stable {
            let batches = Vec::new();
            return Ok(ReadBatches { batches, bounds });
        }
        follower.adopt_high_watermark(bounds.leader_epoch, bounds.high_watermark);
        let request = ReadRequest {
            leader_epoch: bounds.leader_epoch,
            ..ReadRequest::new(from, call.max_bytes)
        };
        let local = follower.read_committed_in_sync(request).await;
        let batches: Vec<_> = local
            .into_iter()
            .flatten()
            .take_while(|batch| batch.base_offset() < bounds.last_stable)
            .map(Batch::into_bytes)
            .collect();
        if batches.is_empty() {
            return self.at_leader(partition, call).await;
        }
        Ok(ReadBatches { batches, bounds })
    }

    /// Returns the high watermark once it has passed the records that the leader has now. They may
    /// belong to an append whose outcome is unknown.
    pub(crate) async fn replicated_end(&self, partition: TopicPartition) -> Result<Offset, Error> {
        let clock = &self.runtime.clock;
        let first = self.at_leader(partition, &GetBounds(partition)).await?;
        let deadline = clock.elapsed() + REPLICATION_TIMEOUT;
        let mut now = first;
        while now.leader_epoch == first.leader_epoch
            && now.high_watermark < first.log_end
            && clock.elapsed() < deadline
        {
            let led = self.led(partition).ok();
            let committed = async { led?.committed(first.log_end).await.ok() };
            tokio::select! {
                biased;
                Some(()) = committed => {}
                () = clock.sleep(REPLICATION_POLL_INTERVAL) => {}
            }
            now = self.at_leader(partition, &GetBounds(partition)).await?;
        }
        Ok(now.high_watermark)
    }

    /// Returns the replica on this node if it follows and is in sync.
    pub(crate) fn in_sync_follower(&self, partition: TopicPartition) -> Option<PartitionHandle> {
        let image = self.quorum.image();
        let state = image.partition(partition)?;
        let local = self.quorum.node_id();
        let follows = state.leader != local && state.isr.contains(&local);
        follows.then(|| self.partitions.get(partition).ok())?
    }

    /// After a failover the high watermark is only a lower bound until the followers have fetched
    /// (KIP-207), so a query or a restore that ended there would miss acknowledged records.
    pub(crate) async fn wait_for_high_watermark(
        &self,
        handle: &PartitionHandle,
    ) -> Result<(), Failure> {
        if handle.check_high_watermark().is_ok() {
            return Ok(());
        }
        let mut changes = handle.high_watermark();
        let known = async {
            while handle.check_high_watermark().is_err() && changes.changed().await.is_ok() {}
        };
        tokio::select! {
            biased;
            () = known => {}
            () = self.runtime.clock.sleep(HIGH_WATERMARK_TIMEOUT) => {}
        }
        Ok(handle.check_high_watermark()?)
    }
}
