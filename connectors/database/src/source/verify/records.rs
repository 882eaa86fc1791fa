//! The last record of each key of a checked topic, on disk. Tombstones stay, for their offsets.

use crate::source::layout::Layout;
use crate::source::marks::{Mismatch, mismatches};
use crate::source::{Format, Row};
use millstream_task::{Check, Error, TopicCopy, TopicView, partition_of};
use millstream_types::{ErrorKind, Offset};
use std::sync::Arc;

/// The local copy of a topic, without the keys that were compared and have not changed since.
pub(super) struct Records<'a> {
    check: &'a Check,
    topic: TopicView,
    pub format: Format,
    copy: TopicCopy,
    /// End of each partition before the first chunk.
    start: Vec<Offset>,
}

/// A key, and the result of its comparison with the topic.
#[derive(Default)]
pub(super) struct Lookup {
    pub key: Vec<u8>,
    /// The table's row as JSON, or `None` if it has no such form.
    pub text: Option<Vec<u8>>,
    pub verdict: Verdict,
    pub is_quiet: bool,
    /// The partitions that have the key. There can be several if the topic has grown.
    partitions: Vec<usize>,
    /// The record that counts is that of the key's own partition, or else the newest. These are
    /// its properties in that order, and its partition.
    last: Option<(bool, i64, usize)>,
}

#[derive(Default, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The key has no record, or a tombstone.
    #[default]
    Absent,
    Equal,
    /// The record has placeholders, and its other values are equal.
    Incomplete,
    /// The record has other values in these columns, or is no row.
    Differs(Vec<String>),
}

impl Lookup {
    pub fn of(layout: &Layout, row: &Row) -> Self {
        let mut key = Vec::new();
        let mut text = Vec::new();
        let is_fit = layout.key(row, &mut key).is_ok() && layout.row(row, &mut text).is_ok();
        Self {
            key,
            text: is_fit.then_some(text),
            ..Self::default()
        }
    }
}

impl<'a> Records<'a> {
    /// Opens an empty copy.
    pub async fn open(check: &'a Check, topic: &str, format: Format) -> Result<Self, Error> {
        let topic = check
            .topics()
            .topic(topic)
            .ok_or_else(|| Error::new(ErrorKind::NotFound, format!("topic {topic} was deleted")))?;
        let copy = check.empty_copy(topic.clone()).await?;
        Ok(Self {
            check,
            topic,
            format,
            copy,
            start: Vec::new(),
        })
    }

    /// Reads the topic up to its present end.
    pub async fn build(&mut self) -> Result<(), Error> {
        self.apply_from(&vec![Offset::ZERO; self.partitions()]);
        self.start = self.catch_up().await?;
        self.apply_from(&self.start.clone());
        Ok(())
    }

    pub fn partitions(&self) -> usize {
        self.copy.partitions.len()
    }

    /// Returns the end of each partition, including open transactions.
    pub async fn ends(&self) -> Result<Vec<Offset>, Error> {
        let mut ends = Vec::new();
        for partition in Vec::from_iter(self.topic.topic_partitions()) {
            ends.push(self.check.topics().log_end(partition).await?);
        }
        Ok(ends)
    }

