//! Internal compacted topic with the events that HTTP targets did not accept at first. Retries last
//! for hours, so these events must survive restarts, and must not keep the rule from committing its
//! progress.
//!
//! ```text
//! key "<rule>/<topic id>-<partition>/<offset>"            the event's record; deleted once it is delivered or given up
//! key "<rule>/<topic id>-<partition>/<offset>/attempts"   number of attempts, in decimal
//! ```
//! Unless the lane is `default`, its name and a slash follow those of the rule.

use crate::queue::Event;
use crate::spec::DEFAULT_TARGET;
use millstream_record::{Batch, Columns, Limits, split};
use millstream_runtime::Runtime;
use millstream_task::{Error, Fetched, Topics};
use millstream_types::internal_topics::RULE_RETRIES_TOPIC;
use millstream_types::{ErrorKind, Offset, PartitionIndex, TimestampMs, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Mutex;

/// Suffix of the key with the number of attempts.
const ATTEMPTS: &str = "/attempts";
/// Header with the time at which the rule received the event, in milliseconds since the Unix epoch.
const RECEIVED: &str = "millstream.retry.received";
/// Header with the subject, if the event has one.
const SUBJECT: &str = "millstream.retry.subject";
/// Header with the key of the event's record, if it has one.
const KEY: &str = "millstream.retry.key";
const OWN_HEADERS: [&str; 3] = [RECEIVED, SUBJECT, KEY];
/// Maximum number of log bytes per read.
const READ_BYTES_MAX: usize = 1 << 20;
/// Size at which an append of several records is split.
const APPEND_BYTES: usize = 512 << 10;
/// Number of records at which an append is split.
const APPEND_RECORDS: usize = 1_000;

/// A stored event, without its record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredEvent {
    /// Offset in the input partition.
    pub offset: i64,
    /// Offset in the retry topic.
    pub at: Offset,
    pub subject: Option<bytes::Bytes>,
    /// Time at which the rule received the event.
    pub received: TimestampMs,
    pub attempts: u32,
}

/// Access to the retry topic for all rules of a node.
pub struct RetryTopic {
    runtime: Runtime,
    topics: Arc<dyn Topics>,
    index: Mutex<Index>,
}

/// The stored events by owner, up to an offset of the topic.
#[derive(Default)]
struct Index {
    partition: Option<TopicPartition>,
    read_to: Offset,
    events: BTreeMap<String, BTreeMap<i64, StoredEvent>>,
}

/// One input partition of a lane of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RulePartition(String);

impl RulePartition {
    pub fn new(rule: &str, lane: &str, partition: TopicPartition) -> Self {
        if lane == DEFAULT_TARGET {
            return Self(format!("{rule}/{partition}"));
        }
        Self(format!("{rule}/{lane}/{partition}"))
    }

    pub fn lane(&self) -> &str {
        match self.0.split('/').collect::<Vec<_>>()[..] {
            [_, lane, _] => lane,
            _ => DEFAULT_TARGET,
        }
    }
}

impl RetryTopic {
    pub fn new(runtime: Runtime, topics: Arc<dyn Topics>) -> Self {
        Self {
            runtime,
            topics,
            index: Mutex::default(),
        }
    }

    /// Returns the stored events of an input partition, in the order of their offsets.
    pub async fn load(&self, owner: &RulePartition) -> Result<Vec<StoredEvent>, Error> {
        let mut index = self.index.lock().await;
        self.catch_up(&mut index).await?;
        Ok(index
            .events
            .get(&owner.0)
            .into_iter()
            .flat_map(|events| events.values().cloned())
            .collect())
    }

    /// Returns the input offsets of a rule's stored events, by owner.
    pub async fn waiting(&self, rule: &str) -> Result<Vec<(RulePartition, Vec<i64>)>, Error> {
        let mut index = self.index.lock().await;
        self.catch_up(&mut index).await?;
        let prefix = format!("{rule}/");
        let owned = index
            .events
            .range(prefix.clone()..)
            .take_while(|(owner, _)| owner.starts_with(&prefix));
        Ok(owned
            .map(|(owner, events)| {
                (
                    RulePartition(owner.clone()),
                    events.keys().copied().collect(),
                )
            })
            .collect())
    }

