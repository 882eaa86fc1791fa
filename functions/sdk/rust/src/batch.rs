//! Input of a function: a packed batch, read in place.

use crate::http::{self, Request, Response};
use crate::layout::{self, bit_at, i64_at, input, u32_at};
use crate::state::{Change, States};
use crate::{Output, State};
use serde::Deserialize;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;

/// A column of byte strings in the batch.
#[derive(Clone, Copy)]
pub(crate) struct Column<'a> {
    ends: &'a [u8],
    nulls: &'a [u8],
    data: &'a [u8],
}

impl<'a> Column<'a> {
    #[inline(always)]
    pub fn get(&self, index: usize) -> Option<&'a [u8]> {
        if bit_at(self.nulls, index) {
            return None;
        }
        let start = if index == 0 {
            0
        } else {
            u32_at(self.ends, index - 1) as usize
        };
        Some(&self.data[start..u32_at(self.ends, index) as usize])
    }
}

/// Records of one call, in offset order.
pub struct Batch<'a> {
    packed: &'a [u8],
    len: usize,
    offsets: &'a [u8],
    timestamps: &'a [u8],
    keys: Column<'a>,
    values: Column<'a>,
    /// Computed once for all values, which is faster than validating each as UTF-8.
    is_ascii: OnceCell<bool>,
    header_ends: &'a [u8],
    header_names: Column<'a>,
    header_values: Column<'a>,
    topic: &'a str,
    source: &'a str,
    partition: i32,
    partitions: &'a [u8],
    watermarks: &'a [u8],
    times: &'a [u8],
    time: i64,
    is_event_time: bool,
    kinds: &'a [u8],
    state_indexes: &'a [u8],
    pub(crate) states: States<'a>,
    /// Results of `Transform::request`, by index of the record.
    responses: RefCell<BTreeMap<usize, Result<Response, String>>>,
    /// Index of the record whose response the function has read last.
    last_read: Cell<Option<usize>>,
}

impl<'a> Batch<'a> {
    /// Reads the packed batch that the host has passed.
    ///
    /// # Errors
    /// Returns an error if the bytes are not a packed batch or have an unknown version.
    pub fn unpack(packed: &'a [u8]) -> Result<Self, String> {
        if packed.len() < layout::INPUT_HEADER || packed[..4] != layout::INPUT_MAGIC {
            return Err("the host did not pass a packed batch".into());
        }
        let version = u16::from_le_bytes([packed[4], packed[5]]);
        let sections = usize::from(u16::from_le_bytes([packed[6], packed[7]]));
        if version != layout::VERSION || sections < input::COUNT {
            return Err(format!(
                "the host passed a packed batch of version {version} with {sections} sections; this SDK reads version {}",
                layout::VERSION
            ));
        }
        let section = |index: usize| {
            let at = layout::INPUT_HEADER / 4 + index * 2;
            let start = u32_at(packed, at) as usize;
            &packed[start..start + u32_at(packed, at + 1) as usize]
        };
        let column = |first: usize| Column {
            ends: section(first),
            nulls: section(first + 1),
            data: section(first + 2),
        };
        let without_nulls = |first: usize| Column {
            ends: section(first),
            nulls: &[],
            data: section(first + 1),
        };
        let text = |index: usize| std::str::from_utf8(section(index)).unwrap_or_default();
        Ok(Self {
            packed,
            len: u32_at(packed, 2) as usize,
            offsets: section(input::OFFSETS),
            timestamps: section(input::TIMESTAMPS),
            keys: column(input::KEYS),
            values: column(input::VALUES),
            is_ascii: OnceCell::new(),
            header_ends: section(input::HEADER_ENDS),
            header_names: without_nulls(input::HEADER_NAMES),
            header_values: column(input::HEADER_VALUES),
            topic: text(input::TOPIC),
            source: text(input::SOURCE),
            partition: u32_at(packed, 24 / 4) as i32,
            partitions: section(input::PARTITIONS),
            watermarks: section(input::WATERMARKS),
            times: section(input::TIMES),
            time: i64_at(packed, 40 / 8),
            is_event_time: u32_at(packed, 16 / 4) & layout::EVENT_TIME != 0,
            kinds: section(input::KINDS),
            state_indexes: section(input::STATE_INDEXES),
            states: States {
                keys: without_nulls(input::STATE_KEYS),
                values: column(input::STATE_VALUES),
                timers: section(input::TIMERS),
                expiries: section(input::EXPIRIES),
                changes: RefCell::new(vec![Change::default(); u32_at(packed, 20 / 4) as usize]),
                scratch: RefCell::default(),
            },
            responses: RefCell::default(),
            last_read: Cell::default(),
        })
    }

