//! Lag of deployments in records. A task knows only offsets, and only as of its last read, which is
//! long ago if it is paused, failed or retrying.

use super::Host;
use crate::{DeploymentKey, DeploymentStatus, Lag, RecordCount, State, TaskStatus};
use millstream_types::{Offset, PartitionIndex, TopicPartition};
use std::time::Duration;

/// Time after which the remaining lags stay estimates, for example during a failover.
const COUNT_TIME_MAX: Duration = Duration::from_secs(3);

impl Host {
    /// Replaces the lags by ones that are counted now.
    pub(super) async fn count_lags(&self, all: &mut [DeploymentStatus]) {
        let counted = async {
            for status in all {
                self.count_lag(status).await;
            }
        };
        tokio::select! {
            biased;
            () = counted => {}
            () = self.inner.context.runtime.clock.sleep(COUNT_TIME_MAX) => {}
        }
    }

    async fn count_lag(&self, status: &mut DeploymentStatus) {
        if status.tasks.is_empty() && matches!(status.state, State::Paused | State::Failed) {
            let count = self.lag_of_group(&status.key).await;
            status.lag = count.map(|count| Lag::of_records(count.records));
            status.lag_estimated = count.is_some_and(|count| count.is_estimate);
            return;
        }
        for task in &mut status.tasks {
            if let Some(count) = self.lag_of_task(task).await {
                task.set_lag(count);
            }
        }
        status.add_up_lags();
    }

    /// Returns `None` for a source, and if the input can't be counted now.
    async fn lag_of_task(&self, task: &TaskStatus) -> Option<RecordCount> {
        let committed = task.committed?;
        let (topic, index) = task.task.rsplit_once('-')?;
        let topic = self.inner.context.topics.topic(topic)?;
        let partition = TopicPartition::new(topic.id, PartitionIndex(index.parse().ok()?));
        self.records_from(partition, committed).await
    }

    /// Counts from the committed offsets, for a deployment that has not run since the node started.
    async fn lag_of_group(&self, key: &DeploymentKey) -> Option<RecordCount> {
        let topics = &self.inner.context.topics;
        let all = topics.topics();
        let partitions: Vec<_> = all.iter().flat_map(|one| one.topic_partitions()).collect();
        let committed = topics.committed(&key.group(), &partitions).await.ok()?;
        let mut total = None;
        for (partition, offset) in partitions.into_iter().zip(committed) {
            if let Some(offset) = offset {
                *total.get_or_insert_default() += self.records_from(partition, offset).await?;
            }
        }
        total
    }

    async fn records_from(&self, partition: TopicPartition, from: Offset) -> Option<RecordCount> {
        let topics = &self.inner.context.topics;
        topics.count(partition, from..Offset(i64::MAX)).await.ok()
    }
}
