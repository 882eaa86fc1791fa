//! Operator of one partition: writes each batch and its offset in one transaction.

use super::bisect::{self, RefusalRules};
use super::offsets::OffsetRow;
use super::pool::{Lease, Pool};
use super::replaced::Replaced;
use super::rows::Rows;
use super::target::{Mapped, Target};
use super::{Mode, Refusal, Session, Settings, Violation, foreign_keys};
use async_trait::async_trait;
use millstream_connect::changes::{Changes, Reader, RecordSchema, SCHEMA_DELAY_MAX, has_transform};
use millstream_connect::{
    ErrorPolicy, Failure, Operator, OperatorError, Outcome, Report, SinkContext,
};
use millstream_record::Columns;
use millstream_runtime::Backoff;
use millstream_types::{ErrorKind, LeaderEpoch, Offset};
use std::sync::Arc;
use std::time::Duration;

/// Interval at which a task checks that the target still has its offset and its table.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// An idle task waits half as long as it has been idle, up to this interval.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// Time until a check that has found a difference is repeated. A restore may be under way.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Wait for a related row after which the task looks whether later records replace the waiting ones.
const LOOK_AHEAD_WAIT: Duration = Duration::from_millis(500);
/// Wait for a related row after which the status shows it.
const QUIET_WAIT_MAX: Duration = Duration::from_secs(2);
/// Wait for a related row after which a foreign key in a cycle fails the record.
const CYCLE_WAIT_MAX: Duration = Duration::from_secs(5);
/// Wait for a related row after which an event is skipped or becomes a dead letter.
const ORPHAN_WAIT_MAX: Duration = Duration::from_secs(30);

/// Creates the operator of one partition, without I/O.
pub(super) fn writer<S: Session>(
    server: S::Server,
    settings: &Arc<Settings>,
    context: SinkContext,
) -> Box<dyn Operator> {
    let pool = context
        .shared
        .get_or_init(|| Pool::<S>::new(server, settings.connections));
    Box::new(Writer {
        reader: Reader::new(&context.topic, &context.schemas),
        offset_row: OffsetRow::new::<S>(settings, &context),
        stored: Offset(0),
        transaction: None,
        waiting: None,
        next_check: Duration::ZERO,
        active_at: Duration::ZERO,
        is_suspicious: false,
        target: Target::new(settings, pool, context),
    })
}

struct Writer<S: Session> {
    reader: Reader,
    offset_row: OffsetRow,
    /// Offset that the target has.
    stored: Offset,
    /// Connection with the rows of a processed batch that wait for their commit.
    transaction: Option<Lease<S>>,
    /// State of a batch that the task passes again.
    waiting: Option<Attempts>,
    next_check: Duration,
    /// Time of the last start or commit.
    active_at: Duration,
    /// Set if the last check has found a difference.
    is_suspicious: bool,
    target: Target<S>,
}

/// State of the attempts at one batch.
struct Attempts {
    began: Duration,
    /// Set while a schema for the records may still be on its way.
    expects_schema: bool,
    /// Cleared once a row that violates a foreign key fails.
    waits: bool,
    /// Set once no time limit can end the wait.
    is_unlimited: bool,
    replaced: Replaced,
}

