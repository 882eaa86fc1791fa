//! Delay of a starting broker until the controller has compared its logs with those of the other
//! running replicas.
//!
//! The broker may be the last in-sync replica and still lack records, after a power failure or on a
//! restored disk snapshot. As the leader it would make the others truncate their logs.
//! `millstream_metadata`'s `log_reports.rs` has the comparison.

use crate::rpc::description::ProcessState;
use crate::{Error, Handle};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use millstream_metadata::{AwaitedBrokers, Image};
use millstream_types::BrokerId;
use std::time::Duration;

/// Maximum delay. A running node sends no report for a log on a failed disk.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Pause between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Handle {
    /// Unfences the registered broker. It first waits up to 30 seconds until all running replicas,
    /// including its own, have reported their logs of the partitions that it would lead. In a
    /// cluster it also waits for an unavailable controller.
    ///
    /// # Errors
    /// As [`Handle::heartbeat`].
    pub async fn unfence_after_start(&self) -> Result<(), Error> {
        loop {
            self.wait_for_log_reports().await;
            match self.heartbeat(false).await {
                Err(error) if error.is_controller_unavailable() && !self.is_only_voter() => {
                    self.wait_for_controller(&error).await;
                }
                outcome => return outcome.map(drop),
            }
        }
    }

    fn is_only_voter(&self) -> bool {
        self.state().voters == [self.node_id()]
    }

    async fn wait_for_log_reports(&self) {
        let clock = &*self.shared().runtime.clock;
        let deadline = clock.elapsed() + WAIT_MAX;
        while let Some(node) = self.awaited_node(&self.image()).await {
            if clock.elapsed() >= deadline {
                tracing::warn!(%node, waited = ?WAIT_MAX, "a running node has not reported all of its logs; this node leads its partitions without comparing them");
                return;
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }

    async fn awaited_node(&self, image: &Image) -> Option<BrokerId> {
        let AwaitedBrokers { reporters, leaders } = AwaitedBrokers::of(image, self.node_id());
        if reporters.contains(&self.node_id()) {
            return Some(self.node_id());
        }
        let probe = |node: BrokerId| async move { (node, self.process_state_of(node).await) };
        let mut probes: FuturesUnordered<_> =
            reporters.union(&leaders).copied().map(probe).collect();
        while let Some((node, process)) = probes.next().await {
            let is_awaited = match process {
                ProcessState::Absent => false,
                ProcessState::Starting => true,
                ProcessState::Registered(epoch) => {
                    reporters.contains(&node)
                        || image.broker(node).is_some_and(|known| known.epoch < epoch)
                }
            };
            if is_awaited {
                return Some(node);
            }
        }
        None
    }
}
