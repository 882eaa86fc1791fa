//! The changes of rows, and the drops of tables, that wait for `COMMIT`.

use crate::Isolation;
use crate::isolation::Pins;
use crate::materialized_views::own_topics;
use crate::permissions::Client;
use crate::records::{BATCH_BYTES_MAX, Batch, Records, Usage, concatenate};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_sql::{Error, NewTable, PendingTables, Request, StreamSpec, Tail, Uncommitted};
use millstream_task::{Bounds, TopicView};
use millstream_types::{Offset, PartitionIndex, TopicId, TopicPartition};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// The uncommitted changes of a connection. Dropping it discards them.
#[derive(Default)]
pub struct Transaction {
    changes: Vec<Arc<Change>>,
    definitions: Vec<Definition>,
    /// Number of times that a statement has committed the changes before it.
    early_commits: usize,
    pub isolation: Isolation,
    pub(crate) pins: Arc<Pins>,
    /// Number of pins at the start of the last statement that may have added some.
    earlier_pins: usize,
    /// Set once two statements have added pins, which then need not show one moment.
    has_staggered_pins: bool,
    /// Ends of the partitions of each table at its `DROP`.
    pub(crate) ends_at_drop: BTreeMap<TopicPartition, Offset>,
    pub(crate) has_lasting_effects: bool,
}

/// A position in a transaction.
#[derive(Clone, Copy)]
pub struct Savepoint {
    early_commits: usize,
    changes: usize,
    definitions: usize,
}

/// Effect of a statement on the list of tables.
pub(crate) enum Definition {
    Drop(Dropped),
    /// Creates a table under a dropped name, or gives such a table more columns.
    Create(NewTable),
}

#[derive(Clone)]
pub(crate) struct Dropped {
    pub(crate) tag: &'static str,
    pub(crate) topic: TopicView,
    /// Set if the transaction itself has created the table.
    pub(crate) is_new: bool,
    /// The materialized views that go with it, each after its own readers.
    pub(crate) views: Vec<StreamSpec>,
}

/// A transaction as its queries read it.
struct Visible {
    changes: Changes,
    pins: Arc<Pins>,
}

/// A table as a statement has found it.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) topic: TopicView,
    pub(crate) has_key: bool,
    /// Set if its topic does not exist before the commit.
    pub(crate) is_new: bool,
    /// Readable offsets of each partition before the statement read anything. Empty if its changes
    /// do not depend on them.
    pub(crate) offsets: Vec<Range<Offset>>,
}

/// Effect of one statement on one table.
pub(crate) struct Change {
    pub(crate) target: Target,
    pub(crate) records: Arc<Records>,
    /// Set for `TRUNCATE`, which conflicts with every new record. Without a key it removes the
    /// records in the target's offsets; with a key, its records are tombstones.
    pub(crate) truncates: bool,
    /// Set for a `DELETE` that has found rows.
    pub(crate) deletes: bool,
}

/// Changes by partition, in the order in which a commit takes the partitions.
#[derive(Default, Clone)]
pub(crate) struct Changes(pub(crate) BTreeMap<TopicPartition, PartitionChanges>);

/// The changes of one partition.
#[derive(Clone)]
pub(crate) struct PartitionChanges {
    pub(crate) partition: TopicPartition,
    /// Never empty. Without a key, only the first can truncate.
    changes: Vec<Arc<Change>>,
}

