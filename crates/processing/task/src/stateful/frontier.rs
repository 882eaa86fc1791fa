//! The delay that a step with event time passes on to all readers behind it.
//!
//! A window, a join or a timer writes its rows long after later ones have entered. Each such step
//! commits a *frontier* with its results. A reader gets the frontiers of all steps upstream with
//! each horizon, whatever is between them, and keeps its watermark behind them. Nothing is stored
//! in a spec, so a new or replaced step counts from its first commit.

use serde::{Deserialize, Serialize};

/// The event times that a step can still write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Frontier {
    /// No later result has an earlier time.
    pub oldest_ms: i64,
    /// Highest time that the step has read.
    pub newest_ms: i64,
}

impl Frontier {
    /// Returns the highest watermark of a reader whose own event time is `time_ms`.
    ///
    /// A time after all that the step has read comes from another column, another writer or the
    /// clock. The step's delay then counts from that time, so that an idle step stops no reader.
    #[must_use]
    pub fn limit(self, time_ms: i64) -> i64 {
        let ahead_ms = time_ms.saturating_sub(self.newest_ms).max(0);
        self.oldest_ms.saturating_add(ahead_ms)
    }
}
