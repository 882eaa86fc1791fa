//! Operator of one partition: writes each batch and its offset in one transaction.

use super::mapping::{Intent, Layout, Unfit};
use super::offsets::OffsetRow;
use super::pool::{Lease, Pool};
use super::rows::Rows;
use super::{Mode, Refusal, Session, Settings, Table, TableName, Violation, definition};
use crate::changes::{Changes, ColumnType, Reader};
use async_trait::async_trait;
use millstream_connect::{
    ErrorPolicy, Failure, Operator, OperatorError, Outcome, Report, SinkContext,
};
use millstream_record::Columns;
use millstream_schema::SchemaLookup;
use millstream_types::{ErrorKind, Offset};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Time after which a task reads its table's definition again, to notice changes by others.
const DESCRIPTION_AGE_MAX: Duration = Duration::from_secs(5);
/// Maximum length of a database's reason in a message. It may quote a whole value.
const REASON_BYTES_MAX: usize = 500;

/// Creates the operator of one partition, without I/O.
pub fn writer<S: Session>(
    server: S::Server,
    settings: &Arc<Settings>,
    registry: &Arc<dyn SchemaLookup>,
    context: SinkContext,
) -> Box<dyn Operator> {
    let pool = context
        .shared
        .get_or_init(|| Pool::<S>::new(server, settings.connections));
    Box::new(Writer {
        reader: Reader::new(&context.topic, registry),
        offset_row: OffsetRow::new::<S>(settings.offsets_table(), &context),
        stored: Offset(0),
        transaction: None,
        target: Target {
            name: settings.table_name(&context.topic),
            settings: settings.clone(),
            pool,
            context,
            report: None,
            described: None,
            last_key: Vec::new(),
            was_declared: false,
        },
    })
}

struct Writer<S: Session> {
    reader: Reader,
    offset_row: OffsetRow,
    /// Offset that the target has.
    stored: Offset,
    /// Connection with the rows of a processed batch that wait for their commit.
    transaction: Option<Lease<S>>,
    target: Target<S>,
}

/// The table of a task.
struct Target<S: Session> {
    name: TableName,
    settings: Arc<Settings>,
    pool: Arc<Pool<S>>,
    context: SinkContext,
    report: Option<Report>,
    /// The table's definition, and the time when it was read.
    described: Option<(Arc<Table>, Duration)>,
    last_key: Vec<String>,
    /// Set once the table has been compared with a registered schema or a record.
    was_declared: bool,
}

/// Changes with the table and the columns that they go to.
struct Mapped<'a> {
    changes: &'a Changes<'a>,
    table: Arc<Table>,
    layout: Layout<'a>,
}

/// Handling of rows that the database refuses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnRefusal {
    /// The batch fails. This needs no savepoints.
    Abort,
    /// Bisection finds the records, and the others are written in the order of the log.
    Bisect,
}

#[async_trait]
impl<S: Session> Operator for Writer<S> {
    fn report_to(&mut self, report: Report) {
        self.target.report = Some(report);
    }

