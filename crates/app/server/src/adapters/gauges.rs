//! Gauges that are computed when `/metrics` is read: consumer groups and their lag, and the
//! controller's counts.

use async_trait::async_trait;
use millstream_operations::{ComputedGauges, GroupDetail};
use millstream_router::Router;
use millstream_telemetry::{GaugeDef, Metrics, catalogue};
use millstream_types::BrokerId;
use std::collections::BTreeMap;
use tokio::sync::Mutex;

/// One exported series: the metric's name and its label values.
type Series = (&'static str, Vec<String>);

/// Refreshes the computed gauges of a node.
pub struct NodeGauges {
    log: Router,
    metrics: Metrics,
    /// The series that the last refresh exported. Series that a refresh no longer produces are
    /// removed. The lock is held for a whole refresh, so that two concurrent ones do not mix.
    exported: Mutex<BTreeMap<Series, &'static GaugeDef>>,
}

impl NodeGauges {
    /// Creates the gauges of the node behind `log` and records its start time.
    pub fn new(log: Router, metrics: Metrics) -> Self {
        metrics
            .gauge(&catalogue::START_TIME, &[])
            .set(log.runtime.clock.now().0 / 1000);
        // A rate would miss the first change of a series that begins with it.
        metrics.counter(&catalogue::ISR_SHRINKS, &[]).add(0);
        metrics.counter(&catalogue::ISR_EXPANDS, &[]).add(0);
        Self {
            log,
            metrics,
            exported: Mutex::default(),
        }
    }

    fn set(&self, gauge: &GaugeDef, value: usize) {
        self.metrics.gauge(gauge, &[]).set(count(value));
    }

    /// Counts the metadata image. Only the active controller reports the counts of the cluster, as
    /// in Kafka.
    fn refresh_controller(&self) {
        let image = self.log.quorum.image();
        let active = self.log.quorum.controller() == Some(self.log.quorum.node_id());
        self.set(&catalogue::ACTIVE_CONTROLLERS, usize::from(active));
        self.set(&catalogue::EXPORTER_BROKERS, image.brokers().count());
        let partitions = || image.topics().flat_map(|topic| topic.partitions.iter());
        let counts = [
            (
                &catalogue::ACTIVE_BROKERS,
                image.brokers().filter(|broker| !broker.fenced).count(),
            ),
            (
                &catalogue::FENCED_BROKERS,
                image.brokers().filter(|broker| broker.fenced).count(),
            ),
            (&catalogue::GLOBAL_TOPICS, image.topic_count()),
            (&catalogue::GLOBAL_PARTITIONS, partitions().count()),
            (
                &catalogue::OFFLINE_PARTITIONS,
                partitions()
                    .filter(|one| one.leader == BrokerId::NONE)
                    .count(),
            ),
        ];
        for (gauge, count) in counts {
            self.set(gauge, if active { count } else { 0 });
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

    /// Exports what each group and topic has now, and removes the series of groups and topics that
    /// are gone.
    async fn refresh_groups_and_topics(&self) {
        let mut exported = self.exported.lock().await;
        // While a partition of the offsets topic is loading, the last exported values stay.
        let Ok(groups) = self.log.local_groups().await else {
            return;
        };
        let mut now = BTreeMap::new();
        let mut export = |gauge: &'static GaugeDef, labels: &[&str], value: i64| {
            self.metrics.gauge(gauge, labels).set(value);
            now.insert(
                (
                    gauge.definition().name,
                    labels.iter().map(ToString::to_string).collect(),
                ),
                gauge,
            );
        };
        for group in &groups {
            export_group(group, &mut export);
        }
        for topic in self.log.quorum.image().topics() {
            export(
                &catalogue::EXPORTER_TOPIC_PARTITIONS,
                &[&topic.name],
                count(topic.partitions.len()),
            );
        }
        for ((name, labels), gauge) in exported.iter() {
            if !now.contains_key(&(*name, labels.clone())) {
                self.metrics.forget(
                    gauge.definition(),
                    &labels.iter().map(String::as_str).collect::<Vec<_>>(),
                );
            }
        }
        *exported = now;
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
        self.log.coordinator.refresh_metrics();
        self.refresh_controller();
        self.refresh_free_bytes().await;
        self.refresh_groups_and_topics().await;
    }
}
