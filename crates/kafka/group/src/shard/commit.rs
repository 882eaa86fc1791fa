//! Committed offsets: commit, fetch and delete.

use super::Shard;
use crate::classic::Classic;
use crate::consumer::Committer;
use crate::context::{Context, Continuation, write_error};
use crate::effects::{Effects, Producer, Reply, WriteError};
use crate::group::{Group, Membership};
use crate::layout::{Change, Committed};
use crate::offsets;
use crate::request::{
    ByTopic, CommitRequest, FetchRequest, FetchedOffset, GroupType, OffsetCommit,
    OffsetDeleteRequest, PartitionResult,
};
use crate::state::ClassicState;
use crate::{Error, GroupState};
use millstream_types::{Now, TimestampMs, Waiter};
use std::sync::Arc;

impl Shard {
    /// OffsetCommit. Clients without membership (negative generation) create a missing group.
    pub fn commit(&mut self, request: CommitRequest, waiter: Waiter, now: Now) -> Effects {
        self.commit_in(None, request, waiter, now)
    }

    /// TxnOffsetCommit: the offsets take effect when the transaction commits.
    pub fn commit_in_transaction(
        &mut self,
        request: CommitRequest,
        producer: Producer,
        waiter: Waiter,
        now: Now,
    ) -> Effects {
        self.commit_in(Some(producer), request, waiter, now)
    }

    fn commit_in(
        &mut self,
        transaction: Option<Producer>,
        request: CommitRequest,
        waiter: Waiter,
        now: Now,
    ) -> Effects {
        if request.generation >= 0 && !self.groups.contains_key(request.group.as_str()) {
            let error = Error::GroupIdNotFound {
                group: request.group,
            };
            return Effects::answer(waiter, Reply::Offsets(Err(error)));
        }
        let id: Arc<str> = self.group_or_new(&request.group, Some(now)).id.clone();
        self.with_group(&id, now, |group, context| {
            group.commit(transaction, request, waiter, context)
        })
    }

    /// OffsetFetch for one group. Partitions without a commit get the offset -1.
    ///
    /// # Errors
    /// `UnknownMemberId` or `StaleMemberEpoch` for a member of the consumer protocol with a wrong
    /// member epoch.
    pub fn fetch(&self, request: &FetchRequest) -> Result<Vec<ByTopic<FetchedOffset>>, Error> {
        let group = self
            .groups
            .get(request.group.as_str())
            .filter(|group| group.state() != GroupState::Dead);
        if let (Some(Membership::Consumer(consumer)), Some((member, epoch))) =
            (group.map(|group| &group.membership), &request.member)
        {
            consumer.check_fetch(member, *epoch)?;
        }
        let nothing = offsets::Offsets::default();
        let stored = group.map_or(&nothing, |group| &group.offsets);
        let stable = request.require_stable;
        let mut found: Vec<ByTopic<FetchedOffset>> = match &request.topics {
            None => stored.fetch_all(stable),
            Some(topics) => topics
                .iter()
                .map(|topic| ByTopic {
                    topic: topic.topic.clone(),
                    partitions: topic
                        .partitions
                        .iter()
                        .map(|index| stored.fetch(&topic.topic, *index, stable))
                        .collect(),
                })
                .collect(),
        };
        let cluster = self.cluster.latest();
        for topic in &mut found {
            if let Some(current) = cluster.topic(&topic.topic) {
                stored.hide_inherited(topic, current.id, request.topics.is_some());
            }
        }
        if request.topics.is_none() {
            found.retain(|topic| !topic.partitions.is_empty());
        }
        Ok(found)
    }

    /// OffsetDelete.
    pub fn delete_offsets(
        &mut self,
        request: &OffsetDeleteRequest,
        waiter: Waiter,
        now: Now,
    ) -> Effects {
        // The empty group id can hold offsets of clients without a group, but OffsetDelete refuses
        // it.
        if request.group.is_empty() {
            return Effects::answer(waiter, Reply::Offsets(Err(Error::InvalidGroupId)));
        }
        let Some(id) = self
            .groups
            .get_key_value(request.group.as_str())
            .map(|(id, _)| id.clone())
        else {
            let error = match request.group.as_str() {
                "" => Error::InvalidGroupId,
                group => Error::GroupIdNotFound {
                    group: group.to_owned(),
                },
            };
            return Effects::answer(waiter, Reply::Offsets(Err(error)));
        };
        self.with_group(&id, now, |group, context| {
            let answer = group.delete_offsets(request, context);
            context.reply_when_written(waiter, Reply::Offsets(answer));
        })
    }
}