    /// Returns the argument of [`Self::unpack`].
    #[must_use]
    pub fn packed(&self) -> &'a [u8] {
        self.packed
    }

    /// Returns the number of records.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the batch has no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the record at `index`, which must be less than [`Self::len`].
    #[inline]
    #[must_use]
    pub fn record(&self, index: usize) -> Record<'_> {
        Record { batch: self, index }
    }

    /// Returns the records in order.
    pub fn iter(&self) -> impl Iterator<Item = Record<'_>> {
        (0..self.len).map(|index| self.record(index))
    }

    /// Sends the requests of all records, and keeps the results. Each round has the next request of
    /// every key.
    pub(crate) fn fetch(
        &self,
        mut request: impl FnMut(&Record) -> Result<Option<Request>, String>,
    ) {
        let mut responses = BTreeMap::new();
        let mut rounds: Vec<(Vec<usize>, Vec<Request>)> = Vec::new();
        let mut counts = BTreeMap::new();
        for record in self.iter().filter(|record| !record.is_timer()) {
            match request(&record) {
                Ok(None) => {}
                Ok(Some(request)) => {
                    let round = record.order_key().map_or(0, |key| {
                        *counts.entry(key).and_modify(|n| *n += 1).or_insert(0)
                    });
                    if round == rounds.len() {
                        rounds.push(Default::default());
                    }
                    rounds[round].0.push(record.index);
                    rounds[round].1.push(request);
                }
                Err(message) => {
                    responses.insert(record.index, Err(message));
                }
            }
        }
        for (indexes, requests) in rounds {
            responses.extend(indexes.into_iter().zip(http::send_all(&requests)));
        }
        self.responses.replace(responses);
    }
}

/// The state that a record found when it began.
#[doc(hidden)]
pub struct Undo(Option<(usize, Change)>);

/// One record of a batch.
#[derive(Clone, Copy)]
pub struct Record<'a> {
    batch: &'a Batch<'a>,
    index: usize,
}

impl<'a> Record<'a> {
    /// Returns the index of the record in the batch.
    #[must_use]
    pub fn index(&self) -> usize {
        self.index
    }

    /// Returns the offset of the record in its partition.
    #[must_use]
    pub fn offset(&self) -> i64 {
        i64_at(self.batch.offsets, self.index)
    }

    /// Returns the timestamp in milliseconds since the Unix epoch.
    #[must_use]
    pub fn timestamp(&self) -> i64 {
        i64_at(self.batch.timestamps, self.index)
    }

