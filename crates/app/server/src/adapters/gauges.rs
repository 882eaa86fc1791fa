//! Gauges that are computed when `/metrics` is read: problems, consumer groups and their lag, and
//! the counts of the metadata. The series of deleted topics and objects end then too.

use super::nodes::rooms_left;
use super::problems::{NodeProblems, Survey};
use async_trait::async_trait;
use millstream_events::{Buses, WorkQueue};
use millstream_metadata::deployments::SQL_FUNCTION;
use millstream_operations::{ComputedGauges, GroupDetail, Problem};
use millstream_quorum::Handle as Quorum;
use millstream_router::Router;
use millstream_runtime::{Memory, Publish};
use millstream_task::DeploymentKind;
use millstream_telemetry::{Definition, GaugeDef, Metrics, Readings, catalogue};
use millstream_types::BrokerId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Longest wait for the lags of groups. Prometheus gives up a scrape after 10 s.
const GROUPS_TIMEOUT: Duration = Duration::from_secs(4);

/// A gauge with its label values and its value.
type Series = (&'static GaugeDef, Vec<String>, i64);

/// Refreshes the computed gauges of a node.
pub struct NodeGauges {
    log: Router,
    metrics: Metrics,
    problems: Arc<NodeProblems>,
    /// Problems of this node at the last refresh, and the survey if it is the active controller.
    found: watch::Sender<(Vec<Problem>, Survey)>,
    /// Series of groups and topics at the last refresh. They are not stored in `metrics`, where all
    /// beyond the limit of series would overwrite one value.
    exported: watch::Sender<Vec<Series>>,
    /// Bytes of each topic that waited for their upload at the last refresh.
    waiting: watch::Sender<BTreeMap<String, u64>>,
}

impl NodeGauges {
    /// Creates the gauges of the node and records its start time.
    pub fn new(problems: Arc<NodeProblems>, metrics: Metrics) -> Self {
        let log = problems.cluster.log.clone();
        let quorum = log.quorum.clone();
        let (found, latest) = watch::channel((Vec::<Problem>::new(), Survey::default()));
        let (exported, series) = watch::channel(Vec::<Series>::new());
        let (waiting, by_topic) = watch::channel(BTreeMap::<String, u64>::new());
        let memory = log.runtime.memory.clone();
        metrics.read_at_export(move |readings| {
            for (gauge, labels, value) in series.borrow().iter() {
                let labels = Vec::from_iter(labels.iter().map(String::as_str));
                readings.gauge(gauge, &labels, *value);
            }
            for (topic, bytes) in by_topic.borrow().iter() {
                readings.gauge(&catalogue::TIER_LAG, &[topic], bytes.cast_signed());
            }
            read_metadata(&quorum, readings);
            read_memory(&memory, readings);
            let (local, survey) = &*latest.borrow();
            read_backlogs(survey, readings);
            for one in local.iter().chain(&survey.problems()) {
                let labels = [one.severity.as_str(), one.kind.as_str(), &one.subject];
                readings.gauge(&catalogue::PROBLEMS, &labels, 1);
            }
        });
        metrics
            .gauge(&catalogue::START_TIME, &[])
            .set(log.runtime.clock.now().0 / 1000);
        // A rate would miss the first change of a series that begins with it.
        metrics.counter(&catalogue::ISR_SHRINKS, &[]).add(0);
        metrics.counter(&catalogue::ISR_EXPANDS, &[]).add(0);
        Self {
            log,
            metrics,
            problems,
            found,
            exported,
            waiting,
        }
    }

    /// Returns false if a series belongs to a topic or an object that is deleted. It reads the image
    /// after the series was created, so it knows a new object.
    fn has_owner(&self, metric: &Definition, labels: &[&str]) -> bool {
        let image = self.log.quorum.image();
        let exists =
            |kind: DeploymentKind, name: &str| image.deployment(kind.as_str(), name).is_some();
        match (metric.labels, labels) {
            (["topic", ..], [topic, ..]) => image.topic_named(topic).is_some(),
            (["bus", ..], [bus, ..]) => image.topic_named(&Buses::topic(bus)).is_some(),
            (["queue", ..], [queue, ..]) => {
                self.problems.access.document::<WorkQueue>(queue).is_ok()
            }
            (["kind", "name", ..], [kind, name, ..]) => image.deployment(kind, name).is_some(),
            (["name", ..], [name, ..]) => match metric.name.split('_').nth(1) {
                Some("delay") => exists(DeploymentKind::Delay, name),
                Some("source") => exists(DeploymentKind::Connector, name),
                Some("guest" | "function") => {
                    exists(DeploymentKind::Function, name)
                        || image.deployment(SQL_FUNCTION, name).is_some()
                }
                _ => true,
            },
            _ => true,
        }
    }

    async fn refresh_free_bytes(&self) {
        for folder in self.log.partitions.folders() {
            // A disk that is gone has no free bytes.
            let free = self
                .log
                .runtime
                .disk
                .space(&folder.path)
                .await
                .map_or(0, |(free, _)| free);
            let folder = folder.path.display().to_string();
            let gauge = self
                .metrics
                .gauge(&catalogue::FOLDER_FREE_BYTES, &[&folder]);
            gauge.set(i64::try_from(free).unwrap_or(i64::MAX));
        }
    }

    /// Exports what each group and topic has now.
    async fn refresh_groups_and_topics(&self) {
        // While a partition of the offsets topic is loading, the last exported values stay.
        // Without a majority the lags are unknown, and calls to the leaders would fail the scrape.
        let is_current = self.log.quorum.reaches_majority();
        let groups = if is_current {
            tokio::time::timeout(GROUPS_TIMEOUT, self.log.local_groups()).await
        } else {
            Ok(Ok(Vec::new()))
        };
        let Ok(Ok(groups)) = groups else {
            return;
        };
        let mut series: Vec<Series> = Vec::new();
        let mut export = |gauge: &'static GaugeDef, labels: &[&str], value: i64| {
            series.push((
                gauge,
                labels.iter().map(ToString::to_string).collect(),
                value,
            ));
        };
        for group in &groups {
            export_group(group, &mut export);
        }
        for topic in self.log.quorum.image().topics().filter(|_| is_current) {
            export(
                &catalogue::EXPORTER_TOPIC_PARTITIONS,
                &[&topic.name],
                count(topic.partitions.len()),
            );
        }
        self.exported.publish(series);
    }

    fn refresh_cold_storage(&self) {
        let mut waiting: BTreeMap<String, u64> = BTreeMap::new();
        for (row, is_leader) in self.log.local_tier_status() {
            if is_leader {
                *waiting.entry(row.topic).or_default() += row.bytes_waiting;
            }
        }
        self.waiting.publish(waiting);
        let cache = self.metrics.gauge(&catalogue::TIER_CACHE, &[]);
        cache.set(self.log.tier.cache().used().cast_signed());
    }
}

