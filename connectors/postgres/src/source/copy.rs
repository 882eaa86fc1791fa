//! Reads rows of a table with COPY, whose texts equal those of the log.

use super::catalog::Relation;
use super::sized;
use super::sql::Sql;
use crate::connection::{literal, quote};
use async_trait::async_trait;
use futures::TryStreamExt;
use millstream_connect::OperatorError;
use millstream_connector_database::source::{
    Chunk, ChunkRequest, Column, Cursor, Row, RowLimit, Table, Value,
};
use std::pin::Pin;
use tokio_postgres::{CopyOutStream, SimpleQueryMessage};

/// The running COPY of a table without a key, with its connection.
pub(super) struct Scan {
    pub sql: Sql,
    pub lines: Pin<Box<CopyOutStream>>,
    pub columns: usize,
    pub action: String,
}

#[async_trait]
impl Cursor for Scan {
    async fn next(&mut self) -> Result<Option<Row>, OperatorError> {
        let line = self.lines.try_next().await;
        let line = line.map_err(|error| self.sql.server.error(&self.action, &error))?;
        Ok(line.map(|line| parse(&line, self.columns, row_limit(&self.sql))))
    }
}

/// Starts to read all rows in the order of the table's pages, inside a transaction.
pub(super) async fn scan(
    sql: &Sql,
    relation: &Relation,
) -> Result<Pin<Box<CopyOutStream>>, tokio_postgres::Error> {
    const SETTINGS: &str = "SET LOCAL statement_timeout = 0; \
        SET LOCAL idle_in_transaction_session_timeout = 0; SET LOCAL synchronize_seqscans = off; \
        SET LOCAL max_parallel_workers_per_gather = 0; SET LOCAL enable_indexscan = off";
    sql.connection.batch_execute(SETTINGS).await?;
    let rest = format!(
        "FROM {} WHERE ({}) OFFSET 0",
        relation.source(),
        relation.filter.as_deref().unwrap_or("true"),
    );
    let statement = copy_statement(sql, &relation.table, &rest);
    Ok(Box::pin(sql.connection.copy_out(&statement).await?))
}

/// Reads the next rows in key order.
pub(super) async fn chunk(
    sql: &Sql,
    relation: &Relation,
    request: ChunkRequest<'_>,
) -> Result<Chunk, tokio_postgres::Error> {
    let table = request.table;
    // The alias keeps the key's names apart from those of the query's result.
    let key = table
        .key_columns()
        .map(|it| format!("t.{}", quote(&it.name)));
    let key = Vec::from_iter(key).join(", ");
    let after = request
        .after
        .and_then(serde_json::Value::as_array)
        .map(|after| {
            let texts = after.iter().filter_map(serde_json::Value::as_str);
            format!("({key}) > ({})", literals(texts))
        });
    let rest = format!(
        "FROM {} t WHERE ({}) AND {} ORDER BY {key} LIMIT {}",
        relation.source(),
        relation.filter.as_deref().unwrap_or("true"),
        after.as_deref().unwrap_or("true"),
        request.rows_max
    );
    let statement = copy_statement(sql, table, &rest);
    let (rows, is_cut) = rows(sql, &statement, table.columns.len(), request.bytes_max).await?;
    let has_more = is_cut || rows.len() == request.rows_max;
    let last_key = rows
        .last()
        .filter(|_| has_more)
        .map(|row| key_texts(table, row).into());
    Ok(Chunk {
        rows,
        last_key,
        cursor: None,
    })
}

