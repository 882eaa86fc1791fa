//! Horizons: the offsets of a task's inputs that contain everything that had entered the cluster at
//! some time. The task waits for the writers upstream, and then takes the ends of its inputs,
//! including the records of open transactions.

use super::cursors::Cursor;
use crate::host::Upstream;
use crate::runner::Runner;
use crate::status::held::HeldSince;
use crate::{Error, Frontier, Origin};
use futures::future::try_join_all;
use millstream_runtime::Clock;
use millstream_types::{Offset, TimestampMs};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// Duration from which the status shows a wait for a writer that runs.
pub(super) const SLOW_MS: i64 = 5000;

/// A horizon that a task has passed. The event times that were noted at its start now count.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Horizon {
    /// All records that had entered the cluster at this time are processed.
    pub clock: TimestampMs,
    /// Origins that were not idle.
    pub active: Vec<Origin>,
    /// Committed watermark of the writer of each input with [`super::InputTime::Writer`].
    pub watermarks: BTreeMap<usize, i64>,
    /// Frontiers of the steps upstream of the inputs with [`super::InputTime::Event`].
    pub frontiers: Vec<Frontier>,
}

impl Horizon {
    /// Returns the highest watermark that the frontiers allow at the event time `time_ms`.
    #[must_use]
    pub fn limit(&self, time_ms: i64) -> i64 {
        let limits = self.frontiers.iter().map(|it| it.limit(time_ms));
        limits.min().unwrap_or(i64::MAX)
    }
}

/// A horizon of new tables that the task has not passed yet.
pub(super) struct OpenHorizon {
    /// Set until the writers are done.
    pub writers: Option<WriterWait>,
    /// Offsets by the index of their cursor, once the writers are done.
    pub ends: Option<BTreeMap<usize, Offset>>,
}

/// A wait for the deployments upstream of some inputs. It ends when it is dropped.
pub(super) struct WriterWait {
    since: TimestampMs,
    upstream: watch::Receiver<Upstream>,
}

impl OpenHorizon {
    /// Takes the ends of the wanted cursors, as soon as the writers are done.
    pub async fn find_ends(
        &mut self,
        cursors: &[Cursor],
        is_wanted: impl Fn(&Cursor) -> bool,
    ) -> Result<(), Error> {
        if let Some(Upstream::Waiting(_)) = self.writers.as_mut().map(WriterWait::poll) {
            return Ok(());
        }
        self.writers = None;
        if self.ends.is_none() {
            let wanted = Vec::from_iter((0..cursors.len()).filter(|at| is_wanted(&cursors[*at])));
            self.ends = Some(read_ends(cursors, wanted).await?);
        }
        Ok(())
    }

    /// Returns when the wait for the writers has news for [`Self::find_ends`], and never without one.
    pub async fn changed(horizon: Option<&Self>) {
        WriterWait::changed(horizon.and_then(|it| it.writers.as_ref())).await;
    }
}

impl WriterWait {
    pub fn poll(&mut self) -> Upstream {
        self.upstream.borrow_and_update().clone()
    }

    /// Returns the writer that holds the task, unless it runs and the wait is short.
    pub fn held(&self, clock: &Arc<dyn Clock>) -> Option<HeldSince> {
        let Upstream::Waiting(Some(held)) = self.upstream.borrow().clone() else {
            return None;
        };
        (held.is_stopped || is_slow(self.since, clock.now())).then(|| HeldSince {
            held,
            since: self.since,
            clock: clock.clone(),
        })
    }

    /// Returns the time from which [`Self::held`] also shows a writer that runs.
    pub const fn slow_at(&self) -> TimestampMs {
        TimestampMs(self.since.0.saturating_add(SLOW_MS))
    }

    /// Returns when there is news for [`Self::poll`], and never without a wait.
    pub async fn changed(wait: Option<&Self>) {
        if let Some(mut upstream) = wait.map(|it| it.upstream.clone())
            && upstream.changed().await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }
}

impl Runner {
    /// Opens a horizon at the present time. It waits for the writers of `topics`, if given.
    pub(super) fn open_horizon(&self, topics: Option<Vec<String>>) -> OpenHorizon {
        OpenHorizon {
            writers: topics.map(|topics| self.await_writers(topics)),
            ends: None,
        }
    }

    pub(super) fn await_writers(&self, topics: Vec<String>) -> WriterWait {
        WriterWait {
            since: self.context.runtime.clock.now(),
            upstream: self.host.await_writers(self.deployment.key.clone(), topics),
        }
    }
}

/// Returns the log ends of the cursors with these indexes.
pub(super) async fn read_ends(
    cursors: &[Cursor],
    wanted: Vec<usize>,
) -> Result<BTreeMap<usize, Offset>, Error> {
    let ends = Vec::from_iter(wanted.iter().map(|at| {
        let handle = &cursors[*at].handle;
        handle.job.context.topics.log_end(handle.input.partition)
    }));
    let ends = wanted.iter().zip(try_join_all(ends).await?);
    let bounded = |(at, end): (&usize, Offset)| {
        let handle = &cursors[*at].handle;
        (*at, handle.input.bounded(&handle.job.context, end))
    };
    Ok(ends.map(bounded).collect())
}

pub(super) const fn is_slow(since: TimestampMs, now: TimestampMs) -> bool {
    now.0.saturating_sub(since.0) >= SLOW_MS
}
