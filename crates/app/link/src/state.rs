//! The state of a running link, and the work that follows from it. It has no I/O.

use crate::objects::SourceObjects;
use crate::offsets::Activity;
use crate::partition::{Chunk, PartitionCopy, Step, Time};
use crate::position::{
    Bookmarks, Memos, Position, Promoted, TopicPosition, storable, storable_bookmarks,
};
use crate::stop::{Cause, Stop};
use millstream_kafka_client::{Cursor, Leader, ListedTopic, POLL_BYTES_MAX, Polled, Survey};
use millstream_metadata::{Image, Topic, links};
use millstream_operations::LinkGroup;
use millstream_record::Batch;
use millstream_runtime::MemorySize;
use millstream_task::{Error, TombstoneWatch};
use millstream_types::{ErrorKind, Offset, PartitionIndex, TimestampMs, TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Limit of the fetched records of a link that are not replicated yet.
const HELD_BYTES_MAX: usize = 128 << 20;
/// Smallest step in which the stored time of a topic advances.
const SINCE_STEP_MIN_MS: i64 = 2_000;

#[derive(Default)]
pub struct State {
    size: MemorySize,
    pub topics: BTreeMap<Arc<str>, TopicCopy>,
    /// Selected topics without a copy.
    pub refusals: BTreeMap<String, Refusal>,
    /// Set once the topics of the source were compared with ours.
    pub has_topics: bool,
    /// Set after the first round of the groups.
    pub has_groups: bool,
    pub groups: Vec<LinkGroup>,
    pub objects: SourceObjects,
    pub memos: Memos,
    pub bookmarks: Bookmarks,
    pub activities: BTreeMap<String, Activity>,
    pub promoted: Promoted,
    pub subjects: Option<usize>,
    pub group_warning: Option<String>,
    pub schema_warnings: Vec<String>,
    pub registry_error: Option<Error>,
    /// The last error of the source's metadata, and the number of errors in a row.
    pub outage: Option<(Error, u32)>,
    /// Message for the connector's log.
    pub notice: Option<String>,
    /// Brokers of the source that have a fetcher.
    pub fetchers: BTreeSet<i32>,
    pub revision: u64,
    pub stored_revision: u64,
    was_throttled: bool,
    /// Positions of topics that are not in `topics` yet.
    restored: BTreeMap<TopicId, TopicPosition>,
}

/// Cause of a topic without a copy, which completes "the topic is not copied, because".
pub struct Refusal {
    pub cause: String,
    pub is_warning: bool,
}

/// A linked or promoted topic.
pub struct TopicCopy {
    pub id: TopicId,
    pub source_id: TopicId,
    /// Set if the source has had no id for the topic in this run, so that its records are compared.
    pub lacks_id: bool,
    pub partitions: Vec<PartitionCopy>,
    pub promoted_at: Option<Vec<Offset>>,
    pub presence: Presence,
    pub stop: Option<Stop>,
    /// High watermarks of the source by partition, after the promotion.
    pub late_ends: BTreeMap<usize, Offset>,
    pub options_left_out: Vec<String>,
    /// Reason why the options or partitions do not follow the source.
    pub options_error: Option<String>,
    /// Known only in a link without a registry, after its first records.
    pub has_schema_ids: Option<bool>,
    is_compacted: bool,
    tombstone_retention_ms: i64,
}

/// The topic of the same name in the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    Unknown,
    /// It is the copied topic, and has this number of partitions.
    Same(usize),
    Missing,
    Other(TopicId),
}

/// An append to one partition.
pub struct Write {
    pub topic: Arc<str>,
    pub partition: TopicPartition,
    pub chunks: Vec<Chunk>,
}

/// The next work for the partitions of one broker.
#[derive(Default)]
pub struct Work {
    pub writes: Vec<Write>,
    pub surveys: Vec<(Cursor, i32)>,
    pub fetches: Vec<Cursor>,
    /// Set if a partition is left out only for a moment, so that the poll must be short.
    pub is_partial: bool,
}

impl TopicCopy {
    pub const fn is_linked(&self) -> bool {
        self.promoted_at.is_none()
    }

    /// Returns whether the offsets of the source mean the same records as ours.
    pub const fn is_same(&self) -> bool {
        self.stop.is_none() && matches!(self.presence, Presence::Same(_))
    }

    pub const fn is_copying(&self) -> bool {
        self.is_linked() && self.is_same()
    }

