//! Waits within a run of `reprocess`. For the run and its members a held writer is done, and a replay
//! ends at its `until`. All others wait for the end of the run.

use super::{Ends, NOT_STARTED, Step, Waiter};
use crate::{DeploymentKey, Error, Host, Replay, TopicView, matches_pattern};
use millstream_types::PartitionIndex;
use std::collections::BTreeSet;

impl Host {
    /// Describes the work that a member has left, after one look. It has none if it has committed
    /// all that it can read, its event time has followed, and its replaced outputs are readable.
    /// Unless `written` is empty, only these inputs count.
    ///
    /// # Errors
    /// `Conflict` if the member is paused, has failed or is deleted.
    pub async fn replay_left(
        &self,
        step: &Step,
        written: &[String],
    ) -> Result<Option<String>, Error> {
        let mut waiter = Waiter {
            is_in_run: true,
            ..Waiter::new(self, 0)
        };
        // The watermarks of the writers come first, so that the member must have followed them.
        let topics = self.inner.context.topics.as_ref();
        let pipeline = self.inner.footprints.pipeline();
        let mut writers = pipeline.writers(&step.key, &step.reads, topics).steps;
        writers.retain(|it| pipeline.has_event_time(&it.key) && self.is_in_run(&it.key));
        for writer in writers {
            let query = self
                .cluster_status_of(&writer.key)
                .await
                .and_then(|it| it.query);
            let watermark = query.and_then(|query| query.watermark_ms);
            waiter
                .watermarks
                .extend(writer.writes.first().cloned().zip(watermark));
        }
        let mut status = self.cluster_status_of(&step.key).await;
        if let Some(status) = &mut status {
            // Its time shows whether a view with windows is done. It can need records from beyond
            // the bound, or a long idle timeout, before it replaces its rows.
            status.recomputing &= status.tasks.iter().all(|task| task.time.is_none());
        }
        let Some(status) = waiter.current(step, status.as_ref())? else {
            return Ok(Some(NOT_STARTED.to_owned()));
        };
        let mut inputs = waiter.inputs(step, status);
        inputs.retain(|name| {
            written.is_empty() || written.iter().any(|it| matches_pattern(it, name))
        });
        let mut ends = Ends::new();
        match waiter
            .left_of_inputs((step, status), &inputs, &mut ends)
            .await
        {
            None => Ok(self.hidden_output(step).await),
            left => Ok(left),
        }
    }

    pub(crate) fn replay_of(&self, key: &DeploymentKey) -> Option<Replay> {
        self.inner.with_stored(key, |it| it.replay.clone())?
    }

    pub(super) fn is_in_run(&self, key: &DeploymentKey) -> bool {
        self.replay_of(key).is_some()
    }

    /// Returns when a deployment is a member of a run.
    pub(super) async fn joins_run(&self, key: &DeploymentKey) {
        let mut stored = self.watch();
        while !self.is_in_run(key) {
            millstream_runtime::next_change(&mut stored).await;
        }
    }

    /// Describes a replaced output whose last records wait for the marker of their transaction.
    async fn hidden_output(&self, step: &Step) -> Option<String> {
        let topics = self.inner.context.topics.as_ref();
        let outputs = step.writes.iter().filter_map(|name| topics.topic(name));
        let replaced: Vec<TopicView> = outputs.filter(|it| it.beginning.run.is_some()).collect();
        for topic in replaced {
            for partition in topic.topic_partitions() {
                let end = topics.log_end(partition).await.ok();
                let readable = topics.bounds(partition).await.ok();
                if end
                    .zip(readable)
                    .is_none_or(|(end, it)| it.high_watermark < end)
                {
                    return Some(format!(
                        "has records in {:?} that are not readable yet",
                        topic.name
                    ));
                }
            }
        }
        None
    }
}

impl Waiter<'_> {
    pub(super) fn replay_of(&self, step: &Step) -> Option<Replay> {
        self.host.replay_of(&step.key)
    }

    pub(super) fn has_stopped(&self, step: &Step) -> bool {
        self.is_in_run && self.replay_of(step).is_some_and(|it| it.has_stopped())
    }

    /// Returns the ends of these inputs for a step.
    pub(super) fn bounded_ends(&self, step: &Step, inputs: &BTreeSet<String>, ends: &Ends) -> Ends {
        let replay = self
            .replay_of(step)
            .filter(|_| self.is_in_run)
            .unwrap_or_default();
        let mut own = Ends::new();
        for name in inputs {
            let all = (0..).map(PartitionIndex).zip(&ends[name]);
            let bounded = all.map(|(at, end)| replay.end(name, at).unwrap_or(*end).min(*end));
            own.insert(name.clone(), bounded.collect());
        }
        own
    }
}
