//! A segment: a `.log` file, its two indexes, and its state in memory.

mod arrival;
mod cleaned;
mod count;
mod damage;
mod last_batch;
mod lookup;
mod patch;
mod preallocation;
mod recover;
mod roll;
mod scrub;
mod times;

pub use damage::Damage;
pub use last_batch::LastBatch;
pub use patch::{INTACT_BYTES, Intact};
pub use recover::{Cut, RecoveryScope};
pub use roll::NextBatch;

use crate::error::Error;
use crate::index::{Index, OffsetEntry, TimeEntry};
use crate::names::{self, Suffix};
use crate::scan::{BatchPosition, Scan};
use bytes::Bytes;
use millstream_runtime::{DiskFile, OpenMode, Runtime};
use millstream_types::{Offset, TimestampMs};
use parking_lot::Mutex;
use preallocation::Preallocation;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Number of recent batches with cached positions, so that consumers near the end need no scan.
const RECENT_POSITIONS: usize = 32;

pub struct Segment {
    pub base: Offset,
    /// Time by which this segment is closed early: see `segment.jitter.ms`.
    jitter_ms: i64,
    path: PathBuf,
    log: Arc<dyn DiskFile>,
    offsets: Index<OffsetEntry>,
    times: Index<TimeEntry>,
    tail: Mutex<Tail>,
    /// Known damage in file order.
    damages: Mutex<Vec<Damage>>,
    /// Prefix of the file that has not been checked since the segment was opened.
    unchecked: Mutex<Extent>,
    /// Parts of `unchecked` that reads have checked since: disjoint ranges of about a megabyte or
    /// more.
    verified: Mutex<Vec<std::ops::Range<u64>>>,
}

/// Largest timestamp of a segment and the last offset of its batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MaxTimestamp {
    pub timestamp: i64,
    pub offset: Offset,
}

struct Tail {
    size: u64,
    preallocation: Preallocation,
    next: Offset,
    /// `None` for a closed segment until the first request.
    largest: Option<MaxTimestamp>,
    /// Largest timestamp of the first batch. `segment.ms` starts there.
    first_timestamp: Option<i64>,
    created: TimestampMs,
    /// See [`Segment::arrived`].
    arrived: TimestampMs,
    bytes_since_entry: u64,
    recent: VecDeque<BatchPosition>,
}

/// Consistent snapshot of a segment's size and end offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    pub size: u64,
    pub next: Offset,
}

impl Segment {
    /// Creates a segment with empty files.
    pub async fn create(
        runtime: &Runtime,
        folder: &Path,
        base: Offset,
        jitter_ms: i64,
    ) -> Result<Self, Error> {
        let segment = Self::open(runtime, folder, base, jitter_ms).await?;
        // Existing files are left over from an interrupted roll: the log has no record at or after
        // `base`.
        if !segment.log.is_empty() {
            segment
                .log
                .truncate(0)
                .await
                .map_err(Error::io("empty", &segment.path))?;
        }
        segment.offsets.create().await?;
        segment.times.create().await?;
        let mut tail = segment.tail.lock();
        tail.size = 0;
        tail.preallocation = Preallocation::none(0);
        tail.next = base;
        tail.largest = Some(MaxTimestamp {
            timestamp: -1,
            offset: base,
        });
        drop(tail);
        segment.offsets.replace(Vec::new());
        segment.times.replace(Vec::new());
        Ok(segment)
    }

    /// Opens the files of a segment. The indexes are closed, and the end offset is unknown.
    async fn open(
        runtime: &Runtime,
        folder: &Path,
        base: Offset,
        jitter_ms: i64,
    ) -> Result<Self, Error> {
        let path = names::file(folder, base, Suffix::Log);
        let log = runtime
            .disk
            .open(&path, OpenMode::Append)
            .await
            .map_err(Error::io("open", &path))?;
        let now = runtime.clock.now();
        let tail = Tail {
            size: log.len(),
            preallocation: Preallocation::none(log.len()),
            next: base,
            largest: None,
            first_timestamp: None,
            created: now,
            arrived: arrival::stored(&*log).unwrap_or(now),
            bytes_since_entry: 0,
            recent: VecDeque::new(),
        };
        Ok(Self {
            base,
            jitter_ms,
            path,
            log,
            offsets: Index::closed(
                runtime.disk.clone(),
                names::file(folder, base, Suffix::Index),
            ),
            times: Index::closed(
                runtime.disk.clone(),
                names::file(folder, base, Suffix::TimeIndex),
            ),
            tail: Mutex::new(tail),
            damages: Mutex::default(),
            verified: Mutex::default(),
            unchecked: Mutex::new(Extent {
                size: 0,
                next: base,
            }),
        })
    }

