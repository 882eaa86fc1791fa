//! Offsets, counts, sizes and traffic of partitions, from the nodes that have them.

use crate::report::{Probe, REPORT_TIMEOUT, partitions_of};
use crate::{Failure, Router};
use millstream_metadata::Topic;
use millstream_operations::TopicTotals;
use millstream_peer::{Api, Call};
use millstream_task::{Error, RecordCount};
use millstream_telemetry::catalogue::{BYTES_IN, BYTES_OUT, MESSAGES_IN};
use millstream_types::{BrokerId, Offset, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Time that one request may spend on scans to count records, on each node.
const REQUEST_COUNT_TIME: Duration = Duration::from_secs(1);
/// It names no reader, because the caller may have rights only on the topic.
const HELD: &str = "expired records stay until a deployment has read them (retention.hold.ms); `millstream cluster status` names it";

/// Figures of one partition.
#[derive(Debug, Serialize, Deserialize)]
pub struct Figures {
    pub log_start: Offset,
    pub last_stable: Offset,
    pub high_watermark: Offset,
    /// Records that a read_committed consumer gets.
    pub records: u64,
    pub records_estimated: bool,
    /// Size on the leader's disk.
    pub local_bytes: u64,
    /// Estimated part of it between the log start and the last stable offset.
    #[serde(default)]
    pub readable_bytes: u64,
    /// Size in the object store.
    pub remote_bytes: u64,
    /// Damage of the leader's log or a hold, with the next step for the operator.
    pub problem: Option<String>,
}

impl Figures {
    /// Returns the counted records of `offsets`, and an estimate of those that wait in or behind an
    /// open transaction. Without these, a reader that a transaction blocks would have no lag.
    pub(crate) fn with_waiting(&self, offsets: Range<Offset>) -> RecordCount {
        let first = offsets.start.max(self.last_stable).max(self.log_start);
        let waiting = u64::try_from(offsets.end.min(self.high_watermark).0 - first.0).unwrap_or(0);
        RecordCount {
            records: self.records + waiting,
            is_estimate: self.records_estimated || waiting > 0,
        }
    }
}

/// Lag of a follower that has fetched from the current leader.
#[derive(Debug, Serialize, Deserialize)]
pub struct FollowerLag {
    pub node: BrokerId,
    pub records: i64,
    pub bytes: u64,
    pub time: Option<Duration>,
}

impl Router {
    /// Returns the figures of each partition of each topic, in order, or why they are missing.
    pub async fn figures(&self, topics: &[Arc<Topic>]) -> Vec<Vec<Result<Figures, Error>>> {
        let partitions = topics.iter().flat_map(|topic| partitions_of(topic));
        let probes = partitions
            .map(|one| Measure::rest(one, Offset::ZERO))
            .collect();
        let mut figures = self.probe(probes).await.into_iter();
        let of_topic = |topic: &Arc<Topic>| figures.by_ref().take(topic.partitions.len()).collect();
        topics.iter().map(of_topic).collect()
    }

    /// Returns the lags of the followers of all partitions whose leader answers.
    pub async fn follower_lags(&self) -> BTreeMap<TopicPartition, Vec<FollowerLag>> {
        let partitions = self.all_partitions();
        let probes = partitions.iter().copied().map(Followers).collect();
        let lags = self.probe(probes).await.into_iter();
        partitions
            .into_iter()
            .zip(lags.map(Result::unwrap_or_default))
            .collect()
    }

    /// Returns the traffic counters of each node that answers.
    pub async fn traffic(&self) -> BTreeMap<i32, TopicTotals> {
        let reports = self.report(&Traffic).await.into_iter();
        reports
            .filter_map(|(node, totals)| Some((node.0, totals.ok()?)))
            .collect()
    }

    /// Describes the first partition of a topic that has no leader.
    #[must_use]
    pub fn outage(&self, topic: &str) -> Option<String> {
        let image = self.quorum.image();
        let topic = image.topic_named(topic)?;
        let mut partitions = topic.partitions();
        let (index, _) = partitions.find(|(_, state)| state.leader == BrokerId::NONE)?;
        Some(self.offline(TopicPartition::new(topic.id, index)).message)
    }

    pub(crate) fn all_partitions(&self) -> Vec<TopicPartition> {
        let image = self.quorum.image();
        image.topics().flat_map(|one| partitions_of(one)).collect()
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Measure {
    pub partition: TopicPartition,
    /// Offsets whose records are counted.
    pub offsets: Range<Offset>,
    /// Time from the start of the call after which records are estimated.
    pub count_time: Duration,
}

impl Measure {
    /// Counts the records from `from` on.
    pub const fn rest(partition: TopicPartition, from: Offset) -> Self {
        Self {
            partition,
            offsets: from..Offset(i64::MAX),
            count_time: REQUEST_COUNT_TIME,
        }
    }
}

impl Probe for Measure {
    const API: Api = Api::Measure;
    type Answer = Figures;

    fn partition(&self) -> TopicPartition {
        self.partition
    }

    async fn run(&self, node: &Router, begun: Duration) -> Result<Figures, Failure> {
        let handle = node.partitions.get(self.partition)?;
        let bounds = handle.bounds();
        let offsets = self.offsets.start..self.offsets.end.min(bounds.last_stable);
        let count = handle.count_records(offsets, begun + self.count_time).await;
        let manifest = node.tier.manifest(self.partition);
        let held = handle.is_held().then(|| HELD.to_owned());
        let open_bytes = handle.log().size_from(bounds.last_stable);
        let kept_bytes = handle.log().size_from(bounds.log_start);
        Ok(Figures {
            log_start: bounds.log_start,
            last_stable: bounds.last_stable,
            high_watermark: bounds.high_watermark,
            records: count.records,
            records_estimated: count.is_estimate,
            local_bytes: handle.size(),
            readable_bytes: kept_bytes.saturating_sub(open_bytes),
            remote_bytes: manifest.map_or(0, |manifest| manifest.bytes()),
            problem: node.partitions.problem(self.partition).or(held),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Followers(TopicPartition);

impl Probe for Followers {
    const API: Api = Api::Followers;
    type Answer = Vec<FollowerLag>;

    fn partition(&self) -> TopicPartition {
        self.0
    }

    async fn run(&self, node: &Router, _: Duration) -> Result<Self::Answer, Failure> {
        let followers = node.partitions.get(self.0)?.followers().into_iter();
        let lags = followers
            .filter(|one| one.log_end != Offset::NONE)
            .map(|one| FollowerLag {
                node: one.broker,
                records: one.lag_records,
                bytes: one.lag_bytes,
                time: one.lag,
            });
        Ok(lags.collect())
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Traffic;

impl Call for Traffic {
    const API: Api = Api::Traffic;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = REPORT_TIMEOUT;
    type Service = Router;
    type Answer = TopicTotals;

    async fn run(&self, node: &Router) -> Result<TopicTotals, Failure> {
        let image = node.quorum.image();
        let totals = image.topics().map(|topic| {
            let total = |counter| node.metrics.counter(counter, &[&topic.name]).value();
            let totals = [total(&MESSAGES_IN), total(&BYTES_IN), total(&BYTES_OUT)];
            (topic.name.to_string(), totals)
        });
        Ok(totals.collect())
    }
}
