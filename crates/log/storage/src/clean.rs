//! Compaction keeps the latest record of each key, and tombstones for a while. Pure functions
//! decide which records stay; the shell reads segments, writes the compacted ones beside them, and
//! the log swaps them in ([`crate::Log::clean`]).
//!
//! ```text
//!   clean part, keys once         dirty part             never compacted: above the last stable offset, active segment
//! |---------------------------|----------------------|-------------------------
//! log start             first dirty                until
//!   1. map the keys of the dirty part to their last offsets, as many as fit in memory
//!   2. rewrite each segment from the log start, without records that have a later offset for their key;
//!      a segment that would stay the same is only read
//! ```

mod dirty;
mod groups;
mod keys;
mod round;
mod shell;
mod transactions;

pub use dirty::Dirty;
pub(crate) use dirty::{LogSummary, SegmentSummary, assess};
pub(crate) use groups::{Sizes, group};
pub(crate) use keys::KeyMap;
pub use round::LastRecord;
pub(crate) use round::Round;
pub use shell::{Cleaned, CleaningBudget};
pub(crate) use shell::{Cleaner, Step, Stopped};
pub(crate) use transactions::Transactions;
