//! Finds the problems of the cluster.
//!
//! Each node finds its own problems without a call, and exports them as metrics. The list of the
//! cluster is their union, plus the problems of `backlogs`. A node without a majority derives
//! nothing from its metadata, because they may be outdated.

mod backlogs;
mod holds;
mod racks;

pub use backlogs::Survey;

use super::cluster::QuorumCluster;
use super::nodes::{describe_link, describe_partitions};
use crate::node::NodeUsers;
use async_trait::async_trait;
use millstream_access::Access;
use millstream_backup::Backup;
use millstream_http::Traffic;
use millstream_metadata::Image;
use millstream_net::Tls;
use millstream_operations::{
    BackupStatus, Cluster, ObjectHealth, Problem, ProblemKind as Kind, Problems, Records,
    ResendHistory, Tiering, slow_sync_cost, utc_minute,
};
use millstream_peer::{Api, Call, Service};
use millstream_router::{Failure, partitions_of};
use millstream_runtime::Shortage;
use millstream_task::object::{
    Finding, FindingKind, Graph, Object, ObjectId, STORED_TIME_AHEAD_MS_MAX,
};
use millstream_task::{Host, matches_pattern};
use millstream_tier::KeptTable;
use millstream_types::{BrokerId, PartitionIndex, TimestampMs};
use millstream_upgrade::LEVEL_OF_SYNCS;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Share of free space below which a disk is almost full.
const FREE_PERCENT_MIN: u64 = 10;
/// Share of the limit of open files from which they are almost used.
const FILES_PERCENT_MAX: u64 = 80;
/// Age from which a backup is behind, unless three of its intervals are longer.
const BACKUP_AGE_MAX: Duration = Duration::from_secs(900);
/// Limit of the failed replicas that one node lists. Each is a series of the metric.
const REPLICAS_MAX: usize = 20;
/// Largest harmless difference between clocks: half of the clients' default transaction timeout.
const CLOCK_SKEW_SECONDS_MAX: i64 = 30;
const CLUSTER: &str = "cluster";

/// Sources of the problems of this node.
pub struct NodeProblems {
    pub cluster: Arc<QuorumCluster>,
    pub backup: Backup,
    pub tls: Vec<Arc<Tls>>,
    pub users: NodeUsers,
    pub host: Host,
    pub traffic: Arc<Traffic>,
    pub access: Arc<Access>,
    pub records: Records,
    pub resends: ResendHistory,
    /// Set once the node runs SQL.
    #[cfg(feature = "sql")]
    pub engine: std::sync::OnceLock<std::sync::Weak<millstream_sql::Engine>>,
    pub last_survey: tokio::sync::Mutex<Survey>,
}

impl NodeProblems {
    /// Returns the problems that this node knows.
    pub async fn local(&self) -> Vec<Problem> {
        let quorum = &self.cluster.log.quorum;
        let image = quorum.image();
        let mut problems = self.of_folders().await;
        problems.extend(self.of_certificates());
        problems.extend(self.of_users());
        problems.extend(self.of_files(&image));
        if let Err(reason) = quorum.check_majority() {
            problems.push(Problem::new(Kind::NoMajority, CLUSTER.to_owned(), reason));
        } else if problems.iter().all(|one| one.kind != Kind::FolderFailed)
            && let Err(reason) = self.cluster.ready()
        {
            let message = format!("{} is not ready: {reason}", self.node());
            problems.push(Problem::new(Kind::NodeNotReady, self.node(), message));
        }
        for link in quorum.broken_links() {
            let subject = format!("node {} to node {}", link.from, link.to);
            let message = describe_link(&image, link);
            problems.push(Problem::new(Kind::LinkBroken, subject, message));
        }
        problems.extend(self.of_replicas(&image));
        problems.extend(self.of_clock());
        #[cfg(feature = "sql")]
        problems.extend(self.of_indexes());
        let now = quorum.corrected_clock().now();
        let graph = self.access.graph();
        for status in self.host.shard_status() {
            let key = status.key.deployment();
            if let Some(object) = graph.find(key.kind.as_str(), &key.name) {
                let findings = object.kind.kind.findings(&status);
                problems.extend(findings.iter().map(|one| of_finding(object, one)));
                problems.extend(of_dropped_deletes(
                    object,
                    status.counts.deletes_dropped,
                    &graph,
                ));
                let unkept = self.host.unkept_key(&key, &object.footprint);
                problems.extend(
                    unkept.map(|text| Problem::new(Kind::KeyNotKept, object.subject(), text)),
                );
                let stored = object.kind.kind.stored_time(&status);
                problems.extend(stored.and_then(|stored| of_stored_time(object, stored, now)));
            }
        }
        if quorum.reaches_majority() {
            problems.extend(of_metadata(&image));
            problems.extend(racks::problems(&image, &quorum.state().voters));
            problems.extend(self.of_holds());
            let mut tables = self.cluster.log.tier.kept_tables();
            tables.retain(|table| image.topic(table.id).is_none());
            problems.extend(tables.iter().map(of_kept_table));
            problems.extend(self.of_cold_storage());
            problems.extend(self.cluster.log.absent_segments().iter().map(of_absent));
            if quorum.controller() == Some(quorum.node_id())
                && image.bucket_standing().problem().is_none()
            {
                let interval = self.backup.backup_interval().unwrap_or_default();
                let age_max = BACKUP_AGE_MAX.max(interval * 3);
                problems.extend(of_backup(&self.backup.backup_status().await, age_max));
            }
        }
        distinct(problems)
    }

