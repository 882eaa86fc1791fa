//! The queries that must fit the log: chunks of snapshots, and the values that updates omit.

use super::Session;
use crate::source::catalog::Relation;
use crate::source::copy;
use crate::source::sql::{QUERY_LIMIT, Sql, get};
use crate::source::visibility::Snapshot;
use millstream_connect::OperatorError;
use millstream_connector_database::source::{Chunk, ChunkRequest, Row, Table};
use millstream_types::ErrorKind;
use std::time::Duration;
use tokio_postgres::error::SqlState;

/// Time that the log waits until queries see a transaction.
const VISIBLE_LIMIT: Duration = Duration::from_secs(30);
const VISIBLE_POLL: Duration = Duration::from_millis(10);

impl Session {
    /// Reads a chunk in a transaction of its own, and writes its marker.
    pub(super) async fn try_chunk(
        &mut self,
        request: ChunkRequest<'_>,
    ) -> Result<Option<Chunk>, OperatorError> {
        let name = &request.table.name;
        let Some(relation) = self.known.get(name) else {
            return Ok(None);
        };
        if !self.visibility.is_settled(&self.sql, relation).await? {
            return Ok(None);
        }
        let action = format!("copy table {name}");
        // A rewrite hides the rows from older snapshots, so the lock comes first. With privileges on
        // columns only a query can lock, which takes the snapshot before; `read_locked` checks that.
        let locking = if relation.is_readable {
            format!("LOCK TABLE {} IN ACCESS SHARE MODE", relation.source())
        } else {
            format!("SELECT FROM {} LIMIT 0", relation.source())
        };
        let begin = format!(
            "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL lock_timeout = '100ms'; {locking}; SET LOCAL lock_timeout = '5s'"
        );
        let lock = self.sql.connection.batch_execute(&begin);
        let chunk = match self.sql.server.limited(QUERY_LIMIT, &action, lock).await? {
            Ok(()) => self.read_locked(request, &action).await?,
            Err(error) if is_passing(&error) => None,
            Err(error) => return Err(self.sql.server.error(&action, &error)),
        };
        let mut end = "ROLLBACK".to_owned();
        if chunk.is_some() {
            self.marker = format!("{:016x}", self.sql.server.runtime.random.next_u64());
            end += &format!(
                "; SELECT pg_logical_emit_message(true, 'millstream', '{}')",
                self.marker
            );
        }
        self.sql.execute(&action, &end).await?;
        Ok(chunk)
    }

    /// Replaces the unchanged values of a row. The table may have newer ones; then a later change
    /// of the log has them too.
    pub(super) async fn read_unchanged(
        &mut self,
        table: &Table,
        row: &mut Row,
    ) -> Result<bool, OperatorError> {
        let action = format!(
            "read the large values of an updated row of table {}",
            table.name
        );
        self.wait_until_visible(&action).await?;

        let mut is_retry = false;
        let found = loop {
            let Some(relation) = self.known.get(&table.name) else {
                break None;
            };
            let read = copy::completed(&self.sql, relation, table, row);
            match self.sql.server.limited(QUERY_LIMIT, &action, read).await? {
                Ok(found) => break found,
                Err(error) if is_gone(&error) => break None,
                Err(error) if !is_retry && error.code() == Some(&SqlState::UNDEFINED_COLUMN) => {
                    self.read_catalog().await?;
                    is_retry = true;
                }
                Err(error) => return Err(self.sql.server.error(&action, &error)),
            }
        };
        let Some(found) = found else {
            return Ok(false);
        };
        *row = found;
        Ok(true)
    }

