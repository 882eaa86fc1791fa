//! One task of a source: polls its worker, writes the records, and then stores the position.
//! Records are written at least once, and none is skipped.

use crate::context::{Backoff, Context, Halt};
use crate::dead_letters::{self, DeadLetterTopic};
use crate::instruments::TaskMetrics;
use crate::positions::Positions;
use crate::status::Progress;
use crate::writer::{Write, Writer};
use crate::{
    DeploymentKey, Error, ErrorPolicy, RejectedRecord, SourceBatch, SourceFailure, SourcePlan,
    SourceWorker, State,
};
use millstream_record::Columns;
use millstream_runtime::Shutdown;
use millstream_types::ErrorKind;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// Time after which a worker that was created after an error is considered healthy, even if it has
/// returned no records yet.
const HEALTHY_AFTER: Duration = Duration::from_secs(5);

/// State shared by the tasks of one source.
pub(crate) struct SourceJob {
    pub context: Arc<Context>,
    pub key: DeploymentKey,
    pub generation: u32,
    pub plan: SourcePlan,
    pub positions: Arc<Positions>,
    pub instruments: TaskMetrics,
}

pub(crate) struct SourceTask {
    pub job: Arc<SourceJob>,
    pub task: String,
    pub progress: Arc<Progress>,
    pub shutdown: Shutdown,
    /// Position up to which all records are in the log.
    pub position: Option<Value>,
    /// Set while `position` is not stored.
    pub is_position_dirty: bool,
    /// Set after an error until the next worker is healthy.
    pub is_retrying: bool,
    /// Number of batches, which distributes records without a key over the partitions.
    pub batches: i32,
}

impl SourceTask {
    pub fn new(
        job: Arc<SourceJob>,
        task: String,
        progress: Arc<Progress>,
        shutdown: Shutdown,
    ) -> Self {
        Self {
            job,
            task,
            progress,
            shutdown,
            position: None,
            is_position_dirty: false,
            is_retrying: false,
            batches: 0,
        }
    }

    /// Runs until the task is stopped or finished (`Ok`), or fails (`Err`).
    pub async fn run(mut self) -> Result<(), Error> {
        let halt = self.work().await;
        if self.is_position_dirty
            && let Err(error) = self.store_position().await
        {
            tracing::warn!(task = %self.task, %error, "a source could not store its position before it stopped; it will repeat some records");
        }
        match halt {
            Ok(()) => {
                self.progress.state(State::Finished);
                self.progress.update(|task| task.caught_up = true);
                Ok(())
            }
            Err(Halt::Stopped) => Ok(()),
            Err(Halt::Failed(error) | Halt::Aborted(error)) => Err(error),
        }
    }

    /// Creates workers until one finishes. After a retriable error, a new worker continues from the
    /// last written position.
    async fn work(&mut self) -> Result<(), Halt> {
        let mut backoff = Backoff::default();
        self.load_position(&mut backoff).await?;
        loop {
            let before = self.batches;
            let error = match (self.job.plan.worker)(&self.task, self.position.clone()) {
                Err(error) => error,
                Ok(mut worker) => {
                    if !self.is_retrying {
                        self.progress.state(State::Running);
                    }
                    let driven = self.poll_until_done(worker.as_mut()).await;
                    worker.close().await;
                    match driven {
                        Err(Halt::Failed(error)) => error,
                        ended => return ended,
                    }
                }
            };
            if self.batches != before {
                backoff.reset();
            }
            self.is_retrying = true;
            self.retry(error, &mut backoff).await?;
        }
    }

    async fn load_position(&mut self, backoff: &mut Backoff) -> Result<(), Halt> {
        loop {
            match self.job.positions.load(&self.job.key, &self.task).await {
                Ok(position) => {
                    self.progress
                        .update(|task| task.position.clone_from(&position));
                    self.position = position;
                    return Ok(());
                }
                Err(error) => self.retry(error, backoff).await?,
            }
        }
    }

    async fn retry(&self, error: Error, backoff: &mut Backoff) -> Result<(), Halt> {
        if !error.kind.is_retriable() {
            return Err(Halt::Failed(error));
        }
        self.progress.error(
            State::Retrying,
            &error,
            self.job.context.runtime.clock.now(),
        );
        self.job.instruments.restarts.inc();
        backoff.wait(&self.job.context, &self.shutdown).await
    }

    /// Polls a worker until it finishes (`Ok`), it fails, or the task is stopped.
    async fn poll_until_done(&mut self, worker: &mut dyn SourceWorker) -> Result<(), Halt> {
        let clock = self.job.context.runtime.clock.clone();
        let interval = self.job.context.config.position_interval;
        let mut stored_at = clock.elapsed();
        loop {
            let batch = self.poll(worker).await?;
            self.mark_healthy();
            let finished = batch.finished;
            self.write_batch(batch, worker).await?;
            if finished {
                return self.store_last_position().await;
            }
            if self.is_position_dirty && clock.elapsed().saturating_sub(stored_at) >= interval {
                self.try_store_position().await?;
                stored_at = clock.elapsed();
            }
        }
    }

