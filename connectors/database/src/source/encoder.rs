//! Converts changes and the rows of snapshots to records, in both formats.

use super::layout::{BadValue, Layout};
use super::marks::Mark;
use super::{Database, Format, Operation, Row, json};
use millstream_connect::changes::{OPERATION_HEADER, SNAPSHOT_HEADER};
use millstream_record::Columns;

/// Size above which a buffer is released after its record.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// Origin and destination of records.
pub(super) struct Target<'a, D> {
    pub database: &'a D,
    pub layout: &'a Layout,
    pub records: &'a mut Columns,
    /// Value of [`SNAPSHOT_HEADER`].
    pub snapshot_id: Option<&'a str>,
    /// Time of the commit or of the snapshot.
    pub time_ms: i64,
    /// Timestamp of the records.
    pub now_ms: i64,
    /// Debezium's `source.snapshot`.
    pub snapshot: &'static str,
    pub mark: Mark,
}

/// Encoder of one connector, with buffers for one change.
pub(super) struct Encoder {
    format: Format,
    /// Constant start of Debezium's `source`.
    source: Vec<u8>,
    key: Vec<u8>,
    old_key: Vec<u8>,
    value: Vec<u8>,
    old_value: Vec<u8>,
}

/// The rows of one record, with Debezium's `op`.
#[derive(Clone, Copy)]
struct Images<'a> {
    op: &'static str,
    before: Option<&'a Row>,
    after: Option<&'a Row>,
}

impl Encoder {
    pub fn new<D: Database>(format: Format, prefix: &str) -> Self {
        let version = env!("CARGO_PKG_VERSION");
        let mut source = format!(
            r#","source":{{"version":"{version}","connector":"{}","name":"#,
            D::DEBEZIUM_NAME
        )
        .into_bytes();
        json::string(prefix.as_bytes(), &mut source);
        Self {
            format,
            source,
            key: Vec::new(),
            old_key: Vec::new(),
            value: Vec::new(),
            old_value: Vec::new(),
        }
    }

