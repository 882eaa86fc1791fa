//! Settings of the service, and fixed limits.

use millstream_types::BrokerId;
use std::time::Duration;

/// Limit of queued appends per partition. Each connection queues at most one, so this is above the
/// connection limit of a node.
pub(crate) const APPENDS_QUEUED_MAX: usize = 100_000;
/// Limit of the bytes that one write takes from the queue. The remaining appends wait for the next
/// write.
pub(crate) const WRITE_BYTES_MAX: usize = 16 << 20;

/// Settings of [`crate::Partitions`].
#[derive(Debug, Clone)]
pub struct Config {
    pub local: BrokerId,
    /// Number of logs opened in parallel at startup. A higher value is faster on disks with
    /// parallel I/O and needs more memory.
    pub open_parallel: usize,
    /// Interval of retention checks: Kafka's `log.retention.check.interval.ms`.
    pub retention_interval: Duration,
    /// Interval of the flusher. It bounds the records that a power failure can lose in a topic that
    /// does not sync each write, and that recovery has to check.
    pub flush_interval: Duration,
    /// Interval at which a failed disk is tested for writes.
    pub reopen_interval: Duration,
    /// Interval at which the checkpoint files are written.
    pub checkpoint_interval: Duration,
    /// Time after which an inactive idempotent producer expires: Kafka's
    /// `producer.id.expiration.ms`.
    pub producer_expiry: Duration,
    /// Bytes per second that are copied while replicas move between data folders: Kafka's
    /// `replica.alter.log.dirs.io.max.bytes.per.second`.
    pub move_bytes_per_second: f64,
    /// Time after which a follower that lags behind is not in sync any more: Kafka's
    /// `replica.lag.time.max.ms`.
    pub replica_lag_max: Duration,
    /// Set if retention and compaction wait for [`crate::Partitions::set_readers`].
    pub has_readers: bool,
    /// Set if the node deletes its data when it stops, so that no write waits for the disk.
    pub is_temporary: bool,
    pub cleaner: CleanerConfig,
    pub scrub: ScrubConfig,
}

/// Settings of scrubbing: the periodic check of closed segments for damage.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ScrubConfig {
    /// Time between two scrubs. Zero disables scrubbing.
    pub interval: Duration,
    /// Bytes read per second.
    pub bytes_per_second: f64,
}

impl ScrubConfig {
    /// Creates the defaults: one scrub a day at 8 MiB per second.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            interval: Duration::from_secs(86_400),
            bytes_per_second: 8_388_608.0,
        }
    }
}

impl Default for ScrubConfig {
    fn default() -> Self {
        Self::new()
    }
}

/// Settings of compaction: Kafka's `log.cleaner.*`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CleanerConfig {
    /// Enables compaction.
    pub enabled: bool,
    /// Number of logs compacted in parallel.
    pub threads: usize,
    /// Bytes of memory for keys, shared by all threads. Keys that do not fit need another pass over
    /// the log.
    pub dedupe_buffer_bytes: usize,
    /// Fraction of the dedupe buffer that may be filled.
    pub load_factor: f64,
    /// Bytes of memory for reading and writing, shared by all threads.
    pub io_buffer_bytes: usize,
    /// Bytes read and written per second, shared by all threads.
    pub io_bytes_per_second: f64,
    /// Interval at which cleaners look for eligible logs.
    pub backoff: Duration,
}

impl CleanerConfig {
    /// Creates Kafka's defaults.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            enabled: true,
            threads: 1,
            dedupe_buffer_bytes: 128 << 20,
            load_factor: 0.9,
            io_buffer_bytes: 512 << 10,
            io_bytes_per_second: f64::MAX,
            backoff: Duration::from_secs(15),
        }
    }
}

impl Default for CleanerConfig {
    fn default() -> Self {
        Self::new()
    }
}

impl Config {
    /// Creates the defaults. They match Kafka's where Kafka has the setting; it has no periodic
    /// flusher.
    #[must_use]
    pub const fn new(local: BrokerId) -> Self {
        Self {
            local,
            open_parallel: 16,
            retention_interval: Duration::from_secs(300),
            flush_interval: Duration::from_secs(5),
            reopen_interval: Duration::from_secs(3),
            checkpoint_interval: Duration::from_secs(60),
            producer_expiry: Duration::from_secs(86_400),
            move_bytes_per_second: f64::MAX,
            replica_lag_max: Duration::from_secs(30),
            has_readers: false,
            is_temporary: false,
            cleaner: CleanerConfig::new(),
            scrub: ScrubConfig::new(),
        }
    }
}
