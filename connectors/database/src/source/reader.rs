//! The reader of a database source: follows the log, and watches the catalog.

mod repairs;
mod snapshot;
mod tables;

use super::capture::Capture;
use super::encoder::{Encoder, Target};
use super::position::{Coverage, Position, Stage};
use super::{
    Change, Committed, Context, Database, Event, Operation, Refused, Row, Scope, Settings, Status,
    TableName,
};
use async_trait::async_trait;
use millstream_connect::{
    Barrier, Boundary, Error, ErrorPolicy, OperatorError, Snapshot, SourceBatch, SourceContext,
    SourceOutput, SourceProgress, SourceReader,
};
use snapshot::Snapshots;
use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::Duration;

/// Size at which a batch ends, also inside a transaction.
const BATCH_BYTES: usize = 1 << 20;
/// Minimum interval between batches that are not full. A single change does not wait.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// Number of the source's tables for which a batch takes one more chunk. Each batch costs a position
/// of all tables, so a batch for each chunk would cost the square of their number.
const TABLES_PER_CHUNK: usize = 4;
/// Minimum interval between two checks of the catalog.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum ratio of that interval to the duration of a check, which limits the database's load.
const CHECK_PAUSES: u32 = 20;
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// Interval at which an idle reader looks for a barrier. A read of the log can't be cancelled.
const BARRIER_INTERVAL: Duration = Duration::from_millis(50);
/// Like [`BARRIER_INTERVAL`], while `verify` asks for one chunk after the other.
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);
/// Distance from the clock above which the last timestamp came from a wrong clock, and is dropped.
const AHEAD_MS_MAX: i64 = 600_000;

/// Creates the reader of a source. It connects at the first poll.
///
/// # Errors
/// The stored position is invalid.
pub(super) fn reader<D: Database>(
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

    fn has_end(&self) -> bool {
        true
    }

    async fn close(&mut self) {
        if let Some(session) = &mut self.session {
            session.database.close().await;
            for capture in &mut session.captures {
                capture.remove_copy().await;
            }
        }
    }

    async fn appended(&mut self, refused: &[millstream_task::RejectedRecord]) {
        if let Some(session) = &mut self.session {
            for record in refused {
                session.note_failure(session.last_outputs[record.output]);
            }
        }
    }
}

/// State of a reader that is connected.
struct Session<D: Database> {
    database: D,
    context: Arc<SourceContext>,
    settings: Arc<Settings>,
    scope: Scope,
    encoder: Encoder,
    /// See [`Position::log`].
    log: D::Position,
    /// See [`Position::changes`].
    changes: u64,
    /// See [`Position::time`].
    time: i64,
    captures: Vec<Capture>,
    by_name: HashMap<TableName, usize>,
    /// The selected tables that could never be captured.
    refusals: Vec<Refused>,
    snapshots: Snapshots,
    /// The current batch, without its records and position.
    batch: SourceBatch,
    batch_bytes: usize,
    /// Index of the capture of each output of the last batch.
    last_outputs: Vec<usize>,
    /// Time before which a batch waits for more changes.
    next_batch: Duration,
    next_check: Duration,
    /// Start of the scheduled repairs that are running.
    repairs_began: Option<Duration>,
    /// Time before which scheduled repairs start only for a user's barrier.
    next_repairs: Duration,
    status: Status,
    behind_ms: Option<u64>,
    barrier: Option<MarkedBarrier>,
}

/// A barrier for which the end of the log is marked.
struct MarkedBarrier {
    barrier: Barrier,
    is_reached: bool,
    /// Set while a user waits for the repairs that are scheduled before the mark.
    is_urgent: bool,
}

