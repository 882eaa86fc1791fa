//! Reads the files of the metadata log at startup. Truncates a torn write at the end. Reports
//! damage and never skips it.

use crate::Error;
use crate::error::DiskContext;
use crate::log::entry_codec::{Body, decode_format};
use crate::log::frame::{
    FRAME_HEAD_LEN, HEADER_LEN, body_at, format_of, read_header, readable_after,
};
use crate::log::hard_state::StoredState;
use crate::raft_types::{Entry, LogId};
use bytes::Bytes;
use millstream_runtime::{Disk, DiskFile, OpenMode};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// First bytes of a log file. Stored: never change.
pub(crate) const MAGIC: [u8; 8] = *b"MILLMETA";

/// A file of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Segment {
    /// File number, starting at 1.
    pub number: u64,
    /// Highest index of an entry in the file, including truncated entries.
    pub last_index: Option<u64>,
}

/// Result of reading the log.
#[derive(Default)]
pub(crate) struct Recovered {
    /// Entries that are not purged, by index.
    pub entries: BTreeMap<u64, Entry>,
    /// Last entry that is known to be committed.
    pub committed: Option<LogId>,
    /// Files, oldest first.
    pub segments: Vec<Segment>,
    /// Format of the last file.
    pub format: u32,
    /// Last file, open for appends.
    pub active: Option<Arc<dyn DiskFile>>,
}

/// Path of log file `number`.
pub(crate) fn segment_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:020}.log"))
}

/// End of the log, which a crash may have torn.
#[derive(Default)]
pub(crate) struct Tail {
    /// Last file, if its header is torn.
    torn_file: Option<PathBuf>,
    /// Readable length of the last of the other files.
    end: u64,
}

/// Reads the log, and then removes a torn write. A damaged log stays unchanged.
pub(crate) async fn recover(
    disk: &dyn Disk,
    dir: &Path,
    stored: &StoredState,
) -> Result<Recovered, Error> {
    let (mut found, Tail { torn_file, end }) = read(disk, dir, stored).await?;
    if let Some(path) = torn_file {
        disk.remove_file(&path)
            .await
            .disk_context("remove", &path)?;
        disk.sync_dir(dir).await.disk_context("sync", dir)?;
    }
    if let Some(last) = found.segments.last() {
        let path = segment_path(dir, last.number);
        let file = disk
            .open(&path, OpenMode::Append)
            .await
            .disk_context("open", &path)?;
        if end < file.len() {
            tracing::warn!(path = %path.display(), at = end, bytes = file.len() - end, "truncated a torn write after a crash");
            file.truncate(end).await.disk_context("cut", &path)?;
            file.sync().await.disk_context("sync", &path)?;
        }
        found.active = Some(file);
    }
    Ok(found)
}

/// Reads the log without changing it. The result has no open file.
pub(crate) async fn read(
    disk: &dyn Disk,
    dir: &Path,
    stored: &StoredState,
) -> Result<(Recovered, Tail), Error> {
    let mut tail = Tail::default();
    let mut replay = Replay {
        next: None,
        purged: stored.purged,
        found: Recovered::default(),
    };
    let numbers = numbers(disk, dir).await?;
    for (place, number) in numbers.iter().enumerate() {
        let path = segment_path(dir, *number);
        if place > 0 && numbers[place - 1] + 1 != *number {
            return Err(corrupt(
                &path,
                0,
                format!("file {} of the log before it is missing", number - 1),
            ));
        }
        let is_last = place + 1 == numbers.len();
        let content = disk.read(&path).await.disk_context("read", &path)?;
        if is_last && stored.clean_end.is_none() && has_torn_header(&path, &content) {
            tail.torn_file = Some(path);
            continue;
        }
        let end = replay.file(&path, *number, &content)?;
        check_end(&path, is_last, &content, (end, *number), stored)?;
        tail.end = end as u64;
    }
    Ok((replay.finish(dir)?, tail))
}

pub(crate) async fn numbers(disk: &dyn Disk, dir: &Path) -> Result<Vec<u64>, Error> {
    let names = disk.read_dir(dir).await.disk_context("list", dir)?;
    let number = |name: &str| name.strip_suffix(".log")?.parse().ok();
    // File names have leading zeros, so they sort by number.
    Ok(names.iter().filter_map(|(name, _)| number(name)).collect())
}

