//! Runs the [steps of a member](crate::deployment::replay) on its owner, and replaces topics.

use super::Host;
use super::entry::Entry;
use crate::input::pattern::Subscription;
use crate::stateful::changelog;
use crate::{
    Deployment, DeploymentKey, Error, OwnerRequest, Replay, ReplayStep, ResetTo, StatefulMode,
    TopicView, Work, matches_pattern,
};
use millstream_types::{Beginning, ErrorKind, Offset};
use std::collections::BTreeMap;

impl Host {
    /// Changes the part of a deployment in a run. Any node can call it.
    ///
    /// # Errors
    /// `NotFound`, and `Conflict` if it joins while it is in another run. After other errors the
    /// call can be repeated.
    pub async fn replay(&self, key: &DeploymentKey, step: ReplayStep) -> Result<(), Error> {
        if step == ReplayStep::Leave && self.deployment(key).is_none() {
            return Ok(());
        }
        self.existing(key)?;
        let node = self.inner.node_of(key);
        let key = key.clone();
        self.ask(node, OwnerRequest::Replay { key, step }).await?;
        self.catch_up_with_others().await;
        Ok(())
    }

    /// Cuts topics at their ends in one step, marks them with `run`, and deletes their records. A
    /// topic that has this cut or a later one keeps its beginning. All writers must be held.
    ///
    /// # Errors
    /// Errors of the log. The call must be repeated then.
    pub async fn replace_topics(&self, names: &[String], run: &str, cut: u64) -> Result<(), Error> {
        let topics = self.inner.context.topics.as_ref();
        let mut beginnings = Vec::new();
        for topic in self.topics_named(names) {
            let offsets = self.settled_ends(&topic).await?;
            let run = Some(run.to_owned());
            beginnings.push((topic.id, Beginning { offsets, cut, run }));
        }
        topics.set_beginnings(beginnings).await
    }

    /// Removes the mark of [`Self::replace_topics`], so that queries and tables read the topics.
    ///
    /// # Errors
    /// Errors of the metadata.
    pub async fn release_topics(&self, names: &[String]) -> Result<(), Error> {
        let all = self.topics_named(names).into_iter();
        let released = Vec::from_iter(all.map(|topic| (topic.id, Beginning::default())));
        self.inner.context.topics.set_beginnings(released).await
    }

    pub(super) async fn replay_here(
        &self,
        key: &DeploymentKey,
        step: ReplayStep,
    ) -> Result<(), Error> {
        let entry = self.entry(&self.existing(key)?)?;
        let _turn = entry.replay_turn.lock().await;
        self.inner.store.refresh();
        let stored = self.existing(key)?;
        let next = match (step, stored.replay.clone()) {
            (ReplayStep::Join { run }, None) => Some(Replay {
                run,
                ..Replay::default()
            }),
            (ReplayStep::Join { run }, Some(replay)) if replay.run != run => {
                let message = format!(
                    "{} {:?} is a part of the reprocessing of {}: wait for its end",
                    key.kind.as_str(),
                    key.name,
                    replay.run
                );
                return Err(Error::new(ErrorKind::Conflict, message));
            }
            (ReplayStep::Hold, Some(replay)) => Some(self.hold(&entry, replay).await?),
            (ReplayStep::Rewind { cut, written, kept }, Some(mut replay))
                if replay.is_held && replay.cut < cut =>
            {
                if let Some(until) = &mut replay.until {
                    until.retain(|topic, _| !written.iter().any(|it| matches_pattern(it, topic)));
                }
                let replay = Some(Replay {
                    cut,
                    kept,
                    ..replay
                });
                // No task runs before the cut is stored, so a second reset repeats no record.
                let rewound = Deployment {
                    replay: replay.clone(),
                    ..stored
                };
                Box::pin(self.reset_stored(rewound, ResetTo::Earliest)).await?;
                replay
            }
            (ReplayStep::Start, Some(replay)) => Some(Replay {
                is_held: false,
                ..replay
            }),
            (ReplayStep::Skip { topics }, Some(replay)) if replay.is_held => {
                return self.skip_to_ends(&stored, &topics).await;
            }
            (ReplayStep::Leave, _) => None,
            _ => return Ok(()),
        };
        self.store_replay(&entry, next).await
    }

