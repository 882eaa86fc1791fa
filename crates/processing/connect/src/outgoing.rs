//! The node's HTTP sender and stored connections, as sinks use them.

use millstream_secret::{Environment, Secrets};
use millstream_sender::{Connection, Sender};
use millstream_task::OperatorError;
use millstream_types::ErrorKind;
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;

/// Looks up a stored connection by its name.
pub type Connections = Arc<dyn Fn(&str) -> Option<Connection> + Send + Sync>;

/// Outgoing HTTP of a sink. A type that uses it must set
/// [`About::needs_admin`](crate::About::needs_admin), because only administrators may use stored
/// connections.
#[derive(Clone)]
pub struct Outgoing {
    /// Sender of all rules and sinks of the node.
    pub sender: Arc<Sender>,
    pub(crate) connections: Connections,
    pub(crate) environment: Environment,
}

impl Outgoing {
    /// Returns a connection with its variables resolved, and the secrets to mask in messages.
    ///
    /// # Errors
    /// `NotFound` for a missing connection or variable.
    pub fn connection(&self, name: &str) -> Result<(Connection, Secrets), OperatorError> {
        let stored = (self.connections)(name).ok_or_else(|| {
            let message = format!("connection {name:?} does not exist: create it and resume");
            OperatorError::new(ErrorKind::NotFound, message)
        })?;
        // All texts below this name count as secrets.
        let named = json!({"credentials": stored});
        let (resolved, secrets) = millstream_secret::resolve(&named, &[], &self.environment)
            .map_err(|error| OperatorError::new(error.kind, error.message))?;
        let connection = Connection::deserialize(&resolved["credentials"]).map_err(|error| {
            OperatorError::new(ErrorKind::Internal, secrets.mask_in(&error.to_string()))
        })?;
        Ok((connection, secrets))
    }
}
