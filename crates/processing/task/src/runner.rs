//! Runs one deployment: plans it, creates its topics, and starts and supervises its tasks until it
//! is stopped. A task that fails stops alone, unless it breaks the transaction that it shares with
//! the others. The run and each of its tasks have a [supervisor](crate::supervisor).

use crate::commit::pending::{ErrorScope, error_scope};
use crate::commit::transaction::Transaction;
use crate::context::{Context, Halt};
use crate::deployment::shards::Shard;
use crate::fan_out::Lanes;
use crate::input::Input;
use crate::input::guarded::GuardedReader;
use crate::input::latest;
use crate::input::pattern::Subscription;
use crate::input::start;
use crate::notes::Notes;
use crate::output::dead_letters;
use crate::output::handle::{Job, TaskHandle};
use crate::output::table::{Step, TableOutput};
use crate::repeats::RepeatFilter;
use crate::source::barriers::Barrier;
use crate::source::positions::Positions;
use crate::source::task::{SourceJob, SourceTask};
use crate::stateful::changelog;
use crate::status::instruments::{self, TaskMetrics};
use crate::status::{Progress, StatusBoard};
use crate::supervisor::{Attempt, End, OnFailure, Once, Policy, catch_panic, panicked, supervise};
use crate::task::Task;
use crate::{Deployment, Error, Kind, Plan, SourcePlan, StartAt, State, TopicView, Work};
use millstream_runtime::{Backoff, Deadline, Shutdown, Tasks, idle};
use millstream_types::{LeaderEpoch, Offset, TopicPartition};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::{Future, pending};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Additional time for a task to stop, on top of its grace period.
const STOP_SLACK: Duration = Duration::from_secs(1);

/// Time after which a repeated attempt counts as running.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Limit of a transaction timeout that grows.
const TRANSACTION_TIMEOUT_MAX: Duration = Duration::from_secs(320);

/// One run of a generation of a deployment.
pub(crate) struct Runner {
    pub host: crate::Host,
    pub context: Arc<Context>,
    pub positions: Arc<Positions>,
    pub lanes: Arc<Lanes>,
    pub repeats: Arc<RepeatFilter>,
    pub kind: Arc<dyn Kind>,
    pub deployment: Deployment,
    pub shard: Shard,
    pub board: Arc<StatusBoard>,
    pub shutdown: Shutdown,
}

/// Tasks of a run, and the notification that one of them has ended.
struct TaskGroup {
    tasks: Tasks,
    ended: Arc<Notify>,
}

/// Parameters for starting the tasks that read from the log.
struct OperatorRun<'a> {
    job: Arc<Job>,
    plan: &'a Plan,
    inputs: &'a [TopicView],
    running_tasks: &'a TaskGroup,
    transaction: Option<Arc<Transaction>>,
    shards: u32,
}

impl OperatorRun<'_> {
    fn input(&self, topic: &TopicView, partition: TopicPartition) -> Input {
        Input {
            topic: topic.name.clone(),
            partition,
            bytes_max: self.plan.batch_bytes_max,
        }
    }
}

/// The tasks that read from the log. They start again together after an aborted transaction.
struct OperatorAttempt<'a> {
    runner: &'a Runner,
    plan: &'a Plan,
    job: Arc<Job>,
    inputs: &'a [TopicView],
    running_tasks: TaskGroup,
    transaction: Option<Arc<Transaction>>,
    timeout: Duration,
    /// Time at which the tasks last started.
    began: Option<Duration>,
}

