//! Converts the messages of the replication stream to events.

use super::Session;
use crate::source::catalog::Relation;
use crate::source::labels::USER_OIDS;
use crate::source::outline::RENAMED_VALUE;
use crate::source::pgoutput::{self, Attribute, Message};
use crate::source::slot::Position;
use millstream_connect::OperatorError;
use millstream_connector_database::source::{Change, Event, Operation, Table};
use millstream_types::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

/// The transaction whose changes arrive.
pub(super) struct Transaction {
    pub xid: u32,
    time_ms: i64,
    /// Number of its changes so far. The rows of one COPY share their LSN, so they are counted.
    changes: u64,
}

impl Session {
    pub(super) async fn next_event(
        &mut self,
        wait: Duration,
    ) -> Result<Option<Event<Position>>, OperatorError> {
        loop {
            if let Some((relation, change)) = self.unchecked.take() {
                return Ok(Some(self.check_labels(relation, change)));
            } else if let Some(event) = self.queued.pop() {
                return Ok(Some(event));
            } else if let Some(relation) = self.truncated.pop() {
                if let Some((table, ordinal, _)) = self.count_change(relation)? {
                    let table = table.name.clone();
                    return Ok(Some(Event::Truncate { table, ordinal }));
                }
            } else if let Some(content) = self.replication.buffered()? {
                match pgoutput::decode(&content).ok_or_else(|| self.corrupt("is malformed"))? {
                    Message::Relation(relation) => {
                        // Without the boxes, every event copies the 5 KB of these futures.
                        Box::pin(self.check_partition(&relation)).await?;
                        Box::pin(self.describe(relation)).await?;
                    }
                    message => {
                        if let Some(event) = self.event(message)? {
                            return Ok(Some(event));
                        }
                    }
                }
            } else if !Box::pin(self.replication.fill(wait)).await? {
                return Ok(None);
            }
        }
    }

    fn event(&mut self, message: Message<'_>) -> Result<Option<Event<Position>>, OperatorError> {
        Ok(match message {
            // A keepalive may lag behind the last commit, or behind the start.
            Message::Keepalive(lsn) if self.transaction.is_none() => {
                self.position.lsn = self.position.lsn.max(lsn);
                Some(Event::Idle(self.position))
            }
            Message::Begin { xid, time_ms } => {
                self.transaction = Some(Transaction {
                    xid,
                    time_ms,
                    changes: 0,
                });
                None
            }
            Message::Commit(lsn) => {
                self.transaction = None;
                self.position.lsn = lsn;
                Some(Event::Commit(self.position))
            }
            Message::Change {
                lsn,
                relation,
                operation,
            } => {
                self.change_lsn = lsn;
                self.described = None;
                let vanished = self.vanished.take().filter(|(root, _)| *root == relation);
                self.queued.extend(vanished.map(|(_, event)| event));
                self.count_change(relation)?
                    .map(|(table, ordinal, time_ms)| {
                        let change = Change {
                            table,
                            ordinal,
                            time_ms,
                            operation,
                        };
                        self.check_labels(relation, change)
                    })
            }
            Message::Truncate(relations) => {
                self.truncated = relations;
                self.described = None;
                self.vanished = None;
                None
            }
            Message::Logical { content } => {
                let is = |marker: &str| !content.is_empty() && content == marker.as_bytes();
                let end = is(&self.end_marker).then_some(Event::End);
                is(&self.marker).then_some(Event::Marker).or(end)
            }
            Message::Keepalive(_) | Message::Relation(_) | Message::Other => None,
        })
    }

    /// Counts a change. Returns its table, ordinal and time if the table is selected.
    fn count_change(
        &mut self,
        relation: u32,
    ) -> Result<Option<(Arc<Table>, u64, i64)>, OperatorError> {
        let (Some(transaction), Some(table)) = (&mut self.transaction, self.logged.get(&relation))
        else {
            return Err(self.corrupt("has a change without its table or transaction"));
        };
        let ordinal = transaction.changes;
        if ordinal == 0 {
            self.visibility.deliver(transaction.xid);
        }
        transaction.changes += 1;
        Ok(table
            .clone()
            .map(|table| (table, ordinal, transaction.time_ms)))
    }

    /// Returns the event of a change, and queues a doubt if the catalog lacks one of its labels. A
    /// new label first needs new outlines, which then also show a later rename.
    fn check_labels(&mut self, relation: u32, change: Change) -> Event<Position> {
        let (Operation::Insert(row) | Operation::Update { after: row, .. }) = &change.operation
        else {
            return Event::Change(change);
        };
        let Some(columns) = self.enum_columns.get(&relation) else {
            return Event::Change(change);
        };
        let labels = &self.outlines.labels;
        let unknown = labels.unknown(row, columns);
        if !unknown.iter().all(|it| self.sought_labels.contains(it)) {
            self.sought_labels.extend(unknown);
            self.unchecked = Some((relation, change));
            return Event::CatalogChanged;
        }
        for name in unknown.iter().filter_map(|(oid, _)| labels.name(*oid)) {
            let doubt = format!("type {name} {RENAMED_VALUE}");
            self.queued
                .push(Event::Doubt(change.table.name.clone(), doubt));
        }
        Event::Change(change)
    }

