//! Share states of a share group's partitions. The share coordinator initializes them before
//! partitions are assigned, and deletes them with the offsets, the group or the topic.
//!
//! ```text
//!   nothing --written--> initializing --initialized--> initialized --written--> deleting --deleted--> nothing
//! ```
//!
//! The group sends one request at a time to the share coordinator. Further requests wait or must be
//! retried.

use super::Consumer;
use super::member::Partitions;
use super::stored::{ConsumerChange, ShareTopics, SharedTopic};
use crate::Error;
use crate::cluster::Topic;
use crate::config::PARKED_MAX;
use crate::context::{Context, write_error};
use crate::effects::{Reply, WriteError};
use crate::request::{
    AlterShares, AlteredTopic, DeletedTopic, PartitionResult, PersisterRequest, PersisterResponse,
    ShareHeartbeatRequest, ShareStart,
};
use crate::share::UNKNOWN;
use millstream_types::{TopicId, Waiter};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Pending request to the share coordinator, and the requests that wait for it.
#[derive(Debug, Default)]
pub(crate) struct PersisterCall {
    /// Request to send after the current write.
    next: Option<PersisterRequest>,
    is_in_flight: bool,
    waiting: Vec<PersisterWaiter>,
}

impl PersisterCall {
    pub(super) const fn is_none(&self) -> bool {
        self.next.is_none() && !self.is_in_flight
    }
}

#[derive(Debug)]
enum PersisterWaiter {
    /// A heartbeat whose response, with the member's partitions, waits for the share coordinator.
    Heartbeat(ShareHeartbeatRequest, Waiter),
    Altered(Vec<AlteredTopic>, Waiter),
    Deleted(Vec<DeletedTopic>, Waiter),
}

impl PersisterWaiter {
    fn refused(self, error: &Error) -> (Waiter, Reply) {
        match self {
            Self::Heartbeat(_, waiter) => (waiter, Reply::Heartbeat(Err(error.clone()))),
            Self::Altered(_, waiter) => (waiter, Reply::SharesAltered(Err(error.clone()))),
            Self::Deleted(_, waiter) => (waiter, Reply::SharesDeleted(Err(error.clone()))),
        }
    }
}

impl Consumer {
    /// Returns whether a request to the share coordinator is in progress.
    pub(crate) const fn awaits_persister(&self) -> bool {
        !self.persister.is_none()
    }

    /// Starts to initialize partitions of subscribed topics. Returns whether the member must wait
    /// for them.
    pub(super) fn initialize_missing(
        &mut self,
        request: &ShareHeartbeatRequest,
        context: &mut Context<'_>,
    ) -> bool {
        let mut starts = Vec::new();
        let mut next = (*self.stored.shares()).clone();
        let names: Vec<String> = self
            .stored
            .subscribed_names()
            .into_iter()
            .map(str::to_owned)
            .collect();
        for name in names {
            let Some(topic) = context.cluster.topic(&name) else {
                continue;
            };
            let has = next
                .initialized
                .get(&topic.id)
                .map(|shared| &shared.partitions);
            let missing: BTreeSet<i32> = (0..topic.partitions)
                .filter(|one| has.is_none_or(|has| !has.contains(one)))
                .collect();
            if !missing.is_empty() {
                starts.extend(missing.iter().map(|partition| ShareStart {
                    topic: topic.id,
                    partition: *partition,
                    start: UNKNOWN,
                }));
                next.initialize(topic, &name, missing);
            }
        }
        if starts.is_empty() {
            return false;
        }
        let waits = request.topics.is_some() && self.persister.waiting.len() < PARKED_MAX;
        if self.persister.is_none() {
            self.change_shares(next);
            let group = self.id.clone();
            let state_epoch = self.stored.epoch();
            self.persister.next = Some(PersisterRequest::Initialize {
                group,
                state_epoch,
                starts,
            });
        }
        waits
    }

    pub(super) fn wait_for_persister(&mut self, request: ShareHeartbeatRequest, waiter: Waiter) {
        self.persister
            .waiting
            .push(PersisterWaiter::Heartbeat(request, waiter));
    }

