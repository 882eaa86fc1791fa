//! CreatePartitions: adds partitions to existing topics.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use crate::topics::{check_not_reserved, growth_refusal, refuse};
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_partitions_response::{
    CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use millstream_metadata::Image;
use millstream_metadata::access::{Operation, Resource};
use millstream_metadata::partitions::{Grow, added};
use millstream_metadata::topics::TopicRef;
use millstream_protocol::ResponseError;
use millstream_types::BrokerId;
use std::collections::BTreeSet;

/// First version in which requests above the quota are refused (KIP-599).
const STRICT_QUOTA_SINCE: i16 = 3;

impl Broker {
    pub(crate) async fn create_partitions(
        &self,
        call: &Call<'_>,
        request: CreatePartitionsRequest,
    ) -> CreatePartitionsResponse {
        let mut seen = BTreeSet::new();
        let mut results = Vec::with_capacity(request.topics.len());
        for topic in request.topics {
            let name = topic.name.clone();
            let done = if seen.insert(name.clone()) {
                self.grow(call, topic, request.validate_only).await
            } else {
                Err(Failure::new(
                    ResponseError::InvalidRequest,
                    "duplicate topic name: each topic can appear once in a request",
                ))
            };
            let result = CreatePartitionsTopicResult::default().with_name(name);
            results.push(match done {
                Ok(()) => result,
                Err(failure) => result
                    .with_error_code(failure.code.code())
                    .with_error_message(failure.text()),
            });
        }
        CreatePartitionsResponse::default().with_results(results)
    }

    async fn grow(
        &self,
        call: &Call<'_>,
        topic: CreatePartitionsTopic,
        validate_only: bool,
    ) -> Result<(), Failure> {
        call.access.topic(Operation::Alter, &topic.name)?;
        check_not_reserved(&topic.name)?;
        refuse(growth_refusal(&self.image(), &topic.name))?;
        let assignments = topic.assignments.map(|assignments| {
            let brokers = assignments.iter().map(|one| {
                one.broker_ids
                    .iter()
                    .map(|broker| BrokerId(broker.0))
                    .collect()
            });
            brokers.collect::<Vec<Vec<BrokerId>>>()
        });
        let request = Grow {
            topic: TopicRef::Name(topic.name.to_string()),
            count: topic.count,
            assignments,
            draw: self.runtime.random.next_u64(),
            validate_only,
        };
        // As in Kafka, the requested partitions are charged to the quota before it is known whether
        // they can be placed.
        let count = |image: &Image| usize::try_from(added(image, &request).ok()?).ok();
        call.mutations
            .charge(&self.image(), call.version >= STRICT_QUOTA_SINCE, count)?;
        self.quorum.ask(request).await?;
        if !validate_only {
            call.access.audit(Resource::topic(&topic.name));
        }
        Ok(())
    }
}
