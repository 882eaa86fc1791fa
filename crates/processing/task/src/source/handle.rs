//! The handle by which a source's reader declares and reads its topics, follows its committed
//! position, and reports its progress.

use crate::context::Context;
use crate::input::Input;
use crate::input::start;
use crate::source::task::SourceJob;
use crate::stateful::changelog;
use crate::status::Progress;
use crate::{Barrier, Copies, Error, OperatorError, SourceProgress, TopicCopy, TopicSource};
use millstream_record::Columns;
use millstream_types::{ErrorKind, Offset};
use serde_json::Value;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// Maximum number of output topics of one source.
const OUTPUTS_MAX: usize = 10_000;

/// Maximum number of log bytes per read.
const READ_BYTES_MAX: usize = 1 << 20;

/// Memory for the local copy of an output topic.
const COPY_MEMORY_BYTES: usize = 32 << 20;

/// Request to commit all batches that the reader has returned. The task answers after the commit.
pub(crate) type CommitRequest = oneshot::Sender<()>;

/// Access of one reader to the task runtime. It also works while the reader's poll waits.
#[derive(Clone)]
pub struct SourceHandle {
    pub(crate) job: Arc<SourceJob>,
    pub(crate) committed: watch::Receiver<Option<Value>>,
    pub(crate) commit_requests: mpsc::Sender<CommitRequest>,
    pub(crate) progress: Arc<Progress>,
}

/// Reads the committed records that an output topic had when this value was created.
pub struct OutputReader {
    context: Arc<Context>,
    unread: VecDeque<(Input, Range<Offset>)>,
}

impl SourceHandle {
    /// Returns the checks of the source.
    #[must_use]
    pub fn checks(&self) -> crate::Checks {
        self.job.context.checks.clone()
    }

    /// Adds an output topic, and returns its index for [`SourceOutput::topic`]. A missing topic is
    /// created with `configs`; an existing one is not changed.
    ///
    /// # Errors
    /// The topic cannot be created or written, or the source has too many.
    ///
    /// [`SourceOutput::topic`]: crate::SourceOutput::topic
    pub async fn declare(
        &self,
        topic: &str,
        configs: &[(&str, &str)],
    ) -> Result<usize, OperatorError> {
        let job = &self.job;
        let topics = job.context.topics.as_ref();
        if job.output_count() >= OUTPUTS_MAX && topics.topic(topic).is_none() {
            let message = format!(
                "topic {topic:?} is one more than the {OUTPUTS_MAX} that a source can write: divide them among several connectors"
            );
            return Err(OperatorError::new(ErrorKind::Invalid, message));
        }
        let configs = configs
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        topics.check_writable(topic)?;
        let rights = job.context.author_rights.get();
        if let Some(missing) = rights.and_then(|rights| rights.missing_output(&job.key, topic)) {
            let message = format!("its author {missing}: give that right, and resume it");
            return Err(OperatorError::new(ErrorKind::Unauthorized, message));
        }
        start::create_topic(topics, topic, job.plan.partitions, &configs).await?;
        Ok(job.add_output(topic))
    }

    /// Replaces an output topic by an empty one with another id, which has its options and `configs`.
    /// Its readers with state stop.
    ///
    /// # Errors
    /// Those of [`Self::declare`] and [`Self::commit`].
    pub async fn recreate(
        &self,
        topic: &str,
        configs: &[(&str, &str)],
    ) -> Result<(), OperatorError> {
        self.declare(topic, configs).await?;
        self.commit().await?;
        let topics = &self.job.context.topics;
        if let Some(mut view) = topics.topic(topic) {
            for (name, value) in configs {
                view.configs.insert((*name).to_owned(), (*value).to_owned());
            }
            topics.recreate(&view).await?;
        }
        Ok(())
    }

    /// Returns the names of the streams and materialized views that read a topic.
    #[must_use]
    pub fn sql_readers(&self, topic: &str) -> Vec<String> {
        let pipeline = self.job.footprints.pipeline();
        let all = pipeline.deployments();
        all.filter(|(key, it)| key.kind == crate::DeploymentKind::Stream && it.reads(topic))
            .map(|(key, _)| key.name.clone())
            .collect()
    }