    async fn start_at(&mut self, committed: Offset) -> Result<Option<Offset>, OperatorError> {
        self.transaction = None;
        let pool = &self.target.pool;
        let mut lease = pool.lease().await?;
        let load = async {
            let guard = pool.definitions.lock().await;
            self.offset_row.create_table(&mut *lease).await?;
            drop(guard);
            self.offset_row.load(&mut *lease, committed).await
        };
        self.stored = load.await.inspect_err(|_| pool.close_idle())?;
        pool.release(lease);
        if std::mem::take(&mut self.offset_row.has_gone_back) {
            self.target.notice(format!(
                "the topic has lost records that were written to table {}, and their rows stay. If the topic is compacted, `millstream connector snapshot {}` makes the table equal to it",
                self.target.name, self.target.context.connector
            ));
        }
        Ok(Some(self.stored))
    }

    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        self.offset_row.observe(input);
        // The first failure may come from an idle connection that the server has closed, from a
        // table that has changed, or from a row. A careful second attempt handles all of these.
        let failures = match self.write(input, OnRefusal::Abort).await {
            Err(error) if !matches!(error.kind, ErrorKind::Fenced | ErrorKind::Timeout) => {
                self.write(input, OnRefusal::Bisect).await?
            }
            written => written?,
        };
        Ok(Outcome {
            outputs: Vec::new(),
            failures,
        })
    }

    async fn commit(&mut self, next: Offset) -> Result<(), OperatorError> {
        let pool = &self.target.pool;
        let mut lease = match self.transaction.take() {
            Some(lease) => lease,
            // The batch had only markers of transactions, or damaged records.
            None => {
                let mut lease = pool.lease().await?;
                let begun = self.offset_row.begin(&mut *lease, self.stored).await;
                begun.inspect_err(|_| pool.close_idle())?;
                lease
            }
        };
        let committed = self.offset_row.commit(&mut *lease, next).await;
        committed.inspect_err(|_| pool.close_idle())?;
        self.stored = next;
        pool.release(lease);
        Ok(())
    }

    /// Creates the table of a topic that has a schema, but no records yet.
    async fn tick(&mut self) -> Result<(), OperatorError> {
        if self.target.was_declared {
            return Ok(());
        }
        let Some(changes) = self.reader.declared() else {
            return Ok(());
        };
        let target = &mut self.target;
        let needs_key = target.context.is_compacted
            || changes.has_envelopes
            || target.settings.mode == Mode::Upsert;
        if needs_key && !changes.key.is_declared {
            return Ok(());
        }
        let mut lease = target.pool.lease().await?;
        let mapped = target.map(&mut *lease, &changes, self.stored).await;
        mapped.inspect_err(|_| target.pool.close_idle())?.ok();
        target.pool.release(lease);
        Ok(())
    }
}

impl<S: Session> Writer<S> {
    /// Writes a batch in a transaction that stays open, and returns the records that have failed.
    async fn write(
        &mut self,
        input: &Columns,
        on_refusal: OnRefusal,
    ) -> Result<Vec<Failure>, OperatorError> {
        // The connection comes first, so that waiting tasks hold no decoded records.
        let mut lease = self.target.pool.lease().await?;
        let refusal = match self.apply(&mut lease, input, on_refusal).await {
            Ok(failures) => {
                self.transaction = Some(lease);
                return Ok(failures);
            }
            Err(refusal) => refusal,
        };
        self.target.described = None;
        match refusal {
            Refusal::Rows(_, reason) => {
                lease.run("roll back", S::ROLLBACK).await?;
                self.target.pool.release(lease);
                Err(OperatorError::new(ErrorKind::Invalid, reason))
            }
            Refusal::Other(error) => {
                self.target.pool.close_idle();
                Err(error)
            }
        }
    }

    async fn apply(
        &mut self,
        session: &mut S,
        input: &Columns,
        on_refusal: OnRefusal,
    ) -> Result<Vec<Failure>, Refusal> {
        let mut failures = Vec::new();
        let records = self.reader.read(input, &mut failures);
        let runs = Changes::split(&records, &mut failures);
        // MySQL commits at each change of a table, so these come before the transaction.
        let mut all_mapped = Vec::new();
        for changes in runs
            .iter()
            .filter(|changes| changes.iter().next().is_some())
        {
            match self.target.map(session, changes, self.stored).await? {
                Ok(mapped) => all_mapped.push(mapped),
                Err(reason) => {
                    // A table that does not exist has no row to delete.
                    let is_missing = self.target.described.is_none();
                    let entries = changes.iter().map(|change| change.entry);
                    let failed = entries.filter(|entry| !(entry.is_delete && is_missing));
                    failures.extend(failed.map(|entry| Failure {
                        input: entry.input,
                        message: reason.clone(),
                    }));
                }
            }
        }
        self.offset_row.begin(session, self.stored).await?;
        let stops = self.target.context.policy == ErrorPolicy::Fail;
        for mapped in &all_mapped {
            let rows = Rows::new(mapped.changes, &mapped.layout, &mapped.table, &mut failures);
            if rows.has_former_keys {
                self.target.notice(format!(
                    "records with a former key of the source table are left out, deletes too. Unless table {} was empty at the start, empty it and run `millstream connector reset {} --to earliest`",
                    self.target.name, self.target.context.connector
                ));
            }
            let stop = failures
                .iter()
                .map(|failure| failure.input)
                .min()
                .filter(|_| stops);
            let end = rows
                .entries
                .partition_point(|entry| stop.is_none_or(|stop| entry.input < stop));
            if on_refusal == OnRefusal::Abort {
                write_range(session, &rows, 0..end).await?;
                continue;
            }
            for (input, violation, reason) in bisect(session, &rows, end, stops).await? {
                let message = explain::<S>(mapped, violation, &reason);
                failures.push(Failure { input, message });
            }
        }
        Ok(failures)
    }
}