    fn change_shares(&mut self, next: ShareTopics) {
        if *self.stored.shares() != next {
            self.change(ConsumerChange::Shares(Some(Arc::new(next))));
        }
    }

    /// Sends the request after its records are written.
    pub(super) fn send_persister_request(&mut self, context: &mut Context<'_>) {
        if let Some(request) = self.persister.next.take() {
            self.persister.is_in_flight = true;
            context.effects.shares.push(request);
        }
    }

    /// Drops the request after a failed write.
    pub(super) fn drop_persister_request(&mut self, context: &mut Context<'_>) {
        if self.persister.next.take().is_some() {
            let error = write_error(&self.id, WriteError::NotAvailable);
            for (waiter, reply) in std::mem::take(&mut self.persister.waiting)
                .into_iter()
                .map(|one| one.refused(&error))
            {
                context.reply(waiter, reply);
            }
        }
    }

    /// Handles a complete or partial result of the share coordinator.
    pub(crate) fn persister_completed(
        &mut self,
        response: &PersisterResponse,
        context: &mut Context<'_>,
    ) {
        self.persister.is_in_flight = false;
        let mut next = (*self.stored.shares()).clone();
        let is_altered = self
            .persister
            .waiting
            .iter()
            .any(|waiting| matches!(waiting, PersisterWaiter::Altered(..)));
        next.settle(response, is_altered);
        self.change_shares(next);
        for waiting in std::mem::take(&mut self.persister.waiting) {
            match waiting {
                PersisterWaiter::Heartbeat(request, waiter)
                    if !self.stored.has_member(&request.member) =>
                {
                    let error = self.unknown(&request.member);
                    self.answer(waiter, Reply::Heartbeat(Err(error)));
                }
                // The next heartbeat retries. An immediate retry could loop forever.
                PersisterWaiter::Heartbeat(request, waiter) if !response.failed.is_empty() => {
                    let answer = self.try_share_heartbeat(&request, context);
                    self.answer(waiter, Reply::Heartbeat(answer));
                }
                PersisterWaiter::Heartbeat(request, waiter) => {
                    self.share_heartbeat(request, waiter, context)
                }
                PersisterWaiter::Altered(mut topics, waiter) => {
                    topics.iter_mut().for_each(|topic| topic.fail(response));
                    self.answer(waiter, Reply::SharesAltered(Ok(topics)));
                }
                PersisterWaiter::Deleted(mut topics, waiter) => {
                    topics.iter_mut().for_each(|topic| topic.fail(response));
                    self.answer(waiter, Reply::SharesDeleted(Ok(topics)));
                }
            }
        }
    }

    fn check_unused(&self) -> Result<(), Error> {
        let group = || self.id.to_string();
        if !self.is_empty() {
            return Err(Error::NonEmptyGroup {
                group: group(),
                state: crate::GroupState::Stable,
            });
        }
        if self.awaits_persister() {
            return Err(Error::CoordinatorNotAvailable { group: group() });
        }
        Ok(())
    }