/// Returns a row of `table` with the present values in place of its unchanged ones, or `None` if its
/// key is gone.
pub(super) async fn completed(
    sql: &Sql,
    relation: &Relation,
    table: &Table,
    row: &Row,
) -> Result<Option<Row>, tokio_postgres::Error> {
    // The table may have been altered since the change.
    let present = |column: &Column| {
        let mut all = relation.table.columns.iter();
        let same =
            all.find(|other| other.id == column.id || column.id == 0 && other.name == column.name);
        same.map_or_else(|| "NULL".to_owned(), |column| quote(&column.name))
    };
    let columns: Vec<usize> = row.unchanged().collect();
    let wanted = columns.iter().map(|at| &table.columns[*at]);
    let wanted = Vec::from_iter(wanted.map(|column| (present(column), Some(&column.kind))));
    let key: Vec<String> = table.key_columns().map(present).collect();
    let rest = format!(
        "FROM {} WHERE ({}) = ({}) LIMIT 1",
        relation.source(),
        key.join(", "),
        literals(key_texts(table, row).iter().map(String::as_str))
    );
    let query = sized::query(&wanted, &rest, row_limit(sql));
    // A simple query takes one round trip, and COPY two.
    for message in sql.connection.simple_query(&query).await? {
        if let SimpleQueryMessage::Row(found) = message {
            let mut completed = row.clone();
            for (at, column) in columns.iter().enumerate() {
                let text = found.try_get(at)?.map(str::as_bytes);
                completed.set(*column, text.map_or(Value::Null, Value::Text));
            }
            let sizes = found.try_get(columns.len())?.unwrap_or_default().as_bytes();
            sized::mark(&mut completed, columns.into_iter(), sizes, row_limit(sql));
            return Ok(Some(completed));
        }
    }
    Ok(None)
}

/// Returns the COPY of all columns of a table, from the rest of their query.
fn copy_statement(sql: &Sql, table: &Table, rest: &str) -> String {
    let columns = table.columns.iter().enumerate().map(|(at, column)| {
        let kind = (!table.key.contains(&at)).then_some(&column.kind);
        (quote(&column.name), kind)
    });
    let query = sized::query(&Vec::from_iter(columns), rest, row_limit(sql));
    format!("COPY ({query}) TO STDOUT")
}

fn row_limit(sql: &Sql) -> RowLimit {
    RowLimit::of(&sql.server.runtime)
}

/// Returns the rows of a COPY up to `bytes_max`, and whether it has more.
async fn rows(
    sql: &Sql,
    statement: &str,
    columns: usize,
    bytes_max: usize,
) -> Result<(Vec<Row>, bool), tokio_postgres::Error> {
    let mut lines = std::pin::pin!(sql.connection.copy_out(statement).await?);
    let mut rows = Vec::new();
    let mut bytes = 0;
    let mut is_cut = false;
    // The server sends each row in a message of its own.
    while let Some(line) = lines.try_next().await? {
        is_cut = bytes >= bytes_max;
        if !is_cut {
            let row = parse(&line, columns, row_limit(sql));
            bytes += row.bytes();
            rows.push(row);
        }
    }
    Ok((rows, is_cut))
}

fn parse(line: &[u8], columns: usize, limit: RowLimit) -> Row {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    let mut row = Row::with_capacity(columns, line.len());
    let mut fields = line.split(|byte| *byte == b'\t');
    for field in fields.by_ref().take(columns) {
        if field == b"\\N" {
            row.push_null();
        } else if field.contains(&b'\\') {
            row.push_with(|out| unescape(field, out));
        } else {
            row.push(field);
        }
    }
    if let Some(sizes) = fields.next().filter(|sizes| *sizes != b"\\N") {
        sized::mark(&mut row, 0..columns, sizes, limit);
    }
    row
}

fn unescape(mut rest: &[u8], out: &mut Vec<u8>) {
    while let Some(at) = rest.iter().position(|byte| *byte == b'\\') {
        out.extend_from_slice(&rest[..at]);
        out.extend(rest.get(at + 1).map(|escaped| match escaped {
            b'b' => 8,
            b't' => b'\t',
            b'n' => b'\n',
            b'v' => 11,
            b'f' => 12,
            b'r' => b'\r',
            other => *other,
        }));
        rest = rest.get(at + 2..).unwrap_or_default();
    }
    out.extend_from_slice(rest);
}

fn key_texts(table: &Table, row: &Row) -> Vec<String> {
    let text = |at: &usize| match row.get(*at) {
        Value::Text(text) => String::from_utf8_lossy(text).into_owned(),
        Value::Null | Value::Unchanged | Value::TooLarge(..) => String::new(),
    };
    table.key.iter().map(text).collect()
}

fn literals<'a>(texts: impl Iterator<Item = &'a str>) -> String {
    Vec::from_iter(texts.map(literal)).join(", ")
}
