//! The check of the keys that this node's own writers send to a table. The table's *maker* decides the
//! spelling of its keys, so its records pass without a check.

use crate::Router;
use millstream_broker::write_refusal;
use millstream_metadata::Topic;
use millstream_record::{Columns, InvalidRecord};
use millstream_task::{DeploymentKind, Error};
use millstream_types::{PartitionIndex, SQL_TABLE, TopicPartition};
use std::collections::BTreeSet;

/// The relation of a router's user to the tables that it writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Maker,
    Other,
}

impl Router {
    /// Refuses an append with a wrong key, before anything is sent.
    pub(crate) fn check_keys(&self, to: TopicPartition, records: &Columns) -> Result<(), Error> {
        let image = self.quorum.image();
        // The append reports a missing topic.
        let Some(topic) = image.topic(to.topic) else {
            return Ok(());
        };
        let wrong = self.wrong_keys(topic, Some(to.partition), records);
        let Some((index, reason)) = wrong.into_iter().next() else {
            return Ok(());
        };
        let error =
            millstream_record::Error::Records(vec![InvalidRecord::Rejected { index, reason }]);
        Err(crate::error::refusal_error(&topic.name, &error))
    }

    /// See [`millstream_partition::RecordCheck::wrong_keys`].
    pub(crate) fn wrong_keys(
        &self,
        topic: &Topic,
        partition: Option<PartitionIndex>,
        records: &Columns,
    ) -> Vec<(usize, String)> {
        if topic.config.primary_key.is_empty() {
            return Vec::new();
        }
        let Some(check) = self.partitions.record_check() else {
            return Vec::new();
        };
        if !self.is_maker(topic) {
            return check.wrong_keys(&topic.name, partition, records);
        }
        if partition.is_some() || !self.is_for(DeploymentKind::Function) {
            return Vec::new();
        }
        // A function keeps the keys of its input, but can change their columns in the rows. A key that
        // is wrong also without its row has the spelling of the input's maker, and stays.
        let mut wrong = check.wrong_keys(&topic.name, None, records);
        let mut alone = Columns::default();
        for (at, _) in &wrong {
            alone.push(0, records.keys.get(*at), None, []);
        }
        let foreign = check.wrong_keys(&topic.name, None, &alone).into_iter();
        let foreign = BTreeSet::from_iter(foreign.map(|(index, _)| wrong[index].0));
        wrong.retain(|(at, _)| !foreign.contains(at));
        wrong
    }

    /// A source and a view make their tables without saying so. Nobody else can write to a view.
    fn is_maker(&self, topic: &Topic) -> bool {
        if topic.overrides.contains_key(SQL_TABLE) {
            return self.2 == Role::Maker && self.1.is_none();
        }
        self.2 == Role::Maker
            || self.is_for(DeploymentKind::Connector)
            || write_refusal(&self.quorum.image(), &topic.name).is_some()
    }

    fn is_for(&self, kind: DeploymentKind) -> bool {
        let owner = self.1.as_deref();
        owner.is_some_and(|it| it.key.kind == kind.as_str())
    }
}