    /// Stores events. Storing an event again replaces it.
    pub async fn store(
        &self,
        owner: &RulePartition,
        events: &[(Event, u32)],
    ) -> Result<Vec<StoredEvent>, Error> {
        let partition = self.partition().await?;
        let mut stored = Vec::with_capacity(events.len());
        let mut records = Columns::default();
        let mut first = 0;
        for (place, (event, attempts)) in events.iter().enumerate() {
            self.push(&mut records, owner, event, *attempts);
            let is_last = place + 1 == events.len();
            if is_last || records.payload_bytes() >= APPEND_BYTES || records.len() >= APPEND_RECORDS
            {
                let base = self
                    .topics
                    .append(partition, &std::mem::take(&mut records))
                    .await?;
                // Each event has two records: itself and its number of attempts.
                stored.extend(events[first..=place].iter().zip(0i64..).map(
                    |((event, attempts), at)| StoredEvent {
                        offset: event.offset,
                        at: base + 2 * at,
                        subject: event.subject.clone(),
                        received: event.received,
                        attempts: *attempts,
                    },
                ));
                first = place + 1;
            }
        }
        Ok(stored)
    }

    fn push(
        &self,
        records: &mut Columns,
        RulePartition(owner): &RulePartition,
        event: &Event,
        attempts: u32,
    ) {
        let record = &event.record;
        let received = event.received.0.to_string();
        let own = [
            (RECEIVED, Some(received.as_bytes())),
            (SUBJECT, event.subject.as_deref()),
            (KEY, record.keys.get(0)),
        ];
        let headers = own
            .into_iter()
            .filter(|(_, value)| value.is_some())
            .chain(record.headers.get(0));
        let key = format!("{owner}/{}", event.offset);
        records.push(
            self.runtime.clock.now().0,
            Some(key.as_bytes()),
            record.values.get(0),
            headers,
        );
        self.push_attempts(records, &key, attempts);
    }

    fn push_attempts(&self, records: &mut Columns, key: &str, attempts: u32) {
        let key = format!("{key}{ATTEMPTS}");
        let value = attempts.to_string();
        records.push(
            self.runtime.clock.now().0,
            Some(key.as_bytes()),
            Some(value.as_bytes()),
            [],
        );
    }

    /// Stores the number of attempts of a stored event.
    pub async fn count(
        &self,
        owner: &RulePartition,
        offset: i64,
        attempts: u32,
    ) -> Result<(), Error> {
        let mut records = Columns::default();
        self.push_attempts(&mut records, &format!("{}/{offset}", owner.0), attempts);
        self.topics
            .append(self.partition().await?, &records)
            .await
            .map(|_| ())
    }

    /// Returns the record of a stored event as it is in the input partition, or `None` if the topic
    /// has lost it.
    pub async fn read(&self, stored: &StoredEvent) -> Result<Option<Columns>, Error> {
        let records = read_from(self.topics.as_ref(), self.partition().await?, stored.at).await?;
        let Some(at) = records
            .offsets
            .iter()
            .position(|offset| *offset == stored.at.0)
        else {
            return Ok(None);
        };
        let key = records
            .headers
            .get(at)
            .find(|(name, _)| *name == KEY)
            .and_then(|(_, key)| key);
        let headers = records
            .headers
            .get(at)
            .filter(|(name, _)| !OWN_HEADERS.contains(name));
        let mut record = Columns::default();
        record.push(records.timestamps[at], key, records.values.get(at), headers);
        record.offsets = vec![stored.offset];
        Ok(Some(record))
    }

    /// Deletes stored events of an input partition.
    pub async fn remove(&self, owner: &RulePartition, offsets: &[i64]) -> Result<(), Error> {
        self.delete(
            offsets
                .iter()
                .map(|offset| format!("{}/{offset}", owner.0))
                .collect(),
        )
        .await
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), Error> {
        for keys in keys.chunks(APPEND_RECORDS) {
            let mut records = Columns::default();
            let now = self.runtime.clock.now().0;
            for key in keys {
                records.push(now, Some(key.as_bytes()), None, []);
                records.push(now, Some(format!("{key}{ATTEMPTS}").as_bytes()), None, []);
            }
            self.topics
                .append(self.partition().await?, &records)
                .await?;
        }
        Ok(())
    }

    async fn partition(&self) -> Result<TopicPartition, Error> {
        // Events may come from topics with larger records than the default limit.
        let configs = [
            ("cleanup.policy", "compact"),
            ("max.message.bytes", "2147483647"),
        ];
        only_partition(self.topics.as_ref(), RULE_RETRIES_TOPIC, &configs).await
    }