impl Group {
    /// Checks that the client can commit. For a consumer protocol member with an older epoch, the
    /// returned `Committer` checks each partition.
    fn check_commit(
        &self,
        request: &CommitRequest,
        is_transactional: bool,
    ) -> Result<Option<Committer<'_>>, Error> {
        let uses_membership =
            request.generation >= 0 || !request.member.is_empty() || request.instance.is_some();
        match &self.membership {
            Membership::Classic(classic) => {
                check_classic(classic, request, is_transactional).map(|()| None)
            }
            Membership::Share(_) => Err(Error::OtherProtocol {
                group: self.id.to_string(),
                wanted: GroupType::Consumer.name(),
            }),
            Membership::Consumer(consumer) if request.generation < 0 && consumer.is_empty() => {
                Ok(None)
            }
            Membership::Consumer(_) if is_transactional && !uses_membership => Ok(None),
            Membership::Consumer(consumer) => {
                let has_member_epoch = request.has_member_epoch || is_transactional;
                consumer
                    .check_commit(&request.member, request.generation, has_member_epoch)
                    .map(Some)
            }
        }
    }

    fn commit(
        &mut self,
        transaction: Option<Producer>,
        request: CommitRequest,
        waiter: Waiter,
        context: &mut Context<'_>,
    ) {
        match self.commit_changes(&request, transaction.is_some(), context) {
            Ok((changes, answers)) => {
                self.write_offsets(
                    transaction,
                    changes,
                    (waiter, Reply::Offsets(Ok(answers))),
                    context,
                );
            }
            Err(error) => context.reply(waiter, Reply::Offsets(Err(error))),
        }
    }

    fn commit_changes(
        &self,
        request: &CommitRequest,
        is_transactional: bool,
        context: &mut Context<'_>,
    ) -> Result<(Vec<Change>, Vec<ByTopic<PartitionResult>>), Error> {
        let committer = self.check_commit(request, is_transactional)?;
        if let Some(classic) = self.classic()
            && !is_transactional
            && matches!(
                classic.state(),
                ClassicState::Stable | ClassicState::PreparingRebalance
            )
        {
            classic.renew_session(&request.member, context);
        }
        let expires_at = request
            .retention_ms
            .map(|retention_ms| TimestampMs(context.now.wall.0.saturating_add(retention_ms)));
        let max = context.config.offset_metadata_bytes_max;
        let mut changes = Vec::new();
        let mut answers = Vec::with_capacity(request.topics.len());
        for ByTopic { topic, partitions } in &request.topics {
            let mut results = Vec::with_capacity(partitions.len());
            for commit in partitions {
                let partition = commit.partition;
                let bytes = commit.metadata.len();
                if bytes > max {
                    let result = Err(Error::OffsetMetadataTooLarge { bytes, max });
                    results.push(PartitionResult { partition, result });
                    continue;
                }
                // Like Kafka, refuse all partitions if the member cannot commit one of them.
                committer.as_ref().map_or(Ok(()), |committer| {
                    committer.check(topic, partition, context.cluster)
                })?;
                let committed = Some(committed(commit.clone(), context.now.wall, expires_at));
                let group = request.group.clone();
                let topic = topic.clone();
                changes.push(Change::Offset {
                    group,
                    topic,
                    partition,
                    committed,
                });
                results.push(PartitionResult {
                    partition,
                    result: Ok(()),
                });
            }
            answers.push(ByTopic {
                topic: topic.clone(),
                partitions: results,
            });
        }
        Ok((changes, answers))
    }

    /// Writes offset changes and answers with `reply` afterwards.
    fn write_offsets(
        &mut self,
        transaction: Option<Producer>,
        changes: Vec<Change>,
        (waiter, reply): (Waiter, Reply),
        context: &mut Context<'_>,
    ) {
        match self.try_write_offsets_in(transaction, changes, context) {
            Ok(()) => context.reply_when_written(waiter, reply),
            Err(error) => context.reply(waiter, Reply::Offsets(Err(error))),
        }
    }

    pub(super) fn try_write_offsets(
        &mut self,
        changes: Vec<Change>,
        context: &mut Context<'_>,
    ) -> Result<(), Error> {
        self.try_write_offsets_in(None, changes, context)
    }

    fn try_write_offsets_in(
        &mut self,
        transaction: Option<Producer>,
        changes: Vec<Change>,
        context: &mut Context<'_>,
    ) -> Result<(), Error> {
        if changes.is_empty() {
            return Ok(());
        }
        let names: Vec<(String, i32)> = changes
            .iter()
            .filter_map(|change| match change {
                Change::Offset {
                    topic, partition, ..
                } => Some((topic.clone(), *partition)),
                Change::Group { .. }
                | Change::Consumer { .. }
                | Change::Share { .. }
                | Change::Other(_) => None,
            })
            .collect();
        let then = transaction.map_or(Continuation::Nothing, |producer| {
            Continuation::Hold(producer.id)
        });
        let written = context.write_in(transaction, changes, then);
        written.map_err(|_| write_error(&self.id, WriteError::TooLarge))?;
        for (topic, partition) in names {
            self.offsets.begin(&topic, partition);
        }
        Ok(())
    }

    fn delete_offsets(
        &mut self,
        request: &OffsetDeleteRequest,
        context: &mut Context<'_>,
    ) -> Result<Vec<ByTopic<PartitionResult>>, Error> {
        let id = self.id.to_string();
        let state = self.state();
        if state == GroupState::Dead {
            return Err(Error::GroupIdNotFound { group: id });
        }
        if self.group_type() == GroupType::Share {
            return Err(Error::OtherProtocol {
                group: id,
                wanted: GroupType::Consumer.name(),
            });
        }
        if state.is_active() && self.classic().is_some_and(|classic| !classic.is_consumer()) {
            return Err(Error::NonEmptyGroup { group: id, state });
        }
        let mut changes = Vec::new();
        let mut answers = Vec::with_capacity(request.topics.len());
        for ByTopic { topic, partitions } in &request.topics {
            let is_subscribed = self.is_subscribed_to(topic);
            let mut results = Vec::with_capacity(partitions.len());
            for &partition in partitions {
                let result = if is_subscribed {
                    Err(Error::GroupSubscribedToTopic {
                        group: id.clone(),
                        topic: topic.clone(),
                    })
                } else {
                    Ok(())
                };
                if result.is_ok() && self.offsets.contains(topic, partition) {
                    changes.push(offsets::tombstone(&id, topic, partition));
                }
                results.push(PartitionResult { partition, result });
            }
            answers.push(ByTopic {
                topic: topic.clone(),
                partitions: results,
            });
        }
        self.try_write_offsets(changes, context)?;
        Ok(answers)
    }
}

