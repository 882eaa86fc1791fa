//! Worker processes. A failed allocation or a stack overflow aborts a Rust process, and planning
//! cannot be interrupted, so a node lets other processes of its binary parse and run SQL.
//!
//! ```text
//! node                                          worker
//! Session --> statement --- channel per call --> serve --> Session, Engine
//! ports   <-- services  <-- channel per call --- proxy <-- ports
//! ```
//!
//! An [`crate::Engine`] without [`Workers`] runs statements itself, as in a worker and in tests.

mod batch;
mod columns;
pub(crate) mod continuous;
mod files;
mod follow;
mod guest;
mod lease;
mod link;
mod message;
mod outcome;
mod pool;
mod prefetch;
mod process;
mod protocol;
mod proxy;
mod serve;
mod services;
mod spool;
pub(crate) mod statement;

pub(crate) use columns::{decode_columns, encode_columns};
pub(crate) use link::{Channel, Link};
pub(crate) use message::{Message, put, take};
pub(crate) use pool::{Demand, Worker, Workers};
pub(crate) use prefetch::Prefetch;
pub use process::WORKER_COMMAND;
pub(crate) use proxy::Proxy;
pub(crate) use serve::check_no_panic;
pub use serve::run_worker;
pub use spool::Spool;
