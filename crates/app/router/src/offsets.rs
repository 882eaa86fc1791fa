//! Committed offsets of groups, at the coordinator of each group.

use crate::error::{coordinator_error, unavailable};
use crate::{Failure, Router};
use millstream_coordinator::group::{ByTopic, OffsetCommit};
use millstream_coordinator::{Error as CoordinatorError, partition_of};
use millstream_metadata::owners::Ownership;
use millstream_peer::{Api, Call};
use millstream_task::{CommittedOffset, Error};
use millstream_types::internal_topics::OFFSETS_TOPIC;
use millstream_types::{ErrorKind, LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

impl Router {
    /// Runs a call on the coordinator of a group. Creates the offsets topic if necessary.
    pub(crate) async fn at_coordinator<C: Call<Service = Self>>(
        &self,
        group: &str,
        call: &C,
    ) -> Result<C::Answer, Error> {
        let created = self.coordinator.partition_of(group).await;
        created.map_err(|error| coordinator_error(&error))?;
        let partition = self.offsets_partition(group).ok_or_else(no_offsets_topic)?;
        self.at_leader(partition, call).await
    }

    /// Returns the partition that holds a group. No group exists before the offsets topic does.
    pub(crate) fn offsets_partition(&self, group: &str) -> Option<TopicPartition> {
        let image = self.quorum.image();
        let topic = image.topic_named(OFFSETS_TOPIC)?;
        let index = partition_of(group, i32::try_from(topic.partitions.len()).ok()?);
        Some(TopicPartition::new(topic.id, index))
    }

    /// Refuses a group of another node, for which the coordinator would wait in vain.
    pub(crate) fn check_coordinates(&self, group: &str) -> Result<(), Failure> {
        let partition = self.offsets_partition(group);
        self.check_taken_over(partition.ok_or_else(|| Failure::Refused(no_offsets_topic()))?)
    }

    /// Checks that the coordinator of this node has a partition of the offsets topic.
    pub(crate) fn check_taken_over(&self, partition: TopicPartition) -> Result<(), Failure> {
        if self.coordinator.coordinates(partition.partition) {
            return Ok(());
        }
        let error = unavailable(format!(
            "partition {} of {OFFSETS_TOPIC} is not open on node {}: try again; if that lasts, that node's log has the cause",
            partition.partition,
            self.quorum.node_id()
        ));
        match self.led(partition) {
            Err(Failure::Failed(_)) => Err(Failure::Failed(error)),
            _ => Err(Failure::Refused(error)),
        }
    }
}

fn no_offsets_topic() -> Error {
    unavailable(format!("there is no {OFFSETS_TOPIC} yet: try again"))
}

/// Commits offsets outside of a transaction.
#[derive(Serialize, Deserialize)]
pub(crate) struct Commit {
    group: String,
    sender: Option<Ownership>,
    offsets: Vec<NamedOffset>,
}

#[derive(Serialize, Deserialize)]
struct NamedOffset {
    topic: String,
    partition: TopicPartition,
    offset: Offset,
    leader_epoch: LeaderEpoch,
    metadata: String,
}

impl Commit {
    pub fn new(router: &Router, group: &str, offsets: &[CommittedOffset]) -> Result<Self, Error> {
        let image = router.quorum.image();
        let named = |one: &CommittedOffset| {
            let id = one.partition.topic;
            let topic = image.topic(id).ok_or_else(|| {
                let message = format!("the topic with the id {id} was deleted");
                Error::new(ErrorKind::NotFound, message)
            })?;
            Ok(NamedOffset {
                topic: topic.name.to_string(),
                partition: one.partition,
                offset: one.offset,
                leader_epoch: one.leader_epoch,
                metadata: one.metadata.clone(),
            })
        };
        Ok(Self {
            group: group.to_owned(),
            sender: router.sender()?,
            offsets: offsets.iter().map(named).collect::<Result<_, Error>>()?,
        })
    }

    /// Returns the coordinator's answer, if this node has the group.
    pub async fn write(&self, node: &Router) -> Result<Result<(), CoordinatorError>, Failure> {
        node.check_coordinates(&self.group)?;
        node.check_sender(self.sender.as_ref())?;
        let topics = self.by_topic();
        Ok(node.coordinator.commit_as_admin(&self.group, topics).await)
    }

    /// Groups the offsets by topic for the coordinator.
    pub fn by_topic(&self) -> Vec<ByTopic<OffsetCommit>> {
        let mut topics: BTreeMap<&str, Vec<OffsetCommit>> = BTreeMap::new();
        for one in &self.offsets {
            topics.entry(&one.topic).or_default().push(OffsetCommit {
                partition: one.partition.partition.0,
                offset: one.offset,
                leader_epoch: one.leader_epoch,
                metadata: one.metadata.clone(),
                topic_id: one.partition.topic,
            });
        }
        let topics = topics.into_iter().map(|(topic, partitions)| ByTopic {
            topic: topic.to_owned(),
            partitions,
        });
        topics.collect()
    }
}

impl Call for Commit {
    const API: Api = Api::Commit;
    /// A late copy would overwrite a newer commit.
    const IS_REPEATABLE: bool = false;
    type Service = Router;
    type Answer = ();

    async fn run(&self, node: &Router) -> Result<(), Failure> {
        Ok(self.write(node).await??)
    }
}

/// Returns all committed offsets of a group with their leader epochs, by topic and partition.
#[derive(Serialize, Deserialize)]
pub(crate) struct Committed(pub String);

impl Call for Committed {
    const API: Api = Api::Committed;
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = BTreeMap<String, BTreeMap<PartitionIndex, (Offset, LeaderEpoch)>>;

    async fn run(&self, node: &Router) -> Result<Self::Answer, Failure> {
        node.check_coordinates(&self.0)?;
        let fetched = node.coordinator.fetch_as_admin(&self.0, None).await?;
        let topics = fetched.into_iter().map(|topic| {
            let committed = topic
                .partitions
                .iter()
                .filter(|one| one.offset >= Offset::ZERO);
            let offsets = committed.map(|one| {
                (
                    PartitionIndex(one.partition),
                    (one.offset, one.leader_epoch),
                )
            });
            (topic.topic, offsets.collect())
        });
        Ok(topics.collect())
    }
}

/// Deletes the group of a deployment, if it exists.
#[derive(Serialize, Deserialize)]
pub(crate) struct DeleteOffsets(pub String, pub Option<Ownership>);

impl Call for DeleteOffsets {
    const API: Api = Api::DeleteOffsets;
    const IS_REPEATABLE: bool = false;
    type Service = Router;
    type Answer = ();

    async fn run(&self, node: &Router) -> Result<(), Failure> {
        node.check_coordinates(&self.0)?;
        node.check_sender(self.1.as_ref())?;
        match node.coordinator.delete_as_admin(&self.0).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            outcome => Ok(outcome?),
        }
    }
}
