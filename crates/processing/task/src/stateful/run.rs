//! Runs a stateful deployment: one attempt after another over the same state, until it is stopped
//! or fails.

use super::delay::Delay;
use super::function::Function;
use super::inputs::Inputs;
use super::mode::Mode;
use super::store::{Restore, Store, operator_halt};
use super::stream::Stream;
use super::task::StatefulTask;
use super::timekeeper::Timekeeper;
use super::view::View;
use super::{StatefulMode, StatefulPlan, halt};
use crate::commit::transaction::Transaction;
use crate::context::Halt;
use crate::input::latest;
use crate::input::pattern::Subscription;
use crate::input::start;
use crate::output::dead_letters;
use crate::output::handle::Job;
use crate::runner::Runner;
use crate::status::instruments::TaskMetrics;
use crate::supervisor::{Attempt, End, OnFailure, panicked, supervise};
use crate::{Error, StartAt, TopicView};
use millstream_runtime::Backoff;
use millstream_types::ErrorKind;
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
            table: None,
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
        let opening = Opening {
            runner: self,
            plan,
            job,
            transaction,
            topics: start::inputs(topics, &names).map_err(halt)?,
        };
        match plan.mode {
            StatefulMode::View { has_lateness } => {
                let store = opening.recover(store).await?;
                let view = View::open(&opening, store, has_lateness).await?;
                opening.run(store, view).await
            }
            StatefulMode::Stream(start_at) => {
                let store = opening.recover(store).await?;
                let stream = Stream::open(&opening, store, start_at).await?;
                opening.run(store, stream).await
            }
            StatefulMode::Function {
                has_timers,
                current_tables,
                loads_tables,
                batch_bytes_max,
                ..
            } => {
                // The old versions in a compacted table can be gone, or be the wrong rows of a view.
                let mut inputs = plan.inputs.iter().zip(&opening.topics);
                let is_compacted =
                    inputs.any(|(input, topic)| input.is_table && topic.is_compacted());
                let lacks_versions =
                    is_compacted && self.context.replay.iter().any(|it| it.cut > 0);
                let function = Function {
                    has_timers,
                    current_tables: current_tables || lacks_versions,
                    // With event time, a topic that has all versions is joined as by `ASOF JOIN`.
                    loads_tables: loads_tables && (is_compacted || !plan.has_event_time()),
                    batch_bytes_max,
                    timers: None,
                };
                let store = opening.recover_shard(store).await?;
                opening.run(store, function).await
            }
            StatefulMode::Delay { batch_bytes_max } => {
                let delay = Delay {
                    batch_bytes_max,
                    timers: None,
                };
                let store = opening.recover_shard(store).await?;
                opening.run(store, delay).await
            }
        }
    }
}

/// An attempt before it has its state and its mode.
pub(super) struct Opening<'a> {
    pub runner: &'a Runner,
    pub plan: &'a StatefulPlan,
    job: &'a Arc<Job>,
    transaction: Arc<Transaction>,
    /// Topic of each input of the plan.
    pub topics: Vec<TopicView>,
}

impl Opening<'_> {
    /// Refuses state that contains records of a deleted topic.
    pub fn check_inputs(&self, store: &Store) -> Result<(), Error> {
        let stored = store.committed.iter().flat_map(|last| &last.inputs);
        let mut both = self.topics.iter().zip(stored);
        let Some((topic, _)) = both.find(|(topic, (id, _))| topic.id != *id) else {
            return Ok(());
        };
        let message = format!(
            "the input topic {:?} was deleted and created again, and the state contains records of the old one: reset to earliest to compute it from the new one",
            topic.name
        );
        Err(Error::new(ErrorKind::Invalid, message))
    }

    /// Runs [`Store::recover`] with its progress in the status, unless the task is stopped. Then
    /// starts the operator.
    async fn recover<'s>(&self, slot: &'s mut Option<Store>) -> Result<&'s mut Store, Halt> {
        let runner = self.runner;
        let ids = Vec::from_iter(self.topics.iter().map(|topic| topic.id));
        let restore = Restore {
            runner,
            transaction: &self.transaction,
            job: self.job,
            plan: self.plan,
            inputs: &ids,
            board: &runner.board,
            shard: &runner.shard.key,
        };
        let store = tokio::select! {
            biased;
            () = runner.shutdown.requested() => Err(Halt::Stopped),
            store = Store::recover(slot, &restore) => store,
        };
        runner.board.update(|head| head.restore_percent = None);
        let store = store?;
        let now = runner.context.runtime.clock.now();
        let started = store.call(move |operator| operator.start(now)).await?;
        started.map_err(operator_halt)?;
        Ok(store)
    }

    /// Like [`Self::recover`] for a function or a delay, whose topics it also creates.
    async fn recover_shard<'s>(&self, slot: &'s mut Option<Store>) -> Result<&'s mut Store, Halt> {
        let Self {
            runner, plan, job, ..
        } = self;
        runner.prepare_function(plan, job).await.map_err(halt)?;
        let store = self.recover(slot).await?;
        // This follows the operator's start, at which a delay refuses a deleted target.
        let streams = plan.streams(&self.topics);
        let created = runner.create_function_outputs(job, &streams);
        created.await.map_err(halt)?;
        Ok(store)
    }

    async fn run<M: Mode>(self, store: &mut Store, mode: M) -> Result<Infallible, Halt> {
        let Self {
            runner, plan, job, ..
        } = self;
        let letters = job.dead_letter_topic.as_deref();
        let created = dead_letters::create(&runner.context, letters, job.partitions);
        created.await.map_err(halt)?;
        let task = StatefulTask {
            runner,
            plan,
            job,
            // The conversion of a state is no commit of the task.
            is_dirty: self.transaction.commits() > 0,
            transaction: self.transaction,
            time: Timekeeper::new(&runner.context, plan, store.committed.as_ref()),
            store,
            inputs: Inputs::new(self.topics, runner.assignment(plan), mode.reading().join),
            mode,
            group_offsets: Vec::new(),
        };
        // The box keeps the futures of the four modes off the caller's stack.
        Box::pin(task.run()).await
    }
}
