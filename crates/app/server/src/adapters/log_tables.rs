//! Rows of the system tables that describe the logs of partitions.

mod segments;

use super::topics::LogTopics;
use async_trait::async_trait;
use millstream_operations::Cluster;
use millstream_sql::system_rows::{PartitionRow, ReplicaRow, SegmentRow};
use millstream_statements::LogTables;
use millstream_task::Error;
use millstream_tier::Tier;
use millstream_types::{Offset, PartitionIndex, TopicPartition};
use std::sync::Arc;

pub struct NodeLogTables {
    pub cluster: Arc<dyn Cluster>,
    /// Source of the local segments.
    pub log: LogTopics,
    /// Source of the remote segments.
    pub tier: Tier,
}

#[async_trait]
impl LogTables for NodeLogTables {
    async fn partitions(&self) -> Result<Vec<PartitionRow>, Error> {
        let mut rows = Vec::new();
        for topic in self.cluster.topics().await {
            let image = self.log.quorum.image();
            let Some(known) = image.topic_named(&topic.name) else {
                continue;
            };
            for (detail, state) in self
                .cluster
                .topic(&topic.name)
                .await?
                .partition_details
                .into_iter()
                .zip(&known.partitions)
            {
                let partition = TopicPartition::new(known.id, PartitionIndex(detail.partition));
                let remote_bytes = self
                    .tier
                    .manifest(partition)
                    .map_or(0, |manifest| manifest.bytes());
                let ids = |brokers: &[millstream_types::BrokerId]| {
                    brokers.iter().map(|broker| broker.0).collect::<Vec<_>>()
                };
                rows.push(PartitionRow {
                    topic: topic.name.clone(),
                    partition: detail.partition,
                    leader: detail.leader,
                    leader_epoch: detail.leader_epoch,
                    replicas: ids(&state.replicas),
                    isr: ids(&state.isr),
                    elr: ids(&state.elr),
                    log_start: detail.log_start,
                    high_watermark: detail.high_watermark,
                    records: detail.records,
                    records_estimated: detail.records_estimated,
                    local_bytes: detail.bytes,
                    remote_bytes,
                });
            }
        }
        Ok(rows)
    }

    fn replicas(&self) -> Vec<ReplicaRow> {
        let image = self.log.quorum.image();
        let mut rows = Vec::new();
        for topic in image.topics() {
            for (index, partition) in topic.partitions() {
                let handle = self
                    .log
                    .partitions
                    .get(TopicPartition::new(topic.id, index));
                let followers = handle.map(|handle| handle.followers()).unwrap_or_default();
                rows.extend(partition.replicas.iter().map(|node| {
                    let follower = followers
                        .iter()
                        .find(|one| one.broker == *node && one.log_end != Offset::NONE);
                    ReplicaRow {
                        topic: topic.name.to_string(),
                        partition: index.0,
                        node: node.0,
                        is_leader: partition.leader == *node,
                        in_sync: partition.isr.contains(node),
                        alive: image.is_alive(*node),
                        lag_records: follower.map(|follower| follower.lag_records),
                        lag_bytes: follower.map(|follower| follower.lag_bytes),
                        lag_seconds: follower
                            .and_then(|follower| follower.lag)
                            .map(|lag| lag.as_secs_f64()),
                    }
                }));
            }
        }
        rows
    }

    async fn segments(&self) -> Result<Vec<SegmentRow>, Error> {
        let mut rows = Vec::new();
        for handle in self.log.partitions.all() {
            let local = handle.log().local_segments().await;
            let local = local.map_err(|error| Error::new(error.kind(), error.to_string()))?;
            let manifest = self.tier.manifest(handle.id());
            let cold = manifest
                .as_ref()
                .map_or(&[][..], |manifest| &manifest.segments);
            rows.extend(segments::merge(&local, cold).into_iter().map(|segment| {
                SegmentRow {
                    topic: handle.topic().to_owned(),
                    partition: handle.id().partition.0,
                    base_offset: segment.base.0,
                    next_offset: segment.next.0,
                    bytes: segment.bytes,
                    state: segment.state.text().to_owned(),
                    max_timestamp: segment.max_timestamp,
                    object: segment
                        .cold
                        .and_then(|cold| self.tier.log_object(handle.id(), cold)),
                }
            }));
        }
        Ok(rows)
    }
}
