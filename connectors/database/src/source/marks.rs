//! Decides for each row of a snapshot whether it is a new event.

use super::capture::Capture;
use super::layout::Layout;
use super::outline::hash;
use super::position::Coverage;
use super::{Format, Operation, Row};
use millstream_connect::changes::UNAVAILABLE;
use millstream_connect::{OperatorError, SourceContext};
use millstream_task::{INITIAL_HEADER, MISSED_HEADER, REPEAT_HEADER};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, HashSet};

/// Maximum number of left-out keys in the position of a table.
const LEFT_OUT_MAX: usize = 500;

/// Maximum size of [`Capture::unchanged`]. Further rows are written as repeats.
const UNCHANGED_MAX: usize = 1_500_000;
/// The mark of a row that is not written.
pub(super) const UNCHANGED: Mark = Some("");

/// The header that a row gets, or `None` if the row cannot be compared with its topic.
pub(super) type Mark = Option<&'static str>;

type Members<'a> = BTreeMap<String, &'a RawValue>;

/// The thing that a record has in place of a row's value.
#[derive(PartialEq, Eq)]
pub(super) enum Mismatch {
    OtherValue,
    NoValue,
    /// Debezium's placeholder for a large value that an update did not change.
    Placeholder,
}

impl Capture {
    /// Returns the mark of each row of a chunk. It must be called between two transactions of the
    /// log, with an empty batch. A mark stays true because a row that changes leaves its chunk.
    pub async fn marks(
        &mut self,
        context: &SourceContext,
        rows: &[Row],
    ) -> Result<Vec<Mark>, OperatorError> {
        let position = &self.position;
        let is_complete = position.coverage == Coverage::Complete;
        let new = Some(if position.is_first {
            INITIAL_HEADER
        } else {
            MISSED_HEADER
        });
        let Some(layout) = self.catalog.as_ref().filter(|it| !it.is_keyless) else {
            return Ok(vec![new; rows.len()]);
        };
        let only_repeats = is_complete && !position.is_first;
        if only_repeats && (position.is_rekeyed || context.is_transformed) {
            return Ok(vec![Some(REPEAT_HEADER); rows.len()]);
        }
        let keys = keys_of(layout, rows);
        if let Some(written) = &self.written {
            let mark = |key: &Vec<u8>| written.contains(&key[..]).then_some(REPEAT_HEADER).or(new);
            return Ok(keys.iter().map(mark).collect());
        }
        let found = context
            .handle
            .last_values(&self.topic, &mut self.copy, keys.clone());
        let found = match found.await {
            Ok(found) => found,
            Err(error) if error.kind.is_retriable() => return Err(error),
            Err(error) => {
                self.remove_copy().await;
                self.position.uncompared = Some(error.message);
                return Ok(vec![only_repeats.then_some(REPEAT_HEADER); rows.len()]);
            }
        };
        // These rows keep their marks, because events would double nearly all of them.
        let mut reason =
            (found.has_moved && !is_complete).then_some("the topic has gained partitions");
        let rows = rows.iter().zip(&keys).zip(found.values);
        let marks = Vec::from_iter(rows.map(|((row, key), last)| {
            let is_equal = match last {
                None if found.is_truncated && only_repeats => Ok(true),
                None if found.is_truncated => Err("the topic has lost its first records"),
                None if position.left_out.contains(&key_hash(key)) => Ok(false),
                None if position.is_rekeyed && position.is_reshaped => {
                    reason = Some("the columns of the key have changed");
                    return new;
                }
                None => return new,
                Some(last) if self.unchanged.is_some() => {
                    let is_equal = equals(layout, self.format, row, &last);
                    return mark_difference(&mut self.unchanged, key, is_equal);
                }
                Some(_) if is_complete => Ok(true),
                Some(_) if context.is_transformed => Err("a function transforms them"),
                Some(last) => equals(layout, self.format, row, &last)
                    .filter(|is_equal| *is_equal || !position.is_reshaped)
                    .ok_or("their last records have other columns, or omit values"),
            };
            reason = reason.or(is_equal.err());
            Some(if is_equal.ok()? {
                REPEAT_HEADER
            } else {
                MISSED_HEADER
            })
        }));
        if let Some(reason) = reason {
            self.position.uncompared = Some(reason.to_owned());
        }
        Ok(marks)
    }

