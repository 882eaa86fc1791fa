//! DescribeGroups.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use kafka_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use kafka_protocol::messages::describe_groups_response::{
    DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
};
use kafka_protocol::protocol::StrBytes;
use millstream_group::{DescribedMember, Description};
use millstream_metadata::access::{Operation, Resource};
use millstream_protocol::ResponseError;

/// First version with an error for a missing group (KIP-1043). Earlier versions describe it as
/// dead.
const GROUP_NOT_FOUND_SINCE: i16 = 6;
const DEAD: StrBytes = StrBytes::from_static_str("Dead");

impl Broker {
    pub(crate) fn describe_groups(
        &self,
        call: &Call<'_>,
        request: DescribeGroupsRequest,
    ) -> DescribeGroupsResponse {
        let groups = request.groups.into_iter().map(|id| {
            let allowed = call.access.group(Operation::Describe, &id);
            let mut group = match allowed.and_then(|()| Ok(self.coordinator.describe(&id)?)) {
                Ok(description) => described(description),
                Err(failure) => failed(call, failure),
            };
            group.group_id = id;
            if request.include_authorized_operations && group.error_code == 0 {
                group.authorized_operations =
                    call.access.operations(Resource::group(&group.group_id));
            }
            group
        });
        DescribeGroupsResponse::default().with_groups(groups.collect())
    }
}

fn failed(call: &Call<'_>, failure: Failure) -> DescribedGroup {
    let is_unknown = failure.code == ResponseError::GroupIdNotFound;
    let group = DescribedGroup::default();
    if !is_unknown {
        group.with_error_code(failure.code.code())
    } else if call.version < GROUP_NOT_FOUND_SINCE {
        group.with_group_state(DEAD)
    } else {
        group
            .with_group_state(DEAD)
            .with_error_code(failure.code.code())
            .with_error_message(failure.text())
    }
}

fn described(description: Description) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_state(description.state.to_string().into())
        .with_protocol_type(description.protocol_type.into())
        .with_protocol_data(description.protocol.into())
        .with_members(description.members.into_iter().map(member).collect())
}

fn member(member: DescribedMember) -> DescribedGroupMember {
    DescribedGroupMember::default()
        .with_member_id(member.member.into())
        .with_group_instance_id(member.instance.map(StrBytes::from_string))
        .with_client_id(member.client_id.into())
        .with_client_host(member.client_host.into())
        .with_member_metadata(member.metadata)
        .with_member_assignment(member.assignment)
}