    /// Starts to change start offsets.
    pub(crate) fn alter_shares(
        &mut self,
        request: &AlterShares,
        waiter: Waiter,
        context: &mut Context<'_>,
    ) {
        if let Err(error) = self.check_unused() {
            return self.answer(waiter, Reply::SharesAltered(Err(error)));
        }
        let mut next = (*self.stored.shares()).clone();
        let mut starts = Vec::new();
        let mut altered = Vec::new();
        for (name, partitions) in &request.topics {
            let topic = context.cluster.topic(name);
            let mut known = BTreeSet::new();
            let results = partitions.iter().map(|(partition, start)| {
                let found = topic.filter(|topic| (0..topic.partitions).contains(partition));
                let result = match found {
                    Some(topic) => {
                        known.insert(*partition);
                        starts.push(ShareStart {
                            topic: topic.id,
                            partition: *partition,
                            start: *start,
                        });
                        Ok(())
                    }
                    None => Err(unknown_offset(&self.id, name, "a partition")),
                };
                PartitionResult {
                    partition: *partition,
                    result,
                }
            });
            let partitions: Vec<PartitionResult> = results.collect();
            // Like Kafka, create the group even if none of the partitions exists.
            if let Some(topic) = topic.filter(|topic| !known.is_empty() || !next.has(topic.id)) {
                next.initialize(topic, name, known);
            }
            // For an unknown topic only the partitions get errors.
            if topic.is_none() && partitions.is_empty() {
                continue;
            }
            altered.push(AlteredTopic {
                name: name.clone(),
                id: topic.map(|topic| topic.id),
                partitions,
            });
        }
        self.change_shares(next);
        if starts.is_empty() {
            return self.answer(waiter, Reply::SharesAltered(Ok(altered)));
        }
        let group = self.id.clone();
        let state_epoch = self.stored.epoch();
        self.persister.next = Some(PersisterRequest::Initialize {
            group,
            state_epoch,
            starts,
        });
        self.persister
            .waiting
            .push(PersisterWaiter::Altered(altered, waiter));
    }

    /// Starts to delete the offsets of some topics, or of all.
    pub(crate) fn delete_shares(
        &mut self,
        topics: Option<&[String]>,
        waiter: Waiter,
        context: &mut Context<'_>,
    ) {
        if let Err(error) = self.check_unused() {
            return self.answer(waiter, Reply::SharesDeleted(Err(error)));
        }
        let mut next = (*self.stored.shares()).clone();
        let mut partitions = Partitions::new();
        let mut deleted = Vec::new();
        match topics {
            None => partitions = next.delete_all(),
            Some(names) => {
                for name in names {
                    let topic = context.cluster.topic(name);
                    let found = topic.and_then(|topic| Some((topic.id, next.delete(topic)?)));
                    let result = match found {
                        Some((id, of)) => {
                            partitions.insert(id, of);
                            Ok(())
                        }
                        None => Err(unknown_offset(&self.id, name, "an offset")),
                    };
                    let id = topic.filter(|_| result.is_ok()).map(|topic| topic.id);
                    deleted.push(DeletedTopic {
                        name: name.clone(),
                        id,
                        result,
                    });
                }
            }
        }
        if partitions.is_empty() {
            return self.answer(waiter, Reply::SharesDeleted(Ok(deleted)));
        }
        self.change_shares(next);
        self.persister.next = Some(PersisterRequest::Delete {
            group: self.id.clone(),
            partitions,
        });
        self.persister
            .waiting
            .push(PersisterWaiter::Deleted(deleted, waiter));
    }

    /// Removes the states of deleted topics.
    pub(crate) fn share_topics_deleted(
        &mut self,
        names: &BTreeSet<Arc<str>>,
        context: &mut Context<'_>,
    ) {
        let mut next = (*self.stored.shares()).clone();
        // A topic that was recreated under the same name has another id and keeps its state.
        let partitions = next.forget(|name, id| {
            names.contains(name)
                && context
                    .cluster
                    .topic(name)
                    .is_none_or(|topic| topic.id != id)
        });
        if *self.stored.shares() != next {
            self.change_shares(next);
            context.effects.shares.push(PersisterRequest::Forget {
                group: self.id.clone(),
                partitions,
            });
        }
    }
}

fn unknown_offset(group: &str, topic: &str, what: &'static str) -> Error {
    Error::UnknownShareOffset {
        group: group.to_owned(),
        topic: topic.to_owned(),
        what,
    }
}

impl ShareTopics {
    /// Returns whether a partition of the topic has a state or will get one.
    fn has(&self, topic: TopicId) -> bool {
        self.initialized.contains_key(&topic) || self.initializing.contains_key(&topic)
    }

    /// Marks partitions as initializing. If initialization fails, partitions that were already
    /// initialized keep their state.
    fn initialize(&mut self, topic: Topic, name: &str, partitions: BTreeSet<i32>) {
        self.deleting.remove(&topic.id);
        add(&mut self.initializing, topic.id, name, partitions);
    }