    /// Returns whether this is a copy of `listed`, as far as the source has ids.
    pub fn is_of(&self, listed: &ListedTopic) -> bool {
        listed.id == self.source_id || [listed.id, self.source_id].contains(&TopicId::ZERO)
    }

    /// Returns whether the source can have other records at the copied offsets.
    fn has_diverged(&self) -> bool {
        let cause = self.stop.map(|stop| stop.cause);
        self.presence == Presence::Missing
            || matches!(cause, Some(Cause::Truncated(_) | Cause::Replaced(_)))
    }

    fn halt(&mut self, cursor: &Cursor, end: Offset, cause: Cause) {
        self.stop = Some(Stop {
            partition: cursor.partition,
            end,
            cause,
        });
        for one in &mut self.partitions {
            one.restart_at(Step::FindEnd);
        }
    }

    fn position(&self) -> TopicPosition {
        let mut position = TopicPosition {
            stop: self.stop,
            ..TopicPosition::default()
        };
        if !self.is_linked() {
            return position;
        }
        for (index, one) in self.partitions.iter().enumerate() {
            position.epochs.push(one.epoch);
            position.loading.extend((!one.is_loaded).then_some(index));
        }
        // The time is rounded down, so that the position rarely changes.
        let step = (self.tombstone_retention_ms / 8).clamp(SINCE_STEP_MIN_MS, 3_600_000);
        let times = self
            .partitions
            .iter()
            .filter_map(|one| Some(one.watch?.since().0));
        position.since = times.min().map(|time| TimestampMs(time - time % step));
        position
    }
}

impl State {
    pub fn new(position: Position, size: MemorySize) -> Self {
        Self {
            size,
            revision: position.revision,
            stored_revision: position.revision,
            restored: position.topics,
            promoted: position.promoted,
            memos: position.groups,
            bookmarks: position.bookmarks,
            ..Self::default()
        }
    }

    pub fn position(&self) -> Position {
        let kept = self
            .topics
            .values()
            .filter(|one| one.is_linked() || one.stop.is_some());
        Position {
            revision: self.revision,
            promoted: self.promoted.clone(),
            topics: kept.map(|one| (one.id, one.position())).collect(),
            groups: storable(&self.memos),
            bookmarks: storable_bookmarks(&self.bookmarks),
        }
    }

    /// Returns an error that a new password could end. Open connections outlast a change of the
    /// password, so the metadata can still arrive.
    pub fn denial(&self) -> Option<&Error> {
        let copies = self.topics.values().filter(|copy| copy.is_copying());
        let troubles = copies
            .flat_map(|copy| &copy.partitions)
            .filter_map(|one| one.trouble.as_ref());
        let mut errors = troubles
            .map(|trouble| &trouble.error)
            .chain(&self.registry_error);
        errors.find(|error| error.kind == ErrorKind::Unauthorized)
    }

    /// Takes the topics of a link from our metadata.
    pub fn follow_image(&mut self, image: &Image, link: &str) {
        for (topic, bookmark) in self.bookmarks.values_mut().flatten() {
            let copy = self.topics.get(topic.as_str());
            if copy.is_some_and(|copy| copy.id == bookmark.copy && copy.has_diverged()) {
                bookmark.offsets.clear();
            }
        }
        self.topics.retain(|_, one| image.topic(one.id).is_some());
        let count = self.promoted.names.len();
        for (topic, own) in links::topics(image, link) {
            self.adopt(topic);
            if !own.is_copying() {
                self.promoted.names.insert(topic.name.to_string());
            }
        }
        if self.promoted.names.len() > count {
            self.promoted.is_complete = !self.topics.values().any(TopicCopy::is_linked);
        }
    }

    /// Adds a topic of this link, or notes its new partitions, options and promotion.
    pub fn adopt(&mut self, topic: &Topic) {
        let Some(link) = &topic.link else { return };
        if self
            .topics
            .get(&topic.name)
            .is_none_or(|one| one.id != topic.id)
        {
            let stored = self.restored.remove(&topic.id).unwrap_or_default();
            let copy = restore(topic.id, link.source, &stored);
            self.topics.insert(topic.name.clone(), copy);
        }
        let Some(copy) = self.topics.get_mut(&topic.name) else {
            return;
        };
        copy.source_id = link.source;
        copy.is_compacted = topic.config.compact;
        copy.tombstone_retention_ms = topic.config.delete_retention_ms;
        let count = topic.partitions.len().max(copy.partitions.len());
        copy.partitions.resize_with(count, PartitionCopy::new);
        if copy.is_linked() && !link.is_copying() {
            copy.promoted_at.clone_from(&link.promoted_at);
            for one in &mut copy.partitions {
                one.restart_at(Step::FindEnd);
            }
        }
    }

