//! Connections and API destinations, which the HTTP targets of many rules share.

use crate::WorkQueue;
use millstream_sender::Connection;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Port to the stored connections, destinations and queues. It is called for each attempt of a
/// delivery.
pub trait Connections: Send + Sync + 'static {
    /// Returns a connection with its secrets.
    fn connection(&self, name: &str) -> Option<Connection>;

    /// Returns an API destination.
    fn destination(&self, name: &str) -> Option<Destination>;

    /// Returns a work queue.
    fn queue(&self, name: &str) -> Option<WorkQueue>;
}

/// An HTTP endpoint with a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Destination {
    /// URL, in whose path each `*` stands for a path value of the target.
    pub url: String,
    /// HTTP method in upper case.
    pub method: String,
    /// Name of the connection.
    #[serde(default)]
    pub connection: Option<String>,
    /// Maximum number of requests per second, for all rules together.
    #[serde(default)]
    pub rate_per_second: Option<u32>,
}
