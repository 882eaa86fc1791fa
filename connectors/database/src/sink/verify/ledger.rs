//! Reads the topic of a check, and keeps on disk what the check knows about each key.
//!
//! ```text
//! 'l' partition, key of a record -> the offset of the key's last record
//! 'v' key of a row (its *id*)    -> pass and verdict
//! 's' partition, offset          -> id, for a record that has differed from its row
//! ```
//!
//! A verdict belongs to the database's text of a key, because several keys of records can be the
//! same row. A *pass* is one read of a part of a partition.

use super::comparison::{Key, Look};
use millstream_connect::OperatorError;
use millstream_record::{Columns, Limits, split};
use millstream_task::{Check, Difference, Error, Scratch, TopicView, Topics};
use millstream_types::{ErrorKind, Offset, TopicPartition};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;

/// Maximum number of log bytes per read.
const READ_BYTES_MAX: usize = 256 << 10;
const LAST: u8 = b'l';
const VERDICT: u8 = b'v';
const SUSPECT: u8 = b's';

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Verdict {
    Equal,
    /// The last record is a delete, and the table has no row.
    Absent,
    Changing,
    Refused,
    Differs {
        kind: Difference,
        columns: Vec<String>,
        /// Partition and offset of the record that repairs the row.
        record: Option<(usize, i64)>,
        is_repaired: bool,
    },
}

impl Verdict {
    pub const fn differs(
        kind: Difference,
        columns: Vec<String>,
        record: Option<(usize, i64)>,
    ) -> Self {
        Self::Differs {
            kind,
            columns,
            record,
            is_repaired: false,
        }
    }

    pub const fn is_extra(&self) -> bool {
        matches!(
            self,
            Self::Differs {
                kind: Difference::Extra | Difference::Foreign,
                ..
            }
        )
    }

    /// Returns whether the row was found to be right, which later changes do not take back.
    const fn is_settled(&self) -> bool {
        matches!(
            self,
            Self::Equal
                | Self::Absent
                | Self::Differs {
                    is_repaired: true,
                    ..
                }
        )
    }
}

/// The records that a read keeps.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    /// Those that no later record with their key is known to replace.
    Last,
    /// Those of them whose row differs.
    Differing,
    /// Those of them whose row is missing.
    Missing,
}

/// A read of a part of a partition.
pub(super) struct Chunks {
    partition: usize,
    unread: Range<Offset>,
    choice: Choice,
    chosen: Columns,
    /// Number of `chosen` records that earlier chunks have.
    taken: usize,
}

impl Chunks {
    pub fn new(partition: usize, unread: Range<Offset>, choice: Choice) -> Self {
        Self {
            partition,
            unread,
            choice,
            chosen: Columns::default(),
            taken: 0,
        }
    }
}

pub(super) struct Ledger {
    scratch: Scratch,
    topics: Arc<dyn Topics>,
    partitions: Vec<TopicPartition>,
    /// The offsets of last records are known below these.
    indexed: Vec<Offset>,
    pass: u32,
    /// Set if the topic had lost its first records at the last [`Self::index`].
    pub is_truncated: bool,
}

impl Ledger {
    pub fn new(scratch: Scratch, topics: &Arc<dyn Topics>, topic: &TopicView) -> Self {
        let partitions = Vec::from_iter(topic.topic_partitions());
        Self {
            scratch,
            topics: topics.clone(),
            indexed: vec![Offset::ZERO; partitions.len()],
            partitions,
            pass: 0,
            is_truncated: false,
        }
    }

    pub async fn remove(self) {
        self.scratch.remove().await;
    }

    /// Returns some records, unless the topic has none.
    pub async fn first_records(&self) -> Result<Columns, OperatorError> {
        for (at, partition) in self.partitions.iter().enumerate() {
            let mut unread = Offset::ZERO..self.topics.bounds(*partition).await?.high_watermark;
            while let Some(records) = self.read(at, &mut unread).await? {
                if !records.is_empty() {
                    return Ok(records);
                }
            }
        }
        Ok(Columns::default())
    }

