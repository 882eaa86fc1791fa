//! Positions of sources in their external input, in an internal compacted topic with one key per
//! task of each connector.

use crate::{DeploymentKey, Error, Topics};
use millstream_record::{Columns, Limits, split};
use millstream_types::{ErrorKind, Offset, TimestampMs, TopicPartition};
use serde_json::Value;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio::sync::Mutex;

/// Topic for source positions. The key is "name/task"; the value is the position as JSON, or null
/// after a reset.
pub const SOURCE_POSITIONS_TOPIC: &str = "__millstream_source_positions";

/// Maximum number of log bytes per read.
const READ_BYTES_MAX: usize = 1 << 20;

/// Cache of the stored positions, with the next offset of the topic to read.
pub(crate) struct Positions {
    topics: Arc<dyn Topics>,
    cache: Mutex<PositionCache>,
}

#[derive(Default)]
struct PositionCache {
    partition: Option<TopicPartition>,
    read_to: Offset,
    positions: HashMap<String, Value>,
}

impl Positions {
    pub fn new(topics: Arc<dyn Topics>) -> Self {
        Self {
            topics,
            cache: Mutex::default(),
        }
    }

    /// Returns the stored position of a task, after reading all new records of the topic.
    pub async fn load(&self, key: &DeploymentKey, task: &str) -> Result<Option<Value>, Error> {
        let mut cache = self.cache.lock().await;
        self.catch_up(&mut cache).await?;
        Ok(cache.positions.get(&name(key, task)).cloned())
    }

    /// Stores a task's position. `None` deletes it.
    pub async fn store(
        &self,
        key: &DeploymentKey,
        task: &str,
        position: Option<&Value>,
        now: TimestampMs,
    ) -> Result<(), Error> {
        let mut cache = self.cache.lock().await;
        self.append(&mut cache, &[(name(key, task), position.cloned())], now)
            .await
    }

    /// Deletes all positions of a deployment.
    pub async fn forget(&self, key: &DeploymentKey, now: TimestampMs) -> Result<(), Error> {
        let mut cache = self.cache.lock().await;
        self.catch_up(&mut cache).await?;
        let prefix = name(key, "");
        let entries: Vec<_> = cache
            .positions
            .keys()
            .filter(|kept| kept.starts_with(&prefix))
            .map(|kept| (kept.clone(), None))
            .collect();
        self.append(&mut cache, &entries, now).await
    }

    async fn append(
        &self,
        cache: &mut PositionCache,
        entries: &[(String, Option<Value>)],
        now: TimestampMs,
    ) -> Result<(), Error> {
        if entries.is_empty() {
            return Ok(());
        }
        let partition = self.partition(cache).await?;
        self.topics
            .append(partition, &records(entries, now))
            .await?;
        for (key, position) in entries {
            match position {
                Some(position) => cache.positions.insert(key.clone(), position.clone()),
                None => cache.positions.remove(key),
            };
        }
        Ok(())
    }

    /// Returns the topic's only partition. If the topic was lost, it is created again with the
    /// known positions, so that no source starts over.
    async fn partition(&self, cache: &mut PositionCache) -> Result<TopicPartition, Error> {
        let configs = BTreeMap::from([("cleanup.policy".to_owned(), "compact".to_owned())]);
        let topic = match self.topics.topic(SOURCE_POSITIONS_TOPIC) {
            Some(topic) => topic,
            None => match self
                .topics
                .create(SOURCE_POSITIONS_TOPIC, 1, &configs)
                .await
            {
                Err(error) if error.kind == ErrorKind::Conflict => {
                    self.topics.topic(SOURCE_POSITIONS_TOPIC).ok_or(error)?
                }
                made => made?,
            },
        };
        let none = || {
            Error::new(
                ErrorKind::Internal,
                format!("{SOURCE_POSITIONS_TOPIC} has no partition"),
            )
        };
        let partition = topic.topic_partitions().next().ok_or_else(none)?;
        if cache.partition != Some(partition) {
            if !cache.positions.is_empty() {
                let entries = cache
                    .positions
                    .iter()
                    .map(|(key, position)| (key.clone(), Some(position.clone())));
                let now = TimestampMs::default();
                self.topics
                    .append(partition, &records(&entries.collect::<Vec<_>>(), now))
                    .await?;
            }
            (cache.partition, cache.read_to) = (Some(partition), Offset(0));
        }
        Ok(partition)
    }

    async fn catch_up(&self, cache: &mut PositionCache) -> Result<(), Error> {
        let partition = self.partition(cache).await?;
        let start = self.topics.bounds(partition).await?.log_start;
        cache.read_to = cache.read_to.max(start);
        loop {
            let fetched = self
                .topics
                .read(partition, cache.read_to, READ_BYTES_MAX)
                .await?;
            let before = cache.read_to;
            for bytes in fetched.batches {
                let batches = split(bytes).map_err(|error| unreadable(cache.read_to, &error))?;
                for batch in batches {
                    let mut records = Columns::default();
                    if !batch.is_control() {
                        let appended =
                            records.append_batch(&batch, cache.read_to, &Limits::default());
                        appended.map_err(|error| unreadable(batch.base_offset(), &error))?;
                    }
                    cache.replay(&records)?;
                    cache.read_to = cache.read_to.max(batch.next_offset());
                }
            }
            if cache.read_to == before {
                return Ok(());
            }
        }
    }
}

impl PositionCache {
    fn replay(&mut self, records: &Columns) -> Result<(), Error> {
        for at in 0..records.len() {
            let key =
                String::from_utf8_lossy(records.keys.get(at).unwrap_or_default()).into_owned();
            match records.values.get(at) {
                None => self.positions.remove(&key),
                Some(value) => {
                    let position = serde_json::from_slice(value).map_err(|error| {
                        let at = records.offsets[at];
                        let message = format!(
                            "the position of {key:?} at offset {at} of {SOURCE_POSITIONS_TOPIC} is not JSON: {error}"
                        );
                        Error::new(ErrorKind::Corrupt, message)
                    })?;
                    self.positions.insert(key, position)
                }
            };
        }
        Ok(())
    }
}

fn records(entries: &[(String, Option<Value>)], now: TimestampMs) -> Columns {
    let mut records = Columns::default();
    for (key, position) in entries {
        let value = position.as_ref().map(Value::to_string);
        records.push(
            now.0,
            Some(key.as_bytes()),
            value.as_deref().map(str::as_bytes),
            [],
        );
    }
    records
}

fn name(key: &DeploymentKey, task: &str) -> String {
    format!("{}/{task}", key.name)
}

fn unreadable(at: Offset, error: &millstream_record::Error) -> Error {
    Error::new(
        ErrorKind::Corrupt,
        format!("the batch at offset {at} of {SOURCE_POSITIONS_TOPIC} can't be read: {error}"),
    )
}
