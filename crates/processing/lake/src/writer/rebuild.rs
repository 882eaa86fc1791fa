//! A rebuild writes all rows of a table again. It converts the rows that only the table has, reads
//! the log in ordinary passes, and publishes schema, files and progress in one commit. Until then
//! readers see the old table. After an error or a crash its cause still holds, so it starts again.

use super::cursor::Cursor;
use super::files::Files;
use super::follower::{Follower, Outcome};
use super::history::Converter;
use super::notes::Notes;
use super::pass::Pass;
use super::schedule::poll_interval;
use crate::checksums::Verified;
use crate::decimals::Scales;
use crate::evolve::stored_schema;
use crate::manifests::Live;
use crate::rewrite::Row;
use crate::scan::metadata;
use crate::{Error as TableError, Progress};
use millstream_schema::layout::OFFSET;
use millstream_task::Error;
use millstream_types::{ErrorKind, Offset, PartitionIndex};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The offsets below which a rebuild takes the rows from the old files.
type Ends = BTreeMap<PartitionIndex, Offset>;

impl Follower<'_> {
    /// Rebuilds the table for a user, which also clears its warnings.
    pub async fn rebuild(&mut self, accepts_loss: bool) -> Result<(), Error> {
        if self.beginning().cut > self.notes.cut {
            // This pass writes all rows again.
            return self.pass().await.map(drop);
        }
        self.look().await?;
        self.note_former_rows();
        self.note_compaction();
        let was_upsert = self.notes.form.as_ref().is_some_and(|form| form.is_upsert);
        let keeps_history = !was_upsert && !self.decoding.is_upsert;
        if !accepts_loss && !was_upsert && !keeps_history && self.has_history() {
            return Err(self.history_refusal());
        }
        // The rebuild forgets the positions, and with them that the log has lost records.
        let lost = self.keep_lost_rows().await?;
        self.prepare().await?;
        self.task.show_running();
        let rest = if accepts_loss {
            Notes {
                cut: self.notes.cut,
                ..Notes::default()
            }
        } else {
            self.notes.cleared()
        };
        self.notes = Notes {
            partitions: std::mem::take(&mut self.notes.partitions),
            misfits: std::mem::take(&mut self.notes.misfits),
            scales: Scales::new(),
            ..rest
        };
        self.begin(keeps_history.then_some(lost), accepts_loss)
            .await?;
        self.pass().await.map(drop)
    }

    /// Begins a rebuild that no user has asked for.
    pub async fn start_again(&mut self, keeps_history: bool, cause: &str) -> Result<(), Error> {
        self.require_no_rebuild(cause)?;
        tracing::info!(table = %self.writer.table.topic, cause, "a table is written again");
        self.prepare().await?;
        self.begin(keeps_history.then(Ends::new), false).await?;
        self.notes.rebuild_cause = Some(cause.to_owned());
        Ok(())
    }

    /// Begins to write an upsert table again, with these types for its `narrow` columns. Iceberg
    /// cannot change the scale of a column in place.
    pub async fn widen(&mut self, narrow: Scales) -> Result<(), Error> {
        if self.table.rebuild.is_none() {
            self.prepare().await?;
        }
        self.table.abandon_rebuild();
        let keeps_scales = self.writer.ports.cluster.all_nodes_keep_scales();
        for (name, scale) in narrow {
            let scale = if keeps_scales { scale } else { None };
            self.notes.scales.insert(name, scale);
        }
        self.begin(None, false).await?;
        self.notes.rebuild_cause = Some("a number did not fit the type of its column".to_owned());
        Ok(())
    }

    /// Commits the next records. If a rebuild has begun, it returns when that is published.
    pub async fn pass(&mut self) -> Result<Outcome, Error> {
        loop {
            let outcome = self.step().await?;
            let Some(rebuild) = &self.table.rebuild else {
                return Ok(outcome);
            };
            let lacks_rows = self.table.progress().partitions.iter().any(|(index, new)| {
                let old = rebuild.published.partitions.get(index);
                old.is_some_and(|old| new.next < old.next)
            });
            match outcome {
                Outcome::Full => {}
                Outcome::Blocked if lacks_rows => self.task.wait(poll_interval(&self.config)).await,
                _ => {
                    self.table.finish_rebuild().await?;
                    return Ok(outcome);
                }
            }
        }
    }

    pub fn require_no_rebuild(&self, cause: &str) -> Result<(), Error> {
        self.table.rebuild.as_ref().map_or(Ok(()), |_| {
            let message = format!("its rebuild starts again, because {cause}");
            Err(Error::new(ErrorKind::Unavailable, message))
        })
    }

    /// Ends a rebuild that has missed records whose rows the old table has.
    pub fn require_no_gap(&self, cursor: &Cursor) -> Result<(), Error> {
        let index = cursor.partition.partition;
        let rebuild = self.table.rebuild.as_ref();
        let old = rebuild.and_then(|rebuild| rebuild.published.partitions.get(&index));
        let Some((gap, _)) = cursor
            .gaps
            .first()
            .zip(old)
            .filter(|(gap, old)| gap.start < old.next)
        else {
            return Ok(());
        };
        let message = format!(
            "the log deleted offset {} of partition {index} before the rebuild had read it, so table {1} stays as it was; raise retention.hold.ms, and run `millstream lake rebuild {1}`",
            gap.start, self.writer.table.topic
        );
        Err(Error::new(ErrorKind::Invalid, message))
    }

    /// Holds the whole log until the next report, and removes the files of earlier attempts.
    async fn prepare(&mut self) -> Result<(), Error> {
        self.report()?;
        for (index, log) in &self.logs {
            self.task
                .show_position(*index, log.log_start, log.high_watermark);
        }
        let notice =
            "the table is being rebuilt; other engines see it as it was until that is complete";
        self.task
            .update(|status| status.notices.push(notice.to_owned()));
        if !self.table.is_moved() {
            self.maintain().await?;
        }
        Ok(())
    }

    /// Stages the rows that the log can't give again. `lost` has the ends of the partitions that
    /// have lost records, and is `None` if no row stays.
    async fn begin(&mut self, lost: Option<Ends>, accepts_loss: bool) -> Result<(), Error> {
        let old = self.table.progress().clone();
        let mut ends = Ends::new();
        let mut keeps_old_columns = false;
        for (index, log) in &self.logs {
            if let Some(((position, notes), lost)) = self.position(*index).zip(lost.as_ref()) {
                let known = lost.get(index).copied().unwrap_or(position.next);
                let end = (position.erased_to.min(known).max(log.log_start)).min(position.next);
                let has_bytes = self.decoding.keeps_bytes && position.raw_start() <= notes.start;
                keeps_old_columns |= notes.start < end && !has_bytes;
                ends.insert(*index, end);
            }
        }
        if lost.is_none() {
            self.notes = self.notes.cleared();
        }
        self.notes.last_bad_record = None;
        self.notes.form = Some(self.form());
        let had_misfits = !std::mem::take(&mut self.notes.misfits).is_empty();
        let files = self.table.files();
        let columns = self.decoding.columns(&self.notes.scales);
        self.table
            .start_rebuild(columns, &ends, keeps_old_columns)?;
        self.table.partition_by(self.time_transform()).await?;
        // Only a user's rebuild accepts a gap.
        if self.notes.last_gap.is_some() {
            for (index, position) in &mut self.table.progress.partitions {
                position.missed = old.partitions[index].missed;
            }
        }
        let mut former_ends = BTreeMap::new();
        for file in &files {
            for (index, end) in self.convert(file, &old, &ends, accepts_loss).await? {
                let known = former_ends.entry(index).or_insert(end);
                *known = end.max(*known);
            }
        }
        for (index, notes) in &mut self.notes.partitions {
            let end = former_ends.get(index).copied().unwrap_or_default();
            // Misfits without bytes are not counted again, so queries warn of their rows instead.
            notes.former_end = if had_misfits {
                end
            } else {
                notes.former_end.min(end)
            };
        }
        Ok(())
    }

    /// Stages the rows of an old file, and returns [`Converter::former_ends`].
    async fn convert(
        &mut self,
        file: &Live,
        old: &Progress,
        ends: &Ends,
        accepts_loss: bool,
    ) -> Result<BTreeMap<i32, Offset>, Error> {
        let first = self.table.bounds(file, OFFSET).0;
        if ends.values().all(|end| end.0 <= first) {
            return Ok(BTreeMap::new());
        }
        let ports = &self.writer.ports;
        let _turn = ports.lake.0.rewriting.lock().await;
        let ends = ends.clone();
        let converter = Converter {
            pass: Pass::new(ports, &self.decoding, Files::new(&self.table)?),
            layout: self.decoding.layout.clone(),
            keep: Arc::new(move |row: &Row| row.is_below(&ends)),
            progress: old.clone(),
            accepts_loss,
            former_ends: BTreeMap::new(),
        };
        let staged = self.table.staged.files.added.len();
        let converter = match self.scan(file, converter).await {
            Err(error @ TableError::Damaged { .. }) if accepts_loss => {
                tracing::warn!(%error, "a rebuild removes a damaged file from its table");
                self.table.staged.files.added.truncate(staged);
                let end = Offset(self.table.bounds(file, OFFSET).1.saturating_add(1));
                for position in self.table.progress.partitions.values_mut() {
                    position.whole_from = position.whole_from.max(end.min(position.next));
                }
                return Ok(BTreeMap::new());
            }
            Err(TableError::Damaged {
                table,
                object,
                problem,
            }) => {
                let loss = format!(
                    "the rows in {object}, which {problem}, and the log may no longer have them. Restore that file from a copy of the bucket"
                );
                return Err(TableError::Loss { table, loss }.into());
            }
            outcome => outcome?,
        };
        let mut tally = converter.pass.stage(&mut self.table, Vec::new()).await?;
        // The count sends queries to the log, which does not have these records.
        self.table.staged.clamped = 0;
        for (index, position) in &mut self.table.progress.partitions {
            position.add_bad(&tally.bad_offsets.remove(&index.0).unwrap_or_default());
        }
        self.notes.add(&mut tally, ports.runtime.clock.now());
        Ok(converter.former_ends)
    }

    /// Passes a file to `converter`. Its rows can be too large to hold, so full files are staged.
    async fn scan(
        &mut self,
        file: &Live,
        mut converter: Converter,
    ) -> Result<Converter, TableError> {
        let columns = stored_schema(self.table.metadata().current_schema())?;
        let folder = self.table.own_folder()?;
        let bytes = file.data.file.file_size_in_bytes();
        let file = Verified::open(&folder, file.data.name, bytes).await?;
        for group in 0..metadata(&file)?.num_row_groups() {
            if converter.pass.files.is_full() {
                let full = std::mem::replace(&mut converter.pass.files, Files::new(&self.table)?);
                full.stage(&mut self.table).await?;
            }
            converter = folder
                .scan_group(&file, Some(group), &columns, converter)
                .await?;
        }
        Ok(converter)
    }
}
