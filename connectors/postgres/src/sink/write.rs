//! Writes rows in bulk. Appends use COPY. Upserts and deletes pass one array for each column, which
//! needs one round trip and no temporary table.

use super::session::PostgresSession;
use crate::connection::quote;
use bytes::{Bytes, BytesMut};
use futures::SinkExt;
use millstream_connect::changes::Form;
use millstream_connector_database::sink::{Column, Operation, Session, Statement, Value};
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, Error};

/// Number of rows from which COPY is worth its two additional round trips.
const COPY_ROWS_MIN: usize = 64;

pub(super) async fn write(client: &Client, statement: &Statement<'_>) -> Result<u64, Error> {
    let table = statement.table.name.quoted::<PostgresSession>();
    let names: Vec<String> = statement
        .columns
        .iter()
        .map(|column| quote(&column.name))
        .collect();
    let list = names.join(", ");
    if statement.operation == Operation::Insert
        && statement.table.is_plain
        && statement.row_count() >= COPY_ROWS_MIN
    {
        let sink = client
            .copy_in(&format!("COPY {table} ({list}) FROM STDIN"))
            .await?;
        let mut sink = std::pin::pin!(sink);
        sink.send(copy_text(statement)).await?;
        return sink.finish().await;
    }
    let casts = statement.columns.iter().zip(1..);
    let casts: Vec<String> = casts
        .map(|(column, at)| format!("unnest(${at})::{}", column.base_type))
        .collect();
    let rows = format!("SELECT {}", casts.join(", "));
    let insert = format!("INSERT INTO {table} ({list}) OVERRIDING SYSTEM VALUE {rows}");
    let sql = match statement.operation {
        Operation::Insert => insert,
        Operation::InsertMissing => {
            let same = statement
                .record_key
                .iter()
                .map(|column| quote(&column.name));
            let same = Vec::from_iter(same.map(|name| format!("old.{name} = new.{name}")));
            format!(
                "INSERT INTO {table} ({list}) OVERRIDING SYSTEM VALUE SELECT * FROM ({rows}) AS new ({list}) \
                 WHERE NOT EXISTS (SELECT FROM {table} AS old WHERE {})",
                same.join(" AND ")
            )
        }
        Operation::Upsert => format!("{insert} {}", on_conflict(statement, &names)),
        Operation::Delete => {
            let nulls = statement.null_columns.iter();
            let mut conditions: Vec<String> = nulls
                .map(|column| format!("{} IS NULL", quote(&column.name)))
                .collect();
            conditions.extend((!names.is_empty()).then(|| format!("({list}) IN ({rows})")));
            if statement.columns.iter().any(|column| column.is_caseless) {
                let exact = |(column, name): (&&Column, &String)| {
                    if column.is_caseless {
                        PostgresSession::exact(column, name)
                    } else {
                        name.clone()
                    }
                };
                let [theirs, ours] = [&names, &casts].map(|expressions| {
                    Vec::from_iter(statement.columns.iter().zip(expressions).map(exact)).join(", ")
                });
                conditions.push(format!("({theirs}) IN (SELECT {ours})"));
            }
            format!("DELETE FROM {table} WHERE {}", conditions.join(" AND "))
        }
    };
    let arrays: Vec<TextArray> = (0..names.len())
        .map(|column| TextArray::of(statement, column))
        .collect();
    let parameters: Vec<(&(dyn ToSql + Sync), Type)> = arrays
        .iter()
        .map(|array| (array as _, Type::TEXT_ARRAY))
        .collect();
    client.execute_typed(&sql, &parameters).await
}

fn on_conflict(statement: &Statement<'_>, names: &[String]) -> String {
    let key = names[..statement.key_len].join(", ");
    // An update of a key blocks the checks of foreign keys, so only one that can differ is written.
    let updates: Vec<String> = (names.iter().enumerate())
        .filter(|(at, _)| *at >= statement.key_len || statement.columns[*at].is_caseless)
        .map(|(_, name)| format!("{name} = EXCLUDED.{name}"))
        .collect();
    if updates.is_empty() {
        return format!("ON CONFLICT ({key}) DO NOTHING");
    }
    format!("ON CONFLICT ({key}) DO UPDATE SET {}", updates.join(", "))
}

/// Returns the rows in the text format of COPY.
fn copy_text(statement: &Statement<'_>) -> Bytes {
    let mut out = Vec::new();
    for row in 0..statement.row_count() {
        for column in 0..statement.columns.len() {
            let Value { form, bytes } = statement.value(row, column);
            match form {
                Form::Null => out.extend_from_slice(b"\\N"),
                Form::Number => out.extend_from_slice(bytes),
                Form::Text => escape(bytes, &mut out),
                Form::Bytes => {
                    out.extend_from_slice(b"\\\\x");
                    Form::hex(bytes, &mut out);
                }
            }
            out.push(b'\t');
        }
        out.pop();
        out.push(b'\n');
    }
    out.into()
}

fn escape(mut text: &[u8], out: &mut Vec<u8>) {
    let is_special = |byte: &u8| matches!(byte, b'\\' | b'\t' | b'\n' | b'\r');
    while let Some(at) = text.iter().position(is_special) {
        out.extend_from_slice(&text[..at]);
        out.extend_from_slice(match text[at] {
            b'\t' => b"\\t",
            b'\n' => b"\\n",
            b'\r' => b"\\r",
            _ => b"\\\\",
        });
        text = &text[at + 1..];
    }
    out.extend_from_slice(text);
}

/// The values of one column as `text[]` in the binary format, which needs no escapes.
#[derive(Debug)]
struct TextArray(Vec<u8>);

impl TextArray {
    fn of(statement: &Statement<'_>, column: usize) -> Self {
        let length = |length: usize| u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
        let rows = statement.row_count();
        // One dimension that may have nulls, the type of the items, their number and first index.
        let header = [
            length(1),
            length(1),
            Type::TEXT.oid().to_be_bytes(),
            length(rows),
            length(1),
        ];
        let mut out = header.concat();
        for row in 0..rows {
            let Value { form, bytes } = statement.value(row, column);
            match form {
                Form::Null => out.extend_from_slice(&(-1_i32).to_be_bytes()),
                Form::Text | Form::Number => {
                    out.extend_from_slice(&length(bytes.len()));
                    out.extend_from_slice(bytes);
                }
                Form::Bytes => {
                    out.extend_from_slice(&length(2 + 2 * bytes.len()));
                    out.extend_from_slice(b"\\x");
                    Form::hex(bytes, &mut out);
                }
            }
        }
        Self(out)
    }
}

impl ToSql for TextArray {
    fn to_sql(
        &self,
        _: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        out.extend_from_slice(&self.0);
        Ok(IsNull::No)
    }

    fn accepts(kind: &Type) -> bool {
        *kind == Type::TEXT_ARRAY
    }

    to_sql_checked!();
}
