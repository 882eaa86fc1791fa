//! Output of a function: the result of each record in a batch.

use crate::Batch;
use crate::layout::{self, inherits};
use crate::storable::check_finite;
use serde::Serialize;
use std::borrow::Cow;

/// Builder for a column of byte strings.
#[derive(Default)]
struct Column {
    ends: Vec<u32>,
    nulls: Vec<u8>,
    any_null: bool,
    any: bool,
    data: Vec<u8>,
}

impl Column {
    fn clear(&mut self) {
        self.ends.clear();
        self.nulls.clear();
        self.data.clear();
        (self.any, self.any_null) = (false, false);
    }

    fn truncate(&mut self, len: usize) {
        self.ends.truncate(len);
        self.data
            .truncate(self.ends.last().map_or(0, |end| *end as usize));
        self.nulls.truncate(len);
    }

    /// Adds rows without their own value, up to a total of `len`.
    fn pad(&mut self, len: usize) {
        self.nulls.resize(len, 0);
        self.ends.resize(len, self.data.len() as u32);
    }

    #[inline]
    fn push(&mut self, value: Option<&[u8]>) {
        self.data.extend_from_slice(value.unwrap_or_default());
        self.any = true;
        self.any_null |= value.is_none();
        self.nulls.push(u8::from(value.is_none()));
        self.ends.push(self.data.len() as u32);
    }

    fn null_bitmap(&self) -> Vec<u8> {
        if !self.any_null {
            return Vec::new();
        }
        self.nulls
            .chunks(8)
            .map(|bits| {
                bits.iter()
                    .enumerate()
                    .fold(0, |byte, (at, bit)| byte | bit << at)
            })
            .collect()
    }
}

/// Results of the records in a batch. Each call writes one record, in the order of the calls.
#[derive(Default)]
pub struct Output {
    records: usize,
    input: usize,
    has_begun: bool,
    input_rows: usize,
    input_headers: usize,
    keep: Vec<u8>,
    keep_topics: Vec<u8>,
    failed: Vec<u8>,
    any_kept: bool,
    any_routed: bool,
    message_ends: Vec<u32>,
    messages: Vec<u8>,
    row_inputs: Vec<u32>,
    row_topics: Vec<u16>,
    row_inherits: Vec<u8>,
    row_timestamps: Vec<i64>,
    any_topic: bool,
    any_inherits: bool,
    any_timestamp: bool,
    keys: Column,
    values: Column,
    header_ends: Vec<u32>,
    header_names: Column,
    header_values: Column,
    state_indexes: Vec<u32>,
    state_values: Column,
    timers: Vec<i64>,
    expiries: Vec<i64>,
    scratch: Vec<u8>,
    packed: Vec<u8>,
}

impl Output {
    /// Creates an empty output for no records. The SDK calls this for the function. It is public
    /// for tests.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Resets the output for a batch of `records` records. The buffers retain their capacity.
    pub fn clear(&mut self, records: usize) {
        let bytes = records.div_ceil(8);
        self.records = records;
        for bitmap in [&mut self.keep, &mut self.failed] {
            bitmap.clear();
            bitmap.resize(bytes, 0);
        }
        self.keep_topics.clear();
        self.keep_topics.resize(records, 0);
        (self.any_kept, self.any_routed) = (false, false);
        (self.any_topic, self.any_inherits, self.any_timestamp) = (false, false, false);
        self.message_ends.clear();
        self.messages.clear();
        self.row_inputs.clear();
        self.row_topics.clear();
        self.row_inherits.clear();
        self.row_timestamps.clear();
        self.header_ends.clear();
        self.state_indexes.clear();
        self.timers.clear();
        self.expiries.clear();
        for column in [
            &mut self.keys,
            &mut self.values,
            &mut self.header_names,
            &mut self.header_values,
            &mut self.state_values,
        ] {
            column.clear();
        }
        self.begin(0);
        self.has_begun = false;
    }

    /// Selects the record at `input` for the following calls. The index must not decrease. Only
    /// needed in [`crate::Transform::process_batch`].
    pub fn begin(&mut self, input: usize) {
        self.input = input;
        self.has_begun = true;
        self.input_rows = self.row_inputs.len();
        self.input_headers = self.header_names.ends.len();
    }

