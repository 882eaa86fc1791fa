//! A session with PostgreSQL: one connection for the log, and one for queries.

mod chunks;
mod log;

use super::catalog::{Catalog, Relation};
use super::probe;
use super::replication::Replication;
use super::slot::{Lsn, Position, Slot};
use super::sql::{Sql, get};
use super::visibility::Visibility;
use super::wire::Wire;
use async_trait::async_trait;
use millstream_connect::{Finding, OperatorError, Severity};
use millstream_connector_database::source::{
    Chunk, ChunkRequest, Context, Database, Event, Row, Settings, Status, Table, TableName, json,
};
use millstream_types::ErrorKind;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// Time after which the status says that a snapshot waits.
const WAIT_WARNING: Duration = Duration::from_secs(2);

const STATUS: &str = "
    SELECT pg_current_snapshot()::text, (pg_current_wal_lsn() - restart_lsn)::int8, wal_status
    FROM (SELECT) one LEFT JOIN pg_replication_slots ON slot_name = $1::text";

pub(super) struct Session {
    sql: Sql,
    slot: Slot,
    catalog: Catalog,
    replication: Replication,
    selected: Vec<TableName>,
    /// The selected tables as the catalog has last described them, even if they are gone.
    known: HashMap<TableName, Relation>,
    /// The tables of the log by OID; `None` for those that are not selected.
    logged: HashMap<u32, Option<Arc<Table>>>,
    /// End of the last transaction, or a later position before the next one.
    position: Position,
    transaction: Option<log::Transaction>,
    /// Position of the last change.
    change_lsn: Lsn,
    /// Tables of the last TRUNCATE that are not returned yet.
    truncated: Vec<u32>,
    visibility: Visibility,
    /// Content of the last chunk's marker.
    marker: String,
    /// Tables whose chunks cannot be read, with the time of the first attempt.
    waiting: BTreeMap<TableName, Duration>,
}

#[async_trait]
impl Database for Session {
    type Position = Position;

    const NAME: &'static str = "postgres";
    const DEBEZIUM_NAME: &'static str = "postgresql";

    fn default_schema(_: &Settings) -> String {
        super::DEFAULT_SCHEMA.to_owned()
    }

    async fn open(
        context: &Context,
        stored: Option<Position>,
    ) -> Result<(Self, Position), OperatorError> {
        let sql = Sql::connect(&context.settings, &context.runtime).await?;
        probe::check_primary(&sql).await?;
        let slot = Slot::new(&sql.server, &context.connector);
        if stored.is_none() {
            refuse(
                &sql,
                probe::findings(&sql, &context.settings, &slot.name).await?,
            )?;
        }
        let mut wire = Wire::connect(&sql.server).await?;
        let position = match stored {
            Some(stored) => slot.resume(&sql, &mut wire, stored).await?,
            None => slot.create(&sql, &mut wire).await?,
        };
        let replication =
            Replication::start(wire, &slot, position.lsn, context.committed.clone()).await?;
        let mut catalog = Catalog::new(&slot.name);
        let relations = catalog.relations(&sql, &context.tables).await?;
        // A misspelled name must not end the capture of the table that was meant.
        if relations.len() == context.tables.len() {
            slot.keep_only(&sql, &relations).await?;
        }
        let session = Self {
            sql,
            slot,
            catalog,
            replication,
            selected: context.tables.clone(),
            known: HashMap::new(),
            logged: HashMap::new(),
            position,
            transaction: None,
            change_lsn: position.lsn,
            truncated: Vec::new(),
            visibility: Visibility::default(),
            marker: String::new(),
            waiting: BTreeMap::new(),
        };
        Ok((session, position))
    }

    fn origin(&self) -> String {
        let address = &self.sql.server.address;
        format!("postgres://{address}/{}", address.database())
    }

    async fn tables(&mut self) -> Result<Vec<Table>, OperatorError> {
        let mut relations = self.read_catalog().await?;
        let mut problems = Vec::new();
        for relation in &relations {
            if let Some(problem) = relation.problem(&relations) {
                problems.push(problem);
                // The application cannot update a published table that has lost its key. Without the
                // privilege to remove it, the problem's message still has the remedy.
                if relation.is_published {
                    drop(self.slot.alter(&self.sql, "DROP", relation).await);
                }
            }
        }
        refuse(&self.sql, problems)?;
        if relations.iter().any(|relation| !relation.is_published) {
            self.slot
                .check_publication(&self.sql, self.position)
                .await?;
            for relation in relations.iter().filter(|relation| !relation.is_published) {
                self.slot.alter(&self.sql, "ADD", relation).await?;
            }
            relations = self.read_catalog().await?;
        }
        Ok(relations
            .into_iter()
            .map(|relation| relation.table)
            .collect())
    }

