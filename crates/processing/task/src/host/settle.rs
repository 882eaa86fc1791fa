//! Waits until deployments have processed all existing records.

use super::Host;
use crate::{DeploymentStatus, State};
use millstream_types::Offset;
use std::collections::BTreeSet;
use std::time::Duration;

/// Polling interval for a deployment's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Host {
    /// Waits at most `limit` until the running deployments that write to `topic`, directly or
    /// through other deployments, have committed all current records of their inputs. A client that
    /// wrote a record can then read the results from `topic`.
    pub async fn settle(&self, topic: &str, limit: Duration) {
        let settled = async {
            for status in self.upstream(topic).await {
                self.settle_one(&status).await;
            }
        };
        tokio::select! {
            biased;
            () = settled => {}
            () = self.inner.context.runtime.clock.sleep(limit) => {}
        }
    }

    /// Returns the running deployments that write to a topic, directly or indirectly, in upstream
    /// order.
    async fn upstream(&self, topic: &str) -> Vec<DeploymentStatus> {
        let mut left = self.cluster_status().await;
        left.retain(|status| status.state == State::Running && !status.inputs.is_empty());
        let mut wanted = BTreeSet::from([topic.to_owned()]);
        let mut found = Vec::new();
        loop {
            let writes = |status: &DeploymentStatus| {
                status
                    .outputs
                    .iter()
                    .chain(&status.dead_letter_topic)
                    .any(|output| wanted.contains(output))
            };
            let Some(next) = left.iter().position(writes) else {
                break;
            };
            let status = left.swap_remove(next);
            wanted.extend(status.inputs.iter().cloned());
            found.push(status);
        }
        found.reverse();
        found
    }

    async fn settle_one(&self, status: &DeploymentStatus) {
        let topics = &self.inner.context.topics;
        let mut ends: Vec<(String, Offset)> = Vec::new();
        for input in status.inputs.iter().filter_map(|name| topics.topic(name)) {
            for partition in input.topic_partitions() {
                // Partitions with an error are skipped, so that they do not block the wait.
                if let Ok(bounds) = topics.bounds(partition).await {
                    ends.push((
                        format!("{}-{}", input.name, partition.partition),
                        bounds.high_watermark,
                    ));
                }
            }
        }
        loop {
            let Some(now) = self
                .cluster_status_of(&status.key)
                .await
                .filter(|now| now.state == State::Running)
            else {
                return;
            };
            let is_done = |(task, end): &(String, Offset)| {
                let mut readers = now
                    .tasks
                    .iter()
                    .filter(|known| known.partition() == task)
                    .peekable();

                readers.peek().is_some()
                    && readers.all(|known| known.committed >= Some(known.limit.unwrap_or(*end)))
            };
            if ends.iter().all(is_done) {
                return;
            }
            self.inner.context.runtime.clock.sleep(POLL_INTERVAL).await;
        }
    }
}
