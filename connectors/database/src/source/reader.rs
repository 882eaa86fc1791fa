//! The reader of a database source: follows the log, and watches the catalog.

mod snapshot;

use super::capture::Capture;
use super::encoder::{Encoder, Target};
use super::position::{Position, Stage};
use super::{
    Change, Committed, Context, Database, Event, Operation, Row, Settings, Status, Table, TableName,
};
use async_trait::async_trait;
use millstream_connect::{
    Boundary, Error, ErrorPolicy, OperatorError, Phase, SourceBatch, SourceContext, SourceOutput,
    SourceProgress, SourceReader,
};
use millstream_types::ErrorKind;
use snapshot::Snapshots;
use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::Duration;

/// Size at which a batch ends, also inside a transaction.
const BATCH_BYTES: usize = 1 << 20;
/// Minimum interval between batches that are not full. A single change does not wait.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// Minimum interval between two checks of the catalog.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum ratio of that interval to the duration of a check, which limits the database's load.
const CHECK_PAUSES: u32 = 20;
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// Creates the reader of a source. It connects at the first poll.
///
/// # Errors
/// The stored position is invalid.
pub fn reader<D: Database>(
    settings: &Arc<Settings>,
    context: SourceContext,
) -> Result<Box<dyn SourceReader>, Error> {
    let stored = context.position.as_ref().map(Position::parse).transpose()?;
    context.handle.report(SourceProgress::default());
    Ok(Box::new(Reader::<D> {
        settings: settings.clone(),
        context: Arc::new(context),
        stored,
        session: None,
    }))
}

struct Reader<D: Database> {
    settings: Arc<Settings>,
    context: Arc<SourceContext>,
    stored: Option<Position<D::Position>>,
    session: Option<Session<D>>,
}

#[async_trait]
impl<D: Database> SourceReader for Reader<D> {
    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        if let Some(session) = &mut self.session {
            return session.poll().await;
        }
        let session = Session::open(&self.settings, &self.context, self.stored.clone()).await?;
        self.session.insert(session).poll().await
    }

    async fn close(&mut self) {
        let Some(session) = &mut self.session else {
            return;
        };
        session.database.close().await;
        if session.status.retained_bytes.is_some() {
            let warning = "the database retains its log as long as the connector does not run, which can fill its disk; delete a connector that is no longer needed";
            session.status.warnings = vec![warning.to_owned()];
            self.context.handle.report(session.progress());
        }
    }
}

/// State of a reader that is connected.
struct Session<D: Database> {
    database: D,
    context: Arc<SourceContext>,
    encoder: Encoder,
    /// See [`Position::log`].
    log: D::Position,
    /// See [`Position::changes`].
    changes: u64,
    captures: Vec<Capture>,
    by_name: HashMap<TableName, usize>,
    snapshots: Snapshots,
    /// The current batch, without its records and position.
    batch: SourceBatch,
    batch_bytes: usize,
    /// Time before which a batch waits for more changes.
    next_batch: Duration,
    next_check: Duration,
    status: Status,
    behind_ms: Option<u64>,
}