    /// Stops the tasks, and returns the replay with its `until`.
    async fn hold(&self, entry: &Entry, mut replay: Replay) -> Result<Replay, Error> {
        replay.is_held = true;
        self.store_replay(entry, Some(replay.clone())).await?;
        // The positions are unknown while a command is pending.
        Box::pin(self.finish_here(&entry.key)).await?;
        let mut slot = self.inner.lock_owned(entry).await?;
        self.stop_tasks(entry, &mut slot).await?;
        if replay.until.is_none() {
            replay.until = Some(self.bounded_positions(&self.existing(&entry.key)?).await?);
        }
        Ok(replay)
    }

    /// Returns the positions in the inputs that a replay must not read further. The records of a
    /// lookup table cause no results, unless a view corrects its rows for them.
    async fn bounded_positions(
        &self,
        stored: &Deployment,
    ) -> Result<BTreeMap<String, Vec<Offset>>, Error> {
        let mut until = BTreeMap::new();
        if stored.key.kind.is_external() || stored.key.kind.has_lanes() {
            return Ok(until);
        }
        let kind = self.kind(stored.key.kind)?;
        let inputs = match kind.work(stored).await? {
            Work::Operator(plan) => {
                let subscription = Subscription::of(&plan, kind.as_ref());
                let mut found = subscription.matching(self.inner.context.topics.as_ref());
                found.extend(self.topics_named(&subscription.names));
                found
            }
            Work::Stateful(mut plan) => {
                changelog::settle(self.inner.context.topics.as_ref(), &stored.key).await?;
                let corrects = matches!(
                    plan.mode,
                    StatefulMode::View {
                        has_lateness: false
                    }
                );
                plan.inputs.retain(|input| corrects || !input.is_table);
                self.topics_named(&plan.input_topics())
            }
            Work::Source(_) | Work::FanOut(_) | Work::Lake(_) | Work::OnDemand => Vec::new(),
        };
        // Only a member of an abandoned run is suspended, and has not read on since.
        let abandoned = (stored.restore_hold.as_ref()).and(stored.last_replay.as_ref());
        for topic in inputs {
            let mut offsets = Vec::new();
            for partition in topic.topic_partitions() {
                let reached = abandoned.and_then(|it| it.end(&topic.name, partition.partition));
                let position = self.position(&stored.key, partition, false).await?;
                offsets.push(position.max(reached.unwrap_or_default()));
            }
            until.insert(topic.name, offsets);
        }
        Ok(until)
    }

    async fn skip_to_ends(&self, stored: &Deployment, names: &[String]) -> Result<(), Error> {
        let inputs = self.kind(stored.key.kind)?.footprint(stored).inputs;
        let mut topics = self.topics_named(names);
        topics.retain(|topic| inputs.iter().any(|it| matches_pattern(it, &topic.name)));
        for topic in topics {
            for (index, end) in (0..).zip(self.settled_ends(&topic).await?) {
                let to = Some(ResetTo::Offset(end));
                Box::pin(self.reset_partition(&stored.key, (&topic.name, index), to)).await?;
            }
        }
        Ok(())
    }

    async fn store_replay(&self, entry: &Entry, replay: Option<Replay>) -> Result<(), Error> {
        let slot = self.inner.lock_owned(entry).await?;
        let stored = self.existing(&entry.key)?;
        let mut result = Ok(());
        if stored.replay != replay {
            result = self
                .store_as_owner(entry, Some(stored.with_replay(replay)))
                .await;
        }
        drop(slot);
        self.inner.reconcile_needed.notify_one();
        result
    }

    /// Returns the ends of a topic, once the transactions before them have ended.
    async fn settled_ends(&self, topic: &TopicView) -> Result<Vec<Offset>, Error> {
        let topics = self.inner.context.topics.as_ref();
        let mut ends = Vec::new();
        for partition in topic.topic_partitions() {
            ends.push(topics.settled_offsets(partition).await?.end);
        }
        Ok(ends)
    }

    fn topics_named(&self, names: &[String]) -> Vec<TopicView> {
        let topics = &self.inner.context.topics;
        names.iter().filter_map(|name| topics.topic(name)).collect()
    }

    async fn catch_up_with_others(&self) {
        if let Some(owners) = self.inner.owners.get() {
            owners.catch_up().await;
        }
        self.inner.store.refresh();
    }
}
