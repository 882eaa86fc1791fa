//! Materialized views, and streams with joins: a [`millstream_dataflow`] that runs as a stateful task.
//!
//! A view is a deployment of kind stream. It writes its changes to a compacted topic with its name.
//! Queries read an index of the committed records of that topic, so they never wait for the task
//! and also work while it is stopped.

mod audience;
pub(crate) mod bindings;
pub(crate) mod compile;
mod consistency;
mod encoding;
mod follow;
pub(crate) mod health;
mod input_rows;
mod late;
mod live;
pub(crate) mod operator;
pub(crate) mod options;
mod ownership;
mod rename;
mod replace;
mod spec;
mod starts;
pub(crate) mod stored;
mod substitute;
pub(crate) mod table;
pub(crate) mod verify;

pub use audience::Audience;
pub use consistency::Lineage;
pub use follow::Follower;
pub use live::{KeyValue, LiveRows, LiveSnapshot, LiveView};
pub use ownership::{ViewCreation, decide, refuse_if_read};
pub(crate) use spec::PinnedSchemas;
pub use spec::{OwnedSchema, StateSpec, ViewSpec};

/// A message of the worker that checks a view.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) enum Answer {
    /// The message has records. All copies of a row have the number 0 in their key.
    Rows,
    End {
        doubt: Option<String>,
    },
    Refused(String),
}
