//! DeleteTopics, by name or by id.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use crate::topics::{check_deletable, refuse};
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use kafka_protocol::messages::delete_topics_response::{
    DeletableTopicResult, DeleteTopicsResponse,
};
use kafka_protocol::protocol::StrBytes;
use millstream_metadata::Image;
use millstream_metadata::access::{Operation, Resource};
use millstream_metadata::topics::{Delete, TopicRef, find};
use millstream_protocol::ResponseError;
use millstream_types::TopicId;

/// First version in which requests above the quota are refused (KIP-599).
const STRICT_QUOTA_SINCE: i16 = 5;
/// First version with TOPIC_DELETION_DISABLED (KIP-322).
const DELETION_DISABLED_SINCE: i16 = 3;

impl Broker {
    pub(crate) async fn delete_topics(
        &self,
        call: &Call<'_>,
        request: DeleteTopicsRequest,
    ) -> DeleteTopicsResponse {
        let by_name = request
            .topic_names
            .into_iter()
            .map(|name| DeleteTopicState::default().with_name(Some(name)));
        let mut responses = Vec::new();
        for topic in request.topics.into_iter().chain(by_name) {
            let blank_result = DeletableTopicResult::default()
                .with_name(topic.name.clone())
                .with_topic_id(topic.topic_id);
            responses.push(match self.delete_one(call, topic).await {
                Ok((id, name)) => blank_result.with_name(Some(name)).with_topic_id(id.0),
                Err(failure)
                    if failure.code == ResponseError::TopicAuthorizationFailed
                        && blank_result.name.is_none() =>
                {
                    let name = self.visible_name(call, TopicId(blank_result.topic_id));
                    blank_result
                        .with_name(name)
                        .with_error_code(failure.code.code())
                        .with_error_message(failure.text())
                }
                Err(failure) => blank_result
                    .with_error_code(failure.code.code())
                    .with_error_message(failure.text()),
            });
        }
        DeleteTopicsResponse::default().with_responses(responses)
    }

    async fn delete_one(
        &self,
        call: &Call<'_>,
        topic: DeleteTopicState,
    ) -> Result<(TopicId, TopicName), Failure> {
        if !self.settings.deletes_topics {
            let supports_disabled = call.version >= DELETION_DISABLED_SINCE;
            let code = if supports_disabled {
                ResponseError::TopicDeletionDisabled
            } else {
                ResponseError::InvalidRequest
            };
            return Err(Failure::new(
                code,
                "delete.topic.enable is false here: no topic can be deleted",
            ));
        }
        let id = TopicId(topic.topic_id);
        let topic = match topic.name {
            Some(_) if id != TopicId::ZERO => {
                return Err(Failure::new(
                    ResponseError::InvalidRequest,
                    "name the topic or give its id, not both",
                ));
            }
            Some(name) => {
                self.check_deletion(call, &name)?;
                check_deletable(&self.image(), &name)?;
                TopicRef::Name(name.to_string())
            }
            None if id == TopicId::ZERO => {
                return Err(Failure::new(
                    ResponseError::InvalidRequest,
                    "name the topic or give its id",
                ));
            }
            None => {
                if !call.access.allows(Operation::Delete, Resource::CLUSTER) {
                    call.access.of_id(Operation::Delete, &self.image(), id)?;
                }
                self.image()
                    .topic(id)
                    .map_or(Ok(()), |topic| check_deletable(&self.image(), &topic.name))?;
                TopicRef::Id(id)
            }
        };
        if let (Some(owners), Ok(found)) = (&self.owners, find(&self.image(), &topic)) {
            refuse(owners.deletion_refusal(found))?;
        }
        let count = |image: &Image| Some(find(image, &topic).ok()?.partitions.len());
        call.mutations
            .charge(&self.image(), call.version >= STRICT_QUOTA_SINCE, count)?;
        let deleted = self.quorum.ask(Delete { topic }).await?;
        call.access.audit(Resource::topic(&deleted.name));
        Ok((deleted.id, TopicName(StrBytes::from_string(deleted.name))))
    }

    /// Checks the permission to delete by name. A client that may describe the topic learns whether
    /// the topic exists.
    fn check_deletion(&self, call: &Call<'_>, name: &str) -> Result<(), Failure> {
        if call.access.allows(Operation::Delete, Resource::CLUSTER) {
            return Ok(());
        }
        call.access
            .named(Operation::Describe, &self.image(), name)?;
        call.access.topic(Operation::Delete, name)
    }

    fn visible_name(&self, call: &Call<'_>, id: TopicId) -> Option<TopicName> {
        let name = self.image().topic(id)?.name.to_string();
        call.access
            .can_describe(Resource::topic(&name))
            .then(|| TopicName(name.into()))
    }
}
