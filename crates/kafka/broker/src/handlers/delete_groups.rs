//! DeleteGroups.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use kafka_protocol::messages::GroupId;
use kafka_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use kafka_protocol::messages::delete_groups_response::{
    DeletableGroupResult, DeleteGroupsResponse,
};
use millstream_metadata::access::{Operation, Resource};

impl Broker {
    pub(crate) async fn delete_groups(
        &self,
        call: &Call<'_>,
        request: DeleteGroupsRequest,
    ) -> DeleteGroupsResponse {
        let mut names = Vec::new();
        let mut denied = std::collections::BTreeMap::new();
        for name in request.groups_names {
            match call.access.group(Operation::Delete, &name) {
                Ok(()) => names.push(name.to_string()),
                Err(failure) => drop(denied.insert(name, failure)),
            }
        }
        let denied = denied.into_iter().map(|(name, failure)| {
            DeletableGroupResult::default()
                .with_group_id(name)
                .with_error_code(failure.code.code())
        });
        let deleted = self.coordinator.delete(&names).await;
        self.shares.close_groups(names).await;
        let results = deleted.into_iter().map(|(group, deleted)| {
            if deleted.is_ok() {
                call.access.audit(Resource::group(&group));
            }
            let code = deleted.map_or_else(|error| Failure::from(error).code.code(), |()| 0);
            DeletableGroupResult::default()
                .with_group_id(GroupId(group.into()))
                .with_error_code(code)
        });
        DeleteGroupsResponse::default().with_results(results.chain(denied).collect())
    }
}
