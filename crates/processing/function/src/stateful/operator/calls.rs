//! Makes the calls that the schedule of a batch asks for, and changes the state only if all succeed.

use super::{StatefulFunction, rejection};
use crate::stateful::clock::Times;
use crate::stateful::results::Results;
use crate::stateful::schedule::{Change, EXCLUDED, Outline, STATELESS, Schedule, Step, Timer};
use crate::stateful::{KeyState, state_key};
use crate::{Input, caller};
use millstream_record::{Columns, Failure, Outcome};
use millstream_task::keyed::Index;
use millstream_task::{
    Error, ErrorPolicy, MergedBatch, MergedResult, MergedStop, Page, Rejection, partition_of,
};
use millstream_types::{ErrorKind, PartitionIndex, TimestampMs, TopicPartition};
use millstream_wasm::{Call, NO_STATE, Processed, State, StateChange};
use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};

/// Pause of a polling source after its timer has failed, unless its error policy stops it.
const SOURCE_RETRY_MS: i64 = 10_000;
/// Number of timers in a batch, in addition to two for each record.
const TIMERS_MAX: usize = 4096;
/// A batch is cut if its states on disk need more than `state_bytes` divided by this.
const LOAD_SHARES: usize = 16;
const LOAD_BYTES_MIN: usize = 4096;

static NO_VALUE: KeyState = KeyState {
    value: None,
    timer: None,
    expiry: None,
    changed_at: 0,
};

/// Reason why a batch has changed nothing.
pub(super) enum Setback {
    /// It must start again with this number of records.
    Shorten(usize),
    /// The task stops after this number of records.
    Stop(usize, MergedStop),
}

/// The keys of a batch, and those whose timers are due within it.
struct Keys<'a> {
    distinct: Vec<Cow<'a, [u8]>>,
    /// Index into `distinct` for each record.
    of_records: Vec<u32>,
    /// Records without a key.
    failures: Vec<Failure>,
}

/// The records of one topic in a batch.
struct Part<'a> {
    topic: usize,
    records: Cow<'a, Columns>,
    /// Index of each in the batch.
    indexes: Vec<u32>,
}

/// Everything that the calls for one batch share.
struct Context<'a> {
    batch: &'a MergedBatch,
    /// Decoded records of each part.
    inputs: &'a [Input<'a>],
    keys: &'a Keys<'a>,
    times: &'a Times,
    now: TimestampMs,
}

/// Shortens the calls until it finds the record or timer that makes a whole call fail.
/// [`millstream_task::Bisection`] needs a fixed list, but here each call can set timers that change
/// the content of the next one.
struct CallLimit {
    len_max: usize,
    /// Number of next records or timers that contain it.
    suspects: usize,
}

impl StatefulFunction {
    /// Processes all records of a batch with the timers between them, or only some timers.
    pub(super) async fn attempt(
        &mut self,
        batch: &MergedBatch,
        now: TimestampMs,
    ) -> Result<MergedResult, Setback> {
        let mut clock = self.summary.clock.clone();
        let times = clock.pass(&self.reading(now), batch);
        let end = times.all[times.all.len() - 1];
        self.load_due(batch, end).await.map_err(unread)?;
        let parts = parts(batch);
        let mut inputs = Vec::new();
        for part in &parts {
            let topic = &self.spec.inputs[part.topic];
            let decoded = self.caller.decode(topic, &part.records).await;
            inputs.push(decoded.map_err(|error| stop(rejection(error)))?);
        }
        let keys = self.keys(batch, (&parts, &inputs), &times);
        if let Some(first) = keys.failures.first().filter(|_| self.stops_at_failures()) {
            let failed = MergedStop::Record(first.message.clone());
            return Err(Setback::Stop(first.input as usize, failed));
        }
        self.check_shard(batch, &keys)?;
        let bytes_max = (self.limit() / LOAD_SHARES).max(LOAD_BYTES_MIN);
        let loading = self.store.load(&keys.distinct[1..], bytes_max);
        let loaded = loading.await.map_err(unread)?;
        if loaded + 1 < keys.distinct.len() {
            let is_loaded = |key: &&u32| **key == EXCLUDED || **key as usize <= loaded;
            let len = keys.of_records.iter().take_while(is_loaded).count();
            return Err(Setback::Shorten(len.max(1)));
        }
        self.store.expire(times.all[0]);
        let context = Context {
            batch,
            inputs: &inputs,
            keys: &keys,
            times: &times,
            now,
        };
        let (result, changes) = self.run(&context).await?;
        for (key, state) in changes {
            self.summary.has_deadlines |= state.timer.is_some() || state.expiry.is_some();
            self.store.set(&keys.distinct[key], state);
        }
        if result.taken == batch.records.len() && self.spec.has_state() {
            self.store.expire(end);
            self.summary.clock = clock;
        }
        self.summary.has_deadlines |= result.with_timers.is_some();
        Ok(result)
    }

