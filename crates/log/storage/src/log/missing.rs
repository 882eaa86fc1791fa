//! Records whose files were deleted or lost while no node had them open. The log continues after
//! them, so that no offset is used twice, and reads of the missing offsets fail.
//!
//! ```text
//! 0.log  500.log  1000.log   500.log is deleted: 500 to 999 are missing
//! 0.log  500.log             500.log is deleted: 500 to the recovery point are missing; the next record follows there
//! 0.log  500.log             0.log is deleted: the log starts at 500
//! 0.log  500.log             0.log is shorter than the checkpoint says: its last records up to 499 are missing
//! ```

use super::{Listing, Log, Shared, State};
use crate::checkpoint::Checkpoint;
use crate::error::Error;
use crate::names::{self, Suffix};
use millstream_types::Offset;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Properties of a folder that decide which files must be there.
#[derive(Debug, Clone, Copy)]
pub struct ExpectedFiles {
    /// Compaction merges segments, so the list of segments in the checkpoint may be outdated.
    pub is_compacted: bool,
    /// The first segments may be only in remote storage.
    pub has_remote: bool,
}

/// Returns the offset ranges that are missing before or between the segments at `bases`. Lowers the
/// log start offset of the checkpoint if missing files at the start of the log were restored.
pub fn find(
    listing: &Listing,
    bases: &[Offset],
    stored: &mut Checkpoint,
    expected: ExpectedFiles,
) -> Vec<Range<Offset>> {
    let mut missing = Vec::new();
    for range in std::mem::take(&mut stored.missing) {
        match bases.iter().copied().find(|base| range.contains(base)) {
            None => missing.push(range),
            Some(restored) => {
                if range.end >= stored.log_start {
                    stored.log_start = stored.log_start.min(restored);
                }
                add(&mut missing, range.start..restored);
            }
        }
    }
    let Some(&first) = bases.first() else {
        return missing;
    };
    if !expected.has_remote && stored.log_start < stored.recovery_point {
        add(&mut missing, stored.log_start..first);
    }
    let listed = stored
        .segments
        .iter()
        .copied()
        .filter(|_| !expected.is_compacted)
        .chain(stored.sizes.keys().copied());
    let known: Vec<Offset> = listing
        .indexes()
        .chain(listed)
        .filter(|base| *base < stored.recovery_point)
        .collect();
    for pair in bases.windows(2) {
        if let Some(lost) = known
            .iter()
            .filter(|base| pair[0] < **base && **base < pair[1])
            .min()
        {
            add(&mut missing, *lost..pair[1]);
        }
    }
    missing
}

/// Adds a range to a list of disjoint ranges in order.
pub fn add<T: Ord + Copy>(missing: &mut Vec<Range<T>>, mut range: Range<T>) {
    if range.start >= range.end {
        return;
    }
    missing.retain(|known| {
        let touches = known.start <= range.end && range.start <= known.end;
        if touches {
            range = known.start.min(range.start)..known.end.max(range.end);
        }
        !touches
    });
    let at = missing.partition_point(|known| known.start < range.start);
    missing.insert(at, range);
}

impl Log {
    /// Returns the offsets whose records are missing because their files were deleted or lost, in
    /// order. Reads of offsets before the log start are out of range; all others fail with
    /// [`Error::Corrupt`].
    #[must_use]
    pub fn missing(&self) -> Vec<Range<Offset>> {
        self.0.state.lock().missing.clone()
    }

