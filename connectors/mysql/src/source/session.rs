//! The MySQL side of the shared source: catalog, binlog and chunks.

use super::binlog::Binlog;
use super::catalog::{self, Described};
use super::cells::ZeroDates;
use super::changes::Changes;
use super::client::Client;
use super::layout::Layout;
use super::position::{Place, Position, lost_changes};
use super::reader::Malformed;
use super::table_map::TableMap;
use super::transactions::{Item, MapBytes, Rows};
use super::{cascade, chunk, prerequisites, visibility};
use crate::address::Address;
use crate::connection::error_code;
use async_trait::async_trait;
use millstream_connect::OperatorError;
use millstream_connector_database::source::doubt::{CASCADE, DROPPED_PARTITION};
use millstream_connector_database::source::{
    Change, Chunk, ChunkRequest, Context, Database, Event, Refused, RowLimit, Settings, Status,
    Table, TableName, json,
};
use millstream_runtime::Clock;
use millstream_types::ErrorKind;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

const CHUNK_TIMEOUT: Duration = Duration::from_secs(600);

/// The binlog announces DDL, so this interval matters only for estimates and for unlogged DDL.
const CATALOG_AGE_MAX: Duration = Duration::from_secs(60);

/// DDL is in the binlog before the catalog shows it, so the catalog is not cached for this time.
const DDL_SETTLE_TIME: Duration = Duration::from_secs(3);

/// Limit for a call that reads only events without an outcome, as in a huge foreign transaction.
const EVENTS_PER_CALL_MAX: usize = 4096;

/// A column or the table is gone, or the table is locked or has just been altered.
const DDL_ERRORS: [u16; 6] = [1054, 1146, 1176, 1205, 1412, 1615];

pub(super) struct Session {
    client: Client,
    binlog: Binlog,
    clock: Arc<dyn Clock>,
    row_limit: RowLimit,
    /// The state of each selected table.
    tables: Vec<Known>,
    changes: Option<Changes>,
    /// The end of the binlog at the start. An earlier session cannot have read further.
    end_at_start: Place,
    marker: Option<Place>,
    /// The end of the binlog at the last call of `mark_end`, until it is reached.
    end: Option<Place>,
    /// The place in the binlog whose state the last chunk has, if the server tells it.
    chunk_place: Option<Place>,
    zero_dates: ZeroDates,
    /// The zero dates in the snapshots of tables without a key.
    scanned_dates: Arc<Mutex<ZeroDates>>,
    /// The tables that the last change can have cascaded into, until their doubts are returned.
    cascades: Vec<usize>,
}

#[derive(Default)]
struct Known {
    /// `None` if the table is missing or refused.
    described: Option<Described>,
    refusal: Option<String>,
    /// The description before the last change, for the rows that the binlog still has of it.
    previous: Option<Described>,
    described_at: Duration,
    uncached_until: Duration,
    /// The last table map, and its layout.
    layout: Option<(MapBytes, Arc<Layout>)>,
    /// The tables that its changes cascade into, each with its [`cascade::Cause::column`].
    children: Vec<(usize, Option<String>)>,
}

#[async_trait]
impl Database for Session {
    type Position = Position;

    const NAME: &'static str = "mysql";
    const DEBEZIUM_NAME: &'static str = "mysql";
    const LOGS_DDL: bool = true;
    const HAS_SCHEMAS: bool = false;

    fn default_schema(settings: &Settings) -> String {
        settings
            .address::<Address>()
            .map_or_else(|_| String::new(), |it| it.database().to_owned())
    }

    async fn open(
        context: &Context,
        position: Option<Position>,
    ) -> Result<(Self, Position), OperatorError> {
        let mut client = super::connect(&context.settings, &context.runtime).await?;
        prerequisites::require(&mut client, &context.scope).await?;
        let position = match position {
            Some(position) => (position.resume(&mut client).await?)
                .map_err(|reason| lost_changes(&reason, &context.connector))?,
            None => Position::current(&mut client).await?,
        };
        let end_at_start = Place::end(&mut client).await?;
        let binlog = Binlog::open(context, &mut client, position).await?;
        let position = binlog.transactions.position.clone();
        let session = Self {
            client,
            binlog,
            clock: context.runtime.clock.clone(),
            row_limit: RowLimit::of(&context.runtime),
            tables: Vec::new(),
            chunk_place: None,
            changes: None,
            end_at_start,
            marker: None,
            end: None,
            zero_dates: ZeroDates::default(),
            scanned_dates: Arc::default(),
            cascades: Vec::new(),
        };
        Ok((session, position))
    }

