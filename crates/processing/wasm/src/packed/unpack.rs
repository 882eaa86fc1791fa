//! Parses a packed output batch. The whole batch is validated before any part is used, because
//! guests are untrusted.

use super::{
    KEYS_LATIN1, OUTPUT_HEADER, OUTPUT_MAGIC, OUTPUT_SECTIONS, STATES_LATIN1, VALUES_LATIN1,
    VERSION, inherits,
};
use crate::StateChange;
use std::borrow::Cow;

/// Reason why bytes are not a valid output batch.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The header is incomplete or has wrong magic bytes.
    #[error("it does not begin with \"MSOB\" and a table of sections")]
    Header,
    /// The host does not support the version.
    #[error(
        "it has version {found} with {sections} sections; this host reads version {VERSION} with {OUTPUT_SECTIONS}"
    )]
    Version {
        /// Version in the header.
        found: u16,
        /// Number of sections in the header.
        sections: u16,
    },
    /// The batch refers to another number of input records.
    #[error("it has results for {found} records; the input has {expected}")]
    Inputs {
        /// Number in the header.
        found: u32,
        /// Actual number of input records.
        expected: usize,
    },
    /// A section exceeds the batch.
    #[error("section {section} at {position} of {len} bytes exceeds the batch's end at {end}")]
    Range {
        /// Index of the section.
        section: usize,
        /// Start of the section.
        position: u32,
        /// Length of the section.
        len: u32,
        /// Length of the batch.
        end: usize,
    },
    /// The length of a section does not match the counts in the header.
    #[error("section {section} has {found} bytes; its count requires {expected}")]
    Length {
        /// Index of the section.
        section: usize,
        /// Length of the section.
        found: usize,
        expected: usize,
    },
    /// End positions are not ascending or exceed their data.
    #[error(
        "the offsets in section {section} decrease or do not end at the {data} bytes of their data"
    )]
    Ends {
        /// Index of the section.
        section: usize,
        /// Size of the data.
        data: usize,
    },
    /// A bitmap has bits after its last element, or the number of failed records differs from the
    /// number of messages.
    #[error("the bitmap in section {section} does not fit its count")]
    Bitmap {
        /// Index of the section.
        section: usize,
    },
    /// The changed states lack their records, as those of earlier SDKs do.
    #[error(
        "its states have the layout of an earlier SDK; build the function again, and deploy it"
    )]
    OldStates,
    /// A header name is not UTF-8.
    #[error("a header's name is not UTF-8")]
    HeaderName,
    /// A row inherits unknown parts.
    #[error(
        "row {row} inherits parts {bits:#x}; there are only {:#x}",
        inherits::ALL
    )]
    Inherits {
        /// Index of the row.
        row: usize,
        /// Inherited parts as bits.
        bits: u8,
    },
}

/// Validated column of a batch.
#[derive(Debug, Clone, Copy, Default)]
pub struct ColumnView<'a> {
    ends: &'a [u8],
    nulls: &'a [u8],
    data: &'a [u8],
    /// Set for Latin-1 text with characters beyond ASCII.
    latin1: bool,
}

impl<'a> ColumnView<'a> {
    /// Returns the value at `index` as it is written to the output record.
    #[inline]
    pub fn written(&self, index: usize) -> Option<Cow<'a, [u8]>> {
        let value = self.get(index)?;
        if !self.latin1 {
            return Some(Cow::Borrowed(value));
        }
        let text: String = value.iter().map(|byte| char::from(*byte)).collect();
        Some(Cow::Owned(text.into_bytes()))
    }

    /// Returns the value at `index`, which is empty if the column is absent.
    #[inline]
    pub fn get(&self, index: usize) -> Option<&'a [u8]> {
        if self.ends.is_empty() {
            return Some(&[]);
        }
        if bit(self.nulls, index) {
            return None;
        }
        let start = if index == 0 {
            0
        } else {
            u32_at(self.ends, index - 1) as usize
        };
        self.data.get(start..u32_at(self.ends, index) as usize)
    }
}

