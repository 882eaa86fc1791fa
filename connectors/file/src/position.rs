//! Position of a file source, with the fingerprints that identify its file.

use crate::history::History;
use crate::json::Layout;
use crate::splitter::LineEnd;
use crc_fast::{CrcAlgorithm, Digest};
use serde::{Deserialize, Serialize};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::time::UNIX_EPOCH;

/// Number of bytes, at the start of the file and before the position, that identify the content.
pub(crate) const WINDOW_BYTES: usize = 1024;

/// Progress in a file. Stored: fields are only ever added.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// Offset of the next byte in the uncompressed content.
    pub offset: u64,
    /// Line number at that offset, starting at 1.
    pub line: u64,
    /// Set if the rest of the line belongs to a skipped row.
    #[serde(default)]
    pub discarding: bool,
    #[serde(default, skip_serializing_if = "Layout::is_lines")]
    pub layout: Layout,
    /// Configured path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Name of the rotated file that is being read, if it is not the one at the path. Only for
    /// display.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    #[serde(flatten)]
    pub identity: Identity,
    /// Modification time of the file at this position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub modified_us: Option<i64>,
    /// Fingerprint of the start of the content.
    pub head: Fingerprint,
    /// Fingerprint of the content before the offset.
    pub tail: Fingerprint,
    /// [Checksum](extend_checksum) of all content before the offset, unless the file is followed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<u64>,
    /// Set if a row at this position stopped the connector. The user is expected to correct the
    /// file.
    #[serde(default, skip_serializing_if = "is_false")]
    pub blocked: bool,
    /// Set at the end of a file that is not followed.
    #[serde(default, skip_serializing_if = "is_false")]
    pub finished: bool,
    #[serde(default, skip_serializing_if = "History::is_empty")]
    pub history: History,
}

const fn is_false(value: &bool) -> bool {
    !*value
}

/// Identity of a file in its file system. The birth time distinguishes a new file from a deleted
/// one with the same inode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub inode: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub born_us: Option<i64>,
}

impl Identity {
    pub fn of(file: &Metadata) -> Self {
        let born = file
            .created()
            .ok()
            .and_then(|born| born.duration_since(UNIX_EPOCH).ok());
        Self {
            inode: file.ino(),
            born_us: born.and_then(|born| i64::try_from(born.as_micros()).ok()),
        }
    }

    /// Returns whether both identify the same file. Unknown parts are ignored.
    pub fn is(self, other: Self) -> bool {
        self.inode == other.inode
            && (self.born_us.is_none() || other.born_us.is_none() || self.born_us == other.born_us)
    }
}

/// Returns the modification time of a file in microseconds since the Unix epoch.
pub(crate) fn modified_us(file: &Metadata) -> i64 {
    file.mtime()
        .saturating_mul(1_000_000)
        .saturating_add(file.mtime_nsec() / 1_000)
}

/// Length and hash of a part of a file. Stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fingerprint {
    pub bytes: usize,
    pub hash: u64,
}

impl Fingerprint {
    pub fn of(bytes: &[u8]) -> Self {
        Self {
            bytes: bytes.len(),
            hash: fnv1a(bytes),
        }
    }
}

/// 64-bit FNV-1a. The hash distinguishes files but does not protect against forgery.
fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// Returns the state of a CRC-32C after further bytes. The first state is 0.
pub(crate) fn extend_checksum(state: u64, bytes: &[u8]) -> u64 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, state);
    digest.update(bytes);
    digest.get_state()
}

/// Length and identifying bytes of the content that was read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Consumed {
    pub offset: u64,
    /// Number of line ends before the offset.
    pub lines: u64,
    /// First bytes, at most [`WINDOW_BYTES`].
    pub head: Vec<u8>,
    /// Last bytes before the offset, at most [`WINDOW_BYTES`].
    pub tail: Vec<u8>,
    /// See [`Position::checksum`].
    pub checksum: Option<u64>,
}

impl Consumed {
    /// Appends the next bytes.
    pub fn advance(&mut self, bytes: &[u8], line_end: LineEnd) {
        self.offset += bytes.len() as u64;
        self.lines += line_end.count(bytes);
        let missing = (WINDOW_BYTES - self.head.len()).min(bytes.len());
        self.head.extend_from_slice(&bytes[..missing]);
        self.tail = self.tail_with(bytes);
        self.checksum = self.checksum.map(|state| extend_checksum(state, bytes));
    }

    /// Returns the last bytes if `more` were appended.
    pub fn tail_with(&self, more: &[u8]) -> Vec<u8> {
        let new = &more[more.len().saturating_sub(WINDOW_BYTES)..];
        let old = &self.tail[(self.tail.len() + new.len())
            .saturating_sub(WINDOW_BYTES)
            .min(self.tail.len())..];
        [old, new].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_windows_are_the_same_for_pieces_of_any_size(content in proptest::collection::vec(any::<u8>(), 0..5000), piece in 1usize..3000) {
            let mut consumed = Consumed::default();
            content.chunks(piece).for_each(|bytes| consumed.advance(bytes, LineEnd::LineFeed));
            prop_assert_eq!(&consumed.head[..], &content[..content.len().min(WINDOW_BYTES)]);
            prop_assert_eq!(&consumed.tail[..], &content[content.len().saturating_sub(WINDOW_BYTES)..]);
        }
    }

    #[test]
    fn a_reused_inode_is_another_file() {
        let file = |inode, born_us| Identity { inode, born_us };
        assert!(file(1, Some(5)).is(file(1, Some(5))));
        assert!(file(1, Some(5)).is(file(1, None)));
        assert!(!file(1, Some(5)).is(file(1, Some(6))));
        assert!(!file(1, None).is(file(2, None)));
    }

    #[test]
    fn the_hash_is_the_published_one() {
        assert_eq!(fnv1a(b"a"), 0xaf63_dc4c_8601_ec8c);
    }
}
