//! Loads a partition of an internal topic into its shard.

use crate::config::LOAD_READ_BYTES;
use crate::port::{CoordinatorLog, LogError};
use crate::shard::Shard;
use millstream_record::{Batch, Limits, RecordRef};
use millstream_types::Offset;

/// Type of a commit marker. The key of a control record is an i16 version and an i16 type.
const COMMIT_MARKER: i16 = 1;

/// Replays the whole log into `shard`. A new leader may have records that are not committed yet.
/// The shard must not answer requests until these records are committed, because they could still
/// be lost (KIP-207).
pub(crate) async fn load<S: Shard>(log: &dyn CoordinatorLog, shard: S) -> Result<S, LogError> {
    let mut loading = Loader {
        shard,
        next: Offset::ZERO,
    };
    loop {
        let batches = log.read(loading.next, LOAD_READ_BYTES).await?;
        if batches.is_empty() {
            log.committed(loading.next).await?;
            return Ok(loading.shard);
        }
        for batch in &batches {
            loading.replay_batch(batch)?;
        }
        // Yield, because loading a long log would block other tasks on this thread.
        tokio::task::yield_now().await;
    }
}

struct Loader<S: Shard> {
    shard: S,
    next: Offset,
}

impl<S: Shard> Loader<S> {
    fn replay_batch(&mut self, batch: &Batch) -> Result<(), LogError> {
        let mut failed = None;
        let visited = batch.for_each_record(&Limits::default(), |record| {
            if record.offset >= self.next && failed.is_none() {
                failed = self.replay_record(batch, &record).err();
            }
        });
        visited.map_err(|error| corrupt(batch.base_offset(), &error))?;
        self.next = batch.next_offset();
        failed.map_or(Ok(()), Err)
    }

    fn replay_record(&mut self, batch: &Batch, record: &RecordRef<'_>) -> Result<(), LogError> {
        if batch.is_control() {
            let commits = record.key.and_then(|key| key.get(2..4))
                == Some(COMMIT_MARKER.to_be_bytes().as_slice());
            self.shard.replay_end(batch.producer_id(), commits);
            return Ok(());
        }
        let Some(key) = record.key else {
            return Err(corrupt(record.offset, &"the record has no key"));
        };
        let change = S::decode(key, record.value, record.timestamp)
            .map_err(|error| corrupt(record.offset, &error))?;
        if batch.is_transactional() {
            self.shard
                .replay_in_transaction(batch.producer_id(), change);
        } else {
            self.shard.replay(change);
        }
        Ok(())
    }
}

fn corrupt(offset: Offset, cause: &dyn std::fmt::Display) -> LogError {
    LogError::Corrupt(format!("at offset {offset}: {cause}"))
}