/// Validated output batch.
#[derive(Debug, Clone, Copy)]
pub struct Chunk<'a> {
    pub(super) keep: &'a [u8],
    keep_topics: &'a [u8],
    pub(super) failed: &'a [u8],
    messages: ColumnView<'a>,
    pub(super) rows: usize,
    row_inputs: &'a [u8],
    row_topics: &'a [u8],
    row_inherits: &'a [u8],
    row_timestamps: &'a [u8],
    pub(super) keys: ColumnView<'a>,
    pub(super) values: ColumnView<'a>,
    header_ends: &'a [u8],
    header_names: ColumnView<'a>,
    header_values: ColumnView<'a>,
    pub(super) states: States<'a>,
}

/// Changed states of a batch, with validated lengths.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct States<'a> {
    indexes: &'a [u8],
    values: ColumnView<'a>,
    timers: &'a [u8],
    expiries: &'a [u8],
}

impl States<'_> {
    pub(super) fn changes(&self) -> impl Iterator<Item = StateChange> {
        (0..self.indexes.len() / 8).map(move |at| StateChange {
            index: u32_at(self.indexes, 2 * at),
            input: u32_at(self.indexes, 2 * at + 1),
            value: self.values.written(at).map(Cow::into_owned),
            timer: i64_at(self.timers, at).filter(|time| *time >= 0),
            expiry: i64_at(self.expiries, at).filter(|time| *time >= 0),
        })
    }
}

struct Counts {
    inputs: usize,
    rows: usize,
    headers: usize,
    failed: usize,
    /// Number of changed states.
    states: usize,
}

impl<'a> Chunk<'a> {
    /// Parses and validates an output batch for `inputs` records.
    ///
    /// # Errors
    /// Returns the first problem.
    pub fn read(bytes: &'a [u8], inputs: usize) -> Result<Self, Malformed> {
        if bytes.len() < 8 || bytes[..4] != OUTPUT_MAGIC {
            return Err(Malformed::Header);
        }
        let found = u16::from_le_bytes([bytes[4], bytes[5]]);
        let sections = u16::from_le_bytes([bytes[6], bytes[7]]);
        if found != VERSION || sections != OUTPUT_SECTIONS {
            return Err(Malformed::Version { found, sections });
        }
        if bytes.len() < OUTPUT_HEADER + usize::from(sections) * 8 {
            return Err(Malformed::Header);
        }
        let count = |at: usize| u32_at(bytes, at / 4);
        if count(8) as usize != inputs {
            return Err(Malformed::Inputs {
                found: count(8),
                expected: inputs,
            });
        }
        let counts = Counts {
            inputs,
            rows: count(12) as usize,
            headers: count(16) as usize,
            failed: count(20) as usize,
            states: count(28) as usize,
        };
        Sections { bytes, at: 0 }.chunk(&counts)
    }

    /// Returns the size of the values, if the batch only gives each of its `inputs` records one new
    /// value for the first topic.
    pub(super) fn mapped_bytes(&self, inputs: usize) -> Option<usize> {
        let unused = [self.keep, self.failed, self.row_topics, self.row_inherits];
        let is_mapped = self.rows == inputs
            && unused.iter().all(|section| section.is_empty())
            && (0..inputs).all(|row| self.row_input(row) as usize == row);
        is_mapped.then_some(self.values.data.len())
    }

    /// Returns the output topic of a kept input record.
    #[inline]
    pub fn keep_topic(&self, input: usize) -> u8 {
        self.keep_topics.get(input).copied().unwrap_or(0)
    }

    /// Returns the message of the failed input record with this rank.
    pub fn message(&self, rank: usize) -> String {
        String::from_utf8_lossy(self.messages.get(rank).unwrap_or_default()).into_owned()
    }

    /// Returns the index of the input record of a row.
    #[inline]
    pub fn row_input(&self, row: usize) -> u32 {
        u32_at(self.row_inputs, row)
    }

    /// Returns the output topic of a row.
    #[inline]
    pub fn row_topic(&self, row: usize) -> u16 {
        self.row_topics
            .get(row * 2..row * 2 + 2)
            .map_or(0, |two| u16::from_le_bytes([two[0], two[1]]))
    }

