//! One read pass over the partitions of a fetch, within its byte limit.

use crate::codes::Failure;
use crate::fetch::cold_reads::Source;
use crate::fetch::session::{Key, PartitionFetch};
use millstream_partition::{Bounds, EpochEnd, Isolation, PartitionHandle, Read, ReadRequest};
use millstream_protocol::ResponseError;
use millstream_types::{BrokerId, LeaderEpoch, Offset};

/// One partition of a fetch with its resolved handle.
pub(crate) struct Target {
    pub(crate) key: Key,
    pub(crate) wanted: PartitionFetch,
    pub(crate) handle: Result<PartitionHandle, Failure>,
    pub(crate) source: Source,
}

/// Result of reading one partition.
#[derive(Debug)]
pub(crate) enum PartitionRead {
    /// Records, or no records at the end of the log.
    Read(Read),
    /// The log was truncated after the reader fetched from it. The reader must truncate to the
    /// common offset (KIP-595).
    Diverges(EpochEnd, Bounds),
    /// The consumer must fetch from this follower (KIP-392).
    Redirected(BrokerId, Bounds),
    /// The partition cannot be read.
    Failed(Failure),
}

impl PartitionRead {
    /// Size of the records in bytes.
    pub(crate) const fn bytes(&self) -> usize {
        match self {
            Self::Read(read) => read.len,
            Self::Diverges(..) | Self::Redirected(..) | Self::Failed(_) => 0,
        }
    }
}

/// Byte limits of a pass.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget {
    pub(crate) max_bytes: usize,
    pub(crate) isolation: Isolation,
}

/// Reads the partitions in order. The first one with records returns at least one batch, however
/// large, so that a consumer always makes progress (KIP-74).
pub(crate) async fn run(targets: &[Target], budget: Budget) -> Vec<PartitionRead> {
    let mut left = budget.max_bytes;
    let mut at_least_one = true;
    let mut found = Vec::with_capacity(targets.len());
    for target in targets {
        let max_bytes = left.min(usize::try_from(target.wanted.max_bytes).unwrap_or(0));
        let read = read(target, max_bytes, at_least_one, budget.isolation).await;
        at_least_one &= read.bytes() == 0;
        left = left.saturating_sub(read.bytes());
        found.push(read);
    }
    found
}

async fn read(
    target: &Target,
    max_bytes: usize,
    at_least_one: bool,
    isolation: Isolation,
) -> PartitionRead {
    let handle = match &target.handle {
        Ok(handle) => handle,
        Err(failure) => return PartitionRead::Failed(failure.clone()),
    };
    if let Source::Other(follower) = target.source {
        return PartitionRead::Redirected(follower, handle.bounds());
    }
    let PartitionFetch {
        offset,
        leader_epoch,
        last_fetched_epoch,
        ..
    } = target.wanted;
    if last_fetched_epoch != LeaderEpoch::NONE {
        match diverges(handle, leader_epoch, last_fetched_epoch, offset) {
            Ok(None) => {}
            Ok(Some(end)) => return PartitionRead::Diverges(end, handle.bounds()),
            Err(failure) => return PartitionRead::Failed(failure),
        }
    }
    let request = ReadRequest {
        from: offset,
        max_bytes,
        at_least_one,
        leader_epoch,
        isolation,
    };
    match read_from(&target.source, handle, request).await {
        // Kafka has no specific code for a negative limit, and checks it only if there are records
        // to read.
        Ok(read) if target.wanted.max_bytes < 0 && offset < read.bounds.end(isolation) => {
            handle.meter().failed_fetch_requests.inc();
            let message = format!(
                "the maximum size is {} bytes; expected 0 or more",
                target.wanted.max_bytes
            );
            PartitionRead::Failed(Failure::new(ResponseError::UnknownServerError, message))
        }
        Ok(read) if isolation == Isolation::ReadUncommitted && !read.aborted.is_empty() => {
            let read = Box::pin(handle.without_aborted(read)).await;
            read.map_or_else(
                |error| PartitionRead::Failed(error.into()),
                PartitionRead::Read,
            )
        }
        Ok(read) => PartitionRead::Read(read),
        Err(error) => {
            handle.meter().failed_fetch_requests.inc();
            PartitionRead::Failed(error)
        }
    }
}

/// Reads local records, or takes the result of a cold read if it has ended and fits.
async fn read_from(
    source: &Source,
    handle: &PartitionHandle,
    request: ReadRequest,
) -> Result<Read, Failure> {
    let result = match source {
        Source::Local => return Ok(handle.read(request).await?),
        Source::Follower => return Ok(Box::pin(handle.read_in_sync(request)).await?),
        Source::Cold(read) => read.result(),
        Source::Postponed | Source::Other(_) => None,
    };
    // A read of no bytes checks the leadership and the offset, without a request to the store.
    let nothing = ReadRequest {
        max_bytes: 0,
        at_least_one: false,
        ..request
    };
    let empty = handle.read(nothing).await?;
    Ok(match result.transpose()? {
        Some(read) if request.at_least_one || read.len <= request.max_bytes => Read {
            bounds: empty.bounds,
            ..read
        },
        _ => empty,
    })
}

fn diverges(
    handle: &PartitionHandle,
    current: LeaderEpoch,
    last_fetched: LeaderEpoch,
    offset: Offset,
) -> Result<Option<EpochEnd>, Failure> {
    let end = handle.epoch_end(current, last_fetched)?;
    if end.end_offset == Offset::NONE {
        let message = format!("the fetch at {offset} has the unknown epoch {last_fetched}");
        return Err(Failure::new(ResponseError::OffsetOutOfRange, message));
    }
    Ok((end.epoch < last_fetched || end.end_offset < offset).then_some(end))
}

/// Returns whether to respond now instead of waiting for more records.
pub(crate) fn is_enough(found: &[PartitionRead], min_bytes: usize) -> bool {
    let special = found
        .iter()
        .any(|found| !matches!(found, PartitionRead::Read(_)));
    special || found.iter().map(PartitionRead::bytes).sum::<usize>() >= min_bytes
}
