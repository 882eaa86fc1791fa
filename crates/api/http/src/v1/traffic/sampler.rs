//! Takes the samples of topics, groups and deployments.

use super::Rates;
use super::series::{Sample, Subject};
use millstream_operations::{Cluster, GroupDetail, Groups, TopicTotals};
use millstream_task::{Counts, DeploymentKey, Host, RecordCount, Topics};
use millstream_types::{Offset, PartitionIndex, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Services whose numbers are sampled.
pub struct TrafficSources {
    /// Counters of the topics.
    pub cluster: Arc<dyn Cluster>,
    /// Topics, to count the records between two commits.
    pub topics: Arc<dyn Topics>,
    /// Consumer groups and share groups.
    pub groups: Arc<dyn Groups>,
    /// Deployments.
    pub host: Host,
}

/// Committed offsets of a group by topic and partition; `None` without a commit.
type Commits = BTreeMap<(String, i32), Option<i64>>;

/// Values of the previous sample, from which the rates follow.
pub struct Sampler {
    sources: TrafficSources,
    totals: ClusterTotals,
    commits: BTreeMap<String, Commits>,
    counts: BTreeMap<DeploymentKey, Counts>,
}

impl Sampler {
    pub fn new(sources: TrafficSources) -> Self {
        Self {
            sources,
            totals: ClusterTotals::default(),
            commits: BTreeMap::new(),
            counts: BTreeMap::new(),
        }
    }

    pub async fn topic_totals(&mut self) -> TopicTotals {
        self.totals.add(self.sources.cluster.traffic().await)
    }

    /// Samples everything, `seconds` after the previous call. `rates` has every topic.
    #[expect(clippy::cast_possible_truncation, reason = "a chart needs 24 bits")]
    pub async fn sample(
        &mut self,
        rates: BTreeMap<String, Rates>,
        seconds: f32,
    ) -> BTreeMap<Subject, Sample> {
        let topic = |(name, rates): (String, Rates)| {
            let sample = Sample {
                records_in: rates.records_in as f32,
                bytes_in: rates.bytes_in as f32,
                bytes_out: rates.bytes_out as f32,
                ..Sample::default()
            };
            (Subject::Topic(name), sample)
        };
        let mut samples = rates.into_iter().map(topic).collect();
        self.sample_groups(&mut samples, seconds).await;
        self.sample_deployments(&mut samples, seconds).await;
        samples
    }

    async fn sample_groups(&mut self, samples: &mut BTreeMap<Subject, Sample>, seconds: f32) {
        let Ok(groups) = self.sources.groups.describe_all().await else {
            // A coordinator is loading. The groups keep their series.
            let known = self.commits.keys().cloned();
            return samples.extend(known.map(|name| (Subject::Group(name), Sample::default())));
        };
        let before = std::mem::take(&mut self.commits);
        for group in groups {
            let mut commits = Commits::new();
            for one in &group.offsets {
                commits.insert((one.topic.clone(), one.partition), one.offset);
            }
            let consumed = match before.get(&group.row.group) {
                Some(before) => self.consumed(before, &commits).await,
                None => 0,
            };
            raise_topic_lags(samples, &group);
            let sample = Sample {
                records_in: per_second(consumed, seconds),
                lag: Some(RecordCount {
                    records: group.row.lag.unsigned_abs(),
                    is_estimate: group.row.lag_estimated,
                }),
                ..Sample::default()
            };
            self.commits.insert(group.row.group.clone(), commits);
            samples.insert(Subject::Group(group.row.group), sample);
        }
    }

    /// Counts the records between two commits. A first commit counts nothing, because the offset at
    /// which the consumer began is unknown.
    async fn consumed(&self, before: &Commits, now: &Commits) -> u64 {
        let topics = &self.sources.topics;
        let mut records = 0;
        for (key, to) in now {
            if let (Some(Some(from)), Some(to)) = (before.get(key), to)
                && from < to
                && let Some(topic) = topics.topic(&key.0)
            {
                let partition = TopicPartition::new(topic.id, PartitionIndex(key.1));
                let count = topics.count(partition, Offset(*from)..Offset(*to)).await;
                records += count.map_or(0, |count| count.records);
            }
        }
        records
    }

    async fn sample_deployments(&mut self, samples: &mut BTreeMap<Subject, Sample>, seconds: f32) {
        let before = std::mem::take(&mut self.counts);
        for status in self.sources.host.counted_status().await {
            // The lag of a table grows until its next commit.
            if status.key.kind.is_part_of_topic() {
                continue;
            }
            let before = before.get(&status.key).copied().unwrap_or_default();
            // The counters begin at zero with each run.
            let rate =
                |now: u64, before| per_second(now.checked_sub(before).unwrap_or(now), seconds);
            let sample = Sample {
                records_in: rate(status.counts.records_in, before.records_in),
                records_out: rate(status.counts.records_out, before.records_out),
                lag: status.lag.map(|lag| RecordCount {
                    records: lag.amount,
                    is_estimate: status.lag_estimated,
                }),
                ..Sample::default()
            };
            self.counts.insert(status.key.clone(), status.counts);
            samples.insert(Subject::Deployment(status.key), sample);
        }
    }
}

/// Sums of the counters of all nodes, which never decrease when a node restarts or is missing.
#[derive(Default)]
struct ClusterTotals {
    nodes: BTreeMap<i32, TopicTotals>,
    sums: TopicTotals,
}

impl ClusterTotals {
    /// Adds the growth on each node that has answered twice in a row, and returns the sums.
    fn add(&mut self, nodes: BTreeMap<i32, TopicTotals>) -> TopicTotals {
        self.sums
            .retain(|topic, _| nodes.values().any(|topics| topics.contains_key(topic)));
        for (node, topics) in &nodes {
            let previous = self.nodes.get(node).unwrap_or(topics);
            for (topic, now) in topics {
                let before = previous.get(topic).copied().unwrap_or_default();
                let sums = self.sums.entry(topic.clone()).or_default();
                for (at, sum) in sums.iter_mut().enumerate() {
                    *sum += now[at].checked_sub(before[at]).unwrap_or(now[at]);
                }
            }
        }
        self.nodes = nodes;
        self.sums.clone()
    }
}

/// Makes the group's lag in each topic the topic's lag, if it is the largest one so far.
fn raise_topic_lags(samples: &mut BTreeMap<Subject, Sample>, group: &GroupDetail) {
    for (topic, lag) in &group.row.topics {
        let records = lag.unsigned_abs();
        if let Some(sample) = samples.get_mut(&Subject::Topic(topic.clone()))
            && sample.lag.is_none_or(|known| known.records < records)
        {
            let mut offsets = group.offsets.iter();
            let is_estimate = offsets.any(|one| one.topic == *topic && one.lag_estimated);
            sample.lag = Some(RecordCount {
                records,
                is_estimate,
            });
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "a chart needs 24 bits")]
fn per_second(count: u64, seconds: f32) -> f32 {
    count as f32 / seconds.max(0.001)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_restarts_or_returns_causes_no_jump() {
        let mut totals = ClusterTotals::default();
        let mut add = |nodes: &[(i32, u64)]| {
            let report = |&(node, count)| (node, [("t".to_owned(), [count; 3])].into());
            totals.add(nodes.iter().map(report).collect())["t"][0]
        };
        assert_eq!(add(&[(1, 100), (2, 500)]), 0);
        assert_eq!(add(&[(1, 110), (2, 520)]), 30);
        assert_eq!(add(&[(1, 3)]), 33);
        assert_eq!(add(&[(1, 4), (2, 900)]), 34);
    }
}
