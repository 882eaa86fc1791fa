//! The stored views, and an index of the current rows of each view that queries read.
//!
//! An index has the newest committed record of each key of the view's topic. The first query builds
//! it, and later ones apply only the records that were committed since. A large one is on disk.

mod cache;
mod rows;
mod snapshot;

pub(crate) use snapshot::Snapshot;

use crate::dataflow::ColumnTimes;
use crate::query::Context;
use crate::worker::Proxy;
use crate::{Engine, EngineConfig, Error, StreamSpec};
use cache::{Indexes, Request};
use millstream_record::{Columns, Limits, split};
use millstream_runtime::{Clock, Slots};
use millstream_task::{Deployment, DeploymentSpec, Fetched, Host, TopicView};
use millstream_types::{ErrorKind, Offset};
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::watch;

/// Maximum number of clients that follow changes.
const FOLLOWERS_MAX: usize = 64;

/// Describes why a topic can't be read now.
type Outage = Box<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// The materialized views of an engine.
pub(crate) struct MaterializedViews {
    pub(crate) deployments: OnceLock<watch::Receiver<Vec<Deployment>>>,
    /// Source of the status of the views.
    pub(crate) host: OnceLock<Host>,
    pub(crate) outage: OnceLock<Outage>,
    /// Set in a worker, whose node has the views and their indexes.
    pub(crate) node: OnceLock<Arc<Proxy>>,
    /// Set in a worker, which runs the queries of the views that are not complete.
    pub(crate) engine: OnceLock<Weak<Engine>>,
    pub(super) followers: Slots,
    pub(crate) indexes: Arc<Indexes>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl MaterializedViews {
    pub(crate) fn new(config: &EngineConfig) -> Self {
        let followers = Slots::new(FOLLOWERS_MAX, "clients that follow changes");
        Self {
            deployments: OnceLock::new(),
            host: OnceLock::new(),
            outage: OnceLock::new(),
            node: OnceLock::new(),
            engine: OnceLock::new(),
            followers,
            indexes: Arc::new(Indexes::new(
                config.topics.clone(),
                config.runtime.clone(),
                config.limits.clone(),
            )),
            clock: config.runtime.clock.clone(),
        }
    }

    /// Returns the spec of the view with this name.
    pub(crate) fn spec(&self, name: &str) -> Option<StreamSpec> {
        if let Some(node) = self.node.get() {
            return node.view_spec(name);
        }
        let deployments = self.deployments.get()?.borrow();
        deployments
            .iter()
            .filter(|one| one.key.name == name)
            .find_map(StreamSpec::of)
            .filter(|spec| spec.view.is_some())
    }

    /// Returns the event times of a topic, if it belongs to one stream or view that has any.
    pub(crate) fn column_times(&self, topic: &str) -> Option<ColumnTimes> {
        if let Some(node) = self.node.get() {
            return node.column_times(topic);
        }
        let deployments = self.deployments.get()?.borrow();
        let specs = deployments.iter().filter_map(StreamSpec::of);
        let mut writers = specs.filter(|spec| spec.output == topic);
        let writer = writers
            .next()
            .filter(|one| !one.shares_topic && writers.next().is_none())?;
        Some(writer.state?.times).filter(|times| !times.is_empty())
    }

    /// Returns at most `limit` of the current rows whose key starts with `prefix`.
    pub(crate) async fn read(
        &self,
        context: &Context,
        topic: &TopicView,
        prefix: &[u8],
        limit: usize,
    ) -> Result<Snapshot, Error> {
        if let Some(node) = self.node.get() {
            return node.view_rows(context, topic, prefix, limit).await;
        }
        let options = self
            .spec(&topic.name)
            .and_then(|spec| spec.state)
            .map(|state| state.options);
        let request = Request {
            topic: topic.clone(),
            prefix: prefix.to_vec(),
            limit,
            state_bytes: options.unwrap_or_default().state_bytes,
            counters: context.counters.clone(),
        };
        self.indexes.read(request).await
    }
}

/// Decodes a fetch that started at `from`, below the end of the partition. Returns the records and
/// the next offset.
pub(super) fn decode(fetched: Fetched, from: Offset) -> Result<(Columns, Offset), Error> {
    let corrupt = |error: millstream_record::Error| Error::Service {
        kind: error.kind(),
        message: error.to_string(),
    };
    let mut records = Columns::default();
    let mut next = from.max(fetched.bounds.log_start);
    for bytes in fetched.batches {
        for batch in split(bytes).map_err(corrupt)? {
            if !batch.is_control() {
                records
                    .append_batch(&batch, from, &Limits::default())
                    .map_err(corrupt)?;
            }
            next = next.max(batch.next_offset());
        }
    }
    if next == from {
        let message = format!("offset {from} is not readable at the moment; run the query again");
        return Err(Error::Service {
            kind: ErrorKind::Unavailable,
            message,
        });
    }
    Ok((records, next))
}
