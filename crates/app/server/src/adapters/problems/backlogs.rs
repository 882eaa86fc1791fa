//! Measures the objects and the groups, whose backlogs and dead letters belong to no node.
//!
//! A survey is one such measurement of the cluster. An object that can't be measured in time keeps
//! its result of the previous survey, so that a failover resolves no problem.

use super::holds::at_most;
use super::{NodeProblems, distinct, of_finding};
use async_trait::async_trait;
use futures::StreamExt;
use millstream_coordinator::group::deployment_of;
use millstream_events::WorkQueue;
use millstream_http::TrafficSubject as Subject;
use millstream_metadata::dead_letter_topics::origin_of;
use millstream_operations::{
    GroupDetail, Groups, ObjectHealth, Problem, ProblemKind as Kind, QueueRef, Queues,
};
use millstream_task::object::{FindingKind, Graph, Health, Object, ObjectId, Probe};
use millstream_task::{DeploymentKey, DeploymentStatus, Error};
use millstream_types::{ErrorKind, Offset, PartitionIndex, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Age from which a backlog is a problem.
const OLD_SECONDS: u64 = 300;
/// Time limit of each of the two phases of a survey.
const PHASE_TIME_MAX: Duration = Duration::from_secs(3);
/// A survey is reused for this multiple of its own duration, which limits its share of the CPU.
const REUSE_FACTOR: u32 = 4;
const PARALLEL_MAX: usize = 32;
/// Number of reads in which the first waiting record must follow markers and aborted batches.
const READS_MAX: usize = 4;
const READ_BYTES: usize = 4 << 10;

/// The unsent records of a dead-letter topic.
#[derive(Clone, Copy, Default)]
struct Letters {
    count: u64,
    oldest_seconds: Option<u64>,
    retention_ms: Option<i64>,
}

impl Letters {
    fn problems(self, subject: &str) -> Vec<Problem> {
        let count = self.count;
        let noun = if count == 1 { "letter" } else { "letters" };
        let message = format!("{subject} has {count} dead {noun}");
        let mut all = vec![Problem::new(Kind::DeadLetters, subject.to_owned(), message)];
        if let Some((age, retention_ms)) = self.oldest_seconds.zip(self.retention_ms)
            && let left_ms = retention_ms.saturating_sub_unsigned(age * 1_000)
            && left_ms < retention_ms / 2
        {
            let message = format!("dead letters of {subject} expire in {}", at_most(left_ms));
            all.push(Problem::new(
                Kind::DeadLettersExpiring,
                subject.to_owned(),
                message,
            ));
        }
        all
    }
}

#[derive(Clone, Default)]
pub struct Survey {
    pub objects: Arc<BTreeMap<ObjectId, ObjectHealth>>,
    /// Problem of each group.
    groups: BTreeMap<String, Option<Problem>>,
    /// Health of each object without its dead letters.
    own: Arc<BTreeMap<ObjectId, ObjectHealth>>,
    /// Unsent dead letters by topic.
    letters: BTreeMap<String, Letters>,
    graph: Arc<Graph>,
    expires_at: Duration,
}

impl Survey {
    /// Returns the problems that no node finds in the status of its own tasks.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::from_iter(self.groups.values().flatten().cloned());
        // No object owns the dead letters of share groups.
        for (topic, letters) in &self.letters {
            if letters.count > 0 && origin_of(topic).is_some() {
                problems.extend(letters.problems(&format!("topic {topic}")));
            }
        }
        for health in self.objects.values() {
            let is_wanted = |one: &&Problem| {
                health.state.is_none()
                    || matches!(
                        one.kind,
                        Kind::DeadLettersExpiring
                            | Kind::DeadLetters
                            | Kind::OldBacklog
                            | Kind::RecordsLost
                    )
            };
            problems.extend(health.problems.iter().filter(is_wanted).cloned());
        }
        distinct(problems)
    }
}

struct Surveyor<'a> {
    node: &'a NodeProblems,
    statuses: BTreeMap<DeploymentKey, DeploymentStatus>,
}

impl NodeProblems {
    pub async fn survey(&self) -> Survey {
        let log = &self.cluster.log;
        let mut last = self.last_survey.lock().await;
        let began = log.runtime.clock.elapsed();
        let graph = self.access.graph();
        let is_fresh = began < last.expires_at && Arc::ptr_eq(&graph, &last.graph);
        if !is_fresh && log.quorum.reaches_majority() {
            *last = self.next_survey(graph, &last).await;
            let ended = log.runtime.clock.elapsed();
            last.expires_at = ended + (ended - began) * REUSE_FACTOR;
        }
        last.clone()
    }

