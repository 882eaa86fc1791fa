//! Members and positions of a group, as its coordinator knows them.

use crate::offsets::Committed;
use crate::{Failure, Router};
use millstream_coordinator::Error as CoordinatorError;
use millstream_coordinator::group::share::{ShareKey, UNKNOWN};
use millstream_coordinator::group::subscription::read_assignment;
use millstream_coordinator::group::{Error as GroupError, GroupType};
use millstream_operations::{GroupMember, GroupRow};
use millstream_peer::Call;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Time that the description of a group waits for its share coordinators.
const SHARE_WAIT: Duration = Duration::from_secs(1);

/// A group without its lags.
#[derive(Serialize, Deserialize)]
pub(crate) struct Description {
    pub row: GroupRow,
    pub members: Vec<GroupMember>,
    /// Partitions that are assigned, or whose topic has a commit.
    pub positions: Vec<((String, i32), Position)>,
}

/// Positions of a group by topic and partition.
type Positions = BTreeMap<(String, i32), Position>;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Position {
    /// Committed offset, or the start offset of a share group.
    pub offset: Option<i64>,
    /// Offsets after `offset` that a share group has completed.
    pub completed: u64,
    /// Set if a share group has not begun, and will skip records when it does.
    pub is_undecided: bool,
    pub member: Option<String>,
}

fn assign(positions: &mut Positions, member: &str, topic: &str, partition: i32) {
    let position = positions.entry((topic.to_owned(), partition)).or_default();
    position.member = Some(member.to_owned());
}

impl Router {
    pub(super) async fn described(&self, group: &str) -> Result<Description, Failure> {
        let described = match self.coordinator.describe(group) {
            Err(CoordinatorError::Group(GroupError::OtherProtocol { .. })) => {
                return self.described_consumers(group).await;
            }
            described => described?,
        };
        let mut positions = self.committed_positions(group).await?;
        let image = self.quorum.image();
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
        Ok(Description {
            row,
            members,
            positions: positions.into_iter().collect(),
        })
    }

    /// Describes a group of the consumer protocol (KIP-848) or a share group.
    async fn described_consumers(&self, group: &str) -> Result<Description, Failure> {
        let coordinator = &self.coordinator;
        let (group_type, described, mut positions) = match coordinator.describe_share(group) {
            Ok(described) => (
                GroupType::Share,
                described,
                self.share_positions(group).await?,
            ),
            Err(_) => {
                let described = coordinator.describe_consumer(group)?;
                (
                    GroupType::Consumer,
                    described,
                    self.committed_positions(group).await?,
                )
            }
        };
        let image = self.quorum.image();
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
        Ok(Description {
            row,
            members,
            positions: positions.into_iter().collect(),
        })
    }

    async fn committed_positions(&self, group: &str) -> Result<Positions, Failure> {
        let mut positions = Positions::new();
        for (topic, offsets) in Committed(group.to_owned()).run(self).await? {
            // A consumer that fails on the first record of a partition never commits there.
            if let Some(known) = self.quorum.image().topic_named(&topic) {
                for (index, _) in known.partitions() {
                    positions.entry((topic.clone(), index.0)).or_default();
                }
            }
            for (partition, (offset, _)) in offsets {
                let position = positions.entry((topic.clone(), partition.0)).or_default();
                position.offset = Some(offset.0);
            }
        }
        Ok(positions)
    }

    async fn share_positions(&self, group: &str) -> Result<Positions, Failure> {
        let coordinator = &self.coordinator;
        let image = self.quorum.image();
        let reset = image
            .group_config(group)
            .and_then(|options| options.get("share.auto.offset.reset"));
        let begins_at_start = reset.is_some_and(|reset| reset == "earliest");
        let clock = &self.runtime.clock;
        let deadline = clock.elapsed() + SHARE_WAIT;
        let shared = coordinator.shared_partitions(group);
        let mut positions = Positions::new();
        for (id, partitions) in shared? {
            let Some(topic) = image.topic(id) else {
                continue;
            };
            for partition in partitions {
                let key = ShareKey {
                    group: group.into(),
                    topic: id,
                    partition,
                };
                let summary = tokio::select! {
                    biased;
                    summary = coordinator.find_share_summary(&key) => summary.ok(),
                    () = clock.sleep(deadline.saturating_sub(clock.elapsed())) => None,
                };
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
}