    /// Returns the key, or `None` if it is null.
    #[inline]
    #[must_use]
    pub fn key(&self) -> Option<&'a [u8]> {
        self.batch.keys.get(self.index)
    }

    /// Returns the value, or `None` for a tombstone.
    #[inline]
    #[must_use]
    pub fn value(&self) -> Option<&'a [u8]> {
        self.batch.values.get(self.index)
    }

    /// Returns the value as text.
    ///
    /// # Errors
    /// Returns an error if there is no value or it is not UTF-8.
    #[inline]
    pub fn text(&self) -> Result<&'a str, String> {
        let value = self.value().ok_or("the record has no value")?;
        let all = self.batch.values.data;
        if *self.batch.is_ascii.get_or_init(|| all.is_ascii()) {
            // SAFETY: the value is a part of `all`, and any ASCII is UTF-8.
            return Ok(unsafe { std::str::from_utf8_unchecked(value) });
        }
        std::str::from_utf8(value)
            .map_err(|error| format!("the value is not UTF-8 after byte {}", error.valid_up_to()))
    }

    /// Parses the value as JSON. With decoded values, Avro and Protobuf arrive as JSON too.
    ///
    /// # Errors
    /// Returns an error if there is no value or it does not fit `T`.
    pub fn json<T: Deserialize<'a>>(&self) -> Result<T, String> {
        crate::json::from_text(self.text()?).map_err(|error| {
            if error.is_data() {
                format!("the value does not fit its type: {error}")
            } else {
                format!("the value is not JSON: {error}")
            }
        })
    }

    /// Returns the topic, which is empty for timers and rows of SQL.
    #[must_use]
    pub fn topic(&self) -> &'a str {
        self.batch.topic
    }

    /// Returns the index of the partition.
    #[must_use]
    pub fn partition(&self) -> i32 {
        if self.batch.partitions.is_empty() {
            return self.batch.partition;
        }
        u32_at(self.batch.partitions, self.index) as i32
    }

    /// Returns the event time up to which the inputs are considered complete.
    #[must_use]
    pub fn watermark(&self) -> Option<i64> {
        let all = self.batch.watermarks;
        let watermark = (!all.is_empty()).then(|| i64_at(all, self.index));
        watermark.filter(|watermark| *watermark >= 0)
    }

    /// Returns the function's time: the timestamp with event time, and otherwise the wall clock.
    /// With state, the wall clock follows the timestamps while the function is behind.
    #[must_use]
    pub fn now(&self) -> i64 {
        if self.batch.is_event_time {
            self.timestamp()
        } else if self.batch.times.is_empty() {
            self.batch.time
        } else {
            i64_at(self.batch.times, self.index)
        }
    }

    /// Returns whether this is a due timer.
    #[inline]
    #[must_use]
    pub fn is_timer(&self) -> bool {
        self.batch.kinds.get(self.index) == Some(&1)
    }

    /// Returns a text that identifies a record of a task's input each time it is processed, so that
    /// a server can recognize a repeated request.
    #[must_use]
    pub fn idempotency_key(&self) -> Option<String> {
        let source = self.batch.source;
        (!source.is_empty()).then(|| match self.batch.partitions {
            [] => format!("{source}-{}", self.offset()),
            _ => format!("{source}-{}-{}", self.partition(), self.offset()),
        })
    }

    /// Returns the state of the record's key.
    ///
    /// # Errors
    /// Returns an error if the function is deployed without state, or for a tombstone with
    /// `--key-by`.
    pub fn state(&self) -> Result<State<'a>, String> {
        match self.state_index() {
            Some(index) => Ok(State {
                states: &self.batch.states,
                index,
                input: self.index as u32,
                now: self.now(),
            }),
            None if crate::context().state => {
                Err("the record is a tombstone, which has no field for --key-by and so no state: check for a null value first".into())
            }
            None => Err("the function has no state here; deploy it as a task with --state".into()),
        }
    }

    /// Returns the response to the record's [`crate::Transform::request`].
    ///
    /// # Errors
    /// Returns an error if the record had no request, or the request has timed out.
    pub fn response(&self) -> Result<Response, String> {
        self.batch.last_read.set(Some(self.index));
        let response = self.batch.responses.borrow().get(&self.index).cloned();
        response.ok_or("Transform::request returned no request for this record")?
    }

    /// Runs `process` for this record. After an error the record fails, and its output and its
    /// changes of state are undone. Only needed in [`crate::Transform::process_batch`].
    ///
    /// If the key's timer or expiry is due first, nothing runs, and the record comes again later.
    #[inline]
    pub fn attempt(
        &self,
        out: &mut Output,
        process: impl FnOnce(&mut Output) -> Result<(), String>,
    ) {
        let Some(undo) = self.begin() else {
            return;
        };
        out.begin(self.index);
        if let Err(message) = process(out) {
            out.fail(&message);
        }
        if out.has_failed() {
            self.undo(undo);
        }
    }

    /// The start of [`Self::attempt`], for the engine of scripts, whose records overlap. Returns
    /// `None` if the record must not run.
    #[doc(hidden)]
    #[inline]
    pub fn begin(&self) -> Option<Undo> {
        let states = &self.batch.states;
        let index = self.state_index();
        let must_wait = |index| states.must_wait(index, i64_at(self.batch.times, self.index));
        if !self.is_timer() && index.is_some_and(must_wait) {
            return None;
        }
        let before = index.map(|index| (index, states.changes.borrow()[index].clone()));
        Some(Undo(before))
    }

    #[doc(hidden)]
    pub fn undo(&self, undo: Undo) {
        if let Some((index, change)) = undo.0 {
            self.batch.states.changes.borrow_mut()[index] = change;
        }
    }

    /// Returns the key whose records run one after the other: that of the state, or else the
    /// record's own.
    #[doc(hidden)]
    pub fn order_key(&self) -> Option<&'a [u8]> {
        let state = self.state_index();
        state.map_or(self.key(), |at| self.batch.states.keys.get(at))
    }

    /// Runs `process`, unless the request was refused. A timeout fails the record only if `process`
    /// has not looked at it.
    #[inline]
    pub(crate) fn after_request(
        &self,
        process: impl FnOnce() -> Result<(), String>,
    ) -> Result<(), String> {
        let timeout = match self.batch.responses.borrow().get(&self.index) {
            Some(Err(message)) if message.starts_with(crate::http::TIMED_OUT) => {
                Some(message.clone())
            }
            Some(Err(message)) => return Err(message.clone()),
            _ => None,
        };
        process()?;
        let unread = timeout.filter(|_| self.batch.last_read.get() != Some(self.index));
        unread.map_or(Ok(()), Err)
    }

    #[inline]
    fn state_index(&self) -> Option<usize> {
        if self.batch.state_indexes.is_empty() {
            return None;
        }
        let index = u32_at(self.batch.state_indexes, self.index);
        (index != layout::NO_STATE).then_some(index as usize)
    }

    /// Returns the headers in order. Names may be repeated.
    #[must_use]
    pub fn headers(&self) -> Headers<'a> {
        let ends = self.batch.header_ends;
        if ends.is_empty() {
            return Headers {
                batch: self.batch,
                next: 0,
                end: 0,
            };
        }
        let next = if self.index == 0 {
            0
        } else {
            u32_at(ends, self.index - 1) as usize
        };
        Headers {
            batch: self.batch,
            next,
            end: u32_at(ends, self.index) as usize,
        }
    }

    /// Returns the value of the last header with this name, like Kafka's clients, or `None` if
    /// there is no such header or its value is null.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&'a [u8]> {
        self.headers()
            .filter(|(other, _)| *other == name)
            .last()
            .and_then(|(_, value)| value)
    }
}

/// Iterator over the headers of a record.
pub struct Headers<'a> {
    batch: &'a Batch<'a>,
    next: usize,
    end: usize,
}

impl<'a> Iterator for Headers<'a> {
    type Item = (&'a str, Option<&'a [u8]>);

    fn next(&mut self) -> Option<Self::Item> {
        if self.next >= self.end {
            return None;
        }
        let at = self.next;
        self.next += 1;
        let name = self.batch.header_names.get(at).unwrap_or_default();
        Some((
            std::str::from_utf8(name).unwrap_or_default(),
            self.batch.header_values.get(at),
        ))
    }
}
