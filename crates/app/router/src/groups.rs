//! The port `Groups`: coordinators describe their groups, and leaders count the lags.

mod description;

use self::description::{Description, Position};
use crate::figures::Measure;
use crate::report::{REPORT_TIMEOUT, partitions_of};
use crate::{Failure, Figures, Router};
use async_trait::async_trait;
use futures::future::try_join_all;
use millstream_coordinator::group::ListFilter;
use millstream_metadata::configs::{Alter, IncrementalAlter, Operation, Resource};
use millstream_operations::{GroupDetail, GroupOffset, GroupOptions, Groups};
use millstream_peer::{Api, Call};
use millstream_task::Error;
use millstream_types::internal_topics::OFFSETS_TOPIC;
use millstream_types::{BrokerId, ErrorKind, Offset, PartitionIndex, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Pause before the groups are listed again while a coordinator moves.
const LIST_RETRY_DELAY: Duration = Duration::from_millis(100);

#[async_trait]
impl Groups for Router {
    /// Fails if a coordinator is missing, because a partial list would look complete.
    async fn describe_all(&self) -> Result<Vec<GroupDetail>, Error> {
        let clock = &self.runtime.clock;
        let deadline = clock.elapsed() + REPORT_TIMEOUT;
        loop {
            match self.list_groups().await {
                Err(failure) if failure.allows_retry(true) && clock.elapsed() < deadline => {
                    clock.sleep(LIST_RETRY_DELAY).await;
                }
                groups => return Ok(self.with_lags(groups?).await),
            }
        }
    }

    async fn describe(&self, group: &str) -> Result<GroupDetail, Error> {
        let partition = self
            .offsets_partition(group)
            .ok_or_else(|| no_group(group))?;
        let call = DescribeGroup(group.to_owned());
        let found = Vec::from_iter(self.at_leader(partition, &call).await?);
        self.with_lags(found)
            .await
            .pop()
            .ok_or_else(|| no_group(group))
    }

    async fn alter(&self, group: &str, change: GroupOptions) -> Result<GroupOptions, Error> {
        let changes = change.configs.into_iter().map(|(name, value)| Alter {
            name,
            operation: value.map_or(Operation::Delete, Operation::Set),
        });
        let alter = IncrementalAlter {
            resource: Resource::Group(group.to_owned()),
            changes: changes.collect(),
            validate_only: false,
        };
        let altered = self.quorum.ask(alter).await;
        altered.map_err(|error| Error::new(error.kind(), error.to_string()))?;
        let image = self.quorum.image();
        let set = image.group_config(group).into_iter();
        let configs = set
            .flat_map(|set| set.iter())
            .map(|(name, value)| (name.clone(), Some(value.clone())))
            .collect();
        Ok(GroupOptions { configs })
    }

    async fn delete(&self, group: &str) -> Result<(), Error> {
        let partition = self
            .offsets_partition(group)
            .ok_or_else(|| no_group(group))?;
        self.at_leader(partition, &DeleteGroup(group.to_owned()))
            .await
    }
}

impl Router {
    /// Returns the number of a group's members, and its offsets by topic and partition. A group
    /// that does not exist has none.
    ///
    /// # Errors
    /// The coordinator does not answer.
    pub async fn group_progress(
        &self,
        group: &str,
    ) -> Result<(usize, BTreeMap<(String, i32), Offset>), Error> {
        let call = DescribeGroup(group.to_owned());
        let Some(found) = self.at_coordinator(group, &call).await? else {
            return Ok((0, BTreeMap::new()));
        };
        let positions = found.positions.into_iter();
        let offsets = positions.filter_map(|(partition, at)| Some((partition, Offset(at.offset?))));
        Ok((found.members.len(), offsets.collect()))
    }

    /// Describes the groups that this node coordinates.
    ///
    /// # Errors
    /// A partition of the offsets topic is loading.
    pub async fn local_groups(&self) -> Result<Vec<GroupDetail>, Error> {
        let own = self.coordinators()?.remove(&self.quorum.node_id());
        let groups = own.unwrap_or_default().run(self).await?;
        Ok(self.with_lags(groups).await)
    }

    async fn list_groups(&self) -> Result<Vec<Description>, Failure> {
        let coordinators = self.coordinators()?;
        let offline = coordinators.get(&BrokerId::NONE);
        if let Some(partition) = offline.and_then(|call| call.0.first()) {
            return Err(Failure::Refused(self.offline(*partition)));
        }
        let ask = |(node, call): (_, ListGroups)| async move { self.at_node(node, &call).await };
        let lists = try_join_all(coordinators.into_iter().map(ask)).await?;
        let mut groups: Vec<_> = lists.into_iter().flatten().collect();
        groups.sort_by(|a, b| a.row.group.cmp(&b.row.group));
        Ok(groups)
    }

    /// Divides the partitions of the offsets topic by their leader.
    fn coordinators(&self) -> Result<BTreeMap<BrokerId, ListGroups>, Error> {
        let mut calls: BTreeMap<BrokerId, ListGroups> = BTreeMap::new();
        if let Some(topic) = self.quorum.image().topic_named(OFFSETS_TOPIC) {
            for partition in partitions_of(topic) {
                let call = calls.entry(self.leader_of(partition)?).or_default();
                call.0.insert(partition);
            }
        }
        Ok(calls)
    }

    /// Counts the records that each group has not consumed; all of them without a commit.
    async fn with_lags(&self, groups: Vec<Description>) -> Vec<GroupDetail> {
        let image = self.quorum.image();
        let mut probes = Vec::new();
        for ((topic, index), position) in groups.iter().flat_map(|group| &group.positions) {
            if let Some(topic) = image.topic_id(topic) {
                let partition = TopicPartition::new(topic, PartitionIndex(*index));
                probes.push(Measure::rest(
                    partition,
                    Offset(position.offset.unwrap_or(0)),
                ));
            }
        }
        let mut answers = self.probe(probes).await.into_iter();
        let details = groups.into_iter().map(|group| {
            let mut detail = GroupDetail::new(group.row, group.members);
            for (partition, position) in group.positions {
                let figures = image.topic_id(&partition.0).and_then(|_| answers.next());
                detail.offsets.push(lag(partition, position, figures));
            }
            detail.add_up_lags();
            detail
        });
        details.collect()
    }
}

/// `figures` is `None` for a deleted topic. A missing leader makes the group's lag an estimate.
fn lag(
    (topic, partition): (String, i32),
    position: Position,
    figures: Option<Result<Figures, Error>>,
) -> GroupOffset {
    let is_missing = matches!(figures, Some(Err(_)));
    let figures = figures.and_then(Result::ok);
    let mut row = GroupOffset {
        topic,
        partition,
        offset: position.offset,
        high_watermark: figures.as_ref().map(|one| one.high_watermark.0),
        lag: None,
        lag_estimated: is_missing,
        member: position.member,
    };
    if let Some(figures) = figures.filter(|_| !position.is_undecided) {
        let from = position.offset.unwrap_or(0);
        let count = figures.with_waiting(Offset(from)..figures.high_watermark);
        let offsets = figures.last_stable.0 - from;
        // Without a commit, only the consumer knows where it starts.
        let is_start_unknown = position.offset.is_none() && count.records > 0;
        // The completed offsets are records only if all offsets are.
        let are_records = u64::try_from(offsets) == Ok(figures.records);
        row.lag = i64::try_from(count.records.saturating_sub(position.completed)).ok();
        row.lag_estimated =
            count.is_estimate || is_start_unknown || (position.completed > 0 && !are_records);
    }
    row
}

fn no_group(group: &str) -> Error {
    Error::new(
        ErrorKind::NotFound,
        format!("group {group:?} does not exist; `millstream group list` shows all groups"),
    )
}

/// Describes the groups in these partitions of the offsets topic, apart from damaged partitions.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ListGroups(BTreeSet<TopicPartition>);

impl Call for ListGroups {
    const API: Api = Api::ListGroups;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = REPORT_TIMEOUT;
    type Service = Router;
    type Answer = Vec<Description>;

    async fn run(&self, node: &Router) -> Result<Self::Answer, Failure> {
        for partition in &self.0 {
            if let Err(refused @ Failure::Refused(_)) = node.check_taken_over(*partition) {
                return Err(refused);
            }
        }
        let mut groups = Vec::new();
        for listed in node.coordinator.list(&ListFilter::default())? {
            let partition = node.offsets_partition(&listed.group);
            if partition.is_some_and(|partition| self.0.contains(&partition)) {
                groups.extend(DescribeGroup(listed.group).run(node).await?);
            }
        }
        Ok(groups)
    }
}

/// Describes a group, if it exists.
#[derive(Serialize, Deserialize)]
pub(crate) struct DescribeGroup(String);

impl Call for DescribeGroup {
    const API: Api = Api::DescribeGroup;
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = Option<Description>;

    async fn run(&self, node: &Router) -> Result<Self::Answer, Failure> {
        node.check_coordinates(&self.0)?;
        match node.described(&self.0).await {
            Err(Failure::Failed(error)) if error.kind == ErrorKind::NotFound => Ok(None),
            described => described.map(Some),
        }
    }
}

/// Deletes a group as DeleteGroups does.
#[derive(Serialize, Deserialize)]
pub(crate) struct DeleteGroup(String);

impl Call for DeleteGroup {
    const API: Api = Api::DeleteGroup;
    const IS_REPEATABLE: bool = false;
    type Service = Router;
    type Answer = ();

    async fn run(&self, node: &Router) -> Result<(), Failure> {
        node.check_coordinates(&self.0)?;
        let outcomes = node.coordinator.delete(std::slice::from_ref(&self.0)).await;
        Ok(outcomes.into_iter().try_for_each(|(_, outcome)| outcome)?)
    }
}