    /// Notes a topic of the source's metadata. Returns the brokers that need a new fetcher.
    pub fn observe(&mut self, name: &str, listed: Option<&ListedTopic>, now: Duration) -> Vec<i32> {
        let Some(copy) = self.topics.get_mut(name) else {
            return Vec::new();
        };
        copy.presence = match listed {
            None => Presence::Missing,
            Some(one) if !copy.is_of(one) => Presence::Other(one.id),
            Some(one) => Presence::Same(one.leaders.len()),
        };
        copy.lacks_id |= listed.is_some_and(|one| one.id == TopicId::ZERO);
        if listed.is_none() {
            // A topic that returns is surveyed, even if it has the same leaders.
            for one in &mut copy.partitions {
                one.set_leader(Leader::NONE);
            }
        }
        let mut new = Vec::new();
        if let Some(listed) = listed.filter(|_| copy.is_copying()) {
            for (partition, leader) in copy.partitions.iter_mut().zip(&listed.leaders) {
                partition.set_leader(*leader);
                if leader.broker < 0 {
                    let message = "the partition has no leader in the source; start its brokers";
                    partition.fail(Error::new(ErrorKind::Unavailable, message), now);
                } else if self.fetchers.insert(leader.broker) {
                    new.push(leader.broker);
                }
            }
        }
        new
    }

    /// Returns the topics whose leaders may have changed.
    pub fn unrouted(&self) -> Vec<String> {
        let unrouted = self.topics.iter().filter(|(_, copy)| {
            // A broker that has just started may not know the topic yet.
            (copy.is_linked() && copy.presence == Presence::Missing)
                || (copy.is_copying() && copy.partitions.iter().any(|one| one.step != Step::Fetch))
        });
        unrouted.map(|(name, _)| name.to_string()).collect()
    }

    /// Returns the work of a broker's fetcher, or `None` if the fetcher must end.
    pub fn work(&mut self, broker: i32, now: Duration) -> Option<Work> {
        let mut work = Work::default();
        let mut fetches = Vec::new();
        let mut held_bytes = 0;
        let mut leads = false;
        for (name, copy) in self.topics.iter_mut().filter(|(_, copy)| copy.is_copying()) {
            for (index, one) in (0..).zip(&mut copy.partitions) {
                held_bytes += one.held_bytes();
                if one.leader.broker != broker {
                    continue;
                }
                leads = true;
                if copy.lacks_id {
                    one.survey_if_stale(now);
                }
                work.writes.extend(one.begin_write(now).map(|chunks| Write {
                    topic: name.clone(),
                    partition: TopicPartition::new(copy.id, PartitionIndex(index)),
                    chunks,
                }));
                let cursor = Cursor {
                    topic: name.clone(),
                    topic_id: copy.source_id,
                    partition: index,
                    leader_epoch: one.leader.epoch,
                    offset: one.fetch_offset(),
                };
                match one.step {
                    _ if !one.is_due(now) => {}
                    Step::Survey => work.surveys.push((cursor, one.epoch_to_compare())),
                    Step::Fetch if one.has_room() && one.revision <= self.stored_revision => {
                        fetches.push((one.served_at, cursor));
                    }
                    Step::Fetch | Step::FindEnd => work.is_partial = true,
                }
            }
        }
        if !leads {
            self.fetchers.remove(&broker);
            return None;
        }
        if held_bytes < self.size.scale(HELD_BYTES_MAX) {
            fetches.sort_by_key(|(served_at, _)| *served_at);
            work.fetches = fetches.into_iter().map(|(_, cursor)| cursor).collect();
        }
        Some(work)
    }

