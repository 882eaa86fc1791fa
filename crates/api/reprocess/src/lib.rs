//! Reprocessing: makes a pipeline look as if the deployed code of one step had always run.
//!
//! The [`scope`] of that step has its *members*: the deployments that run again or skip the replay.
//! The [`plan`] shows the scope with its losses, once the [`history`] of the inputs has proved
//! sufficient. A [`run`] is stored in the metadata, and the controller advances it.

mod erasures;
mod history;
pub mod plan;
pub mod run;
mod scope;
#[cfg(test)]
mod tests;

pub use run::advance_reprocessing;

use millstream_access::Access;
use millstream_operations::{Groups, Records, ResendHistory};
use millstream_task::{Host, Topics};
use std::sync::Arc;

/// The services of a node that plans and runs use.
pub struct Node {
    pub access: Arc<Access>,
    pub host: Host,
    pub topics: Arc<dyn Topics>,
    pub groups: Arc<dyn Groups>,
    pub records: Records,
    /// Dead letters that were sent again.
    pub resends: Arc<ResendHistory>,
}