    /// Returns the key that a change writes during the first snapshot. An unusable key is empty.
    pub fn key_in_first_snapshot(&self, operation: &Operation) -> Option<Vec<u8>> {
        let is_first = self.position.is_first && self.position.can_copy();
        let layout = self.logged.as_ref().filter(|_| is_first)?;
        let (Operation::Insert(after) | Operation::Update { after, .. }) = operation else {
            return None;
        };
        let mut key = Vec::new();
        let is_usable = layout.has_key() && layout.key(after, &mut key).is_ok();
        Some(if is_usable { key } else { Vec::new() })
    }

    /// Keeps a row whose change was left out from counting as initial.
    pub fn note_left_out(&mut self, key: &[u8]) {
        let position = &mut self.position;
        if key.is_empty() || position.left_out.len() >= LEFT_OUT_MAX {
            position.uncompared = Some("it was held back during its first snapshot".to_owned());
        } else {
            position.left_out.insert(key_hash(key));
        }
    }

    pub async fn remove_copy(&mut self) {
        if let Some(copy) = self.copy.take() {
            copy.remove().await;
        }
    }
}

/// Returns whether the last record of a key has all values of a row, both in the format `row`.
#[must_use]
pub fn is_repeat(row: &[u8], record: &[u8]) -> bool {
    mismatches(Format::Row, row, record).is_some_and(|columns| columns.is_empty())
}

pub(super) fn key_hash(key: &[u8]) -> u64 {
    hash(&String::from_utf8_lossy(key))
}

/// Returns the mark of a row in a snapshot that writes only differences.
fn mark_difference(
    unchanged: &mut Option<HashSet<u64>>,
    key: &[u8],
    is_equal: Option<bool>,
) -> Mark {
    match (is_equal, unchanged) {
        (Some(true), Some(keys)) if keys.len() < UNCHANGED_MAX => {
            keys.insert(key_hash(key));
            UNCHANGED
        }
        (Some(false), _) => Some(MISSED_HEADER),
        _ => Some(REPEAT_HEADER),
    }
}

fn keys_of(layout: &Layout, rows: &[Row]) -> Vec<Vec<u8>> {
    let mut keys = vec![Vec::new(); rows.len()];
    for (row, key) in rows.iter().zip(&mut keys) {
        // A row without a key gets no record.
        let _ = layout.key(row, key);
    }
    keys
}

/// Returns whether a record has all values of a row, or `None` if it only lacks some.
fn equals(layout: &Layout, format: Format, row: &Row, record: &[u8]) -> Option<bool> {
    let mut text = Vec::new();
    if layout.row(row, &mut text).is_err() {
        return Some(false);
    }
    let columns = mismatches(format, &text, record)?;
    let differs = columns.iter().any(|(_, it)| *it == Mismatch::OtherValue);
    (differs || columns.is_empty()).then_some(!differs)
}

/// Returns the columns in which a record does not have the value of a row, or `None` if the record
/// is no row. The texts are compared, because parsed numbers would lose digits.
pub(super) fn mismatches(
    format: Format,
    row: &[u8],
    record: &[u8],
) -> Option<Vec<(String, Mismatch)>> {
    let mut columns = Vec::new();
    if row == record {
        return Some(columns);
    }
    let mut last: Members<'_> = serde_json::from_slice(record).ok()?;
    if format == Format::Debezium {
        last = serde_json::from_str(last.remove("after")?.get()).ok()?;
    }
    for (name, value) in serde_json::from_slice::<Members<'_>>(row).ok()? {
        let mismatch = match last.get(&name).map(|it| it.get()) {
            old if old.unwrap_or("null") == value.get() => continue,
            Some(old) if UNAVAILABLE.contains(&old.as_bytes()) => Mismatch::Placeholder,
            Some(_) => Mismatch::OtherValue,
            None => Mismatch::NoValue,
        };
        columns.push((name, mismatch));
    }
    Some(columns)
}
