//! Builds statements with many rows, each below the server's size limit.

use super::session::MysqlSession;
use crate::connection::quote;
use millstream_connect::changes::Form;
use millstream_connector_database::sink::{Operation, Refusal, Statement, Value, Violation};

/// The largest integer. Adding 1 to it raises error 1690.
pub(super) const OVERFLOW: &str = "18446744073709551615";
/// Size at which a statement ends, unless the server's limit is lower.
const STATEMENT_BYTES_MAX: usize = 1 << 20;
/// Maximum number of keys in a DELETE, and of rows in a union. The optimizer scans the table for
/// much longer lists.
const LISTED_ROWS_MAX: usize = 1000;
/// Bytes of a packet beside its statement.
const PACKET_OVERHEAD: usize = 16;

/// The SQL statements for the rows of a [`Statement`].
pub(super) struct Statements<'a> {
    rows: &'a Statement<'a>,
    next_row: usize,
    /// The current statement, which starts with `head_len` bytes that all have in common.
    sql: Vec<u8>,
    head_len: usize,
    tail: String,
    /// Set for a delete with a condition for each key, instead of a list.
    is_exact: bool,
    packet_bytes_max: usize,
}

impl<'a> Statements<'a> {
    pub fn new(rows: &'a Statement<'a>, packet_bytes_max: usize) -> Self {
        let table = rows.table.name.quoted::<MysqlSession>();
        let names: Vec<String> = rows
            .columns
            .iter()
            .map(|column| quote(&column.name))
            .collect();
        let list = names.join(", ");
        let insert = format!("INSERT INTO {table} ({list}) VALUES ");
        let is_exact =
            rows.operation == Operation::Delete && rows.columns.iter().any(|it| it.is_caseless);
        let (head, tail) = match rows.operation {
            Operation::Insert => (insert, String::new()),
            // The first part of the union gives it the table's names and collations.
            Operation::InsertMissing => {
                let key = Vec::from_iter(rows.record_key.iter().map(|it| quote(&it.name)));
                let present = key.join(" IS NOT NULL AND ");
                let key = key.join(", ");
                (
                    format!(
                        "INSERT INTO {table} ({list}) SELECT * FROM (SELECT {list} FROM {table} WHERE FALSE"
                    ),
                    format!(
                        ") AS incoming WHERE ({key}) NOT IN (SELECT {key} FROM {table} WHERE {present} IS NOT NULL)"
                    ),
                )
            }
            Operation::Upsert => (insert, on_duplicate_key(rows, &names)),
            Operation::Delete => {
                let nulls = rows.null_columns.iter();
                let mut conditions: Vec<String> = nulls
                    .map(|column| format!("{} IS NULL", quote(&column.name)))
                    .collect();
                let start = if is_exact {
                    "(".to_owned()
                } else {
                    format!("({list}) IN (")
                };
                conditions.extend((!names.is_empty()).then_some(start));
                let tail = if names.is_empty() { "" } else { ")" };
                (
                    format!("DELETE FROM {table} WHERE {}", conditions.join(" AND ")),
                    tail.to_owned(),
                )
            }
        };
        Self {
            rows,
            next_row: 0,
            head_len: head.len(),
            sql: head.into_bytes(),
            tail,
            is_exact,
            packet_bytes_max,
        }
    }

