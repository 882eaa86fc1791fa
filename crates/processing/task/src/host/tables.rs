//! Steps over tables, as a deploy sees them: the refusal of a change that would spoil the table of a
//! step, and the words for a step that writes events.

use super::Host;
use crate::object::{Footprint, Keys, Written};
use crate::output::output_keys;
use crate::output::table::Step;
use crate::{DeploymentKey, DeploymentKind, Error};
use millstream_types::ErrorKind;
use std::collections::BTreeSet;

impl Host {
    /// Makes the empty output of a new generation a table, if that keeps a key. Its tasks would do so
    /// too, but a sink that is created at once must not see a topic of events.
    pub async fn declare_output(&self, key: &DeploymentKey) {
        let Some(own) = self.stored_footprint(key) else {
            return;
        };
        let topics = &self.context().topics;
        let exists = own.outputs.iter().all(|it| topics.topic(it).is_some());
        if exists && let Err(error) = self.step(key, &own).prepare(1).await {
            tracing::debug!(%error, "the tasks of a step will declare the key of its output");
        }
    }

    /// Returns whether a stored step writes a table.
    #[must_use]
    pub fn keeps_key(&self, key: &DeploymentKey) -> bool {
        let own = self.stored_footprint(key);
        own.is_some_and(|own| self.writes_table(key, &own))
    }

    /// Says why a step over a table writes events, if it does.
    #[must_use]
    pub fn events_warning(&self, key: &DeploymentKey) -> Option<String> {
        let own = self.stored_footprint(key)?;
        let (input, written) = self.step(key, &own).decide(false)?;
        let table = &input.name;
        let cause = match written {
            Written::Table => return None,
            Written::Events(reason) => {
                let keys = if key.kind == DeploymentKind::Stream {
                    "Events without a record key leave out the deletes"
                } else {
                    "Unless it sets other keys, its records show the table's keys, even if it masks their columns"
                };
                format!("because {reason}; read \"{table}$changes\" if that is intended. {keys}")
            }
            Written::EventsAsBefore => way_to_table(key, table),
        };
        Some(format!("{} {cause}", writes_events(key, table)))
    }

    /// Describes a step that writes events only because it has done so before.
    #[must_use]
    pub fn unkept_key(&self, key: &DeploymentKey, own: &Footprint) -> Option<String> {
        let (input, written) = self.step(key, own).decide(false)?;
        let table = &input.name;
        (written == Written::EventsAsBefore)
            .then(|| format!("{} {}", writes_events(key, table), way_to_table(key, table)))
    }

    /// Refuses a second writer for the table of a step, whose rows that step would delete or replace,
    /// and a generation that would write events into the table of its predecessor.
    pub(super) fn check_tables(&self, key: &DeploymentKey, next: &Footprint) -> Result<(), Error> {
        let current = self.stored_footprint(key).unwrap_or_default();
        let pipeline = self.inner.footprints.pipeline();
        for (other, theirs) in pipeline.deployments().filter(|(other, _)| *other != key) {
            if let [table] = theirs.outputs.as_slice()
                && next.writes_to(table)
                && self.writes_table(other, theirs)
            {
                let message = format!(
                    "topic {table:?} is a table whose rows a {} replaces and deletes by key, so it can't have a second writer: write to another topic. To collect the changes of several tables in one topic, let each step read \"TABLE$changes\"",
                    other.kind.as_str()
                );
                return Err(Error::new(ErrorKind::Conflict, message));
            }
        }
        let Some(table) = current.outputs.first() else {
            return Ok(());
        };
        if !next.writes_to(table) || !self.has_table(key, &current) {
            return Ok(());
        }
        let reason = match self.step(key, next).decide(false) {
            Some((_, Written::Table)) => return Ok(()),
            None if next.keys == Keys::Unconcerned => return Ok(()),
            None => "it reads no table".to_owned(),
            Some((_, Written::Events(reason))) => reason,
            Some((_, Written::EventsAsBefore)) => "its spec is older than that table".to_owned(),
        };
        let message = format!(
            "topic {table:?} is a table, and {} {:?} would no longer keep its key, because {reason}: write to another topic, or delete the topic first",
            key.kind.as_str(),
            key.name
        );
        Err(Error::new(ErrorKind::Invalid, message))
    }

    /// Returns the folder names of the copies of keys that no step needs any more.
    pub(super) fn unused_key_copies(&self) -> BTreeSet<String> {
        let pipeline = self.inner.footprints.pipeline();
        let steps = pipeline.footprints();
        let steps = steps.filter(|it| matches!(it.keys, Keys::Passed(_)));
        let written = BTreeSet::from_iter(steps.flat_map(|it| &it.outputs));
        let mut topics = self.context().topics.topics();
        topics.retain(|topic| topic.is_table() && !written.contains(&topic.name));
        let sources = topics.iter().flat_map(|topic| {
            let partitions = topic.topic_partitions();
            partitions.map(|partition| output_keys::copy_source(topic, partition))
        });
        sources.map(|source| source.folder_name()).collect()
    }

    fn writes_table(&self, key: &DeploymentKey, own: &Footprint) -> bool {
        matches!(self.step(key, own).decide(false), Some((_, Written::Table)))
    }

    /// Like [`Self::writes_table`], if the table exists already.
    fn has_table(&self, key: &DeploymentKey, own: &Footprint) -> bool {
        let topics = &self.context().topics;
        self.writes_table(key, own) && own.outputs.iter().all(|it| topics.topic(it).is_some())
    }

    fn stored_footprint(&self, key: &DeploymentKey) -> Option<Footprint> {
        let stored = self.deployment(key)?;
        Some(self.kind(key.kind).ok()?.footprint(&stored))
    }

    fn step<'a>(&'a self, key: &'a DeploymentKey, own: &'a Footprint) -> Step<'a> {
        Step {
            topics: self.context().topics.as_ref(),
            all: &self.inner.footprints,
            key,
            own,
        }
    }
}

fn writes_events(key: &DeploymentKey, table: &str) -> String {
    format!(
        "{} {:?} writes an event for each change of the table {table:?}, and no table,",
        key.kind.as_str(),
        key.name
    )
}

fn way_to_table(key: &DeploymentKey, table: &str) -> String {
    let name = &key.name;
    let kind = key.kind.as_str();
    let deploy = if key.kind == DeploymentKind::Stream {
        format!("run its statement again as `CREATE OR REPLACE STREAM {name} …`")
    } else {
        format!("run `millstream function deploy {name} FILE` again")
    };
    format!(
        "because its output has begun as events. To replace them by a table, {deploy}, and then `millstream reprocess {kind}/{name}`. To keep them, let it read \"{table}$changes\""
    )
}
