//! Progress of followers, for metrics, the admin API and system tables.

use crate::service::Shared;
use crate::{PartitionHandle, Partitions};
use millstream_telemetry::Readings;
use millstream_telemetry::catalogue::{REPLICA_LAG_BYTES, REPLICA_LAG_RECORDS, REPLICA_LAG_TIME};
use millstream_types::{BrokerId, Offset, TopicPartition};
use std::sync::Arc;
use std::time::Duration;

/// Progress of one follower of a partition that this broker leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FollowerStatus {
    pub partition: TopicPartition,
    pub topic: Arc<str>,
    pub broker: BrokerId,
    pub is_in_sync: bool,
    /// Log end offset of the follower, or `NONE` before its first fetch from this leader.
    pub log_end: Offset,
    /// Records that the follower does not have yet.
    pub lag_records: i64,
    /// Approximate size of these records.
    pub lag_bytes: u64,
    /// Time since the follower had all records, or `None` if it never had them from this leader.
    pub lag: Option<Duration>,
}

impl Partitions {
    /// Progress of all followers of the partitions that this broker leads, by partition and broker.
    #[must_use]
    pub fn followers(&self) -> Vec<FollowerStatus> {
        self.0
            .open()
            .iter()
            .flat_map(PartitionHandle::followers)
            .collect()
    }
}

impl PartitionHandle {
    /// Progress of the partition's followers. Empty on a broker that does not lead it.
    #[must_use]
    pub fn followers(&self) -> Vec<FollowerStatus> {
        let partition = &self.0;
        let now = partition.runtime.clock.elapsed();
        let replica = partition.replica.lock();
        let leader_start = replica.log_start();
        let leader_end = replica.log_end();
        let status = replica.followers().map(|(broker, follower)| {
            let from = follower.log_end.max(leader_start);
            FollowerStatus {
                partition: partition.id,
                topic: partition.topic.clone(),
                broker,
                is_in_sync: replica.assignment().isr.contains(&broker),
                log_end: follower.log_end,
                lag_records: (leader_end - from).max(0),
                lag_bytes: partition.log.size_from(from),
                lag: follower.lag(leader_end, now),
            }
        });
        status.collect()
    }
}

/// Reports the lag of every follower.
pub(crate) fn read(shared: &Shared, readings: &mut Readings) {
    for status in shared.open().iter().flat_map(PartitionHandle::followers) {
        let index = status.partition.partition.to_string();
        let broker = status.broker.to_string();
        let labels = [&*status.topic, &index, &broker];
        readings.gauge(&REPLICA_LAG_RECORDS, &labels, status.lag_records);
        readings.gauge(
            &REPLICA_LAG_BYTES,
            &labels,
            i64::try_from(status.lag_bytes).unwrap_or(i64::MAX),
        );
        if let Some(lag) = status.lag {
            readings.gauge(
                &REPLICA_LAG_TIME,
                &labels,
                i64::try_from(lag.as_millis()).unwrap_or(i64::MAX),
            );
        }
    }
}
