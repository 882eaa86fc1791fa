//! Turns one row event into changes, one at a time.

use super::cells::ZeroDates;
use super::events::Verb;
use super::layout::Layout;
use super::reader::{Malformed, Reader};
use super::transactions::Rows;
use millstream_connector_database::source::{Change, Operation, RowLimit, json};
use std::borrow::Cow;
use std::io::Write;
use std::sync::Arc;

/// The rows of an event that are not returned yet.
pub(super) struct Changes {
    pub rows: Box<Rows>,
    layout: Arc<Layout>,
    /// The images of a compressed event. Others are read from the event.
    inflated: Option<Vec<u8>>,
    unread_bytes: usize,
    returned: u64,
}

impl Changes {
    /// Returns `None` if the rows lack columns or parts of values.
    pub fn new(
        rows: Box<Rows>,
        layout: Arc<Layout>,
        bytes_max: usize,
    ) -> Result<Option<Self>, Malformed> {
        let images = rows.format.images(rows.event.data(), bytes_max)?;
        if !images.has_all_columns {
            return Ok(None);
        }
        if images.width != layout.width() {
            return Err(Malformed("the rows have other columns than their table"));
        }
        let unread_bytes = images.bytes.len();
        let inflated = match images.bytes {
            Cow::Owned(bytes) => Some(bytes),
            Cow::Borrowed(_) => None,
        };
        Ok(Some(Self {
            rows,
            layout,
            inflated,
            unread_bytes,
            returned: 0,
        }))
    }

    pub fn next(
        &mut self,
        zero_dates: &mut ZeroDates,
        limit: RowLimit,
    ) -> Result<Option<Change>, Malformed> {
        if self.unread_bytes == 0 {
            return Ok(None);
        }
        let bytes = self.inflated.as_deref().unwrap_or(self.rows.event.data());
        let mut reader = Reader(&bytes[bytes.len() - self.unread_bytes..]);
        let layout = &self.layout;
        let operation = match self.rows.format.verb {
            Verb::Insert => Operation::Insert(layout.read(&mut reader, Some(zero_dates), limit)?),
            Verb::Delete => Operation::Delete(layout.read(&mut reader, None, limit)?),
            Verb::Update | Verb::PartialUpdate => Operation::Update {
                before: Some(layout.read(&mut reader, None, limit)?),
                after: layout.read(&mut reader, Some(zero_dates), limit)?,
            },
        };
        self.unread_bytes = reader.0.len();
        self.returned += 1;
        Ok(Some(Change {
            table: layout.table.clone(),
            ordinal: self.rows.ordinal + self.returned - 1,
            time_ms: self.rows.origin.begin.time_ms,
            operation,
        }))
    }

    /// Appends the members of Debezium's `source` that locate the last change.
    pub fn write_source(&self, out: &mut Vec<u8>) {
        let Rows {
            event,
            origin,
            offset,
            ..
        } = &*self.rows;
        _ = write!(
            out,
            r#","server_id":{},"gtid":"#,
            event.header().server_id()
        );
        _ = match (&origin.begin.gtid, origin.begin.mariadb_gtid) {
            (Some(gtid), _) => write!(out, r#""{gtid}""#),
            (None, Some([domain, server, number])) => {
                write!(out, r#""{domain}-{server}-{number}""#)
            }
            (None, None) => write!(out, "null"),
        };
        out.extend_from_slice(br#","file":"#);
        json::string(origin.file.as_bytes(), out);
        let row = self.returned.saturating_sub(1);
        _ = write!(out, r#","pos":{offset},"row":{row},"thread":"#);
        match origin.thread {
            Some(thread) => json::integer(thread.into(), out),
            None => out.extend_from_slice(b"null"),
        }
    }
}
