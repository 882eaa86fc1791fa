//! Calls that change, count, purge and forget the messages of a partition of a queue.

use super::Part;
use crate::{Failure, Router};
use millstream_coordinator::group::share::Refusal;
use millstream_operations::{QueueCounts, Receipt, Settle, Settled};
use millstream_peer::{Api, Call};
use millstream_types::Offset;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Time for scans to count the unread records, after which the rest is estimated.
pub(super) const COUNT_TIME: Duration = Duration::from_millis(200);

#[derive(Serialize, Deserialize)]
pub(crate) struct SettleMessages {
    pub(super) part: Part,
    pub(super) changes: Vec<(Receipt, Settle)>,
}

impl Call for SettleMessages {
    const API: Api = Api::SettleMessages;
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = Vec<Settled>;

    async fn run(&self, node: &Router) -> Result<Vec<Settled>, Failure> {
        let (open, _) = node.open_queue(&self.part).await?;
        let now = node.now();
        let mut outcomes = Vec::with_capacity(self.changes.len());
        for (receipt, change) in &self.changes {
            let mut state = open.state.lock();
            let outcome = match change {
                Settle::Delete => state.delete(receipt.offset.0, receipt.count),
                Settle::Hide(time) => {
                    let duration_ms = u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
                    state.hide((receipt.offset.0, receipt.count), duration_ms, now)
                }
            };
            outcomes.push(match outcome {
                Ok(()) => Settled::Done,
                Err(Refusal::Gone) => Settled::Gone,
                Err(Refusal::NotIssued) => Settled::InvalidReceipt,
            });
        }
        node.store_queue(&open).await?;
        Ok(outcomes)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CountMessages(pub(super) Part);

impl Call for CountMessages {
    const API: Api = Api::CountMessages;
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = QueueCounts;

    async fn run(&self, node: &Router) -> Result<QueueCounts, Failure> {
        let (open, log) = node.open_queue(&self.0).await?;
        let start = Offset(open.state.lock().start());
        // Otherwise each load would report the same expired messages.
        node.store_queue(&open).await?;
        let (end, delivered, visible) = {
            let state = open.state.lock();
            let visible = state.visible(node.now()).count();
            (state.end(), state.delivered() as u64, visible as u64)
        };
        let deadline = node.runtime.clock.elapsed() + COUNT_TIME;
        let offsets = Offset(end)..Offset(i64::MAX);
        let unread = log.count_records(offsets, deadline).await;
        let is_full = open.state.lock().is_full();
        let returned = open.state.lock().visible(node.now()).min();
        let first = returned.or((unread.records > 0).then_some(end));
        Ok(QueueCounts {
            first_waiting: Vec::from_iter(first.map(|first| (self.0.partition, Offset(first)))),
            starts: vec![(self.0.partition, start)],
            waiting: unread.records + visible,
            in_flight: delivered - visible,
            expired: open.count_expired(0, node.runtime.clock.elapsed()),
            is_full,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct PurgeMessages(pub(super) Part);

impl Call for PurgeMessages {
    const API: Api = Api::PurgeMessages;
    type Service = Router;
    type Answer = ();

    async fn run(&self, node: &Router) -> Result<(), Failure> {
        let (open, log) = node.open_queue(&self.0).await?;
        // An open transaction must not keep the acknowledged records behind it.
        let end = log.bounds().high_watermark;
        open.state.lock().remove_before(end.0);
        node.store_queue(&open).await
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct DeleteQueue(pub(super) Part);

impl Call for DeleteQueue {
    const API: Api = Api::DeleteQueue;
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = ();

    async fn run(&self, node: &Router) -> Result<(), Failure> {
        node.led(self.0.partition)?;
        node.delete_queue(&self.0).await
    }
}
