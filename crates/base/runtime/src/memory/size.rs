//! The size of a node, and the shares and defaults that follow from it.

const MIB: usize = 1 << 20;
/// Size from which [`MemorySize::scale`] changes no limit.
const FULL_MIB: usize = 4096;
/// Size below which [`MemorySize::scale`] lowers no limit further.
const SCALED_MIB_MIN: usize = 256;

/// `node.memory.bytes`. The log has three shares, for which it asks nobody: requests, the cleaner's
/// buffer and cold chunks. An eighth is for the kernel and the program. The rest is the pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemorySize(pub usize);

impl MemorySize {
    /// Size in tools, workers and tests.
    pub const UNLIMITED: Self = Self(usize::MAX);
    /// A smaller node warns.
    pub const SUPPORTED_MIN: Self = Self(512 * MIB);

    /// Default of `queued.max.request.bytes`.
    #[must_use]
    pub const fn requests_bytes(self) -> usize {
        clamp(self.0 / 8, MIB, 256 * MIB)
    }

    /// Default of `log.cleaner.dedupe.buffer.size`.
    #[must_use]
    pub const fn cleaner_bytes(self) -> usize {
        clamp(self.0 / 16, MIB, 128 * MIB)
    }

    #[must_use]
    pub const fn cold_chunks_bytes(self) -> usize {
        clamp(self.0 / 16, MIB, 256 * MIB)
    }

    /// Limit of the node's process and all its workers together.
    #[must_use]
    pub const fn processes_bytes(self) -> usize {
        self.0 - self.0 / 8
    }

    #[must_use]
    pub const fn pool_bytes(self) -> usize {
        let log_bytes = self.requests_bytes() + self.cleaner_bytes() + self.cold_chunks_bytes();
        self.processes_bytes().saturating_sub(log_bytes)
    }

    /// Limit of all deployments together.
    #[must_use]
    pub const fn deployments_bytes(self) -> usize {
        self.pool_bytes() / 4 * 3
    }

    /// Default of `sql.memory.bytes`.
    #[must_use]
    pub const fn query_bytes(self) -> usize {
        clamp(self.0 / 8, 64 * MIB, 1024 * MIB)
    }

    /// Default for the state that a view keeps in memory.
    #[must_use]
    pub const fn view_state_bytes(self) -> usize {
        self.query_bytes()
    }

    /// Default for the state that a function keeps in memory.
    #[must_use]
    pub const fn function_state_bytes(self) -> usize {
        clamp(self.0 / 32, MIB, 256 * MIB)
    }

    /// Lowers a limit of 4 KiB or more in proportion to a size below 4 GiB. The caller must let one
    /// record pass that is larger than the result.
    #[must_use]
    pub const fn scale(self, limit_bytes: usize) -> usize {
        if self.0 / MIB >= FULL_MIB {
            return limit_bytes;
        }
        limit_bytes / FULL_MIB * clamp(self.0 / MIB, SCALED_MIB_MIN, FULL_MIB)
    }
}

impl Default for MemorySize {
    fn default() -> Self {
        Self::UNLIMITED
    }
}

const fn clamp(value: usize, min: usize, max: usize) -> usize {
    if value < min {
        min
    } else if value > max {
        max
    } else {
        value
    }
}
