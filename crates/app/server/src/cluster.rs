//! Connections to the other nodes of the cluster: the cluster listener, joining, and the ports that
//! other nodes serve.

mod balancing;
mod coordinator_nodes;
mod credentials;
mod forming;
mod forwarding;
mod joining;
mod lake_writers;
mod leadership;
mod links;
mod ownership;
mod ports;
mod processing_calls;
#[cfg(feature = "sql")]
mod query_nodes;
mod services;

pub use balancing::start_balancing;
pub use coordinator_nodes::CoordinatorNodes;
pub use credentials::{new_token, read_token};
pub use forming::init_cluster;
pub use forwarding::Forwarder;
pub use lake_writers::follow_lake_options;
pub use leadership::Leadership;
pub use links::Links;
pub use ownership::{NodeOwners, is_cluster};
pub use ports::cluster_ports;
pub use processing_calls::{ProcessingCalls, ProcessingService};
#[cfg(feature = "sql")]
pub use query_nodes::share_queries;