/// Result of an attempt.
enum Attempt {
    /// The rows are in the open transaction, except for these.
    Written(Vec<Failure>),
    /// Rows of a source do not fit the schema that this node knows.
    Misfit,
    /// A row waits for another table, for this reason. With `is_for_good` the wait is over.
    Waits { reason: String, is_for_good: bool },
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
        self.target.drift.report = Some(report.clone());
        self.target.notes.report = Some(report);
    }

    async fn start_at(&mut self, committed: Offset) -> Result<Option<Offset>, OperatorError> {
        self.transaction = None;
        self.waiting = None;
        if let Some(report) = &self.target.drift.report {
            report.show_warnings().await?;
        }
        let fact = format!("offset of partition {}", self.target.context.partition);
        if committed > Offset(0) && self.target.remembers(&fact).await? {
            self.require_offset_row().await?;
        }
        self.target.drift.check_topic(&mut self.reader).await?;
        self.target.drift.has_key = self.target.drift.is_keyed().await?;
        let previous = self.stored;
        let pool = self.target.pool.clone();
        let mut lease = pool.lease().await?;
        let load = async {
            self.offset_row.complete_table(&mut *lease).await?;
            self.target.check_owner(&mut *lease).await?;
            if self.target.is_dropped(&mut *lease).await? {
                self.target.stop_at_lost_rows().await?;
            }
            let guard = pool.definitions.lock().await;
            self.offset_row.create_table(&mut *lease).await?;
            self.target.compare_identity(&mut *lease).await?;
            drop(guard);
            self.offset_row.load(&mut *lease, committed).await
        };
        self.stored = load.await.inspect_err(|_| pool.close_idle())?;
        pool.release(lease);
        // A restore of the database can have emptied the table.
        if self.stored < committed.max(previous) {
            self.target.store_filled(false).await?;
        }
        if self.offset_row.has_gone_back {
            self.target.warn(format!(
                "the topic has lost records that were written to table {}, and their rows stay. If the topic is compacted, `millstream connector snapshot {}` makes the table equal to it",
                self.target.name, self.target.context.connector
            )).await?;
            self.offset_row.has_gone_back = false;
        }
        self.target.remember(&fact).await?;
        self.active_at = self.target.context.runtime.clock.elapsed();
        self.postpone_check();
        Ok(Some(self.stored))
    }

    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        self.offset_row.observe(input);
        let clock = self.target.context.runtime.clock.clone();
        let waiting = self.waiting.take();
        let mut attempts = waiting
            .filter(|attempts| attempts.replaced.is_of(input))
            .unwrap_or_else(|| Attempts {
                began: clock.elapsed(),
                expects_schema: false,
                waits: true,
                is_unlimited: false,
                replaced: Replaced::new(input),
            });
        let newest_ms = input.timestamps.iter().copied().max().unwrap_or(0);
        let mut backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
        loop {
            let waited = clock.elapsed().saturating_sub(attempts.began);
            let age_ms = u64::try_from(clock.now().0.saturating_sub(newest_ms)).unwrap_or(0);
            attempts.expects_schema = waited.max(Duration::from_millis(age_ms)) < SCHEMA_DELAY_MAX;
            let attempt = self.attempt(input, &mut attempts).await?;
            let context = &self.target.context;
            match attempt {
                Attempt::Written(failures) => {
                    let outputs = Vec::new();
                    return Ok(Outcome { outputs, failures });
                }
                Attempt::Misfit => {
                    attempts.replaced.look_ahead(input, context).await;
                }
                Attempt::Waits { .. } if waited < LOOK_AHEAD_WAIT => {}
                Attempt::Waits {
                    reason,
                    is_for_good,
                } => {
                    let has_changed = attempts.replaced.look_ahead(input, context).await;
                    attempts.waits = has_changed || !is_for_good;
                    if attempts.waits && !has_changed && waited >= QUIET_WAIT_MAX {
                        self.waiting = Some(attempts);
                        return Err(self.wait_error(&reason));
                    }
                }
            }
            clock.sleep(backoff.next_delay()).await;
        }
    }

    fn retries_with_later_records(&self) -> bool {
        // The other table may need a row that comes after this batch. A wait with a time limit keeps
        // its batch, because a longer batch would start the time again.
        self.waiting.as_ref().is_some_and(|wait| wait.is_unlimited)
    }

    async fn commit(&mut self, next: Offset, epoch: LeaderEpoch) -> Result<(), OperatorError> {
        let pool = self.target.pool.clone();
        let has_rows = self.transaction.is_some();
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
        let commit = async {
            self.offset_row.commit(&mut *lease, next, epoch).await?;
            if has_rows {
                self.target.note_commit(&mut *lease).await?;
            }
            Ok::<_, OperatorError>(())
        };
        commit.await.inspect_err(|_| pool.close_idle())?;
        self.stored = next;
        self.active_at = self.target.context.runtime.clock.elapsed();
        self.next_check = self.next_check.min(self.active_at + CHECK_INTERVAL);
        pool.release(lease);
        self.is_suspicious = false;
        Ok(())
    }

    async fn tick(&mut self) -> Result<Option<Duration>, OperatorError> {
        if self.target.context.runtime.clock.elapsed() >= self.next_check {
            // The server may have closed an idle connection.
            let checked = match self.check().await {
                Err(error) if error.kind.is_retriable() => self.check().await,
                checked => checked,
            };
            // A restore may drop the database and create it again.
            checked.map_err(|error| match error.kind {
                ErrorKind::NotFound => OperatorError::new(ErrorKind::Unavailable, error.message),
                _ => error,
            })?;
        }
        self.target.drift.check_topic(&mut self.reader).await?;
        self.declare().await?;
        let now = self.target.context.runtime.clock.elapsed();
        let of_identity = self.target.drift.next_check(now);
        Ok(of_identity.into_iter().chain([self.next_check]).min())
    }

    async fn changed(&mut self) {
        self.reader.changed().await;
    }
}

