//! Appends events to buses. Duplicates within a time window are dropped, and events with the same
//! key stay in order.

use crate::cloud_event::CloudEvent;
use crate::error::Error;
use crate::receive::receive;
use crate::recent_ids::{Limits, RecentIds};
use bytes::Bytes;
use millstream_record::{Columns, Limits as RecordLimits, split};
use millstream_runtime::Runtime;
use millstream_task::{Error as TaskError, TopicView, Topics, partition_of};
use millstream_types::{
    ErrorKind, LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId, TopicPartition,
};
use parking_lot::Mutex;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, oneshot};

/// Prefix of the topics that store buses.
const TOPIC_PREFIX: &str = "bus.";
/// Value of the header `content-type` in each record.
const CONTENT_TYPE: &[u8] = b"application/cloudevents+json";
/// Number of locks that serialize requests with the same event.
const LOCK_STRIPES: usize = 64;
/// Size limit of the values in one append.
const APPEND_BYTES_MAX: usize = 512 << 10;
/// Size limit of one read.
const READ_BYTES_MAX: usize = 1 << 20;
/// Longest wait for an open transaction that hides accepted events.
const TRANSACTION_WAIT_MAX: Duration = Duration::from_secs(15);

/// Limits for the detection of duplicates.
#[derive(Debug, Clone)]
pub struct Config {
    /// Time for which an event id is remembered.
    pub window: Duration,
    /// Maximum number of ids per bus. A higher value uses more memory and detects duplicates on
    /// busier buses.
    pub ids_max: usize,
    /// Maximum size of the ids per bus.
    pub id_bytes_max: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            window: Duration::from_secs(600),
            ids_max: 200_000,
            id_bytes_max: 32 << 20,
        }
    }
}

/// Result of a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Accepted {
    /// Number of events appended to the bus.
    pub accepted: usize,
    /// Number of duplicates.
    pub duplicates: usize,
}

/// Event buses of a node.
pub struct Buses {
    runtime: Runtime,
    topics: Arc<dyn Topics>,
    config: Config,
    /// Keyed by topic id, so that a recreated bus starts without remembered ids.
    history: Mutex<BTreeMap<TopicId, Arc<BusHistory>>>,
}

/// Remembered events of one bus.
struct BusHistory {
    /// The leader of the first partition takes all events of a bus. After a change of its epoch,
    /// another node may have accepted some.
    leader_epoch: LeaderEpoch,
    seen: Mutex<RecentIds>,
    locks: Vec<Arc<AsyncMutex<()>>>,
    /// Set while `seen` has all events of the window that the topic has.
    is_complete: AsyncMutex<bool>,
}

impl Buses {
    #[must_use]
    pub const fn new(runtime: Runtime, topics: Arc<dyn Topics>, config: Config) -> Self {
        Self {
            runtime,
            topics,
            config,
            history: Mutex::new(BTreeMap::new()),
        }
    }

    /// Returns the topic that stores a bus.
    #[must_use]
    pub fn topic(bus: &str) -> String {
        format!("{TOPIC_PREFIX}{bus}")
    }

    /// Returns the bus that a topic stores, if any.
    #[must_use]
    pub fn bus_of(topic: &str) -> Option<&str> {
        topic
            .strip_prefix(TOPIC_PREFIX)
            .filter(|bus| !bus.is_empty())
    }

    /// Appends the events of an HTTP request to a bus. `headers` have lower-case names. All events
    /// are checked before the first is written. When this returns, they are on all in-sync
    /// replicas. After an error the request can be retried, because events that were written count
    /// as duplicates.
    ///
    /// # Errors
    /// `Invalid` for invalid events, `NotFound` for an unknown bus, and errors of the log.
    pub async fn put(
        &self,
        bus: &str,
        headers: &[(String, String)],
        body: Bytes,
    ) -> Result<Accepted, TaskError> {
        let events = receive(headers, &body)?;
        let topic = self
            .topics
            .topic(&Self::topic(bus))
            .ok_or_else(|| Error::NoBus {
                bus: bus.to_owned(),
            })?;
        let first = TopicPartition::new(topic.id, PartitionIndex(0));
        let leader_epoch = self.topics.bounds(first).await?.leader_epoch;
        let history = self.history(topic.id, leader_epoch);
        let identities: Vec<String> = events
            .iter()
            .map(|event| RecentIds::identity(event.source(), event.id()))
            .collect();
        // The locks are always taken in the same order, which prevents deadlocks.
        let locks: BTreeSet<usize> = identities
            .iter()
            .map(|identity| lock_index(identity))
            .collect();
        let mut held = Vec::with_capacity(locks.len());
        for turn in locks {
            held.push(history.locks[turn].clone().lock_owned().await);
        }
        let mut is_complete = history.is_complete.lock().await;
        if !*is_complete {
            self.rebuild(&topic, &history).await?;
            *is_complete = true;
        }
        drop(is_complete);
        let put = PutRequest {
            topics: self.topics.clone(),
            topic,
            history,
            events,
            identities,
            now: self.runtime.clock.now(),
        };
        // The caller is dropped when its client stops waiting. Its events must be remembered even
        // then, because that client sends them again.
        let (done, outcome) = oneshot::channel();
        self.runtime
            .tasks
            .spawn_until_stopped("bus-put", async move {
                let accepted = put.write().await;
                // An append whose leader has failed may have stored its events.
                if accepted
                    .as_ref()
                    .is_err_and(|error| error.kind != ErrorKind::Invalid)
                {
                    *put.history.is_complete.lock().await = false;
                }
                drop(held);
                let _ = done.send(accepted);
            });
        let stopping = |_| {
            TaskError::new(
                ErrorKind::Unavailable,
                "the node is stopping: send the events again",
            )
        };
        outcome.await.map_err(stopping)?
    }

