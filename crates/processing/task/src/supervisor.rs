//! Supervision of the task loops: panics, the grace of a stop, backoff, status and the restart
//! metric.
//!
//! An *attempt* is one run of a loop from its last commit. The loop owns its reads and its commit.
//! [`supervise`] runs an attempt, lets the loop clean up, and then acts on its [`End`]. After an
//! abort it shows `retrying`, backs off and runs the next attempt. After a failure or a panic it
//! shows `failed`, and the loop's [`OnFailure`] says what follows.

use crate::context::{Context, Halt};
use crate::status::{Progress, StatusBoard};
use crate::{Error, State};
use futures::FutureExt;
use futures::future::BoxFuture;
use millstream_runtime::{Backoff, Shutdown};
use millstream_telemetry::catalogue;
use millstream_types::ErrorKind;
use std::future::{pending, ready};
use std::panic::AssertUnwindSafe;
use std::time::Duration;
use tokio::sync::Notify;

/// A loop that can run again from its last commit.
pub(crate) trait Attempt: Send {
    /// Works until the input ends (`Ok`) or the loop halts. The future is dropped at a panic, and
    /// when the grace of a stop is over.
    fn run(&mut self) -> impl Future<Output = Result<(), Halt>> + Send;

    /// Releases what [`Self::run`] has left, however it ended, and returns the end to act on. It
    /// resets `backoff` if the attempt made progress. After [`End::Panicked`] the memory of the
    /// attempt can be half changed, so the loop must neither commit it nor use it again.
    fn clean_up(&mut self, end: End, _backoff: &mut Backoff) -> impl Future<Output = End> + Send {
        ready(end)
    }
}

/// Reason why an attempt has ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum End {
    Finished,
    Halted(Halt),
    /// The attempt did not stop within its grace, and was dropped.
    Overdue,
    Panicked,
    /// The next attempt starts at once, and no error is shown.
    Replaced,
}

/// Reaction to a failure or a panic.
#[derive(Clone, Copy)]
pub(crate) enum OnFailure<'a> {
    /// The supervision ends.
    End,
    /// The supervision ends, and the supervisor of the deployment shows the failure.
    Escalate,
    /// The next attempt starts when a user resumes the task.
    AwaitResume(&'a Notify),
    /// The next attempt starts after the backoff, which the notification cuts short.
    Retry(&'a Notify),
}

/// Rules by which a loop is supervised, and the status that shows it.
pub(crate) struct Policy<'a> {
    pub context: &'a Context,
    pub shutdown: &'a Shutdown,
    pub board: &'a StatusBoard,
    /// Status of the task, or `None` if the loop is the whole deployment.
    pub task: Option<&'a Progress>,
    /// Time that an attempt has to stop. It is `None` for a loop that waits for supervised tasks.
    pub grace: Option<Duration>,
    pub on_failure: OnFailure<'a>,
}

/// A loop with one attempt.
pub(crate) struct Once<'a>(Option<BoxFuture<'a, Result<(), Halt>>>);

impl<'a> Once<'a> {
    pub fn new(run: impl Future<Output = Result<(), Halt>> + Send + 'a) -> Self {
        Self(Some(Box::pin(run)))
    }
}

impl Attempt for Once<'_> {
    async fn run(&mut self) -> Result<(), Halt> {
        match self.0.take().ok_or(Halt::Stopped)?.await {
            Err(Halt::Aborted(error)) => Err(Halt::Failed(error)),
            ended => ended,
        }
    }
}

