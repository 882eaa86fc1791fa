//! The round in which the offsets of groups follow the source.

use crate::link::{CONCURRENCY, Link};
use crate::offsets::{Commit, Memo, Situation, plan};
use crate::selection::selects_group;
use crate::state::{Presence, TopicCopy};
use futures::StreamExt;
use millstream_client::{GroupList, GroupListing, GroupProgress};
use millstream_operations::{LinkGroup, LinkGroupState};
use millstream_task::{CommittedOffset, Error, is_pattern};
use millstream_types::{LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// Reason of a group that the link does not concern.
pub const UNRELATED: &str = "it has no offsets in the topics of the link";

/// The writes for one group, and its state after them.
struct GroupPlan {
    writes: Vec<CommittedOffset>,
    memos: BTreeMap<String, Memo>,
    state: LinkGroupState,
    reason: Option<String>,
}

impl Link {
    pub async fn copy_groups(&self) {
        if self.settings.groups.is_empty() {
            self.state.lock().has_groups = true;
            return;
        }
        let _round = self.signals.groups_round.lock().await;
        let listed = self.source.list_groups().await;
        let GroupList { groups, error } = listed.unwrap_or_else(|error| GroupList {
            groups: BTreeMap::new(),
            error: Some(error),
        });
        let calls: Vec<_> = (groups.iter())
            .filter(|(name, _)| selects_group(&self.settings, name))
            .map(|(name, listing)| self.group_row(name, listing))
            .collect();
        let rows = futures::stream::iter(calls).buffered(CONCURRENCY);
        let mut rows: Vec<LinkGroup> = rows.collect().await;
        let mut state = self.state.lock();
        if error.is_none() {
            state.memos.retain(|group, _| groups.contains_key(group));
            let named = self.settings.groups.iter().filter(|name| !is_pattern(name));
            let reason = "the source does not list it; check its name, and give the link's user the permission Describe";
            let missing = named.filter(|name| !groups.contains_key(*name));
            rows.extend(missing.map(|name| not_copied(name, reason)));
        }
        state.has_groups = true;
        state.groups = rows;
        state.group_warning = error.map(|error| format!("some groups are not copied now: {error}"));
    }

    async fn group_row(&self, name: &str, listing: &GroupListing) -> LinkGroup {
        if listing.is_share_group() {
            return not_copied(
                name,
                "it is a share group; set its start here before its members move",
            );
        }
        let row = self.copy_group(name, listing).await;
        row.unwrap_or_else(|error| not_copied(name, &format!("the link tries again: {error}")))
    }

    async fn copy_group(&self, name: &str, listing: &GroupListing) -> Result<LinkGroup, Error> {
        let source = self.source.group_progress(listing).await?;
        let (members, here) = self.router.group_progress(name).await?;
        let mut plan = self.plan_group(name, &source, &here, members > 0);
        if plan.writes.is_empty() || self.router.copy_offsets(name, &plan.writes).await? {
            let mut state = self.state.lock();
            if !plan.memos.is_empty() {
                state
                    .memos
                    .entry(name.to_owned())
                    .or_default()
                    .extend(plan.memos);
            }
        } else {
            plan.state = LinkGroupState::Moved;
        }
        let state = match (source.members, members) {
            (1.., 1..) => LinkGroupState::Both,
            (1.., 0) => plan.state.max(LinkGroupState::Active),
            (0, _) => plan.state,
        };
        Ok(LinkGroup {
            group: name.to_owned(),
            state,
            source_members: source.members,
            members,
            reason: plan.reason,
        })
    }

    fn plan_group(
        &self,
        name: &str,
        source: &GroupProgress,
        here: &BTreeMap<(String, i32), Offset>,
        has_members_here: bool,
    ) -> GroupPlan {
        let state = self.state.lock();
        let mut by_topic = BTreeMap::<&str, Vec<Commit>>::new();
        for (partition, (offset, metadata)) in &source.offsets {
            let copy = state.topics.get(partition.0.as_str());
            by_topic.entry(&partition.0).or_default().push(Commit {
                partition: partition.1,
                source: before_hole(copy, partition.1, Offset(*offset)),
                metadata: metadata.clone(),
                limit: copy.and_then(|copy| limit(copy, partition.1)),
                here: here.get(partition).copied(),
            });
        }
        let mut group = GroupPlan {
            writes: Vec::new(),
            memos: BTreeMap::new(),
            state: LinkGroupState::Ready,
            reason: None,
        };
        let mut unlinked = BTreeSet::new();
        for (topic, commits) in by_topic {
            let Some(copy) = state.topics.get(topic) else {
                unlinked.insert(topic);
                continue;
            };
            if !copy.is_same() && copy.presence != Presence::Unknown {
                group.state = LinkGroupState::NotCopied;
                group.reason = Some(format!(
                    "topic {topic:?} differs from the source, so its offsets can mean other records; set them with `millstream group reset`"
                ));
                continue;
            }
            let memo = state.memos.get(name).and_then(|memos| memos.get(topic));
            let situation = Situation {
                has_members_here,
                is_promoted: !copy.is_linked(),
            };
            let plan = plan(&commits, memo.copied().unwrap_or_default(), situation);
            group
                .writes
                .extend(plan.writes.iter().map(|(index, offset)| CommittedOffset {
                    partition: TopicPartition::new(
                        copy.id,
                        PartitionIndex(commits[*index].partition),
                    ),
                    offset: *offset,
                    leader_epoch: LeaderEpoch::NONE,
                    metadata: commits[*index].metadata.clone(),
                }));
            group.memos.insert(topic.to_owned(), plan.memo);
            group.state = group.state.max(plan.state);
        }
        if group.reason.is_none() && group.memos.is_empty() {
            group.state = LinkGroupState::NotCopied;
            group.reason = Some(UNRELATED.to_owned());
        } else if group.reason.is_none() && !unlinked.is_empty() {
            let topics = Vec::from_iter(unlinked).join(", ");
            group.reason = Some(format!(
                "it also reads topics that the link does not copy: {topics}"
            ));
        }
        group
    }
}

/// Moves an offset back to the end of the copy if no record lies between them.
fn before_hole(copy: Option<&TopicCopy>, partition: i32, offset: Offset) -> Offset {
    let linked = copy.filter(|copy| copy.is_linked());
    let one = linked.and_then(|copy| copy.partitions.get(usize::try_from(partition).ok()?));
    match one.and_then(|one| one.verified_end().zip(one.complete_to())) {
        Some((end, complete_to)) if offset <= complete_to => offset.min(end),
        _ => offset,
    }
}

/// Returns the highest offset that means the same in both clusters, if it is known.
fn limit(copy: &TopicCopy, partition: i32) -> Option<Offset> {
    let index = usize::try_from(partition).ok().filter(|_| copy.is_same())?;
    match &copy.promoted_at {
        Some(ends) => ends.get(index).copied(),
        None => copy.partitions.get(index)?.verified_end(),
    }
}

fn not_copied(group: &str, reason: &str) -> LinkGroup {
    LinkGroup {
        group: group.to_owned(),
        state: LinkGroupState::NotCopied,
        source_members: 0,
        members: 0,
        reason: Some(reason.to_owned()),
    }
}
