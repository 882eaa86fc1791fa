//! The table of offsets in the target: one row for each connector, topic id and partition.

use super::{Column, Lines, Session, Settings, TableName, definition};
use millstream_connect::{History, OperatorError, SetupContext, SinkContext};
use millstream_record::Columns;
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TopicId};

const DEFINITIONS: &str = "connector varchar(255) NOT NULL, topic_id varchar(36) NOT NULL, \
    topic_partition integer NOT NULL, topic varchar(255) NOT NULL, next_offset bigint NOT NULL, \
    origin varchar(255) NOT NULL DEFAULT '', table_name text, \
    PRIMARY KEY (connector, topic_id, topic_partition)";
/// The parts of [`DEFINITIONS`] that a table from before 0.1.0 lacks.
const ADDED_COLUMNS: [&str; 2] = ["origin varchar(255) NOT NULL DEFAULT ''", "table_name text"];

/// The row of one task.
pub(super) struct OffsetRow {
    table: TableName,
    /// Values of the columns before `next_offset`.
    values: String,
    condition: String,
    /// Condition for the rows of all partitions that a sink before 0.1.0 has written.
    earlier: String,
    /// Name of the task's table without its schema, as a literal.
    target: String,
    action: String,
    history: History,
    /// Offset and timestamp of the last record since [`Self::load`].
    last: Option<(i64, i64)>,
    /// Set once the target was found to have records that the topic has lost.
    pub has_gone_back: bool,
}

impl OffsetRow {
    pub fn new<S: Session>(settings: &Settings, context: &SinkContext) -> Self {
        let table = settings.offsets_table();
        let connector = S::literal(&context.connector);
        let id = S::literal(&context.topic_id.to_string());
        let partition = context.partition;
        Self {
            values: format!(
                "{connector}, {id}, {partition}, {}",
                S::literal(&context.topic)
            ),
            condition: format!(
                "connector = {connector} AND topic_id = {id} AND topic_partition = {partition}"
            ),
            earlier: format!(
                "connector = {connector} AND topic_id = {id} AND origin = '' AND next_offset > 0 AND table_name IS NULL"
            ),
            target: S::literal(&settings.table_name(&context.topic).name),
            action: format!("update the offset in table {table}"),
            table,
            history: context.history.clone(),
            last: None,
            has_gone_back: false,
        }
    }

    /// Returns the stored offset, which is `initial` if there was none, and is lowered if the topic
    /// has lost records. The lock waits for a commit that is still under way on a lost connection.
    pub async fn load<S: Session>(
        &mut self,
        session: &mut S,
        initial: Offset,
    ) -> Result<Offset, OperatorError> {
        self.last = None;
        let epoch = self.history.leader_epoch().await?;
        let fresh = self.history.origin(None, epoch);
        let sql = format!(
            "{}; INSERT INTO {} (connector, topic_id, topic_partition, topic, next_offset, origin) VALUES ({}, {initial}, {}) {}; {}; {}",
            S::BEGIN,
            self.table.quoted::<S>(),
            self.values,
            S::literal(&fresh),
            S::KEEP_OFFSET,
            self.lock::<S>(),
            S::COMMIT
        );
        let lines = session.run(&self.action, &sql).await?;
        let stored =
            offset_in(&lines).ok_or_else(|| self.moved(ErrorKind::Unavailable, initial, None))?;
        let origin = lines[0].get(1).cloned().flatten().unwrap_or_default();
        let start = self.history.resume_at(stored, &origin, initial).await?;
        if start < stored {
            self.has_gone_back = true;
            let begun = self.begin(session, stored).await;
            begun.map_err(|error| OperatorError::new(ErrorKind::Unavailable, error.message))?;
            self.commit(session, start, epoch).await?;
        }
        Ok(start)
    }

    /// Notes the records whose end the next commit stores.
    pub fn observe(&mut self, records: &Columns) {
        if let Some((offset, time)) = records.offsets.last().zip(records.timestamps.last()) {
            self.last = Some((*offset, *time));
        }
    }

    /// Creates the table if it does not exist.
    pub async fn create_table<S: Session>(&self, session: &mut S) -> Result<(), OperatorError> {
        if session.describe(&self.table).await?.is_none() {
            definition::create(session, &self.table, DEFINITIONS, true).await?;
        }
        Ok(())
    }

    /// Completes a table from before 0.1.0. Without the name of its target in its rows, the sink
    /// would take its own rows there for those of another writer.
    pub async fn complete_table<S: Session>(&self, session: &mut S) -> Result<(), OperatorError> {
        let Some(found) = session.describe(&self.table).await? else {
            return Ok(());
        };
        let table = self.table.quoted::<S>();
        for column in ADDED_COLUMNS {
            let is_it = |it: &Column| column.split(' ').next() == Some(&it.name);
            if !found.columns.iter().any(is_it) {
                let sql = format!("ALTER TABLE {table} ADD COLUMN {column}");
                // The next attempt finds a column that another connector has just added.
                let added = session.run(&format!("run {sql}"), &sql).await;
                added.map_err(|error| OperatorError::new(ErrorKind::Unavailable, error.message))?;
            }
        }
        let Self {
            earlier, target, ..
        } = self;
        let sql = format!("SELECT 1 FROM {table} WHERE {earlier}");
        if !session.run(&self.action, &sql).await?.is_empty() {
            let sql = format!("UPDATE {table} SET table_name = {target} WHERE {earlier}");
            session.run(&self.action, &sql).await?;
        }
        Ok(())
    }

