//! Rows of the system tables that describe the logs of partitions.

use async_trait::async_trait;
use millstream_router::Router;
use millstream_sql::system_rows::{PartitionRow, ReplicaRow, SegmentRow};
use millstream_statements::LogTables;
use millstream_task::Error;
use millstream_types::{BrokerId, TopicPartition};

pub struct RouterLogTables(pub Router);

#[async_trait]
impl LogTables for RouterLogTables {
    async fn partitions(&self) -> Result<Vec<PartitionRow>, Error> {
        let mut topics: Vec<_> = self.0.quorum.image().topics().cloned().collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        let figures = self.0.figures(&topics).await;
        let ids = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect();
        let mut rows = Vec::new();
        for (topic, figures) in topics.iter().zip(figures) {
            for ((index, state), answer) in topic.partitions().zip(figures) {
                let figures = answer.as_ref().ok();
                rows.push(PartitionRow {
                    topic: topic.name.to_string(),
                    partition: index.0,
                    leader: state.leader.0,
                    leader_epoch: state.leader_epoch.0,
                    replicas: ids(&state.replicas),
                    isr: ids(&state.isr),
                    elr: ids(&state.elr),
                    log_start: figures.map(|one| one.log_start.0),
                    high_watermark: figures.map(|one| one.high_watermark.0),
                    records: figures.and_then(|one| i64::try_from(one.records).ok()),
                    records_estimated: figures.is_some_and(|one| one.records_estimated),
                    local_bytes: figures.map(|one| one.local_bytes),
                    remote_bytes: figures.map_or(0, |one| one.remote_bytes),
                });
            }
        }
        Ok(rows)
    }

    async fn replicas(&self) -> Vec<ReplicaRow> {
        let lags = self.0.follower_lags().await;
        let image = self.0.quorum.image();
        let mut rows = Vec::new();
        for topic in image.topics() {
            for (index, partition) in topic.partitions() {
                let followers = lags.get(&TopicPartition::new(topic.id, index));
                rows.extend(partition.replicas.iter().map(|node| {
                    let follower =
                        followers.and_then(|all| all.iter().find(|one| one.node == *node));
                    ReplicaRow {
                        topic: topic.name.to_string(),
                        partition: index.0,
                        node: node.0,
                        is_leader: partition.leader == *node,
                        in_sync: partition.isr.contains(node),
                        alive: image.is_alive(*node),
                        lag_records: follower.map(|follower| follower.records),
                        lag_bytes: follower.map(|follower| follower.bytes),
                        lag_seconds: follower
                            .and_then(|follower| follower.time)
                            .map(|lag| lag.as_secs_f64()),
                    }
                }));
            }
        }
        rows
    }

    async fn segments(&self) -> Result<Vec<SegmentRow>, Error> {
        let segments = self.0.segments().await?.into_iter();
        let rows = segments.map(|segment| SegmentRow {
            topic: segment.topic,
            partition: segment.partition,
            base_offset: segment.offsets.start.0,
            next_offset: segment.offsets.end.0,
            bytes: segment.bytes,
            state: segment.state,
            max_timestamp: segment.max_timestamp,
            object: segment.object,
        });
        Ok(rows.collect())
    }
}
