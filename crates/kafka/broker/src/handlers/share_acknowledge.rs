//! ShareAcknowledge (KIP-932): a member acknowledges acquired records. The response is sent after
//! the new state is stored.

use crate::codes::Failure;
use crate::endpoints;
use crate::service::{Broker, Call};
use crate::shares::{FINAL_EPOCH, Member, Partition, Refused};
use crate::topics;
use futures::future::join_all;
use kafka_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use millstream_group::share::{Acknowledgement, ShareKey};
use millstream_protocol::messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
};
use millstream_protocol::{ResponseError, StrBytes};
use millstream_types::TopicId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum length of a member id. Member ids are UUIDs in text form, or shorter.
const MEMBER_ID_MAX: usize = 36;

/// First offset, last offset and the acknowledgement types for the records between them.
type AcknowledgementBatch = (i64, i64, Vec<i8>);

/// Acknowledgements by partition. A partition may be listed without any.
#[derive(Debug, Default)]
pub(crate) struct PartitionAcknowledgements(BTreeMap<Partition, Vec<AcknowledgementBatch>>);

impl PartitionAcknowledgements {
    /// Returns the acknowledgements within a fetch request. A partition without acknowledgements is
    /// only fetched.
    pub(crate) fn of_fetch(request: &ShareFetchRequest) -> Self {
        let mut acks = Self::default();
        for topic in &request.topics {
            for partition in &topic.partitions {
                let batches = partition.acknowledgement_batches.iter();
                let batches = batches.map(|one| {
                    (
                        one.first_offset,
                        one.last_offset,
                        one.acknowledge_types.clone(),
                    )
                });
                acks.add(
                    (TopicId(topic.topic_id), partition.partition_index),
                    batches,
                );
            }
        }
        if acks.is_empty() {
            Self::default()
        } else {
            acks
        }
    }

    fn of_acknowledge(request: &ShareAcknowledgeRequest) -> Self {
        let mut acks = Self::default();
        for topic in &request.topics {
            for partition in &topic.partitions {
                let batches = partition.acknowledgement_batches.iter();
                let batches = batches.map(|one| {
                    (
                        one.first_offset,
                        one.last_offset,
                        one.acknowledge_types.clone(),
                    )
                });
                acks.add(
                    (TopicId(topic.topic_id), partition.partition_index),
                    batches,
                );
            }
        }
        acks
    }

    fn add(&mut self, partition: Partition, batches: impl Iterator<Item = AcknowledgementBatch>) {
        self.0.entry(partition).or_default().extend(batches);
    }

    /// Returns whether there are no acknowledgements at all.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.values().all(Vec::is_empty)
    }

    /// Returns whether the partition is listed.
    pub(crate) fn contains(&self, partition: Partition) -> bool {
        self.0.contains_key(&partition)
    }
}

impl Member {
    /// Returns the member that sent a request.
    ///
    /// # Errors
    /// The group or member id is missing or invalid.
    pub(crate) fn of(
        call: &Call<'_>,
        group: Option<&str>,
        member: Option<&str>,
    ) -> Result<Self, Failure> {
        let invalid = |what: &str| Failure::new(ResponseError::InvalidRequest, what.to_owned());
        let group = group.ok_or_else(|| invalid("a share group needs a name: set group.id"))?;
        call.access.share_group(group)?;
        let member = member.filter(|member| !member.is_empty() && member.len() <= MEMBER_ID_MAX);
        let member = member.ok_or_else(|| {
            invalid("the id of a share group's member must have 1 to 36 characters")
        })?;
        Ok(Self {
            group: Arc::from(group),
            id: Arc::from(member),
        })
    }

    /// Returns the key of the group's state for a partition.
    pub(crate) fn key_of(&self, (topic, partition): Partition) -> ShareKey {
        ShareKey {
            group: self.group.clone(),
            topic,
            partition,
        }
    }
}

