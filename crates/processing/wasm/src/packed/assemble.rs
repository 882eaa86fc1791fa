//! Converts validated output batches to records per output topic, in the order of the input.

use super::inherits;
use super::unpack::{Chunk, Malformed};
use crate::{Processed, STATE_BYTES_MAX, StateChange};
use millstream_record::{BinaryColumn, Columns, Failure, Outcome, Output};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Reason why the output of a guest is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidOutput {
    /// The bytes are not an output batch.
    #[error("it emitted a malformed output batch: {0}")]
    Malformed(#[from] Malformed),
    /// The guest returned two results for one input record.
    #[error(
        "it returned two results for record {input}: a record is kept once, or fails without rows"
    )]
    DuplicateResult {
        /// Index of the input record.
        input: usize,
    },
    /// The output topic does not exist in the deployment.
    #[error("it wrote to output topic {found}; the deployment has {outputs} (counted from 0)")]
    Topic {
        /// Index from the guest.
        found: u16,
        /// Number of output topics.
        outputs: usize,
    },
    /// A row refers to an input record that does not exist, or the rows are out of order.
    #[error("row {row} belongs to record {found}; expected one from {least} to {most}")]
    RowInput {
        /// Index of the row.
        row: usize,
        /// Input index of the row.
        found: u32,
        /// Input index of the previous row.
        least: u32,
        /// Last input index.
        most: usize,
    },
    /// A changed state is not in the input, or is changed twice.
    #[error("it changed state {found}; expected each of the batch's {states} states at most once")]
    StateIndex {
        /// Index from the guest.
        found: u32,
        /// Number of states in the input.
        states: usize,
    },
    /// The value of a state is too large.
    #[error(
        "the state of a key has {bytes} bytes; the limit is {STATE_BYTES_MAX}. Store less, or spread it over more keys"
    )]
    StateTooLarge {
        /// Size of the value.
        bytes: usize,
    },
    /// The output exceeds a limit.
    #[error("it wrote more than {limit} {unit} for one batch")]
    LimitExceeded {
        limit: usize,
        /// Unit of the limit.
        unit: &'static str,
    },
}

/// No result yet. Without one, the input record is dropped.
const NONE: u8 = u8::MAX;
/// The input record failed.
const FAILED: u8 = u8::MAX - 1;
/// Maximum number of output topics.
pub const OUTPUTS_MAX: usize = FAILED as usize;
/// Maximum length of a message in bytes. Longer messages are cut.
const MESSAGE_BYTES_MAX: usize = 4096;
/// Length at which the name of a topic is cut. It is invalid then, and only appears in a message.
const NAME_BYTES_MAX: usize = 256;

/// Assembles the output of a call within limits.
pub struct Assembler<'a> {
    /// Input records of the call.
    pub input: &'a Columns,
    /// Number of output topics in the deployment.
    pub outputs: usize,
    /// Maximum size of keys, values and headers in the output.
    pub bytes_max: usize,
    /// Maximum number of output records.
    pub records_max: usize,
}

impl Assembler<'_> {
    /// Parses and merges the emitted batches.
    ///
    /// # Errors
    /// Returns the first problem. The whole output is then discarded.
    pub fn assemble(&self, emitted: &[Vec<u8>]) -> Result<Outcome, InvalidOutput> {
        Ok(self.assemble_with_states(emitted, 0)?.outcome)
    }

    /// Like [`Self::assemble`], for a call with this number of states.
    ///
    /// # Errors
    /// Returns the first problem.
    pub fn assemble_with_states(
        &self,
        emitted: &[Vec<u8>],
        states: usize,
    ) -> Result<Processed, InvalidOutput> {
        let chunks = emitted
            .iter()
            .map(|bytes| Chunk::read(bytes, self.input.len()))
            .collect::<Result<Vec<_>, _>>()?;
        let mut failures = Vec::new();
        let mut verdicts = vec![NONE; self.input.len()];
        for chunk in &chunks {
            self.keep(chunk, &mut verdicts)?;
            fail(chunk, &mut verdicts, &mut failures)?;
        }
        failures.sort_by_key(|failure| failure.input);
        let outputs = match self.mapped(&chunks) {
            Some(output) => vec![output],
            None => Writer::new(self, &chunks).write(&chunks, &verdicts)?,
        };
        Ok(Processed {
            outcome: Outcome { outputs, failures },
            states: state_changes(&chunks, states)?,
        })
    }

    /// Copies whole columns of the input if only the values are new. [`Writer`] handles all other
    /// results, and reports exceeded limits.
    fn mapped(&self, chunks: &[Chunk<'_>]) -> Option<Output> {
        let [chunk] = chunks else { return None };
        let rows = self.input.len();
        if self.outputs == 0 || !(1..=self.records_max).contains(&rows) {
            return None;
        }
        let mut values = BinaryColumn::with_capacity(rows, chunk.mapped_bytes(rows)?);
        for row in 0..rows {
            values.push(chunk.values.written(row).as_deref());
        }
        let records = Columns {
            offsets: (0..).take(rows).collect(),
            timestamps: self.input.timestamps.clone(),
            keys: self.input.keys.clone(),
            values,
            headers: self.input.headers.clone(),
        };
        (records.payload_bytes() <= self.bytes_max).then(|| Output {
            topic: 0,
            name: None,
            records,
            inputs: (0..).take(rows).collect(),
        })
    }

    fn keep(&self, chunk: &Chunk<'_>, verdicts: &mut [u8]) -> Result<(), InvalidOutput> {
        for input in set_bits(chunk.keep) {
            let topic = chunk.keep_topic(input);
            if usize::from(topic) >= self.outputs {
                return Err(InvalidOutput::Topic {
                    found: u16::from(topic),
                    outputs: self.outputs,
                });
            }
            if std::mem::replace(&mut verdicts[input], topic) != NONE {
                return Err(InvalidOutput::DuplicateResult { input });
            }
        }
        Ok(())
    }
}