    /// Makes a declared topic a table with this primary key, or with no `columns` a log of events.
    ///
    /// # Errors
    /// The topic's options cannot be changed now.
    pub async fn declare_key(&self, topic: &str, columns: &[String]) -> Result<(), OperatorError> {
        Ok(self.job.context.topics.declare_key(topic, columns).await?)
    }

    /// Returns whether a topic has a declared key.
    #[must_use]
    pub fn is_table(&self, topic: &str) -> bool {
        let topic = self.job.context.topics.topic(topic);
        topic.is_some_and(|it| it.is_table())
    }

    /// Returns the name of an output topic.
    ///
    /// # Errors
    /// The source has no output with this index.
    pub fn topic(&self, index: usize) -> Result<String, OperatorError> {
        Ok(self.job.output(index)?)
    }

    /// Returns the index of an output topic, if it is declared.
    #[must_use]
    pub fn index_of(&self, topic: &str) -> Option<usize> {
        let board = &self.job.board;
        board.update(|head| head.outputs.iter().position(|output| output == topic))
    }

    /// Returns the id of a topic if it exists. A topic that is deleted and created again has another.
    #[must_use]
    pub fn topic_id(&self, topic: &str) -> Option<String> {
        Some(self.job.context.topics.topic(topic)?.id.to_string())
    }

    /// Returns whether a topic that allows deletions is known to have lost its first records.
    pub async fn is_truncated(&self, topic: &str) -> bool {
        let context = &self.job.context;
        let Some(topic) = context.topics.topic(topic) else {
            return false;
        };
        let policy = topic.configs.get("cleanup.policy");
        policy.is_none_or(|policy| policy.contains("delete"))
            && matches!(context.topics.has_lost_start(&topic).await, Ok(true))
    }

    /// Returns the index of the first record that a topic would refuse, and the reason.
    pub async fn refusal(&self, topic: &str, records: &Columns) -> Option<(usize, String)> {
        let refusals = self.job.context.topics.refusals(topic, records).await;
        refusals.into_iter().next()
    }

    /// Follows the last position that is committed and survives a power failure. The external
    /// system may discard its data up to there.
    #[must_use]
    pub fn committed(&self) -> watch::Receiver<Option<Value>> {
        self.committed.clone()
    }

    /// Replaces the progress in the source's status.
    pub fn report(&self, mut progress: SourceProgress) {
        for text in progress.warnings.iter_mut().chain(&mut progress.origin) {
            *text = self.job.plan.secrets.mask_in(text);
        }
        self.job.board.update(|head| head.progress = Some(progress));
    }

    /// Replaces the lasting warnings of a source without tables, which keeps them in its position.
    pub fn show_warnings(&self, warnings: &[String]) {
        let secrets = &self.job.plan.secrets;
        let masked = Vec::from_iter(warnings.iter().map(|warning| secrets.mask_in(warning)));
        let now = self.job.context.runtime.clock.now();
        for warning in &masked {
            self.progress.notice_once(warning.clone(), now);
        }
        self.progress.update(|task| task.warnings = masked);
    }

    /// Shows an error in the source's status while the reader goes on. `None` removes it.
    pub fn show_error(&self, error: Option<&Error>) {
        let now = self.job.context.runtime.clock.now();
        let secrets = &self.job.plan.secrets;
        let masked = error.map(|error| Error::new(error.kind, secrets.mask_in(&error.message)));
        self.job.board.show_error(masked.as_ref(), now);
    }

    /// Adds a line to the source's log. Only administrators can read it, because it may quote rows.
    pub fn log(&self, line: &str) {
        let now = self.job.context.runtime.clock.now();
        let masked = self.job.plan.secrets.mask_in(line);
        self.job.board.log_line(&masked, now);
    }

    /// Returns the newest barrier if the reader has not passed it. The reader must then find the
    /// present end of its input, return everything before it, and call [`Self::pass`].
    #[must_use]
    pub fn barrier(&self) -> Option<Barrier> {
        let newest = self.job.board.barriers.newest()?;
        (!self.has_passed(newest)).then_some(newest)
    }

