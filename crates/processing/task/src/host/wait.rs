//! Waits until everything that was written before has passed a part of the pipeline.
//!
//! The steps are visited in stages, writers before their readers. A source is done when it has
//! passed a new barrier. Any other step is done when it has committed the ends that its inputs had
//! after their writers were done. At last the outputs must be readable.

mod graph;
mod replay;
mod verdict;
mod writers;

pub use graph::Step;
pub(crate) use graph::upstream;
pub(crate) use writers::Upstream;

use super::Host;
use crate::{
    DeploymentKey, DeploymentState, DeploymentStatus, Error, OwnerRequest, State, TopicView,
    expand_pattern, is_pattern, matches_pattern,
};
use futures::future::{join_all, try_join_all};
use graph::Stage;
use millstream_types::{ErrorKind, Offset};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Pauses between two looks at the steps. They grow with the time that a stage has taken.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Ratio of the time that a stage has taken to the next pause.
const PAUSES_PER_WAIT: u32 = 10;

const NOT_STARTED: &str = "has not started yet, or its node does not answer";

/// End offset of each partition, by topic name.
type Ends = BTreeMap<String, Vec<Offset>>;

/// Committed frontiers of the shards of each step.
type Frontiers = BTreeMap<DeploymentKey, Vec<crate::Frontier>>;

/// Parameters of [`Host::wait`].
pub struct Wait {
    /// All deployments that can be awaited.
    pub steps: Vec<Step>,
    /// Deployments to wait for, with all that are upstream of them.
    pub keys: BTreeSet<DeploymentKey>,
    /// Topics to wait for, which stand for their writers.
    pub topics: Vec<String>,
    /// Longest wait.
    pub timeout: Duration,
    /// Set to leave out sources, and steps that do not run without errors.
    pub is_lenient: bool,
}

/// State of one call.
struct Waiter<'a> {
    host: &'a Host,
    is_lenient: bool,
    /// Id of the barriers. Each source is asked until it has passed the one that it has got.
    id: u64,
    /// Topics that the finished steps write, each with whether messages may name it.
    outputs: BTreeMap<String, bool>,
    /// Description of the work that was left at the last look.
    left: String,
    /// Set if a task waits, and not a user.
    reader: Option<writers::Reader<'a>>,
    /// Set if the wait belongs to a run of `reprocess`, for which a replay ends at its `until`.
    is_in_run: bool,
    /// Committed watermarks of the finished steps, by the topic of their results.
    watermarks: BTreeMap<String, i64>,
    frontiers: Frontiers,
}

impl Host {
    /// Returns when every record and database commit that was acknowledged before the call has
    /// passed the steps of `wait`, and their outputs are readable. Returns these steps, writers
    /// first.
    ///
    /// # Errors
    /// `Conflict` if a step is paused, has failed, is deleted, or has a difference that it cannot
    /// repair. `Timeout` names the step that is not done, and its lag.
    pub async fn wait<'a>(&self, wait: &'a Wait) -> Result<Vec<&'a Step>, Error> {
        let mut steps = upstream(&wait.steps, &wait.keys, &wait.topics);
        steps.retain(|step| !(wait.is_lenient && step.reads.is_empty()));
        let stages = graph::stages(steps);
        let runtime = &self.inner.context.runtime;
        let mut waiter = Waiter {
            is_lenient: wait.is_lenient,
            ..Waiter::new(self, runtime.random.next_u64())
        };
        let passed = tokio::select! {
            biased;
            passed = waiter.pass_all(&stages) => Some(passed),
            () = runtime.clock.sleep(wait.timeout) => None,
        };
        passed.unwrap_or_else(|| {
            let message = format!("not done after {:?}: {}", wait.timeout, waiter.left);
            Err(Error::new(ErrorKind::Timeout, message))
        })?;
        Ok(stages.into_iter().flat_map(|stage| stage.steps).collect())
    }

    /// Passes a request for a barrier to the deployment on this node, and returns its status.
    pub(super) fn answer_barrier(
        &self,
        key: &DeploymentKey,
        id: u64,
        is_urgent: bool,
    ) -> Option<DeploymentStatus> {
        let entry = self.inner.entries.lock().get(key).cloned()?;
        let board = entry.board();
        let now = self.inner.context.runtime.clock.elapsed();
        let barrier = board.barriers.request(id, is_urgent, now);
        let mut status = board.status();
        for task in &mut status.tasks {
            task.awaits_barrier = task.state != State::Finished
                && task.passed_barrier.is_some_and(|passed| passed < barrier);
        }
        (self.inner.ownership(key) == Some(entry.owner)).then_some(status)
    }
}

