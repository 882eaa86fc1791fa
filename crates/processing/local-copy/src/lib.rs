//! Local copies of compacted partitions on disk, for state that is larger than memory.
//!
//! A [`LocalCopy`] has the committed records of a partition, sorted by key, with their position in
//! the log. The log stays the truth, so a copy needs no journal and may be deleted at any time. All
//! calls block.
#![warn(missing_docs)]

mod copy;
mod cursor;
mod error;
mod files;
mod folder;
mod keys;
mod load;
mod tree;

pub use copy::{Limits, LocalCopy, Position};
pub use cursor::{Cursor, Snapshot};
pub use error::Error;
pub use folder::{exists, remove};
pub use keys::prefix_end;

/// Key or value. A clone shares its bytes, and a value from the files keeps its block in memory.
pub type Bytes = lsm_tree::Slice;
