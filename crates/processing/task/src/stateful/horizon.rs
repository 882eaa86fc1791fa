//! Horizons: the offsets of a task's inputs that contain everything that had entered the cluster at
//! some time. The task waits for the writers upstream, and then takes the ends of its inputs,
//! including the records of open transactions.

use super::InputPartition;
use super::cursors::Cursor;
use super::task::StatefulTask;
use crate::host::Upstream;
use crate::{Error, Held};
use futures::future::try_join_all;
use millstream_types::{Offset, TimestampMs};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tokio::sync::watch;

/// Duration from which the status shows a wait for a writer that runs.
const SLOW_SECONDS: u64 = 5;

/// A horizon that a task has passed. The event times that were noted at its start now count.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Horizon {
    /// All records that had entered the cluster at this time are processed.
    pub clock: TimestampMs,
    /// Origins that were not idle.
    pub active: Vec<InputPartition>,
    /// Committed watermark of the writer of each input with [`super::InputTime::Writer`].
    pub watermarks: BTreeMap<usize, i64>,
}

/// A horizon that the task has not passed yet.
pub(super) struct OpenHorizon {
    pub clock: TimestampMs,
    /// Committed watermarks of the writers, by topic.
    pub watermarks: BTreeMap<String, i64>,
    /// Set until the writers are done.
    upstream: Option<watch::Receiver<Upstream>>,
    /// Offsets by the index of their cursor, once the writers are done.
    pub ends: Option<BTreeMap<usize, Offset>>,
}

impl OpenHorizon {
    /// Takes the ends of the wanted cursors, as soon as the writers are done.
    pub async fn find_ends(
        &mut self,
        cursors: &[Cursor],
        is_wanted: impl Fn(&Cursor) -> bool,
    ) -> Result<(), Error> {
        if let Some(upstream) = &mut self.upstream {
            match upstream.borrow_and_update().clone() {
                Upstream::Waiting(_) => return Ok(()),
                Upstream::Passed(watermarks) => self.watermarks = watermarks,
            }
        }
        self.upstream = None;
        if self.ends.is_none() {
            let wanted = Vec::from_iter((0..cursors.len()).filter(|at| is_wanted(&cursors[*at])));
            let ends = Vec::from_iter(wanted.iter().map(|at| {
                let handle = &cursors[*at].handle;
                handle.job.context.topics.log_end(handle.input.partition)
            }));
            let ends = try_join_all(ends).await?;
            self.ends = Some(wanted.into_iter().zip(ends).collect());
        }
        Ok(())
    }

    pub fn is_passed(&self, cursors: &[Cursor]) -> bool {
        self.ends.is_some() && self.short(cursors).next().is_none()
    }

    /// Returns the cursors that are known to be short of the horizon.
    pub fn short<'a>(&'a self, cursors: &'a [Cursor]) -> impl Iterator<Item = &'a Cursor> {
        let ends = self.ends.iter().flatten();
        ends.filter_map(|(at, end)| cursors.get(*at).filter(|it| it.position.offset < *end))
    }

    pub fn is_slow(&self, now: TimestampMs) -> bool {
        self.seconds(now) >= SLOW_SECONDS
    }

    /// Returns the writer that holds the task, unless it runs and the wait is short.
    pub fn held(&self, now: TimestampMs) -> Option<Held> {
        let Upstream::Waiting(Some(held)) = self.upstream.as_ref()?.borrow().clone() else {
            return None;
        };
        let seconds = self.seconds(now);
        (held.is_stopped || self.is_slow(now)).then_some(Held { seconds, ..held })
    }

    /// Returns when the wait for the writers has news for [`Self::find_ends`], and never without one.
    pub async fn changed(horizon: Option<&Self>) {
        if let Some(mut upstream) = horizon.and_then(|it| it.upstream.clone())
            && upstream.changed().await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }

    fn seconds(&self, now: TimestampMs) -> u64 {
        u64::try_from(now.0.saturating_sub(self.clock.0) / 1000).unwrap_or(0)
    }
}

impl StatefulTask<'_> {
    /// Opens a horizon at the present time. It waits for the writers of `topics`, if given.
    pub(super) fn open_horizon(&self, topics: Option<Vec<String>>) -> OpenHorizon {
        let host = &self.runner.host;
        OpenHorizon {
            clock: self.job.context.runtime.clock.now(),
            watermarks: BTreeMap::new(),
            upstream: topics.map(|topics| host.await_writers(self.job.key.clone(), topics)),
            ends: None,
        }
    }
}
