//! Internal compacted topic with the dead letters that were sent again. Records and their entries
//! are committed in one transaction, so a crash neither repeats nor skips a dead letter.
//!
//! ```text
//! key "<topic id>/<partition>/<first offset>"   value {"end": ..., "topic": ..., "time": ..., "user": ...}
//! ```

use super::plan::Planned;
use crate::records::select::{Selection, Source};
use crate::records::{READ_BYTES, Records};
use millstream_record::Columns;
use millstream_task::{Bisection, Error, Producer, TopicView};
use millstream_types::internal_topics::RESENDS_TOPIC;
use millstream_types::{ErrorKind, Offset, PartitionIndex, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tokio::sync::Mutex;

/// Clients cannot use an id with the prefix of deployments, and no stream can have this name.
const TRANSACTIONAL_ID: &str = "millstream-stream-$resend";
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of outdated entries that one transaction deletes.
const DELETIONS_MAX: usize = 2_000;

/// The first resend of a dead letter.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sent {
    pub(super) topic: String,
    /// Milliseconds since the epoch.
    time: i64,
    user: String,
}

#[derive(Clone, Serialize, Deserialize)]
struct SentRange {
    end: i64,
    #[serde(flatten)]
    sent: Sent,
}

/// Disjoint ranges of dead letters that were sent, by partition and first offset.
#[derive(Default)]
pub struct SentRanges(BTreeMap<(TopicPartition, i64), SentRange>);

impl SentRanges {
    /// Returns whether a dead letter was sent to this topic.
    #[must_use]
    pub fn has_target(&self, topic: &str) -> bool {
        self.0.values().any(|range| range.sent.topic == topic)
    }

    pub(crate) fn get(&self, partition: TopicPartition, offset: i64) -> Option<&Sent> {
        let ((found, _), range) = self.0.range(..=(partition, offset)).next_back()?;
        (*found == partition && offset < range.end).then_some(&range.sent)
    }

    /// Returns the offsets from the first to the last sent dead letter of each partition.
    pub(super) fn spans(&self) -> BTreeMap<TopicPartition, Range<Offset>> {
        let mut spans = BTreeMap::new();
        for ((partition, first), range) in &self.0 {
            let end = Offset(range.end);
            spans.entry(*partition).or_insert(Offset(*first)..end).end = end;
        }
        spans
    }
}

/// Outcome for one record.
#[derive(Clone)]
pub enum Resent {
    At(Offset),
    /// Another request has sent it meanwhile, or it is a duplicate.
    Before,
    Refused(Error),
}

/// The history of all topics. A node has one, whose lock allows one transaction at a time.
#[derive(Default)]
pub struct ResendHistory(Mutex<Index>);

/// The entries up to an offset of the internal topic.
#[derive(Default)]
struct Index {
    partition: Option<TopicPartition>,
    read_to: Offset,
    ranges: SentRanges,
}

impl ResendHistory {
    /// Returns the dead letters of a topic that were sent.
    pub async fn sent(&self, log: &Records, topic: &TopicView) -> Result<SentRanges, Error> {
        let mut index = self.0.lock().await;
        index.catch_up(log).await?;
        let all = index.ranges.0.iter();
        let own = all.filter(|((partition, _), _)| partition.topic == topic.id);
        Ok(SentRanges(
            own.map(|(key, range)| (*key, range.clone())).collect(),
        ))
    }

    /// Returns whether a dead letter that [`Self::send`] has skipped went to another topic.
    pub(super) async fn has_other_target(&self, from: TopicPartition, letter: &Planned) -> bool {
        let index = self.0.lock().await;
        let sent = index.ranges.get(from, letter.offset);
        sent.is_some_and(|sent| sent.topic != letter.topic)
    }

    /// Counts the records of a topic that were not sent.
    pub async fn unsent(&self, log: &Records, topic: &TopicView) -> Result<u64, Error> {
        let sent = self.sent(log, topic).await?;
        let mut count = 0;
        for partition in topic.topic_partitions() {
            let bounds = log.topics.bounds(partition).await?;
            let offsets = bounds.log_start..bounds.high_watermark;
            let mut left = log.topics.count(partition, offsets).await?.records;
            for ((_, first), range) in sent.0.range((partition, 0)..(partition, i64::MAX)) {
                let stored = range.end - bounds.log_start.0.max(*first);
                left = left.saturating_sub(u64::try_from(stored).unwrap_or(0));
            }
            count += left;
        }
        Ok(count)
    }

