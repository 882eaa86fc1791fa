//! Lets the fetch of a follower wait for the end of the Produce requests that are being written.
//!
//! The first append of a request wakes the fetches of all followers. Without this wait, they would
//! return a part of the request, and the rest would cost a second round trip.

use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::Notify;

/// Counts the Produce requests that are being written.
#[derive(Default)]
pub(crate) struct AppendGate {
    writing: AtomicUsize,
    idle: Notify,
}

/// Keeps the gate closed until it is dropped.
pub(crate) struct AppendGuard<'a>(&'a AppendGate);

impl AppendGate {
    pub(crate) fn close(&self) -> AppendGuard<'_> {
        self.writing.fetch_add(1, Ordering::SeqCst);
        AppendGuard(self)
    }

    /// Waits for a moment at which no request is being written. A busy node may have none, so
    /// callers limit the wait.
    pub(crate) async fn wait_until_open(&self) {
        let idle = self.idle.notified();
        if self.writing.load(Ordering::SeqCst) > 0 {
            idle.await;
        }
    }
}

impl Drop for AppendGuard<'_> {
    fn drop(&mut self) {
        if self.0.writing.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.idle.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn the_gate_opens_after_the_last_request() {
        let gate = AppendGate::default();
        assert!(gate.wait_until_open().now_or_never().is_some());
        let first = gate.close();
        let second = gate.close();
        let mut opened = Box::pin(gate.wait_until_open());
        drop(first);
        assert!((&mut opened).now_or_never().is_none());
        drop(second);
        let _next = gate.close();
        assert!(
            opened.now_or_never().is_some(),
            "a later request does not extend the wait"
        );
    }
}