    fn origin(&self) -> String {
        let address = self.client.server.address();
        format!("mysql://{address}/{}", address.database())
    }

    async fn tables(&mut self) -> Result<Vec<Result<Table, Refused>>, OperatorError> {
        let now = self.clock.elapsed();
        let scope = &self.binlog.transactions.selection.scope;
        let names = catalog::selected(&mut self.client, scope).await?;
        let mut found = Vec::new();
        for name in names {
            let table = self.binlog.transactions.selection.add(name.clone());
            let known = self.known(table);
            let is_fresh = (known.uncached_until..=now).contains(&known.described_at)
                && now < known.described_at + CATALOG_AGE_MAX;
            if known.described.is_none() || !is_fresh {
                self.describe(table).await?;
            }
            let known = &self.tables[table];
            found.extend(known.described.as_ref().map(|it| Ok(it.table.clone())));
            found.extend(
                known
                    .refusal
                    .clone()
                    .map(|reason| Err(Refused { name, reason })),
            );
        }
        Ok(found)
    }

    async fn next(&mut self, wait: Duration) -> Result<Option<Event<Position>>, OperatorError> {
        for _ in 0..EVENTS_PER_CALL_MAX {
            if let Some(child) = self.cascades.pop() {
                let child = self.name(child).clone();
                return Ok(Some(Event::Doubt(child, CASCADE.to_owned())));
            }
            if let Some(changes) = &mut self.changes {
                let table = changes.rows.table;
                match changes.next(&mut self.zero_dates, self.row_limit) {
                    Ok(Some(change)) => {
                        if !cascade::are_logged(&self.client, changes.rows.event.data()) {
                            self.note_cascades(table, &change);
                        }
                        return Ok(Some(Event::Change(change)));
                    }
                    Ok(None) => self.changes = None,
                    Err(reason) => return Err(self.undecodable(table, reason)),
                }
            }
            let read = &mut self.binlog.transactions;
            if let Some(item) = read.ready.pop_front() {
                match self.event(item).await? {
                    Some(event) => return Ok(Some(event)),
                    None => continue,
                }
            }
            let is_reached = |marker: &mut Place| {
                read.is_between_transactions() && read.cursor.has_reached(marker)
            };
            if self.marker.take_if(is_reached).is_some() {
                return Ok(Some(Event::Marker));
            }
            if self.end.take_if(is_reached).is_some() {
                return Ok(Some(Event::End));
            }
            if !self.binlog.advance(wait, &mut self.client).await? {
                break;
            }
        }
        Ok(None)
    }

    async fn read_chunk(
        &mut self,
        request: ChunkRequest<'_>,
    ) -> Result<Option<Chunk>, OperatorError> {
        self.marker = None;
        let read = &self.binlog.transactions;
        let table = read
            .selection
            .tables
            .iter()
            .position(|it| *it == request.table.name);
        let Some(table) = table.filter(|_| read.cursor.has_reached(&self.end_at_start)) else {
            return Ok(None);
        };
        let described = self.tables[table].described.as_ref();
        let Some(described) = described.filter(|it| it.is_like(request.table)) else {
            return Ok(None);
        };
        let mut own = None;
        if request.table.key.is_empty() {
            own = Some(Client::connect(&self.client.server).await?);
        }
        let client = own.as_mut().unwrap_or(&mut self.client);
        let Some(snapshot) = visibility::begin(client, read).await? else {
            return Ok(None);
        };
        self.chunk_place = snapshot.place;
        let Client { server, conn, .. } = &mut self.client;
        let rows = match own {
            Some(own) => {
                let scan = chunk::Scan::open(
                    own,
                    described.clone(),
                    self.scanned_dates.clone(),
                    self.row_limit,
                );
                server.limited(CHUNK_TIMEOUT, scan).await
            }
            None => {
                let rows = chunk::read(
                    conn,
                    (described, self.row_limit),
                    request,
                    &mut self.zero_dates,
                );
                server.limited(CHUNK_TIMEOUT, rows).await
            }
        };
        let result = match rows {
            Ok(chunk) => Ok(Some(chunk)),
            Err(error) if error_code(&error).is_some_and(|code| DDL_ERRORS.contains(&code)) => {
                Ok(None)
            }
            Err(error) => Err(server.error(&format!("read table {}", request.table.name), &error)),
        };
        if result
            .as_ref()
            .is_err_and(|error| error.kind.is_retriable())
        {
            return result;
        }
        // Inside the transaction, MySQL would show the catalog as it was at its start.
        visibility::end(&mut self.client).await?;
        self.describe(table).await?;
        let described = self.tables[table].described.as_ref();
        if !described.is_some_and(|it| it.is_like(request.table)) {
            return Ok(None);
        }
        if matches!(result, Ok(Some(_))) {
            self.marker = Some(Place::end(&mut self.client).await?);
        }
        result
    }