    /// Stops before a record whose key belongs to another shard, where it would get a second state.
    fn check_shard(&self, batch: &MergedBatch, keys: &Keys<'_>) -> Result<(), Setback> {
        let shards = self.spec.shards.unwrap_or(1).cast_signed();
        if shards == 1 {
            return Ok(());
        }
        let keyed = keys.of_records.iter().enumerate();
        for (at, key) in keyed.filter(|(_, key)| ![STATELESS, EXCLUDED].contains(*key)) {
            let key = &keys.distinct[*key as usize];
            let expected = partition_of(key, shards);
            let partition = batch.partition(at).partition;
            if partition % shards != expected {
                let topic = &self.spec.inputs[batch.partition(at).input];
                let message = format!(
                    "the key \"{:.200}\" at offset {} of {topic}-{partition} is in the wrong partition: its state belongs to shard {expected} of {shards}, which does not read it. The record has another key or partitioner, or is older than added partitions. Read a new stream with PARTITION BY that key, after `millstream function delete {name}`, because this state would count its earlier records twice. Or produce with that record key and Kafka's default partitioner (in librdkafka: partitioner=murmur2_random), and give up this record: millstream function reset {name} --partition {topic}:{partition} --to skip",
                    String::from_utf8_lossy(key),
                    batch.records.offsets[at],
                    name = self.name
                );
                let error = Error::new(ErrorKind::Invalid, message);
                return Err(Setback::Stop(at, MergedStop::Fatal(error)));
            }
        }
        Ok(())
    }

    fn stops_at_failures(&self) -> bool {
        self.spec.on_error == ErrorPolicy::Fail
    }

    /// Loads the states whose timers can fire in a batch, and more that expire than it can create.
    async fn load_due(&mut self, batch: &MergedBatch, end: i64) -> Result<(), Error> {
        let timers = self.timers_max(batch);
        self.store.load_due(Index::Timers, end, timers).await?;
        let expiries = 2 * batch.records.len();
        self.store.load_due(Index::Expiries, end, expiries).await
    }

    fn timers_max(&self, batch: &MergedBatch) -> usize {
        let timers = TIMERS_MAX + 2 * batch.records.len();
        timers.min(self.caller.records_max())
    }

    fn keys<'a>(
        &self,
        batch: &MergedBatch,
        (parts, inputs): (&[Part<'_>], &'a [Input<'_>]),
        times: &Times,
    ) -> Keys<'a> {
        let mut keys = Keys {
            distinct: vec![Cow::default()],
            of_records: vec![STATELESS; batch.records.len()],
            failures: Vec::new(),
        };
        if !self.spec.has_state() {
            return keys;
        }
        let key_by = self.options.key_by.as_deref();
        let mut known = HashMap::with_capacity(batch.records.len());
        let mut index_of = |key: Cow<'a, [u8]>| {
            *known.entry(key).or_insert_with_key(|key| {
                keys.distinct.push(key.clone());
                keys.distinct.len() as u32 - 1
            })
        };
        for (part, decoded) in parts.iter().zip(inputs) {
            let records = decoded.records();
            for at in 0..records.len() {
                let input = part.indexes[decoded.place(at as u32) as usize];
                let value = records.values.get(at);
                keys.of_records[input as usize] =
                    match state_key(key_by, records.keys.get(at), value) {
                        Ok(key) => index_of(key),
                        // A tombstone has no fields, and its record key may name something else.
                        Err(_) if key_by.is_some() && value.is_none() => STATELESS,
                        Err(message) => {
                            keys.failures.push(Failure { input, message });
                            EXCLUDED
                        }
                    };
            }
        }
        let end = times.all[times.all.len() - 1];
        let due = self.store.timers().take_while(|(at, _)| *at <= end);
        for (_, key) in due.take(self.timers_max(batch)) {
            index_of(key.to_vec().into());
        }
        keys.failures.sort_by_key(|failure| failure.input);
        keys
    }

