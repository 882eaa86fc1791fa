//! LeaveGroup: removes one member, or several since version 3.

use crate::codes::{self, Failure};
use crate::service::{Broker, Call};
use kafka_protocol::messages::LeaveGroupRequest;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::leave_group_response::{LeaveGroupResponse, MemberResponse};
use kafka_protocol::protocol::StrBytes;
use millstream_group::{LeaveRequest, LeaveResult, LeavingMember};
use millstream_protocol::ResponseError;

/// First version with several members per request.
const BATCHED_SINCE: i16 = 3;

impl Broker {
    pub(crate) async fn leave_group(
        &self,
        call: &Call<'_>,
        request: LeaveGroupRequest,
    ) -> LeaveGroupResponse {
        let members = if call.version < BATCHED_SINCE {
            vec![LeavingMember {
                member: request.member_id.to_string(),
                instance: None,
            }]
        } else {
            let members = request.members.iter();
            let leaving = members.map(|member| LeavingMember {
                member: member.member_id.to_string(),
                instance: member.group_instance_id.as_ref().map(ToString::to_string),
            });
            leaving.collect()
        };
        let leave = LeaveRequest {
            group: request.group_id.to_string(),
            members,
        };
        let left = match self.coordinator.leave(leave).await {
            Ok(left) => left,
            // A missing group reports an unknown member for each member, as an existing group
            // would.
            Err(error) if call.version >= BATCHED_SINCE && is_unknown(&error) => {
                return LeaveGroupResponse::default()
                    .with_members(request.members.into_iter().map(unknown).collect());
            }
            Err(error) => {
                return LeaveGroupResponse::default()
                    .with_error_code(Failure::from(error).code.code());
            }
        };
        let code = |left: &LeaveResult| {
            left.result
                .as_ref()
                .map_or_else(|error| codes::group(error).code(), |()| 0)
        };
        if call.version < BATCHED_SINCE {
            return LeaveGroupResponse::default().with_error_code(left.first().map_or(0, code));
        }
        let members = left.into_iter().map(|left| {
            MemberResponse::default()
                .with_error_code(code(&left))
                .with_member_id(left.member.into())
                .with_group_instance_id(left.instance.map(StrBytes::from_string))
        });
        LeaveGroupResponse::default().with_members(members.collect())
    }
}

fn is_unknown(error: &millstream_coordinator::Error) -> bool {
    matches!(error, millstream_coordinator::Error::Group(error) if codes::group(error) == ResponseError::UnknownMemberId)
}

fn unknown(member: MemberIdentity) -> MemberResponse {
    MemberResponse::default()
        .with_error_code(ResponseError::UnknownMemberId.code())
        .with_member_id(member.member_id)
        .with_group_instance_id(member.group_instance_id)
}
