//! Appends queued writes: in one append if possible, separately if necessary.

use crate::config::APPEND_BYTES_MAX;
use crate::port::{CoordinatorLog, LogError};
use crate::shard::{QueuedWrite, Shard};
use crate::slot::Queued;
use millstream_record::{Batch, BatchBuilder, Codec, StoredRecord};
use millstream_types::{LeaderEpoch, Offset, Ticket, TimestampMs};
use std::sync::Arc;

/// Outcome of a write.
pub(crate) struct WriteOutcome<S: Shard> {
    pub(crate) ticket: Ticket,
    pub(crate) transactional: Option<S::TransactionalWrite>,
    pub(crate) outcome: Result<(), S::WriteError>,
}

/// Appends the writes. Returns an error if the outcome is unknown.
pub(crate) async fn append<S: Shard>(
    log: Arc<dyn CoordinatorLog>,
    queued: Vec<Queued<S>>,
    now: TimestampMs,
) -> Result<Vec<WriteOutcome<S>>, LogError> {
    if let [
        Queued {
            write,
            transactional: Some(transactional),
        },
    ] = queued.as_slice()
    {
        let appended = S::append_transactional(&*log, write, *transactional, now).await;
        let outcome = known_outcome::<S>(appended)?;
        return Ok(vec![WriteOutcome {
            ticket: write.ticket(),
            transactional: Some(*transactional),
            outcome,
        }]);
    }
    let writes: Vec<S::Write> = queued.into_iter().map(|queued| queued.write).collect();
    append_combined(&*log, &writes, now).await
}

/// Appends the writes together. If a record is too large, appends each write separately, so that
/// only the write with that record fails.
async fn append_combined<S: Shard>(
    log: &dyn CoordinatorLog,
    writes: &[S::Write],
    now: TimestampMs,
) -> Result<Vec<WriteOutcome<S>>, LogError> {
    let settled = |write: &S::Write, outcome| WriteOutcome {
        ticket: write.ticket(),
        transactional: None,
        outcome,
    };
    match append_records(log, writes.iter().flat_map(QueuedWrite::records), now).await {
        Err(LogError::TooLarge(_)) if writes.len() > 1 => {
            let mut all = Vec::with_capacity(writes.len());
            for write in writes {
                let outcome =
                    known_outcome::<S>(append_records(log, write.records().iter(), now).await)?;
                all.push(settled(write, outcome));
            }
            Ok(all)
        }
        appended => {
            let outcome = known_outcome::<S>(appended)?;
            Ok(writes.iter().map(|write| settled(write, outcome)).collect())
        }
    }
}

fn known_outcome<S: Shard>(
    appended: Result<(), LogError>,
) -> Result<Result<(), S::WriteError>, LogError> {
    match appended {
        Ok(()) => Ok(Ok(())),
        Err(error) => S::refused(error).map(Err),
    }
}

async fn append_records<'a>(
    log: &dyn CoordinatorLog,
    records: impl Iterator<Item = &'a StoredRecord>,
    now: TimestampMs,
) -> Result<(), LogError> {
    log.append(batches(records, now)?).await
}

/// Splits records into batches of about `APPEND_BYTES_MAX`.
fn batches<'a>(
    records: impl Iterator<Item = &'a StoredRecord>,
    now: TimestampMs,
) -> Result<Vec<Batch>, LogError> {
    let mut batches = Vec::new();
    let mut builder = BatchBuilder::new(Codec::None);
    for record in records {
        builder.push(now, Some(&record.key), record.value.as_deref(), []);
        if builder.plain_bytes() >= APPEND_BYTES_MAX {
            let full = std::mem::replace(&mut builder, BatchBuilder::new(Codec::None));
            batches.push(build(full)?);
        }
    }
    if !builder.is_empty() {
        batches.push(build(builder)?);
    }
    Ok(batches)
}

/// Builds a batch. The log sets its offset and leader epoch.
pub(crate) fn build(builder: BatchBuilder) -> Result<Batch, LogError> {
    builder
        .build(Offset::ZERO, LeaderEpoch::NONE)
        .map_err(|error| LogError::TooLarge(error.to_string()))
}
