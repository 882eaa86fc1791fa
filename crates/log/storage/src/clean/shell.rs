//! I/O of a compaction: reads batches, maps keys, and writes the remaining records of a segment
//! group into one segment.

use super::Dirty;
use super::keys::KeyMap;
use super::round::{BatchSummary, Round};
use super::transactions::{MarkerDecision, MarkerKind, Transactions};
use crate::error::Error;
use crate::pace::Pace;
use crate::scan::{BatchPosition, Scan};
use crate::segment::Segment;
use crate::txn_index::AbortedTxn;
use bytes::Bytes;
use millstream_record::{BATCH_HEADER_BYTES, Batch, Limits, RetainOptions, RetainedBatch};
use millstream_types::{Offset, TimestampMs, TopicConfig};
use std::time::Duration;

/// Resource limits of a compaction.
#[derive(Debug, Clone, Copy)]
pub struct CleaningBudget {
    /// Memory for the key map.
    pub memory_bytes: usize,
    /// Maximum load factor of the key map.
    pub load: f64,
    /// Size of reads and writes. A larger batch is read as a whole.
    pub io_bytes: usize,
}

/// Statistics of a compaction.
#[derive(Debug, Clone, PartialEq)]
pub struct Cleaned {
    /// Below this offset every key has only its last record.
    pub to: Offset,
    /// Size of the segments that were replaced or kept.
    pub bytes_read: u64,
    /// Size of the new segments.
    pub bytes_written: u64,
    pub records_read: u64,
    pub records_kept: u64,
    /// Records that were removed because they have no key.
    pub records_without_key: u64,
    /// Used share of the memory for keys.
    pub memory_used: f64,
    pub took: Duration,
}

/// The compaction ended early because the node is stopping.
#[derive(Debug)]
pub(crate) struct Stopped;

pub(crate) type Step<T> = Result<Result<T, Stopped>, Error>;

/// Batches that wait to be written.
#[derive(Default)]
struct Output {
    bytes: Vec<Bytes>,
    positions: Vec<BatchPosition>,
    size: u64,
    /// Aborted transactions that still have data.
    aborted: Vec<AbortedTxn>,
}

/// A compaction of one log.
pub(crate) struct Cleaner<'a> {
    pub pace: &'a Pace,
    pub budget: CleaningBudget,
    pub config: &'a TopicConfig,
    pub cleaned: Cleaned,
    dirty: Dirty,
    unthrottled_bytes: usize,
}

impl<'a> Cleaner<'a> {
    pub fn new(
        pace: &'a Pace,
        budget: CleaningBudget,
        config: &'a TopicConfig,
        dirty: Dirty,
    ) -> Self {
        let cleaned = Cleaned {
            to: dirty.first_dirty,
            bytes_read: 0,
            bytes_written: 0,
            records_read: 0,
            records_kept: 0,
            records_without_key: 0,
            memory_used: 0.0,
            took: Duration::ZERO,
        };
        Self {
            pace,
            budget,
            config,
            cleaned,
            dirty,
            unthrottled_bytes: 0,
        }
    }

    /// Adds the keys of a segment to the map, starting at the end of the map. Returns false if the
    /// map is full.
    pub async fn map(
        &mut self,
        keys: &mut KeyMap,
        passed: &mut Transactions,
        segment: &Segment,
        next: Offset,
    ) -> Step<bool> {
        let from = keys.mapped_to();
        let mut scan = segment.batches_from(from, self.budget.io_bytes).await?;
        while let Some(place) = scan.next().await? {
            let Some(batch) = self.read(&mut scan, &place).await? else {
                return Ok(Err(Stopped));
            };
            if batch.is_control() {
                passed.on_control_batch(
                    batch.producer_id(),
                    marker_kind(&batch),
                    batch.last_offset(),
                );
            } else if !passed.on_data_batch(
                batch.producer_id(),
                batch.is_transactional(),
                batch.last_offset(),
            ) {
                let mut full_at = None;
                let each = batch.for_each_record(&Limits::default(), |record| {
                    let Some(key) = record
                        .key
                        .filter(|_| full_at.is_none() && record.offset >= from)
                    else {
                        return;
                    };
                    if !keys.put(key, record.offset) {
                        full_at = Some(record.offset);
                    }
                });
                each.map_err(|error| {
                    Error::corrupt(segment.path(), place.position, error.to_string())
                })?;
                if let Some(at) = full_at {
                    keys.map_to(at);
                    return Ok(Ok(false));
                }
            }
            keys.map_to(place.next);
        }
        // The last offsets may belong to records that no longer exist.
        keys.map_to(next);
        Ok(Ok(true))
    }

    /// Returns whether a rewrite would produce the same segment. It reads up to the first change.
    pub async fn is_unchanged(
        &mut self,
        round: &Round<'_>,
        passed: &mut Transactions,
        segment: &Segment,
    ) -> Step<bool> {
        let before = self.cleaned.clone();
        let mut scan = segment
            .batches_from(segment.base, self.budget.io_bytes)
            .await?;
        while let Some(place) = scan.next().await? {
            let Some(batch) = self.read(&mut scan, &place).await? else {
                return Ok(Err(Stopped));
            };
            self.cleaned.bytes_read += place.size;
            // The rewrite reports a malformed batch.
            let kept = self.keep(round, passed, &batch, &mut Vec::new());
            if !matches!(kept, Ok(Some(kept)) if kept.bytes() == batch.bytes()) {
                self.cleaned = before;
                return Ok(Ok(false));
            }
        }
        Ok(Ok(true))
    }