    fn schedule<'a>(&'a self, context: &Context<'a>, topics: &'a [usize]) -> Schedule<'a> {
        let Context { batch, keys, .. } = *context;
        let is_stepwise = !self.spec.http.is_empty();
        let outline = Outline {
            times: context.times,
            keys: &keys.of_records,
            topics,
            ttl_ms: self.options.ttl_ms,
            run_max: if is_stepwise && self.summary.has_deadlines {
                1
            } else {
                usize::MAX
            },
            // Without records, the task commits before a timer that has set itself fires again.
            timers_max: if batch.records.is_empty() {
                keys.distinct.len() - 1
            } else {
                self.timers_max(batch)
            },
            overload: 3 * (TIMERS_MAX + 2 * batch.records.len()),
            is_stepwise,
        };
        let stored = keys.distinct[1..].iter().map(|key| self.store.get(key));
        let states = std::iter::once(None).chain(stored);
        Schedule::new(outline, states.map(|state| state.unwrap_or(&NO_VALUE)))
    }

    /// Returns the result with the new state of each changed key.
    async fn run(
        &self,
        context: &Context<'_>,
    ) -> Result<(MergedResult, Vec<(usize, KeyState)>), Setback> {
        let Context { batch, keys, .. } = *context;
        let mut topics = Vec::new();
        if context.inputs.len() > 1 {
            topics.extend((0..batch.records.len()).map(|at| batch.partition(at).input));
        }
        let mut schedule = self.schedule(context, &topics);
        let mut results = Results::new(&batch.records, &keys.failures);
        let mut limit = CallLimit {
            len_max: usize::MAX,
            suspects: 0,
        };
        let mut page = (self.spec.is_source() && !self.stops_at_failures()).then(Page::default);
        let taken = loop {
            match schedule.next(limit.len_max) {
                Step::Records(records) => {
                    let mut changes = Vec::new();
                    let called = self.call_records(context, &schedule, &records, &mut changes);
                    let Some(called) = limit.settle(called.await, records.len())? else {
                        continue;
                    };
                    if let Some(first) = self.stopping(&called) {
                        let at = records[first.input as usize] as usize;
                        return Err(Setback::Stop(at, MergedStop::Record(first.message.clone())));
                    }
                    let processed = schedule.processed(&records, changes);
                    results.add_records(called.outcome, &records, &processed);
                }
                Step::Timers(timers) => {
                    let called = self.call_timers(context, &schedule, &timers, page.as_mut());
                    let Some(called) = limit.settle(called.await, timers.len())? else {
                        continue;
                    };
                    if let Some(first) = self.stopping(&called) {
                        let timer = timers[first.input as usize];
                        let record = Box::new(timer_records(keys, &[timer]));
                        let failed = MergedStop::Timer(record, first.message.clone());
                        return Err(Setback::Stop(timer.position, failed));
                    }
                    let outcome = self.settle_timers(&mut schedule, &timers, called);
                    results.add_timers(outcome, &timers);
                }
                Step::Shorten(len) => return Err(Setback::Shorten(len)),
                Step::Pause => break 0,
                Step::Done => break batch.records.len(),
            }
        };
        let changes = schedule.into_changes().collect();
        let mut result = results.finish(&keys.distinct, taken);
        result.page = page;
        Ok((result, changes))
    }

    /// Returns the failure of a call at which the task stops.
    fn stopping<'a>(&self, called: &'a Processed) -> Option<&'a Failure> {
        let failures = called.outcome.failures.iter();
        let first = failures.min_by_key(|failure| failure.input);
        first.filter(|_| self.stops_at_failures())
    }

    /// Calls the guest with records of one topic, and adds their changes to `changes`.
    async fn call_records(
        &self,
        context: &Context<'_>,
        schedule: &Schedule<'_>,
        records: &[u32],
        changes: &mut Vec<Change>,
    ) -> Result<Processed, Rejection> {
        let Context { batch, times, .. } = *context;
        let from = batch.partition(records[0] as usize);
        let topic = &self.spec.inputs[from.input];
        let selected;
        let decoded;
        let input = if records.len() == batch.records.len() {
            &context.inputs[0]
        } else {
            selected = select(&batch.records, records);
            decoded = self
                .caller
                .decode(topic, &selected)
                .await
                .map_err(rejection)?;
            &decoded
        };
        let passed = (0..input.records().len() as u32).map(|at| records[input.place(at) as usize]);
        let passed: Vec<usize> = passed.map(|record| record as usize).collect();
        let has_state = self.spec.has_state();
        let (keys, state_indexes) = context.keys.of(if has_state { &passed[..] } else { &[] });
        let states = Vec::from_iter(keys.iter().map(|key| context.state(schedule, *key)));
        let column = |all: &[i64], is_wanted: bool| {
            if is_wanted {
                Vec::from_iter(passed.iter().map(|at| all[*at]))
            } else {
                Vec::new()
            }
        };
        let own = column(&times.own, has_state);
        let watermarks = column(&times.all, self.is_event_time());
        let id = self.input_ids[from.input];
        let mut source = caller::source(TopicPartition::new(id, PartitionIndex(from.partition)));
        let mut partitions = Vec::new();
        if passed.iter().any(|at| batch.partition(*at) != from) {
            source = id.to_string();
            partitions.extend(passed.iter().map(|at| batch.partition(*at).partition));
        }
        let call = Call {
            topic,
            partition: from.partition,
            partitions: &partitions,
            source: &source,
            time: Some(context.now.0),
            times: &own,
            watermarks: &watermarks,
            state_indexes: &state_indexes,
            states: &states,
            ..Call::default()
        };
        let mut processed = self.call(input, call, None).await?;
        changes.extend(processed.states.drain(..).map(|change| Change {
            key: keys[change.index as usize],
            record: passed.get(change.input as usize).map_or(0, |at| *at as u32),
            state: key_state(change),
        }));
        Ok(processed)
    }

    async fn call_timers(
        &self,
        context: &Context<'_>,
        schedule: &Schedule<'_>,
        timers: &[Timer],
        page: Option<&mut Page>,
    ) -> Result<Processed, Rejection> {
        let records = timer_records(context.keys, timers);
        let cleared = |timer: &Timer| State {
            timer: None,
            ..context.state(schedule, timer.key)
        };
        let states = Vec::from_iter(timers.iter().map(cleared));
        let times = Vec::from_iter(timers.iter().map(|timer| timer.time));
        let kinds = vec![true; timers.len()];
        let state_indexes = Vec::from_iter(0..timers.len() as u32);
        let call = Call {
            time: Some(context.now.0),
            times: &times,
            watermarks: if self.is_event_time() {
                &records.timestamps
            } else {
                &[]
            },
            timers: &kinds,
            state_indexes: &state_indexes,
            states: &states,
            ..Call::default()
        };
        let input = Input::raw(&records);
        self.call(&input, call, page).await
    }

    fn settle_timers(
        &self,
        schedule: &mut Schedule<'_>,
        timers: &[Timer],
        called: Processed,
    ) -> Outcome {
        let mut changes = vec![None; timers.len()];
        for change in called.states {
            let index = change.index as usize;
            changes[index] = Some(key_state(change));
        }
        // Without a timer, a source would end at its first failure.
        let retries = self.spec.is_source() && !called.outcome.failures.is_empty();
        for (timer, change) in timers.iter().zip(changes) {
            let retry = retries.then(|| timer.time + SOURCE_RETRY_MS);
            schedule.fired(*timer, change, retry);
        }
        called.outcome
    }
}

