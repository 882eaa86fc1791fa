//! Consumer groups and share groups for the HTTP API, with their lag in records.

use super::topics::{LogTopics, coordinator_error};
use async_trait::async_trait;
use millstream_coordinator::Error as CoordinatorError;
use millstream_coordinator::group::share::{ShareKey, UNKNOWN};
use millstream_coordinator::group::subscription::read_assignment;
use millstream_coordinator::group::{Error as GroupError, GroupType, ListFilter};
use millstream_operations::{GroupDetail, GroupMember, GroupOffset, GroupRow, Groups};
use millstream_task::Error;
use millstream_types::{ErrorKind, Offset, PartitionIndex, TopicPartition};
use std::collections::BTreeMap;
use std::time::Duration;

/// Groups that this node coordinates.
pub struct CoordinatorGroups(pub LogTopics);

/// Positions of a group by topic and partition.
type Positions = BTreeMap<(String, i32), Position>;

#[derive(Default)]
struct Position {
    /// Committed offset, or the start offset of a share group.
    offset: Option<i64>,
    /// Offsets after `offset` that a share group has completed.
    completed: u64,
    /// Set if a share group has not begun, and will skip records when it does.
    is_undecided: bool,
    member: Option<String>,
}

fn no_group(group: &str) -> Error {
    Error::new(
        ErrorKind::NotFound,
        format!("group {group:?} does not exist; `millstream group list` shows all groups"),
    )
}

fn assign(positions: &mut Positions, member: &str, topic: &str, partition: i32) {
    let position = positions.entry((topic.to_owned(), partition)).or_default();
    position.member = Some(member.to_owned());
}

impl CoordinatorGroups {
    /// Describes the group with its members, and its lag in each partition that is assigned or has
    /// a commit.
    async fn detail(&self, group: &str, deadline: Duration) -> Result<GroupDetail, Error> {
        let (mut detail, positions) = self.described(group).await?;
        for (partition, position) in positions {
            let offset = self.lag(partition, position, deadline).await;
            detail.offsets.push(offset);
        }
        detail.add_up_lags();
        Ok(detail)
    }

    async fn described(&self, group: &str) -> Result<(GroupDetail, Positions), Error> {
        let described = match self.0.coordinator.describe(group) {
            Err(CoordinatorError::Group(GroupError::OtherProtocol { .. })) => {
                return self.described_consumers(group).await;
            }
            described => described.map_err(|error| coordinator_error(&error))?,
        };
        let mut positions = self.committed(group).await?;
        let image = self.0.quorum.image();
        let mut members = Vec::new();
        for one in &described.members {
            // The assignment can be decoded only for groups of the protocol type `consumer`. Its
            // bytes come from a client, and can name partitions that do not exist.
            for (topic, partitions) in read_assignment(&one.assignment).unwrap_or_default().0 {
                let known = image.topic_named(&topic).into_iter();
                let known = known.flat_map(|known| known.partitions().map(|(index, _)| index.0));
                for partition in known.filter(|index| partitions.contains(index)) {
                    assign(&mut positions, &one.member, &topic, partition);
                }
            }
            members.push(GroupMember {
                member_id: one.member.clone(),
                client_id: one.client_id.clone(),
                client_host: one.client_host.clone(),
            });
        }
        let row = GroupRow {
            group: group.to_owned(),
            state: described.state.to_string(),
            protocol_type: described.protocol_type.clone(),
            group_type: GroupType::Classic.name().to_owned(),
            ..GroupRow::default()
        };
        Ok((GroupDetail::new(row, members), positions))
    }

    /// Describes a group of the consumer protocol (KIP-848) or a share group.
    async fn described_consumers(&self, group: &str) -> Result<(GroupDetail, Positions), Error> {
        let coordinator = &self.0.coordinator;
        let (group_type, described, mut positions) = match coordinator.describe_share(group) {
            Ok(described) => (GroupType::Share, described, self.shared(group)?),
            Err(_) => {
                let described = coordinator.describe_consumer(group);
                let described = described.map_err(|error| coordinator_error(&error))?;
                (GroupType::Consumer, described, self.committed(group).await?)
            }
        };
        let image = self.0.quorum.image();
        let mut members = Vec::new();
        for one in &described.members {
            for (id, partitions) in one.assignment.iter() {
                let Some(topic) = image.topic(*id) else {
                    continue;
                };
                for partition in partitions {
                    assign(&mut positions, &one.member, &topic.name, *partition);
                }
            }
            members.push(GroupMember {
                member_id: one.member.clone(),
                client_id: one.metadata.client_id.clone(),
                client_host: one.metadata.client_host.clone(),
            });
        }
        let row = GroupRow {
            group: group.to_owned(),
            state: described.state.to_string(),
            protocol_type: group_type.name().to_owned(),
            group_type: group_type.name().to_owned(),
            ..GroupRow::default()
        };
        Ok((GroupDetail::new(row, members), positions))
    }

