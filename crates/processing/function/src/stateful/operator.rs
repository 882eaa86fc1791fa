//! The operator of a function with state or tables: passes each batch with the states of its keys,
//! and applies the changes when the call has succeeded.

mod calls;

use super::clock::Reading;
use super::store::Store;
use super::tables::Tables;
use super::{KeyState, STATE, SUMMARY, Summary};
use crate::{Caller, FunctionSpec, Input, Ports, StateSpec, Time};
use async_trait::async_trait;
use calls::Setback;
use millstream_record::{Columns, Outcome};
use millstream_task::{
    Deployment, Error, InputPartition, MergedBatch, MergedResult, OperatorError, Rejection,
    StateSink, StatefulOperator,
};
use millstream_types::{ErrorKind, TimestampMs, TopicId};
use millstream_wasm::{Call, Processed};
use std::borrow::Cow;
use std::sync::Arc;

/// Key of the state of a polling source.
const SOURCE_KEY: &[u8] = b"source";
/// A call is split if its states need more than the guest's memory divided by this.
const MEMORY_SHARES: u64 = 16;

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
    /// Input partitions that are not idle.
    active: Vec<InputPartition>,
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
            store: Store::new(options.ttl_ms),
            spec,
            options,
            ports: ports.clone(),
            caller,
            input_ids,
            tables,
            active: Vec::new(),
            prefix_max: usize::MAX,
            summary: Summary::default(),
            committed: Summary::default(),
        }
    }

    fn is_event_time(&self) -> bool {
        self.options.time == Time::Event
    }

    fn reading(&self, now: TimestampMs) -> Reading<'_> {
        Reading {
            options: &self.options,
            topics: &self.spec.inputs,
            active: &self.active,
            now: now.0,
        }
    }

    /// Calls the guest, and changes nothing.
    async fn call(&self, input: &Input<'_>, call: Call<'_>) -> Result<Processed, Rejection> {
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
        let processed = self.caller.call(input, &call).await.map_err(rejection)?;
        self.check_outputs(&processed.outcome).await?;
        Ok(processed)
    }

    /// Rejects a call with an output that its topic would refuse. The task would fail that record
    /// too, but only when the state contains it.
    async fn check_outputs(&self, outcome: &Outcome) -> Result<(), Rejection> {
        for output in &outcome.outputs {
            let topic = &self.spec.outputs[output.topic];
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

    /// Stops the task before the state grows beyond its limit. No record is at fault, so the error
    /// policy does not apply.
    fn check_size(&self, bytes: usize, cause: impl Fn() -> String) -> Result<(), Rejection> {
        let limit = self.spec.limits.state_bytes;
        if bytes as u64 <= limit || bytes <= self.state_bytes() {
            return Ok(());
        }
        let message = format!(
            "function {}: with {}, its state and tables would need {bytes} bytes, and the limit is {limit}. Nothing is lost: deploy it with a higher --state-bytes, or let old keys expire with --state-ttl-ms",
            self.name,
            cause()
        );
        Err(Rejection::Fatal(Error::new(ErrorKind::Invalid, message)))
    }

    async fn update_table(
        &self,
        table: usize,
        partition: i32,
        records: &Columns,
    ) -> Result<(), Rejection> {
        let topic = &self.spec.tables[table];
        let registry = self.ports.schemas.as_ref();
        let rows = self.tables.rows(registry, topic, records).await?;
        let bytes = self.store.bytes() + self.tables.bytes_after(table, &rows);
        self.check_size(bytes, || batch_name(topic, partition, records))?;
        self.tables.update(table, rows);
        Ok(())
    }
}

#[async_trait]
impl StatefulOperator for StatefulFunction {
    fn restore(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        match key.strip_prefix(STATE) {
            Some(key) => self.store.restore(key, value),
            None if key == SUMMARY => {
                self.committed = Summary::decode(value.unwrap_or_default())?;
                Ok(())
            }
            None => self.tables.restore(key, value),
        }
    }

    fn start(&mut self, now: TimestampMs) -> Result<(), Error> {
        self.summary = self.committed.clone();
        self.active.clear();
        let StateSpec { key_by, time, .. } = self.options.clone();
        if !self.spec.has_state() || key_by != self.summary.key_by || time != self.summary.time {
            if self.summary.keys > 0 {
                return Err(self.summary.mismatch(&self.name));
            }
            self.summary = Summary {
                key_by,
                time,
                ..Summary::default()
            };
        }
        if self.spec.is_source() && self.summary.started_generation != Some(self.generation) {
            self.summary.started_generation = Some(self.generation);
            let state = self.store.get(SOURCE_KEY).cloned().unwrap_or_default();
            let timer = Some(now.0);
            self.store.set(SOURCE_KEY, KeyState { timer, ..state });
        }
        Ok(())
    }

    fn set_idle(&mut self, partition: InputPartition, is_idle: bool) {
        self.active.retain(|active| *active != partition);
        if !is_idle && partition.input < self.input_ids.len() {
            self.active.push(partition);
        }
    }

    fn records_max(&self) -> Option<usize> {
        (!self.spec.http.is_empty()).then(|| self.caller.records_max())
    }

    async fn process(
        &mut self,
        from: InputPartition,
        records: &Columns,
        _: TimestampMs,
    ) -> Result<Outcome, Rejection> {
        let table = from.input - self.input_ids.len();
        self.update_table(table, from.partition, records).await?;
        Ok(Outcome::default())
    }

    /// Merging costs a copy. The partitions of one topic rarely share record keys, so they are only
    /// merged for a function that has timers or expiries, or may be about to set its first.
    fn merges_partitions(&self) -> bool {
        let shares_keys = self.options.key_by.is_some() || self.input_ids.len() > 1;
        let has_deadlines = self.summary.has_deadlines || self.options.ttl_ms.is_some();
        self.spec.has_state() && (shares_keys || has_deadlines || self.store.keys() == 0)
    }

    async fn process_merged(&mut self, batch: &MergedBatch, now: TimestampMs) -> MergedResult {
        if self.spec.has_state() {
            let mut clock = std::mem::take(&mut self.summary.clock);
            clock.begin(&self.reading(now), batch);
            self.summary.clock = clock;
        }
        let mut len = batch.records.len().min(self.prefix_max);
        self.prefix_max = self.prefix_max.saturating_mul(2);
        let mut stop = None;
        loop {
            let prefix = match len == batch.records.len() {
                true => Cow::Borrowed(batch),
                false => Cow::Owned(batch.slice(0..len)),
            };
            match self.attempt(&prefix, now).await {
                Ok(result) => {
                    let stop = stop.filter(|_| result.taken == len);
                    return MergedResult { stop, ..result };
                }
                Err(Setback::Shorten(shorter)) => {
                    len = shorter;
                    self.prefix_max = 2 * shorter;
                    stop = None;
                }
                Err(Setback::Stop(0, reason)) => {
                    return MergedResult {
                        stop: Some(reason),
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
        let (at, _) = self.store.timers().next()?;
        (!self.is_event_time()).then_some(TimestampMs(at))
    }

    async fn flush(&mut self, _: TimestampMs, sink: &mut StateSink<'_>) -> Result<Columns, Error> {
        self.caller.tick();
        self.store.flush(STATE, sink);
        self.tables.flush(sink);
        self.summary.keys = self.store.keys();
        // The time moves with the node's clock while the inputs are idle, which needs no commit.
        let mut unchanged = self.committed.clone();
        unchanged.clock.time = unchanged.clock.time.and(self.summary.clock.time);
        if self.store.has_changes() || self.summary != unchanged {
            sink(
                SUMMARY,
                Some(serde_json::json!(self.summary).to_string().as_bytes()),
            );
        }
        Ok(Columns::default())
    }

    fn commit(&mut self) {
        self.store.commit();
        self.tables.commit();
        self.committed = self.summary.clone();
    }

    fn abort(&mut self) {
        self.store.abort();
        self.tables.abort();
        self.summary = self.committed.clone();
    }

    fn take_misses(&mut self) -> Vec<(usize, u64)> {
        let first = self.input_ids.len();
        let misses = self.tables.take_misses();
        misses
            .map(|(table, count)| (first + table, count))
            .collect()
    }

    fn state_bytes(&self) -> usize {
        self.store.bytes() + self.tables.bytes()
    }
}

fn batch_name(topic: &str, partition: i32, records: &Columns) -> String {
    format!(
        "the records from offset {} of {topic}-{partition}",
        records.offsets[0]
    )
}

fn rejection(error: OperatorError) -> Rejection {
    match error.kind {
        ErrorKind::Guest => Rejection::Batch(error.message),
        kind if kind.is_retriable() => Rejection::Retry(error.into()),
        _ => Rejection::Fatal(error.into()),
    }
}
