//! The file of a fast-growing log is longer than its records: it ends with zeros in the page cache,
//! and disk space is preallocated after its end.
//!
//! ```text
//!   | batch | batch | ... | batch | 0 0 0 | preallocated, not part of the file ... |
//!   0                             size    end, a multiple of the piece size        reserved
//! ```
//! The page cache stores a file in pieces (folios) as large as the writes that created them, and
//! creating a piece costs more than filling it. An append of 16 KiB into an existing piece takes
//! little more than half the time of one that creates several, and it does not change the file
//! length. Preallocation avoids a block allocation for each page. Both are undone when the segment
//! is closed or idle, and after a kill when it is opened.

use super::Segment;
use crate::error::Error;
use bytes::Bytes;
use millstream_types::TopicConfig;
use std::io;

/// Piece size for small appends. Larger pieces make appends slower, because each append checks all
/// pages of its piece. The kernel also caches free pieces up to this size per CPU, and has to
/// allocate larger ones from cold memory.
const PIECE_BYTES: u64 = 32 << 10;
/// Piece size for larger appends. Each creates its own piece, or several if its start is not
/// aligned.
pub(super) const LARGE_PIECE_BYTES: u64 = 64 << 10;
/// A segment counts as fast-growing after this many bytes were appended since it was last idle.
const FAST_BYTES: u64 = 256 << 10;
/// The preallocated size equals the number of bytes appended since the segment was last idle,
/// within these limits.
const SPACE_BYTES_MIN: u64 = 4 << 20;
const SPACE_BYTES_MAX: u64 = 16 << 20;
static ZEROS: [u8; LARGE_PIECE_BYTES as usize] = [0; LARGE_PIECE_BYTES as usize];

/// Space of a file beyond its records.
#[derive(Debug, Clone, Copy)]
pub(super) struct Preallocation {
    /// Length of the file, at or after its last record.
    end: u64,
    /// End of the preallocated disk space, if known.
    reserved: u64,
    /// Size of the records when the segment was last idle.
    size_when_idle: u64,
}

impl Preallocation {
    /// State of a file that ends with its last record.
    pub const fn none(size: u64) -> Self {
        Self {
            end: size,
            reserved: 0,
            size_when_idle: size,
        }
    }

    /// State after a kill, which may have left preallocated space after the end.
    pub fn after_kill(size: u64) -> Self {
        Self {
            reserved: if size >= SPACE_BYTES_MIN { size + 1 } else { 0 },
            ..Self::none(size)
        }
    }

    /// Returns the number of zeros to write after an append of `bytes` that ends at `size`.
    const fn zeros(self, bytes: u64, size: u64) -> u64 {
        let is_fast = size.saturating_sub(self.size_when_idle) >= FAST_BYTES;
        let piece = if bytes < PIECE_BYTES {
            PIECE_BYTES
        } else {
            LARGE_PIECE_BYTES
        };
        if is_fast && size > self.end {
            size.next_multiple_of(piece) - size
        } else {
            0
        }
    }
}

impl Segment {
    /// Writes batches to the end of the segment in the page cache. The last buffer must be empty;
    /// it is used for zeros. Returns the position of the first batch.
    ///
    /// # Errors
    /// I/O errors. Nothing was written then.
    pub async fn append(&self, buffers: &mut [Bytes]) -> io::Result<u64> {
        let bytes = buffers.iter().map(Bytes::len).sum::<usize>() as u64;
        let (position, preallocation) = {
            let tail = self.tail.lock();
            (tail.size, tail.preallocation)
        };
        let size = position + bytes;
        let zeros = preallocation.zeros(bytes, size);
        if let Some(last) = buffers.last_mut() {
            *last = Bytes::from_static(&ZEROS[..usize::try_from(zeros).unwrap_or(0)]);
        }
        let written = self.log.append_at(position, buffers).await;
        let mut tail = self.tail.lock();
        tail.preallocation.end = if written.is_ok() {
            tail.preallocation.end.max(size + zeros)
        } else {
            position
        };
        written.map(|()| position)
    }

    /// Returns the file length for which disk space should be preallocated now, if any, and marks
    /// it as reserved.
    pub fn next_preallocation(&self, config: &TopicConfig) -> Option<u64> {
        let mut tail = self.tail.lock();
        let size = tail.size;
        let preallocation = tail.preallocation;
        let grown = size.saturating_sub(preallocation.size_when_idle);
        let bytes_max = u64::try_from(config.segment_bytes).unwrap_or(0);
        let is_near = size + SPACE_BYTES_MIN / 2 > preallocation.reserved
            && preallocation.reserved < bytes_max;
        if config.preallocate || grown < SPACE_BYTES_MIN || !is_near {
            return None;
        }
        tail.preallocation.reserved = (size + grown.min(SPACE_BYTES_MAX)).min(bytes_max);
        Some(tail.preallocation.reserved)
    }

    /// Returns whether disk space preallocated for a file of `len` bytes is still needed.
    pub fn needs_preallocation(&self, len: u64) -> bool {
        self.tail.lock().preallocation.reserved >= len
    }

    /// Returns whether the file has space beyond its records and nothing was appended since the
    /// last call.
    pub fn is_idle_with_spare_space(&self) -> bool {
        let mut tail = self.tail.lock();
        let size = tail.size;
        let before = tail.preallocation;
        tail.preallocation.size_when_idle = size;
        before.end.max(before.reserved) > size && before.size_when_idle == size
    }

    /// Truncates the file to its records and releases preallocated space. The caller must prevent
    /// concurrent appends.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn trim_preallocation(&self) -> Result<(), Error> {
        let (size, preallocation) = {
            let tail = self.tail.lock();
            (tail.size, tail.preallocation)
        };
        if preallocation.end.max(preallocation.reserved) > size {
            self.log
                .truncate(size)
                .await
                .map_err(Error::io("truncate the preallocated zeros", &self.path))?;
        }
        self.tail.lock().preallocation = Preallocation::none(size);
        Ok(())
    }
}