impl<S: Session> Target<S> {
    /// Maps changes to the table, which is created or altered for them if necessary. The inner
    /// error is the reason why all of these records fail.
    async fn map<'a>(
        &mut self,
        session: &mut S,
        changes: &'a Changes<'a>,
        offset: Offset,
    ) -> Result<Result<Mapped<'a>, String>, OperatorError> {
        let now = self.context.runtime.clock.elapsed();
        let fresh = self
            .described
            .as_ref()
            .filter(|(_, at)| now.saturating_sub(*at) < DESCRIPTION_AGE_MAX);
        let mut table = match fresh {
            Some((table, _)) => Some(table.clone()),
            None => self.describe(session).await?,
        };
        let mut layout = self.layout(changes, table.as_deref())?;
        if layout.as_ref().is_ok_and(|layout| {
            table
                .as_ref()
                .is_none_or(|table| self.alteration(layout, table).is_some())
        }) {
            self.define(session, changes, offset).await?;
            table = self.describe(session).await?;
            layout = self.layout(changes, table.as_deref())?;
        }
        self.was_declared = true;
        Ok(layout.and_then(|layout| {
            let table = table
                .ok_or_else(|| format!("it has no field to create table {} with", self.name))?;
            let mapped = Mapped {
                changes,
                table,
                layout,
            };
            self.note(&mapped);
            Ok(mapped)
        }))
    }

    async fn define(
        &mut self,
        session: &mut S,
        changes: &Changes<'_>,
        offset: Offset,
    ) -> Result<(), OperatorError> {
        let pool = self.pool.clone();
        let _guard = pool.definitions.lock().await;
        let table = self.describe(session).await?;
        let Ok(layout) = self.layout(changes, table.as_deref())? else {
            return Ok(());
        };
        if let Some(table) = table {
            return match self.alteration(&layout, &table) {
                Some(sql) => definition::alter(session, &self.name, &sql).await,
                None => Ok(()),
            };
        }
        let definitions = definition::definitions::<S>(&layout);
        if definitions.is_empty() {
            return Ok(());
        }
        definition::create(session, &self.name, &definitions).await?;
        if offset > Offset(0) {
            self.notice(format!(
                "table {} was created at offset {offset}, so it has no earlier records; `millstream connector reset {} --to earliest` writes those that the topic still has",
                self.name, self.context.connector
            ));
        }
        Ok(())
    }

    async fn describe(&mut self, session: &mut S) -> Result<Option<Arc<Table>>, OperatorError> {
        let table = session.describe(&self.name).await?.map(Arc::new);
        if table.as_ref().is_some_and(|table| !table.has_transactions) {
            let finding = super::setup::lacks_transactions::<S>(&self.name);
            let message = format!("{}: {}", finding.message, finding.sql.unwrap_or_default());
            return Err(OperatorError::new(ErrorKind::Invalid, message));
        }
        let now = self.context.runtime.clock.elapsed();
        self.described = table.clone().map(|table| (table, now));
        Ok(table)
    }

    fn layout<'a>(
        &self,
        changes: &'a Changes<'_>,
        table: Option<&Table>,
    ) -> Result<Result<Layout<'a>, String>, OperatorError> {
        let intent = Intent {
            settings: &self.settings,
            is_compacted: self.context.is_compacted,
            last_key: if table.is_some() { &self.last_key } else { &[] },
        };
        match Layout::new::<S>(changes, table, &intent) {
            Ok(layout) => Ok(Ok(layout)),
            Err(Unfit::Records(reason)) => Ok(Err(reason)),
            Err(Unfit::Table(message)) => Err(OperatorError::new(ErrorKind::Invalid, message)),
        }
    }

    fn alteration(&self, layout: &Layout<'_>, table: &Table) -> Option<String> {
        self.settings
            .alter_table
            .then(|| definition::alteration::<S>(layout, table))?
    }

    /// Remembers the key, and tells the user what the table does not get.
    fn note(
        &mut self,
        Mapped {
            changes,
            table,
            layout,
        }: &Mapped<'_>,
    ) {
        let key = layout.sources[..layout.key_len]
            .iter()
            .filter_map(|source| source.column);
        self.last_key = key.map(|at| table.columns[at].name.clone()).collect();
        let name = &self.name;
        let topic = &self.context.topic;
        if layout.key_len > 0
            && let Some(other) = self.pool.other_writer(name, topic)
            && let Some(warning) = self.settings.collision(&other, topic)
        {
            self.notice(warning);
        }
        let appends_by_default = layout.key_len == 0 && self.settings.mode == Mode::Auto;
        if appends_by_default && changes.iter().any(|change| change.entry.is_delete) {
            self.notice(format!(
                "the topic has deletes, which are left out because rows are only appended to table {name}; set mode=upsert to apply them"
            ));
        }
        for difference in layout.differences::<S>(table, ColumnType::rounds) {
            self.notice(format!("table {name} rounds values: {difference}"));
        }
    }

    fn notice(&self, message: String) {
        if let Some(report) = &self.report {
            report.notice(message);
        }
    }
}