    /// Appends events whose ids are new, without a search for duplicates. Returns the outcome of each.
    pub async fn append_new(
        topics: &dyn Topics,
        bus: &str,
        events: &[CloudEvent],
        now: TimestampMs,
    ) -> Vec<Result<(), TaskError>> {
        let Some(topic) = topics.topic(&Self::topic(bus)) else {
            let bus = bus.to_owned();
            return vec![Err(Error::NoBus { bus }.into()); events.len()];
        };
        let mut by_partition: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
        for (place, event) in events.iter().enumerate() {
            let partition = partition_of(event.key().as_bytes(), topic.partitions);
            by_partition.entry(partition).or_default().push(place);
        }
        let mut outcomes = vec![Ok(()); events.len()];
        for (partition, places) in by_partition {
            let partition = TopicPartition::new(topic.id, PartitionIndex(partition));
            let mut outcome: Result<(), TaskError> = Ok(());
            for chunk in chunks(events, &places) {
                // Later events must not overtake those that failed.
                if outcome.is_ok() {
                    outcome = topics
                        .append(partition, &records_of(events, chunk, now))
                        .await
                        .map(drop);
                }
                for place in chunk {
                    outcomes[*place] = outcome.clone();
                }
            }
        }
        outcomes
    }

    fn history(&self, topic: TopicId, leader_epoch: LeaderEpoch) -> Arc<BusHistory> {
        let mut all = self.history.lock();
        if all
            .get(&topic)
            .is_none_or(|known| known.leader_epoch < leader_epoch)
        {
            all.remove(&topic);
            // Remove deleted buses. Requests that still use one hold their own reference.
            let live: BTreeSet<TopicId> =
                self.topics.topics().iter().map(|topic| topic.id).collect();
            all.retain(|id, _| live.contains(id));
        }
        let window_ms = i64::try_from(self.config.window.as_millis()).unwrap_or(i64::MAX);
        let limits = Limits {
            window_ms,
            ids: self.config.ids_max,
            bytes: self.config.id_bytes_max,
        };
        let new = || BusHistory {
            leader_epoch,
            seen: Mutex::new(RecentIds::new(limits)),
            locks: (0..LOCK_STRIPES).map(|_| Arc::default()).collect(),
            is_complete: AsyncMutex::new(false),
        };
        all.entry(topic).or_insert_with(|| Arc::new(new())).clone()
    }

    /// Reads the events of the window back from the topic after a restart, a change of leader or a
    /// failed append.
    async fn rebuild(&self, topic: &TopicView, history: &BusHistory) -> Result<(), TaskError> {
        let window_ms = i64::try_from(self.config.window.as_millis()).unwrap_or(i64::MAX);
        let since = TimestampMs(self.runtime.clock.now().0.saturating_sub(window_ms));
        let mut found = Vec::new();
        for partition in topic.topic_partitions() {
            // Schedules and rules write to buses in transactions.
            tokio::select! {
                biased;
                settled = self.topics.settled_offsets(partition) => { settled?; }
                () = self.runtime.clock.sleep(TRANSACTION_WAIT_MAX) => {}
            }
            let end = self.topics.bounds(partition).await?.high_watermark;
            let Some(start) = self.topics.offset_for_time(partition, since).await? else {
                continue;
            };
            // Read no more events than can be remembered.
            let most = i64::try_from(self.config.ids_max).unwrap_or(i64::MAX);
            let start = start.max(Offset(end.0.saturating_sub(most)));
            self.read_identities(partition, (start, end), &mut found)
                .await?;
        }
        found.sort();
        let mut seen = history.seen.lock();
        for (at, identity) in found {
            if !seen.contains(&identity, at) {
                seen.insert(identity, at);
            }
        }
        Ok(())
    }

