//! Parses the binlog events of MySQL and MariaDB, apart from table maps and row values.

use super::gtid::Gtid;
use super::reader::{Malformed, Reader};
use mysql_async::binlog::BinlogChecksumAlg;
use mysql_async::binlog::events::{Event, GtidEvent};
use std::borrow::Cow;
use std::io::Read;

/// `LOG_EVENT_IGNORABLE_F`: a reader that does not know the event may skip it.
const IGNORABLE: u16 = 0x80;
const MARIADB_STANDALONE: u8 = 1;
const MARIADB_PREPARED_XA: u8 = 64;
const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;

/// The reason for compressed data that would exceed the limit of an event.
pub(super) const TOO_LONG: Malformed = Malformed("it is too long");

/// The meaning of an event.
#[derive(Debug)]
pub(super) enum Entry<'a> {
    /// The following events are from this file, starting at this offset.
    Rotate {
        file: String,
        offset: u64,
    },
    /// Opens a file. Its time is the creation time of the file.
    Format,
    Heartbeat,
    Begin(Begin),
    Query(Query<'a>),
    Commit,
    /// Ends the first part of an XA transaction, or commits it in one phase.
    XaPrepare {
        is_commit: bool,
    },
    TableMap,
    Rows(RowsFormat),
    /// The server failed to log some changes.
    Incident,
    /// An event without changes.
    Other,
}

/// The start of a transaction.
#[derive(Debug, Clone, Default)]
pub(super) struct Begin {
    pub gtid: Option<Gtid>,
    /// Domain, server and number of MariaDB's GTID.
    pub mariadb_gtid: Option<[u64; 3]>,
    pub time_ms: i64,
    /// Set if an event ends the transaction. Otherwise it is one statement.
    pub has_end: bool,
    pub is_xa: bool,
}

/// A statement.
#[derive(Debug)]
pub(super) struct Query<'a> {
    pub thread: u32,
    pub database: Cow<'a, str>,
    pub text: Cow<'a, [u8]>,
    /// Collation of the client, which gives the character set of `text`.
    pub collation: Option<usize>,
    pub has_backslash_escapes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Insert,
    Update,
    Delete,
    /// An update with differences of JSON values (`binlog_row_value_options=PARTIAL_JSON`).
    PartialUpdate,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct RowsFormat {
    pub verb: Verb,
    has_extra_header: bool,
    is_compressed: bool,
}

/// The content of a row event.
pub(super) struct RowImages<'a> {
    pub width: usize,
    pub has_all_columns: bool,
    pub bytes: Cow<'a, [u8]>,
}

impl<'a> Entry<'a> {
    pub fn parse(event: &'a Event, bytes_max: usize) -> Result<Self, Malformed> {
        let header = event.header();
        let mut reader = Reader(event.data());
        let time_ms = i64::from(header.timestamp()) * 1000;
        let rows = |index: u8, has_extra_header, is_compressed| {
            Self::Rows(RowsFormat {
                verb: [
                    Verb::Insert,
                    Verb::Update,
                    Verb::Delete,
                    Verb::PartialUpdate,
                ][usize::from(index)],
                has_extra_header,
                is_compressed,
            })
        };
        Ok(match header.event_type_raw() {
            code @ (2 | 18 | 165) => Self::Query(Query::parse(reader, code, bytes_max)?),
            4 => Self::Rotate {
                offset: reader.little(8)?,
                file: String::from_utf8_lossy(reader.0).into_owned(),
            },
            15 => Self::Format,
            16 => Self::Commit,
            19 => Self::TableMap,
            code @ 23..=25 => rows(code - 23, false, false),
            code @ 30..=32 => rows(code - 30, true, false),
            39 => rows(3, true, false),
            code @ 166..=168 => rows(code - 166, false, true),
            code @ 169..=171 => rows(code - 169, true, true),
            26 => Self::Incident,
            27 | 41 => Self::Heartbeat,
            33 | 34 | 42 => Self::Begin(mysql_begin(event, time_ms)?),
            162 => Self::Begin(mariadb_begin(reader, header.server_id(), time_ms)?),
            38 => Self::XaPrepare {
                is_commit: reader.byte()? != 0,
            },
            // Stop, the context of a statement, lists of GTIDs, group replication, checkpoints and
            // encryption. The driver returns the content of a compressed transaction (40) after it.
            3 | 5 | 9 | 11 | 13 | 14 | 17 | 28 | 29 | 35..=37 | 40 | 160 | 161 | 163 | 164 => {
                Self::Other
            }
            _ if header.flags_raw() & IGNORABLE != 0 => Self::Other,
            _ => return Err(Malformed("its type is unknown")),
        })
    }
}