    /// Notices a partition that was created and dropped between two reads of the catalog. Before
    /// its first change, the log describes its root and then the partition itself.
    async fn check_partition(&mut self, logged: &pgoutput::Relation) -> Result<(), OperatorError> {
        let Some(root) = self.described.replace(logged.oid) else {
            return Ok(());
        };
        let lacking = |session: &Self| {
            let known = session.known.values().find(|known| known.oid == root)?;
            (!known.tree.contains(&logged.oid)).then(|| known.table.name.clone())
        };
        if lacking(self).is_some() {
            self.read_catalog().await?;
        }
        if let (Some(table), Some(transaction)) = (lacking(self), &self.transaction) {
            // The partition may come from this transaction, which queries may not see yet.
            self.visibility.deliver(transaction.xid);
            let action = format!("read the partitions of table {table}");
            self.wait_until_visible(&action).await?;
            self.read_catalog().await?;
        }
        let change = format!("partition {} was dropped or detached", logged.name.name);
        self.vanished = lacking(self).map(|table| (root, Event::Doubt(table, change)));
        Ok(())
    }

    /// Takes over the log's description of a table, with what only the catalog knows.
    async fn describe(&mut self, logged: pgoutput::Relation) -> Result<(), OperatorError> {
        let is_current = |known: &Relation| {
            let names = known.table.columns.iter().map(|column| &column.name);
            let attributes = logged
                .attributes
                .iter()
                .map(|other| (&other.name, &other.kind));
            known.oid == logged.oid && attributes.eq(names.zip(&known.kinds))
        };
        let known = self.known.get(&logged.name);
        if self.catalog.scope.contains(&logged.name) && !known.is_some_and(is_current) {
            self.read_catalog().await?;
        }
        // A selected table may have had another name at the time of the change.
        let renamed = || self.known.values().find(|known| known.oid == logged.oid);
        let known = self.known.get(&logged.name).or_else(renamed);
        let name = known
            .map_or(&logged.name, |known| &known.table.name)
            .clone();
        if !self.catalog.scope.contains(&name) {
            self.logged.insert(logged.oid, None);
            return Ok(());
        }
        let mut columns = Vec::new();
        for Attribute { name, kind, .. } in &logged.attributes {
            let same = known.and_then(|known| {
                let mut columns = known.table.columns.iter().zip(&known.kinds);
                columns.find(|(column, other)| column.name == *name && *other == kind)
            });
            columns.push(match same {
                Some((column, _)) => column.clone(),
                None => self.catalog.types.column(&self.sql, name, *kind).await?,
            });
        }
        // Changes from before a column list have the columns that it hides.
        let limited = known.filter(|known| known.table.is_limited);
        for column in &mut columns {
            column.is_left_out = self.catalog.scope.excludes(&name, &column.name)
                || limited.is_some_and(|known| known.table.column(&column.name).is_none());
        }
        let enum_column = |at: usize| {
            let oid = logged.attributes[at].kind.0;
            (oid >= USER_OIDS && !columns[at].is_left_out).then_some((at, oid))
        };
        let enum_columns = (0..columns.len()).filter_map(enum_column).collect();
        self.enum_columns.insert(logged.oid, enum_columns);
        let table = Table {
            name,
            columns,
            key: key(&logged, known),
            ..Table::default()
        };
        self.logged.insert(logged.oid, Some(Arc::new(table)));
        Ok(())
    }

    fn corrupt(&self, problem: &str) -> OperatorError {
        let reason = format!("the message after {} {problem}", self.change_lsn);
        self.sql
            .server
            .failure(ErrorKind::Corrupt, "read the replication slot", &reason)
    }
}

/// Returns the catalog's key, which has an order, if the log has its columns. Otherwise the key has
/// changed since, and the snapshot that follows removes the records with the old one.
fn key(logged: &pgoutput::Relation, known: Option<&Relation>) -> Vec<usize> {
    let attributes = &logged.attributes;
    let all = 0..attributes.len();
    let identity = Vec::from_iter(all.clone().filter(|at| attributes[*at].is_identity));
    let index = |name: &String| {
        identity
            .iter()
            .copied()
            .find(|at| attributes[*at].name == *name)
    };
    let key: Option<Vec<usize>> = known.and_then(|known| {
        known
            .table
            .key_columns()
            .map(|column| index(&column.name))
            .collect()
    });
    match key {
        Some(key) if !key.is_empty() && (logged.is_full || key.len() == identity.len()) => key,
        _ if identity.is_empty() => all.collect(),
        _ => identity,
    }
}