impl Keys<'_> {
    /// Returns the distinct keys of records, and the index among them for each record.
    fn of(&self, records: &[usize]) -> (Vec<u32>, Vec<u32>) {
        let mut keys = Vec::new();
        let mut indexes = vec![NO_STATE; self.distinct.len()];
        let index_of = |record: &usize| {
            let key = self.of_records[*record];
            let index = &mut indexes[key as usize];
            if *index == NO_STATE && key != STATELESS {
                *index = keys.len() as u32;
                keys.push(key);
            }
            *index
        };
        let of_records = records.iter().map(index_of).collect();
        (keys, of_records)
    }
}

impl Context<'_> {
    fn state<'a>(&'a self, schedule: &'a Schedule<'_>, key: u32) -> State<'a> {
        let state = schedule.state(key);
        State {
            key: &self.keys.distinct[key as usize],
            value: state.value.as_deref(),
            timer: state.timer,
            expiry: state.expiry,
        }
    }
}

impl CallLimit {
    /// Returns the result of a call with `len` records or timers, or `None` if the next call must
    /// have fewer.
    fn settle(
        &mut self,
        called: Result<Processed, Rejection>,
        len: usize,
    ) -> Result<Option<Processed>, Setback> {
        let mut processed = Processed::default();
        match called {
            Ok(called) => processed = called,
            Err(Rejection::Batch(_)) if len > 1 => {
                self.len_max = len / 2;
                self.suspects = len;
                return Ok(None);
            }
            Err(Rejection::Batch(message)) => {
                self.suspects = 0;
                let failure = Failure { input: 0, message };
                processed.outcome.failures.push(failure);
            }
            Err(other) => return Err(stop(other)),
        }
        self.suspects = self.suspects.saturating_sub(len);
        self.len_max = match self.suspects {
            0 => self.len_max.saturating_mul(2),
            suspects => self.len_max.min(suspects),
        };
        Ok(Some(processed))
    }
}