/// Converts a session error, with Kafka's message.
pub(crate) fn session_refused(refused: Refused, member: &Member, epoch: i32) -> Failure {
    let Member { group, id } = member;
    let (code, message) = match refused {
        Refused::NotFound => (
            ResponseError::ShareSessionNotFound,
            format!("member {id:?} of share group {group:?} has no share session here: begin one with epoch 0"),
        ),
        Refused::Epoch => (
            ResponseError::InvalidShareSessionEpoch,
            format!("epoch {epoch} is not the next one of the share session of member {id:?} of share group {group:?}"),
        ),
        Refused::TooMany => (
            ResponseError::ShareSessionLimitReached,
            "the limit of share sessions is reached (group.share.max.share.sessions): try again later".to_owned(),
        ),
        Refused::AcknowledgesFirst => (
            ResponseError::InvalidRequest,
            "a new share session has no records yet: send no acknowledgements with epoch 0".to_owned(),
        ),
    };
    Failure::new(code, message)
}

impl Broker {
    pub(crate) async fn share_acknowledge(
        &self,
        call: &Call<'_>,
        request: ShareAcknowledgeRequest,
    ) -> ShareAcknowledgeResponse {
        let refused = |failure: Failure| {
            ShareAcknowledgeResponse::default()
                .with_error_code(failure.code.code())
                .with_error_message(failure.text())
        };
        let member = match Member::of(
            call,
            request.group_id.as_ref().map(|group| &*group.0),
            request.member_id.as_deref(),
        ) {
            Ok(member) => member,
            Err(failure) => return refused(failure),
        };
        let epoch = request.share_session_epoch;
        if let Err(error) = self.share_sessions.lock().acknowledge(&member, epoch) {
            return refused(session_refused(error, &member, epoch));
        }
        let options = self.shares.options(&member.group);
        let renews = request.is_renew_ack && options.renews;
        let acks = PartitionAcknowledgements::of_acknowledge(&request);
        let acknowledged = self.acknowledge_all(call, &member, acks, renews).await;
        if epoch == FINAL_EPOCH {
            self.end_share_session(&member).await;
        }
        let lock_ms = i32::try_from(options.limits.lock_ms).unwrap_or(i32::MAX);
        self.acknowledge_response(call, acknowledged)
            .with_acquisition_lock_timeout_ms(lock_ms)
    }

    /// Applies all acknowledgements, and returns after they are stored.
    pub(crate) async fn acknowledge_all(
        &self,
        call: &Call<'_>,
        member: &Member,
        acks: PartitionAcknowledgements,
        renews: bool,
    ) -> BTreeMap<Partition, Result<(), Failure>> {
        let parse = |(partition, batches): (Partition, Vec<AcknowledgementBatch>)| {
            let parsed = self.parse_acknowledgements(call, partition, &batches, renews);
            (partition, parsed)
        };
        let parsed: Vec<_> = acks.0.into_iter().map(parse).collect();
        let has_any = parsed
            .iter()
            .any(|(_, acks)| acks.as_ref().is_ok_and(|acks| !acks.is_empty()));
        // Partitions listed without acknowledgements are in the response only if some existing
        // partition has acknowledgements.
        let is_reported = |acks: &Result<Vec<Acknowledgement>, Failure>| {
            has_any || !acks.as_ref().is_ok_and(Vec::is_empty)
        };
        // All writes are started before the first is awaited, so that they are batched.
        let pending: Vec<_> = parsed
            .into_iter()
            .filter(|(_, acks)| is_reported(acks))
            .map(|(partition, acks)| {
                let pending = acks.and_then(|acks| match &*acks {
                    [] => Ok(None),
                    acks => self.acknowledge(member, partition, acks),
                });
                async move {
                    let outcome = match pending {
                        Ok(None) => Ok(()),
                        Ok(Some(outcome)) => {
                            outcome.await.unwrap_or_else(|_| Err(shutdown_failure()))
                        }
                        Err(failure) => Err(failure),
                    };
                    (partition, outcome)
                }
            })
            .collect();
        join_all(pending).await.into_iter().collect()
    }