    /// Starts a transaction that holds the lock on the row. Fails with `Fenced` unless the row has
    /// the expected offset.
    pub async fn begin<S: Session>(
        &self,
        session: &mut S,
        expected: Offset,
    ) -> Result<(), OperatorError> {
        let sql = format!("{}; {}", S::BEGIN, self.lock::<S>());
        let stored = match session.run(&self.action, &sql).await {
            Err(error) if error.kind == ErrorKind::NotFound => None,
            lines => offset_in(&lines?),
        };
        if stored != Some(expected) {
            return Err(self.moved(ErrorKind::Fenced, expected, stored));
        }
        Ok(())
    }

    /// Stores the offset and commits the transaction of [`Self::begin`].
    pub async fn commit<S: Session>(
        &self,
        session: &mut S,
        next: Offset,
        epoch: LeaderEpoch,
    ) -> Result<(), OperatorError> {
        let table = self.table.quoted::<S>();
        let condition = &self.condition;
        let sql = format!(
            "UPDATE {table} SET next_offset = {next}, origin = {}, table_name = {} WHERE {condition}; {}",
            S::literal(&self.history.origin(self.last, epoch)),
            self.target,
            S::COMMIT
        );
        session.run(&self.action, &sql).await.map(drop)
    }

    /// Returns the stored offset without a lock, or `None` if the row or its table is missing.
    pub async fn peek<S: Session>(&self, session: &mut S) -> Result<Option<Offset>, OperatorError> {
        let table = self.table.quoted::<S>();
        let sql = format!("SELECT next_offset FROM {table} WHERE {}", self.condition);
        let action = format!("read the offset in table {}", self.table);
        match session.run(&action, &sql).await {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
            lines => Ok(offset_in(&lines?)),
        }
    }

    /// Returns whether the row exists. A restore adds the primary keys after the rows of all tables.
    pub async fn exists<S: Session>(&self, session: &mut S) -> Result<bool, OperatorError> {
        let table = session.describe(&self.table).await?;
        let has_key = table.is_some_and(|table| !table.primary_key.is_empty());
        Ok(has_key && self.peek(session).await?.is_some())
    }

    fn lock<S: Session>(&self) -> String {
        let table = self.table.quoted::<S>();
        format!(
            "SELECT next_offset, origin FROM {table} WHERE {} FOR UPDATE",
            self.condition
        )
    }

    pub fn moved(
        &self,
        kind: ErrorKind,
        expected: Offset,
        stored: Option<Offset>,
    ) -> OperatorError {
        let stored = stored.map_or("no offset".to_owned(), |offset| format!("offset {offset}"));
        let message = format!(
            "table {} has {stored} for this task instead of {expected}: another node has written, or the database was restored; the task reads the offset again",
            self.table
        );
        OperatorError::new(kind, message)
    }
}

/// Returns each pair of a connector and a topic id that has written to a table.
pub(super) async fn writers<S: Session>(
    session: &mut S,
    settings: &Settings,
    table: &TableName,
) -> Result<Lines, OperatorError> {
    let offsets = settings.offsets_table();
    if session.describe(&offsets).await?.is_none() {
        return Ok(Vec::new());
    }
    let sql = format!(
        "SELECT DISTINCT connector, topic_id FROM {} WHERE table_name = {}",
        offsets.quoted::<S>(),
        S::literal(&table.name)
    );
    session.run("list the writers of a table", &sql).await
}

/// Returns a query for the partitions of a topic with their offsets.
pub(super) fn positions<S: Session>(
    settings: &Settings,
    connector: &str,
    topic: TopicId,
) -> String {
    let rows = rows_of::<S>(&settings.offsets_table(), connector);
    format!(
        "SELECT topic_partition, next_offset FROM {rows} AND topic_id = '{topic}' ORDER BY topic_partition"
    )
}

/// Returns the FROM clause for the rows of a connector.
pub(super) fn rows_of<S: Session>(table: &TableName, connector: &str) -> String {
    let table = table.quoted::<S>();
    format!("{table} WHERE connector = {}", S::literal(connector))
}

/// Like [`rows_of`], without the rows of another cluster's connector of the same name.
pub(super) fn own_rows<S: Session>(table: &TableName, context: &SetupContext) -> String {
    let ids = context.topic_ids.iter().map(|id| format!(", '{id}'"));
    let rows = rows_of::<S>(table, &context.connector);
    format!("{rows} AND topic_id IN (''{})", String::from_iter(ids))
}

fn offset_in(lines: &Lines) -> Option<Offset> {
    lines.first()?.first()?.as_ref()?.parse().ok().map(Offset)
}
