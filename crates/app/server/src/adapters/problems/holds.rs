//! Reports holds as problems. `adapters/readers.rs` finds the readers that cause them.

use super::NodeProblems;
use millstream_operations::{Problem, ProblemKind as Kind};
use millstream_partition::{Cleanup, Hold, PartitionHandle};
use millstream_task::Error;
use millstream_task::object::Object;
use millstream_types::TimestampMs;
use millstream_types::internal_topics::is_internal;

const HOUR_MS: i64 = 3_600_000;

impl NodeProblems {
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

    /// Describes records that were deleted ahead of a paused deployment. One that runs stops at the
    /// gap, and reports that itself.
    pub(super) async fn of_lost_records(&self, object: &Object) -> Result<Option<Problem>, Error> {
        let Some(key) = object.key.as_ref().filter(|_| object.is_paused) else {
            return Ok(None);
        };
        let footprint = &object.footprint;
        let mut inputs = self.records.topics.topics();
        inputs.retain(|topic| footprint.reads(&topic.name) && !is_internal(&topic.name));
        for topic in inputs {
            for partition in topic.topic_partitions() {
                let is_table = footprint.by_key.contains(&topic.name);
                if self.host.has_lost(key, partition, is_table).await? {
                    let reader = object.subject();
                    let message = format!(
                        "{reader} is paused, and records of {} were deleted before it read them",
                        self.cluster.log.name_of(partition)
                    );
                    return Ok(Some(Problem::new(Kind::RecordsLost, reader, message)));
                }
            }
        }
        Ok(None)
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
