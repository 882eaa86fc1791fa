//! The changes of rows that wait for `COMMIT`.

use crate::permissions::Client;
use crate::records::{BATCH_BYTES_MAX, Batch, Records, Usage, concatenate};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_sql::{Error, Request, Tail, Uncommitted};
use millstream_task::TopicView;
use millstream_types::{Offset, PartitionIndex, TopicId, TopicPartition};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// The uncommitted changes of a connection. Dropping it discards them.
#[derive(Default)]
pub struct Transaction {
    changes: Vec<Arc<Change>>,
    /// Tables that this transaction has dropped, with their changes.
    pub(crate) dropped: BTreeSet<TopicId>,
    pub(crate) has_lasting_effects: bool,
}

/// A position in a transaction.
#[derive(Clone, Copy)]
pub struct Savepoint(usize);

/// A table as a statement has found it.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) topic: TopicView,
    pub(crate) has_key: bool,
    /// Readable offsets of each partition before the statement read anything. Empty if its changes
    /// do not depend on them.
    pub(crate) offsets: Vec<Range<Offset>>,
}

/// Effect of one statement on one table.
pub(crate) struct Change {
    pub(crate) target: Target,
    pub(crate) records: Records,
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
    /// Returns whether no statement has changed rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Returns whether a statement has run that a rollback does not undo, such as `CREATE`.
    #[must_use]
    pub const fn has_lasting_effects(&self) -> bool {
        self.has_lasting_effects
    }

    #[must_use]
    pub fn savepoint(&self) -> Savepoint {
        Savepoint(self.changes.len())
    }

    /// Discards the changes after a savepoint.
    pub fn roll_back_to(&mut self, savepoint: Savepoint) {
        self.changes.truncate(savepoint.0);
    }

    pub(crate) fn push(&mut self, change: Change) {
        self.changes.push(Arc::new(change));
    }

    pub(crate) fn since(&self, savepoint: Savepoint) -> &[Arc<Change>] {
        &self.changes[savepoint.0..]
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
            ((change.truncates || change.deletes) && !self.dropped.contains(&topic.id))
                .then(|| (action, format!("topic:{}", topic.name)))
        };
        self.changes.iter().filter_map(deletion).collect()
    }

    pub(crate) fn changes(&self) -> Changes {
        let mut all = Changes::default();
        for change in &self.changes {
            let topic = change.target.topic.id;
            if !self.dropped.contains(&topic) {
                all.add(topic, change);
            }
        }
        all
    }
}

impl Change {
    /// Returns the records of a statement that does not truncate.
    pub(crate) const fn appending(target: Target, records: Records) -> Self {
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

    /// Returns a client and a request whose queries see these changes.
    pub(crate) fn show(self, client: &Client, request: &Request) -> (Client, Request) {
        let tail = |changes: &PartitionChanges| Tail {
            partition: changes.partition,
            records: changes.batches().iter().map(|(_, batch)| batch.count).sum(),
            start: changes.truncated().map_or(Offset::ZERO, |range| range.end),
        };
        let request = Request {
            tails: self.0.values().map(tail).collect(),
            ..request.clone()
        };
        let mut client = client.clone();
        client.session.uncommitted = Some(Arc::new(self));
        (client, request)
    }
}

#[async_trait]
impl Uncommitted for Changes {
    async fn records(&self, partition: TopicPartition, skipped: usize) -> Result<Columns, Error> {
        let all = self.0.get(&partition).map(PartitionChanges::batches);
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