    fn node(&self) -> String {
        format!("node {}", self.cluster.log.quorum.node_id())
    }

    fn of_certificates(&self) -> impl Iterator<Item = Problem> {
        let now = self.cluster.log.runtime.clock.now();
        let expiries = self.tls.iter().flat_map(|tls| tls.expiries());
        expiries
            .filter(move |one| one.is_near(now))
            .map(move |expiry| {
                let subject = format!("{} {}", self.node(), expiry.file.display());
                let message = format!(
                    "{}: {expiry}, from which clients can't connect",
                    self.node()
                );
                Problem::new(Kind::CertificateExpiry, subject, message)
            })
    }

    #[cfg(feature = "sql")]
    fn of_indexes(&self) -> impl Iterator<Item = Problem> {
        let engine = self.engine.get().and_then(std::sync::Weak::upgrade);
        let all = engine
            .into_iter()
            .flat_map(|engine| engine.index_problems());
        all.map(
            |millstream_sql::IndexProblem {
                 table,
                 index,
                 reason,
             }| {
                let message = format!(
                    "queries of {table} on {} scan without the index {index}: {reason}",
                    self.node()
                );
                Problem::new(Kind::IndexUnavailable, format!("topic {table}"), message)
            },
        )
    }

    fn of_users(&self) -> Option<Problem> {
        let message = format!("{} {}", self.node(), self.users.problem()?);
        Some(Problem::new(Kind::UsersFile, self.node(), message))
    }

    fn of_files(&self, image: &Image) -> Option<Problem> {
        let own = image.broker(self.cluster.log.quorum.node_id())?;
        let limit = own.capacity.files?;
        let open = millstream_os::open_files()? as u64;
        (open * 100 >= limit.saturating_mul(FILES_PERCENT_MAX)).then(|| {
            let message = format!("{} has {open} of at most {limit} files open", self.node());
            Problem::new(Kind::FilesAlmostUsed, self.node(), message)
        })
    }

    fn of_clock(&self) -> Option<Problem> {
        let clock = &self.cluster.log.runtime.clock;
        let majority = self.cluster.log.quorum.majority_time()?;
        let seconds = clock.now().0.saturating_sub(majority.0) / 1_000;
        let what = match clock.trusted_now() {
            None => "is over five minutes ahead of other nodes, so it deletes nothing by age and compacts nothing".to_owned(),
            Some(_) if seconds.abs() <= CLOCK_SKEW_SECONDS_MAX => return None,
            Some(_) => format!("differs from the majority by {seconds:+} s, so a failover can abort open transactions"),
        };
        let message = format!("the clock of {} {what}", self.node());
        Some(Problem::new(Kind::ClockWrong, self.node(), message))
    }

    async fn of_folders(&self) -> Vec<Problem> {
        let log = &self.cluster.log;
        let mut problems = Vec::new();
        for folder in log.partitions.folders() {
            let subject = format!("{} {}", self.node(), folder.path.display());
            let name = format!(
                "the data folder {} of {}",
                folder.path.display(),
                self.node()
            );
            let hangs = folder.is_broken.then(|| "its disk hangs".to_owned());
            if let Some(cause) = folder.failure.or(folder.refusal).or(hangs) {
                let message = format!("{name} takes no writes: {cause}");
                problems.push(Problem::new(Kind::FolderFailed, subject, message));
                continue;
            }
            if let Some(cost) = folder.sync_time.and_then(slow_sync_cost) {
                let message = format!("the disk of {name} is slow: {cost}");
                problems.push(Problem::new(Kind::DiskSlow, subject.clone(), message));
            }
            if let Ok((free, total)) = log.runtime.disk.space(&folder.path).await
                && free < total / 100 * FREE_PERCENT_MIN
            {
                let message = format!(
                    "the disk of {name} has only {} of {} MiB free",
                    free >> 20,
                    total >> 20
                );
                problems.push(Problem::new(Kind::DiskAlmostFull, subject, message));
            }
        }
        problems
    }

