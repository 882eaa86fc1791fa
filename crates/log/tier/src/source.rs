//! Port to a partition's local log.

use crate::error::Error;
use crate::manifest::TopicDescription;
use async_trait::async_trait;
use millstream_storage::{ClosedSegment, Epochs, Log, Removal};
use millstream_types::{LeaderEpoch, Offset, TopicConfig, TopicPartition};
use std::sync::Arc;

/// Local log of a partition. Only [`crate::Tier::follow`] accepts one that this node does not lead.
#[async_trait]
pub trait SegmentSource: Send + Sync {
    /// Description of the topic for its manifest.
    fn topic(&self) -> TopicDescription;

    fn partition(&self) -> TopicPartition;

    /// The local log, for reads only.
    fn log(&self) -> &Log;

    /// Leader epoch of this node.
    fn leader_epoch(&self) -> LeaderEpoch;

    /// Returns whether this node still leads in that epoch according to a majority of the voters.
    /// Called only before a deletion, local or remote.
    async fn still_leads(&self) -> bool;

    fn config(&self) -> Arc<TopicConfig>;

    /// Last stable offset. Segments that end at or below it can be uploaded.
    fn stable_end(&self) -> Offset;

    /// First readable offset, in the store or local.
    fn log_start(&self) -> Offset;

    fn log_end(&self) -> Offset;

    /// Size of the log on local disk.
    fn local_bytes(&self) -> u64;

    fn epochs(&self) -> Epochs;

    /// Closed segments, oldest first.
    async fn closed_segments(&self) -> Result<Vec<ClosedSegment>, Error>;

    /// Returns whether all nodes know [`crate::Entry::arrived`].
    fn may_store_arrival(&self) -> bool {
        true
    }

    /// Reports that everything below `offset` is in the store.
    fn set_tiered_to(&self, offset: Offset);

    /// Deletes local segments that end at or below `offset`. They are in the store. Returns their
    /// number.
    async fn delete_local_before(&self, offset: Offset) -> Result<usize, Error>;

    /// Returns the end of the expired records that no reader holds.
    async fn release(&self, removal: Removal) -> Offset {
        removal.due
    }

    /// Moves the log start before older data is deleted from the store.
    async fn start_at(&self, start: Offset) -> Result<(), Error>;
}

/// A log without replication as a source: all of it is stable, and its owner always leads.
#[derive(Clone)]
pub struct LogSource {
    pub log: Log,
    pub topic: TopicDescription,
}

impl LogSource {
    fn name(&self) -> String {
        millstream_storage::folder_name(&self.topic.name, self.log.id().partition.partition)
    }
}

#[async_trait]
impl SegmentSource for LogSource {
    fn topic(&self) -> TopicDescription {
        self.topic.clone()
    }

    fn partition(&self) -> TopicPartition {
        self.log.id().partition
    }

    fn log(&self) -> &Log {
        &self.log
    }

    fn leader_epoch(&self) -> LeaderEpoch {
        self.log.latest_epoch().unwrap_or(LeaderEpoch::FIRST)
    }

    async fn still_leads(&self) -> bool {
        true
    }

    fn config(&self) -> Arc<TopicConfig> {
        self.log.config()
    }

    fn stable_end(&self) -> Offset {
        self.log.log_end()
    }

    fn log_start(&self) -> Offset {
        self.log.log_start()
    }

    fn log_end(&self) -> Offset {
        self.log.log_end()
    }

    fn local_bytes(&self) -> u64 {
        self.log.size()
    }

    fn epochs(&self) -> Epochs {
        self.log.epochs()
    }

    async fn closed_segments(&self) -> Result<Vec<ClosedSegment>, Error> {
        self.log
            .closed_segments()
            .await
            .map_err(|error| Error::storage(&self.name(), &error))
    }

    fn set_tiered_to(&self, _: Offset) {}

    async fn delete_local_before(&self, offset: Offset) -> Result<usize, Error> {
        self.log
            .delete_local_before(offset)
            .await
            .map_err(|error| Error::storage(&self.name(), &error))
    }

    async fn start_at(&self, start: Offset) -> Result<(), Error> {
        self.log
            .delete_before(start)
            .await
            .map_err(|error| Error::storage(&self.name(), &error))?;
        Ok(())
    }
}
