//! Increments wasmtime's epoch at each tick while guests run, which interrupts them for limit
//! checks. The ticker sleeps after a tick without a running guest, also while calls wait for
//! responses or for memory.

use crate::limits::TICK;
use millstream_runtime::{Runtime, Shutdown};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tokio::sync::Notify;

#[derive(Default)]
pub struct Ticker {
    /// Number of calls that have begun and not ended.
    calls: AtomicUsize,
    /// Number of guests that are on a thread now.
    running: AtomicUsize,
    /// Set if a guest has run since the last tick, so that consecutive calls need not wake the ticker.
    has_run: AtomicBool,
    /// Set while the ticker sleeps.
    parked: AtomicBool,
    wake: Notify,
}

impl Ticker {
    /// Starts the ticker. It ends when the runtime stops and no call is left, because a guest
    /// without ticks might never end.
    pub fn start(runtime: &Runtime, on_tick: impl Fn() + Send + 'static) -> Arc<Self> {
        let ticker = Arc::new(Self::default());
        let shared = ticker.clone();
        let clock = runtime.clock.clone();
        let shutdown = runtime.tasks.shutdown();
        runtime.tasks.spawn("wasm epoch", async move {
            loop {
                if shutdown.is_requested() {
                    if shared.calls.load(Ordering::SeqCst) == 0 {
                        return;
                    }
                } else if !shared.has_run.swap(false, Ordering::SeqCst) {
                    shared.park(&shutdown).await;
                }
                clock.sleep(TICK).await;
                on_tick();
            }
        });
        ticker
    }

    /// Sleeps until a guest runs or the node stops. `parked` is set before the count is checked, so
    /// a guest that starts concurrently either wakes the ticker or is counted.
    async fn park(&self, shutdown: &Shutdown) {
        self.parked.store(true, Ordering::SeqCst);
        if self.running.load(Ordering::SeqCst) == 0 {
            tokio::select! {
                biased;
                () = self.wake.notified() => {}
                () = shutdown.requested() => {}
            }
        }
        self.parked.store(false, Ordering::SeqCst);
    }

    /// Registers a call until the result is dropped.
    pub fn call(self: &Arc<Self>) -> OpenCall {
        self.calls.fetch_add(1, Ordering::SeqCst);
        OpenCall(self.clone())
    }
}

/// A call of a guest, which runs or waits.
pub struct OpenCall(Arc<Ticker>);

impl OpenCall {
    /// Runs `guest` with ticks.
    pub fn run<T>(&self, guest: impl FnOnce() -> T) -> T {
        let ticker = &self.0;
        ticker.running.fetch_add(1, Ordering::SeqCst);
        ticker.has_run.store(true, Ordering::SeqCst);
        if ticker.parked.load(Ordering::SeqCst) {
            ticker.wake.notify_one();
        }
        let result = guest();
        ticker.running.fetch_sub(1, Ordering::SeqCst);
        result
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_runtime::SimDisk;

    #[tokio::test(start_paused = true)]
    async fn a_call_that_waits_causes_no_ticks() {
        let runtime = Runtime::simulated(1, Arc::new(SimDisk::default()));
        let ticks = Arc::new(AtomicUsize::new(0));
        let counted = ticks.clone();
        let ticker = Ticker::start(&runtime, move || {
            counted.fetch_add(1, Ordering::SeqCst);
        });
        let call = ticker.call();
        for expected in [0, 2, 4] {
            runtime.clock.sleep(TICK * 60_000).await;
            assert_eq!(ticks.load(Ordering::SeqCst), expected);
            call.run(|| ());
        }
    }
}
