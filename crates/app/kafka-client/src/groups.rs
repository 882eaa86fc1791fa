//! Groups: their members, committed offsets and lag, the reset of offsets, and deletion.

use crate::client::Client;
use crate::log::Log;
use crate::offsets::{Partition, Position, offset_of};
use crate::{Error, codes, wire_string};
use bytes::{Buf, Bytes};
use futures::StreamExt;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerProtocolAssignment, DeleteGroupsRequest,
    DescribeGroupsRequest, ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest,
    ShareGroupDescribeRequest,
};
use kafka_protocol::protocol::Decodable;
use millstream_operations::{
    GroupDetail, GroupMember, GroupOffset, GroupRow, Reset, check_group_empty,
};
use millstream_protocol::shape::check_blob;
use millstream_runtime::Runtime;
use millstream_task::Topics;
use millstream_types::ErrorKind;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Number of groups that a list describes at the same time.
const CONCURRENCY: usize = 4;
/// Types of groups whose members this client can read.
const DESCRIBED_TYPES: [&str; 3] = ["classic", "consumer", "share"];

/// A group as its coordinator describes it.
#[derive(Default)]
struct GroupDescription {
    state: String,
    protocol_type: String,
    group_type: String,
    members: Vec<GroupMember>,
    /// Member ids by assigned partition.
    owners: BTreeMap<Partition, String>,
}

/// The groups of a cluster by name.
#[derive(Default)]
pub struct GroupList {
    pub groups: BTreeMap<String, GroupListing>,
    /// Error of a broker whose groups are missing.
    pub error: Option<Error>,
}

/// A group in the list of its coordinator.
pub struct GroupListing(ListedGroup);

impl GroupListing {
    #[must_use]
    pub fn is_share_group(&self) -> bool {
        self.0.group_type.eq_ignore_ascii_case("share")
    }
}

/// The members and commits of a group.
pub struct GroupProgress {
    /// At least 1 if the group is not empty, also if this client can't read its members.
    pub members: usize,
    /// Offsets with their metadata, by topic and partition.
    pub offsets: BTreeMap<(String, i32), (i64, String)>,
}

impl Client {
    /// Lists the groups that the user may describe, as far as their brokers answer.
    ///
    /// # Errors
    /// No broker answers.
    pub async fn list_groups(&self) -> Result<GroupList, Error> {
        let brokers = self.metadata(Some(&[])).await?.brokers;
        let calls: Vec<_> = brokers
            .iter()
            .map(|one| self.groups_of_broker(one.node_id.0))
            .collect();
        let mut list = GroupList::default();
        for outcome in futures::future::join_all(calls).await {
            match outcome {
                Ok(groups) => {
                    for one in groups {
                        list.groups
                            .insert(one.group_id.as_str().to_owned(), GroupListing(one));
                    }
                }
                Err(error) => list.error = Some(error),
            }
        }
        Ok(list)
    }

    /// Reads the members and then the offsets, so that those of an empty group are its last.
    ///
    /// # Errors
    /// The coordinator refuses or does not answer, or an empty group has offsets in an open
    /// transaction.
    pub async fn group_progress(&self, listing: &GroupListing) -> Result<GroupProgress, Error> {
        let name = listing.0.group_id.as_str();
        let read = async {
            let mut members = 0;
            if listing.0.group_state.as_str() != "Empty" {
                let group = self.describe(name, Some(&listing.0)).await?;
                members = group.members.len().max(usize::from(group.state != "Empty"));
            }
            let offsets = match self.commits(name, members == 0).await {
                // Kafka 2.4 can't wait for transactions.
                Err(error) if error.kind == ErrorKind::Invalid => self.commits(name, false).await?,
                offsets => offsets?,
            };
            Ok::<_, Error>(GroupProgress { members, offsets })
        };
        read.await.inspect_err(|_| self.forget_coordinator(name))
    }

