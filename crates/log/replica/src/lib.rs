//! One partition's replica on one broker as pure state: role, leader epoch, log end, high
//! watermark, in-sync replicas.
//!
//! ```text
//!   log start         high watermark            log end
//!      |--- committed ------|---- not yet on all -----|
//!      readable by consumers   of the in-sync replicas
//! ```
//!
//! The crate has no I/O and no clock. The caller reports events and performs the returned changes.

mod assignment;
mod error;
mod followers;
mod state;

pub use assignment::{Assignment, Change};
pub use error::Error;
pub use followers::{Fetched, Follower};
pub use state::isr::{IsrRequest, Progress};
pub use state::{Acks, Committed, Replica};
