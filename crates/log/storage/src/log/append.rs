//! Appends: assign offsets to batches and write them to the page cache. An append is written
//! completely or not at all.

use super::{Log, Shared};
use crate::error::Error;
use crate::names::{self, Suffix};
use crate::scan::BatchPosition;
use crate::segment::{NextBatch, Segment};
use crate::tally::Span;
use bytes::Bytes;
use millstream_record::Batch;
use millstream_types::{LeaderEpoch, Offset, TimestampMs, TopicConfig};
use std::sync::Arc;

/// Result of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// Offset of the first record.
    pub base_offset: Offset,
    /// Offset after the last record.
    pub next_offset: Offset,
    /// Timestamp that the broker assigned, for topics with LogAppendTime.
    pub append_time: Option<TimestampMs>,
    /// Set if the append started a new segment.
    pub rolled: bool,
}

struct PlacedBatch {
    place: BatchPosition,
    buffers: [Bytes; 2],
    /// Number of records; 0 for a marker.
    records: u64,
    is_transactional: bool,
}

impl PlacedBatch {
    fn new(batch: &Batch, place: BatchPosition, buffers: [Bytes; 2]) -> Self {
        let records = u64::try_from(batch.record_count()).unwrap_or(0);
        Self {
            place,
            buffers,
            records: if batch.is_control() { 0 } else { records },
            is_transactional: batch.is_transactional(),
        }
    }
}

impl Log {
    /// Appends a client's batches as leader of `epoch`. Assigns offsets, and timestamps for topics
    /// with LogAppendTime. Either all batches are appended or none.
    ///
    /// # Errors
    /// [`Error::StaleEpoch`], [`Error::BatchTooLarge`], [`Error::Failed`], [`Error::Deleted`] and
    /// I/O errors.
    pub async fn append(&self, batches: &[Batch], epoch: LeaderEpoch) -> Result<Appended, Error> {
        self.append_as_leader(batches, epoch, false).await
    }

    /// Like [`Log::append`]. With `keeps_timestamps`, also a topic with LogAppendTime keeps those of
    /// the batches.
    ///
    /// # Errors
    /// As [`Log::append`].
    pub async fn append_as_leader(
        &self,
        batches: &[Batch],
        epoch: LeaderEpoch,
        keeps_timestamps: bool,
    ) -> Result<Appended, Error> {
        let _writer = self.0.writer.lock().await;
        self.0.writable()?;
        check_epoch(self.latest_epoch(), epoch)?;
        let config = self.config();
        let stamps = config.log_append_time && !keeps_timestamps;
        let append_time = stamps.then(|| self.0.runtime.clock.now());
        let base = self.log_end();
        let mut next = base;
        let mut placed = Vec::with_capacity(batches.len());
        for batch in batches {
            let place = BatchPosition {
                position: 0,
                size: batch.size() as u64,
                base: next,
                next: next + i64::from(batch.last_offset_delta()) + 1,
                max_timestamp: append_time.unwrap_or(batch.max_timestamp()),
                epoch,
            };
            next = place.next;
            let buffers = batch.with_offsets(place.base, epoch, append_time);
            placed.push(PlacedBatch::new(batch, place, buffers));
        }
        let rolled = self.0.append_all(placed, &config).await?;
        Ok(Appended {
            base_offset: base,
            next_offset: next,
            append_time,
            rolled,
        })
    }

    /// Appends a leader's batches as a follower, with their original offsets and epochs.
    ///
    /// # Errors
    /// [`Error::OutOfOrder`] for a batch that starts below the log end offset, and the errors of
    /// [`Log::append`]. Epochs must not decrease from batch to batch either.
    pub async fn append_replicated(&self, batches: &[Batch]) -> Result<Appended, Error> {
        let _writer = self.0.writer.lock().await;
        self.0.writable()?;
        let config = self.config();
        let mut next = self.log_end();
        let mut newest = self.latest_epoch();
        let base = batches.first().map_or(next, Batch::base_offset);
        let mut placed = Vec::with_capacity(batches.len());
        for batch in batches {
            if batch.base_offset() < next || batch.last_offset_delta() < 0 {
                return Err(Error::OutOfOrder {
                    expected: next,
                    found: batch.base_offset(),
                });
            }
            check_epoch(newest, batch.partition_leader_epoch())?;
            newest = Some(batch.partition_leader_epoch());
            next = batch.next_offset();
            let buffers = [batch.bytes().clone(), Bytes::new()];
            placed.push(PlacedBatch::new(
                batch,
                BatchPosition::of(batch, 0),
                buffers,
            ));
        }
        let rolled = self.0.append_all(placed, &config).await?;
        Ok(Appended {
            base_offset: base,
            next_offset: next,
            append_time: None,
            rolled,
        })
    }

