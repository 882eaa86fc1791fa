//! DescribeLogDirs: disk usage of each data directory.

use crate::service::Broker;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::protocol::StrBytes;
use millstream_partition::{MovingReplica, PartitionHandle};
use millstream_protocol::ResponseError;
use millstream_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use std::collections::{BTreeMap, BTreeSet};

impl Broker {
    pub(crate) async fn describe_log_dirs(
        &self,
        request: DescribeLogDirsRequest,
    ) -> DescribeLogDirsResponse {
        let wanted = request.topics.map(|topics| {
            let pairs = topics.into_iter().flat_map(|topic| {
                let name = topic.topic.to_string();
                topic
                    .partitions
                    .into_iter()
                    .map(move |partition| (name.clone(), partition))
            });
            pairs.collect::<BTreeSet<(String, i32)>>()
        });
        let is_wanted = |handle: &PartitionHandle| match &wanted {
            None => true,
            Some(wanted) => wanted.contains(&(handle.topic().to_owned(), handle.id().partition.0)),
        };
        let moving: Vec<MovingReplica> = self
            .partitions
            .moving()
            .into_iter()
            .filter(|moving| is_wanted(&moving.replica))
            .collect();
        let wanted: Vec<PartitionHandle> = self
            .partitions
            .all()
            .into_iter()
            .filter(is_wanted)
            .collect();
        let mut results = Vec::new();
        for folder in self.partitions.folders() {
            let result = DescribeLogDirsResult::default()
                .with_log_dir(text(folder.path.display().to_string()));
            let space = match folder.failure {
                None => self.runtime.disk.space(&folder.path).await.ok(),
                Some(_) => None,
            };
            // An offline directory is listed with its error only, as in Kafka.
            results.push(match space {
                Some((free, total)) => {
                    let here = wanted
                        .iter()
                        .filter(|handle| handle.data_folder() == folder.path);
                    let coming = moving.iter().filter(|moving| moving.folder == folder.path);
                    let all = here
                        .map(describe)
                        .chain(coming.map(describe_future_replica));
                    result
                        .with_topics(topics(all))
                        .with_usable_bytes(signed(free))
                        .with_total_bytes(signed(total))
                }
                None => result.with_error_code(ResponseError::KafkaStorageError.code()),
            });
        }
        // No directory is ever cordoned.
        DescribeLogDirsResponse::default().with_results(results)
    }
}

fn topics<'a>(
    all: impl Iterator<Item = (&'a str, DescribeLogDirsPartition)>,
) -> Vec<DescribeLogDirsTopic> {
    let mut topics: BTreeMap<&str, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for (topic, partition) in all {
        topics.entry(topic).or_default().push(partition);
    }
    let entries = topics.into_iter().map(|(name, mut partitions)| {
        partitions.sort_by_key(|partition| partition.partition_index);
        DescribeLogDirsTopic::default()
            .with_name(TopicName(text(name.to_owned())))
            .with_partitions(partitions)
    });
    entries.collect()
}

fn text(text: String) -> StrBytes {
    StrBytes::from_string(text)
}

fn describe(handle: &PartitionHandle) -> (&str, DescribeLogDirsPartition) {
    let bounds = handle.bounds();
    let partition = DescribeLogDirsPartition::default()
        .with_partition_index(handle.id().partition.0)
        .with_partition_size(signed(handle.size()))
        .with_offset_lag((bounds.high_watermark - bounds.log_end).max(0));
    (handle.topic(), partition)
}

/// Describes a replica in the directory to which it is moving.
fn describe_future_replica(moving: &MovingReplica) -> (&str, DescribeLogDirsPartition) {
    let partition = DescribeLogDirsPartition::default()
        .with_partition_index(moving.replica.id().partition.0)
        .with_partition_size(signed(moving.size))
        .with_offset_lag(moving.lag)
        .with_is_future_key(true);
    (moving.replica.topic(), partition)
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