impl<D: Database> Session<D> {
    async fn open(
        settings: &Arc<Settings>,
        context: &Arc<SourceContext>,
        stored: Option<Position<D::Position>>,
    ) -> Result<Self, OperatorError> {
        let (log, changes, mut positions) = match stored {
            Some(stored) => (Some(stored.log), stored.changes, stored.tables),
            None => (None, 0, BTreeMap::new()),
        };
        let names = settings.table_names(&D::default_schema(settings));
        let parameters = Context {
            runtime: context.runtime.clone(),
            connector: context.connector.clone(),
            settings: settings.clone(),
            tables: names.clone(),
            committed: Committed(context.handle.committed()),
        };
        let (mut database, log) = D::open(&parameters, log).await?;
        let tables = database.tables().await?;
        let unknown: Vec<String> = (names.iter())
            .filter(|name| !tables.iter().any(|table| table.name == **name))
            .map(ToString::to_string)
            .filter(|name| !positions.contains_key(name))
            .collect();
        if !unknown.is_empty() {
            database.close().await;
            return Err(missing_tables(&unknown, &database.origin()));
        }
        let prefix = settings.prefix.as_ref().unwrap_or(&context.connector);
        let mut captures = Vec::new();
        for name in &names {
            let stored = positions.remove(&name.to_string());
            let table = (name.clone(), name.topic(prefix));
            captures.push(Capture::open(context, table, settings.format, stored).await?);
        }
        let mut session = Self {
            database,
            context: context.clone(),
            encoder: Encoder::new::<D>(settings.format, prefix),
            log,
            changes,
            captures,
            by_name: names.into_iter().zip(0..).collect(),
            snapshots: Snapshots::default(),
            batch: SourceBatch::default(),
            batch_bytes: 0,
            next_batch: Duration::ZERO,
            next_check: Duration::ZERO,
            status: Status::default(),
            behind_ms: None,
        };
        session.describe(tables).await?;
        Ok(session)
    }

    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        let began = self.elapsed();
        if began >= self.next_check {
            self.check_catalog().await?;
            self.status = self.database.status().await?;
            let pause = (self.elapsed() - began) * CHECK_PAUSES;
            self.next_check = self.elapsed() + pause.clamp(CHECK_INTERVAL, CHECK_INTERVAL_MAX);
        }
        if self.advance_snapshots().await?.is_continue() {
            self.follow_log().await?;
        }
        Ok(self.take_batch())
    }

    async fn check_catalog(&mut self) -> Result<(), OperatorError> {
        let tables = self.database.tables().await?;
        self.describe(tables).await
    }

    async fn describe(&mut self, tables: Vec<Table>) -> Result<(), OperatorError> {
        let by_name = tables.into_iter().map(|table| (table.name.clone(), table));
        let mut tables: HashMap<TableName, Table> = by_name.collect();
        for index in 0..self.captures.len() {
            let capture = &mut self.captures[index];
            let is_stale = match tables.remove(&capture.name) {
                Some(table) => capture.describe::<D>(&self.context, table).await?,
                None => {
                    capture.catalog = None;
                    true
                }
            };
            if is_stale {
                self.restart_snapshot(index);
            }
        }
        Ok(())
    }

    /// Applies events until the batch is full, the log has no more, or other work is due.
    async fn follow_log(&mut self) -> Result<(), OperatorError> {
        let deadline = self.next_check.min(self.next_chunk());
        // In a backlog every full batch ends inside a transaction, where the task cannot commit.
        let began_inside = self.changes > 0;
        while self.batch_bytes < BATCH_BYTES && !(began_inside && self.changes == 0) {
            let until = match (self.batch_bytes, self.changes) {
                (1.., 0) => self.next_batch,
                _ => deadline,
            };
            let wait = until.saturating_sub(self.elapsed());
            let Some(event) = self.database.next(wait).await? else {
                self.note_pause();
                break;
            };
            if self.apply(event).await?.is_break() || self.elapsed() >= self.next_check {
                break;
            }
        }
        Ok(())
    }

    /// The reader is current if the log pauses before it has given a change for this batch.
    fn note_pause(&mut self) {
        if self.batch_bytes == 0 && self.changes == 0 {
            self.behind_ms = Some(0);
        }
    }

    /// Applies one event. `Break` ends the batch.
    async fn apply(&mut self, event: Event<D::Position>) -> Result<ControlFlow<()>, OperatorError> {
        match event {
            Event::Change(Change { ordinal, .. }) | Event::Truncate { ordinal, .. }
                if ordinal < self.changes => {}
            Event::Change(change) => return self.apply_change(change).await,
            Event::Truncate { table, ordinal } => {
                if let Some(index) = self.by_name.get(&table) {
                    self.truncate(*index, ordinal);
                    return Ok(Break(()));
                }
            }
            Event::Reload(table) => {
                if let Some(index) = self.by_name.get(&table).copied() {
                    self.check_catalog().await?;
                    self.restart_snapshot(index);
                }
            }
            Event::Commit(log) => {
                self.log = log;
                self.changes = 0;
            }
            Event::Idle(log) if self.changes == 0 => {
                self.log = log;
                self.note_pause();
            }
            Event::Idle(_) => {}
            Event::Marker => {
                self.write_chunk();
                return Ok(Break(()));
            }
            Event::Notice(message) => self.batch.notice = Some(message),
        }
        Ok(Continue(()))
    }

    async fn apply_change(&mut self, change: Change) -> Result<ControlFlow<()>, OperatorError> {
        let Some(index) = self.by_name.get(&change.table.name).copied() else {
            return Ok(Continue(()));
        };
        let logged = self.captures[index].logged.as_ref();
        if !logged.is_some_and(|logged| Arc::ptr_eq(&logged.table, &change.table)) {
            if !self.captures[index].has_columns_of(&change.table) {
                self.check_catalog().await?;
            }
            self.captures[index].describe_log(change.table.clone());
        }
        let now_ms = self.context.runtime.clock.now().0;
        self.behind_ms = Some(u64::try_from(now_ms - change.time_ms).unwrap_or(0));
        let operation = self.complete(index, change.operation).await?;
        let capture = &mut self.captures[index];
        if let (Some(operation), Some(layout)) = (&operation, &capture.logged) {
            let count = capture.records.len();
            let bytes = capture.records.payload_bytes();
            let mut target = Target {
                database: &self.database,
                layout,
                records: &mut capture.records,
                snapshot_id: capture.position.stage.id(),
                time_ms: change.time_ms,
                now_ms,
                snapshot: "false",
            };
            if let Err(bad) = self.encoder.change(&mut target, operation) {
                let mut failure = layout.failure(&bad);
                failure.message += " (correcting the row does not remove this change from the database's log: only the error policy gets past it)";
                self.batch_bytes += failure.raw.len();
                self.batch.failures.push(failure);
                if self.context.policy == ErrorPolicy::Fail {
                    return Ok(Break(()));
                }
            }
            self.batch_bytes += capture.records.payload_bytes() - bytes;
            let keys = (count..capture.records.len()).filter_map(|at| capture.records.keys.get(at));
            self.snapshots.note_changes(index, keys);
        }
        self.changes = change.ordinal + 1;
        Ok(Continue(()))
    }

    /// Adds the values that the log omits to an update. Returns what remains of the change if the
    /// row is gone; a later change then deletes its key.
    async fn complete(
        &mut self,
        index: usize,
        mut operation: Operation,
    ) -> Result<Option<Operation>, OperatorError> {
        let capture = &self.captures[index];
        let (Operation::Update { before, after }, Some(layout)) = (&mut operation, &capture.logged)
        else {
            return Ok(Some(operation));
        };
        if after.unchanged().next().is_none() {
            return Ok(Some(operation));
        }
        let moves =
            |before: &Row| (layout.table.key.iter()).any(|at| before.get(*at) != after.get(*at));
        let has_new_key = before.as_ref().is_some_and(moves);
        // A placeholder refers to an earlier record of the key, which a snapshot may never write.
        let has_record = capture.position.stage == Stage::Done && !has_new_key;
        if has_record && layout.has_placeholders(after)
            || self.database.complete(&layout.table, after).await?
        {
            return Ok(Some(operation));
        }
        self.batch.notice = Some(format!(
            "{}: an update is left out, because the log omits its large values and the row has since been deleted or given another key. The topic still ends as the table is; to get every update, run ALTER TABLE {} REPLICA IDENTITY FULL",
            layout.place(after),
            capture.name
        ));
        Ok(before.take().filter(|_| has_new_key).map(Operation::Delete))
    }

    /// Returns the batch with the position after it, and reports the progress.
    fn take_batch(&mut self) -> SourceBatch {
        self.context.handle.report(self.progress());
        let tables = (self.captures.iter())
            .map(|capture| (capture.name.to_string(), capture.position.clone()));
        let position = Position {
            log: &self.log,
            changes: self.changes,
            tables: tables.collect(),
        };
        let written = self
            .captures
            .iter_mut()
            .filter(|capture| !capture.records.is_empty());
        let outputs = written.map(|capture| SourceOutput {
            topic: capture.output,
            records: std::mem::take(&mut capture.records),
        });
        if std::mem::take(&mut self.batch_bytes) > 0 {
            self.next_batch = self.context.runtime.clock.elapsed() + BATCH_INTERVAL;
        }
        SourceBatch {
            outputs: outputs.collect(),
            position: Some(serde_json::json!(position)),
            boundary: match self.changes {
                0 => Boundary::Transaction,
                _ => Boundary::InsideTransaction,
            },
            ..std::mem::take(&mut self.batch)
        }
    }

    fn progress(&self) -> SourceProgress {
        let missing = self
            .captures
            .iter()
            .filter(|capture| capture.catalog.is_none());
        let missing = missing.map(|capture| {
            format!(
                "table {} no longer exists, and its topic keeps the last rows; it is copied again when it is back, or remove it from `tables`",
                capture.name
            )
        });
        SourceProgress {
            origin: Some(self.database.origin()),
            phase: if self.captures.iter().any(Capture::is_copying) {
                Phase::Snapshot
            } else {
                Phase::Streaming
            },
            tables: self.captures.iter().map(Capture::progress).collect(),
            behind_ms: self.behind_ms,
            retained_bytes: self.status.retained_bytes,
            warnings: missing.chain(self.status.warnings.clone()).collect(),
        }
    }

    fn elapsed(&self) -> Duration {
        self.context.runtime.clock.elapsed()
    }
}

fn missing_tables(names: &[String], origin: &str) -> OperatorError {
    let message = format!(
        "{origin} has no table {} that this user can see: create it, or correct `tables` (names are case-sensitive)",
        names.join(", ")
    );
    OperatorError::new(ErrorKind::NotFound, message)
}
