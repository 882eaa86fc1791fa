//! The round in which the offsets of groups follow the source.

use crate::link::{CONCURRENCY, Link};
use crate::offsets::{Activity, Commit, Memo, Situation, plan};
use crate::position::Bookmark;
use crate::selection::{is_of_deployment, selects_group, selects_topic};
use crate::state::{Presence, State, TopicCopy};
use futures::StreamExt;
use millstream_kafka_client::{GroupList, GroupListing, GroupProgress};
use millstream_operations::{LinkGroup, LinkGroupCause, LinkGroupState};
use millstream_record::Crc32c;
use millstream_task::{CommittedOffset, Error, is_pattern};
use millstream_types::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// Reason of a group that the link does not concern.
const UNRELATED: &str = "it has no offsets in the topics of the link";
/// Start of the reason of a group whose consumers could skip records here.
const UNCLEAR: &str = "the link can't tell which offsets are right";

/// The writes for one group, and its state after them.
struct GroupPlan {
    writes: Vec<CommittedOffset>,
    memos: BTreeMap<String, Memo>,
    state: LinkGroupState,
    reason: Option<String>,
    cause: Option<LinkGroupCause>,
}

impl GroupPlan {
    const fn ready() -> Self {
        Self {
            writes: Vec::new(),
            memos: BTreeMap::new(),
            state: LinkGroupState::Ready,
            reason: None,
            cause: None,
        }
    }

    /// Keeps the worst state, with its reason.
    fn note(&mut self, state: LinkGroupState, reason: Option<String>) {
        self.note_cause(state, reason, None);
    }

    fn note_cause(
        &mut self,
        state: LinkGroupState,
        reason: Option<String>,
        cause: Option<LinkGroupCause>,
    ) {
        if state > self.state || (state == self.state && self.reason.is_none()) {
            self.state = state;
            self.reason = reason;
            self.cause = cause;
        }
    }

    /// Notes the topics of the group that have no copy, after all others.
    fn note_unlinked(&mut self, topics: &[&str]) {
        if self.memos.is_empty() {
            let cause = Some(LinkGroupCause::Unrelated);
            self.note_cause(LinkGroupState::NotCopied, Some(UNRELATED.to_owned()), cause);
        } else if self.reason.is_none() && !topics.is_empty() {
            self.reason = Some(format!(
                "it also reads topics that the link does not copy: {}",
                topics.join(", ")
            ));
        }
    }

    /// Gives a new copy the offsets that the group had in the deleted one, once it has their records.
    fn restore(&mut self, topic: &str, copy: &TopicCopy, bookmark: &Bookmark) {
        let is_copied =
            |(partition, offset): &(i32, Offset)| limit(copy, *partition) >= Some(*offset);
        if bookmark.offsets.is_empty() {
            let reason = format!(
                "{UNCLEAR}: the group had moved here, but the deleted copy of topic {topic:?} differed from the source. Set its offsets with `millstream group reset` before its consumers start"
            );
            let cause = Some(LinkGroupCause::Unclear);
            self.note_cause(LinkGroupState::NotCopied, Some(reason), cause);
        } else if bookmark.offsets.iter().all(is_copied) {
            for (partition, offset) in &bookmark.offsets {
                self.write(copy, *partition, *offset, "");
            }
            self.note(LinkGroupState::Moved, None);
        } else {
            let reason = format!(
                "it gets its offsets back when the new copy of topic {topic:?} reaches them"
            );
            self.note(LinkGroupState::Behind, Some(reason));
        }
    }

