//! Reads the next rows of a table in key order. The query uses the binary protocol, because the
//! text of a `FLOAT` has too few digits.

use super::catalog::Described;
use super::cells::{Cells, ZeroDates};
use super::charset::utf8;
use super::client::{Client, literal, qualified};
use super::shape::Shape;
use super::temporal::{Date, DateTime, Time};
use crate::connection::{Server, quote};
use async_trait::async_trait;
use millstream_connect::OperatorError;
use millstream_connector_database::source::{self, Chunk, ChunkRequest, Cursor, Row, RowLimit};
use mysql_async::prelude::{Query, Queryable, WithParams};
use mysql_async::{BinaryProtocol, Conn, Error, QueryResult, Value};
use std::net::Ipv6Addr;
use std::sync::Arc;
use tokio::sync::Mutex;

/// The query of a table without a key. It starts as late as possible, because the driver reads all
/// remaining rows of a connection that is dropped.
pub(super) struct Scan {
    server: Server,
    /// The connection with its transaction, until the query starts.
    conn: Option<Conn>,
    result: Option<QueryResult<'static, 'static, BinaryProtocol>>,
    described: Described,
    select: SelectList,
    zero_dates: Arc<Mutex<ZeroDates>>,
}

/// The columns of a table, and then the sizes of those that can be large. The server sends NULL for
/// the large values of a row above the limit, because the driver holds each row whole.
struct SelectList {
    expressions: Vec<String>,
    /// Indexes of the columns that can be large.
    large: Vec<usize>,
    limit: RowLimit,
}

impl SelectList {
    fn new(described: &Described, limit: RowLimit) -> Self {
        let table = &described.table;
        let mut expressions = Vec::from_iter(table.columns.iter().map(|it| quote(&it.name)));
        let size = |at: usize| {
            let native = &table.columns[at].native;
            let is_long = native.starts_with("medium") || native.starts_with("long");
            let factor = match (described.shapes[at], is_long) {
                (Shape::Text, true) | (Shape::Json, _) => 1,
                (Shape::Binary, true) | (Shape::Geometry, _) => 2,
                _ => return None,
            };
            Some((
                at,
                format!("{factor} * IFNULL(LENGTH({}), 0)", expressions[at]),
            ))
        };
        let values = (0..table.columns.len()).filter(|at| !table.key.contains(at));
        let (large, sizes): (Vec<usize>, Vec<String>) = values.filter_map(size).unzip();
        let total = sizes.join(" + ");
        for (at, size) in large.iter().zip(sizes) {
            let exceeds = format!(
                "{size} > {} AND {total} > {}",
                RowLimit::SMALL_VALUE_BYTES,
                limit.0
            );
            expressions[*at] = format!("IF({exceeds}, NULL, {})", expressions[*at]);
            expressions.push(size);
        }
        Self {
            expressions,
            large,
            limit,
        }
    }
}

impl Scan {
    /// Takes over a connection inside its transaction, and locks the table against DDL.
    pub async fn open(
        mut client: Client,
        described: Described,
        zero_dates: Arc<Mutex<ZeroDates>>,
        limit: RowLimit,
    ) -> Result<Chunk, Error> {
        let lock = format!("SELECT 1 FROM {} LIMIT 0", qualified(&described.table.name));
        client.try_rows(&lock).await?;
        let mut scan = Self {
            server: client.server,
            conn: Some(client.conn),
            result: None,
            select: SelectList::new(&described, limit),
            described,
            zero_dates,
        };
        if !scan.described.has_snapshots {
            scan.start().await?;
        }
        Ok(Chunk {
            cursor: Some(Box::new(scan)),
            ..Chunk::default()
        })
    }

    async fn start(&mut self) -> Result<(), Error> {
        if let Some(conn) = self.conn.take() {
            let table = &self.described.table;
            let columns = self.select.expressions.join(", ");
            // Without an index, the rows come in the order of their inserts.
            let sql = format!(
                "SELECT {columns} FROM {} USE INDEX ()",
                qualified(&table.name)
            );
            self.result = Some(sql.with(()).run(conn).await?);
        }
        Ok(())
    }

    async fn next_values(&mut self) -> Result<Option<mysql_async::Row>, Error> {
        self.start().await?;
        match &mut self.result {
            Some(result) => result.next().await,
            None => Ok(None),
        }
    }
}

#[async_trait]
impl Cursor for Scan {
    async fn next(&mut self) -> Result<Option<Row>, OperatorError> {
        let values = self.next_values().await.map_err(|error| {
            let action = format!("read table {}", self.described.table.name);
            self.server.error(&action, &error)
        })?;
        let mut zero_dates = self.zero_dates.lock().await;
        Ok(values.map(|values| {
            convert(
                &values.unwrap(),
                &self.described,
                &self.select,
                &mut zero_dates,
            )
        }))
    }
}

pub(super) async fn read(
    conn: &mut Conn,
    (described, limit): (&Described, RowLimit),
    request: ChunkRequest<'_>,
    zero_dates: &mut ZeroDates,
) -> Result<Chunk, Error> {
    let select = SelectList::new(described, limit);
    let statement = conn.prep(query(described, &select, request)).await?;
    let mut result = conn.exec_iter(&statement, ()).await?;
    let mut chunk = Chunk::default();
    let mut bytes = 0;
    while let Some(values) = result.next().await? {
        let values = values.unwrap();
        let (columns, key) = values.split_at(select.expressions.len().min(values.len()));
        let row = convert(columns, described, &select, zero_dates);
        bytes += row.bytes();
        chunk.rows.push(row);
        if bytes >= request.bytes_max || chunk.rows.len() >= request.rows_max {
            let parts = described.table.key.iter().zip(key);
            let literals = parts.map(|(column, value)| key_literal(described, *column, value));
            chunk.last_key = Some(literals.collect());
            break;
        }
    }
    result.drop_result().await?;
    conn.close(statement).await?;
    Ok(chunk)
}

