//! Problems that belong to no node: new dead letters, and lags that grow.

use super::NodeProblems;
use millstream_admin::TrafficSubject as Subject;
use millstream_bus::DEAD_LETTER_TOPIC;
use millstream_operations::{Problem, ProblemKind as Kind};
use millstream_task::{Deployment, DeploymentKind, DeploymentState, TopicView, Topics};
use millstream_types::{TimestampMs, TopicPartition};
use std::collections::BTreeSet;
use std::time::Duration;

/// Time for which a dead letter is a problem. It is longer than the wait of an alert.
const NEW_MINUTES: i64 = 10;
/// Longest wait for one partition. A partition that does not answer is another problem.
const PARTITION_TIME_MAX: Duration = Duration::from_secs(2);

impl NodeProblems {
    /// Reads the topics instead of the tasks' counters, which a failover resets.
    pub(super) async fn of_dead_letters(&self) -> Vec<Problem> {
        let names: BTreeSet<String> = {
            let stored = self.host.watch();
            let stored = stored.borrow();
            stored.iter().flat_map(dead_letter_topics).collect()
        };
        let log: &dyn Topics = &self.cluster.log;
        let topics: Vec<TopicView> = names.iter().filter_map(|name| log.topic(name)).collect();
        let problems = topics.iter().map(|topic| self.of_dead_letter_topic(topic));
        let problems = futures::future::join_all(problems).await;
        problems.into_iter().flatten().collect()
    }

    /// The lag of a paused deployment grows on purpose.
    pub(super) fn of_lags(&self) -> Vec<Problem> {
        let stored = self.host.watch();
        let stored = stored.borrow();
        let growing = self.traffic.growing_lags().into_iter();
        let problems = growing.filter_map(|(subject, lag)| {
            let subject = match subject {
                Subject::Topic(_) => return None,
                Subject::Deployment(key) => {
                    let one = stored.iter().find(|one| one.key == key)?;
                    let is_running = one.state == DeploymentState::Running;
                    is_running.then(|| format!("{} {}", key.kind.as_str(), key.name))?
                }
                Subject::Group(group) if stored.iter().any(|one| one.key.group() == group) => {
                    return None;
                }
                Subject::Group(group) => format!("group {group}"),
            };
            let message = format!("the lag of {subject} grows, and is {} now", lag.records);
            Some(Problem::new(Kind::LagGrows, subject, message))
        });
        problems.collect()
    }

    async fn of_dead_letter_topic(&self, topic: &TopicView) -> Option<Problem> {
        let partitions: Vec<TopicPartition> = topic.topic_partitions().collect();
        let counts = partitions.into_iter().map(|one| self.new_records(one));
        let counts = futures::future::join_all(counts).await;
        let count: u64 = counts.into_iter().flatten().sum();
        let subject = format!("topic {}", topic.name);
        let noun = if count == 1 { "letter" } else { "letters" };
        let message =
            format!("{subject} got {count} dead {noun} in the last {NEW_MINUTES} minutes");
        (count > 0).then(|| Problem::new(Kind::DeadLetters, subject, message))
    }

    async fn new_records(&self, partition: TopicPartition) -> Option<u64> {
        let log: &dyn Topics = &self.cluster.log;
        let clock = &self.cluster.log.runtime.clock;
        let since = TimestampMs(clock.now().0 - NEW_MINUTES * 60_000);
        let count = async {
            let start = log.offset_for_time(partition, since).await.ok()??;
            let end = log.log_end(partition).await.ok()?;
            Some(log.count(partition, start..end).await.ok()?.records)
        };
        tokio::select! {
            biased;
            count = count => count,
            () = clock.sleep(PARTITION_TIME_MAX) => None,
        }
    }
}

/// Returns the topics that may hold dead letters of a deployment.
fn dead_letter_topics(deployment: &Deployment) -> Vec<String> {
    let Deployment { key, spec, .. } = deployment;
    let targets = spec["targets"].as_array().into_iter().flatten();
    let named = targets
        .chain([spec])
        .filter_map(|one| one["dead_letter_topic"].as_str());
    let default = match key.kind {
        DeploymentKind::Rule => DEAD_LETTER_TOPIC.to_owned(),
        _ => format!("{}-dead-letters", key.name),
    };
    named.map(str::to_owned).chain([default]).collect()
}
