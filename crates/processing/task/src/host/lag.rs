//! Consumer lag of deployments, in records. The host computes it, because a task knows only
//! offsets, and only as of its last read. That read is long ago if the task is paused, failed or
//! retrying.

use super::Host;
use crate::repeats::STALE_NOTE;
use crate::status::hidden::Ends;
use crate::{DeploymentKey, DeploymentStatus, Lag, RecordCount, State, TaskStatus, Work};
use millstream_types::{ErrorKind, Offset, PartitionIndex, TopicPartition};
use std::collections::BTreeMap;
use std::time::Duration;

/// Time after which the remaining lags stay estimates, for example during a failover.
const COUNT_TIME_MAX: Duration = Duration::from_secs(3);

/// Counts by partition and offsets, which the rules of a bus have in common.
type Counted = BTreeMap<(String, Option<Offset>, Option<Offset>), Option<RecordCount>>;

impl Host {
    /// Replaces the lags by ones that are counted now.
    pub(super) async fn count_lags(&self, all: &mut [DeploymentStatus]) {
        let counted = async {
            let mut counted = Counted::new();
            let mut readable = Ends::new();
            for status in &mut *all {
                self.count_lag(status, &mut counted).await;
                self.add_hidden_outputs(status, &mut readable).await;
                self.count_deleted_late_rows(status).await;
            }
            for note in self.inner.positions.known_keys(STALE_NOTE).await {
                self.warn_of_stale_output(&note, all);
            }
        };
        tokio::select! {
            biased;
            () = counted => {}
            () = self.inner.context.runtime.clock.sleep(COUNT_TIME_MAX) => {}
        }
    }

    /// Counts the lag of deployments with shards of which some may not have reported their tasks.
    pub(super) async fn count_lags_of_stopped_shards(&self, all: &mut [DeploymentStatus]) {
        let counted = async {
            for status in all {
                if status.state != State::Running && self.inner.shard_counts(&status.key).known > 1
                {
                    self.count_group_lag(status).await;
                }
            }
        };
        tokio::select! {
            biased;
            () = counted => {}
            () = self.inner.context.runtime.clock.sleep(COUNT_TIME_MAX) => {}
        }
    }

    /// Compares the late rows that a query has counted with those in its second output. So the
    /// count needs no state of its own, and is right after a failover.
    async fn count_deleted_late_rows(&self, status: &mut DeploymentStatus) -> Option<()> {
        let topics = &self.inner.context.topics;
        let query = status.query.as_mut()?;
        let mut deleted = query.late_rows.filter(|rows| *rows > 0)?;
        let topic = topics.topic(status.outputs.get(1)?)?;
        if topics.has_lost_start(&topic).await.ok()? {
            for partition in topic.topic_partitions() {
                let kept = topics.count(partition, Offset::ZERO..Offset(i64::MAX));
                deleted = deleted.saturating_sub(kept.await.ok()?.records);
            }
            query.late_rows_deleted = Some(deleted);
        }
        Some(())
    }

    /// Warns if the output in this key of a [`STALE_NOTE`] has got a reader that needs repeats.
    fn warn_of_stale_output(&self, note: &str, all: &mut [DeploymentStatus]) -> Option<()> {
        let [_, kind, name, topic, ..] = Vec::from_iter(note.split([':', '/']))[..] else {
            return None;
        };
        let status = all
            .iter_mut()
            .find(|it| it.key.name == name && it.key.kind.as_str() == kind)?;
        let step = self
            .kind(status.key.kind)
            .ok()?
            .footprint(&self.deployment(&status.key)?);
        let needed = self
            .inner
            .footprints
            .passed_to(&step, self.inner.context.topics.as_ref());
        if needed.iter().any(|it| it == topic) {
            status.tasks.first_mut()?.warnings.push(format!(
                "topic {topic} did not get the rows that a snapshot repeated before it had a reader by key, so its old rows can lack the values of new columns; `millstream connector snapshot SOURCE` writes them, and `millstream {kind} accept-loss {name}` ends this warning without that"
            ));
        }
        Some(())
    }

    async fn count_group_lag(&self, status: &mut DeploymentStatus) {
        let count = self.lag_of_group(&status.key).await;
        status.lag = count.map(|count| Lag::of_records(count.records));
        status.lag_estimated = count.is_some_and(|count| count.is_estimate);
    }