    /// Lists the groups that the user may see, as `GET /v1/groups` does.
    ///
    /// # Errors
    /// A broker does not answer.
    pub async fn groups(&self) -> Result<Vec<Value>, Error> {
        let listed = self.retry(|| self.listed_groups()).await?;
        let calls: Vec<_> = listed
            .iter()
            .map(|(name, one)| self.group_without_lag(name, Some(one)))
            .collect();
        let outcomes: Vec<_> = futures::stream::iter(calls)
            .buffered(CONCURRENCY)
            .collect()
            .await;
        let mut groups = Vec::new();
        for outcome in outcomes {
            match outcome {
                Ok(group) => groups.push(group),
                // The group was deleted after it was listed, or the user may only see its name.
                Err(error)
                    if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Unauthorized) => {}
                Err(error) => return Err(error),
            }
        }
        self.add_lag(&mut groups).await;
        Ok(groups
            .iter()
            .map(|group| null_unknown_fields(group, json!(group.row)))
            .collect())
    }

    /// Describes a group, as `GET /v1/groups/{name}` does.
    ///
    /// # Errors
    /// The group does not exist, the user may not see it, or its coordinator does not answer.
    pub async fn group(&self, name: &str) -> Result<Value, Error> {
        let mut groups = [self.group_without_lag(name, None).await?];
        self.add_lag(&mut groups).await;
        Ok(null_unknown_fields(&groups[0], json!(groups[0])))
    }

    /// Plans or applies a reset of offsets, as `POST /v1/groups/{name}/reset` does.
    ///
    /// # Errors
    /// The request is invalid, the group has members, or the cluster refuses or does not answer.
    pub async fn reset_group(&self, name: &str, reset: &Reset) -> Result<Value, Error> {
        let described = self.group_without_lag(name, None).await;
        let read = described
            .iter()
            .flat_map(|group| &group.offsets)
            .map(|one| one.topic.clone())
            .collect();
        let read = Log::open(self, read).await?;
        let selected = reset.select_partitions(described, |topic| read.topic(topic).is_some())?;
        let topics = selected
            .iter()
            .filter_map(|one| one.split(':').next())
            .map(str::to_owned)
            .collect();
        let log = Log::open(self, topics).await?;
        let outcome = reset
            .apply(&log, name, &selected, Runtime::real().clock.now())
            .await?;
        Ok(json!(outcome))
    }

    /// Deletes a group with its offsets.
    ///
    /// # Errors
    /// The group does not exist or has members, or the cluster refuses or does not answer.
    pub async fn delete_group(&self, name: &str) -> Result<(), Error> {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![wire_string(name)]);
        let action = format!("delete group {name:?}");
        let delete = || async {
            let mut response = self.call(self.coordinator(name).await?, &request).await?;
            codes::check(
                response
                    .results
                    .pop()
                    .ok_or_else(|| codes::missing_result(&action))?
                    .error_code,
                None,
                &action,
            )
        };
        match self.retry(delete).await {
            Err(error) if error.kind == ErrorKind::NotFound => Err(codes::no_group(name)),
            Err(error) if error.kind == ErrorKind::Conflict => check_group_empty(
                &self.group_without_lag(name, None).await?,
                "it can't be deleted",
            )
            .and(Err(error)),
            outcome => outcome,
        }
    }

    pub(crate) async fn committed(&self, group: &str) -> Result<BTreeMap<Partition, i64>, Error> {
        let commits = self.commits(group, false).await?.into_iter();
        Ok(commits.map(|(one, (offset, _))| (one, offset)).collect())
    }

    /// Returns the offsets with their metadata. With `is_stable`, it fails while a transaction has
    /// offsets of the group (KIP-447).
    async fn commits(
        &self,
        group: &str,
        is_stable: bool,
    ) -> Result<BTreeMap<Partition, (i64, String)>, Error> {
        let request = OffsetFetchRequest::default()
            .with_group_id(wire_string(group))
            .with_require_stable(is_stable)
            .with_topics(None);
        let response = self.call(self.coordinator(group).await?, &request).await?;
        let mut found = BTreeMap::new();
        let action = format!("read the offsets of group {group:?}");
        if !exists(response.error_code, &action)? {
            return Ok(found);
        }
        for topic in &response.topics {
            for one in &topic.partitions {
                codes::check(one.error_code, None, &action)?;
                if one.committed_offset >= 0 {
                    found.insert(
                        (topic.name.as_str().to_owned(), one.partition_index),
                        (
                            one.committed_offset,
                            one.metadata.as_deref().unwrap_or_default().to_owned(),
                        ),
                    );
                }
            }
        }
        Ok(found)
    }

    /// Commits offsets without being a member, which a coordinator accepts only for an empty group.
    pub(crate) async fn commit(
        &self,
        group: &str,
        offsets: &BTreeMap<Partition, i64>,
    ) -> Result<(), Error> {
        let mut by_topic = BTreeMap::<&str, Vec<OffsetCommitRequestPartition>>::new();
        for ((topic, index), offset) in offsets {
            let one = OffsetCommitRequestPartition::default()
                .with_partition_index(*index)
                .with_committed_offset(*offset);
            by_topic.entry(topic.as_str()).or_default().push(one);
        }
        let mut request = OffsetCommitRequest::default().with_group_id(wire_string(group));
        for (name, partitions) in by_topic {
            request.topics.push(
                OffsetCommitRequestTopic::default()
                    .with_name(wire_string(name))
                    .with_partitions(partitions),
            );
        }
        for topic in self
            .call(self.coordinator(group).await?, &request)
            .await?
            .topics
        {
            let action = format!(
                "move the offsets of group {group:?} in topic {:?}",
                topic.name.as_str()
            );
            topic
                .partitions
                .iter()
                .try_for_each(|one| codes::check(one.error_code, None, &action))?;
        }
        Ok(())
    }

    async fn listed_groups(&self) -> Result<BTreeMap<String, ListedGroup>, Error> {
        let mut groups = BTreeMap::new();
        for broker in self.metadata(Some(&[])).await?.brokers {
            let listed = self.groups_of_broker(broker.node_id.0).await?;
            groups.extend(
                listed
                    .into_iter()
                    .map(|one| (one.group_id.as_str().to_owned(), one)),
            );
        }
        Ok(groups)
    }

    async fn groups_of_broker(&self, broker: i32) -> Result<Vec<ListedGroup>, Error> {
        let response = self.call(broker, &ListGroupsRequest::default()).await?;
        codes::check(
            response.error_code,
            None,
            &format!("list the groups of broker {broker}"),
        )?;
        Ok(response.groups)
    }

    async fn group_without_lag(
        &self,
        name: &str,
        listed: Option<&ListedGroup>,
    ) -> Result<GroupDetail, Error> {
        let GroupDescription {
            state,
            protocol_type,
            group_type,
            members,
            mut owners,
        } = self.retry(|| self.describe(name, listed)).await?;
        let committed = self.retry(|| self.committed(name)).await?;
        let mut offsets: BTreeMap<Partition, Option<i64>> =
            owners.keys().map(|one| (one.clone(), None)).collect();
        offsets.extend(committed.into_iter().map(|(one, at)| (one, Some(at))));
        let offsets = offsets.into_iter().map(|(partition, offset)| {
            let member = owners.remove(&partition);
            GroupOffset {
                topic: partition.0,
                partition: partition.1,
                offset,
                high_watermark: None,
                lag: None,
                lag_estimated: false,
                member,
            }
        });
        let row = GroupRow {
            group: name.to_owned(),
            state,
            protocol_type,
            group_type,
            ..GroupRow::default()
        };
        Ok(GroupDetail {
            offsets: offsets.collect(),
            ..GroupDetail::new(row, members)
        })
    }

    /// Estimates the lags, because Kafka's protocol gives only offsets.
    async fn add_lag(&self, groups: &mut [GroupDetail]) {
        let read: BTreeSet<Partition> = groups
            .iter()
            .flat_map(|group| &group.offsets)
            .map(|one| (one.topic.clone(), one.partition))
            .collect();
        let read = Vec::from_iter(read);
        let (starts, ends) = tokio::join!(
            self.offsets(&read, Position::LogStart),
            self.offsets(&read, Position::HighWatermark),
        );
        for group in groups {
            for one in &mut group.offsets {
                let partition = (one.topic.clone(), one.partition);
                let start = offset_of(&starts, &partition).unwrap_or(0);
                let from = start.max(one.offset.unwrap_or(0));
                one.high_watermark = offset_of(&ends, &partition).ok();
                one.lag = one.high_watermark.map(|end| (end - from).max(0));
                one.lag_estimated = one.lag > Some(0);
            }
            group.add_up_lags();
        }
    }

    /// Describes a group of any type. Each type has its own request, and only the list of groups
    /// names the type.
    async fn describe(
        &self,
        name: &str,
        listed: Option<&ListedGroup>,
    ) -> Result<GroupDescription, Error> {
        let broker = self.coordinator(name).await?;
        let action = format!("describe group {name:?}");
        if let Some(group) = self.describe_classic(broker, name, &action).await? {
            return Ok(group);
        }
        let listed = match listed {
            Some(listed) => Some(listed.clone()),
            None => self
                .groups_of_broker(broker)
                .await?
                .into_iter()
                .find(|one| one.group_id.as_str() == name),
        };
        let listed = listed.ok_or_else(|| codes::no_group(name))?;
        let mut group = GroupDescription {
            state: listed.group_state.as_str().to_owned(),
            protocol_type: listed.protocol_type.as_str().to_owned(),
            group_type: listed.group_type.to_lowercase(),
            ..GroupDescription::default()
        };
        if group.group_type == "consumer" {
            let request =
                ConsumerGroupDescribeRequest::default().with_group_ids(vec![wire_string(name)]);
            for found in self.call(broker, &request).await?.groups {
                codes::check(found.error_code, found.error_message.as_ref(), &action)?;
                for one in found.members {
                    let assigned = one.assignment.topic_partitions.into_iter();
                    let assigned = assigned
                        .map(|topic| (topic.topic_name.as_str().to_owned(), topic.partitions));
                    group.add_member(
                        [
                            one.member_id.as_str(),
                            one.client_id.as_str(),
                            one.client_host.as_str(),
                        ],
                        assigned.collect(),
                    );
                }
            }
        } else if group.group_type == "share" {
            let request =
                ShareGroupDescribeRequest::default().with_group_ids(vec![wire_string(name)]);
            for found in self.call(broker, &request).await?.groups {
                codes::check(found.error_code, found.error_message.as_ref(), &action)?;
                for one in found.members {
                    group.add_member(
                        [
                            one.member_id.as_str(),
                            one.client_id.as_str(),
                            one.client_host.as_str(),
                        ],
                        Vec::new(),
                    );
                }
            }
        }
        Ok(group)
    }

    async fn describe_classic(
        &self,
        broker: i32,
        name: &str,
        action: &str,
    ) -> Result<Option<GroupDescription>, Error> {
        let mut response = self
            .call(
                broker,
                &DescribeGroupsRequest::default().with_groups(vec![wire_string(name)]),
            )
            .await?;
        let found = response
            .groups
            .pop()
            .ok_or_else(|| codes::missing_result(action))?;
        if !exists(found.error_code, action)? || found.group_state.as_str() == "Dead" {
            return Ok(None);
        }
        let mut group = GroupDescription {
            state: found.group_state.as_str().to_owned(),
            protocol_type: found.protocol_type.as_str().to_owned(),
            group_type: "classic".to_owned(),
            ..GroupDescription::default()
        };
        for one in found.members {
            let assigned = decode_assignment(one.member_assignment).unwrap_or_default();
            group.add_member(
                [
                    one.member_id.as_str(),
                    one.client_id.as_str(),
                    one.client_host.as_str(),
                ],
                assigned,
            );
        }
        Ok(Some(group))
    }
}

