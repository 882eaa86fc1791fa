//! A local copy that applies the new records of its partition. If the log no longer begins with the
//! records that the copy has applied, for example after a restore, the copy is built again.

use super::place::Place;
use super::{Copies, CopySource};
use crate::input::Batch;
use crate::stateful::changelog::RangeReader;
use crate::{Bounds, Error};
use millstream_local_copy::{self as local_copy, LocalCopy, Snapshot};
use millstream_record::Columns;
use millstream_types::{ErrorKind, Offset, TimestampMs};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::RwLock;

/// Time that the last holder of a copy has to release it, such as a worker that was just killed.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(10);
/// A copy with a small buffer also reads less at a time, but at least this much.
const READ_BYTES_MIN: usize = 1 << 20;
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Changes a copy for those records that are in a range of offsets.
type Apply = dyn Fn(&mut LocalCopy, &Columns, Range<Offset>) -> Result<(), Error> + Send + Sync;

/// An open copy of a partition.
pub struct PartitionCopy {
    copies: Copies,
    source: CopySource,
    folder: PathBuf,
    /// Blocking work holds the lock, so that it keeps its order after a cancelled call.
    state: Arc<RwLock<State>>,
    /// That of `state` after the last complete call.
    place: Place,
    apply: Arc<Apply>,
}

struct State {
    /// `None` after a failed attempt to replace it.
    copy: Option<LocalCopy>,
    place: Place,
}

impl State {
    fn copy(&mut self) -> Result<&mut LocalCopy, Error> {
        self.copy.as_mut().ok_or_else(not_built)
    }
}

impl PartitionCopy {
    pub(super) async fn open(
        copies: Copies,
        source: CopySource,
        folder: PathBuf,
    ) -> Result<Self, Error> {
        let start = Place::start(&copies.context, source.partition).await?;
        let clock = &copies.context.runtime.clock;
        let deadline = clock.elapsed() + LOCK_WAIT_MAX;
        let (copy, place) = loop {
            let source = source.clone();
            let folder = folder.clone();
            let opened = copies.blocking(move || open_or_create(&folder, &source, start));
            match opened.await? {
                Err(error) if error.is_locked && clock.elapsed() < deadline => {
                    clock.sleep(LOCK_POLL_INTERVAL).await;
                }
                opened => break opened?,
            }
        };
        let copy = Some(copy);
        Ok(Self {
            apply: keep_values(source.prefix),
            copies,
            source,
            folder,
            state: Arc::new(RwLock::new(State { copy, place })),
            place,
        })
    }

    /// Lets `apply` derive the entries, instead of keeping the value of each key. After an error it
    /// gets the same records again.
    pub fn apply_with(&mut self, apply: Arc<Apply>) {
        self.apply = apply;
    }

    /// Returns the present entries.
    ///
    /// # Errors
    /// Those of [`Self::read`].
    pub async fn snapshot(&self) -> Result<Snapshot, Error> {
        let state = self.state.read().await;
        Ok(state.copy.as_ref().ok_or_else(not_built)?.snapshot())
    }

