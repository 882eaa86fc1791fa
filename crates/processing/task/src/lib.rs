//! Task runtime: the common basis of functions, streams, connectors and bus rules.
//!
//! A task reads a partition, applies an operator, writes the results and commits its progress. This
//! crate owns the ports to the log ([`Topics`]), to the stored deployments ([`DeploymentStore`])
//! and to the behavior of deployments ([`Kind`], [`Operator`]). It does not depend on Wasm, SQL or
//! any external system.
#![warn(missing_docs)]

mod backoff;
mod config;
mod context;
mod dead_letters;
mod deployment;
mod error;
mod error_log;
mod fan_out;
mod functions;
mod handle;
mod host;
mod input;
mod instruments;
mod latest;
mod lifecycle;
pub mod memory;
mod operator;
mod owners;
mod partitioner;
mod pattern;
mod pending_commit;
mod policy;
mod positions;
mod producer;
mod report;
mod runner;
pub mod secret;
mod shards;
mod source;
mod source_commit;
mod source_gauges;
mod source_handle;
mod source_progress;
mod source_task;
mod start;
mod stateful;
mod status;
mod task;
mod topics;
mod transaction;
mod writer;

pub use config::Config;
pub use deployment::{
    Author, Deployment, DeploymentKey, DeploymentKind, DeploymentState, DeploymentStore,
};
pub use error::Error;
pub use error_log::LoggedError;
pub use fan_out::{FanOutPlan, Filter, Lane, ORIGIN_HEADERS, Selector, Span, TARGET_HEADER};
pub use functions::{FunctionReference, FunctionRunner, FunctionUse, OpenFunction, Origin};
pub use host::{AuthorRights, Host, Ports};
pub use millstream_record::{Failure, Outcome, Output};
pub use operator::{ErrorPolicy, Guarantee, Kind, Operator, OperatorError, Plan, StartAt, Work};
pub use owners::{Owner, OwnerRequest, Owners};
pub use partitioner::partition_for_key as partition_of;
pub use pattern::{is_pattern, matches_pattern};
pub use positions::SOURCE_POSITIONS_TOPIC;
pub use producer::Producer;
pub use report::Report;
pub use shards::{SHARDS_MAX, ShardCounts};
pub use source::{
    Lag, RejectedRecord, SourceBatch, SourceFailure, SourceOutput, SourcePlan, SourceWorker,
};
pub use source_handle::{OutputReader, SourceHandle};
pub use source_progress::{Phase, SourceProgress, TableProgress};
pub use start::{ResetTo, after_next_record};
pub use stateful::{
    InputPartition, MissingRows, QueryStatus, Rejection, StateSink, StatefulInput, StatefulMode,
    StatefulOperator, StatefulOutput, StatefulPlan, committed_state,
};
pub use status::{Counts, DeploymentStatus, LastError, Notice, State, TaskStatus};
pub use topics::{
    Bounds, CommittedOffset, Compaction, Fetched, RecordCount, TopicView, Topics,
    check_not_internal,
};
