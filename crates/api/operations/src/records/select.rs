//! Selects records of a topic by key, time and condition, and reads them from the log in pieces.

use crate::query::Condition;
use millstream_record::{Columns, Limits, split};
use millstream_task::{Error, Topics};
use millstream_types::{ErrorKind, Offset, TopicPartition};
use std::sync::Arc;

/// Size of decoded records after which a piece ends. Compressed batches can grow by a factor of
/// thousands.
const DECODED_BYTES_MAX: usize = 16 << 20;

/// Conditions that a record must meet.
#[derive(Clone, Default)]
pub struct Selection {
    pub key: Option<Vec<u8>>,
    /// Earliest timestamp in milliseconds since the epoch.
    pub since: Option<i64>,
    /// End of the time range, exclusive.
    pub until: Option<i64>,
    pub condition: Option<Arc<dyn Condition>>,
}

/// The log of one topic with a selection.
#[derive(Clone)]
pub struct Source {
    pub topics: Arc<dyn Topics>,
    pub name: String,
    pub selection: Selection,
    /// Number of log bytes per read.
    pub read_bytes: usize,
}

/// Records of one read.
pub struct Chunk {
    /// All records that were read.
    pub records: Arc<Columns>,
    /// Indexes of the selected records, in order.
    pub selected: Vec<u32>,
    /// Offset of the next read.
    pub next: Offset,
    /// Number of records that do not match the topic's schema, so that no condition is true for
    /// them.
    pub quarantined: usize,
}

impl Source {
    /// Reads a piece of a partition in the range `from..end`.
    ///
    /// # Errors
    /// Errors of the log and of the condition. An error for a damaged batch contains its offset.
    pub async fn read(
        &self,
        partition: TopicPartition,
        from: Offset,
        end: Offset,
    ) -> Result<Chunk, Error> {
        let empty = |next| Chunk {
            records: Arc::default(),
            selected: Vec::new(),
            next,
            quarantined: 0,
        };
        let fetched = match self.topics.read(partition, from, self.read_bytes).await {
            Ok(fetched) => fetched,
            Err(error) if error.kind == ErrorKind::Invalid => {
                // Retention may have deleted the next records.
                let start = self.topics.bounds(partition).await?.log_start;
                return if start > from {
                    Ok(empty(start))
                } else {
                    Err(error)
                };
            }
            Err(error) => return Err(with_skip_advice(error, partition)),
        };
        let mut records = Columns::default();
        let mut next = from;
        'read: for stored in fetched.batches {
            let at = next;
            let damaged = |error| self.damaged(partition, at, &error);
            for batch in &split(stored).map_err(damaged)? {
                next = next.max(batch.next_offset());
                if !batch.is_control() {
                    let at = batch.base_offset();
                    let damaged = |error| self.damaged(partition, at, &error);
                    records
                        .append_batch(batch, from, &Limits::default())
                        .map_err(damaged)?;
                }
                if records.payload_bytes() >= DECODED_BYTES_MAX {
                    break 'read;
                }
            }
        }
        if next <= from {
            // An empty read below `end` means that the log was truncated.
            return Ok(empty(end));
        }
        let (records, selected, quarantined) = self.select(partition, records, end).await?;
        Ok(Chunk {
            records,
            selected,
            next: next.min(end),
            quarantined,
        })
    }

    /// Returns the records, the indexes of the selected ones, and the number of records that do not
    /// match the schema.
    async fn select(
        &self,
        partition: TopicPartition,
        records: Columns,
        end: Offset,
    ) -> Result<(Arc<Columns>, Vec<u32>, usize), Error> {
        let Selection {
            key,
            since,
            until,
            condition,
        } = &self.selection;
        let is_selected = |index: &u32| {
            let at = *index as usize;
            let time = records.timestamps[at];
            records.offsets[at] < end.0
                && since.is_none_or(|since| time >= since)
                && until.is_none_or(|until| time < until)
                && key
                    .as_deref()
                    .is_none_or(|key| records.keys.get(at) == Some(key))
        };
        let count = u32::try_from(records.len()).unwrap_or(u32::MAX);
        let selected: Vec<u32> = (0..count).filter(is_selected).collect();
        let Some(condition) = condition.as_ref().filter(|_| !selected.is_empty()) else {
            return Ok((Arc::new(records), selected, 0));
        };
        let narrowed = Arc::new(if selected.len() == records.len() {
            records
        } else {
            let mut narrowed = Columns::default();
            for index in selected {
                narrowed.push_from(&records, index as usize);
            }
            narrowed
        });
        let matches = condition
            .matches(partition.partition.0, narrowed.clone())
            .await?;
        Ok((narrowed, matches.rows, matches.quarantined))
    }

    fn damaged(
        &self,
        partition: TopicPartition,
        at: Offset,
        error: &millstream_record::Error,
    ) -> Error {
        let name = &self.name;
        let partition = partition.partition;
        let message = format!(
            "the batch at offset {at} of partition {partition} of {name:?} can't be read: {error}; start after it with --from"
        );
        Error::new(ErrorKind::Corrupt, message)
    }
}

/// Extends the error message with the option that skips the damaged records.
fn with_skip_advice(error: Error, partition: TopicPartition) -> Error {
    let Some(offsets) = &error.damaged else {
        return error;
    };
    let index = partition.partition;
    let message = format!(
        "{}; to continue after them: --partition {index} --from {}",
        error.message, offsets.end
    );
    Error { message, ..error }
}