    /// Forwards the record unchanged to the first output topic.
    pub fn keep(&mut self) {
        self.keep_to(0);
    }

    /// Forwards the record unchanged to the output topic with this index, starting at 0.
    pub fn keep_to(&mut self, topic: u8) {
        let bit = 1 << (self.input % 8);
        if self.keep[self.input / 8] & bit != 0
            || self.row_inputs.last() == Some(&(self.input as u32))
        {
            // The packed batch keeps a record once, before its rows. Anything else needs a row.
            self.row().topic(u16::from(topic)).send();
            return;
        }
        self.any_kept = true;
        self.keep[self.input / 8] |= bit;
        self.any_routed |= topic != 0;
        self.keep_topics[self.input] = topic;
    }

    /// Forwards the record with a new value to the first output topic.
    pub fn value(&mut self, value: impl AsRef<[u8]>) {
        self.values.push(Some(value.as_ref()));
        self.row_inputs.push(self.input as u32);
    }

    /// Like [`Self::value`], but without an allocation: `write` gets an empty buffer for the value.
    pub fn value_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let mut value = std::mem::take(&mut self.scratch);
        value.clear();
        write(&mut value);
        self.value(&value);
        self.scratch = value;
    }

    /// Like [`Self::value`], with the value written as JSON.
    ///
    /// # Errors
    /// Returns an error if the value has no JSON form.
    pub fn json<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), String> {
        let mut json = std::mem::take(&mut self.scratch);
        json.clear();
        serde_json::to_writer(&mut json, value).map_err(not_json)?;
        check_finite(value, &json).map_err(not_json)?;
        self.value(&json);
        self.scratch = json;
        Ok(())
    }

    /// Like [`Self::row`], for the output topic with this name.
    ///
    /// # Errors
    /// Returns an error if the deployment names neither the topic nor a prefix of it.
    pub fn to(&mut self, topic: &str) -> Result<Row<'_>, String> {
        let (index, is_prefix) = crate::context().output(topic)?;
        let row = self.row().topic(index);
        Ok(if is_prefix { row.named(topic) } else { row })
    }

    /// Starts a new record. Its key, value, headers and timestamp are those of the input until they
    /// are set.
    pub fn row(&mut self) -> Row<'_> {
        self.complete_rows();
        Row {
            out: self,
            topic: 0,
            inherits: inherits::DEFAULT | inherits::VALUE,
            timestamp: 0,
            key: None,
            value: None,
        }
    }

    /// Reports that the record cannot be processed, and why. Its previous output is discarded.
    pub fn fail(&mut self, message: &str) {
        let bit = 1 << (self.input % 8);
        if self.failed[self.input / 8] & bit != 0 {
            return;
        }
        self.keep[self.input / 8] &= !bit;
        self.discard_rows();
        self.failed[self.input / 8] |= bit;
        self.messages.extend_from_slice(message.as_bytes());
        self.message_ends.push(self.messages.len() as u32);
    }

    /// Adds the changed states of a batch. The SDK calls this once, before [`Self::pack`].
    pub fn add_states(&mut self, batch: &Batch) {
        batch
            .states
            .for_each_changed(|indexes, value, timer, expiry| {
                self.state_indexes.extend(indexes);
                self.state_values.push(value);
                self.timers.push(timer);
                self.expiries.push(expiry);
            });
    }

    pub(crate) fn has_failed(&self) -> bool {
        layout::bit_at(&self.failed, self.input)
    }

    /// Refuses output without any [`Self::begin`]. All of it would belong to the first record and
    /// get its key.
    pub(crate) fn check_begun(&self) -> Result<(), String> {
        if self.has_begun
            || (!self.any_kept && self.row_inputs.is_empty() && self.message_ends.is_empty())
        {
            return Ok(());
        }
        Err("process_batch wrote output for no record: call out.begin(record.index()) before the output of each".into())
    }

    fn discard_rows(&mut self) {
        let rows = self.input_rows;
        self.row_inputs.truncate(rows);
        self.row_topics.truncate(rows);
        self.row_inherits.truncate(rows);
        self.row_timestamps.truncate(rows);
        self.header_ends.truncate(rows);
        self.keys.truncate(rows);
        self.values.truncate(rows);
        self.header_names.truncate(self.input_headers);
        self.header_values.truncate(self.input_headers);
    }

    /// Adds the parts that [`Self::value`] leaves out, and removes the headers of an unsent row.
    fn complete_rows(&mut self) {
        let rows = self.row_inputs.len();
        let headers = self.header_ends.last().copied().unwrap_or(0);
        self.header_names.truncate(headers as usize);
        self.header_values.truncate(headers as usize);
        if self.row_topics.len() < rows {
            self.header_ends.resize(rows, headers);
            self.row_topics.resize(rows, 0);
            self.row_inherits.resize(rows, inherits::DEFAULT);
            self.row_timestamps.resize(rows, 0);
            self.keys.pad(rows);
        }
    }

    fn finish_row(&mut self, topic: u16, inherits: u8, timestamp: i64) {
        self.row_inputs.push(self.input as u32);
        self.row_topics.push(topic);
        self.row_inherits.push(inherits);
        self.row_timestamps.push(timestamp);
        self.header_ends.push(self.header_names.ends.len() as u32);
        self.any_topic |= topic != 0;
        self.any_inherits |= inherits != layout::inherits::DEFAULT;
        self.any_timestamp |= timestamp != 0;
    }

    /// Returns the output as a packed batch. The SDK calls this and emits the batch.
    pub fn pack(&mut self) -> &[u8] {
        self.complete_rows();
        let mut packed = std::mem::take(&mut self.packed);
        packed.clear();
        packed.extend_from_slice(&layout::OUTPUT_MAGIC);
        packed.extend_from_slice(&layout::VERSION.to_le_bytes());
        packed.extend_from_slice(&(layout::OUTPUT_SECTIONS as u16).to_le_bytes());
        for count in [
            self.records,
            self.row_inputs.len(),
            self.header_names.ends.len(),
            self.message_ends.len(),
            0, // flags
            self.timers.len(),
        ] {
            packed.extend_from_slice(&(count as u32).to_le_bytes());
        }
        packed.resize(layout::OUTPUT_HEADER + layout::OUTPUT_SECTIONS * 8, 0);
        self.pack_verdicts(&mut packed);
        self.pack_rows(&mut packed);
        self.pack_states(&mut packed);
        self.packed = packed;
        &self.packed
    }

    fn pack_verdicts(&self, packed: &mut Vec<u8>) {
        bytes(packed, 0, self.any_kept, &self.keep);
        bytes(packed, 1, self.any_routed, &self.keep_topics);
        bytes(packed, 2, !self.message_ends.is_empty(), &self.failed);
        words(packed, 3, true, &self.message_ends);
        bytes(packed, 4, true, &self.messages);
    }

    fn pack_states(&self, packed: &mut Vec<u8>) {
        words(packed, 21, true, &self.state_indexes);
        words(packed, 22, true, &self.state_values.ends);
        bytes(packed, 23, true, &self.state_values.null_bitmap());
        bytes(packed, 24, true, &self.state_values.data);
        times(packed, 25, true, &self.timers);
        times(packed, 26, true, &self.expiries);
    }

    fn pack_rows(&self, packed: &mut Vec<u8>) {
        words(packed, 5, true, &self.row_inputs);
        section(packed, 6, self.any_topic, |packed| {
            self.row_topics
                .iter()
                .for_each(|topic| packed.extend_from_slice(&topic.to_le_bytes()))
        });
        bytes(packed, 7, self.any_inherits, &self.row_inherits);
        times(packed, 8, self.any_timestamp, &self.row_timestamps);
        for (first, column) in [(9, &self.keys), (12, &self.values)] {
            words(packed, first, column.any, &column.ends);
            bytes(packed, first + 1, true, &column.null_bitmap());
            bytes(packed, first + 2, true, &column.data);
        }
        words(
            packed,
            15,
            !self.header_names.ends.is_empty(),
            &self.header_ends,
        );
        words(packed, 16, true, &self.header_names.ends);
        bytes(packed, 17, true, &self.header_names.data);
        words(packed, 18, true, &self.header_values.ends);
        bytes(packed, 19, true, &self.header_values.null_bitmap());
        bytes(packed, 20, true, &self.header_values.data);
    }
}