impl<'a> Waiter<'a> {
    fn new(host: &'a Host, id: u64) -> Self {
        Self {
            host,
            is_lenient: false,
            id,
            outputs: BTreeMap::new(),
            left: "the nodes that run the deployments have not answered".to_owned(),
            reader: None,
            is_in_run: false,
            watermarks: BTreeMap::new(),
            frontiers: Frontiers::new(),
        }
    }

    async fn pass_all(&mut self, stages: &[Stage<'_>]) -> Result<(), Error> {
        if !self.is_lenient {
            // A step that can't finish must not wait for the stages before it.
            let later = stages.iter().skip(1).flat_map(|stage| &stage.steps);
            let later = Vec::from_iter(later.copied().filter(|step| !self.has_stopped(step)));
            self.check_running(&later).await?;
        }
        for stage in stages {
            let ends = self.pass(&stage.steps).await?;
            if stage.is_cycle && self.reader.is_some() {
                // A busy cycle is never quiet. These passes take a record once through each step.
                for _ in 1..stage.steps.len() {
                    self.pass(&stage.steps).await?;
                }
            } else if stage.is_cycle {
                self.pass_until_quiet(stage, ends).await?;
            }
        }
        if self.reader.is_none() {
            self.settle_outputs().await;
        }
        Ok(())
    }

    /// Repeats the steps of a cycle until they have written nothing since the pass before.
    async fn pass_until_quiet(&mut self, cycle: &Stage<'_>, mut before: Ends) -> Result<(), Error> {
        loop {
            let after = self.pass(&cycle.steps).await?;
            if !has_written(cycle, &before, &after) {
                return Ok(());
            }
            let name = cycle.steps[0].subject();
            self.left = format!("{name} is part of a cycle in which records still move");
            before = after;
            self.pause(Duration::ZERO).await;
        }
    }

    async fn check_running(&self, steps: &[&Step]) -> Result<(), Error> {
        let statuses = self.statuses(steps).await;
        steps
            .iter()
            .try_for_each(|step| self.current(step, statuses.get(&step.key)).map(drop))
    }

    /// Like [`verdict::current`], and reports a stopped step to the task that waits.
    fn current<'s>(
        &self,
        step: &Step,
        status: Option<&'s DeploymentStatus>,
    ) -> Result<Option<&'s DeploymentStatus>, Error> {
        let stored = self.host.deployment(&step.key);
        let current = verdict::current(step, stored.as_ref(), status);
        if let (Err(_), Some(reader), Some(stored)) = (&current, &self.reader, stored) {
            let state = match stored.state {
                DeploymentState::Paused => "is paused",
                DeploymentState::Running => "has failed",
            };
            reader.report(step, Some(state));
        }
        current
    }

    /// Waits until steps are done, and returns the ends that their inputs had at the start.
    async fn pass(&mut self, steps: &[&Step]) -> Result<Ends, Error> {
        let clock = self.host.inner.context.runtime.clock.clone();
        let began = clock.elapsed();
        let mut open = steps.to_vec();
        let mut ends = Ends::new();
        let mut outputs = BTreeMap::new();
        loop {
            let statuses = self.statuses(&open).await;
            for step in std::mem::take(&mut open) {
                let status = statuses.get(&step.key);
                if self.is_lenient && status.is_none_or(|status| status.state != State::Running) {
                    continue;
                }
                if let Some(left) = self.left_of(step, status, &mut ends).await? {
                    if open.is_empty() {
                        self.left = step.describe(&left);
                    }
                    open.push(step);
                } else if let Some(status) = status {
                    let watermark = status.query.as_ref().and_then(|query| query.watermark_ms);
                    self.watermarks
                        .extend(step.writes.first().cloned().zip(watermark));
                    let frontiers = status.frontiers.clone();
                    self.frontiers.insert(step.key.clone(), frontiers);
                    // The status has the topics of a source's pattern, and a function's prefixes.
                    let named = step.writes.iter().filter(|name| !is_pattern(name));
                    let written = status.outputs.iter().chain(named);
                    for name in written.filter(|_| self.reader.is_none()) {
                        outputs.insert(name.clone(), step.name.is_some());
                    }
                }
            }
            if open.is_empty() {
                break;
            } else if let Some(reader) = &self.reader {
                reader.report(open[0], None);
            }
            self.pause(clock.elapsed().saturating_sub(began)).await;
        }
        // Another node may have created an output a moment ago.
        if let Some(owners) = self.host.inner.owners.get()
            && outputs.keys().any(|name| self.topic(name).is_none())
        {
            owners.catch_up().await;
        }
        for (name, is_shown) in outputs {
            let topics = expand_pattern(&name, self.host.inner.context.topics.as_ref());
            self.outputs
                .extend(topics.into_iter().map(|topic| (topic, is_shown)));
        }
        Ok(ends)
    }

    /// Returns the status of each step whose owner has one. A source also gets its barrier.
    async fn statuses(&self, steps: &[&Step]) -> BTreeMap<DeploymentKey, DeploymentStatus> {
        let host = self.host;
        let mut readers = Vec::new();
        let mut barriers = Vec::new();
        for step in steps {
            let key = step.key.clone();
            if step.reads.is_empty() {
                let node = host.inner.node_of(&key);
                let request = OwnerRequest::Barrier {
                    key,
                    id: self.id,
                    is_urgent: self.reader.is_none(),
                };
                barriers.push(host.ask(node, request));
            } else {
                readers.push(key);
            }
        }
        let (mut all, answers) = tokio::join!(host.ask_owners(readers, false), join_all(barriers));
        all.extend(answers.into_iter().flatten().flatten());
        if let Some(reader) = &self.reader {
            all.iter_mut().for_each(|one| reader.drop_other_lanes(one));
        }
        all.into_iter().map(|one| (one.key.clone(), one)).collect()
    }

    /// Describes the work that a step has left, if any. Adds its inputs to `ends` if they are new.
    async fn left_of(
        &self,
        step: &Step,
        status: Option<&DeploymentStatus>,
        ends: &mut Ends,
    ) -> Result<Option<String>, Error> {
        if self.has_stopped(step) {
            return Ok(None);
        }
        let Some(status) = self.current(step, status)? else {
            return Ok(Some(NOT_STARTED.to_owned()));
        };
        if self.reader.is_none()
            && !self.is_lenient
            && let Some(replay) = self.replay_of(step)
        {
            return Ok(Some(format!(
                "is a part of the reprocessing of {}",
                replay.run
            )));
        }
        let inputs = self.inputs(step, status);
        let left = self.left_of_inputs((step, status), &inputs, ends).await;
        if left.is_none() && self.reader.is_none() && !self.is_in_run {
            verdict::check_copies(step, status)?;
            if !self.is_lenient {
                return Ok(verdict::left_of_timers(status));
            }
        }
        Ok(left)
    }

    async fn left_of_inputs(
        &self,
        (step, status): (&Step, &DeploymentStatus),
        inputs: &BTreeSet<String>,
        ends: &mut Ends,
    ) -> Option<String> {
        for name in inputs {
            if !ends.contains_key(name) {
                match self.log_ends(name).await {
                    Ok(offsets) => drop(ends.insert(name.clone(), offsets)),
                    Err(error) => return Some(format!("waits for its input: {error}")),
                }
            }
        }
        let ends = self.bounded_ends(step, inputs, ends);
        let inputs = Vec::from_iter(ends.iter().map(|(name, ends)| (name.as_str(), &ends[..])));
        verdict::left(status, &inputs).or_else(|| self.left_of_round(status, &inputs))
    }

    fn left_of_round(
        &self,
        status: &DeploymentStatus,
        inputs: &[(&str, &[Offset])],
    ) -> Option<String> {
        // The rounds of the tasks in a cycle would wait for each other.
        let is_cycle = self.reader.as_ref().is_some_and(|it| it.writers.is_cycle);
        let is_skipped = is_cycle || self.is_lenient && status.held.is_some();
        let is_open = inputs.iter().any(|(topic, ends)| {
            verdict::has_open_round(status, topic, ends, self.watermarks.get(*topic).copied())
        });
        (is_open && !is_skipped).then(|| "has not moved its watermark yet".to_owned())
    }

    /// Returns the inputs of a step, with the topics that its patterns have not found yet.
    fn inputs(&self, step: &Step, status: &DeploymentStatus) -> BTreeSet<String> {
        let mut inputs = BTreeSet::from_iter(status.inputs.iter().cloned());
        for pattern in step.reads.iter().filter(|read| is_pattern(read)) {
            let all = self.host.inner.context.topics.topics();
            let names = all.into_iter().map(|topic| topic.name);
            inputs.extend(
                names.filter(|name| matches_pattern(pattern, name) && !step.writes.contains(name)),
            );
        }
        inputs
    }

    async fn log_ends(&self, name: &str) -> Result<Vec<Offset>, Error> {
        let missing = || {
            Error::new(
                ErrorKind::NotFound,
                format!("topic {name:?} does not exist"),
            )
        };
        let topic = self.topic(name).ok_or_else(missing)?;
        let topics = self.host.inner.context.topics.as_ref();
        let ends = topic.topic_partitions().map(|one| topics.log_end(one));
        try_join_all(ends).await
    }

    /// Waits for the markers of the last commits, and for the open transactions that hide them.
    async fn settle_outputs(&mut self) {
        let topics = self.host.inner.context.topics.clone();
        for (name, is_shown) in std::mem::take(&mut self.outputs) {
            let output = if is_shown {
                format!("topic {name:?}")
            } else {
                "a topic upstream".to_owned()
            };
            self.left = format!("an open transaction hides the newest records of {output}");
            while let Some(topic) = self.topic(&name) {
                let all = topic.topic_partitions();
                match try_join_all(all.map(|one| topics.settled_offsets(one))).await {
                    Ok(_) => break,
                    Err(_) if self.is_lenient => break,
                    Err(_) => self.left = format!("a partition of {output} is offline"),
                }
                self.pause(Duration::MAX).await;
            }
        }
    }

    fn topic(&self, name: &str) -> Option<TopicView> {
        self.host.inner.context.topics.topic(name)
    }

    async fn pause(&self, waited: Duration) {
        let pause = (waited / PAUSES_PER_WAIT).clamp(PAUSE_MIN, PAUSE_MAX);
        self.host.inner.context.runtime.clock.sleep(pause).await;
    }
}

/// Returns whether the steps of a cycle may have written to their own inputs between two passes.
fn has_written(stage: &Stage<'_>, before: &Ends, after: &Ends) -> bool {
    let mut ends = after.iter();
    ends.any(|(topic, ends)| stage.writes(topic) && before.get(topic) != Some(ends))
}
