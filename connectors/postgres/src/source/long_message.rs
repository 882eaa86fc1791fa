//! Reads a message of the replication stream that is longer than the limit of a row, without the
//! values that exceed the limit. Their bytes are dropped as they arrive.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use millstream_connector_database::source::RowLimit;
use std::io;

/// Our own tag of a dropped value. The value's size and the limit follow it, each in four bytes.
pub(super) const DROPPED: u8 = b'x';
/// The tag `w`, two positions and the time, which precede the tag of `pgoutput`.
const HEAD_BYTES: usize = 25;
/// The head, the tag and the table of a change.
const CHANGE_HEAD_BYTES: usize = HEAD_BYTES + 5;

/// A message as a sequence of *parts*: its head, the start of each row, and the values.
pub(super) struct LongMessage {
    limit: RowLimit,
    kept: Vec<u8>,
    unread_bytes: usize,
    /// Unread bytes of the current part.
    part_bytes: usize,
    keeps_part: bool,
    /// Index in `kept` of the current row.
    row_start: usize,
}

impl LongMessage {
    pub const fn new(bytes: usize, limit: RowLimit) -> Self {
        Self {
            limit,
            kept: Vec::new(),
            unread_bytes: bytes,
            part_bytes: 0,
            keeps_part: true,
            row_start: 0,
        }
    }

    /// Consumes the message's bytes in `input`. Returns the shortened message after its last byte.
    pub fn read(&mut self, input: &mut BytesMut) -> io::Result<Option<Bytes>> {
        loop {
            let count = self.part_bytes.min(input.len());
            if self.keeps_part {
                self.kept.extend_from_slice(&input[..count]);
            }
            input.advance(count);
            self.part_bytes -= count;
            self.unread_bytes -= count;
            if self.unread_bytes == 0 {
                return Ok(Some(std::mem::take(&mut self.kept).into()));
            }
            let Some(part) = self.begin_part(input) else {
                return Ok(None);
            };
            (self.part_bytes, self.keeps_part) = part;
            if self.part_bytes > self.unread_bytes {
                return Err(io::Error::other("a value is longer than its message"));
            }
        }
    }

    /// Returns the size of the part at the start of `input` and whether it is kept, once both are known.
    fn begin_part(&mut self, input: &[u8]) -> Option<(usize, bool)> {
        if self.kept.is_empty() {
            return Some(match input.get(HEAD_BYTES)? {
                b'I' | b'U' | b'D' => (CHANGE_HEAD_BYTES, true),
                // No marker is that long. The tag of a type makes the decoder ignore it.
                b'M' => {
                    self.kept = [&input[..HEAD_BYTES], b"Y"].concat();
                    (self.unread_bytes, false)
                }
                _ => (self.unread_bytes, true),
            });
        }
        Some(match input.first()? {
            b'N' | b'K' | b'O' => {
                self.row_start = self.kept.len();
                (3, true)
            }
            b't' => {
                let length = u32::from_be_bytes(*input[1..].first_chunk()?);
                let row_bytes = self.kept.len() - self.row_start;
                let is_kept = self.limit.admits(row_bytes, length as usize);
                if !is_kept {
                    self.kept.put_u8(DROPPED);
                    self.kept.put_u32(length);
                    self.kept.put_u32(self.limit.0 as u32);
                }
                (5 + length as usize, is_kept)
            }
            _ => (1, true),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::pgoutput::{Message, decode};
    use millstream_connector_database::source::{Operation, Value};

    const LIMIT: RowLimit = RowLimit(25_000);

    fn shortened(body: &[u8], step: usize) -> Bytes {
        let whole = [&b"w"[..], &[0; 24], body].concat();
        let mut message = LongMessage::new(whole.len(), LIMIT);
        let mut input = BytesMut::new();
        let mut read = |piece: &[u8]| {
            input.extend_from_slice(piece);
            message.read(&mut input).unwrap()
        };
        whole.chunks(step).find_map(&mut read).unwrap()
    }

    #[test]
    fn each_row_keeps_the_values_that_fit_however_the_bytes_arrive() {
        let value =
            |bytes: u32| [&b"t"[..], &bytes.to_be_bytes(), &vec![b't'; bytes as usize]].concat();
        let old = [value(20_000), value(10_000), value(8_000), b"n".to_vec()].concat();
        let new = [value(10_000), b"u".to_vec(), value(30_000), value(0)].concat();
        let update = [&b"U\0\0\0\x07O\0\x04"[..], &old, b"N\0\x04", &new].concat();
        let text = |bytes: usize| Value::Text(&[b't'; 20_000][..bytes]);
        let dropped = |bytes| Value::TooLarge(bytes, LIMIT);
        for step in [1, 2, 3, 7, 4096, 1 << 20] {
            let content = shortened(&update, step);
            let Some(Message::Change {
                operation:
                    Operation::Update {
                        before: Some(before),
                        after,
                    },
                ..
            }) = decode(&content)
            else {
                panic!("no update");
            };
            assert_eq!(
                [0, 1, 2, 3].map(|at| before.get(at)),
                [text(20_000), dropped(10_000), text(8_000), Value::Null]
            );
            assert_eq!(
                [0, 1, 2, 3].map(|at| after.get(at)),
                [text(10_000), dropped(10_000), dropped(30_000), text(0)]
            );
            assert_eq!(
                decode(&shortened(&[b'M'; 30_000], step)),
                Some(Message::Other)
            );
        }
    }
}