    /// Parses the acknowledgements of an existing partition.
    fn parse_acknowledgements(
        &self,
        call: &Call<'_>,
        partition: Partition,
        batches: &[AcknowledgementBatch],
        renews: bool,
    ) -> Result<Vec<Acknowledgement>, Failure> {
        let image = self.image();
        topics::of_id(&image, partition.0)?;
        let acks = Acknowledgement::parse(batches, renews)?;
        self.share_log(call, &image, partition).map(|_| acks)
    }

    fn acknowledge(
        &self,
        member: &Member,
        partition: Partition,
        acks: &[Acknowledgement],
    ) -> Result<Option<tokio::sync::oneshot::Receiver<Result<(), Failure>>>, Failure> {
        let unknown = || {
            let (topic, index) = partition;
            let group = &member.group;
            let message =
                format!("partition {index} of topic {topic} is not shared by group {group:?} here");
            Failure::new(ResponseError::UnknownTopicOrPartition, message)
        };
        let opened = self
            .shares
            .get(&member.key_of(partition))
            .ok_or_else(unknown)?;
        self.shares.acknowledge(&opened, &member.id, acks)
    }

    /// Ends a member's session and releases its records. Returns after the release is stored.
    pub(crate) async fn end_share_session(&self, member: &Member) {
        if self.share_sessions.lock().end(member).is_some() {
            // Records whose release could not be stored are released when their locks expire.
            join_all(self.shares.release(member)).await;
        }
    }

    /// Ends the sessions of a closed connection.
    pub(crate) fn share_disconnected(&self, connection: u64) {
        let ended = self.share_sessions.lock().disconnected(connection);
        // Nothing waits for these writes.
        ended
            .iter()
            .for_each(|member| drop(self.shares.release(member)));
    }

    fn acknowledge_response(
        &self,
        call: &Call<'_>,
        acknowledged: BTreeMap<Partition, Result<(), Failure>>,
    ) -> ShareAcknowledgeResponse {
        let image = self.image();
        let mut topics = Vec::<ShareAcknowledgeTopicResponse>::new();
        let mut endpoints = BTreeMap::new();
        for ((topic, index), outcome) in acknowledged {
            let mut data = PartitionData::default().with_partition_index(index);
            if let Err(failure) = outcome {
                let found = endpoints::new_leader(&image, topic, index, &[failure.code.code()]);
                if let Some((broker, epoch)) = found {
                    data.current_leader = LeaderIdAndEpoch::default()
                        .with_leader_id(broker.0)
                        .with_leader_epoch(epoch.0);
                    if let Some(found) = endpoints::of(&image, call.listener, broker) {
                        endpoints.insert(broker, node(&found));
                    }
                }
                data.error_code = failure.code.code();
                data.error_message = failure.text();
            }
            if topics.last().is_none_or(|last| last.topic_id != topic.0) {
                topics.push(ShareAcknowledgeTopicResponse::default().with_topic_id(topic.0));
            }
            if let Some(last) = topics.last_mut() {
                last.partitions.push(data);
            }
        }
        let endpoints = endpoints.into_values().collect();
        ShareAcknowledgeResponse::default()
            .with_responses(topics)
            .with_node_endpoints(endpoints)
    }
}

fn node(found: &endpoints::Endpoint<'_>) -> NodeEndpoint {
    NodeEndpoint::default()
        .with_node_id(kafka_protocol::messages::BrokerId(found.broker.0))
        .with_host(StrBytes::from_string(found.host.to_owned()))
        .with_port(i32::from(found.port))
        .with_rack(
            found
                .rack
                .map(|rack| StrBytes::from_string(rack.to_owned())),
        )
}

/// Error for a write that the node's shutdown interrupted.
fn shutdown_failure() -> Failure {
    Failure::new(
        ResponseError::UnknownServerError,
        "the node is stopping: it is unknown whether the acknowledgement was stored",
    )
}