/// Selects the columns, and then the key in a form that compares as the index is ordered.
fn query(described: &Described, select: &SelectList, request: ChunkRequest<'_>) -> String {
    let table = &described.table;
    let key: Vec<String> = table.key_columns().map(|it| quote(&it.name)).collect();
    let ordered =
        table
            .key
            .iter()
            .zip(&key)
            .map(|(column, name)| match described.shapes[*column] {
                Shape::Enum | Shape::Set | Shape::Bit { .. } => format!("CAST({name} AS UNSIGNED)"),
                Shape::Text => format!("CAST({name} AS BINARY)"),
                _ => name.clone(),
            });
    let columns = Vec::from_iter(select.expressions.iter().cloned().chain(ordered));
    let after = request.after.and_then(serde_json::Value::as_array);
    let after = after
        .into_iter()
        .flatten()
        .filter_map(serde_json::Value::as_str);
    // The servers use no range of the index for a comparison of tuples.
    let parts: Vec<(&String, &str)> = key.iter().zip(after).collect();
    let condition = parts
        .iter()
        .rfold("FALSE".to_owned(), |rest, (name, value)| {
            format!("({name} > {value} OR {name} = {value} AND {rest})")
        });
    format!(
        "SELECT {} FROM {} FORCE INDEX (PRIMARY) WHERE {} ORDER BY {} LIMIT {}",
        columns.join(", "),
        qualified(&table.name),
        if parts.is_empty() { "TRUE" } else { &condition },
        key.join(", "),
        request.rows_max
    )
}

fn key_literal(described: &Described, column: usize, value: &Value) -> String {
    match (value, described.shapes[column]) {
        (Value::Float(number), _) => format!("{:e}", f64::from(*number)),
        (Value::Double(number), _) => format!("{number:e}"),
        (Value::Bytes(digits), Shape::Decimal { .. }) => utf8(digits).into_owned(),
        (Value::Bytes(text), Shape::Uuid | Shape::Inet4 | Shape::Inet6) => literal(&utf8(text)),
        (Value::Bytes(bytes), Shape::Text) => {
            format!("_{} X'{}'", described.charsets[column], hex::encode(bytes))
        }
        (Value::Bytes(bytes), _) => format!("X'{}'", hex::encode(bytes)),
        (Value::Date(..), _) => format!("'{}'", temporal(value)),
        (Value::Time(..), _) => format!("'{}'", temporal(value).time),
        (Value::NULL | Value::Int(_) | Value::UInt(_), _) => value.as_sql(false),
    }
}

fn convert(
    values: &[Value],
    described: &Described,
    select: &SelectList,
    zero_dates: &mut ZeroDates,
) -> Row {
    let mut cells = Cells {
        row: Row::with_capacity(values.len(), 24 * values.len()),
        table: &described.table,
        limit: select.limit,
        zero_dates: Some(zero_dates),
    };
    for (value, shape) in values.iter().zip(described.shapes.iter().copied()) {
        match (value, shape) {
            (Value::NULL, _) => cells.row.push_null(),
            (Value::Int(number), _) => cells.signed(*number),
            (Value::UInt(number), _) => cells.unsigned(*number, shape),
            (Value::Float(number), _) => cells.float(number),
            (Value::Double(number), _) => cells.float(number),
            (Value::Date(..), _) => cells.date(temporal(value), shape),
            (Value::Time(..), _) => cells.time(temporal(value).time),
            (Value::Bytes(bytes), Shape::Bit { .. }) => {
                let number = bytes
                    .iter()
                    .fold(0, |sum, byte| sum << 8 | u64::from(*byte));
                cells.unsigned(number, shape);
            }
            (Value::Bytes(digits), Shape::Decimal { .. }) => {
                cells.row.push(without_zero_fill(digits))
            }
            (Value::Bytes(bytes), Shape::Binary | Shape::Geometry | Shape::Point) => {
                cells.row.push_binary(bytes);
            }
            // MariaDB shortens addresses in its own way.
            (Value::Bytes(text), Shape::Inet6) => match utf8(text).parse::<Ipv6Addr>() {
                Ok(address) => cells.row.push_display(address),
                Err(_) => cells.row.push(text),
            },
            (Value::Bytes(text), _) => cells.row.push(utf8(text).as_bytes()),
        }
    }
    let sizes = values.iter().skip(described.shapes.len());
    for (at, size) in select.large.iter().zip(sizes) {
        // A size without a known form must not turn the value into a null.
        let bytes = mysql_async::from_value_opt(size.clone()).unwrap_or(usize::MAX);
        if values[*at] == Value::NULL && bytes > 0 {
            cells
                .row
                .set(*at, source::Value::TooLarge(bytes, select.limit));
        }
    }
    cells.row
}

fn temporal(value: &Value) -> DateTime {
    match *value {
        Value::Date(year, month, day, hours, minutes, seconds, micros) => DateTime {
            date: Date { year, month, day },
            time: Time::new(hours.into(), minutes.into(), seconds.into(), micros.into()),
        },
        Value::Time(is_negative, days, hours, minutes, seconds, micros) => {
            let hours = 24 * i64::from(days) + i64::from(hours);
            let mut time = Time::new(hours, minutes.into(), seconds.into(), micros.into());
            time.micros *= if is_negative { -1 } else { 1 };
            let date = Date::default();
            DateTime { date, time }
        }
        _ => DateTime::default(),
    }
}

fn without_zero_fill(mut digits: &[u8]) -> &[u8] {
    while let [b'0', b'0'..=b'9', ..] = digits {
        digits = &digits[1..];
    }
    digits
}
