//! Reads from in-sync followers: by consumers in their rack (KIP-392), and by queries and tasks on
//! their node.

use crate::handle::PartitionHandle;
use crate::transactions::remove_aborted;
use crate::{Error, Read, ReadRequest};
use millstream_record::{Batch, check_stored};
use millstream_types::{BrokerId, LeaderEpoch, Offset};

impl PartitionHandle {
    /// Returns the in-sync followers that can serve a fetch at `offset`. Empty on a follower, and
    /// for records in cold storage.
    #[must_use]
    pub fn followers_with(&self, offset: Offset) -> Vec<BrokerId> {
        if offset < self.0.log.local_start() {
            return Vec::new();
        }
        let replica = self.0.replica.lock();
        let followers = replica.followers().filter(|(broker, follower)| {
            let start = follower.log_start.max(replica.log_start());
            replica.assignment().isr.contains(broker)
                && (start..=follower.log_end).contains(&offset)
        });
        followers.map(|(broker, _)| broker).collect()
    }

    /// Like [`PartitionHandle::read`], also on a follower. The caller has checked that this replica
    /// is in sync.
    ///
    /// # Errors
    /// As [`PartitionHandle::read`]. A follower answers an offset outside its log with "not the
    /// leader", because only the leader knows whether that offset is out of range.
    pub async fn read_in_sync(&self, request: ReadRequest) -> Result<Read, Error> {
        self.0.check_open()?;
        let checked = {
            let replica = self.0.replica.lock();
            replica.check_epoch(request.leader_epoch).and_then(|()| {
                let readable = replica.check_readable(request.from);
                readable.or_else(|_| replica.check_leader())
            })
        };
        checked.map_err(|error| self.0.refused(error))?;
        self.read_in_any_role(request).await
    }

    /// Adopts a high watermark that the leader of `epoch` has reported outside of a fetch, which
    /// saves the wait for the next fetch response.
    pub fn adopt_high_watermark(&self, epoch: LeaderEpoch, high_watermark: Offset) {
        let partition = &*self.0;
        // Only a log that ends with a record of this leader is known to be a prefix of its log.
        let last = Offset(partition.log.log_end().0 - 1);
        if partition.log.epochs().at(last) != Some(epoch) {
            return;
        }
        let mut replica = partition.replica.lock();
        if replica.leader_epoch() == epoch {
            replica.learn_high_watermark(high_watermark);
            partition.publish_high_watermark(&replica);
        }
    }

    /// Like [`PartitionHandle::read_committed`], from the disk of an in-sync follower. Returns
    /// `None` if it has no intact batch there, so that the caller asks the leader.
    pub async fn read_committed_in_sync(&self, request: ReadRequest) -> Option<Vec<Batch>> {
        if request.from < self.0.log.local_start() {
            return None;
        }
        let read = self.read_in_sync(request).await.ok()?;
        let (mut batches, _damage) = check_stored(self.bytes_of(&read).await.ok()?);
        remove_aborted(&mut batches, &read.aborted);
        (!batches.is_empty()).then_some(batches)
    }
}
