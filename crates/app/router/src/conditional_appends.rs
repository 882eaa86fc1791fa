//! Appends that take place only if their writer has seen all earlier ones of this kind. SQL detects
//! conflicting changes of rows with them. Plain appends do not count, so that a busy producer can't
//! starve a statement.

use crate::appends::Append;
use crate::error::partition_error;
use crate::{Failure, Router};
use bytes::Bytes;
use millstream_partition::{AppendOptions, Origin, PartitionHandle};
use millstream_peer::{Api, Call};
use millstream_replica::Acks;
use millstream_types::{LeaderEpoch, Offset, TopicPartition};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// An offset above the first one of a partition's last conditional append, with the leader epoch in
/// which that holds; `None` if unknown. The lock is held during an append.
type LastAppend = Arc<tokio::sync::Mutex<Option<(LeaderEpoch, Offset)>>>;

/// The last conditional appends of the partitions that this node leads.
#[derive(Default)]
pub(crate) struct LastAppends(Mutex<BTreeMap<TopicPartition, LastAppend>>);

/// Appends one batch unless another conditional append is at or after `seen`, and returns whether
/// it did.
#[derive(Serialize, Deserialize)]
pub(crate) struct ConditionalAppend {
    pub append: Append,
    pub seen: Offset,
}

impl LastAppends {
    fn of(&self, node: &Router, partition: TopicPartition) -> LastAppend {
        let mut all = self.0.lock();
        if !all.contains_key(&partition) {
            all.retain(|id, last| Arc::strong_count(last) > 1 || node.led(*id).is_ok());
        }
        all.entry(partition).or_default().clone()
    }
}

impl Call for ConditionalAppend {
    const API: Api = Api::ConditionalAppend;
    const IS_REPEATABLE: bool = false;
    type Service = Router;
    type Answer = bool;

    async fn run(&self, node: &Router) -> Result<bool, Failure> {
        let partition = self.append.partition;
        let lock = node.0.last_appends.of(node, partition);
        let mut last = lock.lock().await;
        let handle = node.led(partition)?;
        let (epoch, end) = match last.take() {
            Some((epoch, end)) if epoch == handle.bounds().leader_epoch => (epoch, end),
            // A new leader must take every record for a conditional append.
            _ => end_after_writes(&handle).await?,
        };
        if end > self.seen {
            *last = Some((epoch, end));
            return Ok(false);
        }
        let first = self.append.run_in(node, Some(epoch)).await?;
        *last = Some((epoch, Offset(first.0 + 1)));
        Ok(true)
    }

    fn batches(&self) -> &[Bytes] {
        self.append.batches()
    }

    fn set_batches(&mut self, batches: Vec<Bytes>) {
        self.append.set_batches(batches);
    }
}

/// Returns the leader epoch and the log end after the writes that are in progress. A node can be
/// elected while its disk still writes the former leader's last batch, which its bounds lack.
async fn end_after_writes(handle: &PartitionHandle) -> Result<(LeaderEpoch, Offset), Failure> {
    let options = AppendOptions {
        acks: Acks::Leader,
        ..AppendOptions::new(Origin::Internal)
    };
    let appended = handle.append(Vec::new(), options).await;
    let appended = appended.map_err(|error| Failure::before_effect(partition_error(&error)))?;
    Ok((appended.leader_epoch, appended.next_offset))
}