    async fn mark_end(&mut self) -> Result<(), OperatorError> {
        self.end = Some(Place::end(&mut self.client).await?);
        Ok(())
    }

    fn is_in_chunk(&self) -> Option<bool> {
        let place = self.chunk_place.as_ref()?;
        Some(place.has_reached(&self.binlog.transactions.cursor))
    }

    async fn status(&mut self) -> Result<Status, OperatorError> {
        let mut warnings = self.zero_dates.warnings();
        warnings.extend(self.scanned_dates.lock().await.warnings());
        Ok(Status {
            retained_bytes: None,
            retains_too_much: false,
            warnings,
        })
    }

    fn write_source(&self, table: &TableName, is_snapshot: bool, out: &mut Vec<u8>) {
        out.extend_from_slice(br#","db":"#);
        json::string(table.schema.as_bytes(), out);
        out.extend_from_slice(br#","sequence":null"#);
        if let Some(changes) = self.changes.as_ref().filter(|_| !is_snapshot) {
            changes.write_source(out);
        } else {
            let Place { file, offset } = &self.binlog.transactions.cursor;
            out.extend_from_slice(br#","server_id":0,"gtid":null,"file":"#);
            json::string(file.as_bytes(), out);
            _ = write!(out, r#","pos":{offset},"row":0,"thread":null"#);
        }
        out.extend_from_slice(br#","query":null"#);
    }
}

impl Session {
    fn name(&self, table: usize) -> &TableName {
        &self.binlog.transactions.selection.tables[table]
    }

    fn known(&mut self, table: usize) -> &mut Known {
        let count = self.binlog.transactions.selection.tables.len();
        self.tables.resize_with(count, Known::default);
        &mut self.tables[table]
    }

    fn note_cascades(&mut self, table: usize, change: &Change) {
        let children = self.tables[table].children.iter();
        let reached = children.filter(|(_, column)| cascade::is_cause(change, column.as_deref()));
        self.cascades.extend(reached.map(|(child, _)| *child));
    }

    /// Follows the changes that cascade into a table, also those of tables that are not captured.
    fn follow_causes(&mut self, table: usize, causes: &[cascade::Cause]) {
        for known in &mut self.tables {
            known.children.retain(|(child, _)| *child != table);
        }
        for cause in causes {
            let parent = self.binlog.transactions.selection.add(cause.table.clone());
            let child = (table, cause.column.clone());
            self.known(parent).children.push(child);
        }
    }

    async fn event(&mut self, item: Item) -> Result<Option<Event<Position>>, OperatorError> {
        if let Item::Altered(table) | Item::Reload(table) | Item::Reshape(table) = item {
            let until = self.clock.elapsed() + DDL_SETTLE_TIME;
            let children = self.known(table).children.iter().map(|(child, _)| *child);
            for table in Vec::from_iter(children.chain([table])) {
                self.known(table).uncached_until = until;
            }
        }
        Ok(Some(match item {
            Item::Rows(rows) => return self.start(rows).await.map(|()| None),
            Item::Altered(_) => return Ok(None),
            Item::Reload(table) => {
                // Its unknown changes, as those of an XA transaction, can have cascaded.
                let children = self.tables[table].children.iter();
                self.cascades.extend(children.map(|(child, _)| *child));
                Event::Reload(self.name(table).clone())
            }
            Item::Reshape(table) => Event::Reshape(self.name(table).clone()),
            Item::Detached(table) => {
                Event::Doubt(self.name(table).clone(), DROPPED_PARTITION.to_owned())
            }
            Item::Truncate { table, ordinal } => Event::Truncate {
                table: self.name(table).clone(),
                ordinal,
            },
            Item::Commit(position) => Event::Commit(position),
            Item::Idle(position) => Event::Idle(position),
            Item::Notice(message) => Event::Notice(message),
        }))
    }

    async fn start(&mut self, rows: Box<Rows>) -> Result<(), OperatorError> {
        let table = rows.table;
        let layout = match &self.known(table).layout {
            Some((map, layout)) if *map == rows.map => layout.clone(),
            _ => self.new_layout(table, &rows.map).await?,
        };
        let changes = Changes::new(rows, layout, self.client.server.packet_bytes_max());
        self.changes = changes.map_err(|it| self.undecodable(table, it))?;
        if self.changes.is_some() {
            return Ok(());
        }
        Err(self.binlog.lost(&format!(
            "the binlog has only parts of the changed rows of table {}; use binlog_row_image=FULL \
             and an empty binlog_row_value_options in all sessions",
            self.name(table)
        )))
    }

    async fn new_layout(
        &mut self,
        table: usize,
        bytes: &MapBytes,
    ) -> Result<Arc<Layout>, OperatorError> {
        let name = self.name(table).clone();
        let map =
            TableMap::parse(bytes, self.client.flavor).map_err(|it| self.undecodable(table, it))?;
        if map.columns.iter().any(|column| column.name.is_empty()) {
            return Err(self.binlog.lost(&format!(
                "the binlog has changes of table {name} without column names; keep \
                 binlog_row_metadata=FULL, also across restarts of the server"
            )));
        }
        let mut charsets = Vec::new();
        for column in &map.columns {
            charsets.push(match column.collation {
                Some(collation) => {
                    self.binlog
                        .charsets
                        .get(collation, &mut self.client)
                        .await?
                }
                None => None,
            });
        }
        self.describe(table).await?;
        let known = &mut self.tables[table];
        let descriptions: Vec<_> = known.described.iter().chain(&known.previous).collect();
        let scope = &self.binlog.transactions.selection.scope;
        let layout = Arc::new(Layout::new(name, map, charsets, (&descriptions, scope)));
        known.layout = Some((bytes.clone(), layout.clone()));
        Ok(layout)
    }

    async fn describe(&mut self, table: usize) -> Result<(), OperatorError> {
        let name = self.name(table).clone();
        let scope = &self.binlog.transactions.selection.scope;
        let (described, refusal) = match Described::load(&mut self.client, &name, scope).await {
            Ok(described) => match described.as_ref().and_then(Described::problem) {
                Some(problem) => (None, Some(problem.message)),
                None => (described, None),
            },
            Err(error) if error.kind == ErrorKind::Unauthorized => (None, Some(error.message)),
            Err(error) => return Err(error),
        };
        if let Some(described) = &described {
            self.follow_causes(table, &described.causes);
        }
        let now = self.clock.elapsed();
        let known = self.known(table);
        known.described_at = now;
        known.refusal = refusal;
        // Other privileges change which columns of the same table map are left out.
        let id = |described: &Option<Described>| described.as_ref().map(|it| it.table.id);
        if id(&known.described) != id(&described) {
            known.layout = None;
        }
        if let Some(old) = std::mem::replace(&mut known.described, described)
            && !known
                .described
                .as_ref()
                .is_some_and(|new| new.is_like(&old.table))
        {
            known.previous = Some(old);
        }
        Ok(())
    }

    fn undecodable(&self, table: usize, reason: Malformed) -> OperatorError {
        let name = self.name(table);
        let what = format!("cannot decode the changes of table {name}");
        self.binlog.failure(&what, reason)
    }
}