    async fn next(&mut self, wait: Duration) -> Result<Option<Event<Position>>, OperatorError> {
        self.next_event(wait).await
    }

    async fn read_chunk(
        &mut self,
        request: ChunkRequest<'_>,
    ) -> Result<Option<Chunk>, OperatorError> {
        let chunk = self.try_chunk(request).await?;
        let name = &request.table.name;
        if chunk.is_some() {
            self.waiting.remove(name);
        } else {
            let now = self.sql.server.runtime.clock.elapsed();
            self.waiting.entry(name.clone()).or_insert(now);
        }
        Ok(chunk)
    }

    async fn complete(&mut self, table: &Table, row: &mut Row) -> Result<bool, OperatorError> {
        self.read_unchanged(table, row).await
    }

    async fn status(&mut self) -> Result<Status, OperatorError> {
        let row = self
            .sql
            .row("read the replication slot", STATUS, &[&self.slot.name])
            .await?;
        self.visibility.observe(get(&row, 0)?);
        let retained_bytes = get::<Option<i64>>(&row, 1)?.map(|bytes| bytes.max(0).unsigned_abs());
        let risk = match get(&row, 2)? {
            Some("extended") => Some(
                "more than max_wal_size; the database's disk fills up unless the connector catches up, or the oldest open transaction ends",
            ),
            Some("unreserved") => Some(
                "more than max_slot_wal_keep_size; raise that limit now, or the slot is lost at the next checkpoint",
            ),
            _ => None,
        };
        let mebibytes = retained_bytes.unwrap_or_default() >> 20;
        let name = &self.slot.name;
        let retention = risk
            .map(|risk| format!("replication slot {name} retains {mebibytes} MiB of WAL, {risk}"));
        Ok(Status {
            retained_bytes,
            warnings: retention.into_iter().chain(self.wait_warnings()).collect(),
        })
    }

    fn write_source(&self, table: &TableName, is_snapshot: bool, out: &mut Vec<u8>) {
        let last_commit = self.position.lsn.0.cast_signed();
        let lsn = if is_snapshot {
            last_commit
        } else {
            self.change_lsn.0.cast_signed()
        };
        out.extend_from_slice(br#","db":"#);
        json::string(self.sql.server.address.database().as_bytes(), out);
        out.extend_from_slice(br#","sequence":"[\""#);
        json::integer(last_commit, out);
        out.extend_from_slice(br#"\",\""#);
        json::integer(lsn, out);
        out.extend_from_slice(br#"\"]","schema":"#);
        json::string(table.schema.as_bytes(), out);
        out.extend_from_slice(br#","txId":"#);
        json::integer(
            self.transaction.as_ref().map_or(0, |open| open.xid.into()),
            out,
        );
        out.extend_from_slice(br#","lsn":"#);
        json::integer(lsn, out);
        out.extend_from_slice(br#","xmin":null,"origin":null,"origin_lsn":null"#);
    }

    async fn close(&mut self) {
        self.replication.close().await;
    }
}

impl Session {
    async fn read_catalog(&mut self) -> Result<Vec<Relation>, OperatorError> {
        let relations = self.catalog.relations(&self.sql, &self.selected).await?;
        let entry = |relation: &Relation| (relation.table.name.clone(), relation.clone());
        self.known.extend(relations.iter().map(entry));
        self.waiting
            .retain(|name, _| relations.iter().any(|other| other.table.name == *name));
        Ok(relations)
    }

    fn wait_warnings(&self) -> impl Iterator<Item = String> {
        let now = self.sql.server.runtime.clock.elapsed();
        let long = self
            .waiting
            .iter()
            .filter(move |(_, since)| now - **since >= WAIT_WARNING);
        long.map(|(table, _)| {
            let reason = match self.visibility.writers(table).as_slice() {
                [] if self.visibility.is_current() => {
                    "an exclusive lock on it; see pg_locks".to_owned()
                }
                [] => "a commit that no synchronous standby has confirmed; see pg_stat_replication"
                    .to_owned(),
                writers => format!(
                    "the open transaction of {}; see pg_stat_activity",
                    writers.join(", ")
                ),
            };
            format!("the snapshot of table {table} waits for {reason}")
        })
    }
}

/// Fails with all errors among the findings, and their remedies.
fn refuse(sql: &Sql, findings: Vec<Finding>) -> Result<(), OperatorError> {
    let errors = findings
        .into_iter()
        .filter(|finding| finding.severity == Severity::Error);
    let texts = Vec::from_iter(errors.map(|finding| match finding.sql {
        Some(statement) => format!("{} ({statement})", finding.message),
        None => finding.message,
    }));
    if texts.is_empty() {
        return Ok(());
    }
    Err(sql
        .server
        .failure(ErrorKind::Invalid, "capture changes", &texts.join("; ")))
}