    /// Returns whether a user waits for a barrier that the reader has not passed.
    #[must_use]
    pub fn has_urgent_barrier(&self) -> bool {
        !self.has_passed(self.job.board.barriers.newest_urgent())
    }

    /// Returns whether a position may have the fields of the feature level of safe defaults.
    #[must_use]
    pub fn has_safe_defaults(&self) -> bool {
        self.job.context.store.feature_level() >= millstream_upgrade::LEVEL_OF_SAFE_DEFAULTS
    }

    /// Returns whether a position may have the fields of the feature level of tables.
    #[must_use]
    pub fn has_tables(&self) -> bool {
        self.job.context.store.feature_level() >= millstream_upgrade::LEVEL_OF_TABLES
    }

    /// Returns whether a position may have the fields of the feature level of whole values.
    #[must_use]
    pub fn has_whole_values(&self) -> bool {
        self.job.context.store.feature_level() >= millstream_upgrade::LEVEL_OF_WHOLE_VALUES
    }

    /// Returns whether a position may have the fields of the feature level of connectors.
    #[must_use]
    pub fn has_connectors(&self) -> bool {
        self.job.context.store.feature_level() >= millstream_upgrade::LEVEL_OF_CONNECTORS
    }

    /// Returns the names of all topics.
    #[must_use]
    pub fn topic_names(&self) -> Vec<String> {
        let all = self.job.context.topics.topics();
        all.into_iter().map(|topic| topic.name).collect()
    }

    /// Waits for `duration`, or until a user waits for a barrier. The reader must have returned all
    /// input that it knows, because this passes the other barriers.
    pub async fn sleep_until_barrier(&self, duration: Duration) {
        let barriers = &self.job.board.barriers;
        let mut sleep = self.job.context.runtime.clock.sleep(duration);
        loop {
            let requested = barriers.requested.notified();
            if let Some(barrier) = self.barrier()
                && (self.has_urgent_barrier() || self.pass(barrier).await.is_err())
            {
                return;
            }
            tokio::select! {
                biased;
                () = requested => {}
                () = &mut sleep => return,
            }
        }
    }

    fn has_passed(&self, barrier: Barrier) -> bool {
        let mut is_passed = false;
        self.progress
            .update(|task| is_passed = task.passed_barrier >= Some(barrier));
        is_passed
    }

    /// Commits the batches that the reader has returned, and reports that they include everything
    /// before the barrier. It returns only while the reader is polled.
    ///
    /// # Errors
    /// The reader was replaced.
    pub async fn pass(&self, barrier: Barrier) -> Result<(), OperatorError> {
        self.commit().await?;
        self.progress
            .update(|task| task.passed_barrier = task.passed_barrier.max(Some(barrier)));
        Ok(())
    }

    /// Starts to read an output topic, including all batches that the reader has returned. It
    /// returns only while the reader is polled, because the task commits these batches first.
    ///
    /// # Errors
    /// The log cannot be read, or the reader was replaced.
    pub async fn read(&self, topic: usize) -> Result<OutputReader, OperatorError> {
        self.read_named(&self.job.output(topic)?).await
    }

    /// Starts to read the changes that [`SourceBatch::state`] has stored, and returns the name of
    /// their compacted topic. The first call creates it. It is deleted with the source, but outlasts
    /// a reset, so a reader without a position must remove its entries.
    ///
    /// # Errors
    /// See [`Self::read`].
    ///
    /// [`SourceBatch::state`]: crate::SourceBatch::state
    pub async fn state(&self) -> Result<(String, OutputReader), OperatorError> {
        let name = changelog::topic_name(&self.job.key);
        let configs = changelog::CONFIGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
        start::create_topic(self.job.context.topics.as_ref(), &name, 1, &configs.into()).await?;
        let reader = self.read_named(&name).await?;
        Ok((name, reader))
    }