    /// Returns the offset of each partition from which the next record, if any, was not sent.
    pub async fn first_unsent(
        &self,
        log: &Records,
        topic: &TopicView,
    ) -> Result<Vec<(TopicPartition, Offset)>, Error> {
        let sent = self.sent(log, topic).await?;
        let mut all = Vec::new();
        for partition in topic.topic_partitions() {
            let mut from = log.topics.bounds(partition).await?.log_start;
            for ((_, first), range) in sent.0.range((partition, 0)..(partition, i64::MAX)) {
                let gap = from..Offset(*first);
                if !gap.is_empty() && log.topics.count(partition, gap).await?.records > 0 {
                    break;
                }
                from = from.max(Offset(range.end));
            }
            all.push((partition, from));
        }
        Ok(all)
    }

    /// Deletes the dead letters of each partition before the first record that was not sent.
    pub(super) async fn delete_sent(&self, log: &Records, topic: &TopicView) -> Result<(), Error> {
        for (partition, end) in self.first_unsent(log, topic).await? {
            if end > log.topics.bounds(partition).await?.log_start {
                log.topics.delete_records(partition, end).await?;
            }
        }
        Ok(())
    }

    /// Writes records that are stored in the partition `from`, in the order of their offsets, and
    /// remembers the dead letters among them. Returns one outcome per record.
    pub(super) async fn send(
        &self,
        log: &Records,
        (from, planned): (TopicPartition, &[Planned]),
        user: &str,
        again: bool,
    ) -> Result<Vec<Resent>, Error> {
        let mut index = self.0.lock().await;
        let producer = log
            .topics
            .producer(TRANSACTIONAL_ID, TRANSACTION_TIMEOUT)
            .await?;
        let transaction = async {
            // The new producer has ended the transaction of any other node.
            index.catch_up(log).await?;
            let now = log.runtime.clock.now().0;
            let is_known = |one: &Planned| index.ranges.get(from, one.offset).is_some();
            let is_wanted = |one: &Planned| {
                !one.is_duplicate && (again || !one.is_dead_letter || !is_known(one))
            };
            let results = append(producer.as_ref(), planned, is_wanted, now).await?;
            let new = planned.iter().zip(&results).filter(|(one, result)| {
                let is_sent = one.is_duplicate || matches!(result, Resent::At(_));
                one.is_dead_letter && is_sent && !is_known(one)
            });
            let mut entries = Columns::default();
            for (first, range) in ranges(new.map(|(one, _)| one), user, now) {
                // Serializing strings and numbers does not fail.
                let value = serde_json::to_vec(&range).unwrap_or_default();
                entries.push(now, Some(key(from, first).as_bytes()), Some(&value), []);
            }
            if !entries.is_empty() {
                index.delete_outdated(log, from, &mut entries).await?;
                producer.append(create(log).await?, &entries).await?;
            }
            if !entries.is_empty() || results.iter().any(|result| matches!(result, Resent::At(_))) {
                producer.commit(TRANSACTIONAL_ID, &[]).await?;
            }
            Ok(results)
        };
        let outcome: Result<_, Error> = transaction.await;
        if outcome.is_err() {
            // If the abort fails too, the next resend or the timeout ends the transaction.
            let _ = log.topics.abort(TRANSACTIONAL_ID).await;
        }
        outcome
    }
}

/// Appends the wanted records to their partitions. A batch that its topic refuses is halved until
/// the invalid records are found.
async fn append(
    producer: &dyn Producer,
    planned: &[Planned],
    is_wanted: impl Fn(&Planned) -> bool,
    now: i64,
) -> Result<Vec<Resent>, Error> {
    let mut results = vec![Resent::Before; planned.len()];
    let mut by_partition: BTreeMap<TopicPartition, Vec<usize>> = BTreeMap::new();
    for (at, one) in planned.iter().enumerate() {
        if is_wanted(one) {
            by_partition.entry(one.to).or_default().push(at);
        }
    }
    for (to, indexes) in by_partition.into_iter().rev() {
        let mut bisection = Bisection::new(indexes.len());
        while let Some(range) = bisection.next_part() {
            let part = &indexes[range.clone()];
            let mut batch = Columns::default();
            for at in part {
                planned[*at].content.push_to(&mut batch, now);
            }
            match producer.append(to, &batch).await {
                Ok(first) => {
                    for (at, delta) in part.iter().zip(0i64..) {
                        results[*at] = Resent::At(first + delta);
                    }
                }
                Err(error) if error.kind != ErrorKind::Invalid => return Err(error),
                Err(_) if bisection.split(&range) => {}
                Err(error) => results[part[0]] = Resent::Refused(error),
            }
        }
    }
    Ok(results)
}

