//! The handles through which a kind paces one attempt of a check, and reports its results.

use crate::context::Context;
use crate::notes::{Note, Notes};
use crate::{
    CheckReport, CheckRequest, Error, Host, PartReport, RowDifference, Scratch, TopicCopy,
    TopicSource, TopicView, Topics,
};
use millstream_runtime::Runtime;
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::any::Any;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;

/// Longest wait for the offer of a task, which may be starting.
const OFFER_WAIT_MAX: Duration = Duration::from_secs(20);

/// One attempt of a check. Clones report to the same attempt.
#[derive(Clone)]
pub struct Check {
    pub(crate) host: Host,
    pub(crate) context: Arc<Context>,
    pub(crate) notes: Notes,
    pub(crate) request: CheckRequest,
    pub(crate) has_restarted: bool,
    pub(crate) report: Arc<Mutex<CheckReport>>,
}

/// One table of a [`Check`].
#[derive(Clone)]
pub struct CheckPart {
    report: Arc<Mutex<CheckReport>>,
    index: usize,
}

impl Check {
    /// Further tries of a key that changes meanwhile, before it counts as changing.
    pub const TRIES: u32 = 3;
    /// Limit of the rows that one transaction of a database reads.
    pub const CHUNK_ROWS: usize = 1_000;
    /// Limit of their size.
    pub const CHUNK_BYTES: usize = 2 << 20;
    /// Memory that is leased for the local copies and the chunks of one check.
    pub(crate) const MEMORY_BYTES: usize = 32 << 20;

    /// Returns whether the check writes the rows that differ.
    #[must_use]
    pub const fn repairs(&self) -> bool {
        self.request.repair
    }

    /// Returns whether it also deletes the extra rows of a sink's target.
    #[must_use]
    pub const fn deletes_extra(&self) -> bool {
        self.request.repair && self.request.delete_extra
    }

    /// Returns whether an earlier attempt has called [`Self::repair_by`].
    #[must_use]
    pub const fn has_restarted(&self) -> bool {
        self.has_restarted
    }

    /// Adds a table. Its keys are shown to those who may read `topic`.
    #[must_use]
    pub fn part(&self, name: &str, topic: &str) -> CheckPart {
        CheckPart {
            index: self.report.lock().add_part(name, topic),
            report: self.report.clone(),
        }
    }

    /// Reports that the deployment is of a sort that no check can judge. That is no failure.
    pub fn not_checked(&self, reason: impl Into<String>) {
        self.report.lock().reason = Some(reason.into());
    }

    /// Runs the work of one chunk, and then rests. Its transaction must end within `chunk`.
    pub async fn paced<T>(&self, chunk: impl Future<Output = T>) -> T {
        let clock = &self.context.runtime.clock;
        let began = clock.elapsed();
        let done = chunk.await;
        let rest = self.rest_after(clock.elapsed().saturating_sub(began));
        if !rest.is_zero() {
            clock.sleep(rest).await;
        }
        done
    }

    /// Returns the pause after work of this duration, for a task that has other work meanwhile.
    #[must_use]
    pub fn rest_after(&self, busy: Duration) -> Duration {
        let load = u32::from(self.request.load.clamp(1, 100));
        busy.saturating_mul(100 - load) / load
    }

    /// Creates an empty copy of a topic, in place of one that an interrupted check has left.
    ///
    /// # Errors
    /// Errors of the log, or the disk is short of space or has failed.
    pub async fn empty_copy(&self, topic: TopicView) -> Result<TopicCopy, Error> {
        let source = TopicSource {
            topic,
            prefix: &[],
            purpose: "verify".to_owned(),
            memory_bytes: Self::MEMORY_BYTES / 2,
        };
        let copies = self.host.copies().temporary().await;
        if source.has_copy(&copies) {
            TopicCopy::open(&copies, &source).await?.remove().await;
        }
        TopicCopy::open(&copies, &source).await
    }

    /// Creates an empty scratch copy for the deployment with this name.
    ///
    /// # Errors
    /// An earlier one is still held, or the disk has failed.
    pub async fn scratch(&self, name: &str) -> Result<Scratch, Error> {
        let copies = self.host.copies().temporary().await;
        copies.scratch(name, Self::MEMORY_BYTES / 2).await
    }

    /// Returns the host of this node.
    #[must_use]
    pub const fn host(&self) -> &Host {
        &self.host
    }

