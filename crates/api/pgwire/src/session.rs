//! State of one connection after its login, and the simple query protocol.

mod asyncpg;
mod control;
mod cursor;
mod declared;
mod extended;
mod registry;
mod statement;
mod transaction;
mod transfer;

use self::cursor::Cursor;
use self::declared::{Declared, Fetch};
use self::extended::{Portal, Prepared};
use self::registry::Registry;
use self::statement::Statement;
use self::transfer::Upload;
use crate::catalog::PostgresFrontend;
use crate::error::{Error, code};
use crate::message::{self, Formats, Message, Target};
use crate::search_path::SearchPath;
use crate::settings::{SavedSettings, Settings};
use crate::values::Column;
use crate::wire::Writer;
use bytes::BytesMut;
use millstream_sql::{Command, Outcome, Parameter, Request, split_statements};
use millstream_statements::{Connection, Savepoint, Transaction};
use pgwire::messages::extendedquery::PortalSuspended;
use pgwire::messages::response::{
    CommandComplete, EmptyQueryResponse, ReadyForQuery, TransactionStatus,
};
use pgwire::messages::startup::ParameterStatus;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

const PREPARED_MAX: usize = 2_000;
const PORTALS_MAX: usize = 32;

pub(crate) struct Session<'a> {
    writer: &'a mut Writer,
    connection: Arc<Connection>,
    settings: Settings,
    /// Values of the settings as the client knows them.
    reported: HashMap<&'static str, String>,
    /// `Idle` also during the implicit transaction of a simple query, or of the messages before a
    /// `Sync`.
    transaction: TransactionStatus,
    changes: Transaction,
    /// Names, positions and settings, oldest first.
    savepoints: Vec<(String, Savepoint, SavedSettings)>,
    /// Set if the message after the current one is known to be `Sync`.
    pub(crate) is_sync_next: bool,
    /// Set from an error in the extended protocol to the next `Sync`.
    is_skipping: bool,
    prepared: Registry<Arc<Prepared>>,
    portals: Registry<Portal>,
    cursors: Registry<Declared>,
    upload: Option<Upload>,
    /// Remaining statements of the current simple query, which `COPY FROM` interrupts.
    script: Option<std::vec::IntoIter<String>>,
}

/// Result of a statement that has started.
enum Response {
    Empty,
    Rows(Box<Cursor>),
    Fetch(Fetch),
    /// `COPY FROM` waits for data.
    Upload,
    /// Command tag.
    Done(String),
}

impl<'a> Session<'a> {
    pub(crate) async fn start(
        writer: &'a mut Writer,
        connection: Arc<Connection>,
        settings: Settings,
    ) -> Result<Self, Error> {
        let mut session = Self {
            writer,
            connection,
            settings,
            reported: HashMap::new(),
            transaction: TransactionStatus::Idle,
            changes: Transaction::default(),
            savepoints: Vec::new(),
            is_sync_next: false,
            is_skipping: false,
            upload: None,
            script: None,
            cursors: Registry::new(
                "cursor",
                PORTALS_MAX,
                [code::UNKNOWN_PORTAL, code::DUPLICATE_PORTAL],
            ),
            prepared: Registry::new(
                "prepared statement",
                PREPARED_MAX,
                [code::UNKNOWN_STATEMENT, code::DUPLICATE_STATEMENT],
            ),
            portals: Registry::new(
                "portal",
                PORTALS_MAX,
                [code::UNKNOWN_PORTAL, code::DUPLICATE_PORTAL],
            ),
        };
        session.ready().await?;
        Ok(session)
    }

    pub(crate) fn statement_timeout(&self) -> Option<Duration> {
        self.settings.statement_timeout()
    }

    /// Handles one message. Dropping the future cancels its statement. [`Self::finish_message`]
    /// must follow in either case.
    pub(crate) async fn handle(
        &mut self,
        tag: u8,
        body: Result<BytesMut, Error>,
    ) -> Result<(), Error> {
        if self.is_skipping || (tag == message::COPY_DATA && self.upload.is_none()) {
            return Ok(());
        }
        let message = message::decode(tag, body?)?;
        if let Some(upload) = self.upload.take() {
            return self.receive(upload, message).await;
        }
        match message {
            Message::Query(query) => self.query(&query.query).await,
            Message::Parse(parse) => {
                let name = parse.name.unwrap_or_default();
                self.parse(name, &parse.query, &parse.type_oids).await
            }
            Message::Bind(bind) => self.bind(bind),
            Message::Describe(describe) => {
                let target = Target::new(describe.target_type, describe.name)?;
                self.describe(target).await
            }
            Message::Execute(execute) => {
                // Zero stands for all rows.
                let rows_max = execute.max_rows.try_into().unwrap_or(0);
                self.execute(execute.name.unwrap_or_default(), rows_max)
                    .await
            }
            Message::Close(close) => self.close(&Target::new(close.target_type, close.name)?),
            Message::Flush(_) => self.writer.flush().await,
            Message::Sync(_) => self.commit_implicit().await,
            // Only the messages of COPY remain. A client goes on sending them after a failure.
            _ => Ok(()),
        }
    }

