//! Reads the binlog as a replica does, and feeds its events to [`Transactions`].

use super::charset::{Charsets, utf8};
use super::client::Client;
use super::events::{self, Entry, Query};
use super::position::{Place, Position, lost_changes};
use super::reader::Malformed;
use super::selection::Selection;
use super::statement::{Statement, classify};
use super::transactions::Transactions;
use crate::connection::{Server, error_code};
use futures::{FutureExt, StreamExt};
use millstream_connect::OperatorError;
use millstream_connector_database::source::Context;
use millstream_runtime::Clock;
use millstream_types::ErrorKind;
use mysql_async::binlog::events::Event;
use mysql_async::{BinlogStream, BinlogStreamRequest, DriverError, Error};
use std::sync::Arc;
use std::time::Duration;

/// Heartbeats tell the end of an idle binlog, which the marker of a chunk can depend on.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
const SILENCE_MAX: Duration = Duration::from_secs(60);
const FIRST_EVENT_OFFSET: u64 = 4;
const CANNOT_READ_BINLOG: u16 = 1236;
const ACTION: &str = "read the binlog";

pub(super) struct Binlog {
    pub transactions: Transactions,
    pub charsets: Charsets,
    stream: BinlogStream,
    server: Server,
    clock: Arc<dyn Clock>,
    connector: String,
    /// Time that was spent waiting since the last event.
    silence: Duration,
    has_format: bool,
}

impl Binlog {
    /// Starts to read at `position`, and waits until the server has accepted it.
    pub async fn open(
        context: &Context,
        client: &mut Client,
        position: Position,
    ) -> Result<Self, OperatorError> {
        let case = client
            .row("read settings", "SELECT @@lower_case_table_names")
            .await?;
        let selection = Selection::new(context.scope.clone(), case.number(0) != 0);
        let mut binlog = Self {
            stream: request(context, &client.server, &position).await?,
            transactions: Transactions::new(selection, position),
            charsets: Charsets::default(),
            server: client.server.clone(),
            clock: context.runtime.clock.clone(),
            connector: context.connector.clone(),
            silence: Duration::ZERO,
            has_format: false,
        };
        while !binlog.has_format {
            binlog.advance(SILENCE_MAX, client).await?;
        }
        Ok(binlog)
    }

    /// Applies the next event. Returns false if none arrives within `wait`.
    pub async fn advance(
        &mut self,
        wait: Duration,
        client: &mut Client,
    ) -> Result<bool, OperatorError> {
        let Some(event) = self.receive(wait).await? else {
            return Ok(false);
        };
        let header = event.header();
        let entry = Entry::parse(&event, self.server.packet_bytes_max())
            .map_err(|it| self.undecodable(&event, it))?;
        let transactions = &mut self.transactions;
        if self.has_format && !matches!(entry, Entry::Rotate { .. } | Entry::Format) {
            transactions.cursor.advance(header.log_pos());
            events::verify(&event).map_err(|it| self.undecodable(&event, it))?;
        }
        let transactions = &mut self.transactions;
        let Position { place, gtids, .. } = &transactions.position;
        // A request cannot name an offset above 4 GiB, so such a file is read from its start.
        let is_repeated = gtids.is_none()
            && place.offset > u32::MAX.into()
            && place.has_reached(&transactions.cursor);
        let result = match entry {
            Entry::Rotate { mut file, offset } => {
                // MariaDB adds a checksum to the first event, before the driver expects one.
                if !self.has_format && gtids.is_none() {
                    file.clone_from(&place.file);
                }
                transactions.cursor = Place { file, offset };
                Ok(())
            }
            Entry::Format => return self.enter_file(header.timestamp()).map(|()| true),
            _ if is_repeated => Ok(()),
            Entry::Query(query) => return self.query(&query, client).await.map(|()| true),
            Entry::Begin(begin) => transactions.begin(begin),
            Entry::TableMap => transactions.table_map(event.data()),
            Entry::Rows(format) => transactions.rows(event, format),
            Entry::Incident => Err(Malformed(
                "the server reports that it failed to log changes",
            )),
            Entry::Commit | Entry::XaPrepare { is_commit: true } => {
                transactions.commit();
                Ok(())
            }
            Entry::XaPrepare { is_commit: false } => {
                transactions.prepare();
                Ok(())
            }
            Entry::Heartbeat => {
                transactions.heartbeat();
                Ok(())
            }
            Entry::Other => Ok(()),
        };
        result.map_err(|reason| self.unreadable(header.event_type_raw(), reason))?;
        Ok(true)
    }

    /// Creates the error for changes that cannot be read.
    pub fn lost(&self, reason: &str) -> OperatorError {
        lost_changes(reason, &self.connector)
    }