    async fn read_locked(
        &mut self,
        request: ChunkRequest<'_>,
        action: &str,
    ) -> Result<Option<Chunk>, OperatorError> {
        const REWRITTEN: &str = "SELECT FROM pg_class
            WHERE oid = ANY ($1) AND relfilenode <> pg_relation_filenode(oid)";
        self.chunk_snapshot = self.observe().await?;
        let table = request.table;
        let present = self
            .catalog
            .relations(&self.sql, std::slice::from_ref(&table.name))
            .await?;
        let is_same = |other: &&Relation| {
            let other = &other.table;
            other.id == table.id && other.columns == table.columns && other.key == table.key
        };
        match present.iter().find(is_same) {
            Some(relation) if self.visibility.is_current() => {
                let sql = &self.sql;
                if !relation.is_readable
                    && !sql
                        .query(action, REWRITTEN, &[&relation.tree])
                        .await?
                        .is_empty()
                {
                    return Ok(None);
                }
                if table.key.is_empty() {
                    return self.start_scan(relation, action).await.map(Some);
                }
                let read = copy::chunk(sql, relation, request);
                match sql.server.limited(QUERY_LIMIT, action, read).await? {
                    Ok(chunk) => Ok(Some(chunk)),
                    // The catalog does not show a missing privilege on the columns of a filter.
                    Err(error)
                        if is_passing(&error)
                            && !(is_denied(&error) && relation.filter.is_some()) =>
                    {
                        Ok(None)
                    }
                    Err(error) => Err(sql.server.error(action, &error)),
                }
            }
            _ => Ok(None),
        }
    }

    /// Gives the connection with its open transaction to a cursor, and continues on a new one.
    async fn start_scan(
        &mut self,
        relation: &Relation,
        action: &str,
    ) -> Result<Chunk, OperatorError> {
        let next = Sql::connect_to(self.sql.server.clone()).await?;
        let sql = std::mem::replace(&mut self.sql, next);
        let lines = copy::scan(&sql, relation);
        let lines = sql.server.within(QUERY_LIMIT, action, lines).await?;
        let scan = copy::Scan {
            sql,
            lines,
            columns: relation.table.columns.len(),
            action: action.to_owned(),
        };
        Ok(Chunk {
            cursor: Some(Box::new(scan)),
            ..Chunk::default()
        })
    }

    pub(super) async fn wait_until_visible(&mut self, action: &str) -> Result<(), OperatorError> {
        let clock = self.sql.server.runtime.clock.clone();
        let deadline = clock.elapsed() + VISIBLE_LIMIT;
        let xid = self.transaction.as_ref().map_or(0, |open| open.xid);
        while !self.visibility.has_seen(xid) {
            self.observe().await?;
            if self.visibility.has_seen(xid) {
                break;
            }
            if clock.elapsed() > deadline {
                let reason = format!(
                    "transaction {xid} is committed but not visible; check the synchronous standbys in pg_stat_replication"
                );
                return Err(self.sql.server.failure(ErrorKind::Timeout, action, &reason));
            }
            clock.sleep(VISIBLE_POLL).await;
        }
        Ok(())
    }

    pub(super) async fn observe(&mut self) -> Result<Option<Snapshot>, OperatorError> {
        const SNAPSHOT: &str = "SELECT pg_current_snapshot()::text";
        let row = self
            .sql
            .row("read the running transactions", SNAPSHOT, &[])
            .await?;
        let snapshot = Snapshot::parse(get(&row, 0)?);
        if let Some(snapshot) = &snapshot {
            self.visibility.observe(snapshot);
        }
        Ok(snapshot)
    }
}

/// Returns whether an error of a chunk ends by itself, or at the next check of the catalog.
fn is_passing(error: &tokio_postgres::Error) -> bool {
    let codes = [SqlState::LOCK_NOT_AVAILABLE, SqlState::UNDEFINED_COLUMN];
    is_gone(error) || is_denied(error) || error.code().is_some_and(|code| codes.contains(code))
}

fn is_denied(error: &tokio_postgres::Error) -> bool {
    error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE)
}

fn is_gone(error: &tokio_postgres::Error) -> bool {
    let codes = [SqlState::UNDEFINED_TABLE, SqlState::INVALID_SCHEMA_NAME];
    error.code().is_some_and(|code| codes.contains(code))
}