    /// Marks a topic's state for deletion. Returns `None` if it has none.
    fn delete(&mut self, topic: Topic) -> Option<BTreeSet<i32>> {
        if let Some(name) = self.deleting.get(&topic.id) {
            // An earlier deletion may be incomplete, so it is repeated.
            let name = name.clone();
            self.initialized.remove(&topic.id);
            self.deleting.insert(topic.id, name);
            return Some((0..topic.partitions).collect());
        }
        let shared = self.initialized.remove(&topic.id)?;
        self.deleting.insert(topic.id, shared.name);
        Some(shared.partitions)
    }

    fn delete_all(&mut self) -> Partitions {
        let mut partitions = Partitions::new();
        let all = std::mem::take(&mut self.initialized)
            .into_iter()
            .chain(std::mem::take(&mut self.initializing));
        for (topic, shared) in all {
            partitions
                .entry(topic)
                .or_default()
                .extend(shared.partitions);
            self.deleting.insert(topic, shared.name);
        }
        partitions
    }

    /// Removes deleted topics. Returns their initialized and initializing partitions.
    fn forget(&mut self, is_gone: impl Fn(&str, TopicId) -> bool) -> Partitions {
        let mut partitions = Partitions::new();
        for topics in [&mut self.initializing, &mut self.initialized] {
            topics.retain(|id, shared| {
                let is_deleted = is_gone(&shared.name, *id);
                if is_deleted {
                    partitions
                        .entry(*id)
                        .or_default()
                        .extend(&shared.partitions);
                }
                !is_deleted
            });
        }
        self.deleting.retain(|id, name| !is_gone(name, *id));
        partitions
    }

    /// Completes successful initializations and deletions. Like Kafka, partitions that were altered
    /// together become initialized only if all succeeded, or if they were initialized before.
    fn settle(&mut self, response: &PersisterResponse, is_altered: bool) {
        for (topic, partitions) in &response.done {
            let name = self
                .initializing
                .get(topic)
                .map(|shared| shared.name.clone());
            match name {
                Some(_) if is_altered && !response.failed.is_empty() => {}
                Some(name) => add(&mut self.initialized, *topic, &name, partitions.clone()),
                None if !response.failed.contains_key(topic) => {
                    self.deleting.remove(topic);
                }
                None => {}
            }
        }
        for (topic, partitions) in &response.done {
            remove(&mut self.initializing, *topic, partitions);
        }
        for (topic, partitions) in &response.failed {
            remove(
                &mut self.initializing,
                *topic,
                &partitions.keys().copied().collect(),
            );
        }
    }
}

fn add(
    topics: &mut BTreeMap<TopicId, SharedTopic>,
    topic: TopicId,
    name: &str,
    partitions: BTreeSet<i32>,
) {
    let shared = topics.entry(topic).or_default();
    name.clone_into(&mut shared.name);
    shared.partitions.extend(partitions);
}

fn remove(topics: &mut BTreeMap<TopicId, SharedTopic>, topic: TopicId, partitions: &BTreeSet<i32>) {
    if let Some(shared) = topics.get_mut(&topic) {
        shared
            .partitions
            .retain(|partition| !partitions.contains(partition));
        if shared.partitions.is_empty() {
            topics.remove(&topic);
        }
    }
}

impl AlteredTopic {
    /// Each partition gets the share coordinator's error.
    fn fail(&mut self, response: &PersisterResponse) {
        let Some(failed) = self.id.and_then(|id| response.failed.get(&id)) else {
            return;
        };
        for one in self.partitions.iter_mut().filter(|one| one.result.is_ok()) {
            one.result = failed
                .get(&one.partition)
                .map_or(Ok(()), |error| Err(error.clone()));
        }
    }
}

impl DeletedTopic {
    /// The topic gets the error of its first failed partition.
    fn fail(&mut self, response: &PersisterResponse) {
        let failed = self
            .id
            .and_then(|id| response.failed.get(&id)?.values().next());
        if let (Ok(()), Some(error)) = (&self.result, failed) {
            self.result = Err(error.clone());
        }
    }
}
