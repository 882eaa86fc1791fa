//! Adapter that uses a partition of this broker as the log of an internal topic.

use crate::port::{CoordinatorLog, LogError, MarkerError, Marking, Participants};
use async_trait::async_trait;
use millstream_partition::{
    AppendOptions, Error, Isolation, Origin, PartitionHandle, Partitions, ReadRequest,
};
use millstream_record::Batch;
use millstream_replica::Error as ReplicaError;
use millstream_storage::Error as StorageError;
use millstream_txn::{Guard, Marker, Partition, VerificationRequest, Version};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, PartitionIndex};

#[async_trait]
impl CoordinatorLog for PartitionHandle {
    async fn append(&self, batches: Vec<Batch>) -> Result<(), LogError> {
        let appended = Self::append(self, batches, AppendOptions::new(Origin::Coordinator)).await;
        appended.map(|_| ()).map_err(|error| append_error(&error))
    }

    async fn append_transactional(
        &self,
        batch: Batch,
        guard: Option<Guard>,
        version: Version,
    ) -> Result<(), LogError> {
        let options = AppendOptions {
            guard,
            version,
            ..AppendOptions::new(Origin::Coordinator)
        };
        let appended = Self::append(self, vec![batch], options).await;
        appended.map(|_| ()).map_err(|error| append_error(&error))
    }

    fn verify(
        &self,
        request: &VerificationRequest,
    ) -> Result<Option<Guard>, millstream_txn::Error> {
        Self::verify(self, request)
    }

    fn leader_epoch(&self) -> LeaderEpoch {
        self.bounds().leader_epoch
    }

    fn end(&self) -> Offset {
        self.bounds().log_end
    }

    async fn committed(&self, end: Offset) -> Result<(), LogError> {
        let committed = self
            .high_watermark()
            .wait_for(|high_watermark| *high_watermark >= end)
            .await
            .map(drop);
        committed.map_err(|_| LogError::NotLeader)
    }

    async fn delete_before(&self, offset: Offset) -> Result<(), LogError> {
        self.delete_records(offset)
            .await
            .map(|_| ())
            .map_err(|error| read_error(&error))
    }

    async fn read(&self, from: Offset, max_bytes: usize) -> Result<Vec<Batch>, LogError> {
        let bounds = self.bounds();
        // State without its first records would look like groups and transactions that never
        // existed.
        self.log()
            .check_not_missing(from..bounds.log_start)
            .map_err(|error| LogError::Corrupt(error.to_string()))?;
        let from = from.max(bounds.log_start);
        if from >= bounds.log_end {
            // A new leader must not serve state that the other replicas may not have yet.
            self.committed(from)
                .await
                .map_err(|error| read_error(&error))?;
            return Ok(Vec::new());
        }
        let leader_epoch = LeaderEpoch::NONE;
        let isolation = Isolation::LogEnd;
        let request = ReadRequest {
            from,
            max_bytes,
            at_least_one: true,
            leader_epoch,
            isolation,
        };
        let (batches, _) = self
            .read_batches(request)
            .await
            .map_err(|error| read_error(&error))?;
        Ok(batches)
    }
}

impl Participants for Partitions {
    fn mark(
        &self,
        partition: &Partition,
        leader_epoch: LeaderEpoch,
        marker: &Marker,
        version: Version,
    ) -> Result<Marking, MarkerError> {
        let named = self.named(&partition.topic, PartitionIndex(partition.index));
        // A linked topic has no transactions, and a marker would take the offset of a record.
        let named = named.map_err(marker_error)?;
        let Some(handle) = named.filter(|_| !self.is_linked(&partition.topic)) else {
            return Ok(Box::pin(async { Ok(()) }));
        };
        let queued = handle
            .begin_marker(marker, version, leader_epoch)
            .map_err(marker_error)?;
        Ok(Box::pin(async move {
            queued.done().await.map(drop).map_err(marker_error)
        }))
    }
}

fn marker_error(error: Error) -> MarkerError {
    match error {
        Error::Producer {
            source: source @ millstream_txn::Error::CoordinatorFenced { .. },
            ..
        } => MarkerError::Superseded(source.to_string()),
        Error::Producer { source, .. } => MarkerError::Refused(source.to_string()),
        error => MarkerError::Retry(error.to_string()),
    }
}

fn append_error(error: &Error) -> LogError {
    match error {
        Error::Replica {
            source: ReplicaError::NotEnoughReplicas { .. },
            ..
        }
        | Error::Busy { .. } => LogError::Refused(error.to_string()),
        Error::Producer { source, .. } => LogError::Producer(source.clone()),
        Error::Storage { source, .. } if matches!(**source, StorageError::BatchTooLarge { .. }) => {
            LogError::TooLarge(error.to_string())
        }
        // After a loss of leadership, a timeout or a disk failure the outcome is unknown. Loading
        // the log again resolves it.
        _ if error.kind() == ErrorKind::NotLeader => LogError::NotLeader,
        _ => LogError::Unknown(error.to_string()),
    }
}

fn read_error(error: &Error) -> LogError {
    match error.kind() {
        ErrorKind::NotLeader => LogError::NotLeader,
        ErrorKind::Corrupt => LogError::Corrupt(error.to_string()),
        _ => LogError::Refused(error.to_string()),
    }
}
