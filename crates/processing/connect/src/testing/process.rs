//! A node for tests that block, which can be killed.

use super::{TestNode, key, wait_for};
use crate::{ConnectorTypes, Finding};
use millstream_task::{DeploymentStatus, Host, State};
use millstream_types::Offset;
use serde_json::Value;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// A [`TestNode`] whose host has a tokio runtime of its own. All calls block.
pub struct Process {
    /// The parts that outlast a kill.
    pub node: TestNode,
    running: Option<(Host, Runtime)>,
}

impl Process {
    /// Starts a node that retries and commits at short intervals.
    #[must_use]
    pub fn start(types: ConnectorTypes) -> Self {
        let mut node = TestNode::new(types);
        node.config.retry_min = Duration::from_millis(10);
        node.config.retry_max = Duration::from_millis(100);
        node.config.commit_interval = Duration::from_millis(10);
        node.config.position_interval = Duration::from_millis(10);
        let mut process = Self {
            node,
            running: None,
        };
        process.restart();
        process
    }

    /// Drops every task at its current await point, without a commit or a `close`.
    pub fn kill(&mut self) {
        self.running = None;
    }

    /// Kills the node if it runs, and starts it.
    pub fn restart(&mut self) {
        self.kill();
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().unwrap();
        let host = runtime.block_on(async { self.node.start() });
        self.running = Some((host, runtime));
    }

    /// Returns the host of a node that runs.
    #[must_use]
    pub fn host(&self) -> &Host {
        &self.running.as_ref().unwrap().0
    }

    /// Runs a future to its end.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        match &self.running {
            Some((_, runtime)) => runtime.block_on(future),
            None => (Builder::new_current_thread().build().unwrap()).block_on(future),
        }
    }

    /// Creates or replaces the connector [`key`], and waits until its status is that of this spec.
    pub fn deploy(&self, spec: Value) {
        let deployed = self.block_on(self.host().deploy(key(), spec)).unwrap();
        let generation = || self.status().map(|status| status.generation);
        let has_started = wait_for(|| generation() == Some(deployed.generation));
        assert!(has_started, "{:#?}", self.status());
    }

    /// Runs `connector snapshot`.
    ///
    /// # Errors
    /// The message of a refusal.
    pub fn snapshot(&self, may_drop: bool) -> Result<(), String> {
        let refilled = self.block_on(self.host().refill(&key(), &[], may_drop));
        refilled.map_err(|error| error.message)?;
        self.until_restarted();
        Ok(())
    }

    /// Waits until the connector has stopped with this text in its error.
    #[track_caller]
    pub fn until_stopped(&self, part: &str) {
        let message = self.until_error(State::Failed);
        assert!(message.contains(part), "{part:?} is not in: {message}");
    }

    /// Runs `connector accept`.
    pub fn accept(&self) {
        self.block_on(self.host().accept_warnings(&key())).unwrap();
        self.until_restarted();
    }

    /// Waits until the status no longer shows the failures from before a command.
    fn until_restarted(&self) {
        let restarts = self.host().deployment(&key()).unwrap().restarts;
        assert!(wait_for(|| self
            .status()
            .is_some_and(|it| it.restarts == restarts)));
    }

    /// Appends one batch of keys and values to partition 0. An empty value is a tombstone.
    pub fn produce(&self, topic: &str, records: &[(&str, &str)]) {
        let records = Vec::from_iter(records.iter().map(|(key, value)| {
            let value = Some(value.as_bytes()).filter(|value| !value.is_empty());
            (Some(key.as_bytes()), value)
        }));
        self.block_on(self.node.produce_to(topic, 0, &records));
    }

    /// Waits until the connector has committed all records of partition 0.
    #[track_caller]
    pub fn until_committed(&self, topic: &str) {
        let topics = &self.node.topics;
        let end = Offset(topics.records(topic, 0).len() as i64);
        self.until("all records are committed", || {
            topics.committed_offset(&key().group(), topic, 0) == Some(end)
        });
    }

    /// Returns the findings of a spec, one on each line.
    #[must_use]
    pub fn probe(&self, spec: &Value) -> String {
        let findings = self.block_on(async { self.node.connectors().probe("c", spec).await });
        let line = |finding: Finding| format!("{:?}: {}", finding.severity, finding.message);
        Vec::from_iter(findings.unwrap().into_iter().map(line)).join("\n")
    }

    /// Returns the status of the connector.
    #[must_use]
    pub fn status(&self) -> Option<DeploymentStatus> {
        self.host().deployment_status(&key())
    }

    /// Returns the lasting warnings of the connector, one on each line.
    #[must_use]
    pub fn warnings(&self) -> String {
        let tasks = self.status().into_iter().flat_map(|status| status.tasks);
        Vec::from_iter(tasks.flat_map(|task| task.warnings)).join("\n")
    }

    /// Waits for a condition. Fails the test if the connector fails meanwhile.
    #[track_caller]
    pub fn until(&self, description: &str, mut condition: impl FnMut() -> bool) {
        let mut holds = false;
        wait_for(|| {
            let has_failed = self.status().is_some_and(|now| now.state == State::Failed);
            holds = condition();
            holds || has_failed
        });
        assert!(holds, "expected: {description}; {:#?}", self.status());
    }

    /// Waits until the connector has an error in this state, and returns its message.
    #[track_caller]
    pub fn until_error(&self, state: State) -> String {
        let mut error = None;
        self.until(&format!("the state {}", state.as_str()), || {
            let status = self.status().filter(|status| status.state == state);
            error = status.and_then(|status| status.error);
            error.is_some()
        });
        error.unwrap().message
    }
}