impl Transaction {
    /// Returns whether no statement has changed rows or dropped a table.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.definitions.is_empty()
    }

    /// Returns whether a statement has run that a rollback does not undo, such as `CREATE`.
    #[must_use]
    pub const fn has_lasting_effects(&self) -> bool {
        self.has_lasting_effects
    }

    #[must_use]
    pub fn savepoint(&self) -> Savepoint {
        Savepoint {
            early_commits: self.early_commits,
            changes: self.changes.len(),
            definitions: self.definitions.len(),
        }
    }

    /// Discards the changes after a savepoint.
    pub fn roll_back_to(&mut self, savepoint: Savepoint) {
        if savepoint.early_commits < self.early_commits {
            self.changes.clear();
            self.definitions.clear();
        }
        self.changes.truncate(savepoint.changes);
        self.definitions.truncate(savepoint.definitions);
    }

    /// Returns the tables that its statements see in the place of those of the cluster.
    #[must_use]
    pub fn pending_tables(&self) -> PendingTables {
        let mut tables = BTreeMap::new();
        for definition in &self.definitions {
            match definition {
                Definition::Drop(Dropped { topic, views, .. }) => {
                    tables.insert(topic.name.clone(), None);
                    tables.extend(views.iter().flat_map(own_topics).map(|name| (name, None)));
                }
                Definition::Create(table) => {
                    tables.insert(table.topic.name.clone(), Some(table.clone()));
                }
            }
        }
        PendingTables(tables)
    }

    /// Takes all changes so far, for a commit before the transaction's end.
    pub(crate) fn take_early(&mut self) -> Self {
        let rest = Self {
            early_commits: self.early_commits + 1,
            isolation: self.isolation,
            has_lasting_effects: true,
            ..Self::default()
        };
        std::mem::replace(self, rest)
    }

    pub(crate) fn define(&mut self, definition: Definition) {
        self.definitions.push(definition);
    }

    pub(crate) fn drops(&self) -> impl Iterator<Item = &Dropped> {
        self.definitions.iter().filter_map(|one| match one {
            Definition::Drop(dropped) => Some(dropped),
            Definition::Create(_) => None,
        })
    }

    /// Notes the end of a statement's reads.
    pub(crate) fn count_pins(&mut self) {
        let count = self.pins.len();
        self.has_staggered_pins |= self.earlier_pins > 0 && count > self.earlier_pins;
        self.earlier_pins = count;
    }

    /// Returns the ends of the partitions that must have no later record at the commit.
    pub(crate) fn reads(&self) -> BTreeMap<TopicPartition, Offset> {
        let is_one_moment = self.is_empty() && !self.has_staggered_pins;
        // In PostgreSQL, another writer would wait for the commit, and write to the new table.
        let pending = self.pending_tables();
        let is_replaced = |one: &&Dropped| matches!(pending.0.get(&one.topic.name), Some(Some(_)));
        let replaced = BTreeSet::from_iter(self.drops().filter(is_replaced).map(|it| it.topic.id));
        let mut ends = self.ends_at_drop.clone();
        ends.retain(|partition, _| replaced.contains(&partition.topic));
        if self.isolation == Isolation::Serializable && !is_one_moment {
            ends.extend(self.pins.ends());
        }
        ends
    }

    /// Returns a client and a request whose queries see the transaction with these changes.
    pub(crate) fn show(
        &self,
        changes: Changes,
        client: &Client,
        request: &Request,
    ) -> (Client, Request) {
        let tail = |changes: &PartitionChanges| Tail {
            partition: changes.partition,
            records: changes.batches().iter().map(|(_, batch)| batch.count).sum(),
            start: changes.truncated().map_or(Offset::ZERO, |range| range.end),
        };
        let request = Request {
            tails: changes.0.values().map(tail).collect(),
            pending: self.pending_tables(),
            is_repeatable: self.isolation != Isolation::ReadCommitted,
            ..request.clone()
        };
        let mut client = client.clone();
        let pins = self.pins.clone();
        client.session.uncommitted = Some(Arc::new(Visible { changes, pins }));
        (client, request)
    }

    fn has_dropped(&self, topic: TopicId) -> bool {
        self.drops().any(|dropped| dropped.topic.id == topic)
    }

    pub(crate) fn push(&mut self, change: Change) {
        self.changes.push(Arc::new(change));
    }

    pub(crate) fn since(&self, savepoint: Savepoint) -> &[Arc<Change>] {
        &self.changes[savepoint.changes..]
    }

    pub(crate) fn all(&self) -> &[Arc<Change>] {
        &self.changes
    }

    pub(crate) fn usage(&self) -> Usage {
        let last = self.changes.last();
        last.map(|last| last.records.usage.clone())
            .unwrap_or_default()
    }

    /// Returns the action and the resource of the audit event for each table that loses rows.
    pub(crate) fn deletions(&self) -> BTreeSet<(&'static str, String)> {
        let deletion = |change: &Arc<Change>| {
            let topic = &change.target.topic;
            let action = if change.truncates {
                "TRUNCATE"
            } else {
                "DELETE"
            };
            ((change.truncates || change.deletes) && !self.has_dropped(topic.id))
                .then(|| (action, format!("topic:{}", topic.name)))
        };
        self.changes.iter().filter_map(deletion).collect()
    }

    pub(crate) fn changes(&self) -> Changes {
        let mut all = Changes::default();
        for change in &self.changes {
            let topic = change.target.topic.id;
            if !self.has_dropped(topic) {
                all.add(topic, change);
            }
        }
        all
    }
}

