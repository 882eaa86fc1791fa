//! The inputs of a stateful task: reads their partitions, and finds the offsets of the tables that
//! [`super::merge`] needs for the records of the streams.

use super::StatefulPlan;
use super::cursors::{Cursor, fronts};
use super::horizon::OpenHorizon;
use super::merge::{Choice, CutRequest, Join, Merge};
use super::shards::Assignment;
use crate::runner::Runner;
use crate::source::cuts::{Cuts, TableOffsets};
use crate::{Error, TopicView};
use futures::future::try_join_all;
use millstream_types::Offset;

pub(super) struct Inputs {
    /// Topic of each input of the plan.
    pub topics: Vec<TopicView>,
    /// The same topics at the last change that has woken the task.
    pub last_seen: Vec<Option<TopicView>>,
    pub assignment: Assignment,
    /// Cursors of the shard's partitions. Those of one input are in the order of their partitions.
    pub cursors: Vec<Cursor>,
    /// It knows each cursor by its index.
    pub merge: Merge,
    /// Horizon up to which new tables are read before the first lookup.
    pub table_horizon: Option<OpenHorizon>,
}

impl Inputs {
    pub fn new(topics: Vec<TopicView>, assignment: Assignment, join: Join) -> Self {
        Self {
            last_seen: topics.iter().cloned().map(Some).collect(),
            topics,
            assignment,
            cursors: Vec::new(),
            merge: Merge::new(join),
            table_horizon: None,
        }
    }

    /// `is_new` is set if no record was joined with the cursor's input yet.
    pub fn add(&mut self, cursor: Cursor, is_new: bool) {
        self.merge.add(cursor.is_table, is_new);
        self.cursors.push(cursor);
    }

    pub fn choose(&self) -> Option<Choice> {
        self.merge.next(fronts(&self.cursors))
    }

    /// Returns whether an input that is not a table has records that are not processed.
    pub fn has_backlog(&self) -> bool {
        self.cursors.iter().any(|it| !it.is_table && it.is_behind())
    }

    /// Fills the empty buffers. Tables are read last, so that a record finds every change that was
    /// written before it.
    pub async fn fill(&mut self, runner: &Runner, plan: &StatefulPlan) -> Result<(), Error> {
        self.merge.lift_limits();
        self.read_all(runner, plan).await?;
        // Only a table with an empty buffer can cause another pass.
        while self.free_cursors().any(|it| self.may_lack_records(it)) {
            self.read_all(runner, plan).await?;
        }
        self.check_times().await?;
        let has_records = self.cursors.iter().any(Cursor::has_stream_records);
        self.merge.set_limits(fronts(&self.cursors), has_records);
        Ok(())
    }

    /// Returns whether a stream must be read before the buffered changes of tables are applied. A
    /// record that was written during a slow read of a table would otherwise see later changes.
    fn may_lack_records(&self, cursor: &Cursor) -> bool {
        self.merge.join().is_by_time()
            && !cursor.is_table
            && cursor.front().head.is_none()
            && cursor.is_older_than(&self.cursors)
    }

    async fn read_all(&mut self, runner: &Runner, plan: &StatefulPlan) -> Result<(), Error> {
        self.read(|cursor| !cursor.is_table).await?;
        if let Some(request) = self.merge.request_cuts(fronts(&self.cursors)) {
            self.require_cuts(&runner.context.cuts, request).await?;
        }
        let has_records = self.cursors.iter().any(Cursor::has_stream_records);
        if has_records && self.merge.needs_horizon() {
            self.require_new_tables(runner, plan).await?;
        }
        self.read(|cursor| cursor.is_table).await
    }

    /// Returns whether the buffers must be filled after a batch of this cursor.
    pub fn needs_fill(&self, at: usize) -> bool {
        let cursor = &self.cursors[at];
        let is_outdated = || cursor.is_older_than(&self.cursors);
        self.merge.needs_fill(at, cursor.front(), is_outdated) || self.may_lack_records(cursor)
    }

    /// Returns the cursors that the merge does not hold back.
    pub fn free_cursors(&self) -> impl Iterator<Item = &Cursor> {
        let all = self.cursors.iter().enumerate();
        let free = all.filter(|(at, it)| self.merge.wait(*at, it.position.offset).is_none());
        free.map(|(_, cursor)| cursor)
    }

    async fn read(&mut self, is_wanted: fn(&Cursor) -> bool) -> Result<(), Error> {
        let mut reads = Vec::new();
        for (at, cursor) in self.cursors.iter_mut().enumerate() {
            if is_wanted(cursor) && self.merge.wait(at, cursor.position.offset).is_none() {
                reads.push(cursor.fill());
            }
        }
        try_join_all(reads).await.map(drop)
    }

    async fn require_cuts(&mut self, cuts: &Cuts, request: CutRequest) -> Result<(), Error> {
        let tables = self.cursors.iter().enumerate();
        let tables = Vec::from_iter(tables.filter(|(_, cursor)| cursor.is_table));
        let ends = tables
            .iter()
            .map(|(_, it)| (it.handle.input.partition, it.end));
        let ends = ends.collect();
        let offsets = cuts
            .of_tables(ends, request.is_first, request.has_new_tables)
            .await?;
        for (at, table) in tables {
            let input = &table.handle.input;
            let cut = offsets.get(&input.partition).copied().unwrap_or_default();
            // A replay stops in a table that it also reads as a stream.
            let context = &table.handle.job.context;
            let required = TableOffsets {
                applied: input.bounded(context, cut.applied),
                readable: input.bounded(context, cut.readable),
            };
            self.merge.require(at, required);
            let warning = format!(
                "its records wait until the source of the table {:?} has copied all rows of a snapshot or of a large transaction; `millstream connector describe` shows the progress of that source, or why it is held back",
                input.topic
            );
            table.handle.progress.update(|task| {
                task.warnings.retain(|other| *other != warning);
                task.warnings.extend(required.is_open().then_some(warning));
            });
        }
        Ok(())
    }

    /// Opens a horizon for the tables when the first record needs them.
    async fn require_new_tables(
        &mut self,
        runner: &Runner,
        plan: &StatefulPlan,
    ) -> Result<(), Error> {
        let sources = runner.context.cuts.sources().await;
        let streams = plan.streams(&self.topics);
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
            let pipeline = runner.repeats.all.pipeline();
            let is_cycle = pipeline.feeds(&runner.deployment.key, &tables);
            self.table_horizon =
                Some(runner.open_horizon(Some(tables).filter(|it| !is_cycle && !it.is_empty())));
        }
        let Some(horizon) = &mut self.table_horizon else {
            return Ok(());
        };
        horizon.find_ends(&self.cursors, is_wanted).await?;
        for (at, cursor) in self.cursors.iter().enumerate() {
            let end = match &horizon.ends {
                Some(ends) => ends.get(&at).copied().unwrap_or_default(),
                None if is_wanted(cursor) => TableOffsets::OPEN,
                None => Offset::ZERO,
            };
            self.merge.set_initial_end(at, end);
        }
        Ok(())
    }

    /// Finds the changes of tables whose timestamps do not show the order of their commits.
    async fn check_times(&mut self) -> Result<(), Error> {
        for (at, cursor) in self.cursors.iter_mut().enumerate() {
            if cursor.has_append_times() {
                self.merge.distrust_times(at, TableOffsets::OPEN);
            } else if self.merge.is_short(at, cursor.position.offset)
                && let Some(compaction) = cursor.tombstones.compaction(&cursor.handle).await?
            {
                self.merge.distrust_times(at, compaction.target);
            }
        }
        Ok(())
    }
}