    fn write(&mut self, copy: &TopicCopy, partition: i32, offset: Offset, metadata: &str) {
        self.writes.push(CommittedOffset {
            partition: TopicPartition::new(copy.id, PartitionIndex(partition)),
            offset,
            leader_epoch: LeaderEpoch::NONE,
            metadata: metadata.to_owned(),
        });
    }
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
        let mut names: BTreeSet<String> = groups.keys().cloned().collect();
        if error.is_none() {
            // The offsets of a group that the source has deleted are still here.
            let state = self.state.lock();
            names.extend(state.memos.keys().chain(state.bookmarks.keys()).cloned());
        }
        names.retain(|name| selects_group(&self.settings, name));
        let calls: Vec<_> = (names.iter())
            .map(|name| self.group_row(name, groups.get(name)))
            .collect();
        let rows = futures::stream::iter(calls).buffered(CONCURRENCY);
        let mut rows: Vec<LinkGroup> = rows.collect().await;
        let mut state = self.state.lock();
        if error.is_none() {
            state.memos.retain(|group, _| names.contains(group));
            state.activities.retain(|group, _| names.contains(group));
            let named = self.settings.groups.iter().filter(|name| !is_pattern(name));
            let reason = "the source does not list it; check its name, and give the link's user the permission Describe";
            let missing = named.filter(|name| !names.contains(*name));
            rows.extend(missing.map(|name| not_copied(name, reason)));
        }
        state.objects.are_likely |= groups.keys().any(|name| is_of_deployment(name));
        state.has_groups = true;
        state.groups = rows;
        state.group_warning = error.map(|error| format!("some groups are not copied now: {error}"));
    }

    async fn group_row(&self, name: &str, listing: Option<&GroupListing>) -> LinkGroup {
        if listing.is_some_and(GroupListing::is_share_group) {
            return not_copied(
                name,
                "it is a share group; set its start here before its members move",
            );
        }
        let row = self.copy_group(name, listing).await;
        row.unwrap_or_else(|error| not_copied(name, &format!("the link tries again: {error}")))
    }

    async fn copy_group(
        &self,
        name: &str,
        listing: Option<&GroupListing>,
    ) -> Result<LinkGroup, Error> {
        let source = match listing {
            Some(listing) => self.source.group_progress(listing).await?,
            None => GroupProgress {
                members: 0,
                offsets: BTreeMap::new(),
            },
        };
        let (members, here) = self.router.group_progress(name).await?;
        let mut plan = self.plan_group(name, &source, &here, members > 0);
        if plan.writes.is_empty() || self.router.copy_offsets(name, &plan.writes).await? {
            let memos = &mut self.state.lock().memos;
            if !plan.memos.is_empty() {
                let own = memos.entry(name.to_owned()).or_default();
                own.append(&mut plan.memos);
            } else if listing.is_none() {
                memos.remove(name);
            }
        } else {
            plan.note(LinkGroupState::Moved, None);
        }
        let now = self.elapsed();
        let activity = self.note_activity(name, &source);
        if activity.is_running(now) {
            plan.note(LinkGroupState::Active, None);
            if members > 0 {
                plan.state = LinkGroupState::Both;
            }
        }
        let unseen = activity.changed_at.map(|at| {
            format!(
                "it has committed in the source without members {} seconds ago, so the link can't see whether its consumers have stopped; check that before they start here",
                now.saturating_sub(at).as_secs()
            )
        });
        Ok(LinkGroup {
            group: name.to_owned(),
            state: plan.state,
            cause: plan.cause,
            source_members: source.members,
            members,
            reason: plan
                .reason
                .or(unseen.filter(|_| plan.state != LinkGroupState::Moved)),
        })
    }

    fn note_activity(&self, name: &str, source: &GroupProgress) -> Activity {
        let mut sum = Crc32c::new();
        for (offset, _) in source.offsets.values() {
            sum.update(&offset.to_be_bytes());
        }
        let sum = (source.members == 0).then_some(sum.finish());
        let activities = &mut self.state.lock().activities;
        let before = activities.get(name).copied();
        // The deletion of a group is no commit.
        let before = before.filter(|_| !source.offsets.is_empty());
        let activity = Activity::after(before, sum, self.elapsed());
        activities.insert(name.to_owned(), activity);
        activity
    }

    fn plan_group(
        &self,
        name: &str,
        source: &GroupProgress,
        here: &BTreeMap<(String, i32), Offset>,
        has_members_here: bool,
    ) -> GroupPlan {
        let state = &mut *self.state.lock();
        let image = self.router.quorum.image();
        let mut group = GroupPlan::ready();
        let mut unlinked = Vec::new();
        let before = state.bookmarks.remove(name).unwrap_or_default();
        let mut bookmarks = before.clone();
        let mut by_topic = commits_by_topic(state, source, here);
        for topic in before.keys() {
            by_topic.entry(topic.as_str()).or_default();
        }
        for (topic, commits) in by_topic {
            // Offsets that have gone with their topic must not look like a deleted group.
            let Some(copy) =
                (state.topics.get(topic)).filter(|copy| image.topic(copy.id).is_some())
            else {
                if state.refusals.contains_key(topic) || selects_topic(&self.settings, topic) {
                    let reason = format!(
                        "it reads the topic {topic:?}, which has no copy, so its offsets there are missing; have that topic copied, or set them with `millstream group reset`"
                    );
                    group.note(LinkGroupState::NotCopied, Some(reason));
                }
                unlinked.push(topic);
                continue;
            };
            let memo = state.memos.get(name).and_then(|memos| memos.get(topic));
            let memo = memo.copied().unwrap_or_default();
            if let Some(bookmark) = before.get(topic).filter(|one| is_due(one, copy, &commits)) {
                group.restore(topic, copy, bookmark);
                group.memos.insert(topic.to_owned(), memo);
                continue;
            }
            bookmarks.remove(topic);
            bookmarks.extend(bookmark(copy, &commits, memo).map(|one| (topic.to_owned(), one)));
            if !copy.is_same() && copy.presence != Presence::Unknown {
                // Only the offsets that the source has are in doubt.
                if commits.iter().any(|one| one.source.is_some()) {
                    let reason = format!(
                        "topic {topic:?} differs from the source, so its offsets can mean other records; set them with `millstream group reset`"
                    );
                    group.note(LinkGroupState::NotCopied, Some(reason));
                }
                continue;
            }
            let situation = Situation {
                has_members_here,
                is_promoted: !copy.is_linked(),
            };
            let plan = plan(&commits, memo, situation);
            for (at, offset) in plan.writes {
                group.write(copy, commits[at].partition, offset, &commits[at].metadata);
            }
            group.memos.insert(topic.to_owned(), plan.memo);
            let is_unclear = plan.state == LinkGroupState::NotCopied;
            let differing = plan.differing.filter(|_| is_unclear || !has_members_here);
            let reason = differing.map(|at| difference(name, topic, &commits[at], is_unclear));
            let cause = (is_unclear && reason.is_some()).then_some(LinkGroupCause::Unclear);
            group.note_cause(plan.state, reason, cause);
        }
        if !bookmarks.is_empty() {
            state.bookmarks.insert(name.to_owned(), bookmarks);
        }
        group.note_unlinked(&unlinked);
        group
    }
}