    async fn next_survey(&self, graph: Arc<Graph>, last: &Survey) -> Survey {
        let (statuses, groups) = tokio::join!(
            self.in_time(self.host.counted_status()),
            self.in_time(self.cluster.log.describe_all()),
        );
        let statuses = statuses.into_iter().flatten();
        let surveyor = Surveyor {
            node: self,
            statuses: statuses.map(|one| (one.key.clone(), one)).collect(),
        };
        let groups = groups.and_then(Result::ok);
        let topics = graph.objects().flat_map(|one| &one.footprint.dead_letters);
        let image = self.access.image();
        let names = image.topics().map(|one| &*one.name);
        let names = names.filter(|name| origin_of(name).is_some());
        let of_share_groups = Vec::from_iter(names.map(str::to_owned));
        let topics = BTreeSet::from_iter(topics.chain(&of_share_groups)).into_iter();
        let letters = Vec::from_iter(topics.map(|one| (one.clone(), surveyor.letters(one))));
        let own = Vec::from_iter(
            graph
                .objects()
                .map(|one| (one.id.clone(), surveyor.object(one))),
        );
        let all = groups.iter().flatten();
        let lags = Vec::from_iter(all.map(|one| (one.row.group.clone(), surveyor.group(one))));
        let (own, lags, letters) = tokio::join!(
            self.measure(own, &last.own),
            self.measure(lags, &last.groups),
            self.measure(letters, &last.letters),
        );
        Survey {
            objects: Arc::new(with_dead_letters(&graph, &own, &letters)),
            groups: groups.as_ref().map_or(&last.groups, |_| &lags).clone(),
            own: Arc::new(own),
            letters,
            graph: graph.clone(),
            expires_at: Duration::ZERO,
        }
    }

    /// Runs measurements. A key whose measurement fails or is too late keeps its value in `last`.
    async fn measure<K: Ord + Clone, V: Clone>(
        &self,
        mut all: Vec<(K, impl Future<Output = Result<V, Error>>)>,
        last: &BTreeMap<K, V>,
    ) -> BTreeMap<K, V> {
        // Otherwise the same ones would be too late each time.
        let first = self.cluster.log.runtime.random.below(all.len() as u64 + 1);
        all.rotate_left(usize::try_from(first).unwrap_or(0));
        let mut found = BTreeMap::new();
        let mut runs = Vec::new();
        for (key, run) in all {
            found.extend(last.get(&key).map(|value| (key.clone(), value.clone())));
            runs.push(async move { Some((key, run.await.ok()?)) });
        }
        let mut results = futures::stream::iter(runs).buffer_unordered(PARALLEL_MAX);
        let collect = async {
            while let Some(result) = results.next().await {
                found.extend(result);
            }
        };
        self.in_time(collect).await;
        found
    }

    async fn in_time<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.cluster.log.runtime.clock.sleep(PHASE_TIME_MAX) => None,
        }
    }
}

impl Surveyor<'_> {
    async fn object(&self, object: &Object) -> Result<ObjectHealth, Error> {
        let mut health = object.kind.kind.health(object, self).await?;
        // An object with tasks reports this through its pause.
        if object.key.is_none()
            && !object.footprint.dead_letters.is_empty()
            && let Some(reason) = self.node.access.lost_right(object)
        {
            let text = format!(" moves no dead letters, because {reason}");
            health.findings.push(FindingKind::Blocked.with(text));
        }
        let lost = self.node.of_lost_records(object).await?;
        let oldest_seconds = match lost {
            Some(_) => None,
            None => self.age_seconds(&health).await?,
        };
        let subject = object.subject();
        let findings = health.findings.iter();
        let mut problems = Vec::from_iter(findings.map(|one| of_finding(object, one)));
        problems.extend(lost);
        // The backlog of a paused deployment grows on purpose.
        if !object.is_paused && !self.keeps_up(&health, object.key.clone().map(Subject::Deployment))
        {
            problems.extend(old_backlog(subject, &health, oldest_seconds));
        }
        Ok(ObjectHealth {
            state: health.state,
            backlog: health.backlog,
            oldest_seconds,
            problems,
        })
    }

    async fn group(&self, group: &GroupDetail) -> Result<Option<Problem>, Error> {
        let name = &group.row.group;
        let mut health = Health {
            backlog: Some(group.row.lag.unsigned_abs()),
            is_reading: group.row.members > 0,
            ..Health::default()
        };
        for one in &group.offsets {
            let offset = one.offset.filter(|_| one.lag > Some(0)).map(Offset);
            let partition = self.partition(&one.topic, one.partition);
            health.unread.extend(partition.zip(offset));
        }
        if deployment_of(name).is_some()
            || self.keeps_up(&health, Some(Subject::Group(name.clone())))
        {
            return Ok(None);
        }
        let age = self.age_seconds(&health).await?;
        Ok(old_backlog(format!("group {name}"), &health, age))
    }

    /// Producers can set old timestamps, so the age alone does not show that a reader is behind.
    fn keeps_up(&self, health: &Health, subject: Option<Subject>) -> bool {
        health.is_reading && !subject.is_some_and(|one| self.node.traffic.is_behind(&one))
    }

    /// Returns the age of the oldest among the first waiting batches of the partitions.
    async fn age_seconds(&self, health: &Health) -> Result<Option<u64>, Error> {
        let mut oldest = None;
        for (partition, offset) in &health.unread {
            oldest = oldest.max(self.age_at(*partition, *offset).await?);
        }
        Ok(oldest)
    }

    async fn age_at(
        &self,
        partition: TopicPartition,
        mut from: Offset,
    ) -> Result<Option<u64>, Error> {
        let topics = &self.node.records.topics;
        let now = self.node.cluster.log.runtime.clock.now();
        for _ in 0..READS_MAX {
            for bytes in topics.read(partition, from, READ_BYTES).await?.batches {
                for batch in millstream_record::split(bytes).unwrap_or_default() {
                    if !batch.is_control() && batch.record_count() > 0 {
                        let age_ms = now.0.saturating_sub(batch.max_timestamp().0);
                        return Ok(Some(u64::try_from(age_ms / 1_000).unwrap_or(0)));
                    }
                    from = batch.next_offset();
                }
            }
        }
        Ok(None)
    }

    /// Reads the topic instead of the tasks' counters, which a failover resets.
    async fn letters(&self, topic: &str) -> Result<Letters, Error> {
        let records = &self.node.records;
        let Some(topic) = records.topics.topic(topic) else {
            return Ok(Letters::default());
        };
        let count = self.node.resends.unsent(records, &topic).await?;
        let mut health = Health::default();
        if count > 0 {
            health.unread = self.node.resends.first_unsent(records, &topic).await?;
        }
        Ok(Letters {
            count,
            oldest_seconds: self.age_seconds(&health).await?,
            retention_ms: records.topics.retention_ms(&topic),
        })
    }
}