    /// Returns the parts that a row inherits from its input record.
    #[inline]
    pub fn row_inherits(&self, row: usize) -> u8 {
        self.row_inherits
            .get(row)
            .copied()
            .unwrap_or(inherits::DEFAULT)
    }

    /// Returns a row's own timestamp.
    pub fn row_timestamp(&self, row: usize) -> i64 {
        i64_at(self.row_timestamps, row).unwrap_or(0)
    }

    /// Returns a row's own headers.
    pub fn row_headers(
        &self,
        row: usize,
    ) -> impl Iterator<Item = (&'a str, Option<&'a [u8]>)> + use<'a> {
        let (start, end) = if self.header_ends.is_empty() {
            (0, 0)
        } else {
            (
                if row == 0 {
                    0
                } else {
                    u32_at(self.header_ends, row - 1) as usize
                },
                u32_at(self.header_ends, row) as usize,
            )
        };
        let names = self.header_names;
        let values = self.header_values;
        (start..end).map(move |at| {
            (
                std::str::from_utf8(names.get(at).unwrap_or_default()).unwrap_or_default(),
                values.get(at),
            )
        })
    }
}

/// Iterator over the section table.
struct Sections<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Sections<'a> {
    fn chunk(mut self, counts: &Counts) -> Result<Chunk<'a>, Malformed> {
        let keep = self.bitmap(counts.inputs)?;
        let keep_topics = self.exact(counts.inputs, true)?;
        let failed = self.bitmap(counts.inputs)?;
        if count_ones(failed) != counts.failed {
            return Err(Malformed::Bitmap {
                section: self.at - 1,
            });
        }
        let messages = self.messages(counts.failed)?;
        let row_inputs = self.exact(counts.rows.saturating_mul(4), false)?;
        let row_topics = self.exact(counts.rows.saturating_mul(2), true)?;
        let row_inherits = self.exact(counts.rows, true)?;
        if let Some(row) = row_inherits
            .iter()
            .position(|bits| bits & !inherits::ALL != 0)
        {
            return Err(Malformed::Inherits {
                row,
                bits: row_inherits[row],
            });
        }
        let row_timestamps = self.exact(counts.rows.saturating_mul(8), true)?;
        let flags = u32_at(self.bytes, 24 / 4);
        let keys = self.text(counts.rows, flags & KEYS_LATIN1 != 0)?;
        let values = self.text(counts.rows, flags & VALUES_LATIN1 != 0)?;
        let header_ends = self.header_ends(counts)?;
        let header_names = self.header_names(counts.headers)?;
        let header_values = self.column(counts.headers, false)?;
        let states = self.states(counts.states, flags & STATES_LATIN1 != 0)?;
        Ok(Chunk {
            keep,
            keep_topics,
            failed,
            messages,
            rows: counts.rows,
            row_inputs,
            row_topics,
            row_inherits,
            row_timestamps,
            keys,
            values,
            header_ends,
            header_names,
            header_values,
            states,
        })
    }

    fn states(&mut self, count: usize, latin1: bool) -> Result<States<'a>, Malformed> {
        let indexes = match self.exact(count.saturating_mul(8), false) {
            Err(Malformed::Length { found, .. }) if found == count.saturating_mul(4) => {
                return Err(Malformed::OldStates);
            }
            indexes => indexes?,
        };
        let mut values = self.column(count, false)?;
        values.latin1 = latin1 && !values.data.is_ascii();
        Ok(States {
            indexes,
            values,
            timers: self.exact(count.saturating_mul(8), true)?,
            expiries: self.exact(count.saturating_mul(8), true)?,
        })
    }

    fn next(&mut self) -> Result<&'a [u8], Malformed> {
        let bytes = self.bytes;
        let section = self.at;
        let at = OUTPUT_HEADER / 4 + section * 2;
        let position = u32_at(bytes, at);
        let len = u32_at(bytes, at + 1);
        self.at += 1;
        let start = position as usize;
        let end = start.saturating_add(len as usize);
        bytes.get(start..end).ok_or(Malformed::Range {
            section,
            position,
            len,
            end: bytes.len(),
        })
    }

    /// Returns a section of exactly this length. Some sections may be empty instead.
    fn exact(&mut self, expected: usize, may_be_empty: bool) -> Result<&'a [u8], Malformed> {
        let section = self.at;
        let found = self.next()?;
        if found.len() == expected || (found.is_empty() && may_be_empty) {
            return Ok(found);
        }
        Err(Malformed::Length {
            section,
            found: found.len(),
            expected,
        })
    }

    fn bitmap(&mut self, elements: usize) -> Result<&'a [u8], Malformed> {
        let section = self.at;
        let bitmap = self.exact(elements.div_ceil(8), true)?;
        let spare = elements % 8;
        if spare != 0 && bitmap.last().is_some_and(|last| last >> spare != 0) {
            return Err(Malformed::Bitmap { section });
        }
        Ok(bitmap)
    }

    fn column(
        &mut self,
        elements: usize,
        may_be_absent: bool,
    ) -> Result<ColumnView<'a>, Malformed> {
        let section = self.at;
        let ends = self.exact(elements.saturating_mul(4), may_be_absent)?;
        let nulls = self.bitmap(elements)?;
        let data = self.next()?;
        check_ends(ends, data.len(), section)?;
        Ok(ColumnView {
            ends,
            nulls,
            data,
            latin1: false,
        })
    }

    fn text(&mut self, rows: usize, latin1: bool) -> Result<ColumnView<'a>, Malformed> {
        let column = self.column(rows, true)?;
        Ok(ColumnView {
            latin1: latin1 && !column.data.is_ascii(),
            ..column
        })
    }

    fn messages(&mut self, failed: usize) -> Result<ColumnView<'a>, Malformed> {
        let section = self.at;
        let ends = self.exact(failed.saturating_mul(4), false)?;
        let data = self.next()?;
        check_ends(ends, data.len(), section)?;
        Ok(ColumnView {
            ends,
            nulls: &[],
            data,
            latin1: false,
        })
    }

    fn header_ends(&mut self, counts: &Counts) -> Result<&'a [u8], Malformed> {
        let section = self.at;
        let ends = self.exact(counts.rows.saturating_mul(4), counts.headers == 0)?;
        check_ends(ends, counts.headers, section)?;
        Ok(ends)
    }

    fn header_names(&mut self, headers: usize) -> Result<ColumnView<'a>, Malformed> {
        let section = self.at;
        let ends = self.exact(headers.saturating_mul(4), false)?;
        let data = self.next()?;
        check_ends(ends, data.len(), section)?;
        let names = ColumnView {
            ends,
            nulls: &[],
            data,
            latin1: false,
        };
        let all_text = (0..headers).all(|at| {
            names
                .get(at)
                .is_some_and(|name| std::str::from_utf8(name).is_ok())
        });
        if all_text {
            Ok(names)
        } else {
            Err(Malformed::HeaderName)
        }
    }
}