/// Returns whether a crash prevented the write of the file's header. Such a file cannot contain an
/// entry.
pub(crate) fn has_torn_header(path: &Path, content: &Bytes) -> bool {
    match read_header(path, content, MAGIC) {
        Ok(_) | Err(Error::NewerFormat { .. }) => false,
        Err(_) => body_at(content, HEADER_LEN).is_none() && !readable_after(content, 0),
    }
}

/// Checks that a file may end after `end`, the last readable byte.
fn check_end(
    path: &Path,
    is_last: bool,
    content: &Bytes,
    (end, number): (usize, u64),
    stored: &StoredState,
) -> Result<(), Error> {
    let position = end as u64;
    if end < content.len() && (!is_last || readable_after(content, end)) {
        return Err(corrupt(
            path,
            position,
            "a frame can't be read, but a later one can".into(),
        ));
    }
    match stored.clean_end {
        Some(clean) if is_last && (clean.file, clean.len) != (number, position) => {
            let reason = format!(
                "the log was closed at byte {} of file {}, but is readable only up to here",
                clean.len, clean.file
            );
            Err(corrupt(path, position, reason))
        }
        _ => Ok(()),
    }
}

fn corrupt(path: &Path, position: u64, reason: String) -> Error {
    Error::Corrupt {
        path: path.to_owned(),
        position,
        reason,
    }
}

struct Replay {
    /// Expected index of the next entry.
    next: Option<u64>,
    purged: Option<LogId>,
    found: Recovered,
}

impl Replay {
    /// Reads a file. Returns the position after the last readable frame.
    fn file(&mut self, path: &Path, number: u64, content: &Bytes) -> Result<usize, Error> {
        if read_header(path, content, MAGIC)? != number {
            return Err(corrupt(
                path,
                0,
                "the number in its header differs from the one in its name".into(),
            ));
        }
        let mut segment = Segment {
            number,
            last_index: None,
        };
        self.found.format = format_of(content);
        let mut position = HEADER_LEN;
        while let Some(body) = body_at(content, position) {
            let wrong = |reason: String| corrupt(path, position as u64, reason);
            match decode_format(self.found.format, &body)
                .map_err(|error| wrong(error.to_string()))?
            {
                Body::Entries { committed, entries } => {
                    self.found.committed = self.found.committed.max(committed);
                    for entry in entries {
                        segment.last_index = segment.last_index.max(Some(entry.log_id.index));
                        self.entry(entry).map_err(wrong)?;
                    }
                }
                Body::Truncate { kept } => {
                    self.next = Some(kept.map_or(0, |kept| kept + 1));
                    self.found.entries.retain(|index, _| Some(*index) <= kept);
                }
            }
            position += FRAME_HEAD_LEN + body.len();
        }
        self.found.segments.push(segment);
        Ok(position)
    }

    fn entry(&mut self, entry: Entry) -> Result<(), String> {
        let index = entry.log_id.index;
        let first_kept = self.purged.map_or(0, |purged| purged.index + 1);
        // A gap is valid only if a snapshot covers the missing entries.
        let follows = self.next == Some(index)
            || (self.next.is_none_or(|next| next < index) && index <= first_kept);
        if !follows {
            return Err(format!(
                "found entry {index}, expected {}",
                self.next.unwrap_or(first_kept)
            ));
        }
        self.next = Some(index + 1);
        if index >= first_kept {
            self.found.entries.insert(index, entry);
        }
        Ok(())
    }

    fn finish(self, dir: &Path) -> Result<Recovered, Error> {
        let last = self
            .found
            .entries
            .keys()
            .next_back()
            .copied()
            .max(self.purged.map(|purged| purged.index));
        let committed = self.found.committed.map(|committed| committed.index);
        if committed > last {
            let path = self.found.segments.last().map_or_else(
                || dir.to_owned(),
                |segment| segment_path(dir, segment.number),
            );
            let reason = format!("entry {committed:?} was committed, but the log ends at {last:?}");
            return Err(corrupt(&path, 0, reason));
        }
        Ok(self.found)
    }
}
