//! An open table that follows its topic: commits, upkeep, and the repairs after the log or the schema
//! has changed.

use super::cursor::Cursor;
use super::decoding::Decoding;
use super::files::Files;
use super::notes::{COMPACTED, Change, Form, Notes, PartitionNotes, former_rows};
use super::pass::{Pass, Tally};
use super::publication::Publication;
use super::report::{Former, Report};
use super::schedule::{Backlog, duration, poll_interval};
use super::{Writer, internal, topic_deleted};
use crate::decimals::Scales;
use crate::{Advance, Claim, Decimals, Position, Retention, Table};
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use iceberg::spec::Transform;
use millstream_connect::History;
use millstream_schema::LatestIds;
use millstream_task::{
    Bounds, Error, LakeContent, LakeRebuild, LakeTask, TombstoneWatch, TopicView,
};
use millstream_types::{Beginning, ErrorKind, Offset, PartitionIndex, TopicConfig, TopicPartition};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// Assumed size of a record until a pass has measured it.
const RECORD_BYTES: u64 = 1024;

/// Longest sleep of a writer whose topic is being replaced. The release ends it.
const RELEASE_WAIT: Duration = Duration::from_secs(3600);

type Logs = BTreeMap<PartitionIndex, Bounds>;

/// End of a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The table has all that the log had at the start of the pass.
    Complete,
    /// The next pass can follow at once.
    Full,
    /// A partition could not be read to its end yet.
    Blocked,
}

pub(super) struct Follower<'a> {
    pub writer: &'a Writer,
    pub task: &'a LakeTask<'a>,
    pub table: Table,
    pub config: Arc<TopicConfig>,
    pub decoding: Decoding,
    pub notes: Notes,
    /// Readable offsets at the last look.
    pub logs: Logs,
    /// Changes of the topic's `cleanup.policy` at the last look.
    policy_changes: u64,
    /// Set once the positions were compared with the history of the log.
    is_compared: bool,
    content: LakeContent,
    former: Former,
    /// Columns whose numbers the table has as text.
    text_numbers: Vec<String>,
    /// Start of the last pass, on the process clock.
    passed_at: Duration,
    record_bytes: u64,
    /// Damaged files that the upkeep has found.
    problems: Vec<String>,
    /// Set if the topic has `lake.glue.database`.
    glue: Option<Publication>,
}

impl<'a> Follower<'a> {
    pub async fn open(writer: &'a Writer, task: &'a LakeTask<'a>) -> Result<Self, Error> {
        let ports = &writer.ports;
        let config = writer.writable_config()?;
        let decoding = Decoding::latest(&writer.table.topic, &config, &*ports.schemas)?;
        let claim = Claim {
            table: writer.table.clone(),
            columns: decoding.columns(&Scales::new()),
        };
        let table = Table::open(&ports.lake, claim).await?;
        Ok(Self {
            writer,
            task,
            notes: Notes::of(table.progress()),
            table,
            config,
            decoding,
            logs: Logs::new(),
            policy_changes: 0,
            is_compared: false,
            content: LakeContent::default(),
            former: Former::default(),
            text_numbers: Vec::new(),
            passed_at: Duration::ZERO,
            record_bytes: RECORD_BYTES,
            problems: Vec::new(),
            glue: None,
        })
    }

    pub async fn follow(&mut self) -> Result<Infallible, Error> {
        let mut outcome = Outcome::Full;
        let Writer { ports, table, .. } = self.writer;
        loop {
            let topic = ports.topics.topic(&table.topic);
            let schemas = ports.schemas.latest_ids(&table.topic);
            self.look().await?;
            self.report()?;
            let beginning = self.beginning();
            if beginning.run.is_some() {
                // Other engines see one switch, after all corrected records are written.
                self.task.show_running();
                let released = ports.topics.changed(&table.topic, topic.as_ref());
                self.task.wait_for(RELEASE_WAIT, released).await;
                continue;
            }
            let requests = self.task.requests();
            let is_due = self.is_due() || beginning.cut > self.notes.cut;
            if outcome != Outcome::Complete || !requests.is_empty() || is_due {
                outcome = self.pass().await?;
                self.report()?;
            }
            let has_upkeep = self.maintain().await?;
            self.report()?;
            self.task.show_running();
            if outcome == Outcome::Complete {
                self.task.serve(&requests);
            }
            match outcome {
                _ if has_upkeep => {}
                Outcome::Full => {}
                Outcome::Blocked => self.task.wait(poll_interval(&self.config)).await,
                Outcome::Complete => self.sleep(topic.as_ref(), schemas).await,
            }
        }
    }

