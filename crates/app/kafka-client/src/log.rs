//! Some topics of a Kafka cluster behind the port `Topics`, for the duration of one command.
//!
//! The port asks for one partition at a time. To save round trips, one request reads the offsets of
//! all partitions of a topic, and the bounds stay as they are until a reader waits for records or
//! falls behind the log start.

use crate::client::Client;
use crate::offsets::{Offsets, Partition, Position, offset_of};
use crate::producer::Producer;
use crate::{Error, codes};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_task::{Bounds, CommittedOffset, Fetched, TopicView, Topics};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TimestampMs, TopicId, TopicPartition};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use uuid::Uuid;

/// Interval at which waiting readers ask for the ends of the partitions.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Number of polls after which the number of partitions is read again.
const DISCOVERY_POLLS: u64 = 10;
/// The only options in the views of topics.
const RETENTION_OPTIONS: &[&str] = &["retention.ms", "cleanup.policy", "message.timestamp.type"];

pub struct Log {
    client: Client,
    /// Brokers before Kafka 2.8 have no topic ids. Their topics get local ones.
    topics: Mutex<BTreeMap<TopicId, TopicView>>,
    bounds: Mutex<BTreeMap<Partition, Result<Bounds, Error>>>,
    /// Offsets by the timestamp that was searched.
    times: Mutex<BTreeMap<i64, Offsets>>,
    /// Held by the one waiting reader that polls for all.
    poller: tokio::sync::Mutex<()>,
    polls: AtomicU64,
    producer: tokio::sync::Mutex<Producer>,
}

impl Log {
    /// Looks up topics. Those that do not exist are left out.
    ///
    /// # Errors
    /// The cluster does not answer, or the user may not see a topic.
    pub async fn open(client: &Client, names: BTreeSet<String>) -> Result<Self, Error> {
        let mut topics = BTreeMap::new();
        let names = Vec::from_iter(names);
        let mut options = client
            .retry(|| client.options(&names, Some(RETENTION_OPTIONS)))
            .await?;
        for (number, name) in (1..).zip(names) {
            let topic = match client.retry(|| client.topic_metadata(&name)).await {
                Ok(topic) => topic,
                Err(error) if error.kind == ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            let id = TopicId(if topic.topic_id.is_nil() {
                Uuid::from_u128(number)
            } else {
                topic.topic_id
            });
            let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
            let configs = options.remove(&name).unwrap_or_default().effective;
            topics.insert(
                id,
                TopicView {
                    id,
                    name,
                    partitions,
                    configs,
                    beginning: millstream_types::Beginning::default(),
                },
            );
        }
        Ok(Self {
            client: client.clone(),
            topics: Mutex::new(topics),
            bounds: Mutex::default(),
            times: Mutex::default(),
            poller: tokio::sync::Mutex::default(),
            polls: AtomicU64::new(0),
            producer: tokio::sync::Mutex::default(),
        })
    }

    /// Checks that a topic exists and that records can still be appended.
    ///
    /// # Errors
    /// `NotFound`, or the error that has stopped the producer.
    pub async fn check_producer(&self, name: &str) -> Result<(), Error> {
        self.topic(name).ok_or_else(|| codes::no_topic(name))?;
        self.producer
            .lock()
            .await
            .failure
            .clone()
            .map_or(Ok(()), Err)
    }

    fn view(&self, partition: TopicPartition) -> Result<TopicView, Error> {
        self.topics
            .lock()
            .get(&partition.topic)
            .cloned()
            .ok_or_else(|| codes::no_topic(&partition.topic.to_string()))
    }

    fn name_partition(&self, partition: TopicPartition) -> Result<Partition, Error> {
        Ok((self.view(partition)?.name, partition.partition.0))
    }

    /// Returns all partitions of the topic of `partition`.
    fn all_partitions(&self, partition: TopicPartition) -> Result<Vec<Partition>, Error> {
        let topic = self.view(partition)?;
        Ok((0..topic.partitions)
            .map(|index| (topic.name.clone(), index))
            .collect())
    }

    fn cached_bounds(&self, partition: TopicPartition) -> Result<Bounds, Error> {
        let known = self
            .bounds
            .lock()
            .get(&self.name_partition(partition)?)
            .cloned();
        known.unwrap_or_else(|| Err(codes::missing_result("read offsets")))
    }

    /// Reads the bounds of all partitions of the topic, and returns those of `partition`.
    async fn refresh(&self, partition: TopicPartition) -> Result<Bounds, Error> {
        let all = self.all_partitions(partition)?;
        let starts = self.client.offsets_once(&all, Position::LogStart).await;
        let ends = self.client.offsets_once(&all, Position::LastStable).await;
        for one in all {
            let bounds = offset_of(&starts, &one).and_then(|start| {
                let high_watermark = Offset(offset_of(&ends, &one)?.max(start));
                Ok(Bounds {
                    beginning: Offset::ZERO,
                    log_start: Offset(start),
                    high_watermark,
                    leader_epoch: LeaderEpoch::NONE,
                })
            });
            self.bounds.lock().insert(one, bounds);
        }
        self.cached_bounds(partition)
    }

    /// Adds new partitions to the topic of `partition`.
    async fn discover(&self, partition: TopicPartition) -> Result<(), Error> {
        let name = self.view(partition)?.name;
        let count = i32::try_from(self.client.topic_metadata(&name).await?.partitions.len())
            .unwrap_or(i32::MAX);
        self.topics
            .lock()
            .entry(partition.topic)
            .and_modify(|topic| topic.partitions = topic.partitions.max(count));
        Ok(())
    }

    async fn search_time(&self, partition: TopicPartition, time: i64) -> Result<i64, Error> {
        let named = self.name_partition(partition)?;
        let known = self
            .times
            .lock()
            .get(&time)
            .and_then(|offsets| offset_of(offsets, &named).ok());
        if let Some(offset) = known {
            return Ok(offset);
        }
        let found = self
            .client
            .offsets_once(&self.all_partitions(partition)?, Position::Time(time))
            .await;
        let offset = offset_of(&found, &named);
        self.times.lock().entry(time).or_default().extend(found);
        offset
    }
}

/// Error for the operations of the port that only tasks use.
fn unsupported_operation(operation: &str) -> Error {
    Error::new(
        ErrorKind::Invalid,
        format!("{operation} needs a Millstream node"),
    )
}

#[async_trait]
impl Topics for Log {
    fn topic(&self, name: &str) -> Option<TopicView> {
        self.topics
            .lock()
            .values()
            .find(|topic| topic.name == name)
            .cloned()
    }