impl<D: Database> Session<D> {
    async fn open(
        settings: &Arc<Settings>,
        context: &Arc<SourceContext>,
        stored: Option<Position<D::Position>>,
    ) -> Result<Self, OperatorError> {
        let is_first = stored.is_none();
        let time = stored.as_ref().map_or(0, |stored| stored.time);
        let (log, changes, positions) = match stored {
            Some(stored) => (Some(stored.log), stored.changes, stored.tables),
            None => (None, 0, BTreeMap::new()),
        };
        let limited = positions.iter().filter(|(_, table)| table.is_limited);
        let parameters = Context {
            cluster: context.cluster,
            runtime: context.runtime.clone(),
            connector: context.connector.clone(),
            settings: settings.clone(),
            scope: settings.scope::<D>(),
            limited: Vec::from_iter(limited.filter_map(|(name, _)| TableName::parse(name, ""))),
            committed: Committed(context.handle.committed()),
            handle: context.handle.clone(),
        };
        let (database, log) = D::open(&parameters, log).await?;
        let prefix = settings.prefix.as_ref().unwrap_or(&context.connector);
        let mut session = Self {
            database,
            context: context.clone(),
            settings: settings.clone(),
            scope: parameters.scope,
            encoder: Encoder::new::<D>(settings.format, prefix),
            log,
            changes,
            time,
            captures: Vec::new(),
            by_name: HashMap::new(),
            refusals: Vec::new(),
            snapshots: Snapshots::default(),
            batch: SourceBatch::default(),
            batch_bytes: 0,
            last_outputs: Vec::new(),
            next_batch: Duration::ZERO,
            next_check: Duration::ZERO,
            repairs_began: None,
            next_repairs: Duration::ZERO,
            status: Status::default(),
            behind_ms: None,
            barrier: None,
        };
        if let Err(error) = session.open_tables(positions, is_first).await {
            session.database.close().await;
            return Err(error);
        }
        let checks = context.handle.checks();
        checks.offer(&session.snapshots.requests.sender);
        Ok(session)
    }

    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        let began = self.elapsed();
        if began >= self.next_check {
            let is_reached = self.barrier.as_ref().is_some_and(|it| it.is_reached);
            let precedes_pass = is_reached && self.next_check.is_zero();
            self.check_catalog().await?;
            self.status = self.database.status().await?;
            let pause = (self.elapsed() - began) * CHECK_PAUSES;
            self.next_check = self.elapsed() + pause.clamp(CHECK_INTERVAL, CHECK_INTERVAL_MAX);
            if precedes_pass {
                // The status and the position must have the doubts from before the barrier.
                return Ok(self.take_batch());
            }
        }
        self.start_repairs();
        self.advance_barrier().await?;
        if self.snapshots.may_serve_check() && self.serve_check().await?.is_break() {
            return Ok(self.take_batch());
        }
        // Reading a topic commits the earlier batches, which must not split a transaction.
        let further = match self.changes {
            0 => self.captures.len() / TABLES_PER_CHUNK,
            _ => 0,
        };
        for left in (0..=further).rev() {
            if self.advance_snapshots().await?.is_continue() {
                self.follow_log(left > 0).await?;
            }
            if left == 0 || self.elapsed() >= self.next_check || !self.takes_another_chunk() {
                break;
            }
        }
        Ok(self.take_batch())
    }

    /// Passes a barrier once the returned batches have all rows before it, and marks the next one.
    async fn advance_barrier(&mut self) -> Result<(), OperatorError> {
        let lacks_rows = |capture: &Capture| capture.position.lacks_rows();
        let is_complete = self.changes == 0 && !self.captures.iter().any(lacks_rows);
        if let Some(marked) = self.barrier.take_if(|it| it.is_reached && is_complete) {
            self.context.handle.pass(marked.barrier).await?;
        }
        if let Some(barrier) = self.unmarked_barrier() {
            self.database.mark_end().await?;
            self.barrier = Some(MarkedBarrier {
                barrier,
                is_reached: false,
                is_urgent: self.context.handle.has_urgent_barrier(),
            });
        }
        Ok(())
    }

    fn unmarked_barrier(&self) -> Option<Barrier> {
        let barrier = self.context.handle.barrier();
        barrier.filter(|_| self.barrier.is_none())
    }

    /// Applies events until the batch is full, the log has no more, or other work is due.
    /// If the batch `has_room` for more chunks, its changes wait for the marker of the pending one.
    async fn follow_log(&mut self, has_room: bool) -> Result<(), OperatorError> {
        let deadline = self.next_check.min(self.next_chunk());
        // In a backlog every full batch ends inside a transaction, where the task cannot commit.
        let began_inside = self.changes > 0;
        while self.batch_bytes < BATCH_BYTES && !(began_inside && self.changes == 0) {
            let until = match (self.batch_bytes, self.changes) {
                (1.., 0) if has_room && self.snapshots.awaits_marker() => deadline,
                (1.., 0) => self.next_batch,
                _ => deadline,
            };
            let wait = until.saturating_sub(self.elapsed());
            let interval = if self.elapsed() < self.snapshots.requests.active_until {
                REQUEST_INTERVAL
            } else {
                BARRIER_INTERVAL
            };
            let Some(event) = self.database.next(wait.min(interval)).await? else {
                if wait > interval && self.unmarked_barrier().is_none() && !self.has_request() {
                    continue;
                }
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
        if matches!(
            event,
            Event::Change(_) | Event::Truncate { .. } | Event::Marker
        ) {
            self.advance_time();
        }
        match event {
            Event::Change(Change { ordinal, .. }) | Event::Truncate { ordinal, .. }
                if ordinal < self.changes => {}
            Event::Change(change) => return self.apply_change(change).await,
            Event::Truncate { table, ordinal } => {
                if let Some(index) = self.by_name.get(&table).copied() {
                    self.truncate(index, ordinal).await?;
                    return Ok(Break(()));
                }
            }
            Event::Reload(table) => {
                if let Some(index) = self.by_name.get(&table).copied() {
                    self.check_catalog().await?;
                    self.invalidate(
                        index,
                        "a statement has changed its rows without logging them",
                    );
                }
            }
            Event::Reshape(table) => {
                if let Some(index) = self.by_name.get(&table).copied() {
                    self.check_catalog().await?;
                    self.reshape(index, "its columns have changed");
                }
            }
            Event::Doubt(table, change) => {
                if let Some(index) = self.by_name.get(&table).copied() {
                    self.doubt(index, &change);
                }
            }
            Event::Renamed { table, old, new } => self.hold_renamed(&table, old, new).await?,
            Event::CatalogChanged => self.check_catalog().await?,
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
                self.write_chunk().await;
                return Ok(Break(()));
            }
            Event::End => {
                if let Some(marked) = &mut self.barrier {
                    marked.is_reached = true;
                }
                // A table that was created or altered before the barrier may need a snapshot.
                self.next_check = Duration::ZERO;
            }
            Event::Notice(message) => self.batch.notice = Some(message),
        }
        Ok(Continue(()))
    }

    async fn apply_change(&mut self, change: Change) -> Result<ControlFlow<()>, OperatorError> {
        let Some(index) = self.capture_of(&change.table).await? else {
            return Ok(Continue(()));
        };
        let now_ms = self.context.runtime.clock.now().0;
        self.behind_ms = Some(u64::try_from(now_ms - change.time_ms).unwrap_or(0));
        let new_key = self.captures[index].key_in_first_snapshot(&change.operation);
        let operation = if self.takes_change(index) {
            self.complete(index, change.operation).await?
        } else {
            None
        };
        self.snapshots.batch.changed.insert(index);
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
                now_ms: self.time,
                snapshot: "false",
                mark: None,
            };
            let encoded = self.encoder.change(&mut target, operation);
            let failure = encoded.err().map(|bad| layout.failure(&bad));
            capture.position.has_updates |=
                layout.is_keyless && !matches!(operation, Operation::Insert(_));
            let added = capture.records.payload_bytes() - bytes;
            self.batch_bytes += added;
            match failure {
                None => self.note_change(index, count, added).await,
                Some(failure) if self.holds_rows(index) => {
                    self.hold_row(index, format!("{}: {}", failure.place, failure.message));
                }
                Some(mut failure) => {
                    failure.message += " (correcting the row does not remove this change from the database's log: only the error policy gets past it)";
                    self.note_failure(index);
                    self.batch_bytes += failure.raw.len();
                    self.batch.failures.push(failure);
                    if self.context.policy == ErrorPolicy::Fail {
                        return Ok(Break(()));
                    }
                }
            }
        }
        if let Some(key) = new_key.filter(|_| self.captures[index].position.hold.is_some()) {
            self.captures[index].note_left_out(&key);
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
        // An update that moves a row into a publication's filter arrives as an insert.
        let mut no_row = None;
        let (layout, before, after, is_update) = match (&capture.logged, &mut operation) {
            (Some(layout), Operation::Update { before, after }) => (layout, before, after, true),
            (Some(layout), Operation::Insert(after)) => (layout, &mut no_row, after, false),
            _ => return Ok(Some(operation)),
        };
        if !layout.lacks_values(after) {
            return Ok(Some(operation));
        }
        let moves =
            |before: &Row| (layout.table.key.iter()).any(|at| before.get(*at) != after.get(*at));
        let has_new_key = before.as_ref().is_some_and(moves);
        // A placeholder refers to an earlier record of the key, which a snapshot may never write.
        let is_copied = capture.position.stage == Stage::Done && !capture.position.is_partial;
        let has_record = is_copied && is_update && !has_new_key;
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
        self.snapshots.discard_checked(index);
        Ok(before.take().filter(|_| has_new_key).map(Operation::Delete))
    }

    /// Returns the batch with the position after it, and reports the progress.
    fn take_batch(&mut self) -> SourceBatch {
        self.context.handle.report(self.progress());
        // A sweep must know of each partition that the chunks have lacked.
        if !std::mem::take(&mut self.snapshots.batch)
            .finished
            .is_empty()
        {
            self.next_check = Duration::ZERO;
        }
        let has_safe_defaults = self.context.handle.has_safe_defaults();
        let tables = (self.captures.iter()).map(|capture| {
            (
                capture.name.to_string(),
                capture.stored(&self.context.handle),
            )
        });
        let incomplete = (self.captures.iter())
            .filter(|capture| has_safe_defaults && capture.position.is_incomplete())
            .filter_map(|Capture { position, name, .. }| {
                let error = position.difference(&self.context.connector, name)?;
                Some((position.topic_id.clone(), error))
            });
        let has_tables = self.context.handle.has_tables();
        let held = self.captures.iter().filter(|_| has_tables);
        let held = held.filter_map(|Capture { position, name, .. }| {
            let error = position.hold_error(&self.context.connector, name)?;
            Some((position.topic_id.clone(), error))
        });
        let position = Position {
            held_topics: held.collect(),
            log: &self.log,
            changes: self.changes,
            time: self.time,
            tables: tables.collect(),
            incomplete_topics: incomplete.collect(),
        };
        let copied = self.captures.iter().filter(|it| it.position.lacks_rows());
        self.batch.snapshots = Vec::from_iter(copied.map(|capture| Snapshot {
            topic: capture.output,
            is_repeat: capture.position.coverage == Coverage::Complete
                && !capture.position.is_first,
        }));
        let has_records = |at: &usize| !self.captures[*at].records.is_empty();
        self.last_outputs = (0..self.captures.len()).filter(has_records).collect();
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

    /// Takes the timestamp of the next records. Joins order the topics by it, so it is the same for
    /// a whole transaction, and does not decrease on a node whose clock is behind.
    fn advance_time(&mut self) {
        if self.changes == 0 || self.time == 0 {
            let now = self.context.runtime.clock.now().0;
            if !(now..now + AHEAD_MS_MAX).contains(&self.time) {
                self.time = now;
            }
        }
    }

    /// Notes that a row has gone to the error policy, which can leave it out.
    fn note_failure(&mut self, index: usize) {
        if self.context.policy != ErrorPolicy::Fail {
            self.captures[index].position.coverage = Coverage::Unknown;
        }
    }

    fn elapsed(&self) -> Duration {
        self.context.runtime.clock.elapsed()
    }
}
