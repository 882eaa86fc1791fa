//! Finds the readers of a partition in the graph of objects, and reports their holds as problems.

use super::NodeProblems;
use async_trait::async_trait;
use futures::future::join_all;
use millstream_access::Right;
use millstream_operations::{Problem, ProblemKind as Kind};
use millstream_partition::{Cleanup, Hold, PartitionHandle, Positions, Readers};
use millstream_task::matches_pattern;
use millstream_task::object::Object;
use millstream_types::internal_topics::is_internal;
use millstream_types::{SQL_TABLE, TimestampMs, TopicPartition};

const HOUR_MS: i64 = 3_600_000;

#[async_trait]
impl Readers for NodeProblems {
    async fn positions(&self, partition: TopicPartition) -> Option<Positions> {
        let topic = self.access.image().topic(partition.topic)?.clone();
        let name = topic.name.to_string();
        if is_internal(&name) && topic.config.compact {
            return Some(Positions::new());
        }
        // Old metadata would lack the newest readers.
        self.cluster.log.quorum.catch_up().await.ok()?;
        let graph = self.access.graph();
        let mut reads = Vec::new();
        for object in graph.objects() {
            let Some(key) = object.key.as_ref().filter(|_| self.reads(object, &name)) else {
                continue;
            };
            let is_table = object.footprint.by_key.contains(&name);
            reads.push(async move {
                let position = match self.host.position(key, partition, is_table).await {
                    Err(error) if error.kind.is_retriable() => None,
                    position => Some(position.unwrap_or_default()),
                };
                (object.subject(), position)
            });
        }
        let mut positions = Positions::from_iter(join_all(reads).await);
        if topic.config.lake_enable {
            // The controller creates the writer a moment after the option is set.
            positions.entry(format!("table {name}")).or_default();
        }
        Some(positions)
    }

    fn is_own(&self, topic: &str) -> bool {
        let image = self.access.image();
        let option = |name: &str| image.topic_named(topic)?.overrides.get(name);
        // A source sets this option in the topics that it creates.
        let has_lag = option("min.compaction.lag.ms").is_some();
        is_internal(topic)
            || option(SQL_TABLE).is_some_and(|value| value == "true")
            || self.access.graph().objects().any(|one| {
                let chosen = one.footprint.chosen.iter().filter(|_| has_lag);
                (chosen.chain(&one.footprint.owned)).any(|name| matches_pattern(name, topic))
            })
    }
}

impl NodeProblems {
    fn reads(&self, object: &Object, topic: &str) -> bool {
        let footprint = &object.footprint;
        let lost = |author| self.access.lost_right_of(author, &[Right::Read(topic)]);
        (footprint.inputs.iter()).any(|input| matches_pattern(input, topic))
            && footprint.writes().all(|output| output != topic)
            && object.author.as_ref().and_then(lost).is_none()
    }

    /// Describes the holds on the partitions that this node leads, the oldest first.
    pub(super) fn of_holds(&self) -> Vec<Problem> {
        let mut found = Vec::new();
        let handles = self.cluster.log.partitions.all().into_iter();
        for handle in handles.filter(|one| one.bounds().is_leader) {
            if handle.lacks_positions() {
                let partition = self.cluster.log.name_of(handle.id());
                let message = format!(
                    "{partition} is neither compacted nor deleted by age, because the position of one of its readers can't be read"
                );
                let problem = Problem::new(Kind::PositionUnknown, self.node(), message);
                found.push((TimestampMs(0), problem));
            }
            let mut holds = handle.log().holds(Cleanup::Retention);
            if handle.config().compact {
                holds.extend(handle.log().holds(Cleanup::Compaction));
            }
            for hold in &holds {
                found.extend(self.of_hold(&handle, hold).map(|one| (hold.since, one)));
            }
        }
        found.sort();
        found.into_iter().map(|(_, problem)| problem).collect()
    }

    fn of_hold(&self, handle: &PartitionHandle, hold: &Hold) -> Option<Problem> {
        let Hold { reader, .. } = hold;
        let graph = self.access.graph();
        let object = graph.objects().find(|one| one.subject() == *reader)?;
        let now = self.cluster.log.runtime.clock.now();
        let left_ms = hold.left_ms(handle.config().retention_hold_ms, now);
        let is_brief = left_ms > 0 && hold.left_ms(HOUR_MS, now) > 0;
        let work = match hold.cleanup {
            Cleanup::Retention => "retention",
            // Compaction often waits for the next commit of a healthy reader.
            Cleanup::Compaction if is_brief && !object.is_paused => return None,
            Cleanup::Compaction => "compaction",
        };
        let partition = self.cluster.log.name_of(handle.id());
        let (kind, message) = match left_ms {
            ..=0 => (
                Kind::HoldEnded,
                format!(
                    "{reader} has not read {partition} within retention.hold.ms, so {work} removes its unread records"
                ),
            ),
            _ => (
                Kind::RecordsHeld,
                format!(
                    "{reader} has unread records in {partition}, whose {work} waits for it for {}",
                    at_most(left_ms)
                ),
            ),
        };
        Some(Problem::new(kind, reader.clone(), message))
    }
}

/// Describes a remaining time.
pub(super) fn at_most(left_ms: i64) -> String {
    match (left_ms.max(1) - 1) / HOUR_MS + 1 {
        1 => "at most an hour".to_owned(),
        hours @ ..=48 => format!("at most {hours} hours"),
        hours => format!("at most {} days", (hours + 23) / 24),
    }
}