    /// Only a call of `readable` discovers new partitions.
    async fn changed(&self, name: &str, known: Option<&TopicView>) {
        while self.topic(name).as_ref() == known {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn topics(&self) -> Vec<TopicView> {
        let mut topics: Vec<TopicView> = self.topics.lock().values().cloned().collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics
    }

    async fn create(
        &self,
        _: &str,
        _: i32,
        _: &BTreeMap<String, String>,
    ) -> Result<TopicView, Error> {
        Err(unsupported_operation("the topic of a task"))
    }

    async fn bounds(&self, partition: TopicPartition) -> Result<Bounds, Error> {
        match self.cached_bounds(partition) {
            Ok(bounds) => Ok(bounds),
            Err(_) => self.client.retry(|| self.refresh(partition)).await,
        }
    }

    async fn read(
        &self,
        partition: TopicPartition,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Fetched, Error> {
        let named = self.name_partition(partition)?;
        let bounds = self.bounds(partition).await?;
        if from >= bounds.high_watermark {
            return Ok(Fetched {
                batches: Vec::new(),
                bounds,
            });
        }
        let batches = self
            .client
            .retry(|| self.client.fetch(&named, from, max_bytes))
            .await;
        if batches.is_err() {
            // Retention may have moved the log start.
            self.bounds.lock().remove(&named);
        }
        Ok(Fetched {
            batches: batches?,
            bounds,
        })
    }

    async fn readable(&self, partition: TopicPartition, from: Offset) -> Result<(), Error> {
        loop {
            let polls = self.polls.load(Ordering::Relaxed);
            // The lock is fair, so every reader sees the result of a poll before the next one
            // starts.
            let _guard = self.poller.lock().await;
            if self.bounds(partition).await?.high_watermark > from {
                return Ok(());
            }
            if polls == self.polls.load(Ordering::Relaxed) {
                tokio::time::sleep(POLL_INTERVAL).await;
                if polls.is_multiple_of(DISCOVERY_POLLS) {
                    self.client.retry(|| self.discover(partition)).await?;
                }
                self.client.retry(|| self.refresh(partition)).await?;
                self.polls.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    async fn append(&self, partition: TopicPartition, records: &Columns) -> Result<Offset, Error> {
        let named = self.name_partition(partition)?;
        self.producer
            .lock()
            .await
            .append(&self.client, &named, records)
            .await
    }

    /// Kafka does not have the option.
    fn expires_by_timestamp(&self, topic: &TopicView) -> bool {
        let option = topic.configs.get("retention.from.arrival");
        option.is_none_or(|value| value == "false")
    }

    fn retention_ms(&self, topic: &TopicView) -> Option<i64> {
        let option = |name: &str| topic.configs.get(name);
        let expires = option("cleanup.policy")?.contains("delete")
            && option("message.timestamp.type")? == "CreateTime";
        option("retention.ms")?
            .parse::<i64>()
            .ok()
            .filter(|age| expires && *age >= 0)
    }

    async fn offset_for_time(
        &self,
        partition: TopicPartition,
        time: TimestampMs,
    ) -> Result<Option<Offset>, Error> {
        let offset = self
            .client
            .retry(|| self.search_time(partition, time.0))
            .await?;
        Ok((offset >= 0).then_some(Offset(offset)))
    }

    async fn commit(&self, group: &str, offsets: &[CommittedOffset]) -> Result<(), Error> {
        let mut named = BTreeMap::new();
        for one in offsets {
            named.insert(self.name_partition(one.partition)?, one.offset.0);
        }
        self.client
            .retry(|| self.client.commit(group, &named))
            .await
    }

    async fn producer(
        &self,
        _: &str,
        _: Duration,
    ) -> Result<Arc<dyn millstream_task::Producer>, Error> {
        Err(unsupported_operation("a transaction"))
    }

    async fn abort(&self, _: &str) -> Result<(), Error> {
        Err(unsupported_operation("a transaction"))
    }

    async fn committed(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Option<Offset>>, Error> {
        let found = self.client.retry(|| self.client.committed(group)).await?;
        partitions
            .iter()
            .map(|one| Ok(found.get(&self.name_partition(*one)?).copied().map(Offset)))
            .collect()
    }

    async fn delete_group(&self, group: &str) -> Result<(), Error> {
        match self.client.delete_group(group).await {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(()),
            outcome => outcome,
        }
    }
}