/// Counts the metadata image. Only the active controller reports the counts of the cluster, as in
/// Kafka. A node without a majority reports none, because its image may be outdated.
fn read_metadata(quorum: &Quorum, readings: &mut Readings) {
    let local = quorum.node_id();
    let is_current = quorum.reaches_majority();
    let is_active = is_current && quorum.controller() == Some(local);
    readings.gauge(&catalogue::ACTIVE_CONTROLLERS, &[], i64::from(is_active));
    if !is_current {
        return;
    }
    let image = quorum.image();
    let mut partitions = 0;
    let mut offline = 0;
    let mut behind = 0;
    let mut below_min = 0;
    for topic in image.topics() {
        for (_, one) in topic.partitions() {
            partitions += 1;
            offline += usize::from(one.leader == BrokerId::NONE);
            if one.leader == local {
                behind += usize::from(one.isr.len() < one.replicas.len());
                below_min += usize::from(one.isr.len() < topic.min_isr(one));
            }
        }
    }
    let brokers = image.brokers().count();
    let fenced = image.brokers().filter(|broker| broker.fenced).count();
    let of_controller = |value: usize| if is_active { value } else { 0 };
    for (gauge, value) in [
        (&catalogue::EXPORTER_BROKERS, brokers - fenced),
        (&catalogue::UNDER_REPLICATED, behind),
        (&catalogue::UNDER_MIN_ISR, below_min),
        (&catalogue::ACTIVE_BROKERS, of_controller(brokers - fenced)),
        (&catalogue::FENCED_BROKERS, of_controller(fenced)),
        (
            &catalogue::GLOBAL_TOPICS,
            of_controller(image.topic_count()),
        ),
        (&catalogue::GLOBAL_PARTITIONS, of_controller(partitions)),
        (&catalogue::OFFLINE_PARTITIONS, of_controller(offline)),
    ] {
        readings.gauge(gauge, &[], count(value));
    }
    let room = rooms_left(&image).remove(&local).unwrap_or_default();
    for (objects, left) in [
        ("views", room.views),
        ("functions", room.functions),
        ("replicas", room.replicas),
    ] {
        if let Some(left) = left {
            readings.gauge(&catalogue::ROOM, &[objects], left.cast_signed());
        }
    }
}

