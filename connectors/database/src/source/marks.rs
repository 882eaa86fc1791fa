//! Decides for each row of a snapshot whether it is a new event.

use super::capture::Capture;
use super::layout::Layout;
use super::position::Coverage;
use super::{Format, Row};
use millstream_connect::changes::{MISSED_HEADER, UNAVAILABLE};
use millstream_connect::{OperatorError, SourceContext};
use millstream_task::{INITIAL_HEADER, REPEAT_HEADER};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The header that a row gets, or `None` if the row cannot be compared with its topic.
pub(super) type Mark = Option<&'static str>;

type Members<'a> = BTreeMap<String, &'a RawValue>;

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
        if is_complete && !position.is_first {
            return Ok(vec![Some(REPEAT_HEADER); rows.len()]);
        }
        let mut keys = vec![Vec::new(); rows.len()];
        for (row, key) in rows.iter().zip(&mut keys) {
            // A row without a key gets no record.
            let _ = layout.key(row, key);
        }
        if let Some(written) = &self.written {
            let mark = |key: &Vec<u8>| written.contains(&key[..]).then_some(REPEAT_HEADER).or(new);
            return Ok(keys.iter().map(mark).collect());
        }
        let found = context
            .handle
            .last_values(&self.topic, &mut self.copy, keys);
        let (values, is_truncated) = match found.await {
            Ok(found) => found,
            Err(error) if error.kind.is_retriable() => return Err(error),
            Err(error) => {
                self.remove_copy().await;
                self.position.uncompared = Some(error.message);
                return Ok(vec![None; rows.len()]);
            }
        };
        let mut reason = None;
        let marks = Vec::from_iter(rows.iter().zip(values).map(|(row, last)| {
            let is_equal = match last {
                None if is_truncated => Err("the topic has lost its first records"),
                None => return new,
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

    pub async fn remove_copy(&mut self) {
        if let Some(copy) = self.copy.take() {
            copy.remove().await;
        }
    }
}

/// Returns whether a record has all values of a row, or `None` if it only lacks some. The texts are
/// compared, because parsed numbers would lose digits.
fn equals(layout: &Layout, format: Format, row: &Row, record: &[u8]) -> Option<bool> {
    let mut text = Vec::new();
    if layout.row(row, &mut text).is_err() || text == record {
        return Some(text == record);
    }
    let mut last: Members<'_> = serde_json::from_slice(record).ok()?;
    if format == Format::Debezium {
        last = serde_json::from_str(last.remove("after")?.get()).ok()?;
    }
    let mut is_equal = Some(true);
    for (name, value) in serde_json::from_slice::<Members<'_>>(&text).ok()? {
        match last.get(&name).map(|it| it.get()) {
            old if old.unwrap_or("null") == value.get() => {}
            Some(old) if !UNAVAILABLE.contains(&old.as_bytes()) => return Some(false),
            _ => is_equal = None,
        }
    }
    is_equal
}
