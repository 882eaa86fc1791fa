//! The operator of a function with state or tables: passes each batch with the states of its keys,
//! and applies the changes when the call has succeeded.

use super::store::Store;
use super::tables::Tables;
use super::watermark::Partitions;
use super::{KeyState, STATE, SUMMARY, Summary, state_key};
use crate::{Caller, FunctionSpec, Input, Ports, StateSpec, Time, caller};
use async_trait::async_trait;
use millstream_record::{Columns, Failure, Outcome};
use millstream_task::{
    Deployment, Error, ErrorPolicy, InputPartition, OperatorError, Rejection, StateSink,
    StatefulOperator,
};
use millstream_types::{ErrorKind, PartitionIndex, TimestampMs, TopicId, TopicPartition};
use millstream_wasm::{Call, Processed, State, StateChange};
use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

/// Key of the state of a polling source.
const SOURCE_KEY: &[u8] = b"source";
/// Pause of a polling source after a failure that its error policy skips.
const SOURCE_RETRY_MS: i64 = 10_000;
/// Maximum number of timers in one call.
const TIMERS_MAX: usize = 4096;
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
    partitions: Partitions,
    summary: Summary,
    committed: Summary,
}

/// The distinct keys of a call.
#[derive(Default)]
struct Keys<'a> {
    /// Each key with the time of a change to its state.
    distinct: Vec<(Cow<'a, [u8]>, i64)>,
    /// Index into `distinct` for each record.
    indexes: Vec<u32>,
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
            partitions: Partitions::default(),
            summary: Summary::default(),
            committed: Summary::default(),
        }
    }

    fn is_event_time(&self) -> bool {
        self.options.time == Time::Event
    }

    /// Returns the time up to which timers and expiries are due.
    fn time(&self, now: TimestampMs) -> i64 {
        match self.options.time {
            Time::WallClock => now.0,
            Time::Event => self.summary.event_time.watermark.unwrap_or(i64::MIN),
        }
    }

    /// Finds the key of each record that the guest gets.
    fn keys<'a>(
        &self,
        input: &'a Input<'_>,
        key_by: Option<&str>,
        now: TimestampMs,
    ) -> Result<Keys<'a>, Rejection> {
        let mut keys = Keys::default();
        if !self.spec.has_state() {
            return Ok(keys);
        }
        let records = input.records();
        let mut known = HashMap::with_capacity(records.len());
        let mut failures = Vec::new();
        for at in 0..records.len() {
            let key = match state_key(key_by, records.keys.get(at), records.values.get(at)) {
                Ok(key) => key,
                Err(message) => {
                    failures.push(Failure {
                        input: input.place(at as u32),
                        message,
                    });
                    continue;
                }
            };
            let index = *known.entry(key).or_insert_with_key(|key| {
                keys.distinct.push((key.clone(), self.time(now)));
                keys.distinct.len() - 1
            });
            if self.is_event_time() {
                let changed_at = &mut keys.distinct[index].1;
                *changed_at = records.timestamps[at].min(now.0).max(*changed_at);
            }
            keys.indexes.push(index as u32);
        }
        if failures.is_empty() {
            Ok(keys)
        } else {
            Err(Rejection::Records(failures))
        }
    }

    /// Calls the guest with the states of `keys`, and changes nothing.
    async fn call(
        &self,
        input: &Input<'_>,
        keys: &Keys<'_>,
        origin: Call<'_>,
    ) -> Result<Processed, Rejection> {
        let mut states = Vec::with_capacity(keys.distinct.len());
        let mut bytes = 0;
        for (key, _) in &keys.distinct {
            let stored = self.store.get(key);
            let value = stored.and_then(|state| state.value.as_deref());
            bytes += value.map_or(0, <[u8]>::len) as u64;
            states.push(State {
                key,
                value,
                timer: stored
                    .and_then(|state| state.timer)
                    .filter(|_| origin.timers.is_empty()),
                expiry: stored.and_then(|state| state.expiry),
            });
        }
        if states.len() > 1 && bytes > self.spec.limits.memory_bytes / MEMORY_SHARES {
            return Err(Rejection::Batch(
                "the states are too large for one call".to_owned(),
            ));
        }
        let tables: Arc<dyn millstream_wasm::Tables> = self.tables.clone();
        let call = Call {
            watermark: self.summary.event_time.watermark,
            is_event_time: self.is_event_time(),
            state_indexes: &keys.indexes,
            states: &states,
            tables: Some(tables),
            ..origin
        };
        let processed = self.caller.call(input, &call).await.map_err(rejection)?;
        if self.spec.on_error == ErrorPolicy::Fail && !processed.outcome.failures.is_empty() {
            return Err(Rejection::Records(processed.outcome.failures));
        }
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

    /// Returns the new states with their keys, if they fit into the limit.
    fn changes<'a>(
        &self,
        keys: &'a Keys<'_>,
        changes: Vec<StateChange>,
        cause: impl Fn() -> String,
    ) -> Result<Vec<(&'a [u8], KeyState)>, Rejection> {
        let with_key = |change: StateChange| {
            let (key, changed_at) = &keys.distinct[change.index as usize];
            let state = KeyState {
                value: change.value,
                timer: change.timer,
                expiry: change.expiry,
                changed_at: *changed_at,
            };
            (&**key, state)
        };
        let changes: Vec<_> = changes.into_iter().map(with_key).collect();
        self.check_size(
            self.store.bytes_after(&changes) + self.tables.bytes(),
            cause,
        )?;
        Ok(changes)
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

    fn set_timer(&mut self, key: &[u8], timer: Option<i64>) {
        let state = self.store.get(key).cloned().unwrap_or_default();
        self.store.set(key, KeyState { timer, ..state });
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
        self.partitions = Partitions::default();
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
            self.set_timer(SOURCE_KEY, Some(now.0));
        }
        Ok(())
    }

    fn set_idle(&mut self, partition: InputPartition, is_idle: bool) {
        if partition.input < self.input_ids.len() {
            self.partitions.set_idle(partition, is_idle);
        }
    }

    fn records_max(&self) -> Option<usize> {
        (!self.spec.http.is_empty()).then(|| self.caller.records_max())
    }

    async fn process(
        &mut self,
        from: InputPartition,
        records: &Columns,
        now: TimestampMs,
    ) -> Result<Outcome, Rejection> {
        let partition = from.partition;
        self.store.expire(self.time(now));
        if let Some(table) = from.input.checked_sub(self.input_ids.len()) {
            self.update_table(table, partition, records).await?;
            return Ok(Outcome::default());
        }
        let topic = &self.spec.inputs[from.input];
        let input = self
            .caller
            .decode(topic, records)
            .await
            .map_err(rejection)?;
        let keys = self.keys(&input, self.options.key_by.as_deref(), now)?;
        let source = caller::source(TopicPartition::new(
            self.input_ids[from.input],
            PartitionIndex(partition),
        ));
        let origin = Call {
            topic,
            partition,
            source: &source,
            time: Some(now.0),
            ..Call::default()
        };
        let Processed { outcome, states } = self.call(&input, &keys, origin).await?;
        for (key, state) in self.changes(&keys, states, || batch_name(topic, partition, records))? {
            self.store.set(key, state);
        }
        if self.is_event_time() {
            self.partitions.observe(
                &mut self.summary.event_time,
                from,
                &records.timestamps,
                now.0,
            );
        }
        Ok(outcome)
    }

    fn due_timers(&mut self, now: TimestampMs) -> Columns {
        let delay_ms = self.options.watermark_delay_ms;
        self.partitions
            .advance(&mut self.summary.event_time, delay_ms, now.0);
        let time = self.time(now);
        self.store.expire(time);
        let mut timers = Columns::default();
        let due = self.store.timers().take_while(|(at, _)| *at <= time);
        for (at, key) in due.take(self.caller.records_max().min(TIMERS_MAX)) {
            timers.push(at, Some(key), None, []);
        }
        timers
    }

    fn next_timer(&self) -> Option<TimestampMs> {
        let (at, _) = self.store.timers().next()?;
        (!self.is_event_time()).then_some(TimestampMs(at))
    }

    async fn fire(&mut self, timers: &Columns, now: TimestampMs) -> Result<Outcome, Rejection> {
        let input = Input::raw(timers);
        let keys = self.keys(&input, None, now)?;
        let kinds = vec![true; timers.len()];
        let origin = Call {
            timers: &kinds,
            time: Some(now.0),
            ..Call::default()
        };
        let may_skip = timers.len() == 1 && self.spec.on_error != ErrorPolicy::Fail;
        let Processed { outcome, states } = match self.call(&input, &keys, origin).await {
            Err(Rejection::Batch(message)) if may_skip => {
                let mut failed = Processed::default();
                failed.outcome.failures.push(Failure { input: 0, message });
                failed
            }
            called => called?,
        };
        let changes = self.changes(&keys, states, || "the timers that are due".to_owned())?;
        // Without a timer, a source would end at its first failure.
        let retries = self.spec.is_source() && !outcome.failures.is_empty();
        for (key, _) in &keys.distinct {
            self.set_timer(key, retries.then_some(now.0 + SOURCE_RETRY_MS));
        }
        for (key, state) in changes {
            self.store.set(key, state);
        }
        Ok(outcome)
    }

    async fn flush(&mut self, _: TimestampMs, sink: &mut StateSink<'_>) -> Result<Columns, Error> {
        self.caller.tick();
        self.store.flush(STATE, sink);
        self.tables.flush(sink);
        self.summary.keys = self.store.keys();
        // The watermark moves with the clock while the inputs are idle, which needs no commit.
        let mut unchanged = self.committed.clone();
        unchanged.event_time.watermark = self.summary.event_time.watermark;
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