fn bookmark(copy: &TopicCopy, commits: &[Commit], memo: Memo) -> Option<Bookmark> {
    let offsets = commits
        .iter()
        .filter_map(|one| Some((one.partition, one.here?)));
    (copy.is_linked() && memo.has_moved(commits)).then(|| Bookmark {
        copy: copy.id,
        source: copy.source_id,
        offsets: offsets.collect(),
    })
}

/// Returns whether `copy` is a new copy of the bookmark's topic, in which the group has no offsets.
fn is_due(bookmark: &Bookmark, copy: &TopicCopy, commits: &[Commit]) -> bool {
    bookmark.copy != copy.id
        && [copy.source_id, TopicId::ZERO].contains(&bookmark.source)
        && commits.iter().all(|one| one.here.is_none())
}

/// Returns the commits of the source, and those that the group has only here in a copy.
fn commits_by_topic<'a>(
    state: &State,
    source: &'a GroupProgress,
    here: &'a BTreeMap<(String, i32), Offset>,
) -> BTreeMap<&'a str, Vec<Commit>> {
    let mut partitions: BTreeSet<&(String, i32)> = here.keys().collect();
    partitions.retain(|(topic, _)| state.topics.contains_key(topic.as_str()));
    partitions.extend(source.offsets.keys());
    let mut by_topic = BTreeMap::<&str, Vec<Commit>>::new();
    for partition in partitions {
        let copy = state.topics.get(partition.0.as_str());
        let commit = source.offsets.get(partition);
        by_topic.entry(&partition.0).or_default().push(Commit {
            partition: partition.1,
            source: commit.map(|(offset, _)| Offset(*offset)),
            metadata: commit.map(|(_, text)| text.clone()).unwrap_or_default(),
            limit: copy.and_then(|copy| limit(copy, partition.1)),
            here: here.get(partition).copied(),
        });
    }
    by_topic
}

/// Explains an offset here that the link leaves different from that of the source.
fn difference(group: &str, topic: &str, commit: &Commit, is_unclear: bool) -> String {
    let shown = |offset: Option<Offset>| offset.map_or("none".to_owned(), |at| at.to_string());
    let fact = if is_unclear {
        UNCLEAR
    } else {
        "it has committed here"
    };
    format!(
        "{fact}: partition {} of topic {topic:?} has the offset {} here and {} in the source. Unless the group has really moved, run `millstream group delete {group}` here before its consumers start, and the link copies the source's offsets again",
        commit.partition,
        shown(commit.here),
        shown(commit.source)
    )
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
        cause: None,
    }
}
