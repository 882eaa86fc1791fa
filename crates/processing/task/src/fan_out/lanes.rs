//! The stored progress of a deployment's lanes, and the parts that all lanes of a node share.

use super::cursor::READ_BYTES_MAX;
use super::feed::{Filters, RunningFeed};
use super::outlet::Outlet;
use super::store::{self, Store};
use super::{FanOutPlan, Lane, NO_END, Span};
use crate::commit::pending::InputPosition;
use crate::context::Context;
use crate::deployment::pending::LaneMove;
use crate::input::Input;
use crate::input::start;
use crate::input::tombstones::TombstoneWatch;
use crate::{
    Bounds, Deployment, DeploymentKey, Error, Owner, Owners, RecordCount, ResetTo, TopicView,
};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;

/// Maximum number of cursors that start at the same time.
const STARTS_MAX: usize = 256;

/// Values by key, each of which lives as long as it has a user.
pub(super) struct Pool<K, V>(Mutex<BTreeMap<K, Weak<V>>>);

impl<K: Ord, V> Pool<K, V> {
    const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    pub fn get(&self, key: K, new: impl FnOnce() -> V) -> Arc<V> {
        self.get_usable(key, |_| true, new)
    }

    /// Like [`Self::get`], but replaces a value that is no longer usable.
    pub fn get_usable(&self, key: K, is_usable: fn(&V) -> bool, new: impl FnOnce() -> V) -> Arc<V> {
        let mut all = self.0.lock();
        if let Some(known) = all.get(&key).and_then(Weak::upgrade)
            && is_usable(&known)
        {
            return known;
        }
        all.retain(|_, value| value.strong_count() > 0);
        let value = Arc::new(new());
        all.insert(key, Arc::downgrade(&value));
        value
    }
}

/// Parts that all lanes of a node share.
pub(crate) struct Shared {
    /// Ports without an owner, for reads.
    pub(super) context: Arc<Context>,
    pub(super) store: Arc<Store>,
    pub(super) filters: Pool<TopicId, Filters>,
    pub(super) feeds: Pool<TopicPartition, RunningFeed>,
    pub(super) outlets: Pool<String, Outlet>,
    pub(super) starts: Semaphore,
}

impl Shared {
    pub fn new(context: Arc<Context>) -> Self {
        Self {
            context,
            store: Arc::default(),
            filters: Pool::new(),
            feeds: Pool::new(),
            outlets: Pool::new(),
            starts: Semaphore::new(STARTS_MAX),
        }
    }

    /// Returns the first offset of its input that a lane of a deployment still needs.
    pub async fn position(&self, of: &Deployment, input: TopicPartition) -> Result<Offset, Error> {
        let table = self.store.read(&self.context).await?;
        let lanes = of.spans.iter().filter(|span| !span.lane.starts_with(':'));
        let unread = lanes.filter_map(|span| {
            let range = span.range(input);
            let stored = table.position(&format!("{}/{}/{input}", of.key.name, span.lane));
            Some(stored.map_or(range.start, |at| at.offset)).filter(|next| *next < range.end)
        });
        Ok(unread.min().unwrap_or(NO_END))
    }
}

/// Access of a deployment's owner to the progress of its lanes.
pub(crate) struct Lanes {
    pub shared: Arc<Shared>,
    /// Ports whose writes carry the owner epoch.
    pub context: Arc<Context>,
    pub key: DeploymentKey,
    pub owner: Owner,
    pub owners: Option<Arc<dyn Owners>>,
}

impl Lanes {
    /// Deletes the progress of all lanes except `kept`.
    pub async fn forget_except(&self, kept: &[String]) -> Result<(), Error> {
        if !store::exists(&self.context) {
            return Ok(());
        }
        let store = &self.shared.store;
        let prefix = format!("{}/", self.key.name);
        let table = store.load(&self.context, self.owner.epoch).await?;
        let mut changes = Vec::new();
        for key in table.keys(&prefix) {
            if !kept.iter().any(|lane| key.split('/').nth(1) == Some(lane)) {
                changes.push((key.clone(), None));
            }
        }
        drop(table);
        store.write(&self.context, changes).await
    }

