//! Converts records to a packed input batch.

use super::{
    DEADLINES, DIGITS_ROUNDED, EVENT_TIME, INPUT_HEADER, INPUT_MAGIC, INPUT_SECTIONS, KEYS_ASCII,
    LONG_DIGITS, NO_TIME, STATE_FRACTIONS, STATES_ASCII, VALUES_ASCII, VERSION,
};
use crate::Call;
use millstream_record::{BinaryColumn, Columns};

/// Packs records, and copies each column once. `now` is the time of a call that has none of its
/// own.
///
/// Returns `None` if the batch exceeds the 32-bit positions of the layout. Callers limit their
/// batches to far less.
#[must_use]
pub fn pack_call(records: &Columns, call: &Call<'_>, now: i64) -> Option<Vec<u8>> {
    let count = call.states.len();
    let mut keys = BinaryColumn::with_capacity(count, count * 16);
    let mut values = BinaryColumn::with_capacity(count, count * 32);
    let mut timers = Vec::with_capacity(count);
    let mut expiries = Vec::with_capacity(count);
    for state in call.states {
        keys.push(Some(state.key));
        values.push(state.value);
        timers.push(state.timer.unwrap_or(NO_TIME));
        expiries.push(state.expiry.unwrap_or(NO_TIME));
    }
    let has_deadlines = timers.iter().chain(&expiries).any(|time| *time >= 0);
    let flags = flag(EVENT_TIME, call.is_event_time)
        | flag(DEADLINES, has_deadlines)
        | flag(
            STATES_ASCII,
            keys.data().is_ascii() && values.data().is_ascii(),
        )
        | flag(STATE_FRACTIONS, has_fractions(values.data()))
        | flag(LONG_DIGITS, any_has_long_digits(&values));
    let kinds: Vec<u8> = call.timers.iter().copied().map(u8::from).collect();
    let mut packer = pack_records(records, flags);
    packer.bytes(call.topic.as_bytes());
    packer.bytes(call.source.as_bytes());
    packer.bytes(&kinds);
    packer.u32s(call.state_indexes);
    packer.u32s(keys.ends());
    packer.bytes(keys.data());
    packer.column(&values);
    packer.i64s(&timers);
    packer.i64s(&expiries);
    packer.i64s(call.times);
    packer.i64s(call.watermarks);
    let partitions = call.partitions.iter().map(|index| index.cast_unsigned());
    packer.u32s(&Vec::from_iter(partitions));
    let mut to = packer.to;
    to[20..24].copy_from_slice(&word(count));
    to[24..28].copy_from_slice(&call.partition.to_le_bytes());
    to[32..40].copy_from_slice(&NO_TIME.to_le_bytes());
    to[40..48].copy_from_slice(&call.time.unwrap_or(now).to_le_bytes());
    u32::try_from(to.len()).is_ok().then_some(to)
}

/// Writes the header and the sections of the records.
fn pack_records(records: &Columns, flags: u32) -> Packer {
    let headers = records.headers.header_count();
    let flags = flags
        | flag(KEYS_ASCII, records.keys.data().is_ascii())
        | flag(VALUES_ASCII, records.values.data().is_ascii())
        | flag(LONG_DIGITS, any_has_long_digits(&records.values));
    // Without states, this is enough for all sections.
    let mut to =
        Vec::with_capacity(1024 + records.payload_bytes() + (records.len() + headers) * 32);
    to.extend_from_slice(&INPUT_MAGIC);
    to.extend_from_slice(&VERSION.to_le_bytes());
    to.extend_from_slice(&INPUT_SECTIONS.to_le_bytes());
    to.extend_from_slice(&word(records.len()));
    to.extend_from_slice(&word(headers));
    to.extend_from_slice(&flags.to_le_bytes());
    let entry = INPUT_HEADER;
    to.resize(entry + usize::from(INPUT_SECTIONS) * 8, 0);
    let mut packer = Packer { to, entry };
    packer.i64s(&records.offsets);
    packer.i64s(&records.timestamps);
    packer.column(&records.keys);
    packer.column(&records.values);
    packer.u32s(if headers == 0 {
        &[]
    } else {
        records.headers.ends()
    });
    packer.u32s(records.headers.names().ends());
    packer.bytes(records.headers.names().data());
    packer.column(records.headers.values());
    packer
}