    /// The replicas in a failed folder are part of that folder's problem.
    fn of_replicas(&self, image: &Image) -> Vec<Problem> {
        let log = &self.cluster.log;
        let ids = image.topics().flat_map(|topic| partitions_of(topic));
        let problems = ids.filter_map(|id| {
            let problem = log.partitions.problem(id);
            let problem = problem.filter(|_| !log.partitions.is_offline(id))?;
            let subject = format!("{} {}", self.node(), log.name_of(id));
            let message = format!(
                "partition {} on {}: {problem}",
                log.name_of(id),
                self.node()
            );
            Some(Problem::new(Kind::ReplicaFailed, subject, message))
        });
        problems.take(REPLICAS_MAX).collect()
    }

    /// Names the first failure of each kind of work.
    fn of_cold_storage(&self) -> Option<Problem> {
        let mut by_kind: BTreeMap<String, (usize, String)> = BTreeMap::new();
        for (row, _) in self.cluster.log.local_tier_status() {
            for failure in row.failures {
                let first = match row.partition {
                    ..0 => format!("the deleted topic {}: {}", row.topic, failure.message),
                    index => {
                        let name = format!("{}-{index}: ", row.topic);
                        format!("{name}{}", failure.message.trim_start_matches(&name))
                    }
                };
                by_kind.entry(failure.kind).or_insert((0, first)).0 += 1;
            }
        }
        let parts = Vec::from_iter(by_kind.iter().map(|(kind, (count, first))| {
            format!("can't {kind} cold data of {count} partitions, such as {first}")
        }));
        let message = format!("{} {}", self.node(), parts.join("; it "));
        (!parts.is_empty()).then(|| Problem::new(Kind::BucketFailing, self.node(), message))
    }
}

#[async_trait]
impl Problems for NodeProblems {
    async fn health(&self) -> Arc<BTreeMap<ObjectId, ObjectHealth>> {
        self.survey().await.objects
    }

    async fn list(&self) -> Vec<Problem> {
        let log = &self.cluster.log;
        let voters = log.quorum.state().voters;
        let (answers, survey) = tokio::join!(log.report_with(self, &ListProblems), self.survey());
        let mut problems = survey.problems();
        let mut silent_voters = 0;
        for (node, answer) in answers {
            match answer {
                Ok(found) => problems.extend(found),
                Err(error) => {
                    // A fenced node is not asked, and may run and vote.
                    let is_silent = log.quorum.image().is_alive(node);
                    silent_voters += usize::from(is_silent && voters.contains(&node));
                    let subject = format!("node {node}");
                    problems.push(Problem::new(Kind::NodeDown, subject, error.message));
                }
            }
        }
        // The node itself waits for the time of a failover before it says so.
        if silent_voters > 0 && silent_voters * 2 >= voters.len() {
            let message = format!("{silent_voters} of {} voters do not answer", voters.len());
            problems.push(Problem::new(Kind::NoMajority, CLUSTER.to_owned(), message));
        }
        for link in log.quorum.broken_links() {
            let ends = [link.from, link.to].map(|node| format!("node {node}"));
            for one in &mut problems {
                if one.kind == Kind::NodeDown && ends.contains(&one.subject) {
                    "it runs, so do not restart or remove it; repair its broken link"
                        .clone_into(&mut one.remedy);
                }
            }
        }
        distinct(problems).into_iter().map(with_section).collect()
    }
}

/// Ends the remedy with the section of the troubleshooting page, whose heading is the kind's name.
fn with_section(problem: Problem) -> Problem {
    let kind = problem.kind.as_str();
    let remedy = format!("{} (docs/troubleshooting.md#{kind})", problem.remedy);
    Problem { remedy, ..problem }
}

