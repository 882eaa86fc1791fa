//! Increments wasmtime's epoch at each tick while guests run, which interrupts them for limit
//! checks. The ticker sleeps if the engine was idle for a second.

use crate::limits::TICK;
use millstream_runtime::{Runtime, Shutdown};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tokio::sync::Notify;

/// Ticks between the end of the last guest and sleep, so that consecutive calls rarely have to wake
/// the ticker.
const IDLE_TICKS: u32 = 100;

/// Ticker with the number of running guests.
#[derive(Default)]
pub struct Ticker {
    running: AtomicUsize,
    /// Set while the ticker sleeps.
    parked: AtomicBool,
    wake: Notify,
}

impl Ticker {
    /// Starts the ticker. It ends when the runtime stops and no guest is running, because a guest
    /// without ticks might never end.
    pub fn start(runtime: &Runtime, engine: wasmtime::Engine) -> Arc<Self> {
        let ticker = Arc::new(Self::default());
        let shared = ticker.clone();
        let clock = runtime.clock.clone();
        let shutdown = runtime.tasks.shutdown();
        runtime.tasks.spawn("wasm epoch", async move {
            let mut idle = IDLE_TICKS;
            loop {
                let busy = shared.running.load(Ordering::SeqCst) > 0;
                idle = if busy { 0 } else { idle.saturating_add(1) };
                if !busy && shutdown.is_requested() {
                    return;
                }
                if idle > IDLE_TICKS {
                    shared.park(&shutdown).await;
                    continue;
                }
                clock.sleep(TICK).await;
                engine.increment_epoch();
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

    /// Registers a running guest until the result is dropped.
    pub fn running(self: &Arc<Self>) -> Running {
        self.running.fetch_add(1, Ordering::SeqCst);
        if self.parked.load(Ordering::SeqCst) {
            self.wake.notify_one();
        }
        Running(self.clone())
    }
}

/// Guard for a running guest.
pub struct Running(Arc<Ticker>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::SeqCst);
    }
}