    async fn read_identities(
        &self,
        partition: TopicPartition,
        (mut from, end): (Offset, Offset),
        found: &mut Vec<(i64, String)>,
    ) -> Result<(), TaskError> {
        let corrupt = |error: millstream_record::Error| {
            TaskError::new(
                ErrorKind::Corrupt,
                format!("a bus's events can't be read: {error}"),
            )
        };
        while from < end {
            let fetched = match self.topics.read(partition, from, READ_BYTES_MAX).await {
                // Skip damaged records. Their events are not detected as duplicates.
                Err(TaskError {
                    damaged: Some(offsets),
                    ..
                }) => {
                    from = offsets.end.max(from + 1);
                    continue;
                }
                fetched => fetched?,
            };
            let mut records = Columns::default();
            let mut next = from;
            for batch in fetched
                .batches
                .into_iter()
                .map(split)
                .collect::<Result<Vec<_>, _>>()
                .map_err(corrupt)?
                .iter()
                .flatten()
            {
                next = next.max(batch.next_offset());
                if !batch.is_control() {
                    records
                        .append_batch(batch, from, &RecordLimits::default())
                        .map_err(corrupt)?;
                }
            }
            found.extend((0..records.len()).filter_map(|at| {
                Some((
                    records.timestamps[at],
                    identity_in(records.values.get(at)?)?,
                ))
            }));
            if next == from {
                return Ok(());
            }
            from = next;
        }
        Ok(())
    }
}

/// The checked events of one request.
struct PutRequest {
    topics: Arc<dyn Topics>,
    topic: TopicView,
    history: Arc<BusHistory>,
    events: Vec<CloudEvent>,
    identities: Vec<String>,
    now: TimestampMs,
}

impl PutRequest {
    /// Appends and remembers the new events. The caller holds the locks of all events.
    async fn write(&self) -> Result<Accepted, TaskError> {
        let Self {
            topic,
            history,
            events,
            identities,
            now,
            ..
        } = self;
        let mut accepted = Accepted::default();
        let mut new: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
        let mut within = BTreeSet::new();
        for (place, event) in events.iter().enumerate() {
            if history.seen.lock().contains(&identities[place], now.0)
                || !within.insert(&identities[place])
            {
                accepted.duplicates += 1;
            } else {
                new.entry(partition_of(event.key().as_bytes(), topic.partitions))
                    .or_default()
                    .push(place);
            }
        }
        for (partition, places) in new {
            let partition = TopicPartition::new(topic.id, PartitionIndex(partition));
            for chunk in chunks(events, &places) {
                self.topics
                    .append(partition, &records_of(events, chunk, *now))
                    .await?;
                let mut seen = history.seen.lock();
                chunk
                    .iter()
                    .for_each(|place| seen.insert(identities[*place].clone(), now.0));
                accepted.accepted += chunk.len();
            }
        }
        Ok(accepted)
    }
}

/// Adds the record that stores an event.
pub(crate) fn push_event(records: &mut Columns, event: &CloudEvent, now: TimestampMs) {
    records.push(
        now.0,
        Some(event.key().as_bytes()),
        Some(&event.to_json()),
        [("content-type", Some(CONTENT_TYPE))],
    );
}

fn records_of(events: &[CloudEvent], places: &[usize], now: TimestampMs) -> Columns {
    let mut records = Columns::default();
    for place in places {
        push_event(&mut records, &events[*place], now);
    }
    records
}

/// Returns the identity of a stored event, or `None` if the record is not an event.
fn identity_in(value: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct EventIdentity {
        source: String,
        id: String,
    }
    let event: EventIdentity = serde_json::from_slice(value).ok()?;
    Some(RecentIds::identity(&event.source, &event.id))
}

fn lock_index(identity: &str) -> usize {
    usize::try_from(partition_of(
        identity.as_bytes(),
        i32::try_from(LOCK_STRIPES).unwrap_or(1),
    ))
    .unwrap_or(0)
}

/// Splits events into groups that each fit one append.
fn chunks<'a>(events: &[CloudEvent], places: &'a [usize]) -> Vec<&'a [usize]> {
    let mut cut = Vec::new();
    let mut from = 0;
    let mut bytes = 0;
    for (at, place) in places.iter().enumerate() {
        let len = events[*place].to_json().len();
        if at > from && bytes + len > APPEND_BYTES_MAX {
            cut.push(&places[from..at]);
            (from, bytes) = (at, 0);
        }
        bytes += len;
    }
    if from < places.len() {
        cut.push(&places[from..]);
    }
    cut
}