fn read_memory(memory: &Memory, readings: &mut Readings) {
    let usage = memory.usage();
    let available = count(usage.available_bytes);
    readings.gauge(&catalogue::MEMORY_LIMIT, &[], count(memory.size().0));
    readings.gauge(&catalogue::MEMORY_AVAILABLE, &[], available);
    for (purpose, bytes) in usage.by_use() {
        readings.gauge(&catalogue::MEMORY_USED, &[purpose], count(bytes));
    }
}

/// There can be thousands of idle rules, so a deployment without a backlog has no series.
fn read_backlogs(survey: &Survey, readings: &mut Readings) {
    for (id, health) in survey.objects.iter() {
        if let Some(backlog) = health
            .backlog
            .filter(|it| *it > 0 || health.state.is_none())
        {
            let labels = [id.kind, id.name.as_str()];
            let age = health.oldest_seconds.unwrap_or(0);
            readings.gauge(&catalogue::OBJECT_BACKLOG, &labels, backlog.cast_signed());
            readings.gauge(&catalogue::OBJECT_BACKLOG_AGE, &labels, age.cast_signed());
        }
    }
}

fn count(value: usize) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn export_group(detail: &GroupDetail, export: &mut impl FnMut(&'static GaugeDef, &[&str], i64)) {
    let group = detail.row.group.as_str();
    export(
        &catalogue::EXPORTER_GROUP_MEMBERS,
        &[group],
        count(detail.row.members),
    );
    let is_estimate = i64::from(detail.row.lag_estimated);
    export(&catalogue::GROUP_LAG_ESTIMATED, &[group], is_estimate);
    for one in &detail.offsets {
        let labels = [group, &one.topic, &one.partition.to_string()];
        if let Some(offset) = one.offset {
            export(&catalogue::EXPORTER_GROUP_OFFSET, &labels, offset);
        }
        if let Some(lag) = one.lag {
            export(&catalogue::GROUP_LAG, &labels, lag);
            export(&catalogue::EXPORTER_GROUP_LAG, &labels, lag);
        }
    }
}

#[async_trait]
impl ComputedGauges for NodeGauges {
    async fn refresh(&self) {
        self.metrics
            .retain(|metric, labels| self.has_owner(metric, labels));
        self.log.coordinator.refresh_metrics();
        self.refresh_cold_storage();
        self.refresh_free_bytes().await;
        let quorum = &self.log.quorum;
        let survey = async {
            if quorum.reaches_majority() && quorum.controller() == Some(quorum.node_id()) {
                self.problems.survey().await
            } else {
                Survey::default()
            }
        };
        let (survey, (), ()) = tokio::join!(
            survey,
            self.refresh_groups_and_topics(),
            self.problems.host.refresh_gauges()
        );
        let local = self.problems.local().await;
        self.found.publish((local, survey));
    }
}