    /// Waits for a deadline, for new records or leaders, or until the topic or its schemas differ
    /// from these.
    async fn sleep(&mut self, topic: Option<&TopicView>, schemas: LatestIds) {
        let Writer { ports, table, .. } = self.writer;
        let clock = &ports.runtime.clock;
        let now = clock.elapsed();
        let mut limit = self.backlog().sleep(&self.config);
        if let Some(glue) = self.glue.as_ref().filter(|it| it.warning.is_some()) {
            limit = limit.min(glue.retry_at.saturating_sub(now));
        }
        let mut events = vec![
            ports.topics.changed(&table.topic, topic),
            ports.schemas.changed(&table.topic, schemas),
        ];
        for (index, log) in &self.logs {
            let partition = self.partition(*index);
            events.push(ports.topics.elected(partition, log.leader_epoch));
            // The next look reports an error.
            let readable = ports.topics.readable(partition, log.high_watermark);
            events.push(Box::pin(readable.map(drop)));
        }
        let next_look = now + poll_interval(&self.config);
        let event = async move {
            FuturesUnordered::from_iter(events).next().await;
            clock.sleep(next_look.saturating_sub(clock.elapsed())).await;
        };
        self.task.wait_for(limit, event).await;
    }

    /// Reads the options and offsets of the topic.
    pub async fn look(&mut self) -> Result<(), Error> {
        let Writer { ports, table, .. } = self.writer;
        let topic = ports.topics.topic(&table.topic).ok_or_else(topic_deleted)?;
        self.policy_changes = ports.topics.policy_changes(table.topic_id);
        let config = self.writer.writable_config()?;
        let indexes = (0..topic.partitions).map(PartitionIndex);
        let mut reads = Vec::new();
        for index in indexes.clone() {
            reads.push(ports.topics.bounds(self.partition(index)));
        }
        self.logs = indexes.zip(try_join_all(reads).await?).collect();
        self.config = config;
        let now = ports.runtime.clock.now();
        for (index, position) in &self.table.progress().partitions {
            if let Some(log) = self.logs.get(index)
                && let Some(notes) = self.notes.partitions.get_mut(&index.0)
                && let Some(watch) = &mut notes.tombstones
            {
                watch.observe(now, position.next, log.high_watermark);
            }
        }
        Ok(())
    }

    fn is_due(&self) -> bool {
        for (index, log) in &self.logs {
            let Some((position, notes)) = self.position(*index) else {
                return true;
            };
            let has_old_rows = self.decoding.is_upsert && notes.start < log.log_start;
            if has_old_rows || position.leader_epoch < Some(log.leader_epoch) {
                return true;
            }
        }
        self.backlog().is_due(&self.config)
            || self.latest_id() != self.decoding.id
            || self.table.time_transform() != self.time_transform()
            || self.notes.policy_changes != self.policy_changes
    }

    fn backlog(&self) -> Backlog {
        let behind = self.logs.iter().filter_map(|(index, log)| {
            let (position, _) = self.position(*index)?;
            u64::try_from(log.high_watermark - position.next).ok()
        });
        let clock = &self.writer.ports.runtime.clock;
        Backlog {
            bytes: behind.sum::<u64>().saturating_mul(self.record_bytes),
            age: clock.elapsed().saturating_sub(self.passed_at),
            is_table_empty: self.content.files == 0 && self.content.bad_records == 0,
        }
    }

