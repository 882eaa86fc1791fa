//! Resource limits of guests.

use std::time::Duration;

/// Limits of the engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EngineLimits {
    /// Maximum size of a component. A higher value allows larger language runtimes (Python: 18 MB)
    /// but makes the longest compilation longer.
    pub component_bytes_max: usize,
    /// Maximum number of live instances of all functions. Those at rest give way, so it limits
    /// only concurrent calls. Each one reserves 16 GiB of address space, but not memory.
    pub instances_max: u32,
    /// Maximum memory limit that a function can have.
    pub memory_bytes_max: usize,
    /// Maximum number of batches that one function processes at a time.
    pub calls_max: usize,
    /// Number of compiled components in the disk cache.
    pub cached_components_max: usize,
}

impl Default for EngineLimits {
    fn default() -> Self {
        Self {
            component_bytes_max: 64 << 20,
            instances_max: 256,
            memory_bytes_max: 1 << 30,
            calls_max: std::thread::available_parallelism().map_or(1, usize::from),
            cached_components_max: 64,
        }
    }
}

/// Limits of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum linear memory in bytes.
    pub memory_bytes: usize,
    /// Maximum CPU time of a batch. The start of an instance gets at least the default, because it
    /// loads a language runtime or a script.
    pub cpu: Duration,
    /// Maximum wall time of one call. It applies only to guests that import WASI's clocks, because
    /// others cannot sleep. HTTP requests have their own limits and extend it.
    pub wall: Duration,
    /// Maximum size of the output records of one batch.
    pub output_bytes: usize,
    /// Maximum number of output records of one batch.
    pub output_records: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            memory_bytes: 64 << 20,
            cpu: Duration::from_secs(2),
            wall: Duration::from_secs(60),
            output_bytes: 64 << 20,
            output_records: 1 << 20,
        }
    }
}

impl Limits {
    /// Returns the memory size above which an instance is discarded after a successful call. Some
    /// language runtimes leak the memory of their results.
    #[must_use]
    pub const fn recycle_threshold_bytes(&self) -> usize {
        self.memory_bytes / 4 * 3
    }
}

/// Interval between checks of a running guest.
pub(crate) const TICK: Duration = Duration::from_millis(10);
/// Time without a call after which an instance ends.
pub(crate) const REST_MAX: Duration = Duration::from_secs(60);
/// Stack size of a guest. The engine of scripts must reach its own limit first, which a script can
/// catch; the size of compiled frames changes with the version of Wasmtime.
pub(crate) const GUEST_STACK_BYTES: usize = 2 << 20;
/// Stack size of a call into a guest, including the host functions it calls.
pub(crate) const CALL_STACK_BYTES: usize = 3 << 20;
/// Maximum size of strings and lists that one host call can transfer.
pub(crate) const HOSTCALL_BYTES: usize = 256 << 20;
/// Size and number of records above which the output of a batch delays the function's next call
/// until it is written.
pub(crate) const LARGE_OUTPUT_BYTES: usize = 4 << 20;
pub(crate) const LARGE_OUTPUT_RECORDS: usize = 50_000;
/// Maximum number of HTTP requests of a call: a base, and an addition for each record.
pub(crate) const REQUESTS_PER_CALL: usize = 1000;
pub(crate) const REQUESTS_PER_RECORD: usize = 10;
/// Maximum number of entries in a guest's tables.
pub(crate) const TABLE_ELEMENTS: usize = 100_000;
/// Log lines per second and instance.
pub(crate) const LINES_PER_SECOND: u32 = 100;
/// Log lines that an instance can write in a burst.
pub(crate) const LINES_BURST: u32 = 200;
/// Maximum length of a log line. Longer lines are cut.
pub(crate) const LINE_BYTES: usize = 8 << 10;