    /// Returns the moves of stopped lanes to a position, or without one past the next record, in
    /// all partitions or in one. A replay moves to its end, and a redelivery to its first dead
    /// letter that was not sent.
    pub async fn plan_reset(
        &self,
        plan: &FanOutPlan,
        only: Option<(&str, i32)>,
        to: Option<ResetTo>,
    ) -> Result<Vec<LaneMove>, Error> {
        let topics = self.context.topics.as_ref();
        let mut moves = Vec::new();
        for lane in &plan.lanes {
            let topic = self.input(lane)?;
            for partition in topic.topic_partitions() {
                if only.is_some_and(|only| only != (lane.input.as_str(), partition.partition.0)) {
                    continue;
                }
                let input = (lane.input.as_str(), partition);
                // This also waits for the lane's last transaction.
                let stored = self.position(lane, partition).await?;
                let position = stored.map(|at| at.offset);
                let epoch = topics.bounds(partition).await?.leader_epoch;
                let offset = match lane.end(partition) {
                    NO_END => start::moved(&self.context, input, position, to).await?,
                    end if lane.reads_dead_letters => {
                        // Only the reset of all partitions drops the retries.
                        let retry = lane.first_retry(partition).filter(|_| only.is_none());
                        let unread = self.first_unread(lane, partition, stored).await?;
                        unread.min(retry.unwrap_or(NO_END)).min(end)
                    }
                    end => end,
                };
                moves.push((self.cursor(lane, partition), offset, epoch));
            }
        }
        if let (Some((topic, index)), true) = (only, moves.is_empty()) {
            let message = format!(
                "{:?} does not read partition {index} of {topic:?}: its input is {:?}",
                self.key.name, plan.input
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        Ok(moves)
    }

    /// Returns the offset of the first record that a cursor at `stored` has not read.
    async fn first_unread(
        &self,
        lane: &Lane,
        partition: TopicPartition,
        stored: Option<InputPosition>,
    ) -> Result<Offset, Error> {
        let Some(position) = stored else {
            return Ok(Offset::ZERO);
        };
        let input = Input {
            topic: lane.input.clone(),
            partition,
            bytes_max: READ_BYTES_MAX,
        };
        let lost = input.lost_from(&self.context, position).await?;
        Ok(lost.unwrap_or(position.offset))
    }

    /// Ends the span of each redelivery where `moves` put its cursors. The next redelivery then
    /// counts the remaining dead letters, and sends them.
    pub fn end_redeliveries(&self, plan: &FanOutPlan, moves: &[LaneMove], spans: &mut [Span]) {
        for lane in plan.lanes.iter().filter(|lane| lane.reads_dead_letters) {
            let span = spans.iter_mut().find(|span| span.lane == lane.name);
            let Some((topic, ends)) = span.and_then(|it| it.topic.zip(it.end.as_mut())) else {
                continue;
            };
            for (index, end) in (0..).zip(ends) {
                let cursor = self.cursor(lane, TopicPartition::new(topic, PartitionIndex(index)));
                if let Some((_, offset, _)) = moves.iter().find(|one| one.0 == cursor) {
                    *end = *offset;
                }
            }
        }
    }

    /// Returns the moves of the stored offsets past deleted records.
    pub async fn plan_loss(&self, plan: &FanOutPlan) -> Result<Vec<LaneMove>, Error> {
        let mut moves = Vec::new();
        for lane in &plan.lanes {
            let topic = self.input(lane)?;
            for partition in topic.topic_partitions() {
                if let Some(at) = self.position(lane, partition).await? {
                    let bounds = self.context.topics.bounds(partition).await?;
                    let offset = at.offset.max(bounds.log_start).min(lane.end(partition));
                    let epoch = if offset > at.offset {
                        bounds.leader_epoch
                    } else {
                        at.epoch
                    };
                    moves.push((self.cursor(lane, partition), offset, epoch));
                }
            }
        }
        Ok(moves)
    }

    /// Moves stopped lanes, and forgets their tombstone watches.
    pub async fn apply(&self, moves: &[LaneMove]) -> Result<(), Error> {
        let store = &self.shared.store;
        // This waits for the last transactions of an earlier owner.
        drop(store.load(&self.context, self.owner.epoch).await?);
        let reset = |(cursor, offset, epoch): &LaneMove| store::reset(cursor, *offset, *epoch);
        let changes = moves.iter().flat_map(reset).collect();
        store.write(&self.context, changes).await
    }

    /// Counts the records after the stored offsets.
    pub async fn lag(&self, plan: &FanOutPlan) -> Result<RecordCount, Error> {
        let mut total = RecordCount::default();
        for lane in &plan.lanes {
            let topic = self.input(lane)?;
            for partition in topic.topic_partitions() {
                let position = self.position(lane, partition).await?;
                let offsets = position.map_or(Offset(0), |at| at.offset)..lane.end(partition);
                total += self.context.topics.count(partition, offsets).await?;
            }
        }
        Ok(total)
    }

    /// Returns whether this node still owns the deployment.
    pub(super) fn is_owned(&self) -> bool {
        let owners = self.owners.as_ref();
        owners.is_none_or(|owners| owners.owner(&self.key) == Some(self.owner))
    }

    pub(super) fn input(&self, lane: &Lane) -> Result<TopicView, Error> {
        let names = std::slice::from_ref(&lane.input);
        Ok(start::inputs(self.context.topics.as_ref(), names)?.remove(0))
    }

    /// Returns the key of a cursor in the store.
    pub(super) fn cursor(&self, lane: &Lane, partition: TopicPartition) -> String {
        format!("{}/{}/{partition}", self.key.name, lane.name)
    }

    /// Returns the stored or a new watch of a cursor. Any topic can become compacted.
    pub(super) async fn tombstones(
        &self,
        lane: &Lane,
        partition: TopicPartition,
    ) -> Result<TombstoneWatch, Error> {
        let compaction = self.context.topics.compaction(partition).await?;
        let cleaned_to = compaction.map_or(Offset::ZERO, |compaction| compaction.cleaned_to);
        let table = self.shared.store.load(&self.context, self.owner.epoch);
        let stored = table.await?.tombstones(&self.cursor(lane, partition));
        let new = TombstoneWatch::new(self.context.runtime.clock.now(), cleaned_to);
        Ok(stored.unwrap_or(new))
    }

    /// Returns the offset at which a cursor starts in a log with these bounds, or `None` for the
    /// start of the log. A cursor that has passed lost records goes back to the first new one.
    pub(super) async fn start(
        &self,
        lane: &Lane,
        input: &Input,
        stored: Option<InputPosition>,
        bounds: Bounds,
    ) -> Result<Option<Offset>, Error> {
        let Some(position) = stored else {
            return Ok(None);
        };
        if lane.reads_dead_letters {
            if position.epoch < bounds.leader_epoch
                && position.offset > bounds.log_start
                && let Some(end) = input.lost_from(&self.context, position).await?
            {
                // Otherwise the new dead letters at these offsets would count as sent.
                let message = format!(
                    "{}: `millstream {} reset {} --partition {}:{} --to {end}` ends its redelivery there, and the next one sends the new dead letters",
                    input.describe_loss(end..position.offset),
                    self.key.kind.as_str(),
                    self.key.name,
                    input.topic,
                    input.partition.partition
                );
                return Err(Error::new(ErrorKind::Invalid, message));
            }
            // Another lane or a user can have deleted the dead letters before the log start.
            let first = bounds.log_start.min(lane.end(input.partition));
            return Ok(Some(position.offset.max(first)));
        }
        let epoch = bounds.leader_epoch;
        // A lane with an end only replays old records, so it does not go back for new ones.
        if position.epoch >= epoch || lane.end(input.partition) != NO_END {
            return Ok(Some(position.offset));
        }
        let Some(end) = input.lost_from(&self.context, position).await? else {
            return Ok(Some(position.offset));
        };
        let lost = input.describe_loss(end..position.offset);
        if lane.output.is_none() {
            // The operator identifies the records that wait for a retry by their offsets.
            let message = format!(
                "{lost}: `millstream {} reset {} --partition {}:{} --to {end}` moves all its targets there, and drops the events that wait for a retry",
                self.key.kind.as_str(),
                self.key.name,
                input.topic,
                input.partition.partition
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        tracing::warn!(name = %self.key.name, lane = %lane.name, "{lost}; the task goes back to read them");
        let changes = store::reset(&self.cursor(lane, input.partition), end, epoch);
        self.shared
            .store
            .write(&self.context, changes.into())
            .await?;
        Ok(Some(end))
    }

    /// Returns the stored position of a cursor, or the start of its lane.
    pub(super) async fn position(
        &self,
        lane: &Lane,
        partition: TopicPartition,
    ) -> Result<Option<InputPosition>, Error> {
        let table = self
            .shared
            .store
            .load(&self.context, self.owner.epoch)
            .await?;
        let stored = table.position(&self.cursor(lane, partition));
        let span = lane.span.as_ref();
        let start = span.and_then(|span| span.offset(&span.start, partition));
        let start = start.map(|offset| InputPosition {
            offset,
            epoch: LeaderEpoch::NONE,
        });
        // Only a lane without an end can be reset to an offset before its start.
        Ok(if lane.end(partition) == NO_END {
            stored.or(start)
        } else {
            stored.into_iter().chain(start).max_by_key(|at| at.offset)
        })
    }
}
