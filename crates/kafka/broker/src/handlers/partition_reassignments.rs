//! AlterPartitionReassignments and ListPartitionReassignments: changes of the replica set of a
//! partition.
//!
//! A single node validates a reassignment like a cluster, but never has to move a replica.

use crate::codes::Failure;
use crate::service::Broker;
use crate::topics;
use kafka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    BrokerId as WireBroker, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use millstream_metadata::{Image, Partition};
use millstream_protocol::ResponseError;
use millstream_types::{BrokerId, PartitionIndex};

impl Broker {
    pub(crate) fn alter_partition_reassignments(
        &self,
        request: AlterPartitionReassignmentsRequest,
    ) -> AlterPartitionReassignmentsResponse {
        // Kafka ignores the other fields of an empty request.
        if request.topics.is_empty() {
            return AlterPartitionReassignmentsResponse::default().with_error_message(None);
        }
        let image = self.image();
        let responses = request.topics.into_iter().map(|topic| {
            let results = topic.partitions.into_iter().map(|requested| {
                let response = ReassignablePartitionResponse::default()
                    .with_partition_index(requested.partition_index);
                match reassign(&image, &topic.name, &requested) {
                    Ok(()) => response,
                    Err(failure) => response
                        .with_error_code(failure.code.code())
                        .with_error_message(failure.text()),
                }
            });
            let results = results.collect();
            ReassignableTopicResponse::default()
                .with_name(topic.name)
                .with_partitions(results)
        });
        let response =
            AlterPartitionReassignmentsResponse::default().with_responses(responses.collect());
        response.with_allow_replication_factor_change(request.allow_replication_factor_change)
    }

    /// The list is always empty, because no reassignment is ever in progress.
    pub(crate) fn list_partition_reassignments(
        &self,
        _request: &ListPartitionReassignmentsRequest,
    ) -> ListPartitionReassignmentsResponse {
        ListPartitionReassignmentsResponse::default().with_error_message(None)
    }
}

fn reassign(image: &Image, topic: &str, requested: &ReassignablePartition) -> Result<(), Failure> {
    let index = requested.partition_index;
    let partition = topics::named(image, topic)?
        .partition(PartitionIndex(index))
        .ok_or_else(|| {
            let message = format!("unable to find partition {topic}:{index}");
            Failure::new(ResponseError::UnknownTopicOrPartition, message)
        })?;
    match &requested.replicas {
        None => {
            let message = format!("{topic}-{index} has no reassignment in progress");
            Err(Failure::new(
                ResponseError::NoReassignmentInProgress,
                message,
            ))
        }
        Some(replicas) => check(image, partition, replicas),
    }
}

fn check(image: &Image, partition: &Partition, replicas: &[WireBroker]) -> Result<(), Failure> {
    let refuse = |message: String| {
        Err(Failure::new(
            ResponseError::InvalidReplicaAssignment,
            message,
        ))
    };
    let wanted: Vec<BrokerId> = replicas.iter().map(|id| BrokerId(id.0)).collect();
    if wanted.is_empty() {
        return refuse("the manual partition assignment includes an empty replica list".to_owned());
    }
    if let Some(unknown) = wanted.iter().find(|id| image.broker(**id).is_none()) {
        return refuse(format!(
            "the manual partition assignment includes broker {unknown}, but no such broker is registered"
        ));
    }
    if let Some(duplicated) = wanted
        .iter()
        .enumerate()
        .find(|(index, id)| wanted[..*index].contains(id))
    {
        return refuse(format!(
            "the manual partition assignment includes the broker {} more than once",
            duplicated.1
        ));
    }
    if wanted != partition.replicas {
        return refuse(
            "replicas can't be moved: this version keeps a partition where it was made".to_owned(),
        );
    }
    Ok(())
}