    async fn count_lag(&self, status: &mut DeploymentStatus, counted: &mut Counted) {
        if status.tasks.is_empty() && matches!(status.state, State::Paused | State::Failed) {
            return self.count_group_lag(status).await;
        }
        for task in &mut status.tasks {
            let range = (task.partition().to_owned(), task.committed, task.limit);
            let count = match counted.get(&range) {
                Some(count) => *count,
                None => self.lag_of_task(task).await,
            };
            counted.insert(range, count);
            if let Some(mut count) = count {
                if task
                    .lag
                    .as_ref()
                    .is_none_or(|lag| lag.amount > count.records)
                    && let Some((partition, from)) = self.place_of(task)
                {
                    count += self
                        .lag_in_table(&status.key, partition, from)
                        .await
                        .unwrap_or_default();
                }
                task.set_lag(count);
            }
        }
        status.add_up_lags();
    }

    /// Adds the outputs of a rule that an open transaction hides. All outputs of a commit count
    /// while one of its partitions is blocked, so this is an estimate.
    async fn add_hidden_outputs(&self, status: &mut DeploymentStatus, readable: &mut Ends) {
        let entry = self.inner.entries.lock().get(&status.key).cloned();
        let Some(entry) = entry.filter(|_| !status.tasks.is_empty()) else {
            return;
        };
        for task in &mut status.tasks {
            let Some(progress) = entry.board().existing_task(&task.task) else {
                continue;
            };
            let mut partitions = progress.hidden.lock().partitions();
            partitions.retain(|partition| !readable.contains_key(partition));
            for partition in partitions {
                let end = match self.inner.context.topics.bounds(partition).await {
                    Ok(bounds) => bounds.high_watermark,
                    Err(error) if error.kind == ErrorKind::NotFound => Offset(i64::MAX),
                    Err(_) => Offset::ZERO,
                };
                readable.insert(partition, end);
            }
            let hidden = progress.hidden.lock().count(readable);
            if let Some(lag) = &mut task.lag {
                lag.amount += hidden;
                task.lag_estimated |= hidden > 0;
            }
        }
        status.add_up_lags();
    }

    /// Estimates the records that a backfill has yet to read from the table.
    async fn lag_in_table(
        &self,
        key: &DeploymentKey,
        partition: TopicPartition,
        from: Offset,
    ) -> Option<RecordCount> {
        let backfill = self.backfill(self.kind(key.kind).ok()?.starts(&self.deployment(key)?)?);
        let log_start = backfill.topics.bounds(partition).await.ok()?.log_start;
        backfill.history(partition, from, log_start)?;
        Some(RecordCount::of_offsets(from..log_start))
    }

    fn place_of(&self, task: &TaskStatus) -> Option<(TopicPartition, Offset)> {
        let committed = task.committed?;
        let (topic, index) = task.partition().rsplit_once('-')?;
        let topic = self.inner.context.topics.topic(topic)?;
        let partition = TopicPartition::new(topic.id, PartitionIndex(index.parse().ok()?));
        Some((partition, committed))
    }

    /// Returns `None` for a source, and if the input can't be counted now.
    async fn lag_of_task(&self, task: &TaskStatus) -> Option<RecordCount> {
        let (partition, committed) = self.place_of(task)?;
        let end = task.limit.unwrap_or(Offset(i64::MAX));
        self.inner
            .context
            .topics
            .count(partition, committed..end)
            .await
            .ok()
    }

    /// Counts from the committed offsets, for a deployment that has not run since the node started.
    async fn lag_of_group(&self, key: &DeploymentKey) -> Option<RecordCount> {
        let deployment = self.deployment(key)?;
        if key.kind.has_lanes()
            && let Ok(Work::FanOut(plan)) = self.kind(key.kind).ok()?.work(&deployment).await
        {
            return self.entry(&deployment).ok()?.lanes.lag(&plan).await.ok();
        }
        let topics = &self.inner.context.topics;
        let all = topics.topics();
        let partitions: Vec<_> = all.iter().flat_map(|one| one.topic_partitions()).collect();
        let committed = topics.committed(&key.group(), &partitions).await.ok()?;
        let mut total = None;
        for (partition, offset) in partitions.into_iter().zip(committed) {
            if let Some(offset) = offset {
                *total.get_or_insert_default() += self.records_from(partition, offset).await?;
                let older = self.lag_in_table(key, partition, offset).await;
                *total.get_or_insert_default() += older.unwrap_or_default();
            }
        }
        total
    }

    async fn records_from(&self, partition: TopicPartition, from: Offset) -> Option<RecordCount> {
        let topics = &self.inner.context.topics;
        topics.count(partition, from..Offset(i64::MAX)).await.ok()
    }
}
