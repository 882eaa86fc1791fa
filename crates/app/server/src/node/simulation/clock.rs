//! The clock of a process. Its machine can have a wrong time, which survives a restart.

use super::world;
use async_trait::async_trait;
use millstream_runtime::{Clock, Jumps};
use millstream_types::TimestampMs;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

pub struct ProcessClock {
    start: Instant,
    ahead_ms: Arc<AtomicI64>,
    trusted_ahead_ms: AtomicI64,
    jumps: Jumps,
}

impl ProcessClock {
    pub fn new(ahead_ms: Arc<AtomicI64>) -> Self {
        Self {
            start: Instant::now(),
            ahead_ms,
            trusted_ahead_ms: AtomicI64::new(i64::MAX),
            jumps: Jumps::default(),
        }
    }
}

#[async_trait]
impl Clock for ProcessClock {
    fn now(&self) -> TimestampMs {
        TimestampMs(world::now().0 + self.ahead_ms.load(Relaxed))
    }

    fn trusted_now(&self) -> Option<TimestampMs> {
        (self.ahead_ms.load(Relaxed) <= self.trusted_ahead_ms.load(Relaxed)).then(|| self.now())
    }

    fn trust_up_to(&self, latest: TimestampMs) {
        let ahead_ms = latest.0.saturating_sub(world::now().0);
        self.trusted_ahead_ms.store(ahead_ms, Relaxed);
    }

    fn jumps(&self) -> Option<&Jumps> {
        Some(&self.jumps)
    }

    fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}