impl<'a> Query<'a> {
    fn parse(mut reader: Reader<'a>, code: u8, bytes_max: usize) -> Result<Self, Malformed> {
        let thread = reader.little(4)? as u32;
        reader.bytes(4)?;
        let database_length = reader.byte()?.into();
        reader.bytes(2)?;
        let variables_length = reader.little(2)? as usize;
        // `LOAD DATA` has more fields.
        reader.bytes(if code == 18 { 13 } else { 0 })?;
        let mut variables = Reader(reader.bytes(variables_length)?);
        let database = String::from_utf8_lossy(reader.bytes(database_length)?);
        reader.byte()?;
        let mut query = Self {
            thread,
            database,
            text: match code {
                165 => inflate(reader.0, bytes_max)?.into(),
                _ => reader.0.into(),
            },
            collation: None,
            has_backslash_escapes: true,
        };
        // Both servers write these variables first.
        while query.collation.is_none() {
            match variables.byte() {
                Ok(0 | 3) => _ = variables.bytes(4)?,
                Ok(1) => {
                    query.has_backslash_escapes = variables.little(8)? & NO_BACKSLASH_ESCAPES == 0
                }
                Ok(6) => _ = variables.prefixed(1)?,
                Ok(4) => query.collation = Some(variables.little(2)? as usize),
                _ => break,
            }
        }
        Ok(query)
    }
}

impl RowsFormat {
    pub fn images(self, event: &[u8], bytes_max: usize) -> Result<RowImages<'_>, Malformed> {
        let mut reader = Reader(event);
        reader.bytes(8)?;
        if self.has_extra_header {
            let length = reader.little(2)? as usize;
            reader.bytes(length.saturating_sub(2))?;
        }
        let width = reader.packed()?;
        let mut has_all_columns = self.verb != Verb::PartialUpdate;
        for _ in 0..1 + usize::from(self.verb == Verb::Update) {
            let present = reader.bytes(width.div_ceil(8))?;
            has_all_columns &= (0..width).all(|index| present[index / 8] >> (index % 8) & 1 == 1);
        }
        let bytes = if self.is_compressed {
            inflate(reader.0, bytes_max)?.into()
        } else {
            reader.0.into()
        };
        Ok(RowImages {
            width,
            has_all_columns,
            bytes,
        })
    }
}

/// Verifies the checksum of an event, if it has one.
pub(super) fn verify(event: &Event) -> Result<(), Malformed> {
    let computed = || event.calc_checksum(BinlogChecksumAlg::BINLOG_CHECKSUM_ALG_CRC32);
    // The driver reports zero for the events inside a compressed transaction.
    match event.checksum().map(u32::from_le_bytes) {
        Some(stored @ 1..) if stored != computed() => Err(Malformed("its checksum is wrong")),
        _ => Ok(()),
    }
}

/// Reads the start of compressed data: a header, and the original length. The header has the size of
/// that length, and a bit for data without zlib's header.
pub(super) fn compression(reader: &mut Reader<'_>) -> Result<(u8, u64), Malformed> {
    let header = reader.byte()?;
    Ok((header, reader.big(usize::from(header & 7))?))
}

/// Decompresses an event or a value of MariaDB.
pub(super) fn inflate(stored: &[u8], bytes_max: usize) -> Result<Vec<u8>, Malformed> {
    let mut reader = Reader(stored);
    let (header, length) = compression(&mut reader)?;
    if length > bytes_max as u64 {
        return Err(TOO_LONG);
    }
    let mut bytes = Vec::new();
    let result = match header & 0xf8 {
        0x80 => flate2::bufread::ZlibDecoder::new(reader.0)
            .take(length)
            .read_to_end(&mut bytes),
        0x88 => flate2::bufread::DeflateDecoder::new(reader.0)
            .take(length)
            .read_to_end(&mut bytes),
        _ => return Err(Malformed("its compression is unknown")),
    };
    match result {
        Ok(count) if count as u64 == length => Ok(bytes),
        _ => Err(Malformed("its compressed data is damaged")),
    }
}

fn mysql_begin(event: &Event, time_ms: i64) -> Result<Begin, Malformed> {
    let parsed: GtidEvent = event
        .read_event()
        .map_err(|_| Malformed("its GTID is invalid"))?;
    let tag = parsed
        .tag()
        .map(|tag| tag.as_str())
        .filter(|tag| !tag.is_empty());
    Ok(Begin {
        gtid: (parsed.gno() > 0).then(|| Gtid::new(parsed.sid(), tag, parsed.gno())),
        time_ms: match parsed.immediate_commit_timestamp() {
            0 => time_ms,
            micros => (micros / 1000).cast_signed(),
        },
        ..Begin::default()
    })
}

fn mariadb_begin(mut reader: Reader<'_>, server_id: u32, time_ms: i64) -> Result<Begin, Malformed> {
    let number = reader.little(8)?;
    let domain = reader.little(4)?;
    let flags = reader.byte()?;
    Ok(Begin {
        gtid: None,
        mariadb_gtid: Some([domain, server_id.into(), number]),
        time_ms,
        has_end: flags & MARIADB_STANDALONE == 0,
        is_xa: flags & MARIADB_PREPARED_XA != 0,
    })
}