/// Writes an aligned section and its entry in the section table. Without `wanted`, the section is
/// empty.
fn section(packed: &mut Vec<u8>, index: usize, wanted: bool, write: impl FnOnce(&mut Vec<u8>)) {
    let start = packed.len().next_multiple_of(8);
    packed.resize(start, 0);
    if wanted {
        write(packed);
    }
    let len = packed.len() - start;
    let at = layout::OUTPUT_HEADER + index * 8;
    packed[at..at + 4].copy_from_slice(&(start as u32).to_le_bytes());
    packed[at + 4..at + 8].copy_from_slice(&(len as u32).to_le_bytes());
}

fn bytes(packed: &mut Vec<u8>, index: usize, wanted: bool, content: &[u8]) {
    section(packed, index, wanted, |packed| {
        packed.extend_from_slice(content)
    });
}

fn words(packed: &mut Vec<u8>, index: usize, wanted: bool, content: &[u32]) {
    section(packed, index, wanted, |packed| {
        let start = packed.len();
        packed.resize(start + content.len() * 4, 0);
        packed[start..]
            .chunks_exact_mut(4)
            .zip(content)
            .for_each(|(to, from)| to.copy_from_slice(&from.to_le_bytes()));
    });
}

fn times(packed: &mut Vec<u8>, index: usize, wanted: bool, content: &[i64]) {
    section(packed, index, wanted, |packed| {
        for time in content {
            packed.extend_from_slice(&time.to_le_bytes());
        }
    });
}