    /// Sends the error of a message, and `ReadyForQuery` where the protocol requires it.
    pub(crate) async fn finish_message(
        &mut self,
        tag: u8,
        handled: Result<(), Error>,
    ) -> Result<(), Error> {
        let is_simple = tag == message::QUERY || self.script.is_some();
        match self.with_commit_outcome(handled) {
            Ok(()) => {}
            Err(error) if error.is_fatal => return Err(error),
            Err(error) => {
                self.is_skipping |= !is_simple;
                self.upload = None;
                self.portals.clear();
                if self.transaction != TransactionStatus::Idle {
                    self.transaction = TransactionStatus::Error;
                }
                self.writer.error(&error)?;
                self.writer.flush().await?;
            }
        }
        if self.upload.is_some() {
            return self.writer.flush().await;
        }
        self.script = None;
        if tag == message::SYNC || (is_simple && !self.is_skipping) {
            self.is_skipping = false;
            return self.ready().await;
        }
        self.writer.flush_if_full().await
    }

    async fn ready(&mut self) -> Result<(), Error> {
        for warning in self.connection.take_warnings() {
            self.writer.warn(&warning)?;
        }
        if self.transaction == TransactionStatus::Idle {
            self.end_transaction();
        }
        for (name, value) in self.settings.reported() {
            if self.reported.get(name).is_none_or(|known| known != value) {
                self.reported.insert(name, value.to_owned());
                self.writer
                    .send(&ParameterStatus::new(name.to_owned(), value.to_owned()))?;
            }
        }
        self.writer.send(&ReadyForQuery::new(self.transaction))?;
        self.writer.flush().await
    }

    async fn query(&mut self, text: &str) -> Result<(), Error> {
        let statements = split_statements(text)?;
        if statements.is_empty() {
            return self.writer.send(&EmptyQueryResponse::new());
        }
        self.script = Some(statements.into_iter());
        self.continue_query().await
    }

    async fn continue_query(&mut self) -> Result<(), Error> {
        while self.upload.is_none()
            && let Some(sql) = self.script.as_mut().and_then(Iterator::next)
        {
            let mut response = self.run(&Statement::parse(sql)?, Vec::new()).await?;
            if let Some(columns) = self.columns(&response)? {
                self.writer
                    .send(&cursor::description(&columns, &Formats::default())?)?;
            }
            self.respond(&mut response, &Formats::default(), 0).await?;
            self.writer.flush_if_full().await?;
        }
        if self.upload.is_none() {
            self.commit_implicit().await?;
        }
        Ok(())
    }

    async fn run(
        &mut self,
        statement: &Statement,
        parameters: Vec<Parameter>,
    ) -> Result<Response, Error> {
        if self.transaction == TransactionStatus::Error && !statement.ends_failed_transaction() {
            return Err(Error::new(
                code::FAILED_TRANSACTION,
                "a statement since BEGIN has failed; send ROLLBACK to go on",
            ));
        }
        let sql = match statement {
            Statement::Empty => return Ok(Response::Empty),
            Statement::Control(control) => {
                return self
                    .control(control)
                    .await
                    .map(|tag| Response::Done(tag.to_owned()));
            }
            Statement::Show(name) => return Ok(Response::Rows(Box::new(self.show(name)?))),
            Statement::SetConfig(arguments) => {
                let cursor = self.set_config(arguments, &parameters)?;
                return Ok(Response::Rows(Box::new(cursor)));
            }
            Statement::Change(_)
            | Statement::Returning(..)
            | Statement::Copy(crate::copy::Transfer::TableIn(_), _)
                if self.settings.is_read_only() || self.settings.as_of()?.is_some() =>
            {
                let message = if self.settings.is_read_only() {
                    "the transaction is read-only; run this statement after BEGIN READ WRITE"
                } else {
                    millstream_statements::WRITE_IN_THE_PAST
                };
                return Err(Error::new(code::READ_ONLY_TRANSACTION, message));
            }
            Statement::Copy(transfer, options) => return self.copy(transfer, options).await,
            Statement::Declare(declare) => return self.declare(declare, parameters).await,
            Statement::Fetch(fetch) => return Ok(Response::Fetch(fetch.clone())),
            Statement::Query(sql) | Statement::Change(sql) | Statement::Returning(sql, _) => sql,
        };
        let mut response = self.submit(sql, parameters).await?;
        if let (Statement::Returning(_, rows), Response::Rows(cursor)) = (statement, &mut response)
        {
            cursor.write_tag = Some(rows.write.tag());
        }
        Ok(response)
    }