    /// Notes the last record of each key up to the present ends of the log, and returns these.
    pub async fn index(&mut self) -> Result<Vec<Offset>, OperatorError> {
        for at in 0..self.partitions.len() {
            let bounds = self.topics.bounds(self.partitions[at]).await?;
            self.is_truncated |= bounds.is_truncated();
            let mut unread = self.indexed[at]..bounds.high_watermark;
            while let Some(records) = self.read(at, &mut unread).await? {
                let noted = self.scratch.with(move |copy| {
                    for (key, offset) in records.keys.iter().zip(&records.offsets) {
                        if let Some(key) = key {
                            copy.put(&entry(LAST, at, key), Some(&offset.to_be_bytes()));
                        }
                    }
                    Ok(())
                });
                noted.await?;
            }
            self.indexed[at] = self.indexed[at].max(bounds.high_watermark);
        }
        Ok(self.indexed.clone())
    }

    pub async fn next_chunk(&self, chunks: &mut Chunks) -> Result<Option<Columns>, OperatorError> {
        let mut chunk = Columns::default();
        while chunk.len() < Check::CHUNK_ROWS && chunk.payload_bytes() < Check::CHUNK_BYTES {
            if chunks.taken < chunks.chosen.len() {
                chunk.push_from(&chunks.chosen, chunks.taken);
                chunks.taken += 1;
            } else if let Some(records) = self.read(chunks.partition, &mut chunks.unread).await? {
                chunks.chosen = self
                    .choose(chunks.partition, records, chunks.choice)
                    .await?
                    .0;
                chunks.taken = 0;
            } else {
                break;
            }
        }
        Ok((!chunk.is_empty()).then_some(chunk))
    }

    /// Returns the chosen records, and the ids of those that differ.
    pub async fn choose(
        &self,
        partition: usize,
        records: Columns,
        choice: Choice,
    ) -> Result<(Columns, Vec<Vec<u8>>), OperatorError> {
        let chosen = self.scratch.with(move |copy| {
            let mut chosen = Columns::default();
            let mut ids = Vec::new();
            for (at, (key, offset)) in records.keys.iter().zip(&records.offsets).enumerate() {
                let place = offset.to_be_bytes();
                let last = copy.get(&entry(LAST, partition, key.unwrap_or_default()))?;
                if key.is_some() && last.is_some_and(|last| last[..] > place[..]) {
                    continue;
                }
                if choice != Choice::Last {
                    let Some(id) = copy.get(&entry(SUSPECT, partition, &place))? else {
                        continue;
                    };
                    let Some((_, Verdict::Differs { kind, record, .. })) =
                        stored(copy.get(&id)?.as_deref())?
                    else {
                        continue;
                    };
                    let is_wanted = choice == Choice::Differing || kind == Difference::Missing;
                    if !is_wanted || record != Some((partition, *offset)) {
                        continue;
                    }
                    ids.push(id.to_vec());
                }
                chosen.push_from(&records, at);
            }
            Ok((chosen, ids))
        });
        Ok(chosen.await?)
    }

    pub const fn begin_pass(&mut self) {
        self.pass += 1;
    }

    /// Stores verdicts in the order of the log. Returns the number of rows that have become equal.
    pub async fn record(&self, looks: Vec<Look>) -> Result<u64, OperatorError> {
        let pass = self.pass;
        let recorded = self.scratch.with(move |copy| {
            let mut equal = 0;
            for Look { key, verdict, .. } in looks {
                let id = id_of(&key);
                let before = stored(copy.get(&id)?.as_deref())?;
                if before
                    .as_ref()
                    .is_some_and(|(at, old)| *old == verdict || (old.is_settled() && *at != pass))
                {
                    continue;
                }
                equal += u64::from(verdict == Verdict::Equal);
                if let Verdict::Differs {
                    record: Some((partition, offset)),
                    ..
                } = verdict
                {
                    copy.put(&entry(SUSPECT, partition, &offset.to_be_bytes()), Some(&id));
                }
                copy.put(&id, Some(&encode(&(pass, verdict))));
            }
            Ok(equal)
        });
        Ok(recorded.await?)
    }

    /// Notes the keys of the table that no record has had so far.
    pub async fn record_foreign(&self, keys: Vec<Key>) -> Result<(), OperatorError> {
        let foreign = encode(&(0, Verdict::differs(Difference::Foreign, Vec::new(), None)));
        let recorded = self.scratch.with(move |copy| {
            for id in keys.iter().map(id_of) {
                if copy.get(&id)?.is_none() {
                    copy.put(&id, Some(&foreign));
                }
            }
            Ok(())
        });
        Ok(recorded.await?)
    }