    /// Writes the remaining records of `segment` to `into`.
    pub async fn rewrite(
        &mut self,
        round: &Round<'_>,
        passed: &mut Transactions,
        segment: &Segment,
        into: &Segment,
    ) -> Step<Vec<AbortedTxn>> {
        let mut output = Output::default();
        let mut scan = segment
            .batches_from(segment.base, self.budget.io_bytes)
            .await?;
        while let Some(place) = scan.next().await? {
            let Some(batch) = self.read(&mut scan, &place).await? else {
                return Ok(Err(Stopped));
            };
            self.cleaned.bytes_read += place.size;
            let kept = self.keep(round, passed, &batch, &mut output.aborted);
            let kept = kept.map_err(|error| {
                Error::corrupt(segment.path(), place.position, error.to_string())
            })?;
            if let Some(kept) = kept {
                let mut at = BatchPosition::of(&kept, output.size);
                if kept.record_count() == 0 {
                    // The header's largest timestamp belongs to records that were removed.
                    at.max_timestamp = TimestampMs::NONE;
                }
                output.positions.push(at);
                output.size += kept.size() as u64;
                output.bytes.push(kept.into_bytes());
            }
            if output.size >= self.budget.io_bytes as u64 {
                self.write(&mut output, into).await?;
            }
        }
        self.write(&mut output, into).await?;
        Ok(Ok(output.aborted))
    }

    /// Returns the remaining part of a batch, if any.
    fn keep(
        &mut self,
        round: &Round<'_>,
        passed: &mut Transactions,
        batch: &Batch,
        aborted: &mut Vec<AbortedTxn>,
    ) -> Result<Option<Batch>, millstream_record::Error> {
        let producer = batch.producer_id();
        let last = batch.last_offset();
        let is_discardable = if batch.is_control() {
            let MarkerDecision {
                is_discardable,
                aborted: stays,
            } = passed.on_control_batch(producer, marker_kind(batch), last);
            aborted.extend(stays);
            is_discardable
        } else {
            passed.on_data_batch(producer, batch.is_transactional(), last)
        };
        let horizon = batch.delete_horizon();
        let verdict = round.verdict(&BatchSummary {
            producer,
            epoch: batch.producer_epoch(),
            is_control: batch.is_control(),
            last,
            horizon,
            is_discardable,
        });
        let stays_ms = match batch.is_control().then(|| marker_kind(batch)) {
            Some(MarkerKind::Commit) => self.dirty.commit_marker_ms,
            _ => self.dirty.tombstone_ms,
        };
        let how = RetainOptions {
            horizon: TimestampMs(round.now.0.saturating_add(stays_ms)),
            needs_horizon: verdict.needs_horizon,
            limits: Limits::default(),
        };
        let mut without_key = 0;
        let retained = batch.retain(&how, |record| {
            let keeps =
                !verdict.drops_records && (batch.is_control() || round.keeps(record, horizon));
            without_key += u64::from(!keeps && record.key.is_none() && !is_discardable);
            keeps
        })?;
        self.cleaned.records_read += retained.read as u64;
        self.cleaned.records_kept += retained.records as u64;
        self.cleaned.records_without_key += without_key;
        Ok(match retained.kept {
            RetainedBatch::Whole => Some(batch.clone()),
            RetainedBatch::Rewritten(batch) => Some(batch),
            RetainedBatch::Nothing => verdict.keeps_header.then(|| batch.without_records()),
        })
    }

    /// Reads the batch at `place`, or returns `None` if the node is stopping. Yields to other tasks
    /// from time to time.
    async fn read(
        &mut self,
        scan: &mut Scan<'_>,
        place: &BatchPosition,
    ) -> Result<Option<Batch>, Error> {
        let batch = scan.batch(place).await?;
        self.pace.throttle(batch.size()).await;
        self.unthrottled_bytes += batch.size().max(BATCH_HEADER_BYTES);
        if self.unthrottled_bytes >= self.budget.io_bytes {
            self.unthrottled_bytes = 0;
            tokio::task::yield_now().await;
        }
        Ok((!self.pace.is_stopped()).then_some(batch))
    }

    async fn write(&mut self, output: &mut Output, into: &Segment) -> Result<(), Error> {
        if output.bytes.is_empty() {
            return Ok(());
        }
        let interval = u64::try_from(self.config.index_interval_bytes).unwrap_or(0);
        let bytes = std::mem::take(&mut output.bytes);
        let positions = std::mem::take(&mut output.positions);
        let size = std::mem::take(&mut output.size);
        into.append_cleaned(bytes, &positions, interval).await?;
        self.cleaned.bytes_written += size;
        self.pace
            .throttle(usize::try_from(size).unwrap_or(usize::MAX))
            .await;
        Ok(())
    }
}

/// The key of a control record holds a version (2 bytes) and the type: 0 for an abort, 1 for a
/// commit.
fn marker_kind(batch: &Batch) -> MarkerKind {
    let mut kind = MarkerKind::Empty;
    let read = batch.for_each_record(&Limits::default(), |record| {
        kind = match record.key.and_then(|key| key.get(2..4)) {
            Some([0, 0]) => MarkerKind::Abort,
            Some([0, 1]) => MarkerKind::Commit,
            _ => MarkerKind::Other,
        };
    });
    if read.is_ok() {
        kind
    } else {
        MarkerKind::Other
    }
}