    /// Waits for the next batch, and stores a pending position in the meantime.
    async fn poll(&mut self, worker: &mut dyn SourceWorker) -> Result<SourceBatch, Halt> {
        let context = self.job.context.clone();
        let clock = &context.runtime.clock;
        let began = clock.elapsed();
        let mut is_quiet = false;
        let mut poll = worker.poll();
        loop {
            tokio::select! {
                biased;
                () = self.shutdown.requested() => return Err(Halt::Stopped),
                polled = &mut poll => return polled.map_err(|error| Halt::Failed(error.into())),
                () = clock.sleep(context.config.position_interval), if self.is_position_dirty || !is_quiet => {
                    is_quiet = clock.elapsed().saturating_sub(began) >= HEALTHY_AFTER;
                    if is_quiet {
                        self.mark_healthy();
                    }
                    // The worker is waiting for more input, so it has caught up.
                    self.progress.update(|task| task.caught_up |= task.state == State::Running);
                    if self.is_position_dirty {
                        self.try_store_position().await?;
                    }
                }
            }
        }
    }

    /// Clears the last error, because the worker is healthy.
    fn mark_healthy(&mut self) {
        if std::mem::take(&mut self.is_retrying) {
            self.progress.recovered();
        }
    }

    /// Writes one batch, and then advances the position.
    async fn write_batch(
        &mut self,
        batch: SourceBatch,
        worker: &mut dyn SourceWorker,
    ) -> Result<(), Halt> {
        let reads = batch.position.is_some();
        let stops_at_failure = self.job.plan.policy == ErrorPolicy::Fail;
        if reads
            && stops_at_failure
            && let Some(refused) = self.first_refusal(&batch).await
        {
            // A batch has one position. If a part of it were written, each resume would write that
            // part again.
            return self.apply_policy(&[self.explain(&batch, &refused)]).await;
        }
        let refused = self.write(&batch).await?;
        worker.appended(&refused).await;
        let failures: Vec<SourceFailure> = if reads {
            let lost = refused.iter().map(|refused| self.explain(&batch, refused));
            batch.failures.iter().cloned().chain(lost).collect()
        } else {
            // The worker has already reported the refused records to their sender.
            batch.failures
        };
        self.progress.update(|task| {
            task.lag.clone_from(&batch.lag);
            // A source that does not report its lag counts as caught up.
            task.caught_up |= batch.lag.as_ref().is_none_or(|lag| lag.amount == 0);
        });
        if let Some(message) = batch.notice {
            tracing::warn!(connector = %self.job.key.name, task = %self.task, "{message}");
            self.progress
                .notice(message, self.job.context.runtime.clock.now());
        }
        let applied = self.apply_policy(&failures).await;
        // The position must not pass a record that is in neither its topic nor the dead-letter
        // topic.
        let is_complete = if stops_at_failure {
            refused.is_empty()
        } else {
            applied.is_ok()
        };
        if let Some(position) = batch.position.filter(|_| is_complete) {
            self.is_position_dirty |= self.position.as_ref() != Some(&position);
            self.position = Some(position);
        }
        applied
    }

    /// Returns the first record of a batch that its topic would refuse.
    async fn first_refusal(&self, batch: &SourceBatch) -> Option<RejectedRecord> {
        for (output, written) in batch.outputs.iter().enumerate() {
            let topic = self.job.plan.outputs.get(written.topic)?;
            let refusals = self
                .job
                .context
                .topics
                .refusals(topic, &written.records)
                .await;
            if let Some((record, message)) = refusals.into_iter().next() {
                return Some(RejectedRecord {
                    output,
                    record,
                    message,
                });
            }
        }
        None
    }

    async fn write(&mut self, batch: &SourceBatch) -> Result<Vec<RejectedRecord>, Halt> {
        let now = self.job.context.runtime.clock.now().0;
        self.batches = self.batches.wrapping_add(1) & i32::MAX;
        let mut all = Vec::new();
        for (output, written) in batch.outputs.iter().enumerate() {
            let topic = self.job.plan.outputs.get(written.topic).ok_or_else(|| {
                let message = format!(
                    "the connector wrote to output {}; it has {}",
                    written.topic,
                    self.job.plan.outputs.len()
                );
                Error::new(ErrorKind::Internal, message)
            })?;
            let write = Write {
                topic,
                records: &written.records,
                keyless_partition: self.batches,
                timestamp: &|_| now,
            };
            let refused = self.writer().write(&write).await?;
            let read = written.records.len() as u64;
            let kept = (written.records.len() - refused.len()) as u64;
            self.job.instruments.records_in.add(read);
            self.job.instruments.records_out.add(kept);
            self.progress.update(|task| {
                task.counts.records_in += read;
                task.counts.records_out += kept;
            });
            all.extend(refused.into_iter().map(|(record, message)| RejectedRecord {
                output,
                record: record as usize,
                message,
            }));
        }
        Ok(all)
    }