/// Sorts the problems, and keeps the first one of each kind and subject.
fn distinct(mut problems: Vec<Problem>) -> Vec<Problem> {
    problems.sort_by_cached_key(|one| (one.severity, one.kind, one.subject.clone()));
    problems.dedup_by(|a, b| a.kind == b.kind && a.subject == b.subject);
    problems
}

fn of_metadata(image: &Image) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut add = |kind, message: Option<String>| {
        problems.extend(message.map(|message| Problem::new(kind, CLUSTER.to_owned(), message)));
    };
    let offline = describe_partitions(image, |topic, one| {
        one.leader == BrokerId::NONE && !topic.is_restoring
    });
    add(
        Kind::PartitionsOffline,
        offline.map(|which| format!("{which} have no leader")),
    );
    let few = describe_partitions(image, |topic, one| {
        one.leader != BrokerId::NONE && one.isr.len() < topic.min_isr(one)
    });
    add(
        Kind::TooFewInSync,
        few.map(|which| format!("{which} refuse writes with acks=all")),
    );
    let restoring = describe_partitions(image, |topic, _| topic.is_restoring);
    let kind = if image.waits_for_restore() {
        Kind::WaitingForRestore
    } else {
        Kind::BucketFailing
    };
    add(kind, image.bucket_standing().problem().map(str::to_owned));
    add(
        Kind::WaitingForRestore,
        restoring.map(|which| {
            format!(
                "{which} are not restored yet; repeat `millstream tier restore` if it has ended"
            )
        }),
    );
    for broker in image.brokers() {
        let node = format!("node {}", broker.id);
        let lagging = describe_partitions(image, |_, one| {
            one.leader != BrokerId::NONE
                && one.replicas.contains(&broker.id)
                && !one.isr.contains(&broker.id)
                && !one.adding.contains(&broker.id)
        });
        if broker.fenced {
            let message = format!("{node} is not part of the cluster now");
            problems.push(Problem::new(Kind::NodeDown, node, message));
        } else if let Some(which) = lagging {
            let message = format!("{node} is out of sync in {which}");
            problems.push(Problem::new(Kind::ReplicasOutOfSync, node, message));
        }
    }
    problems
}

fn of_backup(status: &BackupStatus, age_max: Duration) -> Option<Problem> {
    let problem = |kind, message| Some(Problem::new(kind, "backup".to_owned(), message));
    if let Some(error) = &status.error {
        return problem(Kind::BucketFailing, format!("checkpoints fail: {error}"));
    }
    if !status.enabled || status.rehearsal {
        return None;
    }
    let message = match (status.old.first(), status.age_seconds) {
        (Some(old), _) => format!(
            "{} topics are old in the backup, such as {}: {}",
            status.old.len(),
            old.topic,
            old.reason
        ),
        (None, None) => "the cluster has no checkpoint yet".to_owned(),
        (None, Some(age)) if age.unsigned_abs() > age_max.as_secs() => {
            format!("the backup is {age} s old")
        }
        (None, Some(_)) => return None,
    };
    problem(Kind::BackupBehind, message)
}

fn of_absent((topic, partition, count): &(String, PartitionIndex, usize)) -> Problem {
    let message = format!(
        "topic {topic}: the object store can't serve {count} of the cold segments of partition {partition}"
    );
    let mut problem = Problem::new(Kind::RowsDiffer, format!("topic {topic}"), message);
    problem.remedy = problem.remedy.replace("NAME", &format!("topic/{topic}"));
    problem
}

fn of_kept_table(KeptTable { name, id, until }: &KeptTable) -> Problem {
    let message = format!(
        "topic {name:?} was deleted, and its Iceberg table stays until {}",
        utc_minute(*until)
    );
    Problem {
        remedy: format!(
            "`millstream tier restore {name}/{id}` brings the topic back, and `millstream lake purge {name}/{id}` deletes the table now"
        ),
        ..Problem::new(Kind::LakeTable, format!("table {name}/{id}"), message)
    }
}

fn of_stored_time(object: &Object, stored: TimestampMs, now: TimestampMs) -> Option<Problem> {
    let ahead_ms = stored.0.saturating_sub(now.0);
    (ahead_ms > STORED_TIME_AHEAD_MS_MAX).then(|| {
        let subject = object.subject();
        let message = format!(
            "{subject} has stored a time {} minutes in the future, so results that depend on the time came early, are late or are missing",
            ahead_ms / 60_000
        );
        Problem::new(Kind::TimeInFuture, subject, message)
    })
}