#[async_trait]
impl Probe for Surveyor<'_> {
    fn status(&self, key: &DeploymentKey) -> Result<&DeploymentStatus, Error> {
        let silent = || Error::new(ErrorKind::Unavailable, "its node has not answered");
        self.statuses.get(key).ok_or_else(silent)
    }

    fn partition(&self, topic: &str, index: i32) -> Option<TopicPartition> {
        let topic = self.node.access.image().topic_id(topic)?;
        Some(TopicPartition::new(topic, PartitionIndex(index)))
    }

    async fn queue(&self, name: &str) -> Result<Health, Error> {
        let spec = self.node.access.document::<WorkQueue>(name)?.spec;
        let queue = QueueRef {
            name: name.to_owned(),
            id: spec.id,
            topic: spec.read_topic(name),
            returned: spec.returned_topic(name),
        };
        let mut health = Health::default();
        let blocked = |cause: &str| FindingKind::Blocked.with(format!(" is blocked: {cause}"));
        let counts = match self.node.cluster.log.counts(&queue).await {
            Err(error) if error.kind == ErrorKind::NotFound => {
                health.findings.push(blocked(&error.message));
                return Ok(health);
            }
            counts => counts?,
        };
        if counts.is_full {
            let cause = "it has its maximum of messages that were received and not deleted";
            health.findings.push(blocked(cause));
        }
        if counts.expired > 0 {
            let text = format!(": {} of its messages have expired", counts.expired);
            health.findings.push(FindingKind::Expired.with(text));
        }
        health.backlog = Some(counts.waiting);
        health.is_reading = counts.in_flight > 0;
        health.unread = counts.first_waiting;
        Ok(health)
    }
}

fn old_backlog(subject: String, health: &Health, age_seconds: Option<u64>) -> Option<Problem> {
    let minutes = age_seconds.filter(|age| *age >= OLD_SECONDS)? / 60;
    let message = format!(
        "{subject} has a backlog of {}, whose oldest record is {minutes} minutes old",
        health.backlog?
    );
    Some(Problem::new(Kind::OldBacklog, subject, message))
}

fn with_dead_letters(
    graph: &Graph,
    own: &BTreeMap<ObjectId, ObjectHealth>,
    letters: &BTreeMap<String, Letters>,
) -> BTreeMap<ObjectId, ObjectHealth> {
    let mut unsent: BTreeMap<&String, (String, Letters)> = BTreeMap::new();
    for (topic, found) in letters {
        unsent.insert(topic, (format!("topic {topic}"), *found));
    }
    let mut all = own.clone();
    // The topic of a dead-letter queue also has the messages that workers have deleted.
    for owner in graph.objects() {
        if let Some(entry) = owner
            .footprint
            .own_input()
            .and_then(|one| unsent.get_mut(one))
        {
            let backlog = all.get_mut(&owner.id).and_then(|health| {
                // Its backlog is reported as dead letters.
                health
                    .problems
                    .retain(|one| !matches!(one.kind, Kind::OldBacklog));
                entry.1.oldest_seconds = health.oldest_seconds;
                health.backlog
            });
            entry.0 = owner.subject();
            entry.1.count = backlog.unwrap_or(0);
        }
    }
    for object in graph.objects() {
        for topic in &object.footprint.dead_letters {
            if let Some((subject, found)) = unsent.get(topic)
                && found.count > 0
                && let Some(health) = all.get_mut(&object.id)
            {
                health.problems.extend(found.problems(subject));
            }
        }
    }
    all
}
