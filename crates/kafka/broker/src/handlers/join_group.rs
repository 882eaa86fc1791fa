//! JoinGroup.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use kafka_protocol::messages::JoinGroupRequest;
use kafka_protocol::messages::join_group_response::{JoinGroupResponse, JoinGroupResponseMember};
use kafka_protocol::protocol::StrBytes;
use millstream_coordinator::JoinRefused;
use millstream_group::{JoinRequest, JoinResponse, Protocol};

/// First version in which a dynamic member first gets an id and then joins again with it (KIP-394).
const MEMBER_ID_REQUIRED_SINCE: i16 = 4;
/// First version with a nullable protocol name.
const NULLABLE_PROTOCOL_SINCE: i16 = 7;
/// First version in which the leader may be told to skip the assignment (KIP-814).
const SKIP_ASSIGNMENT_SINCE: i16 = 9;
/// Kafka's value for "no generation".
const NO_GENERATION: i32 = -1;

impl Broker {
    /// Responds when the generation is complete.
    pub(crate) async fn join_group(
        &self,
        call: &Call<'_>,
        request: JoinGroupRequest,
    ) -> JoinGroupResponse {
        let protocols = request.protocols.into_iter();
        let protocols = protocols.map(|protocol| Protocol {
            name: protocol.name.to_string(),
            metadata: copy_bytes(&protocol.metadata),
        });
        let join = JoinRequest {
            group: request.group_id.to_string(),
            member: request.member_id.to_string(),
            instance: request
                .group_instance_id
                .map(|instance| instance.to_string()),
            client_id: call.client_id.to_owned(),
            client_host: format!("/{}", call.peer),
            protocol_type: request.protocol_type.to_string(),
            protocols: protocols.collect(),
            session_timeout_ms: request.session_timeout_ms,
            rebalance_timeout_ms: if call.version == 0 {
                request.session_timeout_ms
            } else {
                request.rebalance_timeout_ms
            },
            requires_known_member: call.version >= MEMBER_ID_REQUIRED_SINCE,
            supports_skipping_assignment: call.version >= SKIP_ASSIGNMENT_SINCE,
            random: 0,
        };
        let mut response = match self.coordinator.join(join).await {
            Ok(joined) => success_response(joined),
            Err(JoinRefused { member, error }) => JoinGroupResponse::default()
                .with_error_code(Failure::from(error).code.code())
                .with_generation_id(NO_GENERATION)
                .with_protocol_name(None)
                .with_member_id(member.into()),
        };
        // An empty protocol name is returned as null.
        let named = response
            .protocol_name
            .take()
            .filter(|name| !name.is_empty());
        response.protocol_name =
            named.or_else(|| (call.version < NULLABLE_PROTOCOL_SINCE).then(StrBytes::default));
        response
    }
}

/// Copies the metadata, which lives as long as its member. A slice of the frame would keep the
/// whole read buffer alive.
fn copy_bytes(bytes: &[u8]) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(bytes)
}

fn success_response(joined: JoinResponse) -> JoinGroupResponse {
    let members = joined.members.into_iter().map(|member| {
        JoinGroupResponseMember::default()
            .with_member_id(member.member.into())
            .with_group_instance_id(member.instance.map(StrBytes::from_string))
            .with_metadata(member.metadata)
    });
    JoinGroupResponse::default()
        .with_generation_id(joined.generation)
        .with_protocol_type(joined.protocol_type.map(StrBytes::from_string))
        .with_protocol_name(joined.protocol.map(StrBytes::from_string))
        .with_leader(joined.leader.into())
        .with_skip_assignment(joined.skip_assignment)
        .with_member_id(joined.member.into())
        .with_members(members.collect())
}