    /// Creates the error for a part of the binlog that cannot be decoded.
    pub fn failure(&self, what: &str, reason: Malformed) -> OperatorError {
        if reason == events::TOO_LONG {
            let message = format!("{what}: {}", self.server.long_packet());
            return OperatorError::new(ErrorKind::Invalid, message);
        }
        self.lost(&format!("{what}: {reason}"))
    }

    async fn receive(&mut self, wait: Duration) -> Result<Option<Event>, OperatorError> {
        let mut received = self.stream.next().now_or_never();
        if received.is_none() && !wait.is_zero() {
            received = tokio::select! {
                received = self.stream.next() => Some(received),
                () = self.clock.sleep(wait) => None,
            };
        }
        let Some(received) = received else {
            self.silence += wait;
            if self.silence < SILENCE_MAX {
                return Ok(None);
            }
            let message = format!("no heartbeat within {} s", SILENCE_MAX.as_secs());
            let error = std::io::Error::new(std::io::ErrorKind::TimedOut, message);
            return Err(self.server.error(ACTION, &error.into()));
        };
        self.silence = Duration::ZERO;
        match received.unwrap_or(Err(Error::Driver(DriverError::ConnectionClosed))) {
            Ok(event) => Ok(Some(event)),
            Err(error) if error_code(&error) == Some(CANNOT_READ_BINLOG) => {
                Err(self.lost(&self.server.error(ACTION, &error).message))
            }
            Err(error) => Err(self.server.error(ACTION, &error)),
        }
    }

    fn enter_file(&mut self, created: u32) -> Result<(), OperatorError> {
        self.has_format = true;
        if self.transactions.enter_file(created) {
            return Ok(());
        }
        Err(self.lost(&format!(
            "binlog file {} is not the one that was read before: the binlog was reset, or this is \
             another server",
            self.transactions.cursor.file
        )))
    }

    async fn query(&mut self, query: &Query<'_>, client: &mut Client) -> Result<(), OperatorError> {
        let charset = match query.collation.filter(|_| !query.text.is_ascii()) {
            Some(collation) => self.charsets.get(collation, client).await?,
            None => None,
        };
        let text = charset.map_or_else(|| utf8(&query.text), |it| it.decode(&query.text));
        let statement = match &*text {
            "BEGIN" => Statement::Begin,
            text => classify(text, &query.database, query.has_backslash_escapes),
        };
        self.transactions
            .statement(statement, query.thread)
            .map_err(|table| {
                self.lost(&format!(
                "the binlog has a statement instead of the changed rows of table {}, at {}; use \
                 binlog_format=ROW in all sessions",
                self.transactions.selection.tables[table], self.transactions.cursor
            ))
            })
    }

    fn undecodable(&self, event: &Event, reason: Malformed) -> OperatorError {
        self.unreadable(event.header().event_type_raw(), reason)
    }

    fn unreadable(&self, event_type: u8, reason: Malformed) -> OperatorError {
        let cursor = &self.transactions.cursor;
        let what = format!("cannot use the binlog event of type {event_type} near {cursor}");
        self.failure(&what, reason)
    }
}

async fn request(
    context: &Context,
    server: &Server,
    position: &Position,
) -> Result<BinlogStream, OperatorError> {
    let mut client = Client::connect(server).await?;
    if client.identity().await? != position.server {
        let message = format!(
            "two connections to {} reached different servers; `url` must lead to one",
            server.address()
        );
        return Err(OperatorError::new(ErrorKind::Unavailable, message));
    }
    // With capability 4, MariaDB sends its own events instead of replacements.
    let period = HEARTBEAT_INTERVAL.as_nanos();
    let options = format!(
        "SET @master_heartbeat_period = {period}, @source_heartbeat_period = {period}, \
         @mariadb_slave_capability = 4"
    );
    client.rows(ACTION, &options).await?;
    // The server ends an earlier session with the same id, so each session takes a random one.
    let request = BinlogStreamRequest::new(context.runtime.random.next_u64() as u32 | 1 << 30);
    let Place { file, offset } = &position.place;
    let request = match &position.gtids {
        Some(read) => {
            let sids = read
                .sids()
                .map_err(|error| server.error(ACTION, &error.into()))?;
            request.with_gtid().with_gtid_set(sids)
        }
        None => request
            .with_filename(file.as_bytes())
            .with_pos(u32::try_from(*offset).map_or(FIRST_EVENT_OFFSET, u64::from)),
    };
    let stream = client.conn.get_binlog_stream(request);
    server.within(SILENCE_MAX, ACTION, stream).await
}