impl<S: Session> Writer<S> {
    /// Fails while the target lacks the offset that the task has stored there. A new row would hide
    /// that its tables are as old as the missing one, and would collide with a restore.
    async fn require_offset_row(&mut self) -> Result<(), OperatorError> {
        let pool = &self.target.pool;
        let mut lease = pool.lease().await?;
        let exists = self.offset_row.exists(&mut *lease).await;
        let exists = exists.inspect_err(|_| pool.close_idle())?;
        pool.release(lease);
        if exists {
            return Ok(());
        }
        let SinkContext {
            connector, topic, ..
        } = &self.target.context;
        let message = format!(
            "table {} no longer has the offset of topic {topic}, so the sink cannot tell which rows table {} has. It goes on when a restore brings the offset back, or when `url` leads to the earlier database again. Otherwise `millstream connector snapshot {connector}` empties the tables and writes them again, and `millstream connector reset {connector}` continues at a position of your choice",
            self.target.settings.offsets_table(),
            self.target.name
        );
        Err(OperatorError::new(ErrorKind::Unavailable, message))
    }

    /// Compares the target with the last commit, and acts on a difference that it finds twice.
    async fn check(&mut self) -> Result<(), OperatorError> {
        let pool = self.target.pool.clone();
        let mut lease = pool.lease().await?;
        let look = async {
            let stored = self.offset_row.peek(&mut *lease).await?;
            if stored == Some(self.stored) {
                self.target.compare_identity(&mut *lease).await?;
                self.target.check_truncation(&mut *lease).await?;
            }
            Ok::<_, OperatorError>((stored, self.target.is_dropped(&mut *lease).await?))
        };
        let (stored, is_dropped) = look.await.inspect_err(|_| pool.close_idle())?;
        pool.release(lease);
        let has_moved = stored != Some(self.stored);
        if (has_moved || is_dropped) && !self.is_suspicious {
            self.is_suspicious = true;
            self.next_check = self.target.context.runtime.clock.elapsed() + RECHECK_INTERVAL;
            return Ok(());
        }
        if has_moved {
            self.target.described = None;
            self.target.was_declared = false;
            return Err(self
                .offset_row
                .moved(ErrorKind::Fenced, self.stored, stored));
        }
        if is_dropped {
            self.target.stop_at_lost_rows().await?;
        }
        self.postpone_check();
        Ok(())
    }

    fn postpone_check(&mut self) {
        self.is_suspicious = false;
        let now = self.target.context.runtime.clock.elapsed();
        let idle = now.saturating_sub(self.active_at);
        self.next_check = now + (idle / 2).clamp(CHECK_INTERVAL, CHECK_INTERVAL_MAX);
    }

