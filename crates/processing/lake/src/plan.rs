//! Decisions of maintenance: the files to merge, and the snapshots to expire.

use std::ops::Range;

/// A file of this size is merged no further.
const FINAL_BYTES: u64 = 32 << 20;
/// Neighbours of this size together become a final file.
pub(crate) const MERGED_BYTES: u64 = 40 << 20;
const MERGED_FILES_MIN: usize = 8;
const MERGED_FILES_MAX: usize = 64;
/// A merge makes its largest file at least this many times larger, so a row is rewritten few times.
const GROWTH: u64 = 4;
/// A file is rewritten when one of this many rows is deleted.
const ROWS_PER_DELETED: u64 = 3;
/// Snapshots and metadata files that a table keeps at most. Each commit writes all snapshots again.
pub(crate) const VERSIONS_MAX: usize = 1000;

#[derive(Debug, Clone, Copy)]
pub(crate) struct FileSize {
    pub bytes: u64,
    pub rows: u64,
    pub deleted_rows: u64,
    pub is_damaged: bool,
    /// Set if a deleted row has been in the file for too long.
    pub is_overdue: bool,
}

impl FileSize {
    fn live_bytes(&self) -> u64 {
        self.bytes * self.rows.saturating_sub(self.deleted_rows) / self.rows.max(1)
    }
}

/// Returns the neighbours that the next merge rewrites as one file.
pub(crate) fn merge(files: &[FileSize]) -> Option<Range<usize>> {
    let merge_at = |start: usize| Some(start..start + merged_count(&files[start..])?);
    (0..files.len()).find_map(merge_at).or_else(|| {
        let is_sparse = |file: &FileSize| {
            !file.is_damaged
                && (file.is_overdue || file.deleted_rows * ROWS_PER_DELETED >= file.rows)
        };
        let index = files.iter().position(is_sparse)?;
        Some(index..index + 1)
    })
}

/// Returns the last small files of a period that expects no more rows, if they are worth a merge.
/// Their largest file must grow by half, so that each late row does not rewrite the period.
pub(crate) fn last_merge(files: &[FileSize]) -> Option<Range<usize>> {
    let is_worth = |start: &usize| {
        let rest = &files[*start..];
        let total: u64 = rest.iter().map(|file| file.bytes).sum();
        let grows = |file: &FileSize| !file.is_damaged && file.bytes * 3 <= total * 2;
        total < MERGED_BYTES && rest.iter().all(grows)
    };
    let mut starts = files.len().saturating_sub(MERGED_FILES_MAX)..files.len();
    Some(starts.find(is_worth)?..files.len())
}

/// Returns the length of the longest prefix that is worth a merge.
fn merged_count(files: &[FileSize]) -> Option<usize> {
    let mut total = 0;
    let mut largest = 0;
    let mut best = None;
    for (index, file) in files.iter().enumerate().take(MERGED_FILES_MAX) {
        let bytes = file.live_bytes();
        if file.is_damaged {
            break;
        }
        if bytes >= FINAL_BYTES {
            // The files before it get no further neighbours.
            return (index > 1).then_some(index);
        }
        total += bytes;
        largest = bytes.max(largest);
        if total >= MERGED_BYTES {
            return Some(index + 1);
        }
        if index + 1 >= MERGED_FILES_MIN && largest * GROWTH <= total {
            best = Some(index + 1);
        }
    }
    best
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct SnapshotAge {
    pub sequence_number: i64,
    pub timestamp_ms: i64,
}

/// Returns the number of oldest snapshots that expire: those that were replaced at or before
/// `cutoff_ms`, and that precede the sequence number `pinned`.
pub(crate) fn expired(snapshots: &[SnapshotAge], cutoff_ms: i64, pinned: i64) -> usize {
    let is_old = |pair: &&[SnapshotAge]| {
        pair[1].timestamp_ms <= cutoff_ms && pair[0].sequence_number < pinned
    };
    let old = snapshots.windows(2).take_while(is_old).count();
    old.max(snapshots.len().saturating_sub(VERSIONS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_testing::Rng;

    const MIB: u64 = 1 << 20;

    const fn file(bytes: u64) -> FileSize {
        FileSize {
            bytes,
            rows: 90,
            deleted_rows: 0,
            is_damaged: false,
            is_overdue: false,
        }
    }

    #[test]
    fn neighbours_of_similar_size_are_merged() {
        let cases: [(&[u64], _); 7] = [
            (&[1; 7], None),
            (&[1; 8], Some(0..8)),
            (&[8, 1, 1, 1, 1, 1, 1, 1], None),
            (&[8, 1, 1, 1, 1, 1, 1, 1, 1], Some(1..9)),
            (&[64, 31, 1], None),
            (&[64, 20, 20, 1], Some(1..3)),
            (&[1, 64, 9, 1, 64], Some(2..4)),
        ];
        for (sizes, expected) in cases {
            let files: Vec<FileSize> = sizes.iter().map(|size| file(size * MIB)).collect();
            assert_eq!(merge(&files), expected, "{sizes:?}");
        }
    }

    #[test]
    fn a_late_row_does_not_rewrite_a_finished_period() {
        let cases: [(&[u64], _); 5] = [
            (&[1], None),
            (&[2, 1], Some(0..2)),
            (&[9, 1], None),
            (&[9, 1, 1], Some(1..3)),
            (&[64, 64, 3, 1, 1], Some(2..5)),
        ];
        for (sizes, expected) in cases {
            let files: Vec<FileSize> = sizes.iter().map(|size| file(size * MIB)).collect();
            assert_eq!(last_merge(&files), expected, "{sizes:?}");
        }
    }

    #[test]
    fn deleted_rows_cause_a_merge_and_damage_prevents_it() {
        let mut files = [file(64 * MIB); 2];
        files[1].deleted_rows = 29;
        assert_eq!(merge(&files), None);
        files[1].deleted_rows = 30;
        assert_eq!(merge(&files), Some(1..2));
        files[1].is_damaged = true;
        assert_eq!(merge(&files), None);
        let mut small = [file(MIB); 11];
        small[2].is_damaged = true;
        assert_eq!(merge(&small), Some(3..11));
    }

    #[test]
    fn many_commits_leave_few_files_and_rewrite_little() {
        let mut rng = Rng(millstream_testing::seed(1));
        let mut files = Vec::new();
        let mut added = 0;
        let mut rewritten = 0;
        for _ in 0..10_000 {
            let bytes = 100 << rng.below(10);
            files.push(file(bytes));
            added += bytes;
            while let Some(range) = merge(&files) {
                let bytes: u64 = files.drain(range.clone()).map(|file| file.bytes).sum();
                files.insert(range.start, file(bytes));
                rewritten += bytes;
            }
            assert!(files.len() < 50, "{} files", files.len());
        }
        assert!(rewritten < 6 * added, "{rewritten} of {added} bytes");
    }

    #[test]
    fn a_snapshot_expires_by_the_time_of_its_replacement() {
        let age = |number: i64| SnapshotAge {
            sequence_number: number,
            timestamp_ms: number * 10,
        };
        let three = [age(1), age(2), age(3)];
        for (cutoff_ms, pinned, count) in [(19, 9, 0), (20, 9, 1), (99, 9, 2), (99, 2, 1)] {
            assert_eq!(expired(&three, cutoff_ms, pinned), count);
        }
        let many: Vec<SnapshotAge> = (1..=1005).map(age).collect();
        assert_eq!(expired(&many, 0, 1), 5);
    }
}
