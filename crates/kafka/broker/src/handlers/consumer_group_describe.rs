//! ConsumerGroupDescribe (KIP-848).

use crate::codes::Failure;
use crate::service::{Broker, Call};
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use kafka_protocol::messages::consumer_group_describe_response::{
    Assignment, ConsumerGroupDescribeResponse, DescribedGroup, Member, TopicPartitions,
};
use kafka_protocol::protocol::StrBytes;
use millstream_group::{ConsumerDescription, DescribedConsumer, Partitions};
use millstream_metadata::Image;
use millstream_metadata::access::{Operation, Resource};

/// First version with the member type, classic or consumer.
const MEMBER_TYPE_SINCE: i16 = 1;
const UNKNOWN_TYPE: i8 = -1;
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

impl Broker {
    pub(crate) fn consumer_group_describe(
        &self,
        call: &Call<'_>,
        request: ConsumerGroupDescribeRequest,
    ) -> ConsumerGroupDescribeResponse {
        let image = self.image();
        let groups = request.group_ids.into_iter().map(|id| {
            let mut group = match visible(call, &image, &id, || {
                Ok(self.coordinator.describe_consumer(&id)?)
            }) {
                Ok(description) => described(description, &image, call.version),
                Err(failure) => DescribedGroup::default()
                    .with_error_code(failure.code.code())
                    .with_error_message(failure.text()),
            };
            group.group_id = id;
            // A missing group has no authorized operations.
            if request.include_authorized_operations && group.error_code == 0 {
                group.authorized_operations =
                    call.access.operations(Resource::group(&group.group_id));
            }
            group
        });
        ConsumerGroupDescribeResponse::default().with_groups(groups.collect())
    }
}

/// Returns the description of a group if the client may describe the group and all its assigned
/// topics.
pub(super) fn visible(
    call: &Call<'_>,
    image: &Image,
    group: &str,
    describe: impl FnOnce() -> Result<ConsumerDescription, Failure>,
) -> Result<ConsumerDescription, Failure> {
    call.access.group(Operation::Describe, group)?;
    let description = describe()?;
    let topics = description
        .members
        .iter()
        .flat_map(|member| member.assignment.keys().chain(member.target.keys()));
    call.access.check_assigned_topics(image, topics)?;
    Ok(description)
}

fn described(description: ConsumerDescription, image: &Image, version: i16) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_state(description.state.to_string().into())
        .with_group_epoch(description.epoch)
        .with_assignment_epoch(description.target_epoch)
        .with_assignor_name(StrBytes::from_static_str(description.assignor))
        .with_members(
            description
                .members
                .into_iter()
                .map(|one| member(one, image, version))
                .collect(),
        )
}

fn member(member: DescribedConsumer, image: &Image, version: i16) -> Member {
    let metadata = member.metadata;
    let kind = match &metadata.classic {
        _ if version < MEMBER_TYPE_SINCE => UNKNOWN_TYPE,
        Some(_) => CLASSIC_MEMBER,
        None => CONSUMER_MEMBER,
    };
    Member::default()
        .with_member_id(member.member.into())
        .with_instance_id(metadata.instance.map(StrBytes::from_string))
        .with_rack_id(metadata.rack.map(StrBytes::from_string))
        .with_member_epoch(member.epoch)
        .with_client_id(metadata.client_id.into())
        .with_client_host(metadata.client_host.into())
        .with_subscribed_topic_names(
            metadata
                .topics
                .into_iter()
                .map(|name| TopicName(name.into()))
                .collect(),
        )
        .with_subscribed_topic_regex(Some(metadata.regex.unwrap_or_default().into()))
        .with_assignment(assignment(member.assignment, image))
        .with_target_assignment(assignment(member.target, image))
        .with_member_type(kind)
}

/// Deleted topics are left out, because they have no name.
fn assignment(partitions: Partitions, image: &Image) -> Assignment {
    let topics = partitions.into_iter().filter_map(|(id, partitions)| {
        let topic = image.topic(id)?;
        Some(
            TopicPartitions::default()
                .with_topic_id(id.0)
                .with_topic_name(TopicName(topic.name.to_string().into()))
                .with_partitions(partitions.into_iter().collect()),
        )
    });
    Assignment::default().with_topic_partitions(topics.collect())
}
