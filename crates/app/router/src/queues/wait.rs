//! The call that waits for a change of the delivery state in a partition of a queue.

use super::Part;
use crate::{Failure, Router};
use millstream_coordinator::group::share::QueuePartition;
use millstream_peer::{Api, Call};
use millstream_runtime::next_change;
use millstream_types::Offset;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Longest duration of the call, which the caller can't cancel.
pub(super) const AWAIT_TIME_MAX: Duration = Duration::from_secs(20);

/// The part of the delivery state that tells when a partition has a message.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outlook {
    /// First offset that was not read, or `None` if the partition is full.
    pub end: Option<Offset>,
    /// End of the next lock, in the leader's elapsed milliseconds.
    pub visible_at_ms: Option<u64>,
}

impl Outlook {
    pub(super) fn of(state: &QueuePartition) -> Self {
        Self {
            end: (!state.is_full()).then_some(Offset(state.end())),
            visible_at_ms: state.next_deadline(),
        }
    }
}

/// Returns when the outlook differs from `known`, or after `limit`. It takes no message.
#[derive(Serialize, Deserialize)]
pub(crate) struct AwaitMessages {
    pub(super) part: Part,
    pub(super) known: Outlook,
    pub(super) limit: Duration,
}

impl Call for AwaitMessages {
    const API: Api = Api::AwaitMessages;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = AWAIT_TIME_MAX.saturating_mul(2);
    type Service = Router;
    type Answer = ();

    async fn run(&self, node: &Router) -> Result<(), Failure> {
        let (open, _) = node.open_queue(&self.part).await?;
        let mut changes = open.changed.subscribe();
        let changed = async {
            while !open.is_closed() && Outlook::of(&open.state.lock()) == self.known {
                next_change(&mut changes).await;
            }
        };
        tokio::select! {
            biased;
            () = changed => {}
            () = node.runtime.clock.sleep(self.limit) => {}
        }
        Ok(())
    }
}
