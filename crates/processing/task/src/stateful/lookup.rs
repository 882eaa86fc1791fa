//! Finds the origins of a task in the graph of the deployments.

use super::event_time::{Graph, OriginSet};
use super::mode::Mode;
use super::task::{StatefulTask, TICK};
use super::{InputPartition, InputTime};
use crate::pipeline::Pipeline;
use crate::{DeploymentKey, Error, Origin, Origins, Topics, matches_pattern};
use millstream_types::{ErrorKind, Offset};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Circumstances of the last search for the origins.
pub(super) struct Lookup {
    pub pipeline: Arc<Pipeline>,
    cursors: usize,
    at: Duration,
    /// Steps whose frontiers limit the task's time.
    pub delaying: Vec<DeploymentKey>,
}

impl<M: Mode> StatefulTask<'_, M> {
    /// Returns the origins, if they may have changed since the last call.
    pub(super) fn look_up_origins(&mut self, now: Duration) -> Result<Option<Graph>, Error> {
        if !self.time.state.has_time() {
            return Ok(None);
        }
        if !self.time.state.has_graph() {
            self.time.lookup = None;
        }
        let mut new = Lookup {
            pipeline: self.job.repeats.all.pipeline(),
            cursors: self.inputs.cursors.len(),
            at: now,
            delaying: Vec::new(),
        };
        let last = self.time.lookup.as_ref();
        let has_new_steps = last.is_some_and(|it| !Arc::ptr_eq(&it.pipeline, &new.pipeline));
        let is_recent = last.is_some_and(|it| it.cursors == new.cursors && new.at < it.at + TICK);
        if is_recent && !has_new_steps && !self.has_unknown_origin() {
            return Ok(None);
        }
        self.require_watermarks(&new.pipeline)?;
        let (mut origins, expected) = self.find_origins(&new.pipeline);
        new.delaying = M::steps_upstream(self, &new.pipeline, &mut origins);
        new.delaying
            .retain(|step| new.pipeline.has_event_time(step));
        origins.is_delayed = !new.delaying.is_empty();
        self.time.lookup = Some(new);
        Ok(Some(Graph {
            origins,
            expected,
            has_new_steps,
        }))
    }

    /// Returns the argument of [`super::event_time::Event::Stopped`].
    pub(super) async fn stopped_origins(&self) -> Result<BTreeMap<Origin, bool>, Error> {
        let host = &self.runner.host;
        if !self.plan.has_event_time() || host.replay_of(&self.job.key).is_none() {
            return Ok(BTreeMap::new());
        }
        let topics = self.job.context.topics.as_ref();
        let pipeline = self.job.repeats.all.pipeline();
        let (origins, expected) = self.find_origins(&pipeline);
        let mut known = &expected | &origins.upstream;
        known.extend(self.inputs.cursors.iter().map(|it| Origin::from(it.id)));
        let mut stopped = BTreeMap::new();
        let inputs = self.plan.inputs.iter().enumerate();
        for (input, read) in inputs.filter(|(_, read)| read.time == InputTime::Event) {
            let writers =
                pipeline.writers(&self.job.key, std::slice::from_ref(&read.topic), topics);
            let members = Vec::from_iter(
                writers
                    .steps
                    .iter()
                    .filter_map(|it| host.replay_of(&it.key)),
            );
            let own = self.job.context.replay.as_deref();
            if members.is_empty() && own.is_none() {
                continue;
            }
            let all = Vec::from_iter(known.iter().copied().filter(|it| it.input == input));
            stopped.extend(all.iter().map(|origin| (*origin, false)));
            let bounds = members.iter().chain(own).filter_map(|it| it.until.as_ref());
            let mut bounds = Vec::from_iter(bounds.flatten());
            bounds.retain(|(name, _)| writers.topics.iter().any(|it| matches_pattern(it, name)));
            for (name, until) in bounds {
                for partition in partitions_beyond(topics, name, until).await? {
                    let origin = if *name == read.topic {
                        Origin::from(InputPartition { input, partition })
                    } else {
                        Origin::upstream(input, name, partition)
                    };
                    // Behind other writers, the records can be those of any origin.
                    if expected.contains(&origin) && !pipeline.has_origins(name) {
                        stopped.insert(origin, true);
                    } else {
                        stopped.extend(all.iter().map(|origin| (*origin, true)));
                    }
                }
            }
        }
        Ok(stopped)
    }

    fn require_watermarks(&self, pipeline: &Pipeline) -> Result<(), Error> {
        for input in &self.plan.inputs {
            if input.time == InputTime::Writer && !pipeline.has_watermark(&input.topic) {
                let message = format!(
                    "its event time is the watermark of the query that writes {:?}, but no query with a lateness writes that topic any more; run the statement of {:?} again with OR REPLACE",
                    input.topic, self.job.key.name
                );
                return Err(Error::new(ErrorKind::Invalid, message));
            }
        }
        Ok(())
    }

    fn has_unknown_origin(&self) -> bool {
        let origins = self.time.state.origins();
        self.inputs.cursors.iter().any(|cursor| {
            self.plan.inputs[cursor.id.input].time == InputTime::Event
                && (cursor.new_records()).is_some_and(|new| origins.lacks_any(cursor.id, new))
        })
    }

    /// Returns the steps that can disturb the order of the event times. Sources and links do not.
    pub(super) fn find_steps(
        &self,
        pipeline: &Pipeline,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Vec<DeploymentKey> {
        let inputs = self.plan.inputs.iter();
        let timed = inputs.filter(|input| input.time == InputTime::Event);
        let mut topics = Vec::from_iter(timed.map(|input| input.topic.clone()));
        topics.retain(|topic| is_wanted(topic));
        let writers = pipeline.writers(&self.job.key, &topics, self.job.context.topics.as_ref());
        if writers.is_cycle {
            // The steps of a cycle would wait for each other.
            return Vec::new();
        }
        let steps = writers.steps.into_iter().filter(|it| !it.reads.is_empty());
        steps.map(|step| step.key).collect()
    }

    /// Returns the possible origins, and the expected ones.
    fn find_origins(&self, pipeline: &Pipeline) -> (Origins, OriginSet) {
        let topics = self.job.context.topics.as_ref();
        let writers = pipeline.writers(&self.job.key, &self.plan.timed_topics(), topics);
        let mut origins = Origins {
            has_writers: !writers.steps.is_empty(),
            ..Origins::default()
        };
        let mut expected = OriginSet::new();
        let inputs = self.plan.inputs.iter().enumerate();
        for (input, read) in inputs.filter(|(_, read)| read.time == InputTime::Event) {
            let mut entries = Vec::new();
            for name in pipeline.ancestors(&read.topic, topics) {
                let count = topics.topic(&name).map_or(0, |topic| topic.partitions);
                let all = (0..count).map(|index| Origin::upstream(input, &name, index));
                origins.upstream.extend(all.clone());
                if pipeline.is_entry(&name) {
                    entries.extend(all);
                }
            }
            if entries.is_empty() || pipeline.is_entry(&read.topic) {
                let own = self
                    .inputs
                    .cursors
                    .iter()
                    .map(|cursor| Origin::from(cursor.id));
                entries.extend(own.filter(|id| id.input == input));
            } else if entries.len() == 1 && !self.time.state.has_had_horizon() {
                origins.unmarked.insert(input, entries[0]);
            }
            expected.extend(entries);
        }
        if !origins.has_writers && !self.plan.reads(InputTime::Writer) {
            origins.direct.extend(&expected);
        }
        (origins, expected)
    }
}

/// Returns the indexes of a topic's partitions that have records from `until` on.
async fn partitions_beyond(
    topics: &dyn Topics,
    name: &str,
    until: &[Offset],
) -> Result<Vec<i32>, Error> {
    let mut found = Vec::new();
    let Some(topic) = topics.topic(name) else {
        return Ok(found);
    };
    for (at, partition) in topic.topic_partitions().enumerate() {
        if topics.log_end(partition).await? > until.get(at).copied().unwrap_or_default() {
            found.push(partition.partition.0);
        }
    }
    Ok(found)
}