    /// Returns whether its files are missing, or were found damaged.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        !local_copy::exists(&self.folder)
    }

    /// Returns the offset below which the copy has all committed records.
    #[must_use]
    pub const fn next_offset(&self) -> Offset {
        self.place.next
    }

    /// Applies the committed records below `end`. A copy that is damaged or no prefix of the log is
    /// built again first. A cancelled call keeps its progress.
    ///
    /// # Errors
    /// Errors of the log and the disk. If the disk is short of space, the caller should drop the
    /// copy, so that the node can delete it.
    pub async fn catch_up(&mut self, end: Offset) -> Result<(), Error> {
        self.catch_up_with(end, &|_| {}).await
    }

    /// Like [`Self::catch_up`], and reports each offset that the copy has reached.
    pub(crate) async fn catch_up_with(
        &mut self,
        end: Offset,
        report: &(dyn Fn(Offset) + Sync),
    ) -> Result<(), Error> {
        let Some(reason) = self.follow(end, report).await? else {
            return Ok(());
        };
        self.rebuild(reason).await?;
        self.follow(end, report).await?.map_or(Ok(()), |reason| {
            let topic = &self.source.topic;
            let message = format!("the local copy of {topic:?} must be built again: {reason}");
            Err(Error::new(ErrorKind::Unavailable, message))
        })
    }

    /// Calls `read` on a thread that may block. A cursor that it returns is a snapshot.
    ///
    /// # Errors
    /// The last [`Self::catch_up`] could not create the files.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&LocalCopy) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let state = self.state.clone().read_owned().await;
        let read = self.copies.blocking(move || state.copy.as_ref().map(read));
        read.await?.ok_or_else(not_built)
    }

    /// Sets or removes entries beside those of the records. A copy that is built again lacks them.
    ///
    /// # Errors
    /// The copy is not built, or the disk has failed.
    pub async fn put(&mut self, entries: Vec<(Vec<u8>, Option<Vec<u8>>)>) -> Result<(), Error> {
        self.change(move |state| {
            let position = state.place.position();
            let copy = state.copy()?;
            for (key, value) in &entries {
                copy.put(key, value.as_deref());
            }
            Ok(copy.advance(position)?)
        })
        .await
    }

    /// Writes the buffer. After an error, the next holder reads those records again.
    pub async fn close(self) {
        if let Err(error) = self.hand_over().await {
            tracing::debug!(%error, "a local copy was closed without its buffer");
        }
    }

    /// Closes the copy and deletes it, unless one of its cursors is still alive.
    pub async fn remove(mut self) {
        let closed = self.change(|state| {
            state.copy = None;
            Ok(())
        });
        if closed.await.is_ok() {
            self.copies.remove(self.folder).await;
        }
    }

    /// Writes everything and closes the copy. Returns its folder and its place.
    pub(crate) async fn hand_over(mut self) -> Result<(PathBuf, Place), Error> {
        self.change(|state| {
            let mut copy = state.copy.take().ok_or_else(not_built)?;
            copy.advance(state.place.position())?;
            Ok(copy.sync()?)
        })
        .await?;
        Ok((self.folder, self.place))
    }

    /// Replaces the copy by an empty one.
    ///
    /// # Errors
    /// Errors of the log and the disk, or a snapshot still holds the files.
    pub async fn rebuild(&mut self, reason: &str) -> Result<(), Error> {
        let topic = &self.source.topic;
        tracing::warn!(topic, reason, "a local copy is built again");
        let start = Place::start(&self.copies.context, self.source.partition).await?;
        let folder = self.folder.clone();
        let limits = self.source.limits;
        self.change(move |state| {
            state.copy = None;
            state.place = start;
            state.copy = Some(LocalCopy::create(&folder, limits)?);
            Ok(())
        })
        .await
    }

    /// Applies the records below `end`, or returns the reason why the copy must be built again.
    async fn follow(
        &mut self,
        end: Offset,
        report: &(dyn Fn(Offset) + Sync),
    ) -> Result<Option<&'static str>, Error> {
        let context = self.copies.context.clone();
        let (mut place, is_open) = {
            let state = self.state.read().await;
            (state.place, state.copy.is_some())
        };
        if !is_open || self.is_damaged() {
            return Ok(Some("its files are missing or damaged"));
        }
        let started = context.runtime.clock.now();
        let bounds = context.topics.bounds(place.partition).await?;
        if bounds.leader_epoch > place.epoch && self.has_aborted_records(&place).await? {
            return Ok(Some("the log has lost the commit of its last records"));
        }
        if let Some(reason) = place.mismatch(context.topics.as_ref(), bounds).await? {
            return Ok(Some(reason));
        }
        while place.next < end {
            self.copies.check_space().await?;
            let topic = self.source.topic.clone();
            let mut reader = RangeReader::new(topic, place.partition, place.next..end);
            let share = (self.source.limits.buffer_bytes / 4).max(READ_BYTES_MIN);
            reader.input.bytes_max = reader.input.bytes_max.min(share);
            let started = context.runtime.clock.now();
            let batch = reader.next_batch(&context).await?;
            if let Some(reason) = self.check(&mut place, &batch, started).await? {
                return Ok(Some(reason));
            }
            place.next = batch.next.min(end);
            place.follows_record = false;
            self.apply(batch.records, place).await?;
            place = self.place;
            report(place.next);
        }
        place
            .watch
            .observe(started, place.next, bounds.high_watermark);
        if place.is_urgent() {
            self.apply(Columns::default(), place).await?;
        } else {
            self.place = place;
            self.state.write().await.place = place;
        }
        Ok(None)
    }

    /// Returns whether the last transaction of the copy was aborted after a power failure, which
    /// kept its records but not its marker. After an ordinary election the next epoch has the marker.
    async fn has_aborted_records(&self, place: &Place) -> Result<bool, Error> {
        let context = &self.copies.context;
        let topics = context.topics.as_ref();
        if !place.follows_record
            || topics.epoch_end(place.partition, place.epoch).await? != Some(place.next)
        {
            return Ok(false);
        }
        let last = place.next + -1;
        let reader = RangeReader::new(self.source.topic.clone(), place.partition, last..place.next);
        let batch = reader.next_batch(context).await?;
        Ok(!batch.records.offsets.contains(&last.0))
    }

    /// Returns the reason why a batch that was read after `started` does not continue the copy.
    async fn check(
        &self,
        place: &mut Place,
        batch: &Batch,
        started: TimestampMs,
    ) -> Result<Option<&'static str>, Error> {
        let context = &self.copies.context;
        let bounds = Bounds {
            leader_epoch: batch.read_epoch(),
            ..batch.bounds
        };
        if let Some(reason) = place.mismatch(context.topics.as_ref(), bounds).await? {
            return Ok(Some(reason));
        }
        place
            .watch
            .observe(started, place.next, bounds.high_watermark);
        if let Some(gaps_end) = batch.gaps_end
            && let Some(compaction) = context.topics.compaction(place.partition).await?
        {
            place.retention = compaction.tombstone_retention;
            let now = context.runtime.clock.now();
            if place.watch.may_have_missed(now, gaps_end, place.retention) {
                return Ok(Some("it is older than the topic's delete.retention.ms"));
            }
        }
        Ok(None)
    }

    /// Applies the records below `place`.
    async fn apply(&mut self, records: Columns, mut place: Place) -> Result<(), Error> {
        let apply = self.apply.clone();
        self.change(move |state| {
            let offsets = state.place.next..place.next;
            let copy = state.copy()?;
            apply(copy, &records, offsets)?;
            let advanced = copy.advance(place.position());
            state.place = place;
            Ok(advanced?)
        })
        .await
    }

    async fn change(
        &mut self,
        change: impl FnOnce(&mut State) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let mut state = self.state.clone().write_owned().await;
        let changed = self.copies.blocking(move || {
            let result = change(&mut state);
            (result, state.place)
        });
        let (result, place) = changed.await?;
        self.place = place;
        result
    }
}