/// Reports a stream whose new keys lose the tombstones on their way to a function with state.
fn of_dropped_deletes(stream: &Object, count: u64, graph: &Graph) -> Option<Problem> {
    if count == 0 || !stream.footprint.changes_keys {
        return None;
    }
    let mut topics = BTreeSet::from_iter(&stream.footprint.outputs);
    let reader = loop {
        let reads = |inputs: &[String]| {
            let is_read = |topic: &&String| inputs.iter().any(|it| matches_pattern(topic, it));
            topics.iter().any(is_read)
        };
        if let Some(reader) = graph
            .objects()
            .find(|one| reads(&one.footprint.state_inputs))
        {
            break reader.subject();
        }
        let steps = graph
            .objects()
            .filter(|one| reads(&one.footprint.origin_inputs));
        let mut outputs = steps.flat_map(|one| &one.footprint.outputs);
        let next = outputs.find(|topic| !topics.contains(topic))?;
        topics.insert(next);
    };
    let subject = stream.subject();
    let message = format!(
        "{subject} has dropped {count} deletes, so {reader} can keep the state of deleted keys"
    );
    Some(Problem::new(Kind::DeletesDropped, subject, message))
}

fn of_finding(object: &Object, finding: &Finding) -> Problem {
    let kind = match finding.kind {
        FindingKind::Blocked if Shortage::is_cause_of(&finding.text) => Kind::MemoryShort,
        FindingKind::Blocked => Kind::DeploymentBlocked,
        FindingKind::CopyDiffers => Kind::TopicDiffers,
        FindingKind::RowsDiffer => Kind::RowsDiffer,
        FindingKind::LogRetained => Kind::LogRetained,
        FindingKind::LakeTable => Kind::LakeTable,
        FindingKind::FailedRows => Kind::FailedRows,
        FindingKind::LateRows => Kind::LateRows,
        FindingKind::MissedVersions => Kind::MissedVersions,
        FindingKind::Expired => Kind::MessagesExpired,
    };
    let subject = object.subject();
    let message = format!("{subject}{}", finding.text);
    let mut problem = Problem::new(kind, subject, message);
    let late_topic = format!("{}-late", object.id.name);
    problem.remedy = problem.remedy.replace("NAME-late", &late_topic);
    problem.remedy = problem
        .remedy
        .replace("verify NAME", &format!("verify {}", object.id));
    problem
}

impl Service for NodeProblems {
    type Error = Failure;
}

#[derive(Serialize, Deserialize)]
pub struct ListProblems;

impl Call for ListProblems {
    const API: Api = Api::ListProblems;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = Duration::from_secs(2);
    type Service = NodeProblems;
    type Answer = Vec<Problem>;

    async fn run(&self, node: &NodeProblems) -> Result<Vec<Problem>, Failure> {
        let level = node.cluster.log.quorum.image().feature_level();
        Ok(known_at(level, node.local().await))
    }
}

/// Keeps the problems whose kind all nodes know at this feature level. A node can't decode an answer
/// with another kind, and would report its sender as down.
fn known_at(level: i16, mut problems: Vec<Problem>) -> Vec<Problem> {
    problems.retain(|one| one.kind != Kind::DiskSlow || level >= LEVEL_OF_SYNCS);
    problems
}

#[cfg(test)]
mod tests {
    use super::{Kind, Problem, known_at};
    use millstream_upgrade::{LEVEL_OF_0_4, LEVEL_SUPPORTED};

    #[test]
    fn a_node_of_0_4_gets_no_kind_that_it_lacks() {
        let problem = |kind| Problem::new(kind, String::new(), String::new());
        let all = vec![problem(Kind::DiskAlmostFull), problem(Kind::DiskSlow)];
        assert_eq!(known_at(LEVEL_OF_0_4, all.clone()), all[..1]);
        assert_eq!(known_at(LEVEL_SUPPORTED, all.clone()), all);
    }

    #[test]
    fn every_kind_has_a_troubleshooting_section() {
        let page = include_str!("../../../../../docs/troubleshooting.md");
        // The error lists all kinds: "unknown variant `?`, expected one of `a`, `b`".
        let error = serde_json::from_str::<Kind>("\"?\"")
            .unwrap_err()
            .to_string();
        let names: Vec<&str> = error.split('`').skip(3).step_by(2).collect();
        assert!(names.contains(&Kind::NodeDown.as_str()), "{error}");
        for name in names {
            let heading = format!("\n### `{name}`\n");
            assert!(page.contains(&heading), "the page lacks {heading}");
        }
    }
}