    pub async fn record_repairs(&self, ids: Vec<Vec<u8>>) -> Result<(), OperatorError> {
        let recorded = self.scratch.with(move |copy| {
            for id in ids {
                let mut found = stored(copy.get(&id)?.as_deref())?;
                if let Some((_, Verdict::Differs { is_repaired, .. })) = &mut found {
                    *is_repaired = true;
                    copy.put(&id, Some(&encode(&found)));
                }
            }
            Ok(())
        });
        Ok(recorded.await?)
    }

    pub async fn still_extra(&self, ids: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>, OperatorError> {
        let extra = self.scratch.with(move |copy| {
            let mut extra = Vec::new();
            for id in ids {
                let found = stored(copy.get(&id)?.as_deref())?;
                extra.extend(found.is_some_and(|(_, it)| it.is_extra()).then_some(id));
            }
            Ok(extra)
        });
        Ok(extra.await?)
    }

    /// Returns a range with all records that have differed.
    pub async fn suspect_offsets(&self, partition: usize) -> Result<Range<Offset>, OperatorError> {
        let first = self.scratch.with(move |copy| {
            let first = copy
                .prefix(&entry(SUSPECT, partition, &[]))
                .next()
                .transpose()?;
            Ok(first.and_then(|(key, _)| key.last_chunk().copied().map(i64::from_be_bytes)))
        });
        let end = self.indexed[partition];
        Ok(first.await?.map_or(end, Offset)..end)
    }

    /// Returns the next ids with their verdicts. `after` is empty at first.
    pub async fn next_verdicts(
        &self,
        after: &mut Vec<u8>,
    ) -> Result<Option<Vec<(Vec<u8>, Verdict)>>, OperatorError> {
        let from = if after.is_empty() {
            vec![VERDICT]
        } else {
            [after.as_slice(), &[0]].concat()
        };
        let page = self.scratch.with(move |copy| {
            let mut page = Vec::new();
            for found in copy
                .range(&from, Some(&[VERDICT + 1]))
                .take(Check::CHUNK_ROWS)
            {
                let (id, value) = found?;
                page.push((id.to_vec(), decode::<(u32, Verdict)>(&value)?.1));
            }
            Ok(page)
        });
        let page = page.await?;
        let Some((last, _)) = page.last() else {
            return Ok(None);
        };
        after.clone_from(last);
        Ok(Some(page))
    }

    /// Returns the key of an id.
    pub fn key(id: &[u8]) -> Result<Key, OperatorError> {
        Ok(decode(&id[1..])?)
    }

    /// Returns the next committed records, or `None` at the end.
    async fn read(&self, at: usize, unread: &mut Range<Offset>) -> Result<Option<Columns>, Error> {
        if unread.is_empty() {
            return Ok(None);
        }
        let from = unread.start;
        let fetched = self
            .topics
            .read(self.partitions[at], from, READ_BYTES_MAX)
            .await?;
        let unreadable = |kind| {
            Error::new(
                kind,
                format!("offset {from} of partition {at} cannot be read"),
            )
        };
        unread.start = from.max(fetched.bounds.log_start);
        let mut records = Columns::default();
        for bytes in fetched.batches {
            for batch in split(bytes).map_err(|_| unreadable(ErrorKind::Corrupt))? {
                if records.payload_bytes() >= Check::CHUNK_BYTES {
                    break;
                }
                if !batch.is_control() {
                    let decoded = records.append_batch(&batch, from, &Limits::default());
                    decoded.map_err(|_| unreadable(ErrorKind::Corrupt))?;
                }
                unread.start = unread.start.max(batch.next_offset());
            }
        }
        if unread.start == from {
            return Err(unreadable(ErrorKind::Unavailable));
        }
        let count = records
            .offsets
            .partition_point(|offset| *offset < unread.end.0);
        if count < records.len() {
            let all = std::mem::take(&mut records);
            (0..count).for_each(|at| records.push_from(&all, at));
        }
        Ok(Some(records))
    }
}

fn entry(kind: u8, partition: usize, key: &[u8]) -> Vec<u8> {
    [&[kind][..], &(partition as u32).to_be_bytes(), key].concat()
}

fn id_of(key: &Key) -> Vec<u8> {
    [vec![VERDICT], encode(key)].concat()
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    let damaged = |_| Error::new(ErrorKind::Unavailable, "the check's local copy is damaged");
    serde_json::from_slice(bytes).map_err(damaged)
}

fn stored(value: Option<&[u8]>) -> Result<Option<(u32, Verdict)>, Error> {
    value.map(decode).transpose()
}