fn state_changes(chunks: &[Chunk<'_>], states: usize) -> Result<Vec<StateChange>, InvalidOutput> {
    let mut changed = vec![false; states];
    let mut changes = Vec::with_capacity(states);
    for change in chunks.iter().flat_map(|chunk| chunk.states.changes()) {
        let found = change.index;
        match changed.get_mut(found as usize) {
            Some(is_changed) if !*is_changed => *is_changed = true,
            _ => return Err(InvalidOutput::StateIndex { found, states }),
        }
        let bytes = change.value.as_ref().map_or(0, Vec::len);
        if bytes > STATE_BYTES_MAX {
            return Err(InvalidOutput::StateTooLarge { bytes });
        }
        changes.push(change);
    }
    Ok(changes)
}

fn fail(
    chunk: &Chunk<'_>,
    verdicts: &mut [u8],
    failures: &mut Vec<Failure>,
) -> Result<(), InvalidOutput> {
    for (rank, input) in set_bits(chunk.failed).enumerate() {
        if std::mem::replace(&mut verdicts[input], FAILED) != NONE {
            return Err(InvalidOutput::DuplicateResult { input });
        }
        let message = truncate(&chunk.message(rank), MESSAGE_BYTES_MAX).into_owned();
        failures.push(Failure {
            input: u32::try_from(input).unwrap_or(u32::MAX),
            message,
        });
    }
    Ok(())
}

/// Shortens the text to `max` bytes and marks the cut.
#[must_use]
pub fn truncate(text: &str, max: usize) -> Cow<'_, str> {
    if text.len() <= max {
        return Cow::Borrowed(text);
    }
    let end = (0..=max)
        .rev()
        .find(|at| text.is_char_boundary(*at))
        .unwrap_or(0);
    Cow::Owned(format!("{} [cut]", &text[..end]))
}

fn set_bits(bitmap: &[u8]) -> impl Iterator<Item = usize> {
    bitmap
        .iter()
        .enumerate()
        .filter(|(_, byte)| **byte != 0)
        .flat_map(|(at, byte)| {
            (0..8)
                .filter(move |bit| byte >> bit & 1 == 1)
                .map(move |bit| at * 8 + bit)
        })
}

/// Writes the output records within the limits.
struct Writer<'a> {
    limits: &'a Assembler<'a>,
    /// The outputs of the deployment, and then one for each topic that a row has named.
    outputs: Vec<Output>,
    /// Indexes of the latter, by name.
    named: BTreeMap<String, usize>,
    records: usize,
    bytes: usize,
    /// Set if any record has a header. Otherwise headers are skipped.
    headers: bool,
}

