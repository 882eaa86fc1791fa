//! The kinds of deployments, each connected to the services that it needs.

#[cfg(feature = "sql")]
pub mod alerts;
pub mod buses;
pub mod connectors;
#[cfg(feature = "functions")]
pub mod functions;
#[cfg(feature = "sql")]
pub mod lake;
#[cfg(not(feature = "functions"))]
pub mod no_functions;
#[cfg(feature = "sql")]
pub mod sql;