impl Attempt for OperatorAttempt<'_> {
    async fn run(&mut self) -> Result<(), Halt> {
        let runner = self.runner;
        self.running_tasks = TaskGroup::new();
        self.transaction = runner
            .transaction(self.plan, &self.job, &self.running_tasks, self.timeout)
            .await?;
        let shards = runner
            .retry(|| runner.shard.start_others(&runner.deployment))
            .await?;
        if let Some(keys) = self.job.output_keys() {
            let reset = || keys.reset(&runner.context, &self.plan.outputs[0]);
            runner.retry(reset).await?;
        }
        let now = runner.context.runtime.clock.elapsed();
        let is_first = self.began.replace(now).is_none();
        let operation = OperatorRun {
            job: self.job.clone(),
            plan: self.plan,
            inputs: self.inputs,
            running_tasks: &self.running_tasks,
            transaction: self.transaction.clone(),
            shards,
        };
        let Err(halt) = runner.attempt(&operation, is_first).await;
        Err(halt)
    }

    async fn clean_up(&mut self, end: End, backoff: &mut Backoff) -> End {
        let transaction = self.transaction.take();
        if let (End::Panicked, Some(transaction)) = (&end, &transaction) {
            transaction.mark_failed(panicked());
        }
        self.runner.stop_tasks(&self.running_tasks).await;
        if let Some(transaction) = transaction {
            transaction.finish().await;
            let now = self.runner.context.runtime.clock.elapsed();
            if transaction.commits() > 0 {
                backoff.reset();
            } else if now.saturating_sub(self.began.unwrap_or(now)) >= self.timeout {
                // A slow follower can make every transaction take longer than its timeout.
                self.timeout = (self.timeout * 2).min(TRANSACTION_TIMEOUT_MAX);
            }
        }
        let End::Halted(Halt::Aborted(error)) = end else {
            return end;
        };
        // If several tasks ended together, the error of a failed one takes precedence.
        End::Halted(match self.runner.failed() {
            None if error_scope(error.kind) == ErrorScope::Attempt => Halt::Aborted(error),
            failed => Halt::Failed(failed.unwrap_or(error)),
        })
    }
}

impl TaskGroup {
    fn new() -> Self {
        Self {
            tasks: Tasks::new(),
            ended: Arc::new(Notify::new()),
        }
    }
}

impl Runner {
    /// Runs until the deployment is stopped, finishes or fails. The board shows the final state.
    pub async fn run(mut self: Box<Self>) {
        let context = self.context.clone();
        let shutdown = self.shutdown.clone();
        let board = self.board.clone();
        let policy = Policy {
            context: &context,
            shutdown: &shutdown,
            board: &board,
            task: None,
            grace: None,
            on_failure: OnFailure::End,
        };
        let _ = supervise(&mut Once::new(self.work()), &policy).await;
    }

    /// Returns the policy of a loop that is the whole deployment.
    pub fn policy<'a>(&'a self, grace: Option<Duration>, on_failure: OnFailure<'a>) -> Policy<'a> {
        Policy {
            context: &self.context,
            shutdown: &self.shutdown,
            board: &self.board,
            task: None,
            grace,
            on_failure,
        }
    }

    /// The futures are boxed, so that a run has the size of its own kind of work.
    async fn work(&mut self) -> Result<(), Halt> {
        let version = self.kind.secrets_version(&self.deployment).await;
        *self.board.secrets_version.lock() = version;
        let work = Box::pin(self.retry(|| self.kind.work(&self.deployment))).await;
        let work = match work {
            Err(Halt::Failed(error)) if self.kind.keeps_results(&self.deployment) => {
                Box::pin(self.retry(|| self.show_kept_state())).await?;
                return Err(Halt::Failed(error));
            }
            work => work?,
        };
        let has_shards = matches!(&work, Work::Stateful(plan) if plan.is_function_or_delay())
            && self.deployment.shards() > 1;
        if !has_shards && !matches!(work, Work::Operator(_)) {
            if !self.shard.is_first() {
                // The generation that had this shard was replaced.
                return Err(Halt::Stopped);
            }
            Box::pin(self.retry(|| self.shard.stop_others(&self.deployment))).await?;
        }
        match work {
            Work::FanOut(plan) => {
                // There can be thousands of these runs, and the plan has all that they need.
                self.deployment.spec.take();
                self.deployment.history.clear();
                Box::pin(self.run_fan_out(plan)).await
            }
            Work::Operator(mut plan) => {
                // An input that is named twice would get two tasks for each partition.
                let mut named = std::collections::BTreeSet::new();
                plan.inputs.retain(|input| named.insert(input.clone()));
                Box::pin(self.run_operator(plan)).await
            }
            Work::Stateful(plan) => Box::pin(self.run_stateful(plan)).await,
            Work::Lake(writer) => Box::pin(self.run_lake(writer)).await,
            Work::OnDemand => {
                self.board.state(State::Running);
                self.shutdown.requested().await;
                Err(Halt::Stopped)
            }
            Work::Source(plan) => {
                let running_tasks = TaskGroup::new();
                let ended = catch_panic(Box::pin(self.run_source(plan, &running_tasks))).await;
                Box::pin(self.stop_tasks(&running_tasks)).await;
                ended?
            }
        }
    }