impl Change {
    /// Returns the records of a statement that does not truncate.
    pub(crate) const fn appending(target: Target, records: Arc<Records>) -> Self {
        Self {
            target,
            records,
            truncates: false,
            deletes: false,
        }
    }
}

impl Changes {
    /// Returns the records of one statement.
    pub(crate) fn of(change: &Arc<Change>) -> Self {
        let mut changes = Self::default();
        changes.add(change.target.topic.id, change);
        changes
    }

    /// Adds a change to the partitions of `topic`.
    pub(crate) fn add(&mut self, topic: TopicId, change: &Arc<Change>) {
        let truncated = 0..if change.truncates {
            change.target.topic.partitions
        } else {
            0
        };
        for index in BTreeSet::from_iter(truncated.chain(change.records.batches.keys().copied())) {
            let partition = TopicPartition::new(topic, PartitionIndex(index));
            let known = self.0.entry(partition).or_insert(PartitionChanges {
                partition,
                changes: Vec::new(),
            });
            if change.truncates && !change.target.has_key {
                known.changes.clear();
            }
            known.changes.push(change.clone());
        }
    }

    pub(crate) fn has_rows_of(&self, topic: TopicId) -> bool {
        let mut of_topic = self.0.values().filter(|one| one.partition.topic == topic);
        of_topic.any(|one| !one.batches().is_empty())
    }

    /// Sends the records of one topic to the same partitions of another.
    pub(crate) fn redirect(&mut self, from: TopicId, to: TopicId) {
        for (_, mut one) in std::mem::take(&mut self.0) {
            if one.partition.topic == from {
                one.partition = TopicPartition::new(to, one.partition.partition);
            }
            self.0.insert(one.partition, one);
        }
    }

    /// Returns the first partition that gets records.
    pub(crate) fn witness(&self) -> Option<TopicPartition> {
        let first = self.0.values().find(|one| !one.batches().is_empty());
        first.map(|one| one.partition)
    }
}

#[async_trait]
impl Uncommitted for Visible {
    async fn records(&self, partition: TopicPartition, skipped: usize) -> Result<Columns, Error> {
        let all = self
            .changes
            .0
            .get(&partition)
            .map(PartitionChanges::batches);
        let mut batches = Vec::new();
        let mut bytes = 0;
        let mut skipped = skipped;
        for (_, batch) in all.unwrap_or_default() {
            if batches.is_empty() && skipped >= batch.count {
                skipped -= batch.count;
            } else if bytes < BATCH_BYTES_MAX {
                bytes += batch.bytes;
                batches.push(batch);
            }
        }
        concatenate(&batches, skipped).await.map(Cow::into_owned)
    }

    async fn pin(
        &self,
        present: Vec<(TopicPartition, Bounds)>,
    ) -> Result<Vec<(TopicPartition, Bounds)>, Error> {
        Ok(self.pins.pin(present))
    }
}

impl PartitionChanges {
    pub(crate) fn target(&self) -> &Target {
        &self.changes[0].target
    }

    /// Returns the offsets that `TRUNCATE` removes.
    pub(crate) fn truncated(&self) -> Option<Range<Offset>> {
        let first = &self.changes[0];
        self.offsets(first)
            .filter(|_| first.truncates && !first.target.has_key)
    }

    /// Returns the end of the records that the first `TRUNCATE` of a table with a key knew.
    pub(crate) fn emptied_at(&self) -> Option<Offset> {
        let mut changes = self.changes.iter();
        let first = changes.find(|change| change.truncates && change.target.has_key)?;
        Some(self.offsets(first)?.end)
    }

    /// Returns the batches in order, each with the end of the records that its statement knew.
    pub(crate) fn batches(&self) -> Vec<(Option<Offset>, &Batch)> {
        let mut all = Vec::new();
        for change in &self.changes {
            let known = self.offsets(change).map(|offsets| offsets.end);
            let batches = change.records.batches.get(&self.partition.partition.0);
            all.extend(batches.into_iter().flatten().map(|batch| (known, batch)));
        }
        all
    }

    fn offsets(&self, change: &Change) -> Option<Range<Offset>> {
        let index = usize::try_from(self.partition.partition.0).ok()?;
        change.target.offsets.get(index).cloned()
    }
}
