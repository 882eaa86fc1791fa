//! The reader of a stateless task. It fails if compaction can have removed a tombstone that the
//! task has not read. Such a task has no changelog, so the reader stores its tombstone watch (see
//! `tombstones.rs`) in the notes of its deployment.

use super::Batch;
use super::tombstones::{TombstoneGuard, TombstoneWatch};
use crate::Error;
use crate::notes::{Note, Notes};
use crate::output::handle::TaskHandle;
use millstream_types::{Offset, TimestampMs};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;

/// Reads a partition, and fails if compaction can have removed a tombstone that the task needed.
pub(crate) struct GuardedReader {
    handle: TaskHandle,
    notes: Notes,
    state: Mutex<Watching>,
    is_rewound: AtomicBool,
}

#[derive(Default)]
struct Watching {
    guard: TombstoneGuard,
    stored: Option<TombstoneWatch>,
    is_loaded: bool,
}

impl GuardedReader {
    pub fn new(handle: TaskHandle, notes: Notes) -> Self {
        Self {
            handle,
            notes,
            state: Mutex::default(),
            is_rewound: AtomicBool::new(false),
        }
    }

    /// Notes that the task's target has lost its last changes, so that the task reads them again.
    pub fn rewind(&self) {
        self.is_rewound.store(true, Ordering::Relaxed);
    }

    /// See [`TombstoneGuard::forget_compaction`].
    pub async fn forget_compaction(&self) {
        self.state.lock().await.guard.forget_compaction();
    }

    /// See [`TombstoneGuard::read_interval`].
    pub async fn read_interval(&self) -> Option<Duration> {
        self.state.lock().await.guard.read_interval()
    }

    /// Reads once at the end of `unwritten`, which are the offsets whose results the task has yet
    /// to write. With `is_whole` the read ends between transactions.
    pub async fn read(&self, unwritten: Range<Offset>, is_whole: bool) -> Result<Batch, Error> {
        let position = unwritten.start;
        let TaskHandle { input, job, .. } = &self.handle;
        let name = || Note::Tombstones(input.partition).name(&input.topic);
        let mut state = self.state.lock().await;
        let compaction = state.guard.compaction(&self.handle).await?;
        if compaction.is_some() && !state.is_loaded {
            state.stored = self.notes.load(&name()).await?;
            state.guard.watch = state.stored.or(state.guard.watch);
            if state.guard.watch.is_none() {
                // The topic can have become compacted while the task did not run.
                let bounds = job.context.topics.bounds(input.partition).await;
                if position > bounds.map_err(|error| input.explain(error))?.log_start {
                    self.rewind();
                }
            }
            state.is_loaded = true;
        }
        if let Some(compaction) = compaction.filter(|_| self.is_rewound.load(Ordering::Relaxed)) {
            let watch = self.rewound_watch(position, compaction).await?;
            self.notes.store(&name(), watch).await?;
            state.guard.watch = Some(watch);
            state.stored = Some(watch);
        }
        self.is_rewound.store(false, Ordering::Relaxed);
        // A restart returns to the committed offset.
        let mut settled = position;
        self.handle
            .progress
            .update(|task| settled = task.committed.map_or(position, |at| at.min(position)));
        state.guard.reads_whole = is_whole;
        let unsettled = settled..unwritten.end;
        let batch = state.guard.read(&self.handle, unsettled).await?;
        if state.guard.has_outdated(state.stored) {
            let watch = state.guard.watch;
            match self.notes.store(&name(), watch).await {
                Ok(()) => state.stored = watch,
                // An old watch only overestimates the lag.
                Err(error) if state.stored.is_some() => {
                    tracing::debug!(%error, "a task could not store its tombstone watch");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(batch)
    }

    /// Returns the watch for a position that the task has passed at an unknown time. Only the
    /// timestamps show that the records after it are too young to be removed tombstones.
    async fn rewound_watch(
        &self,
        position: Offset,
        compaction: crate::Compaction,
    ) -> Result<TombstoneWatch, Error> {
        let TaskHandle { input, job, .. } = &self.handle;
        let now = job.context.runtime.clock.now();
        if position == Offset::ZERO {
            return Ok(TombstoneWatch::new(now, compaction.cleaned_to));
        }
        let half_ms = i64::try_from(compaction.tombstone_retention.as_millis() / 2);
        let recently = TimestampMs(now.0.saturating_sub(half_ms.unwrap_or(i64::MAX)).max(0));
        let first = job
            .context
            .topics
            .offset_for_time(input.partition, recently);
        let first = first.await.map_err(|error| input.explain(error))?;
        let since = match first {
            Some(first) if first <= position => recently,
            _ => TimestampMs(0),
        };
        Ok(TombstoneWatch::new(since, Offset::ZERO))
    }
}
