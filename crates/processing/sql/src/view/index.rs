//! The materialized views that an engine knows, and the services that their readers need.

use crate::dataflow::ColumnTimes;
use crate::index::Indexes;
use crate::worker::Proxy;
use crate::{Engine, EngineConfig, StreamSpec};
use millstream_runtime::{Clock, Slots};
use millstream_task::{Deployment, DeploymentSpec, Host};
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
            indexes: Arc::new(Indexes::new(config)),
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
}