    /// Reads and commits the records of one pass.
    pub async fn step(&mut self) -> Result<Outcome, Error> {
        let Writer { ports, slots, .. } = self.writer;
        let _slot = slots.acquire().await.map_err(internal)?;
        self.passed_at = ports.runtime.clock.elapsed();
        // The first call is for new partitions, the second for the schemas of all new records.
        ports.cluster.catch_up().await?;
        self.look().await?;
        ports.cluster.catch_up().await?;
        self.follow_beginning().await?;
        self.remove_lost_rows().await?;
        self.follow_schema().await?;
        let mut cursors = self.cursors().await?;
        let pass = Pass::new(ports, &self.decoding, Files::new(&self.table)?);
        let mut pass = pass.read(ports, self.task, &mut cursors).await?;
        if let Some(dropped) = self.notes.newest_dropped.filter(|_| cursors.len() > 1) {
            pass = pass.recall(ports, self.task, &cursors, dropped).await?;
        }
        let narrow = std::mem::take(&mut pass.tally.narrow_columns);
        if self.decoding.is_upsert && (!narrow.is_empty() || self.notes.has_changed_numbers()) {
            self.widen(narrow).await?;
            return Ok(Outcome::Full);
        }
        if self.may_have_missed_tombstones(&cursors) {
            let cause = "compaction may have removed a tombstone before it was read; a higher delete.retention.ms avoids that";
            self.start_again(false, cause).await?;
            return Ok(Outcome::Full);
        }
        let starts = self.raise_starts(&mut cursors);
        cursors
            .iter()
            .try_for_each(|one| self.require_no_gap(one))?;
        let tally = pass.stage(&mut self.table, starts).await?;
        self.commit(&cursors, tally).await?;
        if let Some(damage) = cursors.iter().find_map(|cursor| cursor.damage.clone()) {
            self.report()?;
            return Err(damage);
        }
        Ok(if cursors.iter().any(Cursor::has_more) {
            Outcome::Full
        } else if cursors.iter().any(|cursor| cursor.next < cursor.end) {
            Outcome::Blocked
        } else {
            Outcome::Complete
        })
    }

    pub fn beginning(&self) -> Beginning {
        let Writer { ports, table, .. } = self.writer;
        let topic = ports.topics.topic(&table.topic);
        topic.map(|it| it.beginning).unwrap_or_default()
    }

