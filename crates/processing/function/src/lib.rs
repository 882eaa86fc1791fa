//! Functions: deployments of Wasm components that transform records, run as tasks.
//!
//! [`Functions`] is their [`millstream_task::Kind`]. It validates a [`FunctionSpec`] at deploy,
//! compiles the component in the background and gives each task its own instance. A
//! [`ComponentStore`] (an internal topic) stores components by hash, and [`Logs`] holds the last
//! log lines of functions in memory. [`project`] creates, builds and tests functions on a
//! developer's machine without a node.

mod components;
mod error;
mod functions;
mod logs;
mod operator;
pub mod project;
mod spec;

pub use components::{COMPONENTS_TOPIC, ComponentStore, MemoryComponents, TopicComponents};
pub use error::Error;
pub use functions::{Functions, Ports};
pub use logs::{LogLine, Logs};
pub use spec::{FunctionSpec, LimitsSpec, OutputSchema, StateSpec, Time, Values};
