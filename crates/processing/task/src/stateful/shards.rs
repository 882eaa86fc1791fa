//! Shards of a function with state or tables. Each is a stateful task with its own partition of the
//! changelog. It reads its partitions of the inputs, and all partitions of the tables.
//!
//! State never moves between shards, so the partition count of the changelog fixes their number.

use super::{StatefulPlan, changelog};
use crate::input::start;
use crate::output::dead_letters;
use crate::output::handle::Job;
use crate::runner::Runner;
use crate::{Error, TopicView, check_partitions};
use millstream_types::ErrorKind;

/// The partitions of one shard.
#[derive(Clone, Copy)]
pub(super) struct Assignment {
    pub index: u32,
    pub count: u32,
}

impl Assignment {
    /// Returns the index of a partition among those that the shard reads of its topic, and so in
    /// the lists of a checkpoint. Returns `None` if the shard does not read it.
    pub fn slot(self, partition: i32, is_table: bool) -> Option<usize> {
        let partition = partition.unsigned_abs();
        if is_table {
            return Some(partition as usize);
        }
        (partition % self.count == self.index).then_some((partition / self.count) as usize)
    }

    /// Checks the partition count of an input that is not a table. Only keyed state depends on it.
    pub fn check(self, plan: &StatefulPlan, input: &TopicView) -> Result<(), Error> {
        if !plan.has_timers() {
            return Ok(());
        }
        check_partitions(&input.name, input.partitions, self.count)
    }
}

impl Runner {
    pub(super) fn assignment(&self, plan: &StatefulPlan) -> Assignment {
        let has_shards = plan.is_function_or_delay() && self.shard.owners.is_some();
        Assignment {
            index: self.shard.key.shard_index(),
            count: if has_shards {
                self.deployment.shards()
            } else {
                1
            },
        }
    }

    /// Has shard 0 create the topics and start the others, unless they run. No shard processes a
    /// record before the state of all is known to fit, because a rollback could not undo that.
    pub(super) async fn start_shards(&self, plan: &StatefulPlan, job: &Job) -> Result<(), Error> {
        let assignment = self.assignment(plan);
        if self
            .shard
            .counts()
            .is_none_or(|now| now.active == assignment.count)
        {
            return Ok(());
        }
        let topics = self.context.topics.as_ref();
        topics.abort(&self.shard.transactional_id()).await?;
        let names = Vec::from_iter(plan.inputs.iter().map(|input| input.topic.clone()));
        let streams = plan.streams(&start::inputs(topics, &names)?);
        for input in &streams {
            assignment.check(plan, input)?;
        }
        self.prepare_function(plan, job).await?;
        self.create_function_outputs(job, &streams).await?;
        self.kind.check_state(&self.deployment).await?;
        self.shard.start_others(&self.deployment).await.map(drop)
    }

    /// Creates the changelog and the dead letter topic, and refuses the state of another number of
    /// shards.
    pub(super) async fn prepare_function(
        &self,
        plan: &StatefulPlan,
        job: &Job,
    ) -> Result<(), Error> {
        let context = &self.context;
        let count = self.assignment(plan).count;
        let changelog = changelog::create(context, &self.shard.key, count).await?;
        if changelog.partitions != count.cast_signed() {
            let name = &job.key.name;
            let message = format!(
                "function {name} has state from a deploy with `--shards {}`, which can't move to `--shards {count}`. `millstream function rollback {name}` continues with that state, and `millstream function reset {name} --to earliest` deletes it and writes all outputs again",
                changelog.partitions
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        dead_letters::create(context, job.dead_letter_topic.as_deref(), job.partitions).await
    }

    pub(super) async fn create_function_outputs(
        &self,
        job: &Job,
        streams: &[TopicView],
    ) -> Result<(), Error> {
        let partitions = streams.iter().map(|topic| topic.partitions).max();
        start::create_topics(
            &self.context,
            &job.outputs,
            partitions.unwrap_or(1),
            streams,
        )
        .await
    }
}