    /// Returns the last value of each key in an output topic. The caller keeps `copy` for the next
    /// call, and removes it after the last one.
    ///
    /// # Errors
    /// Those of [`Self::read`] and [`TopicCopy::open`].
    pub async fn last_values(
        &self,
        name: &str,
        copy: &mut Option<TopicCopy>,
        keys: Vec<Vec<u8>>,
    ) -> Result<crate::LastValues, OperatorError> {
        let OutputReader { context, unread } = self.read_named(name).await?;
        let ends = Vec::from_iter(unread.iter().map(|(_, offsets)| offsets.end));
        let open = match copy.take().filter(|it| it.partitions.len() == ends.len()) {
            Some(open) => open,
            None => {
                let topic = start::inputs(context.topics.as_ref(), &[name.to_owned()])?.remove(0);
                let source = TopicSource {
                    topic,
                    prefix: b"",
                    purpose: "snapshot".to_owned(),
                    memory_bytes: context.runtime.memory.size().scale(COPY_MEMORY_BYTES),
                };
                TopicCopy::open(&Copies::new(&context), &source).await?
            }
        };
        let copy = copy.insert(open);
        copy.catch_up(&ends, |_| {}).await?;
        let is_truncated = unread.iter().any(|(_, it)| it.start > Offset::ZERO);
        Ok(copy.values(keys, is_truncated).await?)
    }

    /// Returns the keys of an output topic whose last record is not a tombstone.
    ///
    /// # Errors
    /// See [`Self::read`].
    pub async fn live_keys(&self, topic: usize) -> Result<BTreeSet<Vec<u8>>, OperatorError> {
        let mut reader = self.read(topic).await?;
        let mut keys = BTreeSet::new();
        while let Some(records) = reader.next().await? {
            for (key, value) in records.keys.iter().zip(records.values.iter()) {
                match (key, value) {
                    (Some(key), Some(_)) => keys.insert(key.to_vec()),
                    (Some(key), None) => keys.remove(key),
                    (None, _) => continue,
                };
            }
        }
        Ok(keys)
    }

    /// Commits the batches that the reader has returned. It returns only while the reader is polled.
    ///
    /// # Errors
    /// The reader was replaced.
    pub async fn commit(&self) -> Result<(), OperatorError> {
        let (request, committed) = oneshot::channel();
        if self.commit_requests.send(request).await.is_err() || committed.await.is_err() {
            let message = "the task has stopped this reader";
            return Err(OperatorError::new(ErrorKind::Unavailable, message));
        }
        Ok(())
    }

    async fn read_named(&self, name: &str) -> Result<OutputReader, OperatorError> {
        self.commit().await?;
        let context = self.job.context.clone();
        let topic = context.topics.topic(name);
        let mut unread = VecDeque::new();
        for partition in topic.iter().flat_map(|topic| topic.topic_partitions()) {
            let offsets = context.topics.settled_offsets(partition).await?;
            let input = Input {
                topic: name.to_owned(),
                partition,
                bytes_max: READ_BYTES_MAX,
            };
            unread.push_back((input, offsets));
        }
        Ok(OutputReader { context, unread })
    }
}

impl OutputReader {
    /// Returns the next records, or `None` at the end. It reads one partition after the other, and
    /// may include records that were committed after its creation.
    ///
    /// # Errors
    /// The log cannot be read, or it is damaged.
    pub async fn next(&mut self) -> Result<Option<Columns>, OperatorError> {
        while let Some((input, offsets)) = self.unread.front_mut() {
            // Retention may have deleted records since the last read.
            let bounds = self.context.topics.bounds(input.partition).await?;
            offsets.start = offsets.start.max(bounds.log_start);
            if offsets.is_empty() {
                self.unread.pop_front();
                continue;
            }
            let batch = input.read(&self.context, offsets.start).await?;
            if let Some(damage) = batch.damage {
                return Err(Error::damaged(damage.offsets, damage.message).into());
            }
            if batch.next == offsets.start {
                // Compaction has removed the rest.
                offsets.start = offsets.end;
            } else {
                offsets.start = batch.next;
            }
            if !batch.records.is_empty() {
                return Ok(Some(batch.records));
            }
        }
        Ok(None)
    }
}