/// Checks that the client can commit to a classic group.
fn check_classic(
    classic: &Classic,
    request: &CommitRequest,
    is_transactional: bool,
) -> Result<(), Error> {
    let group = || classic.id.to_string();
    if classic.state() == ClassicState::Dead {
        return Err(Error::CoordinatorNotAvailable { group: group() });
    }
    if request.generation < 0 && classic.state() == ClassicState::Empty {
        return Ok(());
    }
    if request.generation >= 0 || !request.member.is_empty() || request.instance.is_some() {
        classic.check_member(&request.member, request.instance.as_deref())?;
        classic.check_generation(request.generation)?;
    } else if !is_transactional && classic.state() != ClassicState::Empty {
        return Err(Error::UnknownMemberId {
            group: group(),
            member: request.member.clone(),
        });
    }
    // The member has joined this generation but has not synced, so it cannot own partitions yet.
    if !is_transactional && classic.state() == ClassicState::CompletingRebalance {
        return Err(Error::RebalanceInProgress { group: group() });
    }
    Ok(())
}

fn committed(commit: OffsetCommit, now: TimestampMs, expires_at: Option<TimestampMs>) -> Committed {
    Committed {
        offset: commit.offset,
        leader_epoch: commit.leader_epoch,
        metadata: commit.metadata,
        committed_at: now,
        expires_at,
        topic_id: commit.topic_id,
    }
}
