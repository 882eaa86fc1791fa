//! The composition root: reads the settings, starts the services and connects each to the ports of
//! the others. It makes no decisions.

mod adapters;
mod audit;
mod cluster;
mod error;
mod kinds;
mod node;
mod project_schema;
mod settings;
pub mod upgrade_check;

pub use adapters::controller::options_of_lost_topic;
pub use cluster::{init_cluster, new_token, read_token};
pub use error::Error;
pub use kinds::connectors::types as connector_types;
#[cfg(feature = "sql")]
pub use kinds::sql::run_as_sql_worker;
pub use millstream_connect::{Environment, run_as_guard};
#[cfg(feature = "sql")]
pub use millstream_sql::{Listed, SystemTable, list_signatures};
pub use node::{Bound, Node, Testing, check_bucket};
pub use project_schema::project_schema;
pub use settings::{
    KafkaListener, Secrets, Settings, SettingsError, Sources, all_definitions, toml_problem,
};
