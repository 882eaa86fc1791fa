//! Share groups (KIP-932) as pure decisions: delivery state, locks and delivery counts of a
//! partition's records, and the state to store.
//!
//! ```text
//!              acquired (delivery count + 1)              accepted
//!   Available ------------------------------> Acquired ---------------> Acknowledged
//!       ^                                        |  rejected, a gap
//!       |   released, lock expired, member gone  +--------------------> Archived
//!       +----------------------------------------+                         ^
//!                                                |  delivery count limit   |
//!                                                +-------------------------+
//! ```
//!
//! Every transition out of `Acquired` is stored before it takes effect. Until then no other member
//! gets the record, and after a failed write its member holds it again. `Acquired` itself is not
//! stored: after a crash the record is available again. With the default retry backoff, a record
//! waits before it is available again.
//!
//! The partitions of work queues have simpler rules ([`QueuePartition`]), and the same stored state.

mod acknowledgement;
mod acquire;
mod assignor;
mod batch;
mod delivery_ranges;
mod partition;
mod queue;
mod run;
mod settle;
mod shard;
mod stored;

pub use acknowledgement::{Acknowledgement, Kind};
pub use acquire::{AcquireRequest, Acquired, Read};
pub use assignor::{ShareGroupSpec, assign};
pub use batch::{Delivery, StateBatch, StoredLock};
pub use partition::{Limits, SharePartition};
pub use queue::{Message, QUEUE_GROUP_PREFIX, QueuePartition, QueueWrite, Refusal};
pub use settle::{Cause, DeadLetterRange, StateWrite};
pub use shard::{StateConfig, StateEffects, StateReply, StateShard};
pub use stored::{
    InvalidShareKey, ShareKey, ShareState, ShareStates, StateChange, StateUpdate, Summary, UNKNOWN,
    WriteState,
};
