//! Writes the keys and rows of one table as JSON objects.

use super::{Format, Row, Table, Type, Unfit, Value, debezium, json};
use bytes::Bytes;
use millstream_connect::SourceFailure;
use std::sync::Arc;

/// Maximum number of characters of a value or key in a message.
const SHOWN_CHARS_MAX: usize = 100;

/// A table with what is needed to write its rows.
pub struct Layout {
    pub table: Arc<Table>,
    format: Format,
    /// Set if the records are events without keys.
    pub is_keyless: bool,
    /// Indexes of the columns that records contain.
    written: Vec<usize>,
    /// `"name":` for each column.
    labels: Vec<Vec<u8>>,
}

/// A value that has no form in a record.
pub struct BadValue<'a> {
    row: &'a Row,
    column: usize,
    unfit: Unfit,
}

impl<'a> BadValue<'a> {
    #[must_use]
    pub const fn new(row: &'a Row, column: usize, unfit: Unfit) -> Self {
        Self { row, column, unfit }
    }
}

impl Layout {
    pub fn new(table: Arc<Table>, format: Format, is_keyless: bool) -> Self {
        let written = (0..table.columns.len()).filter(|at| !table.columns[*at].is_left_out);
        let labels = table.columns.iter().map(|column| {
            let mut label = Vec::new();
            json::string(column.name.as_bytes(), &mut label);
            label.push(b':');
            label
        });
        Self {
            labels: labels.collect(),
            written: written.collect(),
            is_keyless,
            table,
            format,
        }
    }

    /// Leaves out the columns that another description of the table lacks.
    pub(super) fn keep_only(&mut self, other: &Table) {
        let columns = &self.table.columns;
        (self.written).retain(|at| other.column(&columns[*at].name).is_some());
    }

    /// Replaces `out` by the key of a row.
    pub fn key<'a>(&self, row: &'a Row, out: &mut Vec<u8>) -> Result<(), BadValue<'a>> {
        out.clear();
        if self.is_keyless {
            return Ok(());
        }
        self.object(row, self.table.key.iter().copied(), false, out)
    }

    /// Appends a row.
    pub fn row<'a>(&self, row: &'a Row, out: &mut Vec<u8>) -> Result<(), BadValue<'a>> {
        self.object(row, self.written.iter().copied(), false, out)
    }

    /// Appends Debezium's `before`, for which the log may have only the key.
    pub fn old_row<'a>(&self, row: &'a Row, out: &mut Vec<u8>) -> Result<(), BadValue<'a>> {
        self.object(row, self.written.iter().copied(), true, out)
    }

    /// Returns whether the log's rows have a key that records may contain, if they need one.
    pub fn has_key(&self) -> bool {
        let is_written = |at: &usize| self.written.contains(at);
        self.is_keyless || !self.table.key.is_empty() && self.table.key.iter().all(is_written)
    }

    /// Returns whether the log omits a value that the row's record needs.
    pub fn lacks_values(&self, row: &Row) -> bool {
        row.unchanged().any(|at| self.written.contains(&at))
    }

    /// Returns whether Debezium's placeholder can stand for all unchanged values of a row.
    pub fn has_placeholders(&self, row: &Row) -> bool {
        let mut kinds = row.unchanged().map(|at| &self.table.columns[at].kind);
        self.format == Format::Debezium
            && kinds.all(|kind| matches!(kind, Type::Text | Type::Json | Type::Bytes))
    }

    /// Describes a row for a message: its table and key.
    pub fn place(&self, row: &Row) -> String {
        if self.is_keyless {
            return format!("a row of table {}", self.table.name);
        }
        let value = |at: &usize| format!("{}={}", self.table.columns[*at].name, shown(row, *at));
        let key: Vec<String> = self.table.key.iter().map(value).collect();
        format!("table {}, row {}", self.table.name, key.join(", "))
    }

    /// Returns the failure for the error policy. Its dead letter has the row's values as texts.
    pub fn failure(&self, bad: &BadValue<'_>) -> SourceFailure {
        let column = &self.table.columns[bad.column];
        let texts = self.written.iter().map(|at| {
            let text = match bad.row.get(*at) {
                Value::Text(text) => String::from_utf8_lossy(text).into(),
                Value::Null | Value::Unchanged | Value::TooLarge(..) => serde_json::Value::Null,
            };
            (self.table.columns[*at].name.clone(), text)
        });
        let problem = match bad.row.get(bad.column) {
            Value::TooLarge(bytes, limit) => format!(
                "has {bytes} bytes as text, so the row exceeds the limit of {} bytes, a sixteenth of node.memory.bytes (raise that, or add the column to `exclude_columns`)",
                limit.0
            ),
            _ => format!(
                "is {}, expected {}",
                shown(bad.row, bad.column),
                bad.unfit.0
            ),
        };
        SourceFailure {
            place: self.place(bad.row),
            message: format!(
                "column {:?} of type {} {problem}",
                column.name, column.native
            ),
            raw: Bytes::from(serde_json::Value::Object(texts.collect()).to_string()),
        }
    }

    fn object<'a>(
        &self,
        row: &'a Row,
        columns: impl Iterator<Item = usize>,
        is_old: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), BadValue<'a>> {
        out.push(b'{');
        for at in columns {
            let column = &self.table.columns[at];
            out.extend_from_slice(&self.labels[at]);
            let placeholder = debezium::UNAVAILABLE.as_bytes();
            let has_placeholder = matches!(column.kind, Type::Text | Type::Json | Type::Bytes);
            let value = match row.get(at) {
                // The change that corrects or deletes such a row must get its record.
                Value::TooLarge(..) if is_old && has_placeholder => Value::Unchanged,
                value => value,
            };
            match (value, self.format, &column.kind) {
                (Value::TooLarge(..), ..) => {
                    return Err(BadValue::new(row, at, Unfit("a smaller value")));
                }
                (Value::Text(text), ..) => self.value(at, text, out).map_err(|unfit| BadValue {
                    row,
                    column: at,
                    unfit,
                })?,
                (Value::Null, _, kind) if is_old && !column.is_nullable => self.zero(at, kind, out),
                (Value::Unchanged, Format::Debezium, Type::Bytes) => json::base64(placeholder, out),
                (Value::Unchanged, Format::Debezium, Type::Text | Type::Json) => {
                    json::string(placeholder, out);
                }
                // An unchanged value remains only if its column has been dropped since.
                (Value::Null | Value::Unchanged, ..) => out.extend_from_slice(b"null"),
            }
            out.push(b',');
        }
        out.pop_if(|last| *last == b',');
        out.push(b'}');
        Ok(())
    }

    fn value(&self, at: usize, text: &[u8], out: &mut Vec<u8>) -> Result<(), Unfit> {
        let column = &self.table.columns[at];
        match self.format {
            Format::Row => json::value(&column.kind, text, out),
            Format::Debezium => debezium::value(&column.kind, column.debezium, text, out),
        }
    }

    fn zero(&self, at: usize, kind: &Type, out: &mut Vec<u8>) {
        let start = out.len();
        if let Type::TimestampTz { .. } = kind {
            json::string(b"1970-01-01T00:00:00Z", out);
        } else if self.value(at, debezium::zero(kind), out).is_err() {
            out.truncate(start);
            out.extend_from_slice(b"null");
        }
    }
}

fn shown(row: &Row, column: usize) -> String {
    let Value::Text(text) = row.get(column) else {
        return "NULL".to_owned();
    };
    let text = String::from_utf8_lossy(text);
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.into_owned(),
    }
}
