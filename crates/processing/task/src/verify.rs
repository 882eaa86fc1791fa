//! Checks, which compare the copies that a deployment keeps with their origins while records flow.
//!
//! A *check* is one call of [`Kind::verify`](crate::Kind::verify) on the owner. It has one *part* for
//! each table, and ends with a [`CheckReport`]. A user, a task or the schedule asks for it, and
//! `host::verify` runs it. The [`History`] of the checks is a note, so it outlasts a restart. A
//! user's request does not: the client asks the next owner again.

pub(crate) mod check;
pub(crate) mod history;
pub(crate) mod report;

use crate::notes::{Note, Notes};
use crate::{CheckReport, Error, PartReport};
use history::History;
use millstream_types::{TimestampMs, parse_duration_ms};
use parking_lot::Mutex;
use std::any::Any;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// Ten years, so that sums of times do not overflow.
const DURATION_MS_MAX: i64 = 3650 * 86_400_000;

/// Options of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CheckRequest {
    /// Set if the check writes the rows that differ.
    pub repair: bool,
    /// Set if a repair also deletes the extra rows of a sink's target, which can be the user's.
    pub delete_extra: bool,
    /// Percentage of its time for which the check works, from 1 to 100.
    pub load: u8,
}

impl Default for CheckRequest {
    fn default() -> Self {
        Self {
            repair: false,
            delete_extra: false,
            load: 10,
        }
    }
}

/// The checks of one deployment on its owner. Clones share their state.
#[derive(Clone, Default)]
pub struct Checks(pub(crate) Arc<Shared>);

#[derive(Default)]
pub(crate) struct Shared {
    pub state: Mutex<State>,
    /// Held while the history is loaded or stored.
    storing: tokio::sync::Mutex<()>,
    /// Wakes its waiters at a request and at an offer.
    pub changed: Notify,
}

#[derive(Default)]
pub(crate) struct State {
    /// `None` until it is loaded.
    pub history: Option<Arc<History>>,
    pub is_loading: bool,
    /// The requests of users since the start of the current check, as one.
    pub waiting: Option<Box<Job>>,
    /// It stays at a restart of the deployment, whose next run begins it again.
    pub current: Option<Box<Job>>,
    pub offers: Vec<Weak<dyn Any + Send + Sync>>,
}

/// A check with all its attempts.
#[derive(Clone)]
pub(crate) struct Job {
    pub request: CheckRequest,
    pub cause: Cause,
    pub attempts: u32,
    /// The parts as they were when a repair restarted the deployment.
    pub before_repair: Option<Vec<PartReport>>,
    /// Results of the newest attempt so far.
    pub report: Arc<Mutex<CheckReport>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    User,
    Task,
    Schedule,
}

impl Checks {
    /// Lets [`Check::offer`](crate::Check::offer) find a value of a running task, such as its
    /// channel for requests, for as long as the task keeps it.
    pub fn offer<T: Any + Send + Sync>(&self, value: &Arc<T>) {
        let value: Arc<dyn Any + Send + Sync> = value.clone();
        let mut state = self.0.state.lock();
        state.offers.retain(|offer| offer.strong_count() > 0);
        state.offers.push(Arc::downgrade(&value));
        self.0.changed.notify_waiters();
    }

    pub(crate) async fn load(&self, notes: &Notes) -> Result<Arc<History>, Error> {
        if let Some(known) = self.0.state.lock().history.clone() {
            return Ok(known);
        }
        self.update(notes, |_| {}).await
    }

    /// Changes the history, which is stored before anyone sees it.
    pub(crate) async fn update(
        &self,
        notes: &Notes,
        change: impl FnOnce(&mut History),
    ) -> Result<Arc<History>, Error> {
        // It outlasts every command except a deletion.
        let name = Note::Fact("lasting always checks").name("");
        let _storing = self.0.storing.lock().await;
        let known = self.0.state.lock().history.clone();
        let old = match known {
            Some(known) => known,
            None => Arc::new(notes.load(&name).await?.unwrap_or_default()),
        };
        let mut new = History::clone(&old);
        change(&mut new);
        if new != *old {
            notes.store(&name, new.shortened()).await?;
        }
        let new = Arc::new(new);
        self.0.state.lock().history = Some(new.clone());
        self.0.changed.notify_waiters();
        Ok(new)
    }

    /// Drops the checks that have not ended.
    pub(crate) fn abandon(&self) {
        let mut state = self.0.state.lock();
        state.waiting = None;
        state.current = None;
    }

    /// Forgets a deleted deployment, because a new one with its name can take over its entry.
    pub(crate) async fn forget(&self) {
        let _storing = self.0.storing.lock().await;
        *self.0.state.lock() = State::default();
    }

    /// Returns the text of the problem `rows_differ`, which a long check raises before its end.
    pub(crate) fn problem(&self) -> Option<String> {
        let state = self.0.state.lock();
        let current = state.current.as_ref().filter(|job| !job.request.repair);
        let early =
            current.and_then(|job| job.report.lock().parts.iter().find_map(PartReport::problem));
        state.history.as_ref()?.problem().or(early)
    }
}

impl State {
    /// Adds the request of a user. Returns a time from which on all checks begin after it.
    pub fn request(&mut self, request: CheckRequest, now: TimestampMs) -> TimestampMs {
        let last = self.history.as_ref().and_then(|it| it.last.as_ref());
        let current = self
            .current
            .as_ref()
            .map(|job| job.report.lock().started_at);
        let begun = current.max(last.map(|report| report.started_at));
        let at = begun.map_or(now, |begun| now.max(TimestampMs(begun.0 + 1)));
        let new = || Box::new(Job::new(request, Cause::User, at));
        let job = self.waiting.get_or_insert_with(new);
        job.request = CheckRequest {
            repair: job.request.repair || request.repair,
            delete_extra: job.request.delete_extra || request.delete_extra,
            load: job.request.load.max(request.load),
        };
        let mut report = job.report.lock();
        report.repair = job.request.repair;
        report.started_at
    }
}

impl Job {
    pub fn new(request: CheckRequest, cause: Cause, at: TimestampMs) -> Self {
        Self {
            request,
            cause,
            attempts: 0,
            before_repair: None,
            report: Arc::new(Mutex::new(CheckReport::new(at, request.repair))),
        }
    }
}

/// Parses the option `verify_every`. It is `None` for "off".
///
/// # Errors
/// The expected form, as a phrase.
pub fn check_interval(text: &str) -> Result<Option<Duration>, &'static str> {
    match duration_ms(text) {
        None if text == "off" => Ok(None),
        Some(ms @ 1000..) => Ok(Some(Duration::from_millis(ms.unsigned_abs()))),
        _ => Err("'off', or a duration of at least a second such as '6h' or '1 day'"),
    }
}

/// Parses a duration in an option, such as "500 ms" or "1h30m", of at most ten years.
#[must_use]
pub fn duration_ms(text: &str) -> Option<i64> {
    parse_duration_ms(text).filter(|total| *total <= DURATION_MS_MAX)
}