fn not_json(error: serde_json::Error) -> String {
    format!("the output can't be written as JSON: {error}")
}

/// An output record. [`Row::send`] writes it.
#[must_use = "nothing is written until `send`"]
pub struct Row<'a> {
    out: &'a mut Output,
    topic: u16,
    inherits: u8,
    timestamp: i64,
    key: Option<&'a [u8]>,
    value: Option<Cow<'a, [u8]>>,
}

impl<'a> Row<'a> {
    /// Sets the index of the output topic, starting at 0.
    pub fn topic(mut self, topic: u16) -> Self {
        self.topic = topic;
        self
    }

    /// Names the topic of an output that is a prefix. The call must precede [`Self::header`].
    #[doc(hidden)]
    pub fn named(mut self, topic: &str) -> Self {
        self.inherits |= inherits::NAMED;
        self.out.header_names.push(Some(topic.as_bytes()));
        self.out.header_values.push(None);
        self
    }

    /// Sets the key. `None` means null.
    pub fn key(mut self, key: Option<&'a [u8]>) -> Self {
        self.inherits &= !inherits::KEY;
        self.key = key;
        self
    }

    /// Sets the value. `None` means null (a tombstone).
    pub fn value(mut self, value: Option<&'a [u8]>) -> Self {
        self.inherits &= !inherits::VALUE;
        self.value = value.map(Cow::Borrowed);
        self
    }

    /// Sets the value, written as JSON.
    ///
    /// # Errors
    /// Returns an error if the value has no JSON form.
    pub fn json<T: Serialize + ?Sized>(mut self, value: &T) -> Result<Self, String> {
        self.inherits &= !inherits::VALUE;
        let json = serde_json::to_vec(value).map_err(not_json)?;
        check_finite(value, &json).map_err(not_json)?;
        self.value = Some(Cow::Owned(json));
        Ok(self)
    }

    /// Sets the timestamp in milliseconds since the Unix epoch.
    pub fn timestamp(mut self, timestamp: i64) -> Self {
        self.inherits &= !inherits::TIMESTAMP;
        self.timestamp = timestamp;
        self
    }

    /// Adds a header. The first call replaces all headers of the input.
    pub fn header(mut self, name: &str, value: Option<&[u8]>) -> Self {
        self.inherits &= !inherits::HEADERS;
        self.out.header_names.push(Some(name.as_bytes()));
        self.out.header_values.push(value);
        self
    }

    /// Removes the headers of the input.
    pub fn without_headers(mut self) -> Self {
        self.inherits &= !inherits::HEADERS;
        self
    }

    /// Writes the record.
    pub fn send(self) {
        let Self {
            out,
            topic,
            inherits,
            timestamp,
            key,
            value,
        } = self;
        for (column, bit, own) in [
            (&mut out.keys, inherits::KEY, key),
            (&mut out.values, inherits::VALUE, value.as_deref()),
        ] {
            if inherits & bit == 0 {
                column.push(own);
            } else {
                column.pad(column.ends.len() + 1);
            }
        }
        out.finish_row(topic, inherits, timestamp);
    }
}
