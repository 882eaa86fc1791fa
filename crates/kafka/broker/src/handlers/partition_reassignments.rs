//! AlterPartitionReassignments and ListPartitionReassignments: moves of replicas (KIP-455).

use crate::codes::Failure;
use crate::service::{Broker, Call};
use crate::topics;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    BrokerId as WireBroker, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    TopicName,
};
use kafka_protocol::protocol::StrBytes;
use millstream_metadata::reassignment::Reassign;
use millstream_metadata::{Image, Partition, Topic};
use millstream_protocol::ResponseError;
use millstream_types::{BrokerId, PartitionIndex, TopicPartition};

/// Limit of the partitions in one request to the controller.
const TARGETS_MAX: usize = 1_000;

impl Broker {
    pub(crate) async fn alter_partition_reassignments(
        &self,
        call: &Call<'_>,
        request: AlterPartitionReassignmentsRequest,
    ) -> AlterPartitionReassignmentsResponse {
        // Kafka ignores the other fields of an empty request.
        if request.topics.is_empty() {
            return AlterPartitionReassignmentsResponse::default().with_error_message(None);
        }
        self.catch_up_for_moves().await;
        let may_change_factor = request.allow_replication_factor_change;
        let mut responses = Vec::new();
        for topic in request.topics {
            let outcomes = self.reassign(&topic, may_change_factor).await;
            if outcomes.iter().any(Result::is_ok) {
                call.access
                    .audit(format_args!("topic:{}", topic.name.as_str()));
            }
            let results = topic.partitions.iter().zip(outcomes).map(result).collect();
            responses.push(
                ReassignableTopicResponse::default()
                    .with_name(topic.name)
                    .with_partitions(results),
            );
        }
        AlterPartitionReassignmentsResponse::default()
            .with_responses(responses)
            .with_allow_replication_factor_change(may_change_factor)
    }

    pub(crate) async fn list_partition_reassignments(
        &self,
        request: &ListPartitionReassignmentsRequest,
    ) -> ListPartitionReassignmentsResponse {
        self.catch_up_for_moves().await;
        let image = self.image();
        let topics = match &request.topics {
            None => image
                .topics()
                .filter_map(|topic| ongoing(topic, topic.partitions()))
                .collect(),
            Some(named) => named
                .iter()
                .filter_map(|one| {
                    let topic = image.topic_named(&one.name)?;
                    let indexes = one.partition_indexes.iter().copied().map(PartitionIndex);
                    ongoing(
                        topic,
                        indexes.filter_map(|index| Some((index, topic.partition(index)?))),
                    )
                })
                .collect(),
        };
        ListPartitionReassignmentsResponse::default()
            .with_error_message(None)
            .with_topics(topics)
    }

    /// In Kafka the controller answers, so a client sees a move that it began through another node.
    async fn catch_up_for_moves(&self) {
        if self.image().has_several_brokers()
            && let Err(error) = self.quorum.catch_up().await
        {
            tracing::debug!(error, "the known moves of replicas may be outdated");
        }
    }

    /// Returns one result for each partition.
    async fn reassign(
        &self,
        topic: &ReassignableTopic,
        may_change_factor: bool,
    ) -> Vec<Result<(), Failure>> {
        let image = self.image();
        let mut outcomes = Vec::new();
        let mut valid = Vec::new();
        for (place, requested) in topic.partitions.iter().enumerate() {
            let found = target(&image, &topic.name, requested);
            outcomes.push(found.map(|target| valid.push((place, target))));
        }
        for chunk in valid.chunks(TARGETS_MAX) {
            let (places, targets): (Vec<usize>, Vec<_>) = chunk.iter().cloned().unzip();
            let results = match self
                .quorum
                .ask(Reassign {
                    targets,
                    may_change_factor,
                })
                .await
            {
                Ok(results) => results
                    .into_iter()
                    .map(|one| one.map_err(Failure::from))
                    .collect(),
                Err(error) => vec![Err(Failure::from(error)); places.len()],
            };
            for (place, outcome) in places.into_iter().zip(results) {
                outcomes[place] = outcome;
            }
        }
        outcomes
    }
}

fn target(
    image: &Image,
    name: &str,
    requested: &ReassignablePartition,
) -> Result<(TopicPartition, Option<Vec<BrokerId>>), Failure> {
    let index = PartitionIndex(requested.partition_index);
    let topic = topics::named(image, name)?;
    let partition = topic.partition(index).ok_or_else(|| {
        let message = format!("unable to find partition {name}:{index}");
        Failure::new(ResponseError::UnknownTopicOrPartition, message)
    })?;
    if requested.replicas.is_none() && partition.reassignment.is_none() {
        let message = format!("{name}-{index} has no reassignment in progress");
        return Err(Failure::new(
            ResponseError::NoReassignmentInProgress,
            message,
        ));
    }
    let replicas = requested.replicas.as_ref();
    let replicas = replicas.map(|all| all.iter().map(|id| BrokerId(id.0)).collect());
    Ok((TopicPartition::new(topic.id, index), replicas))
}

fn result(
    (requested, outcome): (&ReassignablePartition, Result<(), Failure>),
) -> ReassignablePartitionResponse {
    let response =
        ReassignablePartitionResponse::default().with_partition_index(requested.partition_index);
    match outcome {
        Ok(()) => response,
        Err(failure) => response
            .with_error_code(failure.code.code())
            .with_error_message(failure.text()),
    }
}

/// Describes the moves among `partitions`, if there are any.
fn ongoing<'a>(
    topic: &Topic,
    partitions: impl Iterator<Item = (PartitionIndex, &'a Partition)>,
) -> Option<OngoingTopicReassignment> {
    let wire = |broker: BrokerId| WireBroker(broker.0);
    let moving = partitions.filter_map(|(index, state)| {
        let adding = state.reassignment.as_ref()?.adding();
        Some(
            OngoingPartitionReassignment::default()
                .with_partition_index(index.0)
                .with_replicas(state.replicas.iter().copied().map(wire).collect())
                .with_adding_replicas(adding.map(wire).collect())
                .with_removing_replicas(state.removing().map(wire).collect()),
        )
    });
    let moving: Vec<_> = moving.collect();
    (!moving.is_empty()).then(|| {
        let name = TopicName(StrBytes::from_string(topic.name.to_string()));
        OngoingTopicReassignment::default()
            .with_name(name)
            .with_partitions(moving)
    })
}
