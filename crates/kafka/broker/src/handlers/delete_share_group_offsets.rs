//! DeleteShareGroupOffsets (KIP-932): deletes a share group's offsets of some topics. The group
//! must have no members.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest;
use kafka_protocol::messages::delete_share_group_offsets_response::{
    DeleteShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponseTopic,
};
use millstream_group::DeletedTopic;
use millstream_metadata::access::{Operation, Resource};
use millstream_types::TopicId;

impl Broker {
    /// Responds after the deletion is stored.
    pub(crate) async fn delete_share_group_offsets(
        &self,
        call: &Call<'_>,
        request: DeleteShareGroupOffsetsRequest,
    ) -> DeleteShareGroupOffsetsResponse {
        let mut topics = Vec::new();
        let mut denied = Vec::new();
        for topic in request.topics {
            match call.access.topic(Operation::Read, &topic.topic_name) {
                Ok(()) => topics.push(topic.topic_name.to_string()),
                Err(failure) => denied.push(
                    DeleteShareGroupOffsetsResponseTopic::default()
                        .with_topic_name(topic.topic_name)
                        .with_error_code(failure.code.code())
                        .with_error_message(failure.text()),
                ),
            }
        }
        let deleted = self
            .coordinator
            .delete_share_offsets(&request.group_id, Some(topics))
            .await;
        self.shares
            .close_groups(vec![request.group_id.to_string()])
            .await;
        match deleted {
            Ok(topics) => {
                call.access.audit(Resource::group(&request.group_id));
                DeleteShareGroupOffsetsResponse::default().with_responses(
                    topics
                        .into_iter()
                        .map(topic_response)
                        .chain(denied)
                        .collect(),
                )
            }
            Err(error) => {
                let failure = Failure::from(error);
                DeleteShareGroupOffsetsResponse::default()
                    .with_error_code(failure.code.code())
                    .with_error_message(failure.text())
            }
        }
    }
}

fn topic_response(topic: DeletedTopic) -> DeleteShareGroupOffsetsResponseTopic {
    let id = if topic.result.is_ok() {
        topic.id.unwrap_or(TopicId::ZERO)
    } else {
        TopicId::ZERO
    };
    let answer = DeleteShareGroupOffsetsResponseTopic::default()
        .with_topic_name(TopicName(topic.name.into()))
        .with_topic_id(id.0);
    match topic.result {
        Ok(()) => answer,
        Err(error) => {
            let failure = Failure::from(error);
            answer
                .with_error_code(failure.code.code())
                .with_error_message(failure.text())
        }
    }
}
