//! Connector host, and the traits that connectors implement.
//!
//! A connector is a deployment that exchanges records with an external system: a [`Source`] writes
//! them to the log, a [`Sink`] reads them from the log. The task runtime provides lifecycle,
//! retries, error policy and status. This crate owns the connector types, the validation of their
//! settings, and the conversion of stored specs to tasks. It contains no connectors.
//!
//! A type describes itself through [`Connector`]. Permissions, `connector.folders` and the masking
//! of secrets follow from that description, so a new type needs only a line in the node's list of
//! [`ConnectorTypes`].
#![warn(missing_docs)]

pub mod changes;
mod connector;
pub mod content_encoding;
mod error;
mod file_kind;
mod history;
mod host;
pub mod http;
mod identity;
mod json_field;
mod outgoing;
mod problem;
mod programs;
mod refill;
mod schemas;
mod setup;
mod shared_state;
mod spec;
pub mod testing;
mod tls;
mod types;

pub use changes::{Row, RowField, RowTarget, Rows, row_writer, target_name};
pub use connector::{
    About, Connector, ConnectorType, Direction, LocalPath, Sink, SinkContext, Source, SourceContext,
};
pub use error::Error;
pub use file_kind::FileKind;
pub use history::{Branch, History};
pub use host::{AllowedFolders, ConnectorHost, VerifyContext};
pub use identity::TargetIdentity;
pub use json_field::field_text;
pub use outgoing::{Connections, Outgoing};
pub use problem::Problem;
pub use programs::{Exit, Launch, Output, Program, Programs, Transcript, run_as_guard};
pub use refill::{Refill, SinkTarget, SinkTopic};
pub use schemas::{Registration, SchemaRegistry, Subject};
pub use setup::{Finding, FindingCause, SetupContext, Severity, Table, TableColumn};
pub use shared_state::SharedState;
pub use spec::Spec;
pub use tls::Tls;
pub use types::ConnectorTypes;

pub use millstream_secret::{Environment, SECRET_PREFIX};
pub use millstream_task::{
    Barrier, Boundary, ErrorPolicy, Failure, Lag, Operator, OperatorError, Outcome, OutputReader,
    Phase, RejectedRecord, Report, Snapshot, SourceBatch, SourceFailure, SourceHandle,
    SourceOutput, SourceProgress, SourceReader, TableProgress,
};