    pub fn surveyed(&mut self, cursor: &Cursor, outcome: Result<Survey, Error>, now: Duration) {
        let Some((copy, index)) = at_cursor(&mut self.topics, cursor, Step::Survey) else {
            return;
        };
        let one = &mut copy.partitions[index];
        let epoch = one.epoch;
        let verdict = match outcome {
            Ok(survey) => {
                // Kafka Streams deletes these records once it has processed them, so nobody
                // misses them. The copy starts again behind them.
                if cursor.topic.ends_with("-repartition") && survey.log_start > cursor.offset {
                    one.is_loaded = false;
                }
                one.surveyed(survey, now)
            }
            Err(error) => return one.fail(error, now),
        };
        if one.epoch != epoch {
            self.revision += 1;
            one.revision = self.revision;
        }
        if let Some(offsets) = one.skipped() {
            self.notice = Some(format!(
                "the source has deleted the offsets {} to {} of partition {index} of topic {:?} before they were copied; the copy now starts after them",
                offsets.start, offsets.end, cursor.topic
            ));
        }
        if let Err(cause) = verdict {
            let end = one.fetch_offset();
            copy.halt(cursor, end, cause);
        }
    }

    /// Stops the topic of a survey, because the source has another record at the offset `at`.
    pub fn replaced(&mut self, cursor: &Cursor, at: Offset) {
        if let Some((copy, _)) = at_cursor(&mut self.topics, cursor, Step::Survey) {
            copy.halt(cursor, cursor.offset, Cause::Replaced(at));
        }
    }

    /// Takes the response to a poll. Returns the size of its records, and whether it had an error.
    pub fn fetched(
        &mut self,
        cursors: &[Cursor],
        outcomes: Vec<Result<Polled, Error>>,
        began: Time,
    ) -> (usize, bool) {
        let batches = outcomes.iter().flatten().flat_map(|polled| &polled.batches);
        let bytes: usize = batches.map(Batch::size).sum();
        let has_error = outcomes.iter().any(Result::is_err);
        if outcomes.is_empty() && !std::mem::replace(&mut self.was_throttled, true) {
            let notice = "the source throttles the link; if the lag grows, raise the fetch quota of its user";
            self.notice = Some(notice.to_owned());
        }
        for (cursor, outcome) in cursors.iter().zip(outcomes) {
            let Some((copy, index)) = at_cursor(&mut self.topics, cursor, Step::Fetch) else {
                continue;
            };
            let retention = Duration::from_millis(copy.tombstone_retention_ms.unsigned_abs());
            let one = &mut copy.partitions[index];
            let polled = match outcome {
                Ok(polled) => polled,
                Err(error) => {
                    one.fail(error, began.elapsed);
                    continue;
                }
            };
            let last_stable = polled.last_stable;
            let is_short = polled.batches.is_empty() && cursor.offset < last_stable;
            match one.fetched(polled, copy.is_compacted.then_some(retention), began) {
                Err(cause) => copy.halt(cursor, cursor.offset, cause),
                Ok(()) if is_short && bytes < POLL_BYTES_MAX / 8 => {
                    one.starved(last_stable, began.elapsed);
                }
                Ok(()) => {}
            }
        }
        (bytes, has_error)
    }

    /// Takes the outcome of an append, and returns the chunks of the next one.
    pub fn written(
        &mut self,
        write: &Write,
        outcome: Result<Offset, Error>,
        now: Duration,
    ) -> Option<Vec<Chunk>> {
        let one = self.partition(&write.topic, write.partition)?;
        one.end_write(outcome, now);
        one.begin_write(now)
    }

    pub fn partition(&mut self, topic: &str, id: TopicPartition) -> Option<&mut PartitionCopy> {
        let copy = self.topics.get_mut(topic);
        let copy = copy.filter(|copy| copy.id == id.topic && copy.is_linked())?;
        copy.partitions
            .get_mut(usize::try_from(id.partition.0).ok()?)
    }

    /// Returns the partitions whose logs start before those of the source, each with its new start.
    pub fn log_starts(&self) -> Vec<(Arc<str>, TopicPartition, Offset)> {
        let mut starts = Vec::new();
        for (name, copy) in self.topics.iter().filter(|(_, copy)| copy.is_copying()) {
            for (index, one) in (0..).zip(&copy.partitions) {
                let both = one.source.zip(one.verified_end());
                let start = both.map(|(source, end)| source.log_start.min(end));
                if let Some(start) = start.filter(|start| *start > one.log_start) {
                    let id = TopicPartition::new(copy.id, PartitionIndex(index));
                    starts.push((name.clone(), id, start));
                }
            }
        }
        starts
    }
}

