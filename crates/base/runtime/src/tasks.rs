//! Task ownership: every spawned task has an owner that can stop it and wait for it.

use crate::in_current_process;
use futures::FutureExt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Group of tasks. Clones refer to the same group. A child group can be stopped alone, and is
/// stopped with its parent.
#[derive(Clone, Default)]
pub struct Tasks {
    tracker: TaskTracker,
    stop: CancellationToken,
}

impl Tasks {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a child group.
    #[must_use]
    pub fn child(&self) -> Self {
        Self {
            tracker: TaskTracker::new(),
            stop: self.stop.child_token(),
        }
    }

    /// Runs `future` to completion. It should end soon after `shutdown()` is requested. A panic is
    /// logged and ends only this task.
    pub fn spawn(&self, name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        let future = in_current_process(name, Box::pin(future));
        self.tracker.spawn(async move {
            if AssertUnwindSafe(future).catch_unwind().await.is_err() {
                tracing::error!(
                    task = name,
                    "a task panicked and ended; this is a bug in Millstream"
                );
            }
        });
    }

    /// Runs `future` until it completes or the group is stopped. In the second case it is dropped
    /// at its current await point.
    pub fn spawn_until_stopped(
        &self,
        name: &'static str,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        let shutdown = self.shutdown();
        self.spawn(name, async move {
            tokio::select! {
                biased;
                () = shutdown.requested() => {}
                () = future => {}
            }
        });
    }

    /// Returns the shutdown signal for tasks of this group.
    #[must_use]
    pub fn shutdown(&self) -> Shutdown {
        Shutdown(self.stop.clone())
    }

    /// Signals shutdown to all tasks of the group and its children.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Signals shutdown to all tasks of this group and waits up to `limit`. Returns whether all of
    /// them ended.
    pub async fn stop_and_wait(&self, limit: Duration) -> bool {
        self.stop.cancel();
        self.tracker.close();
        tokio::time::timeout(limit, self.tracker.wait())
            .await
            .is_ok()
    }
}

/// Shutdown signal for a task.
#[derive(Clone)]
pub struct Shutdown(CancellationToken);

impl Shutdown {
    #[must_use]
    pub fn is_requested(&self) -> bool {
        self.0.is_cancelled()
    }

    /// Returns when shutdown is requested. Cancel-safe.
    pub async fn requested(&self) {
        self.0.cancelled().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[tokio::test]
    async fn a_child_is_stopped_with_its_parent() {
        let parent = Tasks::new();
        let child = parent.child();
        let ended = Arc::new(AtomicBool::new(false));
        let shutdown = child.shutdown();
        let flag = ended.clone();
        child.spawn("waits", async move {
            shutdown.requested().await;
            flag.store(true, Ordering::SeqCst);
        });
        parent.stop();
        assert!(child.stop_and_wait(Duration::from_secs(5)).await);
        assert!(ended.load(Ordering::SeqCst));
    }

    #[tokio::test]
    async fn a_stopped_child_leaves_its_parent_running() {
        let parent = Tasks::new();
        assert!(parent.child().stop_and_wait(Duration::from_secs(5)).await);
        assert!(!parent.shutdown().is_requested());
    }

    #[tokio::test]
    async fn a_panic_ends_only_its_task() {
        let tasks = Tasks::new();
        tasks.spawn("panics", async { panic!("on purpose") });
        assert!(tasks.stop_and_wait(Duration::from_secs(5)).await);
    }
}
