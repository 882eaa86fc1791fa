//! Calls that change a partition.

use crate::error::{refusal_error, unavailable};
use crate::{Failure, Router};
use bytes::Bytes;
use millstream_coordinator::{Error as CoordinatorError, TransactionalProducer};
use millstream_metadata::owners::Ownership;
use millstream_partition::{AppendOptions, Error as PartitionError, Origin, PartitionHandle};
use millstream_peer::{Api, Call};
use millstream_record::{Codec, Columns, ValidationRules, encode};
use millstream_replica::Error as ReplicaError;
use millstream_task::Error;
use millstream_txn::{Guard, Identity, Partition, VerificationRequest, Version};
use millstream_types::internal_topics::SOURCE_POSITIONS_TOPIC;
use millstream_types::{ErrorKind, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// Largest batch for another node. A frame between nodes has 64 MiB.
const REMOTE_BATCH_BYTES_MAX: usize = 63 << 20;
/// Longest wait for the followers to delete the records that their leader has deleted.
const DELETION_TIMEOUT: Duration = Duration::from_secs(30);

/// Upper bound for the bytes of a batch with one record, apart from its key, value and headers.
const BATCH_OVERHEAD_BYTES: usize = 128;
/// Upper bound for the two length fields of a record header.
const HEADER_OVERHEAD_BYTES: usize = 10;

/// Size from which the positions of sources are compressed.
const LARGE_POSITIONS_BYTES: usize = 512 << 10;

impl Router {
    /// Returns the compression of a task's batch. The position of a source with thousands of tables
    /// fits into one batch only if it is compressed.
    pub(crate) fn codec(&self, to: TopicPartition, records: &Columns) -> Codec {
        let is_large_position = records.payload_bytes() > LARGE_POSITIONS_BYTES
            && (self.quorum.image().topic(to.topic))
                .is_some_and(|it| &*it.name == SOURCE_POSITIONS_TOPIC);
        if is_large_position {
            Codec::Zstd
        } else {
            Codec::None
        }
    }
}

/// Appends one batch with acks=all, and returns its first offset.
#[derive(Serialize, Deserialize)]
pub(crate) struct Append {
    pub partition: TopicPartition,
    pub sender: Option<Ownership>,
    pub transaction: Option<InTransaction>,
    #[serde(skip)]
    pub batch: Bytes,
}

/// Place of a batch in a transaction.
#[derive(Serialize, Deserialize)]
pub(crate) struct InTransaction {
    /// Transactional id.
    pub id: String,
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
    pub first_sequence: i32,
    /// Set if the answer need not wait for the disks, because [`Settle`] precedes the commit.
    #[serde(default)]
    pub is_settled_later: bool,
}

impl Append {
    pub async fn send(&self, router: &Router) -> Result<Offset, Error> {
        let bytes = self.batch.len();
        if bytes > REMOTE_BATCH_BYTES_MAX && router.led(self.partition).is_err() {
            let message = format!(
                "the batch has {bytes} bytes, but at most {REMOTE_BATCH_BYTES_MAX} can go to another node: send fewer or smaller records"
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        router.at_leader(self.partition, self).await
    }

    /// Appends on the leader, and with `epoch` only in that leader epoch.
    pub async fn run_in(
        &self,
        node: &Router,
        epoch: Option<LeaderEpoch>,
    ) -> Result<Offset, Failure> {
        let handle = node.led(self.partition)?;
        node.check_sender(self.sender.as_ref())?;
        node.check_not_linked(self.partition)?;
        // Batches of tasks must pass the same checks as those of a producer, such as the size limit
        // and the required keys of compacted topics.
        let batches = millstream_record::check(self.batch.clone(), &handle.validation_rules())
            .map_err(|error| refusal_error(handle.topic(), &error))?;
        let mut options = AppendOptions::new(Origin::Internal);
        if let Some(transaction) = &self.transaction {
            options.guard = transaction.join(node, &handle).await?;
            options.version = Version::EpochBump;
        }
        options.leader_epoch = epoch.unwrap_or_else(|| handle.bounds().leader_epoch);
        let is_settled_later = (self.transaction.as_ref()).is_some_and(|it| it.is_settled_later);
        let outcome = match handle.begin_append(batches, options) {
            Ok(mut appending) if is_settled_later => appending.written().await,
            Ok(appending) => appending.done().await,
            // Later, this kind of error can also follow the write.
            Err(error) if error.kind() == ErrorKind::NotLeader => return Err(not_written(&error)),
            Err(error) => Err(error),
        };
        match outcome {
            Err(
                error @ PartitionError::Replica {
                    source: ReplicaError::FencedEpoch { .. },
                    ..
                },
            ) => Err(not_written(&error)),
            outcome => Ok(outcome?.base_offset),
        }
    }
}

impl Call for Append {
    const API: Api = Api::Append;
    const IS_REPEATABLE: bool = false;
    type Service = Router;
    type Answer = Offset;

    async fn run(&self, node: &Router) -> Result<Offset, Failure> {
        self.run_in(node, None).await
    }

    fn batches(&self) -> &[Bytes] {
        std::slice::from_ref(&self.batch)
    }

    fn set_batches(&mut self, mut batches: Vec<Bytes>) {
        self.batch = batches.pop().unwrap_or_default();
    }
}

/// Converts the error of an append whose leader has changed before the write.
fn not_written(error: &PartitionError) -> Failure {
    Failure::Refused(Error::new(ErrorKind::NotLeader, error.to_string()))
}

impl InTransaction {
    /// Adds the partition to the transaction, unless the transaction is open there.
    async fn join(
        &self,
        node: &Router,
        handle: &PartitionHandle,
    ) -> Result<Option<Guard>, CoordinatorError> {
        let Self {
            producer,
            epoch,
            first_sequence,
            ..
        } = *self;
        let guard = handle.verify(&VerificationRequest {
            producer,
            epoch,
            first_sequence,
            bumps: true,
        })?;
        if guard.is_some() {
            let producer = TransactionalProducer {
                id: self.id.clone(),
                identity: Identity { producer, epoch },
                version: Version::EpochBump,
            };
            let partitions = BTreeSet::from([Partition {
                topic: handle.topic().to_owned(),
                index: handle.id().partition.0,
            }]);
            node.coordinator
                .join_as_admin(&producer, &partitions)
                .await?;
        }
        Ok(guard)
    }
}

/// Waits until all in-sync replicas have the batches of an open transaction before `sequence`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Settle {
    pub partition: TopicPartition,
    pub identity: Identity,
    pub sequence: i32,
}

impl Call for Settle {
    const API: Api = Api::Settle;
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = ();

    async fn run(&self, node: &Router) -> Result<(), Failure> {
        let handle = node.led(self.partition)?;
        if handle.settle(self.identity, self.sequence).await? {
            return Ok(());
        }
        let name = node.name_of(self.partition);
        Err(unavailable(format!(
            "{name} has lost uncommitted records with its leader or disk"
        ))
        .into())
    }
}

/// Deletes the records before `end`, and returns the new log start.
#[derive(Serialize, Deserialize)]
pub(crate) struct Empty {
    pub partition: TopicPartition,
    pub end: Offset,
    /// Set if `end` is the beginning of the topic, which may be only compacted then.
    pub is_replaced: bool,
}

impl Call for Empty {
    const API: Api = Api::Empty;
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = Offset;

    async fn run(&self, node: &Router) -> Result<Offset, Failure> {
        let handle = node.led(self.partition)?;
        node.check_not_linked(self.partition)?;
        let deleted = if self.is_replaced {
            handle.raise_log_start(self.end).await
        } else {
            handle.delete_records(self.end).await
        };
        let start = match deleted {
            Err(PartitionError::OnlyCompacted { .. }) => {
                let name = handle.topic();
                let message = format!(
                    "topic {name:?} is only compacted, so its records can't be deleted: first run `millstream topic alter {name} --config cleanup.policy=compact,delete --config retention.ms=-1`"
                );
                return Err(Error::new(ErrorKind::Invalid, message).into());
            }
            outcome => outcome?,
        };
        // A follower that takes over must not bring the records back.
        handle
            .wait_for_low_watermark(start, DELETION_TIMEOUT)
            .await?;
        Ok(start)
    }
}

/// Returns the reason why a topic refuses a record. Only records that are close to a limit are
/// encoded for this.
pub(crate) fn refusal(
    records: &Columns,
    at: usize,
    rules: &ValidationRules,
) -> Option<millstream_record::Error> {
    let len = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
    let key = records.keys.get(at);
    let headers: usize = records
        .headers
        .get(at)
        .map(|(name, value)| HEADER_OVERHEAD_BYTES + name.len() + len(value))
        .sum();
    let bytes = BATCH_OVERHEAD_BYTES + len(key) + len(records.values.get(at)) + headers;
    let time = records.timestamps[at];
    let has_valid_timestamp = time < 0
        || rules
            .timestamps
            .as_ref()
            .is_none_or(|valid| valid.contains(&time));
    // Compression can make a record somewhat larger.
    if bytes <= rules.batch_bytes_max / 2
        && has_valid_timestamp
        && (key.is_some() || !rules.keys_required)
    {
        return None;
    }
    let mut single = Columns::default();
    single.push_from(records, at);
    let checked = encode(&single, Codec::None)
        .and_then(|batch| millstream_record::check(batch.into_bytes(), rules));
    checked.err()
}