    async fn stop_tasks(&self, running_tasks: &TaskGroup) {
        if !running_tasks
            .tasks
            .stop_and_wait(self.context.config.stop_grace + STOP_SLACK)
            .await
        {
            tracing::error!(deployment = %self.deployment.key.name, "tasks of a deployment did not stop in time");
        }
    }

    /// Retries an operation until it succeeds. The board shows the current error.
    pub async fn retry<T, F>(&self, mut attempt: impl FnMut() -> F) -> Result<T, Halt>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut backoff = self.context.backoff();
        loop {
            let done = tokio::select! {
                biased;
                () = self.shutdown.requested() => return Err(Halt::Stopped),
                done = attempt() => done,
            };
            match done {
                Ok(done) => return Ok(done),
                Err(error) if error.kind.is_retriable() => {
                    self.board
                        .error(State::Retrying, &error, self.context.runtime.clock.now());
                    self.context.back_off(&mut backoff, &self.shutdown).await?;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn run_operator(&self, plan: Plan) -> Result<(), Halt> {
        start::check_topics(
            &plan.inputs,
            plan.outputs.iter().chain(&plan.dead_letter_topic),
        )?;
        if self.shard.is_first() {
            self.retry(|| self.kind.check_state(&self.deployment))
                .await?;
            // The state of an earlier generation would be outdated after a rollback.
            self.retry(|| changelog::delete(self.context.topics.as_ref(), &self.deployment.key))
                .await?;
        }
        let subscription = Subscription::of(&plan, self.kind.as_ref());
        self.board.update(|head| {
            head.inputs.clone_from(&subscription.names);
            head.outputs.clone_from(&plan.outputs);
            head.dead_letter_topic.clone_from(&plan.dead_letter_topic);
        });
        if plan.start_at == StartAt::Latest && self.shard.is_first() {
            let ports = (self.context.as_ref(), self.positions.as_ref());
            let clock = &self.context.runtime.clock;
            self.retry(|| {
                latest::skip_old_records(ports, &self.deployment.key, &subscription, clock.now())
            })
            .await?;
        }
        let inputs = self
            .retry(|| async { subscription.topics(self.context.topics.as_ref()) })
            .await?;
        let partitions = inputs
            .iter()
            .map(|topic| topic.partitions)
            .max()
            .unwrap_or(1);
        let chosen = self.kind.output_partitions(&self.deployment);
        let of_outputs = chosen.unwrap_or(partitions);
        let table = self.create_outputs(&plan, of_outputs, &inputs).await?;
        let letters = plan.dead_letter_topic.as_deref();
        self.retry(|| dead_letters::create(&self.context, letters, partitions))
            .await?;
        let job = Arc::new(Job {
            repeats: self.repeats.clone(),
            context: match table {
                Some(_) => self.context.for_maker(),
                None => self.context.clone(),
            },
            table,
            key: self.deployment.key.clone(),
            generation: self.deployment.generation,
            outputs: plan.outputs.clone(),
            policy: plan.policy,
            dead_letter_topic: plan.dead_letter_topic.clone(),
            partitions,
            instruments: TaskMetrics::new(&self.context.metrics, &self.deployment.key, plan.policy),
            commit_interval: self.context.commit_interval(plan.commit_interval),
        });
        let mut attempt = OperatorAttempt {
            runner: self,
            plan: &plan,
            job,
            inputs: &inputs,
            running_tasks: TaskGroup::new(),
            transaction: None,
            timeout: self.context.config.transaction_timeout,
            began: None,
        };
        supervise(&mut attempt, &self.policy(None, OnFailure::Escalate)).await
    }

    /// Creates the missing outputs. Returns the table of a step that keeps its input's key.
    async fn create_outputs(
        &self,
        plan: &Plan,
        partitions: i32,
        inputs: &[TopicView],
    ) -> Result<Option<TableOutput>, Halt> {
        self.retry(|| self.kind.prepare_outputs(&self.deployment))
            .await?;
        let key = self.deployment.key.deployment();
        let step = Step {
            topics: self.context.topics.as_ref(),
            all: &self.repeats.all,
            key: &key,
            own: &self.repeats.own,
        };
        let is_table = self.retry(|| step.prepare(partitions)).await?;
        self.retry(|| start::create_topics(&self.context, &plan.outputs, partitions, inputs))
            .await?;
        Ok(is_table.then(|| TableOutput::new(step.own)))
    }

    /// Starts the transaction of the next attempt if the plan has exactly-once outputs. In any case
    /// it aborts an open transaction of an earlier run: otherwise that run's offsets could be
    /// committed after the offsets are read.
    async fn transaction(
        &self,
        plan: &Plan,
        job: &Job,
        running_tasks: &TaskGroup,
        timeout: Duration,
    ) -> Result<Option<Arc<Transaction>>, Halt> {
        let id = self.shard.transactional_id();
        if !plan.is_transactional() {
            self.retry(|| async { self.context.topics.abort(&id).await })
                .await?;
            return Ok(None);
        }
        let begin = || Transaction::begin(job, id.clone(), running_tasks.ended.clone(), timeout);
        Ok(Some(Arc::new(self.retry(begin).await?)))
    }

    /// Runs tasks from the last commit until they are stopped, all of them have failed, or the
    /// transaction breaks. The board shows the error of the previous attempt until this attempt has
    /// run for a while.
    async fn attempt(
        &self,
        operation: &OperatorRun<'_>,
        is_first: bool,
    ) -> Result<Infallible, Halt> {
        let OperatorRun {
            job,
            inputs,
            running_tasks,
            transaction,
            ..
        } = operation;
        let subscription = Subscription::of(operation.plan, self.kind.as_ref());
        let mut inputs = inputs.to_vec();
        self.follow_patterns(&subscription, &mut inputs);
        let mut started = BTreeSet::new();
        // Tasks that failed and left the transaction intact.
        let mut contained: BTreeSet<String> = BTreeSet::new();
        self.start_tasks(operation, &inputs, &mut started).await?;
        if let Some(transaction) = transaction.clone() {
            let interval = job.commit_interval;
            let shutdown = running_tasks.tasks.shutdown();
            running_tasks.tasks.spawn("commits", async move {
                let commits = transaction.commit_periodically(interval, &shutdown);
                if let Err(error) = catch_panic(commits).await {
                    transaction.mark_failed(error);
                }
            });
        }
        if is_first {
            self.board.state(State::Running);
        }
        // The first round also finds the partitions that were added before this attempt.
        let mut changed = self.context.runtime.clock.sleep(SETTLE_TIME);
        loop {
            let is_restart = self.watch(running_tasks, changed).await?;
            changed = subscription.watch(&self.context, &inputs);
            // A task that fails during a write breaks the transaction first, so its state is read
            // before that check.
            let failed = self.failed_tasks();
            if let (true, Some(transaction)) = (is_restart, transaction) {
                // A failed task continues from its committed offset, which must cover all that it
                // has written.
                transaction.commit().await;
            }
            if let Some(error) = transaction
                .as_ref()
                .and_then(|transaction| transaction.failure_cause())
            {
                // These tasks did not break the transaction, and the next attempt starts them with
                // the others.
                contained
                    .iter()
                    .for_each(|task| self.board.task(task).state(State::Starting));
                return Err(Halt::Aborted(error));
            }
            contained = failed;
            inputs = start::refresh_topics(self.context.topics.as_ref(), &inputs);
            self.follow_patterns(&subscription, &mut inputs);
            if is_restart {
                self.restart_tasks(operation, &inputs, &std::mem::take(&mut contained))
                    .await?;
            }
            self.require_working_task()?;
            self.start_tasks(operation, &inputs, &mut started).await?;
            self.board.state(State::Running);
        }
    }

    /// Adds the topics that have begun to match a pattern, and removes the deleted ones as soon as
    /// their tasks have ended.
    fn follow_patterns(&self, subscription: &Subscription, inputs: &mut Vec<TopicView>) {
        if !subscription.has_patterns() {
            return;
        }
        let matching = subscription.matching(self.context.topics.as_ref());
        let ids: BTreeSet<_> = matching.iter().map(|topic| topic.id).collect();
        inputs.retain(|topic| {
            if ids.contains(&topic.id) || subscription.names.contains(&topic.name) {
                return true;
            }
            let tasks = (0..topic.partitions).map(|index| format!("{}-{index}", topic.name));
            let works = |task: String| {
                let state = self.board.task(&task).status().state;
                matches!(state, State::Running | State::Retrying)
            };
            let is_read = tasks.clone().any(works);
            if !is_read {
                for task in tasks {
                    self.board.remove_task(&task);
                    instruments::forget_task(&self.context.metrics, &self.deployment.key, &task);
                }
            }
            is_read
        });
        let known: BTreeSet<String> = inputs.iter().map(|topic| topic.name.clone()).collect();
        inputs.extend(
            matching
                .into_iter()
                .filter(|topic| !known.contains(&topic.name)),
        );
        let names = inputs.iter().map(|topic| topic.name.clone()).collect();
        self.board.update(|head| head.inputs = names);
    }

    /// Starts the named tasks again at their committed offsets.
    async fn restart_tasks(
        &self,
        operation: &OperatorRun<'_>,
        inputs: &[TopicView],
        names: &BTreeSet<String>,
    ) -> Result<(), Halt> {
        for topic in inputs {
            let partitions: Vec<TopicPartition> = topic.topic_partitions().collect();
            let epochs = self.committed_epochs(&partitions).await?;
            for (partition, epoch) in partitions.into_iter().zip(epochs) {
                let input = operation.input(topic, partition);
                if !names.contains(&input.name()) {
                    continue;
                }
                if let Some(position) = self.board.task(&input.name()).status().committed {
                    self.start_task(operation, input, (position, epoch)).await?;
                }
            }
        }
        Ok(())
    }

    /// Starts a task for each partition without one.
    async fn start_tasks(
        &self,
        operation: &OperatorRun<'_>,
        inputs: &[TopicView],
        started: &mut BTreeSet<TopicPartition>,
    ) -> Result<(), Halt> {
        let all = inputs.iter().flat_map(|topic| {
            topic
                .topic_partitions()
                .map(move |partition| (topic, partition))
        });
        let new: Vec<(&TopicView, TopicPartition)> = all
            .filter(|(_, partition)| !started.contains(partition))
            .filter(|(_, partition)| self.shard.reads(*partition, operation.shards))
            .collect();
        if new.is_empty() {
            return Ok(());
        }
        let partitions: Vec<TopicPartition> = new.iter().map(|(_, partition)| *partition).collect();
        let group = self.deployment.key.group();
        // With `StartAt::Latest`, only partitions that are newer than the deployment have no offset
        // by now.
        let positions = self
            .retry(|| start::positions(&self.context, &group, &partitions, StartAt::Earliest))
            .await?;
        let epochs = self.committed_epochs(&partitions).await?;
        let positions = positions.into_iter().zip(epochs);
        for ((topic, partition), position) in new.into_iter().zip(positions) {
            self.start_task(operation, operation.input(topic, partition), position)
                .await?;
            started.insert(partition);
        }
        Ok(())
    }

    async fn committed_epochs(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<Vec<LeaderEpoch>, Halt> {
        let group = self.deployment.key.group();
        let topics = self.context.topics.as_ref();
        self.retry(|| async { topics.committed_epochs(&group, partitions).await })
            .await
    }

    async fn start_task(
        &self,
        operation: &OperatorRun<'_>,
        input: Input,
        (position, epoch): (Offset, LeaderEpoch),
    ) -> Result<(), Halt> {
        let OperatorRun {
            job,
            plan,
            running_tasks,
            transaction,
            ..
        } = operation;
        let partition = input.partition;
        let operator = self.retry(|| async { (plan.operator)(partition) }).await?;
        let progress = self.board.task(&input.name());
        progress.update(|task| task.commit(position));
        let shutdown = running_tasks.tasks.shutdown();
        if let Some(transaction) = transaction {
            transaction.watch(partition, progress.clone());
        }
        let input = Arc::new(input);
        let transaction = transaction.clone();
        let handle = TaskHandle {
            job: job.clone(),
            input,
            progress: progress.clone(),
            shutdown,
            transaction,
        };
        self.retry(|| self.context.backfill.report_start(&handle, position))
            .await?;
        let notes = Notes::new(&self.context, &self.positions, &job.key);
        let task = Task {
            reader: Arc::new(GuardedReader::new(handle.clone(), notes)),
            handle,
            operator,
            position,
            epoch,
            committed: position,
            is_commit_failing: false,
            has_target_offset: false,
            rereading: None,
        };
        self.spawn(running_tasks, progress, Once::new(task.run()));
        Ok(())
    }

    async fn run_source(&self, plan: SourcePlan, running_tasks: &TaskGroup) -> Result<(), Halt> {
        self.board.update(|head| {
            head.outputs.clone_from(&plan.outputs);
            head.dead_letter_topic.clone_from(&plan.dead_letter_topic);
            head.progress = plan.outputs.is_empty().then(crate::SourceProgress::default);
        });
        if self.kind.footprint(&self.deployment).behavior.keeps_rows {
            let topics = self.context.topics.as_ref();
            self.retry(|| start::create_complete(topics, &plan.outputs, plan.partitions))
                .await?;
        }
        let partitions = plan.partitions;
        self.retry(|| start::create_topics(&self.context, &plan.outputs, partitions, &[]))
            .await?;
        let letters = plan.dead_letter_topic.as_deref();
        self.retry(|| dead_letters::create(&self.context, letters, partitions))
            .await?;
        let job = Arc::new(SourceJob {
            context: self.context.clone(),
            key: self.deployment.key.clone(),
            generation: self.deployment.generation,
            instruments: TaskMetrics::new(&self.context.metrics, &self.deployment.key, plan.policy),
            positions: self.positions.clone(),
            footprints: self.repeats.all.clone(),
            board: self.board.clone(),
            plan,
        });
        let start = |name: String| {
            let progress = self.board.task(&name);
            progress.update(|task| task.passed_barrier = Some(Barrier::default()));
            let task = SourceTask::new(
                job.clone(),
                name,
                progress.clone(),
                running_tasks.tasks.shutdown(),
            );
            self.spawn(running_tasks, progress, task);
        };
        job.plan.tasks.iter().cloned().for_each(start);
        self.board.state(State::Running);
        loop {
            if self.watch(running_tasks, pending()).await? {
                self.failed_tasks().into_iter().for_each(start);
            }
            self.require_working_task()?;
            if self
                .board
                .status()
                .tasks
                .iter()
                .all(|task| task.state == State::Finished)
            {
                return Ok(());
            }
        }
    }

    /// Spawns a task that reports its result. A task that does not stop in time is dropped, so it
    /// commits nothing more.
    fn spawn(
        &self,
        running_tasks: &TaskGroup,
        progress: Arc<Progress>,
        mut attempt: impl Attempt + 'static,
    ) {
        let context = self.context.clone();
        let board = self.board.clone();
        let ended = running_tasks.ended.clone();
        let shutdown = running_tasks.tasks.shutdown();
        if progress.status().state == State::Failed {
            progress.state(State::Starting);
        }
        running_tasks.tasks.spawn("task", async move {
            let policy = Policy {
                context: &context,
                shutdown: &shutdown,
                board: &board,
                task: Some(&progress),
                grace: Some(context.config.stop_grace),
                on_failure: OnFailure::End,
            };
            let _ = supervise(&mut attempt, &policy).await;
            ended.notify_one();
        });
    }

    /// Waits until a task has ended, the inputs have `changed`, or a user restarts the failed tasks.
    /// Returns whether it was the restart.
    async fn watch(
        &self,
        running_tasks: &TaskGroup,
        changed: impl Future<Output = ()>,
    ) -> Result<bool, Halt> {
        tokio::select! {
            biased;
            () = self.shutdown.requested() => Err(Halt::Stopped),
            () = running_tasks.ended.notified() => Ok(false),
            () = self.board.restart_failed.notified() => Ok(true),
            _ = idle(&*self.context.runtime.clock, Deadline::NONE, changed) => Ok(false),
        }
    }

    /// Fails the deployment if a task has failed and no other task is working.
    fn require_working_task(&self) -> Result<(), Error> {
        if self.board.status().has_working_task() {
            return Ok(());
        }
        self.failed().map_or(Ok(()), Err)
    }

    fn failed_tasks(&self) -> BTreeSet<String> {
        self.board.status().failed_tasks().into_iter().collect()
    }

    /// Returns the error of a failed task.
    fn failed(&self) -> Option<Error> {
        let failed = self
            .board
            .status()
            .tasks
            .into_iter()
            .find(|task| task.state == State::Failed);
        failed
            .and_then(|task| task.error)
            .map(|error| Error::new(error.kind, error.message))
    }
}
