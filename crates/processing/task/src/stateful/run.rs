//! Runs a stateful deployment: one attempt after another over the same state, until it is stopped
//! or fails.

use super::changelog::Checkpoint;
use super::merge::{Join, Merge};
use super::outputs::Results;
use super::store::{Restore, Store, operator_halt};
use super::task::StatefulTask;
use super::timekeeper::Timekeeper;
use super::{StatefulMode, StatefulPlan, halt, outputs};
use crate::commit::transaction::Transaction;
use crate::context::Halt;
use crate::input::latest;
use crate::input::pattern::Subscription;
use crate::input::start;
use crate::output::handle::Job;
use crate::runner::Runner;
use crate::status::instruments::TaskMetrics;
use crate::supervisor::{Attempt, End, OnFailure, panicked, supervise};
use crate::{Error, StartAt, TopicView};
use millstream_runtime::Backoff;
use millstream_types::{ErrorKind, TopicId};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// Minimum transaction timeout. One record of a table can change all results, which must commit
/// together.
const TRANSACTION_TIMEOUT_MIN: Duration = Duration::from_secs(60);

/// Each attempt has its own transaction, and takes over the state of the previous one.
struct StatefulAttempt<'a> {
    runner: &'a Runner,
    plan: &'a StatefulPlan,
    job: Arc<Job>,
    store: Option<Store>,
    transaction: Option<Arc<Transaction>>,
}

impl Attempt for StatefulAttempt<'_> {
    async fn run(&mut self) -> Result<(), Halt> {
        let runner = self.runner;
        let job = &self.job;
        let begin = || {
            let id = runner.shard.transactional_id();
            Transaction::begin(job, id, Arc::default(), TRANSACTION_TIMEOUT_MIN)
        };
        let transaction = Arc::new(runner.retry(begin).await?);
        self.transaction = Some(transaction.clone());
        let Err(halt) = runner
            .run_stateful_attempt(self.plan, job, &mut self.store, transaction)
            .await;
        Err(halt)
    }

    async fn clean_up(&mut self, end: End, backoff: &mut Backoff) -> End {
        let Some(transaction) = self.transaction.take() else {
            return end;
        };
        let cause = match &end {
            End::Halted(Halt::Aborted(error) | Halt::Failed(error)) => error.clone(),
            End::Overdue => Error::new(ErrorKind::Timeout, "the task did not stop in time"),
            End::Panicked => {
                self.store.iter().for_each(Store::poison);
                panicked()
            }
            End::Halted(Halt::Stopped) | End::Finished | End::Replaced => return end,
        };
        transaction.mark_failed(cause.clone());
        transaction.finish().await;
        let (End::Halted(Halt::Aborted(_)), Some(store)) = (&end, &self.store) else {
            return end;
        };
        // On a full disk no attempt would reach the check after its commit.
        if let Err(error) = store.check_space().await {
            return End::Halted(Halt::Failed(error));
        }
        if store.needs_disk().await {
            if !store.can_move() {
                return End::Halted(Halt::Failed(cause));
            } else if store.gains_by_restart() {
                return End::Replaced;
            }
        } else if transaction.commits() > 0 {
            backoff.reset();
        }
        end
    }
}

impl Runner {
    pub(crate) async fn run_stateful(&self, plan: StatefulPlan) -> Result<(), Halt> {
        let job = Arc::new(Job {
            repeats: self.repeats.clone(),
            context: self.context.clone(),
            key: self.deployment.key.clone(),
            generation: self.deployment.generation,
            outputs: plan
                .outputs
                .iter()
                .map(|output| output.topic.clone())
                .collect(),
            policy: plan.policy,
            dead_letter_topic: plan.dead_letter_topic.clone(),
            partitions: 1,
            instruments: TaskMetrics::new(&self.context.metrics, &self.deployment.key, plan.policy),
            commit_interval: self.context.commit_interval(plan.commit_interval),
        });
        if !plan.inputs.is_empty() {
            start::check_topics(
                &plan.input_topics(),
                job.outputs.iter().chain(&job.dead_letter_topic),
            )?;
        }
        self.board.update(|head| {
            head.inputs = plan.input_topics();
            head.outputs.clone_from(&job.outputs);
            head.dead_letter_topic.clone_from(&job.dead_letter_topic);
        });
        if self.shard.is_first() {
            self.retry(|| self.shard.fence_retired()).await?;
            self.skip_old_records(&plan).await?;
            self.retry(|| self.start_shards(&plan, &job)).await?;
        }
        let mut attempt = StatefulAttempt {
            runner: self,
            plan: &plan,
            job,
            store: None,
            transaction: None,
        };
        let policy = self.policy(Some(self.context.config.stop_grace), OnFailure::Escalate);
        let ended = supervise(&mut attempt, &policy).await;
        if let Some(store) = attempt.store {
            store.close().await;
        }
        ended
    }

