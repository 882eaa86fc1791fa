//! Reads a share partition for a member and acquires records.

use crate::codes::Failure;
use crate::shares::open_partition::OpenPartition;
use crate::shares::options::ShareOptions;
use crate::shares::registry::Registry;
use crate::shares::scan::Scanned;
use millstream_group::share::{AcquireRequest, Acquired, Read as ShareRead};
use millstream_partition::{Chunk, Error as PartitionError, Read, ReadRequest};
use millstream_protocol::ResponseError;
use millstream_types::Offset;
use std::sync::Arc;

/// Maximum number of consecutive reads without acquirable records, for example because all of them
/// were aborted or acquired by other members.
const READS_MAX: usize = 16;

/// Limits for acquiring records.
#[derive(Debug, Clone)]
pub(crate) struct AcquireLimits {
    pub(crate) member: Arc<str>,
    /// Maximum number of bytes to read.
    pub(crate) bytes_max: usize,
    /// Set if one batch is read regardless of its size.
    pub(crate) at_least_one: bool,
    /// Maximum number of records. Batches are not split to meet this limit.
    pub(crate) records_max: i64,
    /// Set if `records_max` is strict, so that batches are split (KIP-1206).
    pub(crate) is_limit_strict: bool,
    /// Preferred number of records per acquired batch, which are acknowledged together.
    pub(crate) batch_records: i64,
}

/// Result of acquiring records from a partition.
#[derive(Debug)]
pub(crate) enum AcquireResult {
    /// No records are available now.
    Nothing,
    /// Records: their chunks, their size in bytes and the acquired ranges.
    Records {
        chunks: Vec<Chunk>,
        len: usize,
        acquired: Vec<Acquired>,
    },
    /// The partition cannot be read.
    Failed(Failure),
}

impl AcquireResult {
    /// Size of the records in bytes.
    pub(crate) const fn bytes(&self) -> usize {
        match self {
            Self::Records { len, .. } => *len,
            Self::Nothing | Self::Failed(_) => 0,
        }
    }

    /// Number of acquired records.
    pub(crate) fn records(&self) -> i64 {
        match self {
            Self::Records { acquired, .. } => {
                acquired.iter().map(|one| one.last - one.first + 1).sum()
            }
            Self::Nothing | Self::Failed(_) => 0,
        }
    }
}

impl Registry {
    /// Acquires the available records of a partition for a member.
    pub(crate) async fn take(
        &self,
        opened: &OpenPartition,
        options: &ShareOptions,
        acquire_limits: &AcquireLimits,
    ) -> AcquireResult {
        let _turn = opened.read_lock.lock().await;
        match self.acquire_serially(opened, options, acquire_limits).await {
            Ok(got) => got,
            Err(failure) => {
                opened.log.meter().failed_fetch_requests.inc();
                AcquireResult::Failed(failure)
            }
        }
    }

    async fn acquire_serially(
        &self,
        opened: &OpenPartition,
        options: &ShareOptions,
        acquire_limits: &AcquireLimits,
    ) -> Result<AcquireResult, Failure> {
        for _ in 0..READS_MAX {
            let Some(from) = next_offset(opened, options) else {
                return Ok(AcquireResult::Nothing);
            };
            let read = match read(opened, options, from, acquire_limits).await {
                Ok(read) => read,
                // Retention has deleted these records in the meantime.
                Err(failure)
                    if failure.code == ResponseError::OffsetOutOfRange
                        && from < opened.log.bounds().log_start =>
                {
                    continue;
                }
                Err(failure) => return Err(failure),
            };
            if read.len == 0 {
                return Ok(AcquireResult::Nothing);
            }
            let failed = |error: std::io::Error| {
                Failure::new(
                    ResponseError::KafkaStorageError,
                    format!("{}-{}: {error}", opened.log.topic(), opened.key.partition),
                )
            };
            let scanned = Scanned::new(read.records).await.map_err(failed)?;
            let ranges = scanned.ranges();
            let aborted = scanned.aborted(&read.aborted);
            let shared = ShareRead {
                from: from.0,
                batches: &ranges,
                aborted: &aborted,
            };
            let (acquired, can_continue) = self.acquire(opened, acquire_limits, &shared);
            if let (Some(first), Some(last)) = (acquired.first(), acquired.last()) {
                let (chunks, len) = scanned.slice(first.first, last.last);
                return Ok(AcquireResult::Records {
                    chunks,
                    len,
                    acquired,
                });
            }
            if !can_continue {
                return Ok(AcquireResult::Nothing);
            }
        }
        Ok(AcquireResult::Nothing)
    }

    /// Acquires records. Also returns whether it is worth reading further now.
    fn acquire(
        &self,
        opened: &OpenPartition,
        acquire_limits: &AcquireLimits,
        read: &ShareRead<'_>,
    ) -> (Vec<Acquired>, bool) {
        let request = AcquireRequest {
            member: acquire_limits.member.clone(),
            records_max: acquire_limits.records_max,
            is_limit_strict: acquire_limits.is_limit_strict,
            batch_records: acquire_limits.batch_records,
        };
        let mut state = opened.state.lock();
        let acquired = state.partition.acquire(&request, read, self.now_ms());
        let can_continue =
            state.partition.has_room() && state.partition.next_fetch_offset() > read.from;
        let deadline = state.partition.next_deadline();
        drop(state);
        self.note_lock_expiry(deadline);
        (acquired, can_continue)
    }

    /// Returns the number of bytes that [`Self::take`] would read now.
    pub(crate) async fn readable(
        &self,
        opened: &OpenPartition,
        options: &ShareOptions,
        acquire_limits: &AcquireLimits,
    ) -> usize {
        let Some(from) = next_offset(opened, options) else {
            return 0;
        };
        read(opened, options, from, acquire_limits)
            .await
            .map_or(0, |read| read.len)
    }
}

/// Returns the next offset to read, or `None` if no more records may be acquired now.
fn next_offset(opened: &OpenPartition, options: &ShareOptions) -> Option<Offset> {
    let log_start = opened.log.bounds().log_start;
    let mut state = opened.state.lock();
    state.partition.limit(options.limits);
    state.partition.update_log_start(log_start.0);
    if !state.partition.has_room() {
        return None;
    }
    Some(Offset(state.partition.next_fetch_offset()))
}

async fn read(
    opened: &OpenPartition,
    options: &ShareOptions,
    from: Offset,
    acquire_limits: &AcquireLimits,
) -> Result<Read, Failure> {
    let request = ReadRequest {
        from,
        max_bytes: acquire_limits.bytes_max,
        at_least_one: acquire_limits.at_least_one,
        leader_epoch: opened.leader_epoch,
        isolation: options.isolation,
    };
    opened
        .log
        .read(request)
        .await
        .map_err(|error: PartitionError| error.into())
}