    /// Adds the records of a change: all of them, or none.
    pub fn change<'r, D: Database>(
        &mut self,
        target: &mut Target<'_, D>,
        operation: &'r Operation,
    ) -> Result<(), BadValue<'r>> {
        let (op, before, after) = match operation {
            Operation::Insert(after) => ("c", None, after),
            Operation::Update { before, after } => ("u", before.as_ref(), after),
            Operation::Delete(before) if target.layout.is_keyless => {
                return self.delete_event(target, before);
            }
            Operation::Delete(before) => {
                self.encode_delete(target, before)?;
                self.push_delete(target, None);
                return Ok(());
            }
        };
        target.layout.key(after, &mut self.key)?;
        if let Some(before) = before {
            target.layout.key(before, &mut self.old_key)?;
            if self.old_key != self.key {
                self.encode_delete(target, before)?;
                self.encode(target, "c", None, after)?;
                self.push_delete(target, Some(&self.key));
                self.push(target, "c", Some(&self.old_key));
                return Ok(());
            }
        }
        self.encode(target, op, before, after)?;
        self.push(target, op, None);
        Ok(())
    }

    /// Adds the record of a snapshot's row, unless `is_changed` accepts its key.
    pub fn snapshot_row<'r, D: Database>(
        &mut self,
        target: &mut Target<'_, D>,
        row: &'r Row,
        is_changed: impl Fn(&[u8]) -> bool,
    ) -> Result<(), BadValue<'r>> {
        target.layout.key(row, &mut self.key)?;
        if !is_changed(&self.key) {
            self.encode(target, "r", None, row)?;
            let id = target.snapshot_id;
            let may_repeat = target
                .mark
                .is_none_or(|mark| mark == millstream_task::REPEAT_HEADER);
            target.snapshot_id = id.or(may_repeat.then_some(""));
            self.push(target, "r", None);
            target.snapshot_id = id;
        }
        Ok(())
    }

    /// Adds a tombstone for a key that the table no longer has.
    pub fn tombstone(&self, records: &mut Columns, key: &[u8], now_ms: i64) {
        records.push(now_ms, Some(key), None, self.operation_header("d"));
    }

    /// Adds a delete of a table without a key. It has the old row, because nothing else identifies it.
    fn delete_event<'r, D: Database>(
        &mut self,
        target: &mut Target<'_, D>,
        before: &'r Row,
    ) -> Result<(), BadValue<'r>> {
        if self.format == Format::Row {
            self.encode(target, "d", None, before)?;
        } else {
            self.encode_delete(target, before)?;
            std::mem::swap(&mut self.value, &mut self.old_value);
        }
        self.push(target, "d", None);
        Ok(())
    }

    fn encode<'r, D: Database>(
        &mut self,
        target: &Target<'_, D>,
        op: &'static str,
        before: Option<&'r Row>,
        after: &'r Row,
    ) -> Result<(), BadValue<'r>> {
        self.value.clear();
        self.value.shrink_to(KEPT_BYTES_MAX);
        if self.format == Format::Row {
            return target.layout.row(after, &mut self.value);
        }
        let after = Some(after);
        envelope(
            target,
            &self.source,
            Images { op, before, after },
            &mut self.value,
        )
    }

    fn encode_delete<'r, D: Database>(
        &mut self,
        target: &Target<'_, D>,
        before: &'r Row,
    ) -> Result<(), BadValue<'r>> {
        target.layout.key(before, &mut self.old_key)?;
        if self.format == Format::Row {
            return Ok(());
        }
        let images = Images {
            op: "d",
            before: Some(before),
            after: None,
        };
        self.old_value.clear();
        self.old_value.shrink_to(KEPT_BYTES_MAX);
        envelope(target, &self.source, images, &mut self.old_value)
    }

    fn push<D>(&self, target: &mut Target<'_, D>, op: &'static str, old_key: Option<&[u8]>) {
        let snapshot = target
            .snapshot_id
            .map(|id| (SNAPSHOT_HEADER, Some(id.as_bytes())));
        let mark: Option<(&str, Option<&[u8]>)> = target.mark.map(|name| (name, Some(&b""[..])));
        let headers = (self.operation_header(op).into_iter())
            .chain(self.key_header("__debezium.oldkey", old_key))
            .chain(snapshot)
            .chain(mark);
        let key = (!target.layout.is_keyless).then_some(self.key.as_slice());
        target
            .records
            .push(target.now_ms, key, Some(&self.value), headers);
    }

    fn push_delete<D>(&self, target: &mut Target<'_, D>, new_key: Option<&[u8]>) {
        let key = Some(self.old_key.as_slice());
        let header = self.key_header("__debezium.newkey", new_key);
        if self.format == Format::Debezium {
            target
                .records
                .push(target.now_ms, key, Some(&self.old_value), header);
        }
        target.records.push(
            target.now_ms,
            key,
            None,
            header.or(self.operation_header("d")),
        );
    }

    fn operation_header<'a>(&self, op: &'a str) -> Option<(&'a str, Option<&'a [u8]>)> {
        (self.format == Format::Row).then_some((OPERATION_HEADER, Some(op.as_bytes())))
    }

    fn key_header<'a>(
        &self,
        name: &'a str,
        key: Option<&'a [u8]>,
    ) -> Option<(&'a str, Option<&'a [u8]>)> {
        (self.format == Format::Debezium && key.is_some()).then_some((name, key))
    }
}

/// Appends Debezium's envelope.
fn envelope<'r, D: Database>(
    target: &Target<'_, D>,
    source: &[u8],
    images: Images<'r>,
    out: &mut Vec<u8>,
) -> Result<(), BadValue<'r>> {
    let name = &target.layout.table.name;
    out.extend_from_slice(b"{\"before\":");
    match images.before {
        Some(row) => target.layout.old_row(row, out)?,
        None => out.extend_from_slice(b"null"),
    }
    out.extend_from_slice(b",\"after\":");
    match images.after {
        Some(row) => target.layout.row(row, out)?,
        None => out.extend_from_slice(b"null"),
    }
    out.extend_from_slice(source);
    times(target.time_ms, out);
    out.extend_from_slice(b",\"snapshot\":");
    json::string(target.snapshot.as_bytes(), out);
    out.extend_from_slice(b",\"table\":");
    json::string(name.name.as_bytes(), out);
    target.database.write_source(name, images.op == "r", out);
    out.extend_from_slice(b"},\"transaction\":null,\"op\":");
    json::string(images.op.as_bytes(), out);
    times(target.now_ms, out);
    out.push(b'}');
    Ok(())
}

fn times(time_ms: i64, out: &mut Vec<u8>) {
    for (label, factor) in [
        (",\"ts_ms\":", 1),
        (",\"ts_us\":", 1000),
        (",\"ts_ns\":", 1_000_000),
    ] {
        out.extend_from_slice(label.as_bytes());
        json::integer(time_ms.saturating_mul(factor), out);
    }
}
