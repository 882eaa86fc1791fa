//! Appends that take place only if their writer has seen all earlier ones of this kind. SQL detects
//! conflicting changes of rows with them. Plain appends do not count, so that a busy producer can't
//! starve a statement.

use crate::appends::Append;
use crate::{Failure, Router};
use bytes::Bytes;
use millstream_peer::{Api, Call};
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
        let bounds = node.led(partition)?.bounds();
        let epoch = bounds.leader_epoch;
        // A new leader must take every record for a conditional append.
        let known = last.take().filter(|(of, _)| *of == epoch);
        let end = known.map_or(bounds.log_end, |(_, end)| end);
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
