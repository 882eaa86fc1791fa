//! AlterReplicaLogDirs: moves replicas between the data directories of this broker.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, TopicName,
};
use millstream_protocol::ResponseError;
use std::collections::BTreeMap;
use std::path::Path;

/// Maximum length of a directory name in bytes.
const NAME_LEN_MAX: usize = 255;
/// Length that Kafka adds to the topic and partition in a directory name while it moves a replica:
/// `-`, `.`, a random id and `-future`.
const FUTURE_SUFFIX_LEN: usize = 1 + 1 + 32 + 7;

impl Broker {
    /// Starts the moves and responds without waiting for their end.
    pub(crate) fn alter_replica_log_dirs(
        &self,
        call: &Call<'_>,
        request: AlterReplicaLogDirsRequest,
    ) -> AlterReplicaLogDirsResponse {
        // If a request moves a replica to several directories, the last one wins.
        let mut codes: BTreeMap<TopicName, BTreeMap<i32, i16>> = BTreeMap::new();
        for dir in request.dirs {
            let path = Path::new(dir.path.as_str());
            for topic in dir.topics {
                for index in topic.partitions {
                    let code = self
                        .move_replica(call, &topic.name, index, path)
                        .map_or_else(|failure| failure.code.code(), |()| 0);
                    codes
                        .entry(topic.name.clone())
                        .or_default()
                        .insert(index, code);
                }
            }
        }
        let results = codes.into_iter().map(|(name, partitions)| {
            let partitions = partitions.into_iter().map(|(index, code)| {
                AlterReplicaLogDirPartitionResult::default()
                    .with_partition_index(index)
                    .with_error_code(code)
            });
            AlterReplicaLogDirTopicResult::default()
                .with_topic_name(name)
                .with_partitions(partitions.collect())
        });
        AlterReplicaLogDirsResponse::default().with_results(results.collect())
    }

    fn move_replica(
        &self,
        call: &Call<'_>,
        topic: &str,
        index: i32,
        path: &Path,
    ) -> Result<(), Failure> {
        if topic.len() + index.to_string().len() + FUTURE_SUFFIX_LEN > NAME_LEN_MAX {
            let message = format!(
                "the name of {topic:?} is too long for the name of the folder that a move creates"
            );
            return Err(Failure::new(ResponseError::InvalidTopicException, message));
        }
        // This also excludes relative paths.
        let Some(folder) = self
            .partitions
            .folders()
            .into_iter()
            .find(|folder| folder.path == path)
        else {
            return Err(Failure::new(
                ResponseError::LogDirNotFound,
                "the folder does not belong to this broker",
            ));
        };
        if let Some(cause) = folder.failure {
            return Err(Failure::new(ResponseError::KafkaStorageError, cause));
        }
        let replica = self.partition(topic, index)?;
        if let Some(cause) = replica.log().failure() {
            return Err(Failure::new(ResponseError::KafkaStorageError, cause));
        }
        self.partitions.move_replica(&replica, path);
        call.access.audit(format_args!(
            "topic:{topic} partition {index} to {}",
            path.display()
        ));
        Ok(())
    }
}
