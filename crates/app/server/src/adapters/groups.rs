//! Consumer groups for the HTTP API.

use super::topics::{LogTopics, coordinator_error};
use async_trait::async_trait;
use millstream_coordinator::Error as CoordinatorError;
use millstream_coordinator::group::subscription::read_assignment;
use millstream_coordinator::group::{
    DescribedConsumer, Error as GroupError, GroupType, ListFilter,
};
use millstream_operations::{GroupDetail, GroupMember, GroupOffset, GroupRow, Groups};
use millstream_task::Error;
use millstream_types::{ErrorKind, Offset, PartitionIndex, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// Groups that this node coordinates.
pub struct CoordinatorGroups(pub LogTopics);

fn no_group(group: &str) -> Error {
    Error::new(
        ErrorKind::NotFound,
        format!("group {group:?} does not exist; `millstream group list` shows all groups"),
    )
}

fn assign(offsets: &mut [GroupOffset], member: &str, (topic, partitions): (&str, &BTreeSet<i32>)) {
    let assigned = offsets
        .iter_mut()
        .filter(|one| one.topic == topic && partitions.contains(&one.partition));
    assigned.for_each(|one| one.member = Some(member.to_owned()));
}

fn lag_by_topic(offsets: &[GroupOffset]) -> BTreeMap<String, i64> {
    let mut topics = BTreeMap::new();
    offsets
        .iter()
        .for_each(|one| *topics.entry(one.topic.clone()).or_default() += one.lag.unwrap_or(0));
    topics
}

impl CoordinatorGroups {
    /// Lists the committed offsets of the group with their lag.
    pub async fn offsets(&self, group: &str) -> Result<Vec<GroupOffset>, Error> {
        let log = &self.0;
        let image = log.quorum.image();
        let fetched = log
            .coordinator
            .fetch_as_admin(group, None)
            .await
            .map_err(|error| coordinator_error(&error))?;
        let mut rows = Vec::new();
        for topic in fetched {
            let id = image.topic_named(&topic.topic).map(|known| known.id);
            for one in topic
                .partitions
                .iter()
                .filter(|one| one.offset >= Offset::ZERO)
            {
                let handle = id.and_then(|id| {
                    log.partitions
                        .get(TopicPartition::new(id, PartitionIndex(one.partition)))
                        .ok()
                });
                let end = handle.map(|handle| handle.bounds().high_watermark.0);
                rows.push(GroupOffset {
                    topic: topic.topic.clone(),
                    partition: one.partition,
                    offset: one.offset.0,
                    high_watermark: end,
                    lag: end.map(|end| (end - one.offset.0).max(0)),
                    member: None,
                });
            }
        }
        Ok(rows)
    }

    /// Describes the group with its members and committed offsets.
    pub async fn detail(&self, group: &str) -> Result<GroupDetail, Error> {
        let described = match self.0.coordinator.describe(group) {
            Err(CoordinatorError::Group(GroupError::OtherProtocol { .. })) => {
                return self.consumer_detail(group).await;
            }
            described => described.map_err(|error| coordinator_error(&error))?,
        };
        let mut offsets = self.offsets(group).await?;
        for one in &described.members {
            // The assignment can be decoded only for groups of the protocol type `consumer`.
            for (topic, partitions) in read_assignment(&one.assignment).unwrap_or_default().0 {
                assign(&mut offsets, &one.member, (&topic, &partitions));
            }
        }
        let member = |one: &millstream_coordinator::group::DescribedMember| GroupMember {
            member_id: one.member.clone(),
            client_id: one.client_id.clone(),
            client_host: one.client_host.clone(),
        };
        Ok(GroupDetail {
            row: GroupRow {
                group: group.to_owned(),
                state: described.state.to_string(),
                protocol_type: described.protocol_type.clone(),
                group_type: GroupType::Classic.name().to_owned(),
                members: described.members.len(),
                lag: offsets.iter().filter_map(|one| one.lag).sum(),
                topics: lag_by_topic(&offsets),
            },
            member_details: described.members.iter().map(member).collect(),
            offsets,
        })
    }

    /// Describes a group of the consumer protocol (KIP-848) or a share group.
    async fn consumer_detail(&self, group: &str) -> Result<GroupDetail, Error> {
        let (group_type, described) = match self.0.coordinator.describe_share(group) {
            Ok(described) => (GroupType::Share, described),
            Err(_) => (
                GroupType::Consumer,
                self.0
                    .coordinator
                    .describe_consumer(group)
                    .map_err(|error| coordinator_error(&error))?,
            ),
        };
        let mut offsets = self.offsets(group).await?;
        let image = self.0.quorum.image();
        for one in &described.members {
            for (topic, partitions) in one
                .assignment
                .iter()
                .filter_map(|(id, partitions)| Some((image.topic(*id)?, partitions)))
            {
                assign(&mut offsets, &one.member, (&topic.name, partitions));
            }
        }
        let member = |one: &DescribedConsumer| GroupMember {
            member_id: one.member.clone(),
            client_id: one.metadata.client_id.clone(),
            client_host: one.metadata.client_host.clone(),
        };
        Ok(GroupDetail {
            row: GroupRow {
                group: group.to_owned(),
                state: described.state.to_string(),
                protocol_type: group_type.name().to_owned(),
                group_type: group_type.name().to_owned(),
                members: described.members.len(),
                lag: offsets.iter().filter_map(|one| one.lag).sum(),
                topics: lag_by_topic(&offsets),
            },
            member_details: described.members.iter().map(member).collect(),
            offsets,
        })
    }
}

#[async_trait]
impl Groups for CoordinatorGroups {
    async fn list(&self) -> Result<Vec<GroupRow>, Error> {
        let listed = match self.0.coordinator.list(&ListFilter::default()) {
            Ok(listed) => listed,
            // No group exists before the offsets topic does.
            Err(CoordinatorError::NoOffsetsTopic { .. }) => return Ok(Vec::new()),
            Err(error) => return Err(coordinator_error(&error)),
        };
        let mut rows = Vec::new();
        for one in listed {
            match self.detail(&one.group).await {
                Ok(detail) => rows.push(detail.row),
                // The group was deleted after it was listed.
                Err(error) if error.kind == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        rows.sort_by(|a, b| a.group.cmp(&b.group));
        Ok(rows)
    }

    async fn describe(&self, group: &str) -> Result<GroupDetail, Error> {
        match self.0.coordinator.describe(group) {
            Err(
                CoordinatorError::NoOffsetsTopic { .. }
                | CoordinatorError::Group(GroupError::GroupIdNotFound { .. }),
            ) => Err(no_group(group)),
            Err(CoordinatorError::NotCoordinator { partition, .. }) => {
                let message = format!(
                    "group {group:?} can't be read, because partition {partition} of __consumer_offsets is not open on this node: try again; if that lasts, the node's log has the cause"
                );
                Err(Error::new(ErrorKind::Unavailable, message))
            }
            _ => self.detail(group).await,
        }
    }

    async fn delete(&self, group: &str) -> Result<(), Error> {
        for (_, outcome) in self.0.coordinator.delete(&[group.to_owned()]).await {
            match outcome {
                // No group exists before the offsets topic does.
                Err(CoordinatorError::NoOffsetsTopic { .. }) => return Err(no_group(group)),
                outcome => outcome.map_err(|error| coordinator_error(&error))?,
            }
        }
        Ok(())
    }
}
