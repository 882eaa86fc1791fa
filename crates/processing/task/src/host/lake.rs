//! Operations on the Iceberg tables of the cluster. Any node can run them.

use super::Host;
use crate::lake::REQUESTS_MAX;
use crate::{
    Deployment, DeploymentKey, DeploymentSpec, DeploymentStatus, Error, LakeErasure, LakeRebuild,
    LakeSpec, LakeTable, OwnerRequest, State, TopicView,
};
use millstream_types::{BrokerId, ErrorKind, LAKE_ENABLE, TopicConfig};
use std::collections::BTreeMap;
use std::time::Duration;

/// Longest wait of an operation. It is below the usual timeouts of HTTP proxies.
const WAIT_MAX: Duration = Duration::from_secs(50);
/// Longest time for which a table delays the deletion of its topic.
const LAST_COMMIT_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Host {
    /// Returns the tables of all topics with `lake.enable`, by name.
    pub async fn lake_tables(&self) -> Vec<LakeTable> {
        let mut topics = self.inner.context.topics.topics();
        topics.retain(has_table);
        self.describe_tables(&topics).await
    }

    /// Returns the table of a topic.
    ///
    /// # Errors
    /// `NotFound` if the topic does not exist or has no table.
    pub async fn lake_table(&self, topic: &str) -> Result<LakeTable, Error> {
        let topic = self.topic_with_table(topic)?;
        Ok(self.describe_tables(&[topic]).await.remove(0))
    }

    /// Returns when the table has all records that the log has now.
    ///
    /// # Errors
    /// `NotFound`, the error of the table's writer, or `Timeout` if it needs longer.
    pub async fn commit_lake_table(&self, topic: &str) -> Result<LakeTable, Error> {
        let runtime = &self.inner.context.runtime;
        let id = runtime.random.next_u64();
        let committed = async {
            let mut failed_before = None;
            loop {
                let stored = self.writer_of(topic).await?;
                let status = self.request_commit(&stored, id).await;
                if let Some((lake, error)) = status.and_then(|one| Some((one.lake?, one.error))) {
                    if lake.served_requests.contains(&id) {
                        return self.lake_table(topic).await;
                    }
                    // An error from before the request may be over, and so may a short outage.
                    let failed = lake.failed_attempts;
                    let since = failed.saturating_sub(*failed_before.get_or_insert(failed));
                    let lasts = |kind: ErrorKind| since > if kind.is_retriable() { 3 } else { 0 };
                    if let Some(error) = error.filter(|error| lasts(error.kind)) {
                        let message = format!("table {topic:?}: {}", error.message);
                        return Err(Error::new(error.kind, message));
                    }
                }
                runtime.clock.sleep(POLL_INTERVAL).await;
            }
        };
        self.in_time(topic, committed).await
    }

    /// Tries to commit the last records of a topic before its deletion, so that a restore has them.
    /// A failing table must not prevent the deletion; the restore warns of the records that it lacks.
    pub async fn commit_before_deletion(&self, topic: &str) {
        let table = self.lake_table(topic).await;
        if table.is_ok_and(|table| table.error.is_none() && !table.content.is_upsert) {
            tokio::select! {
                biased;
                _ = self.commit_lake_table(topic) => {}
                () = self.inner.context.runtime.clock.sleep(LAST_COMMIT_MAX) => {}
            }
        }
    }

    /// Has the table of a topic written again, and returns when the new rows are
    /// published. Only with `accepts_loss` it deletes rows that the log can't give again.
    ///
    /// # Errors
    /// `NotFound`, the refusal of the writer, or `Timeout` if it needs longer.
    pub async fn rebuild_lake_table(&self, topic: &str, accepts_loss: bool) -> Result<(), Error> {
        let clock = &self.inner.context.runtime.clock;
        let answered = async {
            let before = loop {
                let stored = self.writer_of(topic).await?;
                let spec = LakeSpec {
                    topic_id: self.topic_with_table(topic)?.id,
                    rebuild: Some(LakeRebuild::Requested { accepts_loss }),
                    erasure: LakeSpec::of(&stored).and_then(|spec| spec.erasure),
                };
                match self.inner.store.put(spec.after(&stored)).await {
                    // The writer has completed an earlier request meanwhile.
                    Err(error) if error.kind == ErrorKind::Conflict => {}
                    outcome => break outcome.map(|()| stored.generation)?,
                }
                clock.sleep(POLL_INTERVAL).await;
            };
            loop {
                let stored = self.writer_of(topic).await?;
                let spec = LakeSpec::of(&stored).filter(|_| stored.generation > before);
                match spec.map(|spec| spec.rebuild) {
                    Some(None) => return Ok(()),
                    Some(Some(LakeRebuild::Refused(reason))) => {
                        return Err(Error::new(ErrorKind::Invalid, reason));
                    }
                    _ => clock.sleep(POLL_INTERVAL).await,
                }
            }
        };
        self.in_time(topic, answered).await
    }

    /// Returns when the writer has removed these rows, which `table` has committed, in one commit.
    ///
    /// # Errors
    /// `NotFound`, the refusal of the writer, or `Timeout` if it fails for long.
    pub async fn erase_lake_rows(
        &self,
        table: &TopicView,
        mut request: LakeErasure,
    ) -> Result<(), Error> {
        request.id = self.inner.context.runtime.random.next_u64();
        let topic = &table.name;
        loop {
            let outcome = self
                .in_time(topic, self.await_erasure(table, &request))
                .await;
            let is_slow = outcome
                .as_ref()
                .is_err_and(|error| error.kind == ErrorKind::Timeout);
            if !is_slow || self.lake_table(topic).await?.error.is_some() {
                return outcome;
            }
        }
    }

    /// The spec has room for one request. If the next one replaces its answer, it is repeated.
    async fn await_erasure(&self, table: &TopicView, request: &LakeErasure) -> Result<(), Error> {
        loop {
            let stored = self.writer_of(&table.name).await?;
            let spec = LakeSpec::of(&stored).filter(|spec| spec.topic_id == table.id);
            let mut spec =
                spec.ok_or_else(|| Error::new(ErrorKind::NotFound, "its topic was deleted"))?;
            match spec.erasure.take() {
                Some(last) if !last.rows.is_empty() => {}
                Some(last) if last.id == request.id => {
                    let refused = |reason| Err(Error::new(ErrorKind::Invalid, reason));
                    return last.refusal.map_or(Ok(()), refused);
                }
                _ => {
                    spec.erasure = Some(request.clone());
                    match self.inner.store.put(spec.after(&stored)).await {
                        Err(error) if error.kind == ErrorKind::Conflict => {}
                        outcome => outcome?,
                    }
                }
            }
            self.inner.context.runtime.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Passes a request to the writer on this node, unless it has it, and returns its status.
    pub(super) fn answer_commit(&self, key: &DeploymentKey, id: u64) -> Option<DeploymentStatus> {
        let board = self.inner.entries.lock().get(key)?.board();
        board.update(|head| {
            let lake = head.lake.get_or_insert_default();
            let is_known =
                lake.waiting_requests.contains(&id) || lake.served_requests.contains(&id);
            if !is_known {
                // A caller that still waits repeats a request that was dropped.
                let surplus = lake.waiting_requests.len().saturating_sub(REQUESTS_MAX);
                lake.waiting_requests.drain(..surplus);
                lake.waiting_requests.push(id);
                board.commit_requested.notify_one();
            }
        });
        self.deployment_status(key)
    }

    /// Returns the status of the stored generation, if its owner answers.
    async fn request_commit(&self, stored: &Deployment, id: u64) -> Option<DeploymentStatus> {
        let key = stored.key.clone();
        let node = self.inner.node_of(&key);
        let answer = self.ask(node, OwnerRequest::CommitTable { key, id }).await;
        let status = answer.ok()?.pop();
        status.filter(|status| status.generation >= stored.generation)
    }

    /// Waits for the deployment of a topic, which follows its option with a delay.
    async fn writer_of(&self, topic: &str) -> Result<Deployment, Error> {
        loop {
            if let Some(stored) = self.stored_writer(&self.topic_with_table(topic)?) {
                return Ok(stored);
            }
            self.inner.context.runtime.clock.sleep(POLL_INTERVAL).await;
        }
    }

    fn stored_writer(&self, topic: &TopicView) -> Option<Deployment> {
        let stored = self.deployment(&LakeSpec::key(&topic.name))?;
        (LakeSpec::of(&stored)?.topic_id == topic.id).then_some(stored)
    }

    async fn in_time<T>(
        &self,
        topic: &str,
        operation: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            done = operation => done,
            () = self.inner.context.runtime.clock.sleep(WAIT_MAX) => {
                let message = format!(
                    "the writer of table {topic:?} has not finished within {WAIT_MAX:?}, and goes on: `millstream lake status {topic}` shows its lag and errors"
                );
                Err(Error::new(ErrorKind::Timeout, message))
            }
        }
    }

    fn topic_with_table(&self, name: &str) -> Result<TopicView, Error> {
        let message = match self.inner.context.topics.topic(name) {
            Some(topic) if has_table(&topic) => return Ok(topic),
            Some(_) => format!(
                "topic {name:?} has no table: `millstream topic alter {name} --config {LAKE_ENABLE}=true` creates one, or continues an earlier one"
            ),
            None => format!("topic {name:?} does not exist: `millstream topic list` shows all"),
        };
        Err(Error::new(ErrorKind::NotFound, message))
    }

    async fn describe_tables(&self, topics: &[TopicView]) -> Vec<LakeTable> {
        let writers = topics.iter().filter_map(|topic| self.stored_writer(topic));
        let keys = writers.map(|stored| stored.key).collect();
        let statuses = self.counted_status_of(keys).await.into_iter();
        let mut statuses: BTreeMap<_, _> =
            statuses.map(|one| (one.key.name.clone(), one)).collect();
        let describe = |topic: &TopicView| table(&topic.name, statuses.remove(&topic.name));
        topics.iter().map(describe).collect()
    }
}

fn has_table(topic: &TopicView) -> bool {
    TopicConfig::parse(&topic.configs).is_ok_and(|config| config.lake_enable)
}

fn table(topic: &str, status: Option<DeploymentStatus>) -> LakeTable {
    let status = status.as_ref();
    let lake = status.and_then(|one| one.lake.clone()).unwrap_or_default();
    LakeTable {
        topic: topic.to_owned(),
        node: status.map_or(BrokerId::NONE, |one| one.node),
        state: status.map_or(State::Starting, |one| one.state),
        error: status.and_then(|one| Some(one.error.as_ref()?.message.clone())),
        lag: status.and_then(|one| Some(one.lag.as_ref()?.amount)),
        warnings: lake.warnings,
        notices: lake.notices,
        content: lake.content,
    }
}