    /// Closes the active segment, unless it is empty, and starts a new one. Returns the base offset
    /// of the new segment.
    ///
    /// # Errors
    /// I/O errors. The active segment then stays active.
    pub async fn roll(&self) -> Result<Option<Offset>, Error> {
        let _writer = self.0.writer.lock().await;
        self.0.writable()?;
        let active = self.0.active()?;
        if active.size() == 0 {
            return Ok(None);
        }
        let base = self.log_end();
        self.0.roll_to(&active, base).await?;
        Ok(Some(base))
    }
}

impl Shared {
    /// Returns whether a segment was started. The caller holds `writer`.
    async fn append_all(
        self: &Arc<Self>,
        placed: Vec<PlacedBatch>,
        config: &TopicConfig,
    ) -> Result<bool, Error> {
        let fits = |placed: &PlacedBatch| {
            placed.place.size <= u64::try_from(config.segment_bytes).unwrap_or(0)
        };
        if let Some(large) = placed.iter().find(|placed| !fits(placed)) {
            let bytes = usize::try_from(large.place.size).unwrap_or(usize::MAX);
            return Err(Error::BatchTooLarge {
                bytes,
                segment_bytes: config.segment_bytes,
            });
        }
        self.begin_epochs(
            placed
                .iter()
                .map(|placed| (placed.place.epoch, placed.place.base)),
        );
        let before = self.state.lock().log_end();
        let result = self.append_runs(placed, config).await;
        if result.is_err() && self.state.lock().log_end() > before {
            // A part was written to an earlier segment. Remove it, so that a failed append leaves
            // nothing in the log.
            self.complete(self.truncate_segments_to(before)).await?;
        }
        result
    }

    /// Writes the batches that go into the same segment with one call.
    async fn append_runs(
        self: &Arc<Self>,
        mut placed: Vec<PlacedBatch>,
        config: &TopicConfig,
    ) -> Result<bool, Error> {
        let now = self.runtime.clock.now();
        let mut active = self.active()?;
        let mut rest = placed.as_mut_slice();
        let mut rolled = false;
        loop {
            let (run, others) = rest.split_at_mut(fitting(&active, rest, rolled, config, now));
            let start = active.extent().next;
            if !run.is_empty() {
                active.set_arrived(now);
            }
            write_run(&active, run, config).await?;
            self.tally_run(&active, start, run);
            let Some(first) = others.first() else { break };
            // Boxed, like other rare branches, to keep the future of every append small.
            active = Box::pin(self.roll_to(&active, first.place.base)).await?;
            (rest, rolled) = (others, true);
        }
        if let Some(len) = active.next_preallocation(config) {
            self.preallocate_in_background(active, len);
        }
        Ok(rolled)
    }

    /// Adds batches that were written to `segment`, which ended at `start`, to the tally.
    fn tally_run(&self, segment: &Segment, start: Offset, run: &[PlacedBatch]) {
        let Some(last) = run.last() else { return };
        self.state.lock().tally.append(Span {
            offsets: start..last.place.next,
            records: run.iter().map(|placed| placed.records).sum(),
            is_settled: !run.iter().any(|placed| placed.is_transactional),
            segment: segment.base,
        });
    }

    /// Preallocates disk space for a segment of `len` bytes in the background.
    fn preallocate_in_background(self: &Arc<Self>, segment: Arc<Segment>, len: u64) {
        let shared = self.clone();
        self.runtime.tasks.spawn("disk space", async move {
            if let Err(error) = segment.log().reserve(len).await {
                // A full disk is reported when an append fails.
                tracing::debug!(file = %segment.path().display(), %error, "could not preallocate disk space");
            }
            if segment.needs_preallocation(len) {
                return;
            }
            // The segment was closed or became idle in the meantime.
            let _writer = shared.writer.lock().await;
            if shared.writable().is_err() {
                // The log was reopened, and the new instance may have appended to this file.
                return;
            }
            if let Err(error) = segment.log().truncate(segment.size()).await {
                tracing::warn!(file = %segment.path().display(), %error, "could not release preallocated disk space");
            }
        });
    }

