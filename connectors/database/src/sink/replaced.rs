//! Finds the records of a batch that a later record with their key replaces. The target may refuse
//! such a record for good, because its parent row is gone or its column has another type by now.
//! Compaction could have removed it too.

use millstream_connect::SinkContext;
use millstream_connect::changes::UNAVAILABLE;
use millstream_record::{Columns, Limits, split};
use millstream_types::{Offset, PartitionIndex, TopicPartition};
use std::collections::HashMap;

/// Maximum number of log bytes per read.
const READ_BYTES_MAX: usize = 1 << 20;

/// The replaced records of one batch. Nothing is compared until a row is refused.
pub(super) struct Replaced {
    first_offset: Option<i64>,
    len: usize,
    /// One flag for each record that was compared.
    flags: Vec<bool>,
    /// Records that nothing has replaced so far, by key.
    current: HashMap<Box<[u8]>, Vec<usize>>,
    /// Next offset to compare.
    next: Offset,
    pub has_looked_ahead: bool,
}

impl Replaced {
    pub fn new(input: &Columns) -> Self {
        Self {
            first_offset: input.offsets.first().copied(),
            len: input.len(),
            flags: Vec::new(),
            current: HashMap::new(),
            next: Offset(input.offsets.last().map_or(0, |last| last + 1)),
            has_looked_ahead: false,
        }
    }

    pub fn is_of(&self, input: &Columns) -> bool {
        self.first_offset == input.offsets.first().copied() && self.len == input.len()
    }

    pub fn has(&self, input: u32) -> bool {
        self.flags.get(input as usize) == Some(&true)
    }

    /// Compares the records of the batch with each other.
    pub fn compare_within(&mut self, input: &Columns) {
        for at in self.flags.len()..input.len() {
            self.flags.push(false);
            if let Some(key) = input.keys.get(at) {
                self.replace(key, input.values.get(at));
                self.current.entry(key.into()).or_default().push(at);
            }
        }
    }

    /// Also compares them with the rest of the partition, as far as it can be read. Returns whether
    /// that has replaced a record.
    pub async fn look_ahead(&mut self, input: &Columns, context: &SinkContext) -> bool {
        self.compare_within(input);
        self.has_looked_ahead = true;
        let before = self.current.len();
        let partition = TopicPartition::new(context.topic_id, PartitionIndex(context.partition));
        let mut end = None;
        while end.is_none_or(|end| self.next < end) && !self.current.is_empty() {
            let read = context.topics.read(partition, self.next, READ_BYTES_MAX);
            let Ok(fetched) = read.await else { break };
            end.get_or_insert(fetched.bounds.high_watermark);
            let from = self.next;
            let readable = fetched.batches.into_iter();
            for batch in readable.map_while(|bytes| split(bytes).ok()).flatten() {
                let mut records = Columns::default();
                let limits = Limits::default();
                if !batch.is_control() && records.append_batch(&batch, from, &limits).is_ok() {
                    for (key, value) in records.keys.iter().zip(records.values.iter()) {
                        self.replace(key.unwrap_or_default(), value);
                    }
                }
                self.next = self.next.max(batch.next_offset());
            }
            if self.next == from {
                break;
            }
            tokio::task::yield_now().await;
        }
        self.current.len() < before
    }

    fn replace(&mut self, key: &[u8], value: Option<&[u8]>) {
        // Debezium's placeholder refers to the value of an earlier record.
        let has = |text: &[u8]| {
            let mut windows = value.unwrap_or_default().windows(text.len());
            windows.any(|window| window == text)
        };
        if self.current.contains_key(key) && !UNAVAILABLE.into_iter().any(has) {
            for at in self.current.remove(key).unwrap_or_default() {
                self.flags[at] = true;
            }
        }
    }
}
