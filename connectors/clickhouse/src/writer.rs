//! Writes the rows of one partition, with one insert in flight.

use crate::Settings;
use crate::server::Server;
use crate::table::{Batch, COLUMNS_MAX, Table, TableName, VERSION, quote};
use async_trait::async_trait;
use millstream_connect::{
    Failure, OperatorError, Report, Row, RowField, RowTarget, Rows, SinkContext, TargetIdentity,
};
use millstream_runtime::Clock;
use millstream_types::{ErrorKind, Offset};
use std::sync::Arc;
use std::time::Duration;

/// Size of a batch from which its insert does not wait, so that a backlog is written at full speed.
const LARGE_BATCH_BYTES: usize = 256 << 10;

pub(crate) struct Writer {
    server: Server,
    settings: Arc<Settings>,
    name: TableName,
    is_compacted: bool,
    clock: Arc<dyn Clock>,
    identity: TargetIdentity,
    /// Version of the last insert.
    version: Option<u64>,
    /// Earliest time of the next small insert.
    next_insert: Duration,
}

#[async_trait]
impl RowTarget for Writer {
    fn report_to(&mut self, report: Report) {
        self.identity.report = Some(report);
    }

    async fn start_at(&mut self, _: Offset) -> Result<Option<Offset>, OperatorError> {
        if self.identity.is_stored().await? {
            let table = self.server.table(&self.name).await?;
            let id = table.map(|table| table.id).unwrap_or_default();
            let target = self.name.to_string();
            self.identity.check(&target, &id).await?;
        }
        Ok(None)
    }

    async fn write(&mut self, rows: &Rows<'_>) -> Result<Vec<Failure>, OperatorError> {
        let fields = fields_of(rows);
        let mut table = self.prepare(&fields).await?;
        self.report_risks(&table, &fields).await?;
        table.declare(&fields);
        let batch = Batch {
            fields: &fields,
            version: self.next_version(&table).await?.to_string(),
            skips_others: !self.settings.alter_table,
        };
        let mut failures = Vec::new();
        let mut lines = Vec::new();
        for &row in &rows.rows {
            match table.line(row, &batch) {
                Ok(line) => lines.push((row, line)),
                Err(reason) => failures.push(row.failure(reason)),
            }
        }
        self.pace(&lines).await;
        failures.extend(self.insert(&lines).await?);
        Ok(failures)
    }
}

impl Writer {
    pub fn new(server: Server, settings: Arc<Settings>, context: &SinkContext) -> Self {
        Self {
            server,
            name: TableName::new(&settings.table, &context.topic),
            settings,
            is_compacted: context.is_compacted,
            clock: context.runtime.clock.clone(),
            identity: TargetIdentity::new(context),
            version: None,
            next_insert: Duration::ZERO,
        }
    }

    /// Returns the table with a column for each field. It is read for every insert, because a type
    /// that a user has changed meanwhile would change values without an error.
    async fn prepare(&mut self, fields: &[RowField]) -> Result<Table, OperatorError> {
        let mut table = self.server.table(&self.name).await?;
        if table.is_none() {
            self.create(fields).await?;
            table = self.server.table(&self.name).await?;
        }
        for field in fields {
            if self.settings.alter_table && table.as_ref().is_some_and(|it| it.is_too_narrow(field))
            {
                self.widen(&field.name).await?;
                table = self.server.table(&self.name).await?;
            }
        }
        let alteration = table.as_ref().and_then(|it| it.alter_statement(fields));
        if let Some(statement) = alteration.filter(|_| self.settings.alter_table) {
            self.report_lost_columns(fields).await?;
            self.server.run(statement).await?;
            table = self.server.table(&self.name).await?;
            // Another replica may answer before it has the columns.
            table = table.filter(|table| table.alter_statement(fields).is_none());
        }
        table.ok_or_else(|| {
            let message = format!(
                "{} does not show the columns that the sink has just created; check that `url` always leads to the same data",
                self.name
            );
            OperatorError::new(ErrorKind::Unavailable, message)
        })
    }

    async fn create(&mut self, fields: &[RowField]) -> Result<(), OperatorError> {
        // Even with IF NOT EXISTS, the statement needs a grant that the user may lack.
        if let Some(database) = &self.name.database {
            let name = quote(database, '\'');
            let count = format!("count() FROM system.databases WHERE name = {name}");
            if self.server.number(&count).await? == 0 {
                let statement = format!("CREATE DATABASE IF NOT EXISTS {}", quote(database, '`'));
                self.server.run(statement).await?;
            }
        }
        let statement = self.name.create_statement(fields, self.clock.now());
        self.server.run(statement).await?;
        Ok(())
    }

