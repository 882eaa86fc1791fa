//! Inputs of coordinator decisions: the time, and ids of waiting requests and writes.

use crate::TimestampMs;

/// Time of a decision. It has both clocks because the wall clock may jump.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Wall-clock time, for stored timestamps such as commit times and transaction starts.
    pub wall: TimestampMs,
    /// Monotonic time for timers: milliseconds since a fixed moment of the process.
    pub elapsed_ms: u64,
}

/// Id of a waiting request. The shell assigns it and gets it back with the reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Waiter(pub u64);

/// Id of a write. The shell returns it with the outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);