/// Runs attempts until one finishes (`Ok`), the task is stopped, or a failure ends the supervision.
pub(crate) async fn supervise(attempt: &mut impl Attempt, policy: &Policy<'_>) -> Result<(), Halt> {
    let mut backoff = policy.context.backoff();
    loop {
        let end = tokio::select! {
            biased;
            () = policy.overdue() => End::Overdue,
            ended = AssertUnwindSafe(attempt.run()).catch_unwind() => match ended {
                Ok(Ok(())) => End::Finished,
                Ok(Err(halt)) => End::Halted(halt),
                Err(_) => End::Panicked,
            },
        };
        // These futures are boxed, because thousands of idle rules each have a supervisor.
        let cleaned = catch_panic(Box::pin(attempt.clean_up(end, &mut backoff))).await;
        match cleaned.unwrap_or(End::Panicked) {
            End::Finished => {
                policy.show(State::Finished);
                return Ok(());
            }
            End::Halted(Halt::Stopped) | End::Overdue => return Err(Halt::Stopped),
            End::Halted(Halt::Aborted(error)) => {
                policy.show_error(State::Retrying, &error);
                Box::pin(policy.back_off(&mut backoff)).await?;
            }
            End::Halted(Halt::Failed(error)) => Box::pin(policy.fail(error, &mut backoff)).await?,
            End::Panicked => Box::pin(policy.fail(panicked(), &mut backoff)).await?,
            End::Replaced => {}
        }
    }
}

/// Turns a panic into an error, for work that a loop runs beside its attempts.
pub(crate) async fn catch_panic<T>(work: impl Future<Output = T>) -> Result<T, Error> {
    let caught = AssertUnwindSafe(work).catch_unwind().await;
    caught.map_err(|_| panicked())
}

/// Returns the error that the status shows after a panic.
pub(crate) fn panicked() -> Error {
    let message =
        "the task panicked; this is a bug in Millstream: report it with the log, then resume";
    Error::new(ErrorKind::Internal, message)
}

impl Policy<'_> {
    /// Returns when the grace of a stop is over.
    async fn overdue(&self) {
        let Some(grace) = self.grace else {
            return pending().await;
        };
        self.shutdown.requested().await;
        if !grace.is_zero() {
            self.context.runtime.clock.sleep(grace).await;
        }
    }

    /// Shows a failure, and returns `Ok` when the next attempt is due.
    async fn fail(&self, error: Error, backoff: &mut Backoff) -> Result<(), Halt> {
        match self.on_failure {
            OnFailure::Escalate => Err(Halt::Failed(error)),
            OnFailure::End => {
                self.report_failure(&error);
                Err(Halt::Failed(error))
            }
            OnFailure::AwaitResume(resume) => {
                // A user can resume as soon as the status shows the failure.
                let resumed = resume.notified();
                self.report_failure(&error);
                tokio::select! {
                    biased;
                    () = self.shutdown.requested() => return Err(Halt::Stopped),
                    () = resumed => self.show(State::Starting),
                }
                Ok(())
            }
            OnFailure::Retry(_) => {
                self.show_error(State::Failed, &error);
                self.back_off(backoff).await
            }
        }
    }

    /// Counts a restart, and waits for it.
    async fn back_off(&self, backoff: &mut Backoff) -> Result<(), Halt> {
        let key = self.board.update(|head| head.key.clone());
        let labels = [key.kind.as_str(), key.name.as_str()];
        let metrics = &self.context.metrics;
        metrics.counter(&catalogue::TASK_RESTARTS, &labels).inc();
        let waited = self.context.back_off(backoff, self.shutdown);
        let OnFailure::Retry(hurry) = self.on_failure else {
            return waited.await;
        };
        tokio::select! {
            biased;
            waited = waited => waited,
            () = hurry.notified() => Ok(()),
        }
    }

    fn report_failure(&self, error: &Error) {
        let key = self.board.update(|head| head.key.clone());
        let kind = key.kind.as_str();
        match self.task.map(|task| task.status().task) {
            Some(task) => tracing::warn!(kind, name = %key.name, %task, %error, "a task failed"),
            None => tracing::error!(kind, name = %key.name, %error, "a deployment failed"),
        }
        self.show_error(State::Failed, error);
    }

    fn show(&self, state: State) {
        match self.task {
            Some(task) => task.state(state),
            None => self.board.state(state),
        }
    }

    fn show_error(&self, state: State, error: &Error) {
        let now = self.context.runtime.clock.now();
        self.board.set_active();
        match self.task {
            Some(task) => task.error(state, error, now),
            None => self.board.error(state, error, now),
        }
    }
}