    /// Returns the next statement, or `None` after the last row.
    pub fn next_sql(&mut self) -> Result<Option<&[u8]>, Refusal> {
        let first = self.next_row;
        let mut end = self.rows.row_count();
        let is_union = self.rows.operation == Operation::InsertMissing;
        if is_union || self.rows.operation == Operation::Delete {
            end = end.min(first + LISTED_ROWS_MAX);
        }
        let room = self
            .packet_bytes_max
            .saturating_sub(self.tail.len() + PACKET_OVERHEAD);
        self.sql.truncate(self.head_len);
        while self.next_row < end
            && (self.next_row == first || self.sql.len() < STATEMENT_BYTES_MAX)
        {
            let before = self.sql.len();
            let (start, close) = match (is_union, self.next_row > first) {
                _ if self.rows.columns.is_empty() => ("", ""),
                (true, _) => (" UNION ALL SELECT ", ""),
                (false, true) if self.is_exact => (" OR (", ")"),
                (false, true) => (",(", ")"),
                (false, false) => ("(", ")"),
            };
            self.sql.extend_from_slice(start.as_bytes());
            if self.is_exact {
                self.push_condition();
            } else {
                self.push_row();
            }
            self.sql.extend_from_slice(close.as_bytes());
            if self.sql.len() > room && self.next_row == first {
                let reason = format!(
                    "its statement has {} bytes, but max_allowed_packet is {}; raise it with SET GLOBAL and in the server's configuration",
                    self.sql.len() + self.tail.len(),
                    self.packet_bytes_max
                );
                return Err(Refusal::Rows(Violation::Other, reason));
            }
            if self.sql.len() > room {
                self.sql.truncate(before);
                break;
            }
            self.next_row += 1;
        }
        self.sql.extend_from_slice(self.tail.as_bytes());
        Ok((self.next_row > first).then_some(&self.sql))
    }

    fn push_row(&mut self) {
        for column in 0..self.rows.columns.len() {
            self.sql.extend((column > 0).then_some(b','));
            self.push_value(column);
        }
    }

    /// In a list of rows, MariaDB would not convert a text to the character set of its column.
    fn push_condition(&mut self) {
        let mut separator = "";
        for (at, column) in self.rows.columns.iter().enumerate() {
            let name = quote(&column.name);
            // This collation ignores trailing spaces, which `char` does not store.
            let exact = format!("CONVERT({name} USING utf8mb4) COLLATE utf8mb4_bin");
            for compared in [name]
                .into_iter()
                .chain(column.is_caseless.then_some(exact))
            {
                self.sql.extend(format!("{separator}{compared} = ").bytes());
                self.push_value(at);
                separator = " AND ";
            }
        }
    }

    fn push_value(&mut self, column: usize) {
        let out = &mut self.sql;
        let Value { form, bytes } = self.rows.value(self.next_row, column);
        match form {
            Form::Null => out.extend_from_slice(b"NULL"),
            // The parser refuses a whole statement for a number beyond the range of a double.
            Form::Number if bytes.len() <= 65 && !bytes.iter().any(u8::is_ascii_alphabetic) => {
                out.extend_from_slice(bytes);
            }
            Form::Number | Form::Text => quote_text(bytes, out),
            Form::Bytes => {
                out.extend_from_slice(b"X'");
                Form::hex(bytes, out);
                out.push(b'\'');
            }
        }
    }
}

/// Appends a string constant for a session in UTF-8 with backslash escapes.
pub(super) fn quote_text(mut text: &[u8], out: &mut Vec<u8>) {
    out.push(b'\'');
    while let Some(at) = text
        .iter()
        .position(|byte| matches!(byte, b'\\' | b'\'' | 0))
    {
        out.extend_from_slice(&text[..at]);
        out.extend_from_slice(&[b'\\', if text[at] == 0 { b'0' } else { text[at] }]);
        text = &text[at + 1..];
    }
    out.extend_from_slice(text);
    out.push(b'\'');
}

fn on_duplicate_key(rows: &Statement<'_>, names: &[String]) -> String {
    let key = &names[..rows.key_len];
    let mut updates = Vec::new();
    if rows.table.unique_indexes.len() > 1 {
        // MySQL would update any row that collides in any unique index. An overflow makes that an
        // error, because no function raises one.
        let same: Vec<String> = key
            .iter()
            .map(|name| format!("{name} <=> VALUES({name})"))
            .collect();
        let first = &key[0];
        updates.push(format!(
            "{first} = IF({OVERFLOW} + (NOT ({})), {first}, NULL)",
            same.join(" AND ")
        ));
    }
    // The key is written too: in the table's collation, the old one may differ in case.
    updates.extend(names.iter().map(|name| format!("{name} = VALUES({name})")));
    format!(" ON DUPLICATE KEY UPDATE {}", updates.join(", "))
}