/// Finds the partition of a response, unless it has gone on since the request.
fn at_cursor<'a>(
    topics: &'a mut BTreeMap<Arc<str>, TopicCopy>,
    cursor: &Cursor,
    step: Step,
) -> Option<(&'a mut TopicCopy, usize)> {
    let copy = topics.get_mut(&cursor.topic)?;
    let index = usize::try_from(cursor.partition).ok()?;
    let one = copy.partitions.get(index)?;
    let is_current = copy.is_copying()
        && copy.source_id == cursor.topic_id
        && one.step == step
        && one.leader.epoch == cursor.leader_epoch
        && one.fetch_offset() == cursor.offset;
    is_current.then_some((copy, index))
}

fn restore(id: TopicId, source_id: TopicId, stored: &TopicPosition) -> TopicCopy {
    let partitions = stored.epochs.iter().enumerate().map(|(index, epoch)| {
        let mut one = PartitionCopy::new();
        one.epoch = *epoch;
        one.is_loaded = stored.loading.binary_search(&index).is_err();
        one.watch = stored
            .since
            .map(|since| TombstoneWatch::new(since, Offset::ZERO));
        one
    });
    TopicCopy {
        id,
        source_id,
        lacks_id: source_id == TopicId::ZERO,
        partitions: partitions.collect(),
        promoted_at: None,
        presence: Presence::Unknown,
        stop: stored.stop,
        late_ends: BTreeMap::new(),
        options_left_out: Vec::new(),
        options_error: None,
        has_schema_ids: None,
        is_compacted: false,
        tombstone_retention_ms: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1);

    /// Returns the topics "a" and "b", stored in the epoch 3, whose logs end at 10. Broker 1 leads
    /// them in `epoch`.
    fn state(epoch: i32) -> State {
        let mut state = State::default();
        let stored = TopicPosition {
            epochs: vec![3],
            ..TopicPosition::default()
        };
        let listed = ListedTopic {
            id: TopicId::ZERO,
            leaders: vec![Leader { broker: 1, epoch }],
        };
        for name in ["a", "b"] {
            let copy = restore(TopicId::ZERO, TopicId::ZERO, &stored);
            state.topics.insert(name.into(), copy);
            state.observe(name, Some(&listed), NOW);
        }
        for write in state.work(1, NOW).unwrap().writes {
            assert!(state.written(&write, Ok(Offset(10)), NOW).is_none());
        }
        state
    }

    fn survey(state: &mut State, epoch_ends: [i64; 2]) {
        let surveys = state.work(1, NOW).unwrap().surveys;
        for ((cursor, epoch), end) in surveys.into_iter().zip(epoch_ends) {
            assert_eq!(epoch, 3);
            let survey = Survey {
                log_start: Offset::ZERO,
                high_watermark: Offset(20),
                epoch_end: Some(Offset(end)),
            };
            state.surveyed(&cursor, Ok(survey), NOW);
        }
    }

    fn fetched_topics(state: &mut State) -> String {
        let fetches = state.work(1, NOW).unwrap().fetches;
        fetches.iter().map(|cursor| &*cursor.topic).collect()
    }

    #[test]
    fn a_new_leader_epoch_is_stored_before_its_records_are_fetched() {
        let mut state = state(4);
        survey(&mut state, [10, 10]);
        assert_eq!(fetched_topics(&mut state), "");
        state.stored_revision = state.position().revision;
        assert_eq!(fetched_topics(&mut state), "ab");
    }

    #[test]
    fn only_a_repartition_topic_goes_on_behind_deleted_records() {
        for (name, offset) in [("app-repartition", Some(Offset(13))), ("app", None)] {
            let mut state = state(3);
            let copy = state.topics.remove("a").unwrap();
            state.topics = BTreeMap::from([(name.into(), copy)]);
            let (cursor, _) = state.work(1, NOW).unwrap().surveys.remove(0);
            let survey = Survey {
                log_start: Offset(13),
                high_watermark: Offset(20),
                epoch_end: Some(Offset(20)),
            };
            state.surveyed(&cursor, Ok(survey), NOW);
            let next = state.work(1, NOW).map(|work| work.fetches[0].offset);
            assert_eq!(next, offset, "{name}");
        }
    }

    #[test]
    fn a_stopped_topic_leaves_the_others_alone() {
        let mut state = state(3);
        survey(&mut state, [9, 10]);
        assert_eq!(fetched_topics(&mut state), "b");
        let stop = state.topics["a"].position().stop.unwrap();
        assert_eq!(
            (stop.end, stop.cause),
            (Offset(10), Cause::Truncated(Offset(9)))
        );
    }
}