    /// Begins a rebuild without the old rows if the topic was replaced.
    async fn follow_beginning(&mut self) -> Result<(), Error> {
        let beginning = self.beginning();
        if let Some(run) = beginning.run {
            let message = format!("it waits until the reprocessing of {run} has ended");
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        if beginning.cut > self.notes.cut {
            // The last look can be from before the cut.
            self.look().await?;
            if self.notes.form.is_some() {
                self.start_again(false, "its topic was reprocessed").await?;
            }
            self.notes.cut = beginning.cut;
        }
        Ok(())
    }

    /// Gives the table the latest columns and partitions, or begins a rebuild if they need one.
    async fn follow_schema(&mut self) -> Result<(), Error> {
        let Writer { ports, table, .. } = self.writer;
        if self.latest_id() != self.decoding.id {
            self.require_no_rebuild("its schema or cleanup.policy changed")?;
            let next = Decoding::latest(&table.topic, &self.config, &*ports.schemas)?;
            if let Some(form) = &mut self.notes.form
                && self.decoding.keeps_rows_in(&next)
            {
                form.decoder.clone_from(&next.id);
            }
            self.decoding = next;
        }
        if self.table.rebuild.is_some() {
            return Ok(());
        }
        self.decoding.keeps_bytes = self.config.lake_raw_enable && !self.config.compact;
        self.note_former_rows();
        self.note_compaction();
        let has_history = self.has_history();
        let transform = self.time_transform();
        let needs_other_files =
            transform != self.table.time_transform() && !self.table.files().is_empty();
        let form = self.notes.form.as_ref();
        match form.map_or(Change::Keep, |old| old.change_to(&self.form(), has_history)) {
            Change::Keep if needs_other_files => {
                let cause = "its lake.partition.by changed";
                self.start_again(true, cause).await
            }
            Change::Keep => {
                self.table.partition_by(transform).await?;
                let columns = self.decoding.columns(&self.notes.scales);
                Ok(self.table.set_columns(columns).await?)
            }
            Change::Convert(cause) => self.start_again(true, cause).await,
            Change::Clear(cause) => self.start_again(false, cause).await,
            Change::Refuse => {
                // The policy can also come from a node's settings, whose changes are not counted.
                if std::mem::replace(&mut self.notes.policy_changes, COMPACTED) != COMPACTED {
                    self.store_notes(&BTreeMap::new()).await?;
                }
                Err(self.history_refusal())
            }
        }
    }

    /// Notes the end of the rows that a new schema can change.
    pub fn note_former_rows(&mut self) {
        let form = self.notes.form.as_ref();
        if form.is_none_or(|form| form.decoder == self.decoding.id) {
            return;
        }
        self.notes.has_new_schema = true;
        self.notes.unknown_fields.clear();
        self.notes.has_unnamed_fields = false;
        self.notes.misfits.clear();
        for (index, position) in &self.table.progress().partitions {
            if let Some(notes) = self.notes.partitions.get_mut(&index.0) {
                notes.former_end = position.next;
            }
        }
    }

    /// Lets only the files of an append table count if its log was compacted for a while. Otherwise
    /// a rebuild would lose the rows of the removed records, and an erasure would miss them.
    pub fn note_compaction(&mut self) {
        let is_appended = !self.config.compact && !self.table.progress.is_upsert();
        if is_appended && self.notes.policy_changes != self.policy_changes {
            for position in self.table.progress.partitions.values_mut() {
                position.erased_to = position.next;
                position.exact_from = position.next;
            }
        }
    }

    /// Returns whether the table has rows below the start of the log.
    pub fn has_history(&self) -> bool {
        self.logs.iter().any(|(index, log)| {
            let found = self.position(*index);
            found.is_some_and(|(position, notes)| {
                notes.start < log.log_start.max(position.erased_to).min(position.next)
            })
        })
    }

    pub fn history_refusal(&self) -> Error {
        let message = format!(
            "its topic is compacted now, and an upsert table would lack the rows that the log has deleted, and have erased rows again: set cleanup.policy back to delete, or give these rows up with `millstream lake rebuild {} --accept-loss`",
            self.writer.table.topic
        );
        Error::new(ErrorKind::Invalid, message)
    }

    /// Returns the end of each partition whose later records the log has lost by a restore or an
    /// unclean election, and notes the snapshot that has their rows.
    pub async fn keep_lost_rows(&mut self) -> Result<BTreeMap<PartitionIndex, Offset>, Error> {
        let mut ends = BTreeMap::new();
        let mut lost = None;
        let mut erased = "";
        for (index, position) in &self.table.progress().partitions {
            let log = self.logs.get(index);
            let is_known = log.is_some_and(|log| position.leader_epoch == Some(log.leader_epoch));
            let end = match log {
                _ if position.origin.is_empty() || (self.is_compared && is_known) => position.next,
                Some(log) => {
                    let history = self.history(*index);
                    let end = history.resume_at(position.next, &position.origin, log.log_start);
                    end.await?
                }
                // A restore has brought the topic back with fewer partitions.
                None => Offset::ZERO,
            };
            if end < position.next {
                ends.insert(*index, end);
                if end < position.erased_to {
                    erased = " (erased rows can have returned: repeat the erasures)";
                }
                lost = Some(format!(
                    "offsets {end} to {} of partition {index}{erased}",
                    position.next.0 - 1
                ));
            }
        }
        self.is_compared = true;
        if let Some((lost, id)) = lost.zip(self.table.loaded().metadata.current_snapshot_id()) {
            self.notes.last_rollback = Some(lost);
            self.notes.kept_snapshots.insert(id);
        }
        Ok(ends)
    }

    async fn remove_lost_rows(&mut self) -> Result<(), Error> {
        let ends = self.keep_lost_rows().await?;
        if ends.is_empty() {
            return Ok(());
        }
        let cause = "its topic lost records by a restore or an unclean election";
        self.require_no_rebuild(cause)?;
        if self.notes.form.as_ref().is_some_and(|form| form.is_upsert) {
            return self.start_again(false, cause).await;
        }
        for (index, end) in &ends {
            if let Some(notes) = self.notes.partitions.get_mut(&index.0) {
                notes.last = None;
                notes.start = notes.start.min(*end);
            }
        }
        self.store_notes(&BTreeMap::new()).await?;
        Ok(self.table.rewind(&ends).await?)
    }

    async fn cursors(&self) -> Result<Vec<Cursor>, Error> {
        let ports = &self.writer.ports;
        let is_new = self.table.progress().partitions.is_empty();
        let mut cursors = Vec::new();
        for (index, log) in &self.logs {
            let partition = self.partition(*index);
            let (next, mut notes) = match self.position(*index) {
                Some((position, notes)) => (position.next, notes),
                None => {
                    // A partition that was added later has a gap if it no longer starts at 0.
                    let start = if is_new { log.log_start } else { Offset::ZERO };
                    let notes = PartitionNotes {
                        start,
                        ..PartitionNotes::default()
                    };
                    (start, notes)
                }
            };
            notes.former_end = notes.former_end.min(next);
            if self.decoding.is_upsert && notes.tombstones.is_none() {
                let compaction = ports.topics.compaction(partition).await?;
                let cleaned_to = compaction.map_or(Offset::ZERO, |state| state.cleaned_to);
                let now = ports.runtime.clock.now();
                notes.tombstones = Some(TombstoneWatch::new(now, cleaned_to));
            }
            let offsets = next..log.high_watermark;
            cursors.push(Cursor::new(partition, offsets, log.leader_epoch, notes));
        }
        Ok(cursors)
    }

    fn may_have_missed_tombstones(&self, cursors: &[Cursor]) -> bool {
        let now = self.writer.ports.runtime.clock.now();
        let retention = duration(self.config.delete_retention_ms).unwrap_or_default();
        cursors.iter().any(|cursor| {
            let both = cursor.notes.tombstones.zip(cursor.compacted_end);
            both.is_some_and(|(watch, end)| watch.may_have_missed(now, end, retention))
        })
    }

    /// An upsert table loses the rows that the log has deleted, as `latest(topic)` does. Returns the
    /// log starts if there can be such rows.
    fn raise_starts(&self, cursors: &mut [Cursor]) -> Vec<i64> {
        if !self.decoding.is_upsert {
            return Vec::new();
        }
        let mut has_moved = false;
        for (cursor, log) in cursors.iter_mut().zip(self.logs.values()) {
            let gap_ends = cursor.gaps.drain(..).map(|gap| gap.end);
            let start = gap_ends.fold(log.log_start, Offset::max);
            has_moved |= start > cursor.notes.start;
            cursor.notes.start = start.max(cursor.notes.start);
        }
        let starts = cursors.iter().map(|cursor| cursor.notes.start.0);
        starts.filter(|_| has_moved).collect()
    }

    async fn commit(&mut self, cursors: &[Cursor], mut tally: Tally) -> Result<(), Error> {
        let ports = &self.writer.ports;
        let clock = &ports.runtime.clock;
        let may_be_compacted = self.notes.policy_changes != self.policy_changes;
        self.notes.policy_changes = self.policy_changes;
        let mut advances = BTreeMap::new();
        for cursor in cursors {
            let index = cursor.partition.partition;
            let start = cursor.gaps.last().map_or(cursor.notes.start, |gap| gap.end);
            let cleaned_to = may_be_compacted.then_some(cursor.start);
            let advance = Advance {
                next: cursor.next,
                leader_epoch: Some(cursor.epoch),
                origin: self.history(index).origin(cursor.notes.last, cursor.epoch),
                skipped_to: start.max(cleaned_to.unwrap_or_default()),
                has_bytes: self.decoding.keeps_bytes,
                bad: tally.bad_offsets.remove(&index.0).unwrap_or_default(),
                missed: cursor
                    .gaps
                    .iter()
                    .map(|gap| (gap.end - gap.start).unsigned_abs())
                    .sum(),
            };
            let is_stored = self.position(index).is_some_and(|(stored, notes)| {
                stored.next == advance.next
                    && stored.leader_epoch == advance.leader_epoch
                    && stored.origin == advance.origin
                    && notes.start == cursor.notes.start
            });
            if !is_stored || cleaned_to.is_some() {
                advances.insert(index, advance);
            }
            if let Some(gap) = cursor.gaps.last() {
                let last = format!("{} to {} of partition {index}", gap.start, gap.end.0 - 1);
                self.notes.last_gap = Some(last);
            }
            self.notes.partitions.insert(index.0, cursor.notes);
        }
        self.notes.add(&mut tally, clock.now());
        let forks = ports.topics.forks(self.partition(PartitionIndex(0)));
        self.notes.fork = forks.last().map(|fork| fork.time);
        self.notes.is_partial |= self.notes.form.is_none();
        self.notes.is_partial &= cursors.iter().any(|cursor| cursor.next < cursor.end);
        self.notes.form = Some(self.form());
        // The watches of tombstones change all the time, and an idle topic commits nothing.
        let stored = Notes::of(self.table.progress());
        let is_same = stored.form == self.notes.form && stored.is_partial == self.notes.is_partial;
        if advances.is_empty() && is_same {
            return Ok(());
        }
        self.store_notes(&advances).await?;
        if let Some(average) = tally.bytes.checked_div(tally.records) {
            self.record_bytes = average.max(1);
        }
        let took = clock.elapsed().saturating_sub(self.passed_at);
        self.task
            .count([tally.records, tally.rows, tally.bad_records], took);
        Ok(())
    }

    pub async fn store_notes(
        &mut self,
        advances: &BTreeMap<PartitionIndex, Advance>,
    ) -> Result<(), Error> {
        let notes = serde_json::to_string(&self.notes).map_err(internal)?;
        self.table.set_notes(notes);
        Ok(self.table.commit(advances).await?)
    }

    /// Merges files and expires rows and snapshots. Returns whether more of that is due.
    pub async fn maintain(&mut self) -> Result<bool, Error> {
        let database = self.config.lake_glue_database.as_ref();
        if self.glue.as_ref().map(|glue| &glue.database) != database {
            self.glue = database.cloned().map(Publication::new);
        }
        if let Some(glue) = &mut self.glue {
            let Writer { ports, table, .. } = self.writer;
            glue.update(ports, &table.topic, self.table.loaded()).await;
        }
        let published = self.glue.as_ref().map(|glue| glue.location.clone());
        let retention = Retention {
            snapshots: duration(self.config.lake_snapshot_retention_ms).unwrap_or_default(),
            rows: duration(self.config.lake_retention_ms).filter(|_| !self.decoding.is_upsert),
            log_starts: self.log_starts(),
            deletes: duration(self.config.max_compaction_lag_ms),
            pins_all: published == Some(None),
            pinned: published.flatten(),
            kept: self.notes.kept_snapshots.clone(),
        };
        let maintained = self.table.maintain(&retention).await?;
        self.problems = maintained.problems;
        Ok(maintained.has_more)
    }

    pub fn report(&mut self) -> Result<(), Error> {
        // The log must not drop records for a position that is not published.
        if self.table.rebuild.is_some() {
            return Ok(());
        }
        let Writer { ports, table, .. } = self.writer;
        let progress = self.table.progress();
        if self.content.metadata_location != self.table.loaded().location {
            let snapshot = self.table.snapshot()?;
            let form = self.notes.form.clone().unwrap_or_else(|| self.form());
            let stored = snapshot.stored_schema()?;
            self.text_numbers = Decimals::kept_as_text(&self.decoding.layout.schema, &stored);
            self.former = Former {
                rows: former_rows(&snapshot, &self.decoding.id),
                columns: snapshot.leftover_columns(self.decoding.layout.schema.fields())?,
            };
            self.content = LakeContent {
                location: ports.lake.location(table),
                metadata_location: snapshot.metadata_location.clone(),
                is_upsert: form.is_upsert,
                kept_snapshots: self
                    .notes
                    .kept_snapshots
                    .iter()
                    .map(i64::to_string)
                    .collect(),
                has_schema: form.has_schema,
                committed_at: Some(snapshot.updated),
                files: snapshot.files.len() as u64,
                bytes: snapshot.bytes(),
                rows: snapshot.rows(),
                bad_records: snapshot.bad_records(),
                has_erased: !form.is_upsert
                    && progress.partitions.values().any(|it| it.erased_to.0 > 0),
            };
        }
        let mut has_former_rows = false;
        for (index, log) in &self.logs {
            let position = progress.partitions.get(index);
            let committed = position.map_or(log.log_start, |position| position.next);
            self.task
                .show_position(*index, committed, log.high_watermark);
            has_former_rows |=
                position.is_some_and(|one| one.exact_from > log.log_start.max(one.erased_to));
        }
        let report = Report {
            topic: &table.topic,
            notes: &self.notes,
            progress,
            metadata: &self.table.loaded().metadata,
            former: &self.former,
            bad_records: self.content.bad_records,
            keeps_bytes: self.decoding.keeps_bytes,
            text_numbers: &self.text_numbers,
            logs: &self.logs,
            has_former_rows: has_former_rows && !self.decoding.is_upsert,
            now: ports.runtime.clock.now(),
        };
        self.task.update(|status| {
            status.content.clone_from(&self.content);
            (status.warnings, status.notices) = report.messages();
            status.warnings.extend(self.problems.iter().cloned());
            let glue = self.glue.as_ref().and_then(|glue| glue.warning.clone());
            status.warnings.extend(glue);
            if let Some(LakeRebuild::Refused(reason)) = &self.writer.spec.rebuild {
                status
                    .notices
                    .push(format!("the last rebuild failed: {reason}"));
            }
        });
        Ok(())
    }

    pub fn form(&self) -> Form {
        Form {
            is_upsert: self.decoding.is_upsert,
            has_schema: self.decoding.layout.values.is_some(),
            decoder: self.decoding.id.clone(),
        }
    }

    /// Returns the transform of `lake.partition.by`. An upsert table has none, even if a node's
    /// default has made a topic with that option compacted.
    pub fn time_transform(&self) -> Option<Transform> {
        let name = self.config.lake_partition_by.as_ref()?;
        name.parse().ok().filter(|_| !self.decoding.is_upsert)
    }

    fn latest_id(&self) -> String {
        let Writer { ports, table, .. } = self.writer;
        Decoding::id(&table.topic, self.config.compact, &*ports.schemas)
    }

    pub fn position(&self, index: PartitionIndex) -> Option<(&Position, PartitionNotes)> {
        let position = self.table.progress().partitions.get(&index)?;
        let notes = self.notes.partitions.get(&index.0).copied();
        Some((position, notes.unwrap_or_default()))
    }

    fn log_starts(&self) -> BTreeMap<PartitionIndex, Offset> {
        let logs = self.logs.iter();
        logs.map(|(index, log)| (*index, log.log_start)).collect()
    }

    fn history(&self, index: PartitionIndex) -> History {
        History::new(self.writer.ports.topics.clone(), self.partition(index))
    }

    fn partition(&self, index: PartitionIndex) -> TopicPartition {
        TopicPartition::new(self.writer.table.topic_id, index)
    }
}
