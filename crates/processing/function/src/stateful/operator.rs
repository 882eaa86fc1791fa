//! The operator of a function with state or tables: passes each batch with the states of its keys,
//! and applies the changes when the call has succeeded.

mod calls;

use super::clock::{Clock, Reading};
use super::memory::{ShortageLimit, StateMemory};
use super::tables::Tables;
use super::{KeyState, Layout, STATE, SUMMARY, Summary};
use crate::values::Steps;
use crate::{Caller, FunctionSpec, Input, Ports, StateSpec, Time};
use async_trait::async_trait;
use calls::Setback;
use futures::future::BoxFuture;
use millstream_local_copy::Position;
use millstream_record::{Columns, Outcome};
use millstream_task::keyed::{DEADLINE, Disk, Entry, Index, Store, unreadable};
use millstream_task::{
    Condition, Deployment, DiskOperator, DiskUsage, Error, Frontier, InputPartition, MergedBatch,
    MergedResult, MergedStop, OperatorError, Origins, Page, Rejection, StateSink, StatefulOperator,
    TimeChange, TimerOperator,
};
use millstream_types::{ErrorKind, TimestampMs, TopicId};
use millstream_wasm::{Call, Processed};
use std::borrow::Cow;
use std::path::Path;
use std::sync::Arc;

/// Key of the state of a polling source.
const SOURCE_KEY: &[u8] = b"source";
/// A call is split if its states need more than the guest's memory divided by this.
const MEMORY_SHARES: u64 = 16;
/// Number of entries on disk that one flush reads for each kind of upkeep.
const UPKEEP_ENTRIES: usize = 16_384;
/// Number of records for a call while the memory is full.
const FULL_RECORDS_MAX: usize = 4096;

pub(crate) struct StatefulFunction {
    name: String,
    generation: u32,
    spec: FunctionSpec,
    options: StateSpec,
    ports: Ports,
    caller: Arc<Caller>,
    input_ids: Vec<TopicId>,
    store: Store,
    tables: Arc<Tables>,
    table_versions: Steps,
    disk: Option<Disk>,
    /// Set for a deployment. The state of a test or a dry run is small, and cannot move to disk.
    memory: Option<StateMemory>,
    /// Entries of the open transaction, which the disk gets after the commit.
    flushed: Vec<Entry>,
    origins: Origins,
    /// The clock at the start of the task's round.
    noted: Clock,
    /// Number of records for the next attempt. It shrinks after a batch with too many timers.
    prefix_max: usize,
    summary: Summary,
    committed: Summary,
}

impl StatefulFunction {
    pub fn new(
        ports: &Ports,
        deployment: &Deployment,
        spec: FunctionSpec,
        caller: Arc<Caller>,
    ) -> Self {
        // The task notices a deleted topic at its first read.
        let id = |name: &String| {
            ports
                .topics
                .topic(name)
                .map_or(TopicId::ZERO, |topic| topic.id)
        };
        let input_ids = spec.inputs.iter().map(id).collect();
        let tables = Vec::from_iter(spec.tables.iter().map(|name| (name.as_str(), id(name))));
        let tables = Arc::new(Tables::new(ports, &deployment.key.name, &tables));
        let options = spec.state.clone().unwrap_or_default();
        Self {
            name: deployment.key.name.clone(),
            generation: deployment.generation,
            store: Store::new(STATE.to_vec(), options.ttl_ms),
            spec,
            options,
            ports: ports.clone(),
            caller,
            input_ids,
            tables,
            table_versions: Steps::default(),
            disk: None,
            memory: None,
            flushed: Vec::new(),
            origins: Origins::default(),
            noted: Clock::default(),
            prefix_max: usize::MAX,
            summary: Summary::default(),
            committed: Summary::default(),
        }
    }

    pub(super) fn with_lease(mut self, limit: Arc<ShortageLimit>) -> Self {
        let memory = &self.ports.engine.runtime().memory;
        self.memory = Some(StateMemory::new(memory, &self.name, limit));
        self
    }

