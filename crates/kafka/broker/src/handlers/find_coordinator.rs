//! FindCoordinator: the broker that coordinates a group, a transactional id or a share partition.

use crate::codes::Failure;
use crate::endpoints;
use crate::service::{Broker, Call};
use kafka_protocol::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};
use kafka_protocol::messages::{BrokerId as WireBroker, FindCoordinatorRequest};
use kafka_protocol::protocol::StrBytes;
use millstream_group::share::{InvalidShareKey, ShareKey};
use millstream_metadata::access::Operation;
use millstream_protocol::ResponseError;
use millstream_types::BrokerId;
use millstream_types::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};

/// First version with several keys per request.
const BATCHED_SINCE: i16 = 4;
// Key types in Kafka's protocol.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

/// First version with coordinators for share partitions.
const SHARE_KEYS_SINCE: i16 = 6;

/// Endpoint of a coordinator.
struct CoordinatorEndpoint {
    broker: BrokerId,
    host: StrBytes,
    port: i32,
}

impl Broker {
    pub(crate) async fn find_coordinator(
        &self,
        call: &Call<'_>,
        request: FindCoordinatorRequest,
    ) -> FindCoordinatorResponse {
        if call.version < BATCHED_SINCE {
            return single_result(
                self.coordinator_of(call, request.key_type, &request.key)
                    .await,
            );
        }
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in request.coordinator_keys {
            let found = self.coordinator_of(call, request.key_type, &key).await;
            coordinators.push(batched_result(key, found));
        }
        FindCoordinatorResponse::default().with_coordinators(coordinators)
    }

    async fn coordinator_of(
        &self,
        call: &Call<'_>,
        kind: i8,
        key: &str,
    ) -> Result<CoordinatorEndpoint, Failure> {
        match kind {
            GROUP => call.access.group(Operation::Describe, key)?,
            TRANSACTION => call.access.transactional_id(Operation::Describe, key)?,
            SHARE if call.version >= SHARE_KEYS_SINCE => {
                call.access.cluster(Operation::ClusterAction)?
            }
            // The other kinds are invalid.
            _ => {}
        }
        let unavailable =
            |message: String| Failure::new(ResponseError::CoordinatorNotAvailable, message);
        let (topic, partition) = match kind {
            GROUP => (OFFSETS_TOPIC, self.coordinator.partition_of(key).await?),
            TRANSACTION => (
                TRANSACTIONS_TOPIC,
                self.coordinator.txn_partition_of(key).await?,
            ),
            SHARE => (
                SHARE_STATE_TOPIC,
                self.coordinator
                    .share_partition_of(&share_key(call, key)?)
                    .await?,
            ),
            other => {
                let message = format!(
                    "the coordinator type {other} is unknown; expected 0 group, 1 transaction or 2 share"
                );
                return Err(Failure::new(ResponseError::InvalidRequest, message));
            }
        };
        let image = self.image();
        let leader = image
            .topic_named(topic)
            .and_then(|topic| topic.partition(partition))
            .map(|found| found.leader);
        let endpoint = leader.and_then(|leader| endpoints::of(&image, call.listener, leader));
        let endpoint = endpoint.ok_or_else(|| {
            unavailable(format!(
                "partition {partition} of {topic} has no leader on this listener: try again"
            ))
        })?;
        // A client that connects before the coordinator is loaded gets NOT_COORDINATOR, which not
        // every client retries. All clients retry COORDINATOR_NOT_AVAILABLE.
        let is_ours = leader == Some(self.settings.node);
        let is_ready = match kind {
            GROUP => self.coordinator.coordinates(partition),
            SHARE => self.coordinator.share_coordinates(partition),
            _ => self.coordinator.txn_coordinates(partition),
        };
        if is_ours && !is_ready {
            return Err(unavailable(format!(
                "partition {partition} of {topic} is being taken over: try again"
            )));
        }
        let host = StrBytes::from_string(endpoint.host.to_owned());
        Ok(CoordinatorEndpoint {
            broker: endpoint.broker,
            host,
            port: i32::from(endpoint.port),
        })
    }
}

/// Parses the key of a share partition, `GROUP:TOPIC_ID:PARTITION`.
fn share_key(call: &Call<'_>, name: &str) -> Result<ShareKey, Failure> {
    let invalid = |why: &str| {
        Err(Failure::new(
            ResponseError::InvalidRequest,
            format!("the key {name:?} {why}"),
        ))
    };
    if call.version < SHARE_KEYS_SINCE {
        return invalid("is a share partition's, which needs version 6 or later");
    }
    match name.parse() {
        Ok(key) => Ok(key),
        Err(InvalidShareKey) => {
            invalid("is not a share partition's: expected group:topicId:partition")
        }
    }
}

fn single_result(found: Result<CoordinatorEndpoint, Failure>) -> FindCoordinatorResponse {
    match found {
        Ok(CoordinatorEndpoint { broker, host, port }) => FindCoordinatorResponse::default()
            .with_node_id(WireBroker(broker.0))
            .with_host(host)
            .with_port(port),
        Err(failure) => FindCoordinatorResponse::default()
            .with_error_code(failure.code.code())
            .with_error_message(failure.text())
            .with_node_id(WireBroker(BrokerId::NONE.0))
            .with_port(-1),
    }
}

fn batched_result(key: StrBytes, found: Result<CoordinatorEndpoint, Failure>) -> Coordinator {
    let coordinator = Coordinator::default().with_key(key);
    match found {
        Ok(CoordinatorEndpoint { broker, host, port }) => coordinator
            .with_node_id(WireBroker(broker.0))
            .with_host(host)
            .with_port(port),
        Err(failure) => coordinator
            .with_error_code(failure.code.code())
            .with_error_message(failure.text())
            .with_node_id(WireBroker(BrokerId::NONE.0))
            .with_port(-1),
    }
}