    /// Applies all records that the topic has now, and returns their ends.
    pub async fn catch_up(&mut self) -> Result<Vec<Offset>, Error> {
        let topics = self.check.topics();
        let name = &self.topic.name;
        let present = topics.topic(name).map(|it| (it.id, it.partitions));
        if present != Some((self.topic.id, self.topic.partitions)) {
            let message = format!("topic {name} was deleted or has gained partitions");
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        let mut ends = Vec::new();
        for partition in Vec::from_iter(self.topic.topic_partitions()) {
            ends.push(topics.settled_offsets(partition).await?.end);
        }
        self.copy.catch_up(&ends, |_| {}).await?;
        Ok(ends)
    }

    /// Compares rows with their last records. A key is quiet if all of these are below `before`.
    pub async fn compare(
        &self,
        mut rows: Vec<Lookup>,
        before: &[Offset],
    ) -> Result<Vec<Lookup>, Error> {
        let count = self.topic.partitions;
        let format = self.format;
        rows.iter_mut().for_each(|row| row.is_quiet = true);
        for (index, (partition, end)) in self.copy.partitions.iter().zip(before).enumerate() {
            let end = end.0;
            let read = partition.read(move |copy| {
                for row in &mut rows {
                    let Some(entry) = copy.get(&row.key)? else {
                        continue;
                    };
                    let (offset, time, value) = parse(&entry);
                    row.is_quiet &= offset < end;
                    row.partitions.push(index);
                    let is_own = partition_of(&row.key, count) as usize == index;
                    if row.last < Some((is_own, time, index)) {
                        row.last = Some((is_own, time, index));
                        row.verdict = verdict(format, row.text.as_deref(), value);
                    }
                }
                Ok::<_, Error>(rows)
            });
            rows = read.await??;
        }
        Ok(rows)
    }

    /// Removes keys that the table has.
    pub async fn forget(&mut self, rows: &[Lookup]) -> Result<(), Error> {
        for (index, partition) in self.copy.partitions.iter_mut().enumerate() {
            let held = rows.iter().filter(|row| row.partitions.contains(&index));
            let entries = held.map(|row| (row.key.clone(), None)).collect();
            partition.put(entries).await?;
        }
        Ok(())
    }

    /// Returns some extra keys of a partition after the last chunk, and the key to continue from.
    pub async fn extra_from(
        &self,
        index: usize,
        from: Vec<u8>,
    ) -> Result<(Vec<Vec<u8>>, Option<Vec<u8>>), Error> {
        let read = self.copy.partitions[index].read(move |copy| {
            let entries = copy.range(&from, None).take(Check::CHUNK_ROWS + 1);
            let keys = entries.map(|entry| Ok(entry?.0.to_vec()));
            keys.collect::<Result<Vec<_>, Error>>()
        });
        let mut keys = read.await??;
        let next = keys.split_off(keys.len().min(Check::CHUNK_ROWS)).pop();
        let mut extra = self.still_extra(keys).await?;
        extra.retain(|row| row.last.is_some_and(|(_, _, last)| last == index));
        Ok((extra.into_iter().map(|row| row.key).collect(), next))
    }

    /// Returns those keys that have a row in the topic, and no record since the start.
    pub async fn still_extra(
        &self,
        keys: impl IntoIterator<Item = Vec<u8>>,
    ) -> Result<Vec<Lookup>, Error> {
        let rows = Vec::from_iter(keys.into_iter().map(|key| Lookup {
            key,
            ..Lookup::default()
        }));
        let mut rows = self.compare(rows, &self.start).await?;
        rows.retain(|row| row.is_quiet && row.verdict != Verdict::Absent);
        Ok(rows)
    }

    pub async fn remove(self) {
        self.copy.remove().await;
    }

    /// Lets the copy take records from these offsets on. If it were built again from earlier ones,
    /// the keys that it has forgotten would return, and count as extra.
    fn apply_from(&mut self, firsts: &[Offset]) {
        for (partition, &first) in self.copy.partitions.iter_mut().zip(firsts) {
            partition.apply_with(Arc::new(move |copy, records, offsets| {
                if offsets.start < first {
                    let message = "the topic has lost records during the check";
                    return Err(Error::new(ErrorKind::Unavailable, message));
                }
                let count = records.offsets.partition_point(|at| *at < offsets.end.0);
                for at in 0..count {
                    let value = records.values.get(at);
                    let entry = [
                        &records.offsets[at].to_be_bytes()[..],
                        &records.timestamps[at].to_be_bytes(),
                        &[u8::from(value.is_some())],
                        value.unwrap_or_default(),
                    ];
                    if let Some(key) = records.keys.get(at) {
                        copy.put(key, Some(&entry.concat()));
                    }
                }
                Ok(())
            }));
        }
    }
}

/// Returns the offset, the timestamp and the value of an entry.
fn parse(entry: &[u8]) -> (i64, i64, Option<&[u8]>) {
    let number = |at: usize| i64::from_be_bytes(std::array::from_fn(|byte| entry[at + byte]));
    (number(0), number(8), entry[16..].strip_prefix(&[1]))
}

fn verdict(format: Format, row: Option<&[u8]>, record: Option<&[u8]>) -> Verdict {
    let Some(record) = record else {
        return Verdict::Absent;
    };
    let Some(mut columns) = row.and_then(|row| mismatches(format, row, record)) else {
        return Verdict::Differs(Vec::new());
    };
    if columns.is_empty() {
        return Verdict::Equal;
    }
    columns.retain(|(_, mismatch)| *mismatch != Mismatch::Placeholder);
    if columns.is_empty() {
        return Verdict::Incomplete;
    }
    Verdict::Differs(columns.into_iter().map(|(name, _)| name).collect())
}