    fn writer(&self) -> Writer<'_> {
        Writer {
            context: &self.job.context,
            progress: &self.progress,
            shutdown: &self.shutdown,
            transaction: None,
        }
    }

    fn explain(&self, batch: &SourceBatch, refused: &RejectedRecord) -> SourceFailure {
        let output = &batch.outputs[refused.output];
        let topic = &self.job.plan.outputs[output.topic];
        let position = batch
            .position
            .as_ref()
            .map(Value::to_string)
            .unwrap_or_default();
        SourceFailure {
            place: format!(
                "record {} of the batch that ends at {position}",
                refused.record + 1
            ),
            message: format!("topic {topic:?} rejected it: {}", refused.message),
            raw: output
                .records
                .values
                .get(refused.record)
                .map(bytes::Bytes::copy_from_slice)
                .unwrap_or_default(),
        }
    }

    async fn apply_policy(&self, failures: &[SourceFailure]) -> Result<(), Halt> {
        let Some(first) = failures.first() else {
            return Ok(());
        };
        let failed = failures.len() as u64;
        self.job.instruments.records_failed.add(failed);
        self.progress
            .update(|task| task.counts.records_failed += failed);
        match self.job.plan.policy {
            ErrorPolicy::Fail => {
                let name = &self.job.key.name;
                let message = format!(
                    "{}: {}; no later record is read. Correct it and resume {name:?}, or set the connector's error policy to skip or dead-letter",
                    first.place, first.message
                );
                Err(Error::new(ErrorKind::Invalid, message).into())
            }
            ErrorPolicy::Skip => {
                self.log(first, failed, "was skipped");
                Ok(())
            }
            ErrorPolicy::DeadLetter => {
                self.log(first, failed, "went to the dead-letter topic");
                self.write_dead_letters(failures).await
            }
        }
    }

    /// Logs the first of the failures after which the source continues.
    fn log(&self, first: &SourceFailure, failed: u64, became: &str) {
        let more = if failed == 1 {
            String::new()
        } else {
            format!(", with {} more", failed - 1)
        };
        let message = format!("{} {became}{more}: {}", first.place, first.message);
        self.progress.log(
            &Error::new(ErrorKind::Invalid, message),
            self.job.context.runtime.clock.now(),
        );
    }

    async fn write_dead_letters(&self, failures: &[SourceFailure]) -> Result<(), Halt> {
        let now = self.job.context.runtime.clock.now().0;
        let deployment = format!("{}/{}", self.job.key.kind.as_str(), self.job.key.name);
        let generation = self.job.generation.to_string();
        let mut dead_letters = Columns::default();
        for failure in failures {
            let causes = [
                (dead_letters::ERROR, failure.message.as_str()),
                ("millstream.deployment", &deployment),
                ("millstream.generation", &generation),
                ("millstream.source.place", &failure.place),
            ];
            dead_letters.push(
                now,
                None,
                Some(&failure.raw),
                causes.map(|(name, value)| (name, Some(value.as_bytes()))),
            );
        }
        let SourcePlan {
            dead_letter_topic,
            partitions,
            ..
        } = &self.job.plan;
        let topic = DeadLetterTopic {
            name: dead_letter_topic.as_deref(),
            partitions: *partitions,
            keyless_partition: self.batches,
        };
        self.writer().write_dead_letters(topic, &dead_letters).await
    }

    async fn store_position(&mut self) -> Result<(), Error> {
        let now = self.job.context.runtime.clock.now();
        self.job
            .positions
            .store(&self.job.key, &self.task, self.position.as_ref(), now)
            .await?;
        self.is_position_dirty = false;
        let stored = self.position.clone();
        self.progress.update(|task| task.position = stored);
        Ok(())
    }

    /// Stores the position. After a retriable error, the next interval tries again.
    async fn try_store_position(&mut self) -> Result<(), Halt> {
        match self.store_position().await {
            Ok(()) => {
                self.progress.recovered();
                Ok(())
            }
            Err(error) if error.kind.is_retriable() => {
                self.progress.error(
                    State::Retrying,
                    &error,
                    self.job.context.runtime.clock.now(),
                );
                Ok(())
            }
            Err(error) => Err(Halt::Failed(error)),
        }
    }

    async fn store_last_position(&mut self) -> Result<(), Halt> {
        let mut backoff = Backoff::default();
        while self.is_position_dirty {
            if let Err(error) = self.store_position().await {
                self.retry(error, &mut backoff).await?;
            }
        }
        Ok(())
    }
}
