//! Decodes the messages of a replication stream with the plugin `pgoutput`, in version 1 of its
//! protocol and with values as text.

use super::long_message::DROPPED;
use super::slot::Lsn;
use millstream_connector_database::source::{Operation, Row, RowLimit, TableName, Value};

/// PostgreSQL's epoch, the year 2000, in milliseconds since the Unix epoch.
pub(super) const EPOCH_MS: i64 = 946_684_800_000;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Message<'a> {
    /// All transactions that commit before this position were sent.
    Keepalive(Lsn),
    Begin {
        xid: u32,
        time_ms: i64,
    },
    /// With the end of the commit record.
    Commit(Lsn),
    Relation(Relation),
    Change {
        lsn: Lsn,
        relation: u32,
        operation: Operation,
    },
    Truncate(Vec<u32>),
    /// A message of `pg_logical_emit_message`.
    Logical {
        content: &'a [u8],
    },
    /// A type or an origin.
    Other,
}

/// A table at the time of the changes that follow.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Relation {
    pub oid: u32,
    pub name: TableName,
    /// Set for `REPLICA IDENTITY FULL`, where all columns count as the identity.
    pub is_full: bool,
    pub attributes: Vec<Attribute>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Attribute {
    pub is_identity: bool,
    pub name: String,
    /// The type's OID and modifier.
    pub kind: (u32, i32),
}

/// Decodes the content of a `CopyData`. Returns `None` if it is malformed.
pub(super) fn decode(content: &[u8]) -> Option<Message<'_>> {
    let mut input = Input(content);
    let tag = input.byte()?;
    let lsn = Lsn(u64::from_be_bytes(input.array()?));
    match tag {
        b'k' => return Some(Message::Keepalive(lsn)),
        // The end of the log, and the time.
        b'w' => input.bytes(16)?,
        _ => return None,
    };
    Some(match input.byte()? {
        b'B' => {
            input.bytes(8)?;
            let time_ms = i64::from_be_bytes(input.array()?) / 1000 + EPOCH_MS;
            let xid = input.u32()?;
            Message::Begin { xid, time_ms }
        }
        b'C' => {
            input.bytes(9)?;
            Message::Commit(Lsn(u64::from_be_bytes(input.array()?)))
        }
        b'R' => Message::Relation(input.relation()?),
        tag @ (b'I' | b'U' | b'D') => Message::Change {
            lsn,
            relation: input.u32()?,
            operation: input.operation(tag)?,
        },
        b'T' => {
            let count = input.u32()?;
            input.byte()?;
            Message::Truncate((0..count).map(|_| input.u32()).collect::<Option<_>>()?)
        }
        b'M' => {
            input.bytes(9)?;
            input.text()?;
            let content = input.counted()?;
            Message::Logical { content }
        }
        b'Y' | b'O' => Message::Other,
        _ => return None,
    })
}

struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn relation(&mut self) -> Option<Relation> {
        let oid = self.u32()?;
        let schema = self.text()?;
        let name = self.text()?;
        let is_full = self.byte()? == b'f';
        let count = u16::from_be_bytes(self.array()?);
        let attribute = |_| {
            Some(Attribute {
                is_identity: self.byte()? & 1 == 1,
                name: self.text()?,
                kind: (self.u32()?, i32::from_be_bytes(self.array()?)),
            })
        };
        Some(Relation {
            oid,
            name: TableName { schema, name },
            is_full,
            attributes: (0..count).map(attribute).collect::<Option<_>>()?,
        })
    }

    fn operation(&mut self, tag: u8) -> Option<Operation> {
        Some(match (tag, self.byte()?) {
            (b'I', b'N') => Operation::Insert(self.row()?),
            (b'D', b'K' | b'O') => Operation::Delete(self.row()?),
            (b'U', b'N') => Operation::Update {
                before: None,
                after: self.row()?,
            },
            (b'U', b'K' | b'O') => {
                let before = self.row()?;
                self.byte().filter(|tag| *tag == b'N')?;
                let mut after = self.row()?;
                // An unchanged value is never null, so a null means that the old row omits it too.
                for column in Vec::from_iter(after.unchanged()) {
                    if before.get(column) != Value::Null {
                        after.set(column, before.get(column));
                    }
                }
                let before = Some(before);
                Operation::Update { before, after }
            }
            _ => return None,
        })
    }

    fn row(&mut self) -> Option<Row> {
        let count = u16::from_be_bytes(self.array()?);
        let mut row = Row::with_capacity(count.into(), self.0.len());
        for _ in 0..count {
            match self.byte()? {
                b't' => row.push(self.counted()?),
                b'n' => row.push_null(),
                b'u' => row.push_unchanged(),
                DROPPED => row.push_too_large(self.u32()? as usize, RowLimit(self.u32()? as usize)),
                _ => return None,
            }
        }
        Some(row)
    }

    fn text(&mut self) -> Option<String> {
        let text = self.bytes(self.0.iter().position(|byte| *byte == 0)?)?;
        self.byte()?;
        Some(String::from_utf8_lossy(text).into_owned())
    }

    fn counted(&mut self) -> Option<&'a [u8]> {
        let length = self.u32()?;
        self.bytes(length as usize)
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.bytes(N)?.try_into().ok()
    }

    fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update() -> Vec<u8> {
        let body = b"U\0\0\0\x07O\0\x03t\0\0\0\x011t\0\0\0\x03bignN\0\x03t\0\0\0\x012uu";
        [&b"w"[..], &[0; 24], body].concat()
    }

    #[test]
    fn unchanged_values_come_from_the_old_row() {
        let content = update();
        let Some(Message::Change {
            relation: 7,
            operation: Operation::Update { after, .. },
            ..
        }) = decode(&content)
        else {
            panic!("no update");
        };
        assert_eq!(
            [0, 1, 2].map(|column| after.get(column)),
            [Value::Text(b"2"), Value::Text(b"big"), Value::Unchanged]
        );
    }

    #[test]
    fn damaged_messages_are_no_panic() {
        let whole = update();
        for at in 0..whole.len() {
            assert_eq!(decode(&whole[..at]), None);
            for byte in 0..=255 {
                let mut damaged = whole.clone();
                damaged[at] = byte;
                decode(&damaged);
            }
        }
    }
}