async fn write_range<S: Session>(
    session: &mut S,
    rows: &Rows<'_>,
    range: Range<usize>,
) -> Result<(), Refusal> {
    for statement in rows.statements(range) {
        session.write(&statement).await?;
    }
    Ok(())
}

/// Writes the first `end` rows, and halves each range that the database refuses. Returns the inputs
/// that it refuses by themselves; only the first one if the task `stops` there.
async fn bisect<S: Session>(
    session: &mut S,
    rows: &Rows<'_>,
    end: usize,
    stops: bool,
) -> Result<Vec<(u32, Violation, String)>, OperatorError> {
    let mut refused = Vec::new();
    let mut waiting = Vec::from_iter(std::iter::once(0..end));
    session.run("set a savepoint", "SAVEPOINT part").await?;
    while let Some(range) = waiting.pop().filter(|_| !stops || refused.is_empty()) {
        let next = match write_range(session, rows, range.clone()).await {
            Ok(()) => "RELEASE SAVEPOINT part; SAVEPOINT part",
            Err(Refusal::Other(error)) => return Err(error),
            Err(Refusal::Rows(violation, reason)) => {
                if range.len() == 1 {
                    refused.push((rows.entries[range.start].input, violation, reason));
                } else {
                    let middle = range.start + range.len() / 2;
                    waiting.extend([middle..range.end, range.start..middle]);
                }
                "ROLLBACK TO SAVEPOINT part"
            }
        };
        session.run("use a savepoint", next).await?;
    }
    Ok(refused)
}

fn explain<S: Session>(mapped: &Mapped<'_>, violation: Violation, reason: &str) -> String {
    let reason = reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].trim_end_matches('.');
    let remedy = match violation {
        Violation::Type => {
            let differences = mapped.layout.differences::<S>(&mapped.table, |column, wanted| !column.holds(wanted));
            match differences.as_slice() {
                [] => "; give the column a type that can hold the value".to_owned(),
                _ => format!("; change the column's type: {}", differences.join("; ")),
            }
        }
        Violation::Unique if mapped.layout.key_len == 0 => {
            "; set mode=upsert and `key` to replace such rows, or drop the unique index".to_owned()
        }
        Violation::Unique => "; delete the other row, or drop the unique index. After a reset of the connector, empty the table and reset it again".to_owned(),
        Violation::ForeignKey => {
            "; each topic is written on its own, so related rows arrive in any order: drop the foreign key".to_owned()
        }
        Violation::Constraint => "; change or drop the constraint".to_owned(),
        Violation::Other => String::new(),
    };
    format!(
        "table {} refuses the row: {reason}{remedy}",
        mapped.table.name
    )
}
