//! The materialized views that an engine knows, and the services that their readers need.

use crate::node::index::cache::Indexes;
use crate::worker::proxy::Proxy;
use crate::{Engine, EngineConfig, StreamSpec};
use millstream_dataflow::ColumnTimes;
use millstream_runtime::{Clock, Slots};
use millstream_task::{Deployment, DeploymentSpec, Host};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::watch;

/// Maximum number of clients that follow changes.
const FOLLOWERS_MAX: usize = 64;

/// Describes why a topic can't be read now.
type Outage = Box<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// Views by name, and a receiver that has seen the deployments from which they were parsed.
type Parsed = (
    watch::Receiver<Vec<Deployment>>,
    HashMap<String, Arc<StoredView>>,
);

pub(crate) struct StoredView {
    pub(crate) deployment: Deployment,
    pub(crate) spec: StreamSpec,
}

/// The materialized views of an engine.
pub(crate) struct MaterializedViews {
    pub(crate) deployments: OnceLock<watch::Receiver<Vec<Deployment>>>,
    parsed: Mutex<Option<Parsed>>,
    /// Source of the status of the views.
    pub(crate) host: OnceLock<Host>,
    pub(crate) outage: OnceLock<Outage>,
    /// Set in a worker, whose node has the views and their indexes.
    pub(crate) node: OnceLock<Arc<Proxy>>,
    /// Set in a worker, which runs the queries of the views that are not complete.
    pub(crate) engine: OnceLock<Weak<Engine>>,
    pub(crate) followers: Slots,
    pub(crate) indexes: Arc<Indexes>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl MaterializedViews {
    pub(crate) fn new(config: &EngineConfig) -> Self {
        let followers = Slots::new(FOLLOWERS_MAX, "clients that follow changes");
        Self {
            deployments: OnceLock::new(),
            parsed: Mutex::default(),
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
        self.stored(name).map(|view| view.spec.clone())
    }

    /// Returns the spec of the stream with this name, which is no view.
    pub(crate) fn stream_spec(&self, name: &str) -> Option<StreamSpec> {
        if let Some(node) = self.node.get() {
            return node.stream_spec(name);
        }
        let key = StreamSpec::key(name);
        let deployments = self.deployments.get()?.borrow();
        let deployment = deployments.iter().find(|one| one.key == key)?;
        StreamSpec::of(deployment).filter(|spec| spec.view.is_none())
    }

    /// Returns a view of this node's deployments. It parses the spec once after each change of them.
    pub(crate) fn stored(&self, name: &str) -> Option<Arc<StoredView>> {
        let mut guard = self.parsed.lock();
        let source = self.deployments.get()?;
        let (receiver, parsed) = guard.get_or_insert_with(|| (source.clone(), HashMap::new()));
        let deployments = receiver.borrow_and_update();
        if deployments.has_changed() {
            parsed.clear();
        }
        if let Some(view) = parsed.get(name) {
            return Some(view.clone());
        }
        let key = StreamSpec::key(name);
        let deployment = deployments.iter().find(|one| one.key == key)?.clone();
        let spec = StreamSpec::of(&deployment).filter(|spec| spec.view.is_some())?;
        let view = Arc::new(StoredView { deployment, spec });
        parsed.insert(name.to_owned(), view.clone());
        Some(view)
    }

    /// Returns whether a stream or view of this node's deployments takes the watermark of `writer`.
    pub(crate) fn is_followed(&self, writer: &StreamSpec) -> bool {
        self.deployments.get().is_some_and(|all| {
            let all = all.borrow();
            (all.iter().filter_map(StreamSpec::of)).any(|reader| reader.follows(writer))
        })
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