    /// Closes `active` and starts a segment at `base`. All steps that can fail come before the
    /// changes in memory.
    pub(super) async fn roll_to(
        self: &Arc<Self>,
        active: &Arc<Segment>,
        base: Offset,
    ) -> Result<Arc<Segment>, Error> {
        if active.base == base {
            // The active segment is empty and already starts at `base`.
            return Ok(active.clone());
        }
        active.complete_files().await?;
        let config = self.config.lock().clone();
        let created = async {
            let jitter_ms = self.jitter_ms();
            let segment = Segment::create(&self.runtime, &self.folder, base, jitter_ms).await?;
            segment.preallocate(&config).await?;
            Ok(Arc::new(segment))
        };
        let segment = match created.await {
            Ok(segment) => segment,
            Err(error) => {
                self.complete(self.undo_roll(base)).await?;
                return Err(error);
            }
        };
        active.release_preallocation(&config).await;
        // Batches of a compacted log can leave a gap before `base`, which readers must pass.
        active.close_before(base);
        {
            let mut state = self.state.lock();
            state.segments.insert(base, segment.clone());
            state.folder_changes += 1;
        }
        self.flush_soon();
        Ok(segment)
    }

    /// Removes the files of a segment that could not be started. Smaller batches can still go to the
    /// active segment, and the next start would take their overlap with these files for damage.
    async fn undo_roll(&self, base: Offset) -> Result<(), Error> {
        let disk = &self.runtime.disk;
        let path = names::file(&self.folder, base, Suffix::Log);
        if !disk.exists(&path).await.map_err(Error::io("find", &path))? {
            return Ok(());
        }
        self.remove_log_files(base).await?;
        let synced = disk.sync_dir(&self.folder).await;
        synced.map_err(Error::io("sync", &self.folder))
    }
}

/// Epochs in a log never decrease. Otherwise two replicas could have different batches with the
/// same offset and epoch, and truncation by epoch would not find them.
fn check_epoch(newest: Option<LeaderEpoch>, given: LeaderEpoch) -> Result<(), Error> {
    match newest {
        Some(newest) if given < newest => Err(Error::StaleEpoch { given, newest }),
        _ => Ok(()),
    }
}

/// Returns the number of batches that fit into the segment. A segment that was started for the
/// first batch always accepts it.
fn fitting(
    segment: &Segment,
    batches: &[PlacedBatch],
    is_new: bool,
    config: &TopicConfig,
    now: TimestampMs,
) -> usize {
    let pending_timestamp = batches.first().map(|first| first.place.max_timestamp.0);
    let mut pending = 0;
    let is_full = |(at, PlacedBatch { place, .. }): (usize, &PlacedBatch)| {
        let next = NextBatch {
            pending,
            pending_timestamp: pending_timestamp.filter(|_| at > 0),
            bytes: place.size,
            max_timestamp: place.max_timestamp,
            last_offset: place.last(),
        };
        pending += place.size;
        !(is_new && at == 0) && segment.is_full_for(&next, config, now)
    };
    batches
        .iter()
        .enumerate()
        .position(is_full)
        .unwrap_or(batches.len())
}

async fn write_run(
    segment: &Segment,
    run: &mut [PlacedBatch],
    config: &TopicConfig,
) -> Result<(), Error> {
    let written = match &mut *run {
        [] => return Ok(()),
        // Most appends have one batch and need no list of buffers.
        [only] => {
            let [head, rest] = std::mem::take(&mut only.buffers);
            segment.append(&mut [head, rest, Bytes::new()]).await
        }
        several => {
            let buffers = several
                .iter_mut()
                .flat_map(|placed| std::mem::take(&mut placed.buffers));
            segment
                .append(&mut buffers.chain([Bytes::new()]).collect::<Vec<_>>())
                .await
        }
    };
    let mut position = written.map_err(Error::io("append to", segment.path()))?;
    let positions = run.iter().map(|placed| {
        let place = BatchPosition {
            position,
            ..placed.place
        };
        position = place.end();
        place
    });
    segment.grow(
        positions,
        u64::try_from(config.index_interval_bytes).unwrap_or(0),
    );
    Ok(())
}