/// Checks that end positions never decrease and that the last one equals the size of the data.
fn check_ends(ends: &[u8], data: usize, section: usize) -> Result<(), Malformed> {
    let mut last = 0;
    for end in ends.as_chunks().0 {
        let end = u32::from_le_bytes(*end);
        if end < last {
            return Err(Malformed::Ends { section, data });
        }
        last = end;
    }
    if last as usize == data {
        Ok(())
    } else {
        Err(Malformed::Ends { section, data })
    }
}

#[inline]
fn u32_at(bytes: &[u8], index: usize) -> u32 {
    bytes.get(index * 4..index * 4 + 4).map_or(0, |four| {
        u32::from_le_bytes([four[0], four[1], four[2], four[3]])
    })
}

#[inline]
fn i64_at(bytes: &[u8], index: usize) -> Option<i64> {
    Some(i64::from_le_bytes(*bytes.get(index * 8..)?.first_chunk()?))
}

#[inline]
fn bit(bitmap: &[u8], index: usize) -> bool {
    bitmap
        .get(index / 8)
        .is_some_and(|byte| byte >> (index % 8) & 1 == 1)
}

fn count_ones(bitmap: &[u8]) -> usize {
    bitmap.iter().map(|byte| byte.count_ones() as usize).sum()
}
