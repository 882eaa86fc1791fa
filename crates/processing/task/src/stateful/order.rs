//! Holds the records of a join back while a table of a database source is older than their commit.
//!
//! The timestamps of a source order the changes that are readable. They do not cover a commit
//! whose marker has not reached the table yet, nor a row that only has a later record, from a
//! snapshot or after compaction. So the task takes [`TableOffsets`] from the source's cut, and
//! limits all other cursors until the tables have reached them.
//!
//! A table that is new to a join is read up to a horizon first, so that records that are older than
//! its rows find them.

use super::StatefulMode;
use super::cursors::Cursor;
use super::task::StatefulTask;
use crate::Error;
use crate::source::cuts::TableOffsets;
use millstream_types::Offset;

impl StatefulTask<'_> {
    /// Finds the offsets that the tables need for the records that the streams have read.
    pub(super) async fn require_tables(&mut self) -> Result<(), Error> {
        // A view corrects its results, unless it has a lateness and so a second output.
        if self.plan.mode == StatefulMode::View && self.plan.outputs.len() == 1 {
            return Ok(());
        }
        self.require_cuts().await?;
        // A function sees a table as of each record, unless it has asked for the current rows.
        let is_versioned = self.plan.is_function() && self.plan.orders_tables();
        if self.has_new_tables
            && !is_versioned
            && self.cursors.iter().any(Cursor::has_stream_records)
        {
            self.require_new_tables().await?;
        }
        Ok(())
    }

    async fn require_cuts(&mut self) -> Result<(), Error> {
        let streams = self.cursors.iter().filter(|cursor| !cursor.is_table);
        let read_to: i64 = streams.map(|cursor| cursor.end.0).sum();
        let is_open = self.cursors.iter().any(|one| one.required.is_open());
        let tables = self.cursors.iter_mut().filter(|cursor| cursor.is_table);
        let tables = Vec::from_iter(tables);
        if tables.is_empty() || (read_to == self.required_for && !is_open) {
            return Ok(());
        }
        let cuts = &self.job.context.cuts;
        let ends = tables.iter().map(|it| (it.handle.input.partition, it.end));
        let ends = ends.collect();
        // Only the first call waits for a source whose first commit is still undecided.
        let is_first = std::mem::replace(&mut self.required_for, read_to) == 0;
        let offsets = cuts.of_tables(ends, is_first, self.has_new_tables).await?;
        for table in tables {
            let input = &table.handle.input;
            table.required = offsets.get(&input.partition).copied().unwrap_or_default();
            let warning = format!(
                "its records wait until the source of the table {:?} has copied all rows of a snapshot or of a large transaction; `millstream connector describe` shows the progress of that source, or why it is held back",
                input.topic
            );
            table.handle.progress.update(|task| {
                task.warnings.retain(|other| *other != warning);
                task.warnings
                    .extend(table.required.is_open().then_some(warning));
            });
        }
        Ok(())
    }

    /// Opens a horizon for the tables when the first record needs them.
    async fn require_new_tables(&mut self) -> Result<(), Error> {
        let sources = self.job.context.cuts.sources().await;
        let streams = self.plan.streams(&self.inputs);
        // The topics of one database source keep the order of its commits.
        let is_wanted = |cursor: &Cursor| {
            let source = sources.get(&cursor.handle.input.partition.topic);
            let is_shared =
                source.is_some() && streams.iter().all(|it| sources.get(&it.id) == source);
            cursor.is_table && !is_shared
        };
        if self.table_horizon.is_none() {
            let tables = self.cursors.iter().filter(|it| is_wanted(it));
            let mut tables = Vec::from_iter(tables.map(|it| it.handle.input.topic.clone()));
            tables.dedup();
            // The writers in a cycle can wait for this task.
            let is_cycle = self
                .job
                .repeats
                .all
                .pipeline()
                .feeds(&self.job.key, &tables);
            self.table_horizon =
                Some(self.open_horizon(Some(tables).filter(|it| !is_cycle && !it.is_empty())));
        }
        let Some(horizon) = &mut self.table_horizon else {
            return Ok(());
        };
        horizon.find_ends(&self.cursors, is_wanted).await?;
        for (at, cursor) in self.cursors.iter_mut().enumerate() {
            cursor.initial_end = match &horizon.ends {
                Some(ends) => ends.get(&at).copied().unwrap_or_default(),
                None if is_wanted(cursor) => TableOffsets::OPEN,
                None => Offset::ZERO,
            };
        }
        Ok(())
    }

    /// Stops all cursors except those of tables that have not reached their required offsets.
    pub(super) async fn limit_cursors(&mut self) -> Result<(), Error> {
        for cursor in &mut self.cursors {
            let has_append_times = cursor.has_append_times();
            let TableOffsets { applied, readable } = &mut cursor.required;
            if has_append_times {
                // These timestamps do not show the order of the commits.
                *applied = (*readable).max(*applied);
            } else if cursor.position.offset < *readable
                && let Some(compaction) = cursor.tombstones.compaction(&cursor.handle).await?
            {
                *applied = compaction.target.min(*readable).max(*applied);
            }
        }
        if self.cursors.iter().all(|one| one.awaited().is_none()) {
            self.has_new_tables &= !self.cursors.iter().any(Cursor::has_stream_records);
            return Ok(());
        }
        for cursor in &mut self.cursors {
            cursor.limit = Some(cursor.awaited().unwrap_or(Offset::ZERO));
        }
        Ok(())
    }
}

impl Cursor {
    /// Returns the offset of this table that the records of streams wait for. Buffered changes
    /// need no wait, because their timestamps order them.
    pub(super) fn awaited(&self) -> Option<Offset> {
        let TableOffsets { applied, readable } = self.required;
        let applied = applied.max(self.initial_end);
        let offset = self.position.offset;
        if offset < applied {
            return Some(applied);
        }
        let is_whole = self.is_at_target() && !self.required.is_open();
        (offset < readable && self.head().is_none() && !is_whole).then_some(readable)
    }
}