impl GroupDescription {
    fn add_member(&mut self, texts: [&str; 3], assigned: Vec<(String, Vec<i32>)>) {
        let [member_id, client_id, client_host] = texts.map(str::to_owned);
        for (topic, indexes) in assigned {
            self.owners.extend(
                indexes
                    .into_iter()
                    .map(|index| ((topic.clone(), index), member_id.clone())),
            );
        }
        self.members.push(GroupMember {
            member_id,
            client_id,
            client_host,
        });
    }
}

/// Checks the error code of a group, and returns whether the group exists.
fn exists(code: i16, action: &str) -> Result<bool, Error> {
    match codes::check(code, None, action) {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(false),
        outcome => outcome.map(|()| true),
    }
}

/// Decodes an assignment of the consumer protocol. Any client can write these bytes, so they are
/// checked first.
fn decode_assignment(mut bytes: Bytes) -> Option<Vec<(String, Vec<i32>)>> {
    // All versions start with the fields of version 0.
    bytes.try_get_i16().ok()?;
    check_blob("ConsumerProtocolAssignment", 0, &bytes).ok()?;
    let assigned = ConsumerProtocolAssignment::decode(&mut bytes, 0)
        .ok()?
        .assigned_partitions;
    Some(
        assigned
            .into_iter()
            .map(|one| (one.topic.as_str().to_owned(), one.partitions))
            .collect(),
    )
}

/// Replaces the fields of a group's JSON that are incomplete by null.
fn null_unknown_fields(group: &GroupDetail, mut json: Value) -> Value {
    if !DESCRIBED_TYPES.contains(&group.row.group_type.as_str()) {
        json["members"] = Value::Null;
    }
    for one in group.offsets.iter().filter(|one| one.lag.is_none()) {
        json["lag"] = Value::Null;
        json["topics"][&one.topic] = Value::Null;
    }
    json
}