    /// Creates the table of a topic that has a schema, but no records yet. A column that the
    /// source excludes may bring no record either.
    async fn declare(&mut self) -> Result<(), OperatorError> {
        let Some(changes) = self.reader.declared() else {
            return Ok(());
        };
        let target = &mut self.target;
        if target.was_declared && !target.has_other_exclusions(&changes) {
            return Ok(());
        }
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

    async fn attempt(
        &mut self,
        input: &Columns,
        attempts: &mut Attempts,
    ) -> Result<Attempt, OperatorError> {
        // The first failure may come from an idle connection that the server has closed, from a
        // table that has changed, or from a row. A careful second attempt handles all of these.
        match self.write(input, OnRefusal::Abort, attempts).await {
            Err(error) if !matches!(error.kind, ErrorKind::Fenced | ErrorKind::Timeout) => {
                self.write(input, OnRefusal::Bisect, attempts).await
            }
            written => written,
        }
    }

    /// Writes a batch. Its transaction stays open if the result is [`Attempt::Written`].
    async fn write(
        &mut self,
        input: &Columns,
        on_refusal: OnRefusal,
        attempts: &mut Attempts,
    ) -> Result<Attempt, OperatorError> {
        // The connection comes first, so that waiting tasks hold no decoded records.
        let mut lease = self.target.pool.lease().await?;
        let refusal = match self.apply(&mut lease, input, on_refusal, attempts).await {
            Ok(written @ Attempt::Written(_)) => {
                self.transaction = Some(lease);
                return Ok(written);
            }
            Ok(attempt) => {
                self.target.pool.release(lease);
                return Ok(attempt);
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
        attempts: &mut Attempts,
    ) -> Result<Attempt, Refusal> {
        let mut failures = Vec::new();
        let records = self.reader.read(input, &mut failures);
        self.target.latest = self.reader.declared().map(|it| it.value);
        let runs = Changes::split(&records, |schema| self.left_out(schema), &mut failures);
        let is_ahead = |run: &Changes<'_>| run.has_unknown_fields && run.value.is_of_source();
        if attempts.expects_schema && runs.iter().any(is_ahead) {
            return Ok(Attempt::Misfit);
        }
        // New rows would hide that the table was truncated.
        let now = self.target.context.runtime.clock.elapsed();
        if (self.target.drift.has_key || now > self.active_at + CHECK_INTERVAL * 2)
            && (self.target.has_other_identity(session).await?
                || self.target.has_lost_rows(session).await?)
            && self.offset_row.peek(session).await? == Some(self.stored)
        {
            self.target.check_truncation(session).await?;
            let pool = self.target.pool.clone();
            let _guard = pool.definitions.lock().await;
            self.target.compare_identity(session).await?;
        }
        // MySQL commits at each change of a table, so these come before the transaction.
        let mut all_mapped = Vec::new();
        for changes in &runs {
            all_mapped.extend(self.map(session, changes, &mut failures).await?);
        }
        if let Some(mapped) = all_mapped.iter().find(|mapped| self.cascades(mapped)) {
            foreign_keys::refuse_chains(session, &mapped.table).await?;
            let context = &self.target.context;
            attempts.replaced.look_ahead(input, context).await;
        }
        self.offset_row.begin(session, self.stored).await?;
        for mapped in &all_mapped {
            let run = (input, mapped, on_refusal);
            let Some(attempt) = self
                .write_run(session, run, attempts, &mut failures)
                .await?
            else {
                continue;
            };
            // Versions of rows can be written again, and the other table may wait for them.
            let keeps = matches!(attempt, Attempt::Waits { .. })
                && all_mapped
                    .iter()
                    .all(|one| self.target.is_by_record_key(one));
            let end = if keeps { S::COMMIT } else { S::ROLLBACK };
            session.run("end a transaction", end).await?;
            return Ok(attempt);
        }
        self.target.allow_empty(session).await?;
        Ok(Attempt::Written(failures))
    }

    /// Returns the fields outside of a schema that get no column, or `None` for all of them.
    fn left_out(&self, schema: &RecordSchema) -> Option<Vec<String>> {
        let context = &self.target.context;
        // A source's next schema is on its way, or its table has dropped the column again.
        if schema.is_of_source() && !has_transform(context) {
            return None;
        }
        // A view, which is the only writer of its topic, replaces the rows with its former columns.
        let is_view = context.is_compacted
            && context.topics.check_writable(&context.topic).is_err()
            && !context.topics.is_copy(&context.topic);
        Some(if is_view {
            self.reader.registered_names()
        } else {
            Vec::new()
        })
    }

    /// Maps changes to the table, or adds a failure for each.
    async fn map<'a>(
        &mut self,
        session: &mut S,
        changes: &'a Changes<'a>,
        failures: &mut Vec<Failure>,
    ) -> Result<Option<Mapped<'a>>, OperatorError> {
        if changes.iter().next().is_none() {
            return Ok(None);
        }
        let drift = &mut self.target.drift;
        drift.note_rows(changes.has_envelopes && !changes.key.fields.is_empty());
        drift.check_topic(&mut self.reader).await?;
        self.target
            .warn_of_lost_values(changes, self.stored)
            .await?;
        let reason = match self.target.map(session, changes, self.stored).await? {
            Ok(mapped) => return Ok(Some(mapped)),
            Err(reason) => reason,
        };
        // A table that does not exist has no row to delete.
        let is_missing = self.target.described.is_none();
        let entries = changes.iter().map(|change| change.entry);
        let failed = entries.filter(|entry| !(entry.is_delete && is_missing));
        failures.extend(failed.map(|entry| Failure {
            input: entry.input,
            message: reason.clone(),
        }));
        Ok(None)
    }

    /// Writes the changes with one schema. Returns the result of the attempt if it ends here.
    async fn write_run(
        &mut self,
        session: &mut S,
        (input, mapped, on_refusal): (&Columns, &Mapped<'_>, OnRefusal),
        attempts: &mut Attempts,
        failures: &mut Vec<Failure>,
    ) -> Result<Option<Attempt>, Refusal> {
        let mut misfits = Vec::new();
        let rows = Rows::new(mapped, self.target.context.skips_repeats, &mut misfits);
        for column in &rows.rounded {
            self.target.notes.warn_of_rounding(column).await?;
        }
        if rows.has_former_keys {
            self.target.warn_of_former_keys().await?;
        }
        let has_versions = self.target.is_by_record_key(mapped);
        let is_of_source = mapped.changes.value.is_of_source();
        if on_refusal == OnRefusal::Bisect || !misfits.is_empty() {
            attempts.replaced.compare_within(input);
        }
        let replaced = &attempts.replaced;
        let doubts = is_of_source && (attempts.expects_schema || !replaced.has_looked_ahead);
        misfits.retain(|misfit| !(is_of_source && has_versions && replaced.has(misfit.input)));
        if doubts && !misfits.is_empty() {
            return Ok(Some(Attempt::Misfit));
        }
        failures.append(&mut misfits);
        let stops = self.target.context.policy == ErrorPolicy::Fail;
        let stop = failures.iter().map(|failure| failure.input).min();
        // The children of a row that comes back may be written already, and would be lost.
        let keeps_returning = self.cascades(mapped);
        let is_chosen = |at: &usize| {
            let entry = rows.entries[*at];
            let is_after_stop = stops && stop.is_some_and(|stop| entry.input >= stop);
            !(is_after_stop || (keeps_returning && entry.is_delete && replaced.has(entry.input)))
        };
        let chosen: Vec<usize> = (0..rows.entries.len()).filter(is_chosen).collect();
        if on_refusal == OnRefusal::Abort {
            if bisect::write(session, &rows, &chosen).await? {
                self.target.warn_of_left_out_rows(session, &rows).await?;
            }
            return Ok(None);
        }
        let rules = RefusalRules {
            stops,
            waits: attempts.waits,
            replaced: has_versions.then_some(replaced),
            has_former_types: is_of_source,
        };
        let refused = rules.run(session, &rows, chosen).await?;
        if refused.has_left_out {
            self.target.warn_of_left_out_rows(session, &rows).await?;
        }
        if let Some(reason) = refused.waiting {
            let clock = &self.target.context.runtime.clock;
            let waited = clock.elapsed().saturating_sub(attempts.began);
            let drops_orphans = !stops && !is_of_source;
            let is_for_good = (drops_orphans && waited >= ORPHAN_WAIT_MAX)
                || (waited >= CYCLE_WAIT_MAX
                    && foreign_keys::names_cycle(session, &mapped.table, &reason).await?);
            attempts.is_unlimited = !drops_orphans && !is_for_good && waited >= CYCLE_WAIT_MAX;
            return Ok(Some(Attempt::Waits {
                reason,
                is_for_good,
            }));
        }
        if doubts && refused.rows.iter().any(|row| row.1 == Violation::Type) {
            return Ok(Some(Attempt::Misfit));
        }
        for (input, violation, reason) in refused.rows {
            let message = bisect::explain::<S>(mapped, violation, &reason);
            failures.push(Failure { input, message });
        }
        Ok(None)
    }

    /// Returns whether deletes among the changes reach into other tables.
    fn cascades(&self, mapped: &Mapped<'_>) -> bool {
        !mapped.table.cascades.is_empty()
            && self.target.is_by_record_key(mapped)
            && mapped.changes.iter().any(|change| change.entry.is_delete)
    }

    fn wait_error(&self, reason: &str) -> OperatorError {
        let message = format!(
            "table {} waits for a change of another table: {reason}; the sink goes on when that table has it. If no topic will bring it, change that table yourself, or drop the foreign key",
            self.target.name
        );
        OperatorError::new(ErrorKind::Unavailable, message)
    }
}