    /// Reads the new records of the topic into the index. Does nothing while the topic does not
    /// exist.
    async fn catch_up(&self, index: &mut Index) -> Result<(), Error> {
        let partition = self
            .topics
            .topic(RULE_RETRIES_TOPIC)
            .and_then(|topic| topic.topic_partitions().next());
        if index.partition != partition {
            *index = Index {
                partition,
                ..Index::default()
            };
        }
        let Some(partition) = partition else {
            return Ok(());
        };
        // Compaction may have removed tombstones that other nodes have written since the last read.
        let compaction = self.topics.compaction(partition).await?;
        if compaction.is_some_and(|compaction| compaction.cleaned_to > index.read_to) {
            index.events.clear();
            index.read_to = Offset(0);
        }
        index.read_to = index
            .read_to
            .max(self.topics.bounds(partition).await?.log_start);
        loop {
            let before = index.read_to;
            let fetched = self
                .topics
                .read(partition, index.read_to, READ_BYTES_MAX)
                .await?;
            for batch in batches(fetched)? {
                let mut records = Columns::default();
                if !batch.is_control() {
                    records
                        .append_batch(&batch, index.read_to, &Limits::default())
                        .map_err(unreadable)?;
                }
                (0..records.len()).for_each(|at| index.replay(&records, at));
                index.read_to = index.read_to.max(batch.next_offset());
            }
            if index.read_to == before {
                return Ok(());
            }
        }
    }
}

impl Index {
    fn replay(&mut self, records: &Columns, at: usize) {
        let key = String::from_utf8_lossy(records.keys.get(at).unwrap_or_default());
        let (key, is_attempts) = key
            .strip_suffix(ATTEMPTS)
            .map_or((&*key, false), |key| (key, true));
        let Some((owner, offset)) = key.rsplit_once('/') else {
            return;
        };
        let Ok(offset) = offset.parse::<i64>() else {
            return;
        };
        let events = self.events.entry(owner.to_owned()).or_default();
        let value = records.values.get(at);
        let number = |bytes: Option<&[u8]>| std::str::from_utf8(bytes?).ok()?.parse::<i64>().ok();
        match (is_attempts, value) {
            (false, None) => drop(events.remove(&offset)),
            (true, None) => {}
            (true, Some(_)) => {
                if let Some(stored) = events.get_mut(&offset) {
                    stored.attempts = number(value)
                        .and_then(|count| count.try_into().ok())
                        .unwrap_or(stored.attempts);
                }
            }
            (false, Some(_)) => {
                let header = |name| {
                    records
                        .headers
                        .get(at)
                        .find(|(found, _)| *found == name)
                        .and_then(|(_, value)| value)
                };
                let received =
                    TimestampMs(number(header(RECEIVED)).unwrap_or(records.timestamps[at]));
                let subject = header(SUBJECT).map(bytes::Bytes::copy_from_slice);
                let at = Offset(records.offsets[at]);
                events.insert(
                    offset,
                    StoredEvent {
                        offset,
                        at,
                        subject,
                        received,
                        attempts: 0,
                    },
                );
            }
        }
        if events.is_empty() {
            self.events.remove(owner);
        }
    }
}

/// Returns the only partition of an internal topic, which is created if necessary.
pub async fn only_partition(
    topics: &dyn Topics,
    name: &str,
    configs: &[(&str, &str)],
) -> Result<TopicPartition, Error> {
    let topic = match topics.topic(name) {
        Some(topic) => topic,
        None => {
            let configs = configs
                .iter()
                .map(|&(name, value)| (name.to_owned(), value.to_owned()))
                .collect();
            match topics.create(name, 1, &configs).await {
                Err(error) if error.kind == ErrorKind::Conflict => {
                    topics.topic(name).ok_or(error)?
                }
                created => created?,
            }
        }
    };
    Ok(TopicPartition::new(topic.id, PartitionIndex(0)))
}

/// Returns the records from an offset to the end of its batch.
pub async fn read_from(
    topics: &dyn Topics,
    partition: TopicPartition,
    from: Offset,
) -> Result<Columns, Error> {
    let mut records = Columns::default();
    for batch in batches(topics.read(partition, from, 1).await?)? {
        if !batch.is_control() {
            records
                .append_batch(&batch, from, &Limits::default())
                .map_err(unreadable)?;
        }
    }
    Ok(records)
}

fn batches(fetched: Fetched) -> Result<Vec<Batch>, Error> {
    let batches = fetched
        .batches
        .into_iter()
        .map(split)
        .collect::<Result<Vec<_>, _>>();
    Ok(batches.map_err(unreadable)?.concat())
}

fn unreadable(error: millstream_record::Error) -> Error {
    Error::new(
        ErrorKind::Corrupt,
        format!("{RULE_RETRIES_TOPIC} can't be read: {error}"),
    )
}