    /// Commits the end offsets of the new inputs of a function that starts at the latest records.
    async fn skip_old_records(&self, plan: &StatefulPlan) -> Result<(), Halt> {
        let StatefulMode::Function {
            start_at: StartAt::Latest,
            ..
        } = plan.mode
        else {
            return Ok(());
        };
        let streams = plan.inputs.iter().filter(|input| !input.is_table);
        let inputs = Subscription::of_names(streams.map(|input| input.topic.clone()).collect());
        let ports = (self.context.as_ref(), self.positions.as_ref());
        let clock = &self.context.runtime.clock;
        self.retry(|| latest::skip_old_records(ports, &self.deployment.key, &inputs, clock.now()))
            .await
    }

    async fn run_stateful_attempt(
        &self,
        plan: &StatefulPlan,
        job: &Arc<Job>,
        store: &mut Option<Store>,
        transaction: Arc<Transaction>,
    ) -> Result<Infallible, Halt> {
        let topics = self.context.topics.as_ref();
        let names = Vec::from_iter(plan.inputs.iter().map(|input| input.topic.clone()));
        if let Some(name) = names
            .iter()
            .find(|name| store.is_some() && topics.topic(name).is_none())
        {
            return Err(crate::input::deleted(name).into());
        }
        let inputs = start::inputs(topics, &names).map_err(halt)?;
        let ids: Vec<_> = inputs.iter().map(|topic| topic.id).collect();
        if plan.is_function() {
            self.prepare_function(plan, job).await.map_err(halt)?;
        }
        let store = self.recover(store, job, plan, &ids).await?;
        let now = self.context.runtime.clock.now();
        let started = store.call(move |operator| operator.start(now)).await?;
        started.map_err(operator_halt)?;
        let results = self.report_results(plan, store).await.map_err(halt)?;
        let streams = plan.streams(&inputs);
        let output = if plan.is_function() {
            // This follows the operator's start, at which a delay refuses a deleted target.
            self.create_function_outputs(job, &streams)
                .await
                .map_err(halt)?;
            None
        } else {
            if let Some(checkpoint) = &store.committed {
                check_inputs(checkpoint, &inputs)?;
            }
            outputs::prepare(&self.context, plan, store.committed.as_ref(), &streams)
                .await
                .map_err(halt)?
        };
        start::create_topics(
            &self.context,
            job.dead_letter_topic.as_slice(),
            job.partitions,
            &[],
        )
        .await
        .map_err(halt)?;
        let holds_records = store.waiting().await.is_some();
        let time = Timekeeper::new(&self.context, plan, store.committed.as_ref());
        StatefulTask {
            runner: self,
            assignment: self.assignment(plan),
            plan,
            job,
            transaction,
            store,
            inputs,
            output,
            cursors: Vec::new(),
            merge: Merge::new(Join::of(plan)),
            timers: None,
            holds_records,
            time,
            table_horizon: None,
            group: Default::default(),
            is_dirty: false,
            results,
        }
        .run()
        .await
    }

    /// Runs [`Store::recover`] with its progress in the status, unless the task is stopped.
    async fn recover<'a>(
        &self,
        slot: &'a mut Option<Store>,
        job: &Job,
        plan: &StatefulPlan,
        inputs: &[TopicId],
    ) -> Result<&'a mut Store, Halt> {
        let restore = Restore {
            job,
            plan,
            inputs,
            board: &self.board,
            shard: &self.shard.key,
        };
        let store = tokio::select! {
            biased;
            () = self.shutdown.requested() => Err(Halt::Stopped),
            store = Store::recover(slot, &restore) => store,
        };
        self.board.update(|head| head.restore_percent = None);
        store
    }

    /// Must precede [`outputs::prepare`], so that queries fail before they can see an empty topic.
    async fn report_results(&self, plan: &StatefulPlan, store: &Store) -> Result<Results, Error> {
        let results = Results::of(&self.context, plan, store.committed.as_ref()).await?;
        self.board.update(|head| results.report(head));
        Ok(results)
    }
}

/// Refuses state that contains records of a deleted topic.
fn check_inputs(checkpoint: &Checkpoint, inputs: &[TopicView]) -> Result<(), Error> {
    let replaced = inputs
        .iter()
        .zip(&checkpoint.inputs)
        .find(|(topic, (id, _))| topic.id != *id);
    replaced.map_or(Ok(()), |(topic, _)| {
        let message = format!(
            "the input topic {:?} was deleted and created again, and the state contains records of the old one: reset to earliest to compute it from the new one",
            topic.name
        );
        Err(Error::new(ErrorKind::Invalid, message))
    })
}
