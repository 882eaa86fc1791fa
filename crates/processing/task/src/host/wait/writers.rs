//! The wait of a stateful task for the writers of its inputs. It runs beside the task, has no
//! timeout, and outlasts a paused or failed writer.

use super::{Frontiers, Step, Waiter, graph};
use crate::pipeline::Writers;
use crate::status::most_severe;
use crate::{DeploymentKey, DeploymentStatus, Held, Host, State, matches_pattern};
use millstream_runtime::{Backoff, Publish};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;

/// Limits of the pause between two looks at a paused or failed writer. A change of the stored
/// deployments ends it, but a failed task can start again without one.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// State of a wait for writers.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Upstream {
    Waiting(Option<Held>),
    /// The writers are done. Those with event time have committed these watermarks, by topic,
    /// and these frontiers.
    Passed(BTreeMap<String, i64>, Frontiers),
}

/// The task for which a [`Waiter`] runs.
pub(super) struct Reader<'a> {
    pub writers: &'a Writers,
    state: &'a watch::Sender<Upstream>,
}

impl Host {
    /// Starts a wait for the deployments upstream of `inputs`. It ends with its receiver.
    pub(crate) fn await_writers(
        &self,
        reader: DeploymentKey,
        inputs: Vec<String>,
    ) -> watch::Receiver<Upstream> {
        let (state, receiver) = watch::channel(Upstream::Waiting(None));
        let host = self.clone();
        self.inner.tasks.spawn_until_stopped("writers", async move {
            tokio::select! {
                biased;
                () = state.closed() => {}
                () = host.pass_writers(&reader, &inputs, &state) => {}
            }
        });
        receiver
    }

    async fn pass_writers(
        &self,
        reader: &DeploymentKey,
        inputs: &[String],
        state: &watch::Sender<Upstream>,
    ) {
        let context = &self.inner.context;
        let id = context.runtime.random.next_u64();
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            let pipeline = self.inner.footprints.pipeline();
            let writers = &pipeline.writers(reader, inputs, context.topics.as_ref());
            let stages = graph::stages(writers.steps.iter().collect());
            let is_in_run = self.is_in_run(reader);
            let mut waiter = Waiter {
                reader: Some(Reader { writers, state }),
                is_in_run,
                ..Waiter::new(self, id)
            };
            let passed = tokio::select! {
                biased;
                passed = waiter.pass_all(&stages) => passed,
                // A reader that joins a run must not wait for the writers that the run holds.
                () = self.joins_run(reader), if !is_in_run => continue,
            };
            if passed.is_ok() {
                state.publish(Upstream::Passed(waiter.watermarks, waiter.frontiers));
                return;
            }
            context.runtime.clock.sleep(RETRY_MIN).await;
            tokio::select! {
                biased;
                () = self.inner.footprints.changed(&pipeline) => backoff.reset(),
                () = context.runtime.clock.sleep(backoff.next_delay()) => {}
            }
        }
    }
}

impl Reader<'_> {
    /// Reports the step that holds the reader, with its state if it has stopped.
    pub fn report(&self, step: &Step, stopped: Option<&str>) {
        let new = Upstream::Waiting(Some(Held {
            writer: Some(format!("{}/{}", step.key.kind.as_str(), step.key.name)),
            reason: stopped.unwrap_or("has not caught up").to_owned(),
            is_stopped: stopped.is_some(),
            seconds: 0,
        }));
        self.state
            .publish_if(|state| std::mem::replace(state, new) != *state);
    }

    /// Removes the tasks of a rule's targets that do not lead to the reader.
    pub fn drop_other_lanes(&self, status: &mut DeploymentStatus) {
        if !status.key.kind.has_lanes() || status.tasks.is_empty() {
            return;
        }
        let read = &self.writers.topics;
        let is_read = |topic: &str| read.iter().any(|name| matches_pattern(name, topic));
        let tasks = &mut status.tasks;
        tasks.retain(|task| task.output.as_deref().is_some_and(is_read));
        status.state = most_severe(tasks.iter().map(|task| task.state)).unwrap_or(State::Running);
    }
}
