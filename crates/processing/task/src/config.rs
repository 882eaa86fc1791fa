//! Limits and intervals of the task runtime.

use crate::TestClock;
use millstream_record::Limits;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Configuration of the task runtime.
#[derive(Debug, Clone)]
pub struct Config {
    /// Interval between commits of tasks' progress for deployments without their own
    /// (`commit.interval.ms`). A higher value commits less often, delays the visibility of
    /// transactional outputs and repeats more work after a crash.
    pub commit_interval: Duration,
    /// Interval between commits of a source whose position advances without records.
    pub position_interval: Duration,
    /// Maximum duration of a transaction before its coordinator aborts it
    /// (`transaction.timeout.ms`).
    pub transaction_timeout: Duration,
    /// Delay before the first retry.
    pub retry_min: Duration,
    /// Maximum delay between retries.
    pub retry_max: Duration,
    /// Time that a stopping task has to finish its batch.
    pub stop_grace: Duration,
    /// Maximum size of keys, values and headers in one append, in bytes. A higher value makes
    /// larger batches; the log refuses batches above `max.message.bytes`.
    pub append_bytes_max: usize,
    /// Size in bytes at which a dead-letter topic without a retention stops its writers
    /// (`task.dead.letters.bytes`).
    pub dead_letter_bytes_max: u64,
    /// Limits on a decompressed batch.
    pub batch: Limits,
    /// Folder of the local copies, which is created on demand. Without one, state stays in memory.
    pub copies: Option<PathBuf>,
    /// Set if this is the clock of the runtime. Idleness then follows its wall time.
    pub test_clock: Option<Arc<TestClock>>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            commit_interval: Duration::from_millis(100),
            position_interval: Duration::from_secs(1),
            transaction_timeout: Duration::from_secs(10),
            retry_min: Duration::from_millis(100),
            retry_max: Duration::from_secs(30),
            stop_grace: Duration::from_secs(10),
            append_bytes_max: 512 << 10,
            dead_letter_bytes_max: 256 << 20,
            batch: Limits::default(),
            copies: None,
            test_clock: None,
        }
    }
}
