//! A connection that sends simple queries in PostgreSQL's protocol, and formats their rows as the
//! lines of a file. `tokio-postgres` cannot do this: it returns either the server's text of the values
//! or the types of the columns, and a file checks both.

use crate::column::Column;
use bytes::BytesMut;
use fallible_iterator::FallibleIterator;
use postgres_protocol::message::backend::{DataRowBody, ErrorResponseBody, Message};
use postgres_protocol::message::frontend;
use sqllogictest::{DB, DBOutput};
use std::fmt;
use std::io::{self, Read, Write};

pub trait Socket: Read + Write + Send {}

impl<T: Read + Write + Send> Socket for T {}

pub struct Connection {
    socket: Box<dyn Socket>,
    received: BytesMut,
    /// Number of runs of each `SELECT`. The last answer counts.
    pub runs: usize,
}

/// An error response of the server.
#[derive(Debug, Default)]
pub struct SqlError {
    sqlstate: String,
    /// The message, the detail and the hint, in one line.
    text: String,
}

impl Connection {
    /// Logs in to a server that asks for no password.
    pub fn open(socket: impl Socket + 'static, database: &str) -> Self {
        let mut connection = Self {
            socket: Box::new(socket),
            received: BytesMut::new(),
            runs: 1,
        };
        let mut request = BytesMut::new();
        let parameters = [("user", "postgres"), ("database", database)];
        frontend::startup_message(parameters, &mut request).unwrap();
        connection.exchange(&request).unwrap().unwrap();
        connection
    }

    /// Sends a request, and returns the outcome of its last statement.
    fn exchange(&mut self, request: &[u8]) -> io::Result<Result<DBOutput<Column>, SqlError>> {
        self.socket.write_all(request)?;
        let mut outcome = Ok(DBOutput::StatementComplete(0));
        let mut columns = None;
        let mut rows = Vec::new();
        loop {
            match self.receive()? {
                Message::RowDescription(body) => {
                    let fields = body.fields();
                    let found = fields.map(|field| Ok(Column::new(field.name(), field.type_oid())));
                    columns = Some(found.collect()?);
                }
                // The whole line is one value, so that the runner sorts and prints it as the file has it.
                Message::DataRow(body) => rows.push(vec![format_row(&body)?]),
                Message::CommandComplete(body) => {
                    let rows = std::mem::take(&mut rows);
                    outcome = Ok(match columns.take() {
                        Some(types) => DBOutput::Rows { types, rows },
                        None => DBOutput::StatementComplete(row_count(body.tag()?)),
                    });
                }
                Message::ErrorResponse(body) => outcome = Err(SqlError::parse(&body)?),
                Message::ReadyForQuery(_) => return Ok(outcome),
                _ => {}
            }
        }
    }

    fn receive(&mut self) -> io::Result<Message> {
        loop {
            if let Some(message) = Message::parse(&mut self.received)? {
                return Ok(message);
            }
            let mut chunk = [0; 4096];
            match self.socket.read(&mut chunk)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => self.received.extend_from_slice(&chunk[..count]),
            }
        }
    }
}

impl DB for Connection {
    type Error = SqlError;
    type ColumnType = Column;

    /// Panics if the connection breaks, so that no case takes a crash for its expected error.
    fn run(&mut self, sql: &str) -> Result<DBOutput<Column>, SqlError> {
        let mut request = BytesMut::new();
        frontend::query(sql, &mut request).unwrap();
        let only_reads = sql.starts_with("SELECT") && !sql.contains(" INTO ") && !sql.contains(';');
        let mut left = if only_reads { self.runs } else { 1 };
        loop {
            let outcome = self.exchange(&request);
            let outcome =
                outcome.unwrap_or_else(|error| panic!("the connection broke ({error}) in: {sql}"));
            left -= 1;
            // An error ends a transaction.
            if left == 0 || outcome.is_err() {
                return outcome;
            }
        }
    }

    fn error_sql_state(error: &SqlError) -> Option<String> {
        Some(error.sqlstate.clone())
    }
}

impl SqlError {
    fn parse(body: &ErrorResponseBody) -> io::Result<Self> {
        let mut error = Self::default();
        let mut fields = body.fields();
        while let Some(field) = fields.next()? {
            let value = String::from_utf8_lossy(field.value_bytes());
            match field.type_() {
                b'C' => error.sqlstate = value.into_owned(),
                b'M' | b'D' | b'H' => error.text += &format!(" {}", value.replace('\n', " ")),
                _ => {}
            }
        }
        Ok(error)
    }
}

impl fmt::Display for SqlError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.sqlstate, self.text)
    }
}

impl std::error::Error for SqlError {}

/// Returns the number at the end of a command tag such as `INSERT 0 2`.
fn row_count(tag: &str) -> u64 {
    let last = tag.rsplit(' ').next().unwrap_or_default();
    last.parse().unwrap_or(0)
}

fn format_row(row: &DataRowBody) -> io::Result<String> {
    let format = |range| format_value(&String::from_utf8_lossy(&row.buffer()[range]));
    let values = row
        .ranges()
        .map(|range| Ok(range.map_or_else(|| "NULL".to_owned(), format)));
    Ok(values.collect::<Vec<_>>()?.join(" | "))
}

/// Quotes a text that a reader would take for NULL or for two values, or whose ends are invisible.
fn format_value(text: &str) -> String {
    let line = text.replace('\n', "\\n");
    if ["", "NULL"].contains(&text) || text.trim() != text || text.contains(" | ") {
        format!("'{line}'")
    } else {
        line
    }
}