    /// Describes what is wrong with the log, and what to do about it: a failed disk, or missing or
    /// damaged records.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        if let Some(cause) = self.failure() {
            return Some(cause);
        }
        let ranges = |ranges: Vec<Range<Offset>>| {
            let ranges: Vec<String> = ranges
                .iter()
                .map(|range| format!("{} to {}", range.start, range.end.0 - 1))
                .collect();
            ranges.join(", ")
        };
        let damages = self.damages().into_iter();
        let damaged: Vec<_> = damages.map(|damage| damage.offsets).collect();
        let missing = self.missing();
        let repair = format!("`millstream log repair {} --yes`", self.folder().display());
        match (missing.is_empty(), damaged.is_empty()) {
            (true, true) => None,
            (false, _) => Some(format!(
                "records {} are missing because their files were deleted or lost; stop the node and restore the files, or run {repair} to go on without them",
                ranges(missing)
            )),
            (true, false) => Some(format!(
                "records {} are damaged; if no other replica has them, stop the node and run {repair} to take them out",
                ranges(damaged)
            )),
        }
    }

    /// Continues the log at `end`, because a record at `end - 1` existed. Does nothing if the log
    /// ends there or later. With `is_deleted` the records in between are reported as missing.
    /// Otherwise a power failure removed them before they were synced, and readers skip them.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn continue_at(&self, end: Offset, is_deleted: bool) -> Result<(), Error> {
        let _writer = self.0.writer.lock().await;
        self.0.writable()?;
        let from = self.log_end();
        if from >= end {
            return Ok(());
        }
        if is_deleted {
            add(&mut self.0.state.lock().missing, from..end);
            self.0.report_missing(&(from..end));
        }
        self.0.continue_at(end).await
    }

    /// Truncates the log before the first missing record, so that a follower can fetch everything
    /// after it from its leader again. Returns the log end offset.
    ///
    /// # Errors
    /// I/O errors. The log then accepts no more writes.
    pub async fn truncate_before_missing(&self) -> Result<Offset, Error> {
        let first = self
            .0
            .state
            .lock()
            .missing
            .first()
            .map(|missing| missing.start);
        match first {
            Some(first) => self.truncate_to(first).await,
            None => Ok(self.log_end()),
        }
    }

    /// Checks that a reader may skip `offsets`.
    ///
    /// # Errors
    /// [`Error::Corrupt`] with the first of these offsets whose records are missing.
    pub fn check_not_missing(&self, offsets: Range<Offset>) -> Result<(), Error> {
        let missing = self.missing_from(offsets.start);
        let skipped =
            missing.map(|missing| missing.start.max(offsets.start)..missing.end.min(offsets.end));
        skipped
            .filter(|skipped| !skipped.is_empty())
            .map_or(Ok(()), |skipped| Err(self.0.missing_error(skipped)))
    }

    /// Returns the first missing range that ends after `offset`.
    pub(super) fn missing_from(&self, offset: Offset) -> Option<Range<Offset>> {
        self.0
            .state
            .lock()
            .missing
            .iter()
            .find(|missing| missing.end > offset)
            .cloned()
    }
}

impl State {
    /// Returns the sizes of the closed segments below a recovery point. A segment with missing
    /// records keeps its stored size, so that the next start finds the loss again.
    pub(super) fn closed_sizes(&self, recovery_point: Offset) -> BTreeMap<Offset, u64> {
        let mut sizes = BTreeMap::new();
        for ((base, segment), next) in self.segments.iter().zip(self.segments.keys().skip(1)) {
            if *next <= recovery_point && !self.replaced.contains(base) {
                let lacks_records = self
                    .missing
                    .iter()
                    .any(|missing| (*base..*next).contains(&missing.start));
                let stored = self.stored.sizes.get(base).filter(|_| lacks_records);
                sizes.insert(*base, stored.copied().unwrap_or_else(|| segment.size()));
            }
        }
        sizes
    }

    /// Returns whether the log has no record on the local disk.
    fn is_vacant(&self) -> bool {
        self.segments.values().all(|segment| segment.size() == 0)
    }
}

impl Shared {
    /// Starts a segment at `end`, which is after the log end offset. The caller holds `writer`.
    pub(super) async fn continue_at(self: &Arc<Self>, end: Offset) -> Result<(), Error> {
        let known_end = self.state.lock().log_end();
        self.flush_below(known_end).await?;
        // Recovery accepts a gap between two segments only below the recovery point.
        self.state.lock().recovery_point = end;
        self.store_checkpoint().await?;
        let active = self.active()?;
        self.roll_to(&active, end).await?;
        let is_vacant = self.state.lock().is_vacant();
        let has_remote = self.config.lock().remote_storage_enable;
        if !is_vacant {
            Ok(())
        } else if has_remote {
            // The records may still be in remote storage.
            self.drop_below(end).await.map(drop)
        } else {
            self.start_at(end).await
        }
    }

