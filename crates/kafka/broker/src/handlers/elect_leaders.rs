//! ElectLeaders: elects the preferred leader of partitions, or any remaining replica.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};
use millstream_metadata::Partition;
use millstream_metadata::leaders::{Elect, preferred};
use millstream_protocol::{ResponseError, StrBytes};
use millstream_quorum::Error as QuorumError;
use millstream_types::{BrokerId, PartitionIndex, TopicPartition};

/// Election types in the protocol: never renumber.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

impl Broker {
    pub(crate) async fn elect_leaders(
        &self,
        call: &Call<'_>,
        request: ElectLeadersRequest,
    ) -> ElectLeadersResponse {
        let kind = request.election_type;
        let is_known = kind == PREFERRED || kind == UNCLEAN;
        // An empty list elects nothing, even with an unknown election type.
        let names_partitions = request
            .topic_partitions
            .as_ref()
            .is_none_or(|topics| !topics.is_empty());
        let code = if is_known || !names_partitions {
            0
        } else {
            ResponseError::InvalidRequest.code()
        };
        let answer = ElectLeadersResponse::default().with_error_code(code);
        let Some(topics) = request.topic_partitions else {
            let results = if is_known {
                self.elect_all(call, kind).await
            } else {
                Vec::new()
            };
            return answer.with_replica_election_results(results);
        };
        let mut results = Vec::with_capacity(topics.len());
        for topic in topics {
            let mut tried = Vec::with_capacity(topic.partitions.len());
            for index in topic.partitions {
                tried.push(result(
                    index,
                    self.elect(call, &topic.topic, index, kind).await,
                ));
            }
            results.push(
                ReplicaElectionResult::default()
                    .with_topic(topic.topic)
                    .with_partition_result(tried),
            );
        }
        answer.with_replica_election_results(results)
    }

    /// Runs the election for all topics. Partitions that need no election are left out of the
    /// response.
    async fn elect_all(&self, call: &Call<'_>, kind: i8) -> Vec<ReplicaElectionResult> {
        let mut results = Vec::new();
        for topic in self.image().topics() {
            let mut tried = Vec::new();
            for (index, _) in topic.partitions() {
                match self.elect(call, &topic.name, index.0, kind).await {
                    Err(failure) if failure.code == ResponseError::ElectionNotNeeded => {}
                    done => tried.push(result(index.0, done)),
                }
            }
            let name = TopicName(StrBytes::from_string(topic.name.to_string()));
            results.push(
                ReplicaElectionResult::default()
                    .with_topic(name)
                    .with_partition_result(tried),
            );
        }
        results
    }

    async fn elect(
        &self,
        call: &Call<'_>,
        topic: &str,
        index: i32,
        kind: i8,
    ) -> Result<(), Failure> {
        if kind != PREFERRED && kind != UNCLEAN {
            let message = format!(
                "unknown election type {kind}; expected {PREFERRED} preferred or {UNCLEAN} unclean"
            );
            return Err(Failure::new(ResponseError::InvalidRequest, message));
        }
        let unknown = |what: String| Failure::new(ResponseError::UnknownTopicOrPartition, what);
        let image = self.image();
        let known = image
            .topic_named(topic)
            .ok_or_else(|| unknown(format!("topic {topic} does not exist")))?;
        let index = PartitionIndex(index);
        let partition = known
            .partition(index)
            .ok_or_else(|| unknown(format!("partition {topic}-{index} does not exist")))?;
        check_needed(partition, kind)?;
        let request = Elect {
            partition: TopicPartition::new(known.id, index),
            unclean: kind == UNCLEAN,
        };
        self.quorum
            .ask(request)
            .await
            .map_err(|error| match error {
                QuorumError::Refused(_) => not_available(kind),
                other => other.into(),
            })?;
        call.access
            .audit(format_args!("topic:{topic} partition {index}"));
        Ok(())
    }
}

fn check_needed(partition: &Partition, kind: i8) -> Result<(), Failure> {
    let refuse = |message| Err(Failure::new(ResponseError::ElectionNotNeeded, message));
    match partition.leader {
        BrokerId::NONE => Ok(()),
        leader if kind == PREFERRED && leader == preferred(partition) => {
            refuse("the preferred replica leads the partition")
        }
        _ if kind == UNCLEAN => refuse("the partition has a leader"),
        _ => Ok(()),
    }
}

fn not_available(kind: i8) -> Failure {
    match kind {
        PREFERRED => Failure::new(
            ResponseError::PreferredLeaderNotAvailable,
            "the preferred replica is not in sync or not running; start its broker",
        ),
        _ => Failure::new(
            ResponseError::EligibleLeadersNotAvailable,
            "no broker with a replica of the partition is running; start one",
        ),
    }
}

fn result(index: i32, done: Result<(), Failure>) -> PartitionResult {
    let result = PartitionResult::default().with_partition_id(index);
    match done {
        Ok(()) => result.with_error_message(None),
        Err(failure) => result
            .with_error_code(failure.code.code())
            .with_error_message(failure.text()),
    }
}