    /// Starts the query of another statement.
    async fn open(&mut self, query: &str, parameters: Vec<Parameter>) -> Result<Cursor, Error> {
        if Command::parse(query)? != Command::Query {
            return Err(Error::new(
                code::NOT_SUPPORTED,
                "the query of COPY or DECLARE can't have INTO; leave it out",
            ));
        }
        match self.submit(query, parameters).await? {
            Response::Rows(cursor) => Ok(*cursor),
            _ => Err(Error::new(code::INTERNAL, "a query has no result")),
        }
    }

    fn columns(&mut self, response: &Response) -> Result<Option<Vec<Column>>, Error> {
        Ok(match response {
            Response::Rows(cursor) => Some(cursor.columns.clone()),
            Response::Fetch(fetch) if !fetch.is_move => {
                Some(self.cursors.get(&fetch.name)?.cursor.columns.clone())
            }
            _ => None,
        })
    }

    async fn submit(&mut self, sql: &str, parameters: Vec<Parameter>) -> Result<Response, Error> {
        let (request, frontend) = self.request(sql, parameters).await?;
        let outcome = self.execute_request(request).await;
        for warning in self.connection.take_warnings() {
            self.writer.warn(&warning)?;
        }
        match outcome? {
            Outcome::Rows(rows) => Ok(Response::Rows(Box::new(Cursor::new(
                frontend.columns(&rows.schema),
                rows,
                self.settings.time_zone(),
            )))),
            Outcome::Done {
                tag,
                left_out,
                warning,
                ..
            } => {
                if let Some(warning) = warning {
                    self.writer.warn(&warning)?;
                }
                cursor::warn_left_out(&left_out, self.writer)?;
                Ok(Response::Done(tag))
            }
        }
    }

    async fn request(
        &mut self,
        sql: &str,
        parameters: Vec<Parameter>,
    ) -> Result<(Request, Arc<PostgresFrontend>), Error> {
        let sql = self.qualify(sql).await?;
        let frontend = Arc::new(PostgresFrontend::new(self.settings.clone()));
        let request = Request {
            sql,
            time_zone: self.settings.time_zone().map(str::to_owned),
            as_of: self.settings.as_of()?,
            parameters,
            pending: self.changes.pending_tables(),
            frontend: Some(frontend.clone()),
            ..Request::default()
        };
        Ok((request, frontend))
    }

    /// Applies the search path to a statement.
    async fn qualify(&mut self, sql: &str) -> Result<String, Error> {
        let settings = &mut self.settings;
        let connection = self.connection.as_ref();
        // A table that another node has just created must hide those of later schemas.
        if settings.searches_user_schema() || settings.schemas().len() > 1 {
            connection.catch_up().await;
        }
        settings.has_user_schema =
            settings.searches_user_schema() && connection.has_schema(&settings.user);
        let schemas = settings.schemas();
        SearchPath {
            schemas,
            connection,
            pending: self.changes.pending_tables(),
        }
        .qualify(sql)
    }

    async fn respond(
        &mut self,
        response: &mut Response,
        formats: &Formats,
        rows_max: u64,
    ) -> Result<(), Error> {
        let rows_max = if rows_max == 0 { u64::MAX } else { rows_max };
        match response {
            Response::Empty => self.writer.send(&EmptyQueryResponse::new()),
            Response::Rows(cursor) => match cursor.send(self.writer, formats, rows_max).await? {
                sent if sent == rows_max => self.writer.send(&PortalSuspended::new()),
                sent => match cursor.write_tag {
                    Some(tag) => self.complete(format!("{tag} {sent}")).await,
                    None => self
                        .writer
                        .send(&CommandComplete::new(format!("SELECT {sent}"))),
                },
            },
            Response::Fetch(fetch) => self.fetch(fetch, formats, rows_max).await,
            Response::Upload => Ok(()),
            Response::Done(tag) => self.complete(tag.clone()).await,
        }
    }
}