    /// Returns the port to the log.
    #[must_use]
    pub fn topics(&self) -> &Arc<dyn Topics> {
        &self.context.topics
    }

    /// Returns the clock and the memory of the node.
    #[must_use]
    pub fn runtime(&self) -> &Runtime {
        &self.context.runtime
    }

    /// Returns a fact of the tasks of a topic, as [`crate::Report::load_fact`] does.
    ///
    /// # Errors
    /// The store is unavailable.
    pub async fn load_fact<T: DeserializeOwned>(
        &self,
        topic: &str,
        fact: &str,
    ) -> Result<Option<T>, Error> {
        self.notes.load(&Note::Fact(fact).name(topic)).await
    }

    /// Replaces such a fact.
    ///
    /// # Errors
    /// The store is unavailable.
    pub async fn store_fact(
        &self,
        topic: &str,
        fact: &str,
        value: impl Serialize,
    ) -> Result<(), Error> {
        self.notes.store(&Note::Fact(fact).name(topic), value).await
    }

    /// Waits for the newest wanted value that a task has passed to [`crate::Checks::offer`].
    ///
    /// # Errors
    /// `Unavailable` if no task offers one in time.
    pub async fn offer<T: Any + Send + Sync>(
        &self,
        is_wanted: impl Fn(&T) -> bool + Send,
    ) -> Result<Arc<T>, Error> {
        let checks = &self.context.checks.0;
        let mut timeout = self.context.runtime.clock.sleep(OFFER_WAIT_MAX);
        loop {
            let changed = checks.changed.notified();
            let offers =
                Vec::from_iter(checks.state.lock().offers.iter().filter_map(Weak::upgrade));
            let typed = offers.into_iter().filter_map(|it| it.downcast::<T>().ok());
            let found = typed.rev().find(|value| is_wanted(value));
            if let Some(found) = found {
                return Ok(found);
            }
            tokio::select! {
                biased;
                () = changed => {}
                () = &mut timeout => {
                    return Err(Error::new(ErrorKind::Unavailable, "its tasks do not run"));
                }
            }
        }
    }

    /// Runs a command that repairs by a restart of the deployment, which drops the caller. The next
    /// attempt reports the differences so far as repaired, in each part that it finds equal.
    ///
    /// # Errors
    /// The error of the command, or a retriable one that makes the check begin again.
    pub async fn repair_by(
        &self,
        command: impl Future<Output = Result<(), Error>> + Send + 'static,
    ) -> Result<(), Error> {
        let checks = self.context.checks.clone();
        let before = self.report.lock().parts.clone();
        if let Some(job) = &mut checks.0.state.lock().current {
            job.before_repair = Some(before);
            job.attempts = 0;
        }
        let (sender, result) = oneshot::channel();
        let repair = async move { drop(sender.send(command.await)) };
        self.runtime().tasks.spawn_until_stopped("repair", repair);
        result.await.unwrap_or(Ok(()))?;
        Err(Error::new(ErrorKind::Unavailable, "its repair restarts it"))
    }
}

impl CheckPart {
    /// Counts rows that are equal.
    pub fn equal(&self, rows: u64) {
        self.update(|part| part.equal += rows);
    }

    /// Counts rows that changed during every try.
    pub fn changing(&self, rows: u64) {
        self.update(|part| part.changing += rows);
    }

    /// Counts rows that the target refuses.
    pub fn refused(&self, rows: u64) {
        self.update(|part| part.refused += rows);
    }

    /// Reports the final verdict on a row, after all tries and its repair.
    pub fn differs(&self, row: RowDifference) {
        self.report.lock().add_difference(self.index, row);
    }

    /// Adds a limit of the result, or the next step for the user.
    pub fn advise(&self, text: impl Into<String>) {
        let text = text.into();
        self.update(|part| match &mut part.advice {
            Some(known) if known.contains(&text) => {}
            Some(known) => *known = format!("{known}; {text}"),
            None => part.advice = Some(text),
        });
    }

    /// Reports that the table is of a sort that no check can judge.
    pub fn not_checked(&self, reason: impl Into<String>) {
        self.update(|part| part.reason = Some(reason.into()));
    }

    /// Reports that every row was looked at. Without this call, the part is never equal.
    pub fn finish(&self) {
        self.update(|part| part.is_finished = true);
    }

    fn update(&self, change: impl FnOnce(&mut PartReport)) {
        if let Some(part) = self.report.lock().parts.get_mut(self.index) {
            change(part);
        }
    }
}