    /// Opens a closed segment without reading it. `next` is the base offset of the next segment.
    pub async fn open_closed(
        runtime: &Runtime,
        folder: &Path,
        base: Offset,
        next: Offset,
    ) -> Result<Self, Error> {
        let segment = Self::open(runtime, folder, base, 0).await?;
        segment.tail.lock().next = next;
        Ok(segment)
    }

    pub fn extent(&self) -> Extent {
        let tail = self.tail.lock();
        Extent {
            size: tail.size,
            next: tail.next,
        }
    }

    pub fn size(&self) -> u64 {
        self.tail.lock().size
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub const fn log(&self) -> &Arc<dyn DiskFile> {
        &self.log
    }

    /// Returns the largest timestamp, or -1 if no record has one.
    pub async fn largest(&self) -> Result<MaxTimestamp, Error> {
        if let Some(largest) = self.tail.lock().largest {
            return Ok(largest);
        }
        // The last entry of a closed time index holds the largest timestamp.
        let largest = self.indexed_largest().await?;
        self.tail.lock().largest = Some(largest);
        Ok(largest)
    }

    /// Registers appended batches, and adds index entries by Kafka's rules.
    pub fn grow(&self, positions: impl Iterator<Item = BatchPosition>, index_interval_bytes: u64) {
        let mut tail = self.tail.lock();
        for place in positions {
            tail.first_timestamp.get_or_insert(place.max_timestamp.0);
            let mut largest = tail.largest.unwrap_or(MaxTimestamp {
                timestamp: -1,
                offset: self.base,
            });
            if place.max_timestamp.0 > largest.timestamp {
                largest = MaxTimestamp {
                    timestamp: place.max_timestamp.0,
                    offset: place.last(),
                };
            }
            tail.largest = Some(largest);
            if tail.bytes_since_entry > index_interval_bytes {
                self.offsets.push(OffsetEntry {
                    relative: self.relative(place.last()),
                    position: u32::try_from(place.position).unwrap_or(u32::MAX),
                });
                self.add_time(largest);
                tail.bytes_since_entry = 0;
            }
            tail.bytes_since_entry += place.size;
            tail.size = place.end();
            tail.next = place.next;
            if tail.recent.len() == RECENT_POSITIONS {
                tail.recent.pop_front();
            }
            tail.recent.push_back(place);
        }
    }

    fn relative(&self, offset: Offset) -> u32 {
        u32::try_from(offset - self.base).unwrap_or(u32::MAX)
    }

    /// Adds a time index entry if its timestamp is larger than the last one. This is Kafka's rule.
    fn add_time(&self, largest: MaxTimestamp) {
        let entry = TimeEntry {
            timestamp: largest.timestamp,
            relative: self.relative(largest.offset),
        };
        self.times.push_if(entry, |last| {
            entry.timestamp > last.map_or(-1, |last| last.timestamp)
        });
    }

    /// Closes a segment that is followed by another one at `next`.
    pub fn close_before(&self, next: Offset) {
        self.close();
        self.tail.lock().next = next;
    }

    /// Releases the state that only an active segment needs. The indexes must have been stored.
    pub fn close(&self) {
        self.offsets.close();
        self.times.close();
        self.tail.lock().recent.clear();
    }

    /// Brings the files into the state of a closed segment: the `.log` file ends with its last
    /// record, and the time index ends with the largest timestamp.
    pub async fn complete_files(&self) -> Result<(), Error> {
        self.trim_preallocation().await?;
        let largest = self.largest().await?;
        self.add_time(largest);
        self.offsets.store().await?;
        self.times.store().await
    }

    /// Returns the content that both index files have after a close.
    pub async fn index_contents(&self) -> Result<[Bytes; 2], Error> {
        self.add_time(self.largest().await?);
        Ok([self.offsets.bytes().await?, self.times.bytes().await?])
    }

    /// Appends new entries to the index files of an active segment, so that recovery after a kill
    /// can start there.
    pub async fn extend_indexes(&self) -> Result<(), Error> {
        self.offsets.extend_file().await?;
        self.times.extend_file().await
    }

    /// Truncates and syncs the file. Otherwise a power failure could restore bytes that recovery
    /// would treat as records.
    async fn truncate_file(&self, len: u64) -> Result<(), Error> {
        self.log
            .truncate(len)
            .await
            .map_err(Error::io("cut", &self.path))?;
        self.tail.lock().preallocation = Preallocation::none(len);
        self.sync_log().await
    }

    pub async fn sync_log(&self) -> Result<(), Error> {
        self.log.sync().await.map_err(Error::io("sync", &self.path))
    }

    pub async fn sync_indexes(&self) -> Result<(), Error> {
        self.offsets.sync().await?;
        self.times.sync().await
    }

    /// Must be called before the files are removed. Otherwise a running flush or read creates the
    /// index files again, and the next start concludes that their segment was lost.
    pub async fn keep_indexes_open(&self) -> Result<(), Error> {
        self.offsets.keep_open().await?;
        self.times.keep_open().await
    }

    /// Makes a closed segment active again and loads its indexes.
    pub async fn activate(&self) -> Result<(), Error> {
        self.offsets.activate().await?;
        self.times.activate().await?;
        let first = self.scan(0, self.extent().size).next().await?;
        self.prepare_for_appends(first).await
    }

    /// Prepares the segment for appends. `first` is its first batch, if any. The indexes must be in
    /// memory.
    async fn prepare_for_appends(&self, first: Option<BatchPosition>) -> Result<(), Error> {
        let largest = self.largest().await?;
        let mut tail = self.tail.lock();
        tail.largest = Some(largest);
        tail.first_timestamp = first.map(|place| place.max_timestamp.0);
        tail.bytes_since_entry = 0;
        Ok(())
    }

    /// Removes the batch that contains `offset` and all later ones. The segment must be active.
    /// Returns the new end offset.
    pub async fn truncate(&self, offset: Offset) -> Result<Offset, Error> {
        let Some(place) = self.position_of(offset).await? else {
            // Compaction removed the last records, so the segment ends before the offset.
            let mut tail = self.tail.lock();
            tail.next = tail.next.min(offset.max(self.base));
            return Ok(tail.next);
        };
        let next = place.base.min(offset);
        let relative = self.relative(place.base);
        self.offsets.cut(|entry| entry.relative >= relative);
        self.times.cut(|entry| entry.relative >= relative);
        self.truncate_file(place.position).await?;
        self.forget_damages_from(place.position);
        {
            let mut tail = self.tail.lock();
            tail.size = place.position;
            tail.next = next;
            let mut unchecked = self.unchecked.lock();
            if unchecked.size > place.position {
                *unchecked = Extent {
                    size: place.position,
                    next,
                };
            }
            tail.recent
                .retain(|recent| recent.position < place.position);
            tail.bytes_since_entry = 0;
            if place.position == 0 {
                tail.first_timestamp = None;
            }
        }
        let largest = self.rescan_largest().await?;
        self.tail.lock().largest = Some(largest);
        Ok(next)
    }

    /// Computes the largest timestamp from the time index and the batches after its last entry.
    async fn rescan_largest(&self) -> Result<MaxTimestamp, Error> {
        let mut largest = self.times.last().await?.map_or(
            MaxTimestamp {
                timestamp: -1,
                offset: self.base,
            },
            |entry| MaxTimestamp {
                timestamp: entry.timestamp,
                offset: self.base + i64::from(entry.relative),
            },
        );
        let from = self
            .position_of(largest.offset)
            .await?
            .map_or(0, |place| place.position);
        let mut scan = self.scan(from, self.extent().size);
        while let Some(place) = scan.next().await? {
            if place.max_timestamp.0 > largest.timestamp {
                largest = MaxTimestamp {
                    timestamp: place.max_timestamp.0,
                    offset: place.last(),
                };
            }
        }
        Ok(largest)
    }

    fn scan(&self, from: u64, end: u64) -> Scan<'_> {
        Scan::new(&self.log, &self.path, from, end, self.base)
    }
}