/// Joins dead letters with consecutive offsets and the same target. Returns the ranges with their
/// first offsets.
fn ranges<'a>(
    letters: impl Iterator<Item = &'a Planned>,
    user: &str,
    time: i64,
) -> Vec<(i64, SentRange)> {
    let mut ranges: Vec<(i64, SentRange)> = Vec::new();
    for letter in letters {
        let end = letter.offset + 1;
        match ranges.last_mut() {
            Some((_, last)) if last.end == letter.offset && last.sent.topic == letter.topic => {
                last.end = end;
            }
            _ => {
                let sent = Sent {
                    topic: letter.topic.clone(),
                    time,
                    user: user.to_owned(),
                };
                ranges.push((letter.offset, SentRange { end, sent }));
            }
        }
    }
    ranges
}

impl Index {
    /// Reads the new entries. Does nothing while the internal topic does not exist.
    async fn catch_up(&mut self, log: &Records) -> Result<(), Error> {
        let partition = find(log);
        if self.partition != partition {
            *self = Self {
                partition,
                ..Self::default()
            };
        }
        let Some(partition) = partition else {
            return Ok(());
        };
        let source = Source {
            topics: log.topics.clone(),
            name: RESENDS_TOPIC.to_owned(),
            selection: Selection::default(),
            read_bytes: READ_BYTES,
        };
        let end = log.topics.bounds(partition).await?.high_watermark;
        while self.read_to < end {
            let chunk = source.read(partition, self.read_to, end).await?;
            for at in chunk.selected.iter().map(|at| *at as usize) {
                self.replay(&chunk.records, at).ok_or_else(|| {
                    let offset = chunk.records.offsets[at];
                    let message =
                        format!("the record at offset {offset} of {RESENDS_TOPIC} is malformed");
                    Error::new(ErrorKind::Corrupt, message)
                })?;
            }
            self.read_to = chunk.next;
        }
        Ok(())
    }

    fn replay(&mut self, entries: &Columns, at: usize) -> Option<()> {
        let mut parts = std::str::from_utf8(entries.keys.get(at)?).ok()?.split('/');
        let topic = parts.next()?.parse().ok()?;
        let partition = TopicPartition::new(topic, PartitionIndex(parts.next()?.parse().ok()?));
        let key = (partition, parts.next()?.parse().ok()?);
        match entries.values.get(at) {
            Some(value) => self
                .ranges
                .0
                .insert(key, serde_json::from_slice(value).ok()?),
            None => self.ranges.0.remove(&key),
        };
        Some(())
    }

    /// Adds tombstones for the entries of deleted topics, and of deleted records of `from`.
    async fn delete_outdated(
        &self,
        log: &Records,
        from: TopicPartition,
        entries: &mut Columns,
    ) -> Result<(), Error> {
        let start = log.topics.bounds(from).await?.log_start;
        let mut topics: Vec<_> = log.topics.topics().iter().map(|topic| topic.id).collect();
        topics.sort_unstable();
        let outdated = self.ranges.0.iter().filter(|((partition, _), range)| {
            (*partition == from && range.end <= start.0)
                || topics.binary_search(&partition.topic).is_err()
        });
        let now = log.runtime.clock.now().0;
        for ((partition, first), _) in outdated.take(DELETIONS_MAX) {
            entries.push(now, Some(key(*partition, *first).as_bytes()), None, []);
        }
        Ok(())
    }
}

fn key(partition: TopicPartition, first: i64) -> String {
    format!("{}/{}/{first}", partition.topic, partition.partition)
}

/// Returns the only partition of the internal topic.
fn find(log: &Records) -> Option<TopicPartition> {
    log.topics.topic(RESENDS_TOPIC)?.topic_partitions().next()
}

/// Returns the only partition of the internal topic, which is created if necessary.
async fn create(log: &Records) -> Result<TopicPartition, Error> {
    if let Some(partition) = find(log) {
        return Ok(partition);
    }
    // The broker's limit may be lower than the entries of one transaction.
    let configs = [
        ("cleanup.policy".to_owned(), "compact".to_owned()),
        ("max.message.bytes".to_owned(), i32::MAX.to_string()),
    ];
    let topic = log.topics.create(RESENDS_TOPIC, 1, &configs.into()).await?;
    Ok(TopicPartition::new(topic.id, PartitionIndex(0)))
}