impl<'a> Writer<'a> {
    fn new(limits: &'a Assembler<'a>, chunks: &[Chunk<'_>]) -> Self {
        let mut outputs: Vec<Output> = (0..limits.outputs)
            .map(|topic| Output {
                topic,
                ..Output::default()
            })
            .collect();
        if let Some(first) = outputs.first_mut() {
            let rows = chunks
                .iter()
                .map(|chunk| chunk.rows)
                .sum::<usize>()
                .min(limits.records_max);
            first.records.values = BinaryColumn::with_capacity(rows, rows.min(1 << 16) * 64);
        }
        Self {
            limits,
            outputs,
            named: BTreeMap::new(),
            records: 0,
            bytes: 0,
            headers: limits.input.headers.header_count() > 0,
        }
    }

    fn write(
        mut self,
        chunks: &[Chunk<'_>],
        verdicts: &[u8],
    ) -> Result<Vec<Output>, InvalidOutput> {
        let mut next = 0;
        for chunk in chunks {
            let mut least = 0;
            for row in 0..chunk.rows {
                let found = chunk.row_input(row);
                let input = found as usize;
                if input >= verdicts.len() || found < least || (input + 1) < next {
                    return Err(InvalidOutput::RowInput {
                        row,
                        found,
                        least,
                        most: verdicts.len().saturating_sub(1),
                    });
                }
                if verdicts[input] == FAILED {
                    return Err(InvalidOutput::DuplicateResult { input });
                }
                // A kept input record comes before its own rows.
                self.kept(verdicts, next..input + 1)?;
                next = input + 1;
                least = found;
                self.row(chunk, row, input)?;
            }
        }
        self.kept(verdicts, next..verdicts.len())?;
        self.outputs.retain(|output| !output.records.is_empty());
        Ok(self.outputs)
    }

    fn kept(
        &mut self,
        verdicts: &[u8],
        inputs: std::ops::Range<usize>,
    ) -> Result<(), InvalidOutput> {
        for input in inputs {
            if usize::from(verdicts[input]) < self.limits.outputs {
                let from = self.limits.input;
                let bytes = self.payload_of(input);
                let output = self.reserve_record(usize::from(verdicts[input]), input, bytes)?;
                output.timestamps.push(from.timestamps[input]);
                output.keys.push(from.keys.get(input));
                output.values.push(from.values.get(input));
                output.headers.push(from.headers.get(input));
            }
        }
        Ok(())
    }

    fn row(&mut self, chunk: &Chunk<'_>, row: usize, input: usize) -> Result<(), InvalidOutput> {
        let bits = chunk.row_inherits(row);
        let from = self.limits.input;
        let headers = self.headers;
        let key = if bits & inherits::KEY == 0 {
            chunk.keys.written(row)
        } else {
            from.keys.get(input).map(Cow::Borrowed)
        };
        let value = if bits & inherits::VALUE == 0 {
            chunk.values.written(row)
        } else {
            from.values.get(input).map(Cow::Borrowed)
        };
        let own_headers = bits & inherits::HEADERS == 0;
        let is_named = bits & inherits::NAMED != 0;
        let row_headers = || chunk.row_headers(row).skip(usize::from(is_named));
        let mut bytes =
            key.as_ref().map_or(0, |key| key.len()) + value.as_ref().map_or(0, |value| value.len());
        if own_headers {
            bytes += header_bytes(row_headers());
        } else if headers {
            bytes += header_bytes(from.headers.get(input));
        }
        let index = self.output_of(chunk, row, is_named)?;
        let output = self.reserve_record(index, input, bytes)?;
        output.timestamps.push(if bits & inherits::TIMESTAMP == 0 {
            chunk.row_timestamp(row)
        } else {
            from.timestamps[input]
        });
        output.keys.push(key.as_deref());
        output.values.push(value.as_deref());
        if own_headers {
            output.headers.push(row_headers());
        } else {
            output.headers.push(from.headers.get(input));
        }
        Ok(())
    }

    /// Returns the index of a row's output.
    #[inline]
    fn output_of(
        &mut self,
        chunk: &Chunk<'_>,
        row: usize,
        is_named: bool,
    ) -> Result<usize, InvalidOutput> {
        let found = chunk.row_topic(row);
        let topic = usize::from(found);
        let outputs = self.limits.outputs;
        if topic >= outputs {
            return Err(InvalidOutput::Topic { found, outputs });
        }
        if !is_named {
            return Ok(topic);
        }
        let name = chunk.row_headers(row).next().map_or("", |(name, _)| name);
        let name = truncate(name, NAME_BYTES_MAX);
        if let Some(index) = self.named.get(&*name) {
            return Ok(*index);
        }
        let index = self.outputs.len();
        self.named.insert(name.to_string(), index);
        self.outputs.push(Output {
            topic,
            name: Some(name.into_owned()),
            ..Output::default()
        });
        Ok(index)
    }

    /// Counts one record, or returns an error if a limit is exceeded.
    #[inline]
    fn reserve_record(
        &mut self,
        index: usize,
        input: usize,
        bytes: usize,
    ) -> Result<&mut Columns, InvalidOutput> {
        self.records += 1;
        self.bytes = self.bytes.saturating_add(bytes);
        let Assembler {
            bytes_max,
            records_max,
            ..
        } = *self.limits;
        if self.records > records_max {
            return Err(InvalidOutput::LimitExceeded {
                limit: records_max,
                unit: "records",
            });
        }
        if self.bytes > bytes_max {
            return Err(InvalidOutput::LimitExceeded {
                limit: bytes_max,
                unit: "bytes",
            });
        }
        let output = &mut self.outputs[index];
        output.inputs.push(u32::try_from(input).unwrap_or(u32::MAX));
        output
            .records
            .offsets
            .push(i64::try_from(output.records.offsets.len()).unwrap_or(i64::MAX));
        Ok(&mut output.records)
    }

    fn payload_of(&self, input: usize) -> usize {
        let from = self.limits.input;
        let headers = if self.headers {
            header_bytes(from.headers.get(input))
        } else {
            0
        };
        from.keys.get(input).map_or(0, <[u8]>::len)
            + from.values.get(input).map_or(0, <[u8]>::len)
            + headers
    }
}

fn header_bytes<'a>(headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>) -> usize {
    headers
        .map(|(name, value)| name.len() + value.map_or(0, <[u8]>::len))
        .sum()
}