    fn is_event_time(&self) -> bool {
        self.options.time == Time::Event
    }

    fn reading(&self, now: TimestampMs) -> Reading<'_> {
        Reading {
            options: &self.options,
            topics: &self.spec.inputs,
            origins: &self.origins,
            now: now.0,
        }
    }

    fn frontier(&self) -> Option<Frontier> {
        if !self.is_event_time() || !self.summary.has_deadlines {
            return None;
        }
        let next_timer = self.store.next_timer();
        self.summary.clock.frontier(&self.options, next_timer)
    }

    /// Calls the guest, and changes nothing. With a `page`, that gets the outputs.
    async fn call(
        &self,
        input: &Input<'_>,
        call: Call<'_>,
        page: Option<&mut Page>,
    ) -> Result<Processed, Rejection> {
        let values = call.states.iter().filter_map(|state| state.value);
        let bytes = values.map(<[u8]>::len).sum::<usize>() as u64;
        if call.states.len() > 1 && bytes > self.spec.limits.memory_bytes / MEMORY_SHARES {
            return Err(Rejection::Batch(
                "the states are too large for one call".to_owned(),
            ));
        }
        let tables: Arc<dyn millstream_wasm::Tables> = self.tables.clone();
        let call = Call {
            is_event_time: self.is_event_time(),
            tables: Some(tables),
            ..call
        };
        let called = match page {
            Some(page) => self.caller.poll(input, &call, page).await,
            None => self.caller.call(input, &call).await,
        };
        // The guest has trapped at this error, which no record has caused.
        if let Some(error) = self.tables.take_error() {
            return Err(rejection(error.into()));
        }
        let processed = called.map_err(rejection)?;
        self.check_outputs(&processed.outcome).await?;
        Ok(processed)
    }

    /// Rejects a call with an output that its topic would refuse. The task would fail that record
    /// too, but only when the state contains it.
    async fn check_outputs(&self, outcome: &Outcome) -> Result<(), Rejection> {
        for output in &outcome.outputs {
            let topic = output.topic_name(&self.spec.outputs);
            if let Some((_, reason)) = self
                .ports
                .topics
                .refusals(topic, &output.records)
                .await
                .pop()
            {
                return Err(Rejection::Batch(format!(
                    "topic {topic:?} rejected its output: {reason}"
                )));
            }
        }
        Ok(())
    }

    /// Returns the memory for the state. Its default follows the node's memory, because one node
    /// may run all shards.
    fn limit(&self) -> usize {
        let shards = self.spec.shards.unwrap_or(1) as usize;
        let mut bytes = usize::try_from(self.spec.limits.state_bytes).unwrap_or(usize::MAX);
        if self.spec.limits.state_bytes == crate::LimitsSpec::default().state_bytes {
            let size = self.ports.engine.runtime().memory.size();
            bytes = bytes.min(size.function_state_bytes() / shards);
        }
        bytes.min(self.shortage_limit())
    }

    fn shortage_limit(&self) -> usize {
        let memory = self.memory.as_ref();
        memory.map_or(usize::MAX, StateMemory::limit_bytes)
    }

    /// Returns whether the node needs the state's memory, and the move to disk is not decided yet.
    fn must_give_way(&self) -> bool {
        self.summary.layout.is_none() && self.held_bytes() > self.shortage_limit()
    }

    /// Asks the node for the memory into which the next records let the state grow.
    async fn reserve(&self) -> Result<(), Error> {
        let Some(memory) = self.memory.as_ref().filter(|_| !self.must_give_way()) else {
            return Ok(());
        };
        match memory.reserve(self.state_bytes()).await {
            // Only this kind repeats a restore.
            Err(shortage) if !self.must_give_way() => Err(Error::new(
                ErrorKind::Unavailable,
                format!(
                    "the state of function {} cannot grow now: {shortage}",
                    self.name
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Tells the node the size of the state. A restore must not call it, because the state cannot
    /// move to disk before its end.
    fn record_size(&self) {
        if let Some(memory) = &self.memory {
            memory.record(self.state_bytes(), self.disk.is_none());
        }
    }

    fn held_bytes(&self) -> usize {
        self.store.held_bytes() + self.tables.held_bytes()
    }

    /// Returns whether a commit must free the memory. On disk, the copy has half of it.
    fn is_full(&self) -> bool {
        self.held_bytes() > self.limit() / if self.disk.is_some() { 2 } else { 1 }
    }

    /// Decides the move to disk. There it does a part of the work that no record waits for: a state
    /// that has expired is also deleted by the next record of its key.
    async fn upkeep(&mut self) -> Result<(), Error> {
        let ttl_ms = self.options.ttl_ms;
        if self.summary.layout.is_none() && self.is_full() {
            self.summary.layout = Some(Layout {
                ttl_ms,
                ..Layout::default()
            });
        }
        let Some(layout) = &mut self.summary.layout else {
            return Ok(());
        };
        layout.tables = self.tables.ids();
        if layout.ttl_ms != ttl_ms {
            layout.ttl_ms = ttl_ms;
            layout.unindexed_from = ttl_ms.map(|_| Vec::new());
        }
        let Some(disk) = &self.disk else {
            return Ok(());
        };
        disk.write(false).await?;
        self.tables.sweep(disk, UPKEEP_ENTRIES).await?;
        if let Some(from) = &layout.unindexed_from {
            layout.unindexed_from = self.store.index_ttl(from, UPKEEP_ENTRIES).await?;
        }
        if let Some(time) = self.summary.clock.time {
            let loading = self.store.load_due(Index::Expiries, time, UPKEEP_ENTRIES);
            loading.await?;
            self.store.expire(time);
        }
        Ok(())
    }

    fn flush_entries(&self, sink: &mut StateSink<'_>) {
        self.store.flush(sink);
        match (&self.committed.layout, &self.summary.layout) {
            (Some(_), _) => self.store.flush_deadlines(sink),
            (None, Some(_)) => self.store.flush_all_deadlines(sink),
            (None, None) => {}
        }
        self.tables.flush(sink);
        // The time moves with the node's clock while the inputs are idle, which needs no commit.
        let mut unchanged = self.committed.clone();
        unchanged.clock.time = unchanged.clock.time.and(self.summary.clock.time);
        if self.store.has_changes() || self.summary != unchanged {
            sink(SUMMARY, Some(self.summary.encode().as_bytes()));
        }
    }
}

#[async_trait]
impl StatefulOperator for StatefulFunction {
    fn restore(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        match key.strip_prefix(STATE) {
            Some(key) => self.store.restore(key, value),
            None if key == SUMMARY => {
                // A conversion deletes each entry before it writes the new one.
                self.committed = value.map(Summary::decode).transpose()?.unwrap_or_default();
                Ok(())
            }
            None if key.starts_with(DEADLINE) => Ok(()),
            None => self.tables.restore(key, value),
        }
    }

    async fn restored(&mut self) -> Result<(), Error> {
        self.reserve().await
    }

    fn start(&mut self, now: TimestampMs) -> Result<(), Error> {
        self.record_size();
        self.summary = self.committed.clone();
        self.noted = Clock::default();
        let StateSpec { key_by, time, .. } = self.options.clone();
        if !self.spec.has_state() || key_by != self.summary.key_by || time != self.summary.time {
            if self.summary.keys > 0 {
                return Err(self.summary.mismatch(&self.name));
            }
            self.summary = Summary {
                key_by,
                time,
                layout: self.summary.layout.take(),
                ..Summary::default()
            };
        }
        if self.spec.is_source() && self.summary.started_generation != Some(self.generation) {
            self.summary.started_generation = Some(self.generation);
            self.store.load_now(SOURCE_KEY)?;
            let state = self.store.get(SOURCE_KEY).cloned().unwrap_or_default();
            let timer = Some(now.0);
            self.store.set(SOURCE_KEY, KeyState { timer, ..state });
        }
        Ok(())
    }

    fn follow_time(&mut self, change: TimeChange) {
        match change {
            TimeChange::Origins(origins) => self.origins = origins,
            TimeChange::Note => self.noted = self.summary.clock.clone(),
            TimeChange::Pass(horizon) if self.is_event_time() => {
                let reached = self
                    .noted
                    .at_horizon(&self.reading(horizon.clock), &horizon);
                self.summary.clock.time = self.summary.clock.time.max(reached);
            }
            TimeChange::Pass(_) | TimeChange::Idle(..) => {}
        }
    }

    fn condition(&self) -> Condition {
        let of_calls = Some(self.caller.records_max()).filter(|max| *max < usize::MAX);
        Condition {
            records_max: of_calls.or(self.is_full().then_some(FULL_RECORDS_MAX)),
            is_full: self.must_give_way(),
            ..Condition::default()
        }
    }

    async fn process(
        &mut self,
        from: InputPartition,
        records: &Columns,
        _: TimestampMs,
    ) -> Result<Outcome, Rejection> {
        self.reserve().await.map_err(Rejection::Retry)?;
        let table = from.input - self.input_ids.len();
        let topic = &self.spec.tables[table];
        let registry = self.ports.schemas.as_ref();
        let rows = self.tables.rows(registry, topic, records).await?;
        if let Some(&deployed) = self.spec.schema_ids.get(topic) {
            self.table_versions
                .check_table(registry, &self.name, topic, deployed)
                .map_err(rejection)?;
        }
        self.tables.update(table, rows);
        Ok(Outcome::default())
    }

    async fn flush(&mut self, _: TimestampMs, sink: &mut StateSink<'_>) -> Result<Columns, Error> {
        self.upkeep().await?;
        self.summary.keys = self.store.keys();
        let mut flushed = Vec::new();
        self.flush_entries(&mut |key, value| {
            if self.disk.is_some() {
                flushed.push((key.to_vec(), value.map(<[u8]>::to_vec)));
            }
            sink(key, value);
        });
        self.flushed = flushed;
        Ok(Columns::default())
    }

    /// Event time reaches the expiries in the task's rounds, each of which ends with a flush.
    fn next_flush(&self) -> Option<TimestampMs> {
        let layout = self.summary.layout.as_ref();
        if self.tables.has_unswept() || layout.is_some_and(|it| it.unindexed_from.is_some()) {
            return Some(TimestampMs(i64::MIN));
        }
        let at = self.store.next_deadline(Index::Expiries)?;
        (self.spec.has_state() && !self.is_event_time()).then_some(TimestampMs(at))
    }

    fn changed(&self) -> BoxFuture<'static, ()> {
        let (Some(memory), None) = (&self.memory, &self.summary.layout) else {
            return Box::pin(std::future::pending());
        };
        let mut limit = memory.watch_limit();
        let held_bytes = self.held_bytes();
        Box::pin(async move { drop(limit.wait_for(|limit| held_bytes > *limit).await) })
    }

    fn commit(&mut self) {
        self.store.commit();
        self.tables.commit();
        self.committed = self.summary.clone();
        self.record_size();
    }

    fn abort(&mut self) {
        self.store.abort();
        self.tables.abort();
        self.flushed.clear();
        self.summary = self.committed.clone();
    }

    fn state_bytes(&self) -> usize {
        self.held_bytes() + self.disk.as_ref().map_or(0, Disk::memory_bytes)
    }

    fn disk(&mut self) -> Option<&mut dyn DiskOperator> {
        Some(self)
    }

    fn timers(&mut self) -> Option<&mut dyn TimerOperator> {
        Some(self)
    }
}

#[async_trait]
impl DiskOperator for StatefulFunction {
    /// The disk needs the entries of the deadlines, which were committed with the layout.
    fn needs_disk(&self) -> bool {
        self.disk.is_none() && self.committed.layout.is_some()
    }

    async fn open_copy(&mut self, folder: &Path) -> Result<(), Error> {
        let disk = Disk::open(folder.to_owned(), self.limit()).await?;
        let summary = disk.get(SUMMARY)?;
        self.committed = Summary::decode(summary.as_deref().unwrap_or_default())?;
        let layout = self.committed.layout.as_ref().ok_or_else(unreadable)?;
        self.tables.open(&disk, &layout.tables, self.generation);
        self.store.open(disk.clone(), self.committed.keys);
        self.disk = Some(disk);
        Ok(())
    }

    fn advance_copy(&mut self, position: Position) {
        if let Some(disk) = &self.disk {
            disk.apply(&std::mem::take(&mut self.flushed), position);
        }
    }

    async fn close(&mut self) {
        if let Some(disk) = &self.disk {
            // After an error, the next run replays more of the changelog.
            let _ = disk.write(true).await;
        }
    }

    fn disk_usage(&self) -> DiskUsage {
        self.disk.as_ref().map(Disk::usage).unwrap_or_default()
    }
}

#[async_trait]
impl TimerOperator for StatefulFunction {
    async fn process_merged(&mut self, batch: &MergedBatch, now: TimestampMs) -> MergedResult {
        // Timers alone need no margin: the task asks for them even if none is due.
        let reserved = if batch.records.is_empty() {
            Ok(())
        } else {
            self.reserve().await
        };
        // The guest may need the memory of the state, so the commit of the move comes first.
        if reserved.is_err() || self.must_give_way() {
            return MergedResult {
                stop: reserved.err().map(MergedStop::Retry),
                frontier: self.frontier(),
                ..MergedResult::default()
            };
        }
        if self.spec.has_state() {
            let mut clock = std::mem::take(&mut self.summary.clock);
            clock.begin(&self.reading(now), batch);
            self.summary.clock = clock;
        }
        let mut len = batch.records.len().min(self.prefix_max);
        self.prefix_max = self.prefix_max.saturating_mul(2);
        let mut stop = None;
        loop {
            let prefix = if len == batch.records.len() {
                Cow::Borrowed(batch)
            } else {
                Cow::Owned(batch.slice(0..len))
            };
            match self.attempt(&prefix, now).await {
                Ok(result) => {
                    let stop = stop.filter(|_| result.taken == len);
                    let frontier = self.frontier();
                    return MergedResult {
                        stop,
                        frontier,
                        ..result
                    };
                }
                Err(Setback::Shorten(shorter)) => {
                    len = shorter;
                    self.prefix_max = 2 * shorter;
                    stop = None;
                }
                Err(Setback::Stop(0, reason)) => {
                    return MergedResult {
                        stop: Some(reason),
                        frontier: self.frontier(),
                        ..MergedResult::default()
                    };
                }
                Err(Setback::Stop(at, reason)) => {
                    len = at;
                    stop = Some(reason);
                }
            }
        }
    }

    fn next_timer(&self) -> Option<TimestampMs> {
        let at = self.store.next_timer()?;
        (self.spec.has_state() && !self.is_event_time()).then_some(TimestampMs(at))
    }

    /// Merging costs a copy. The partitions of one topic rarely share record keys, so they are only
    /// merged for a function that has timers or expiries, or may be about to set its first.
    fn merges_partitions(&self) -> bool {
        let shares_keys = self.options.key_by.is_some() || self.input_ids.len() > 1;
        let has_deadlines = self.summary.has_deadlines || self.options.ttl_ms.is_some();
        self.spec.has_state() && (shares_keys || has_deadlines || self.store.keys() == 0)
    }

    fn take_misses(&mut self) -> Vec<(usize, u64)> {
        let first = self.input_ids.len();
        let misses = self.tables.take_misses();
        misses
            .map(|(table, count)| (first + table, count))
            .collect()
    }
}

fn rejection(error: OperatorError) -> Rejection {
    match error.kind {
        ErrorKind::Guest => Rejection::Batch(error.message),
        kind if kind.is_retriable() => Rejection::Retry(error.into()),
        _ => Rejection::Fatal(error.into()),
    }
}