    /// Turns a column of integers into one of floats, unless one of them would lose digits.
    async fn widen(&mut self, column: &str) -> Result<(), OperatorError> {
        let table = self.name.quoted();
        let column = quote(column, '`');
        let inexact = format!("count() FROM {table} WHERE abs({column}) > {}", 1_u64 << 53);
        if self.server.number(&inexact).await? == 0 {
            let statement = format!("ALTER TABLE {table} MODIFY COLUMN {column} Nullable(Float64)");
            self.server.run(statement).await?;
        }
        Ok(())
    }

    /// Reads the table after the stored columns, because another task may be adding one.
    async fn report_lost_columns(&mut self, fields: &[RowField]) -> Result<(), OperatorError> {
        let stored = self.identity.stored_columns().await?;
        let table = self.server.table(&self.name).await?;
        let mut lost = Vec::from_iter(fields.iter().map(|it| it.name.as_str()));
        lost.retain(|name| stored.contains(*name) && table.iter().any(|it| !it.has(name)));
        let target = self.name.to_string();
        self.identity.warn_of_columns(&target, &lost).await
    }

    async fn report_risks(
        &mut self,
        table: &Table,
        fields: &[RowField],
    ) -> Result<(), OperatorError> {
        let target = self.name.to_string();
        self.identity.check(&target, &table.id).await?;
        let mut written = Vec::from_iter(fields.iter().map(|it| it.name.as_str()));
        written.retain(|name| table.has(name));
        self.identity.note_columns(&written).await?;
        let key = Vec::from_iter(
            fields
                .iter()
                .filter(|it| it.is_key)
                .map(|it| it.name.as_str()),
        );
        let risk = table.risk(self.is_compacted, Some(key.as_slice()));
        if let Some((report, risk)) = self.identity.report.as_ref().zip(risk) {
            report.warn(risk).await?;
        }
        Ok(())
    }

    /// Returns the time in microseconds, but more than every earlier version, because clocks differ
    /// between nodes. An insert that arrives after its timeout then loses against later ones.
    async fn next_version(&mut self, table: &Table) -> Result<u64, OperatorError> {
        let last = match self.version {
            Some(last) => last,
            None if self.is_compacted && table.has(VERSION) => {
                let highest = format!("toUInt64(max({VERSION})) FROM {}", self.name.quoted());
                self.server.number(&highest).await?
            }
            None => 0,
        };
        let now = u64::try_from(self.clock.now().0).unwrap_or(0) * 1_000;
        Ok(*self.version.insert(now.max(last.saturating_add(1))))
    }

    /// Delays a small insert, so that the next batch is larger. Each insert makes a part, and
    /// ClickHouse refuses inserts when it cannot merge them fast enough.
    async fn pace(&mut self, lines: &[(&Row, String)]) {
        let Some((last, _)) = lines.last() else {
            return;
        };
        // The batch also had the changes that later ones have replaced.
        let bytes: usize = lines.iter().map(|(_, line)| line.len()).sum();
        let is_small = bytes / lines.len() * (last.input as usize + 1) < LARGE_BATCH_BYTES;
        let wait = self.next_insert.saturating_sub(self.clock.elapsed());
        if is_small && !wait.is_zero() {
            self.clock.sleep(wait).await;
        }
        self.next_insert = self.clock.elapsed() + Duration::from_millis(self.settings.interval_ms);
    }

    /// Inserts the lines, and halves each part that ClickHouse refuses.
    async fn insert(&mut self, lines: &[(&Row, String)]) -> Result<Vec<Failure>, OperatorError> {
        let mut failures = Vec::new();
        let mut parts = vec![lines];
        while let Some(part) = parts.pop().filter(|part| !part.is_empty()) {
            let body = String::from_iter(part.iter().map(|(_, line)| line.as_str()));
            match (self.server.insert(&self.name, body).await?, part) {
                (None, _) => {}
                (Some(reason), [(row, _)]) => failures.push(row.failure(format!(
                    "{reason}; correct the record, or change {} so that it takes the row",
                    self.name
                ))),
                (Some(_), _) => {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second, first]);
                }
            }
        }
        Ok(failures)
    }
}

/// Returns the fields that need columns. A row with too many of them adds none.
fn fields_of(rows: &Rows<'_>) -> Vec<RowField> {
    let is_narrow = |row: &&Row| {
        let size = row.document.as_ref().map_or(0, String::len);
        size < 4 * COLUMNS_MAX || row.members().len() < COLUMNS_MAX
    };
    let rows = rows.rows.iter().copied().filter(is_narrow).collect();
    Rows { rows }.fields()
}
