//! The audit log: each node queues its events and sends them to the leader of the audit topic, at
//! least once.

mod queue;
mod topic;

pub use topic::AuditTopic;

use millstream_metadata::access::{AuditEvent, AuditLog};
use millstream_runtime::Runtime;
use parking_lot::Mutex;
use queue::Queue;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Pause between two writes. Events of that time share a batch.
const LINGER: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Longest wait for the last events when the node stops.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Audit {
    runtime: Runtime,
    topic: AuditTopic,
    queue: Mutex<Queue>,
    queued: Notify,
    /// Batch that is being written, or whose write has failed.
    unwritten: tokio::sync::Mutex<Vec<String>>,
}

impl Audit {
    pub fn start(runtime: &Runtime, topic: AuditTopic) -> Arc<Self> {
        let queue = Mutex::new(Queue::new(topic.topics.quorum.node_id().0));
        let unwritten = tokio::sync::Mutex::default();
        let audit = Arc::new(Self {
            runtime: runtime.clone(),
            topic,
            queue,
            queued: Notify::new(),
            unwritten,
        });
        runtime
            .tasks
            .spawn_until_stopped("audit log", audit.clone().run());
        audit
    }

    /// Writes the remaining events.
    pub async fn close(&self) {
        if tokio::time::timeout(CLOSE_TIMEOUT, self.flush()).await != Ok(Ok(())) {
            tracing::warn!("the node stops before its last audit events are written");
        }
    }

    async fn run(self: Arc<Self>) {
        loop {
            self.queued.notified().await;
            let mut failures = 0_u64;
            while let Err(reason) = self.flush().await {
                failures += 1;
                // A single failure is normal while the topic gets a leader.
                if failures > 1 && failures.is_power_of_two() {
                    tracing::warn!(
                        reason,
                        failures,
                        "could not write the audit log; the events wait in memory"
                    );
                }
                self.runtime.clock.sleep(RETRY_INTERVAL).await;
            }
            self.runtime.clock.sleep(LINGER).await;
        }
    }

    async fn flush(&self) -> Result<(), String> {
        self.queue.lock().report_dropped(self.runtime.clock.now().0);
        let mut batch = self.unwritten.lock().await;
        loop {
            if batch.is_empty() {
                *batch = self.queue.lock().take();
            }
            if batch.is_empty() {
                return Ok(());
            }
            self.topic.append(&batch).await?;
            batch.clear();
        }
    }
}

impl AuditLog for Audit {
    fn record(&self, event: AuditEvent<'_>) {
        self.queue.lock().push(event, self.runtime.clock.now().0);
        self.queued.notify_one();
    }
}
