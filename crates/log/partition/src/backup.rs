//! The part of a partition in a backup: its end for a checkpoint, and its first state after a
//! restore.

use crate::transactions::marker_batch_at;
use crate::{PartitionHandle, producers};
use millstream_replica::Replica;
use millstream_storage::{Error, encode_producer_snapshot};
use millstream_txn::{Marker, Outcome, Producers, SnapshotEntry};
use millstream_types::{LeaderEpoch, Offset, TimestampMs};
use std::sync::atomic::Ordering;

impl PartitionHandle {
    /// Returns the log end offset, and the producers whose transactions are open there.
    #[must_use]
    pub fn open_transactions(&self) -> (Offset, Vec<SnapshotEntry>) {
        let producers = self.0.producers.lock();
        let end = Offset(self.0.producer_state_end.load(Ordering::Acquire));
        (end, with_open_transaction(&producers))
    }

    /// Runs `fill`, which writes the log of a topic that is being restored, and then aborts the open
    /// transactions. Does nothing if the replica was filled before or has a role.
    ///
    /// # Errors
    /// Errors of `fill` and of the log.
    pub async fn restore_once<E: From<Error>>(
        &self,
        time: TimestampMs,
        fill: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let mut is_restored = self.0.is_restored.lock().await;
        if *is_restored || self.bounds().leader_epoch != LeaderEpoch::NONE {
            return Ok(());
        }
        fill.await?;
        self.abort_open_transactions(time).await?;
        // Clients may have got the ids of the old producers from the empty cluster.
        let log = self.log();
        let end = log.log_end();
        log.write_producer_snapshot(end, encode_producer_snapshot(&[]))
            .await?;
        log.flush().await?;
        log.checkpoint().await?;
        {
            let mut replica = self.0.replica.lock();
            *replica = Replica::new(replica.local(), log.log_start(), end, end);
        }
        self.reload().await?;
        *is_restored = true;
        Ok(())
    }

    /// Aborts the transactions that are open at the end of a restored log, because no coordinator
    /// knows them. Equal logs get equal markers. Must not run concurrently with appends.
    ///
    /// # Errors
    /// Errors of the log.
    pub async fn abort_open_transactions(&self, time: TimestampMs) -> Result<(), Error> {
        let log = self.log();
        let (producers, _) = producers::load(log).await?;
        log.write_producer_snapshot(log.log_end(), producers::snapshot(&producers))
            .await?;
        let leader_epoch = log.latest_epoch().unwrap_or(LeaderEpoch::FIRST);
        for open in with_open_transaction(&producers) {
            let marker = Marker {
                producer: open.producer_id,
                epoch: open.epoch,
                coordinator_epoch: open.coordinator_epoch.max(0),
                outcome: Outcome::Abort,
            };
            let batch = marker_batch_at(&marker, time, log.log_end(), leader_epoch);
            log.append_replicated(&[batch]).await?;
        }
        // Loading adds the markers to the index of aborted transactions.
        producers::load(log).await.map(drop)
    }
}

fn with_open_transaction(producers: &Producers) -> Vec<SnapshotEntry> {
    let mut entries = producers.snapshot();
    entries.retain(|entry| entry.current_txn_first_offset != Offset::NONE);
    entries
}