    async fn committed(&self, group: &str) -> Result<Positions, Error> {
        let fetched = self.0.coordinator.fetch_as_admin(group, None).await;
        let mut positions = Positions::new();
        for topic in fetched.map_err(|error| coordinator_error(&error))? {
            for one in topic.partitions.iter().filter(|one| one.offset.0 >= 0) {
                let position = Position {
                    offset: Some(one.offset.0),
                    ..Position::default()
                };
                positions.insert((topic.topic.clone(), one.partition), position);
            }
        }
        Ok(positions)
    }

    fn shared(&self, group: &str) -> Result<Positions, Error> {
        let coordinator = &self.0.coordinator;
        let image = self.0.quorum.image();
        let reset = image
            .group_config(group)
            .and_then(|options| options.get("share.auto.offset.reset"));
        let begins_at_start = reset.is_some_and(|reset| reset == "earliest");
        let shared = coordinator.shared_partitions(group);
        let mut positions = Positions::new();
        for (id, partitions) in shared.map_err(|error| coordinator_error(&error))? {
            let Some(topic) = image.topic(id) else {
                continue;
            };
            for partition in partitions {
                let key = ShareKey {
                    group: group.into(),
                    topic: id,
                    partition,
                };
                let summary = coordinator.share_summary(&key).ok();
                let begun = summary.as_ref().filter(|summary| summary.start != UNKNOWN);
                let position = Position {
                    offset: begun.map(|begun| begun.start),
                    completed: begun.map_or(0, |begun| u64::try_from(begun.complete).unwrap_or(0)),
                    is_undecided: summary.is_none() || (begun.is_none() && !begins_at_start),
                    member: None,
                };
                positions.insert((topic.name.to_string(), partition), position);
            }
        }
        Ok(positions)
    }

    /// Counts the records that the group has not consumed; all of them without a commit.
    async fn lag(
        &self,
        (topic, partition): (String, i32),
        position: Position,
        deadline: Duration,
    ) -> GroupOffset {
        let id = self.0.quorum.image().topic_named(&topic).map(|one| one.id);
        let id = id.map(|id| TopicPartition::new(id, PartitionIndex(partition)));
        let handle = id.and_then(|id| self.0.partitions.get(id).ok());
        let mut row = GroupOffset {
            topic,
            partition,
            offset: position.offset,
            high_watermark: handle.as_ref().map(|one| one.bounds().high_watermark.0),
            lag: None,
            lag_estimated: false,
            member: position.member,
        };
        if let Some(handle) = handle.filter(|_| !position.is_undecided) {
            let rest = Offset(position.offset.unwrap_or(0))..handle.bounds().last_stable;
            let count = handle.count_records(rest.clone(), deadline).await;
            // The completed offsets are records only if all offsets are.
            let are_records = u64::try_from(rest.end - rest.start) == Ok(count.records);
            row.lag = i64::try_from(count.records.saturating_sub(position.completed)).ok();
            row.lag_estimated = count.is_estimate || (position.completed > 0 && !are_records);
        }
        row
    }
}

#[async_trait]
impl Groups for CoordinatorGroups {
    async fn describe_all(&self) -> Result<Vec<GroupDetail>, Error> {
        let listed = match self.0.coordinator.list(&ListFilter::default()) {
            Ok(listed) => listed,
            // No group exists before the offsets topic does.
            Err(CoordinatorError::NoOffsetsTopic { .. }) => return Ok(Vec::new()),
            Err(error) => return Err(coordinator_error(&error)),
        };
        let deadline = self.0.count_deadline();
        let mut groups = Vec::new();
        for one in listed {
            match self.detail(&one.group, deadline).await {
                Ok(detail) => groups.push(detail),
                // The group was deleted after it was listed.
                Err(error) if error.kind == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        groups.sort_by(|a, b| a.row.group.cmp(&b.row.group));
        Ok(groups)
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
            _ => self.detail(group, self.0.count_deadline()).await,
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