const fn flag(bit: u32, is_set: bool) -> u32 {
    if is_set { bit } else { 0 }
}

/// Encodes a count or a position. A batch in which it does not fit is rejected as a whole.
fn word(number: usize) -> [u8; 4] {
    u32::try_from(number).unwrap_or(u32::MAX).to_le_bytes()
}

/// Checks each value only if the whole column has such digits. They may belong to several short
/// numbers, such as counts, and the flag makes all JSON of the batch slow to parse in JavaScript.
fn any_has_long_digits(column: &BinaryColumn) -> bool {
    has_long_digits(column.data()) && column.iter().flatten().any(has_long_digits)
}

/// Returns whether `bytes` has `DIGITS_ROUNDED` digits in a row. Such a run covers one of the
/// positions that are checked, so most bytes are never read.
fn has_long_digits(bytes: &[u8]) -> bool {
    (0..bytes.len())
        .step_by(DIGITS_ROUNDED)
        .filter(|at| bytes[*at].is_ascii_digit())
        .any(|at| {
            let before = bytes[..at]
                .iter()
                .rev()
                .take_while(|byte| byte.is_ascii_digit())
                .count();
            let after = bytes[at..]
                .iter()
                .take_while(|byte| byte.is_ascii_digit())
                .count();
            before + after >= DIGITS_ROUNDED
        })
}

/// Reads all bytes without a branch, so that the loop is vectorized.
fn has_fractions(bytes: &[u8]) -> bool {
    let pairs = bytes.iter().zip(bytes.get(1..).unwrap_or_default());
    pairs.fold(false, |found, (&first, &second)| {
        let continues = (second == b'.') | ((second | 0x20) == b'e');
        found | (first.is_ascii_digit() & continues) | ((first == b'-') & (second == b'0'))
    })
}

struct Packer {
    to: Vec<u8>,
    /// Position of the next entry of the section table.
    entry: usize,
}

impl Packer {
    /// Adds the next section of `len` bytes, which `write` fills.
    fn section(&mut self, len: usize, write: impl FnOnce(&mut [u8])) {
        let start = self.to.len().next_multiple_of(8);
        self.to.resize(start + len, 0);
        write(&mut self.to[start..]);
        for number in [start, len] {
            self.to[self.entry..self.entry + 4].copy_from_slice(&word(number));
            self.entry += 4;
        }
    }

    fn bytes(&mut self, content: &[u8]) {
        self.section(content.len(), |to| to.copy_from_slice(content));
    }

    fn u32s(&mut self, content: &[u32]) {
        self.section(content.len() * 4, |to| {
            to.as_chunks_mut()
                .0
                .iter_mut()
                .zip(content)
                .for_each(|(to, word)| *to = word.to_le_bytes());
        });
    }

    fn i64s(&mut self, content: &[i64]) {
        self.section(content.len() * 8, |to| {
            to.as_chunks_mut()
                .0
                .iter_mut()
                .zip(content)
                .for_each(|(to, long)| *to = long.to_le_bytes());
        });
    }

    fn column(&mut self, column: &BinaryColumn) {
        self.u32s(column.ends());
        let nulls = column
            .nulls()
            .filter(|nulls| nulls.contains(&true))
            .unwrap_or_default();
        self.section(nulls.len().div_ceil(8), |to| {
            for (index, null) in nulls.iter().enumerate() {
                to[index / 8] |= u8::from(*null) << (index % 8);
            }
        });
        self.bytes(column.data());
    }
}
