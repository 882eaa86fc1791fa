//! The parts that `millstream test` replaces in a node.

use async_trait::async_trait;
use millstream_runtime::Clock;
use millstream_task::TestClock;
use millstream_types::TimestampMs;
use std::sync::Arc;
use std::time::Duration;

/// Longest time for a schedule to notice that the test's clock has moved.
const SCHEDULE_DELAY_MAX: Duration = Duration::from_millis(2);

/// Replacements for the time and the network.
#[derive(Clone)]
pub struct Testing {
    /// Clock of tasks, queries and the HTTP API. The log keeps the real one, because its
    /// transactions and producers expire by it.
    pub clock: Arc<TestClock>,
    /// Answers to the HTTP requests of functions.
    #[cfg(feature = "functions")]
    pub answers: millstream_function::Answers,
    /// Folder for compiled components that outlives the node.
    #[cfg(feature = "functions")]
    pub compiled: Option<std::path::PathBuf>,
}

impl Testing {
    /// Returns the clock for schedules, which check the time again after each sleep.
    pub(super) fn schedule_clock(&self) -> Arc<dyn Clock> {
        Arc::new(ShortSleeps(self.clock.clone()))
    }
}

struct ShortSleeps(Arc<TestClock>);

#[async_trait]
impl Clock for ShortSleeps {
    fn now(&self) -> TimestampMs {
        self.0.now()
    }

    fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }

    async fn sleep(&self, duration: Duration) {
        self.0.sleep(duration.min(SCHEDULE_DELAY_MAX)).await;
    }
}