fn keep_values(prefix: &'static [u8]) -> Arc<Apply> {
    Arc::new(move |copy, records, offsets| {
        let count = records.offsets.partition_point(|at| *at < offsets.end.0);
        for (key, value) in records.keys.iter().zip(records.values.iter()).take(count) {
            if let Some(key) = key.unwrap_or_default().strip_prefix(prefix) {
                copy.put(key, value);
            }
        }
        Ok(())
    })
}

/// Returns the copy in the folder with its place, or an empty one with `start`.
fn open_or_create(
    folder: &Path,
    source: &CopySource,
    start: Place,
) -> Result<(LocalCopy, Place), local_copy::Error> {
    let limits = source.limits;
    let existed = folder.exists();
    let damage = match LocalCopy::open(folder, limits) {
        Ok(copy) => {
            let stored = copy.position().map(serde_json::from_str::<Place>);
            if let Some(Ok(mut place)) = stored
                && place.partition == start.partition
            {
                place.retention = start.retention;
                return Ok((copy, place));
            }
            None
        }
        Err(error) if !error.is_damage => return Err(error),
        Err(error) => existed.then_some(error),
    };
    let copy = LocalCopy::create(folder, limits)?;
    if let Some(error) = damage {
        tracing::warn!(topic = source.topic, "{error}");
    }
    Ok((copy, start))
}

fn not_built() -> Error {
    Error::new(ErrorKind::Unavailable, "the local copy is not built yet")
}
