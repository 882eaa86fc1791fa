//! Access to every partition and group from every node, for tasks, SQL and the HTTP API.
//!
//! ```text
//! Topics, Producer, Groups, Tiering --> Router --this node leads--> Call::run
//!                                              --another one does--> peer --> Router::serve --> Call::run
//! ```
//!
//! Each operation is a [`Call`], so the same code runs for a local and for a remote caller. A local
//! call is not encoded.

mod appends;
mod backup;
mod call;
mod disks;
mod error;
mod fencing;
mod figures;
mod groups;
mod links;
mod moves;
mod offsets;
mod producer;
mod reads;
mod report;
mod restore;
mod router;
mod segments;
mod serving;
mod tiering;
mod topics;
mod waits;
mod wire;

pub use call::{Call, Lane};
pub use error::Failure;
pub use figures::{Figures, FollowerLag};
pub use links::cluster_address;
pub use router::{Deps, Router};
pub use segments::StoredSegment;
pub use serving::CALLS;
pub use topics::new_topic_id;