    pub(super) fn report_missing(&self, missing: &Range<Offset>) {
        let first = missing.start.0;
        let last = missing.end.0 - 1;
        tracing::error!(folder = %self.folder.display(), first, last, "the files of these records were deleted or lost; their offsets are not used again. To get them back, stop the node and restore the files; to go on without them, run `millstream log repair`");
    }

    pub(super) fn missing_error(&self, offsets: Range<Offset>) -> Error {
        Error::Corrupt {
            path: names::file(&self.folder, offsets.start, Suffix::Log),
            position: 0,
            offsets: Some(offsets),
            problem: PROBLEM.to_owned(),
        }
    }

    /// Removes the missing ranges after `end` from the list, because the log is truncated there.
    pub(super) fn forget_missing_from(&self, end: Offset) {
        self.state
            .lock()
            .missing
            .retain(|missing| missing.end <= end);
    }
}

/// Description of missing records.
pub const PROBLEM: &str = "the file was deleted or lost";

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(ranges: &[(i64, i64)]) -> Vec<Range<Offset>> {
        ranges
            .iter()
            .map(|(start, end)| Offset(*start)..Offset(*end))
            .collect()
    }

    /// Finds missing offsets in a folder with these files. Its checkpoint lists segments at 0, 10,
    /// 20 and 30.
    fn found(
        files: &[&str],
        stored: (i64, i64),
        missing: &[(i64, i64)],
    ) -> (Vec<Range<Offset>>, i64) {
        let names = files.iter().map(|name| {
            let (digits, suffix) = name.split_once('_').unwrap();
            format!("{digits:0>20}.{suffix}")
        });
        let listing = Listing::from_names(names.collect());
        let mut stored = Checkpoint {
            log_start: Offset(stored.0),
            recovery_point: Offset(stored.1),
            segments: [0, 10, 20, 30].map(Offset).to_vec(),
            missing: offsets(missing),
            ..Checkpoint::default()
        };
        let expected = ExpectedFiles {
            is_compacted: false,
            has_remote: false,
        };
        let found = find(&listing, &listing.segments(), &mut stored, expected);
        (found, stored.log_start.0)
    }

    #[test]
    fn missing_files_are_found_by_the_checkpoint_and_by_their_indexes() {
        let all = ["0_log", "10_log", "20_log", "30_log"];
        assert_eq!(found(&all, (0, 35), &[]).0, []);
        assert_eq!(found(&all[1..], (0, 35), &[]).0, offsets(&[(0, 10)]));
        assert_eq!(
            found(&all[1..], (10, 35), &[]).0,
            [],
            "retention deleted the first segment"
        );
        assert_eq!(
            found(&["0_log", "20_log", "30_log"], (0, 35), &[]).0,
            offsets(&[(10, 20)])
        );
        assert_eq!(
            found(&["0_log", "30_log"], (0, 35), &[]).0,
            offsets(&[(10, 30)])
        );
        assert_eq!(
            found(&["0_log", "5_index", "10_log"], (0, 35), &[]).0,
            offsets(&[(5, 10)])
        );
        assert_eq!(
            found(&["0_log", "30_log"], (0, 0), &[]).0,
            [],
            "nothing had been synced"
        );
    }

    #[test]
    fn restored_files_are_not_missing_any_more() {
        assert_eq!(
            found(
                &["0_log", "10_log", "20_log", "30_log"],
                (0, 35),
                &[(10, 20)]
            )
            .0,
            []
        );
        assert_eq!(
            found(&["30_log"], (30, 35), &[(0, 30)]),
            (offsets(&[(0, 30)]), 30)
        );
        assert_eq!(
            found(
                &["0_log", "10_log", "20_log", "30_log"],
                (30, 35),
                &[(0, 30)]
            ),
            (vec![], 0)
        );
    }

    #[test]
    fn ranges_that_touch_are_merged() {
        let mut missing = offsets(&[(0, 5), (10, 15)]);
        add(&mut missing, Offset(20)..Offset(25));
        add(&mut missing, Offset(5)..Offset(12));
        add(&mut missing, Offset(7)..Offset(7));
        assert_eq!(missing, offsets(&[(0, 15), (20, 25)]));
    }
}