/// Stops before the first record of the batch.
fn stop(rejection: Rejection) -> Setback {
    let stop = match rejection {
        Rejection::Retry(error) => MergedStop::Retry(error),
        Rejection::Fatal(error) => MergedStop::Fatal(error),
        Rejection::Batch(message) => MergedStop::Record(message),
        Rejection::Records(mut failures) => MergedStop::Record(failures.swap_remove(0).message),
    };
    Setback::Stop(0, stop)
}

/// Stops before the first record of the batch, after an error of the disk.
fn unread(error: Error) -> Setback {
    stop(rejection(error.into()))
}

fn parts(batch: &MergedBatch) -> Vec<Part<'_>> {
    let all = 0..batch.records.len() as u32;
    let topics = BTreeSet::from_iter(batch.partitions.iter().map(|id| id.input));
    let part = |topic: usize| {
        let is_wanted = |at: &u32| batch.partition(*at as usize).input == topic;
        let indexes: Vec<u32> = all.clone().filter(is_wanted).collect();
        let records = if indexes.len() == all.len() {
            Cow::Borrowed(&batch.records)
        } else {
            Cow::Owned(select(&batch.records, &indexes))
        };
        (!indexes.is_empty()).then_some(Part {
            topic,
            records,
            indexes,
        })
    };
    topics.into_iter().filter_map(part).collect()
}

fn select(records: &Columns, indexes: &[u32]) -> Columns {
    let mut selected = Columns::default();
    for at in indexes {
        selected.push_from(records, *at as usize);
    }
    selected
}

fn timer_records(keys: &Keys<'_>, timers: &[Timer]) -> Columns {
    let mut records = Columns::default();
    for timer in timers {
        let key: &[u8] = &keys.distinct[timer.key as usize];
        records.push(timer.at, Some(key), None, []);
    }
    records
}

fn key_state(change: StateChange) -> KeyState {
    KeyState {
        value: change.value,
        timer: change.timer,
        expiry: change.expiry,
        changed_at: 0,
    }
}
