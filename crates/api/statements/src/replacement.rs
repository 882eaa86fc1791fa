//! The commit of a transaction that drops tables, and perhaps creates others under their names.
//!
//! A topic cannot be renamed, and an old table must stay until the new rows are safe. So the commit
//! has these steps, and a [remainder](crate::remainders) continues them after a crash:
//!
//! 1. It creates a *staging topic* for each new table with rows.
//! 2. One Kafka transaction writes all rows, those of new tables to their staging topics. This
//!    decides the outcome.
//! 3. The *swap*, one change of the metadata, deletes the old topics and creates the new ones.
//! 4. A *fill* copies a staging topic into its table, and deletes it. Queries of the table wait.
//!
//! A transaction without rows needs only the swap.

use crate::catalog::CatalogChange;
use crate::commits::{Checked, Commits, truncated_ends};
use crate::remainders::{Remainder, Work};
use crate::streams::Streams;
use crate::tables::json_schema;
use crate::transaction::Changes;
use millstream_metadata::features::LEVEL_OF_TABLES;
use millstream_schema::value_subject;
use millstream_sql::{Error, NewTable, StreamSpec, staging_topic};
use millstream_task::{DeploymentSpec, Error as TaskError, TopicView, between_steps};
use millstream_types::{BrokerId, ErrorKind, Offset, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Options by which a table refuses records. With them, its staging topic refuses them in time.
const STAGED_OPTIONS: [&str; 4] = [
    "cleanup.policy",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
];

/// The work of a commit after its rows are written.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Replacement {
    /// Names and ids of the dropped topics. Never empty.
    pub(crate) dropped: Vec<(String, TopicId)>,
    /// Names of the materialized views that `CASCADE` drops, each after its own readers.
    pub(crate) views: Vec<String>,
    pub(crate) created: Vec<NewTable>,
    /// Ends of the records that `TRUNCATE` deletes in other tables.
    pub(crate) truncated: Vec<(TopicPartition, Offset)>,
    /// Set if the transaction has rows. It then also commits an offset of this partition.
    pub(crate) witness: Option<TopicPartition>,
}

/// Runs the steps.
#[derive(Clone)]
pub(crate) struct Replacer {
    pub(crate) streams: Arc<Streams>,
    pub(crate) commits: Arc<Commits>,
}

impl Replacer {
    /// Commits a transaction up to its swap. Returns the new tables that need a fill.
    pub(crate) async fn commit(
        &self,
        mut plan: Replacement,
        mut changes: Changes,
        checked: &Checked,
    ) -> Result<Vec<(TopicView, Remainder)>, Error> {
        let streams = &self.streams;
        let mut change = streams.change();
        for table in &plan.created {
            if changes.has_rows_of(table.topic.id) {
                let staging = self.stage(&table.topic, &mut change);
                changes.redirect(table.topic.id, staging);
            }
        }
        plan.truncated = truncated_ends(&changes);
        plan.witness = changes.witness();
        if plan.witness.is_none() && plan.truncated.is_empty() {
            return Ok(self.swap(&plan, change).await?);
        }
        if streams.remainders.quorum.image().feature_level() < LEVEL_OF_TABLES {
            return Err(Error::Unsupported {
                what:
                    "a transaction with both DROP and rows, while nodes of an earlier release run,"
                        .to_owned(),
                instead: "nothing was changed; finish the upgrade, or commit the DROP by itself"
                    .to_owned(),
            });
        }
        let id = self.commits.new_id();
        let name = &plan.dropped[0].0;
        let work = Work::Replacement(plan.clone());
        let _remainder = streams.remainders.add(&mut change, id.clone(), name, work);
        change.commit().await?;
        between_steps(name)?;
        if plan.witness.is_some() {
            self.commits.write(&changes, checked, Some(&id)).await?;
        }
        self.complete(&id, &plan).await.map_err(unfinished)
    }

    /// Continues the commit of `node` if it has written its rows, and otherwise takes it back.
    pub(crate) async fn resume(
        &self,
        node: BrokerId,
        id: &str,
        plan: &Replacement,
    ) -> Result<(), TaskError> {
        if let Some(witness) = plan.witness
            && !self.commits.has_committed(node, id, witness).await?
        {
            let mut change = self.streams.remainders.removal(id);
            for staging in plan
                .created
                .iter()
                .filter_map(|it| self.staging(it.topic.id))
            {
                change.delete_topic(staging.id);
            }
            return change.commit().await;
        }
        // The fills are remainders of their own.
        self.complete(id, plan).await.map(drop)
    }

    /// Copies the staged rows of a table, unless an attempt of `node` has done so, and removes the
    /// remainder `id`.
    pub(crate) async fn fill(
        &self,
        node: BrokerId,
        id: &str,
        (name, table): (&str, TopicId),
    ) -> Result<(), TaskError> {
        let topics = self.streams.topics.as_ref();
        let group = Commits::witness_of(table);
        let mut change = self.streams.remainders.removal(id);
        if let Some(staging) = self.staging(table) {
            if let Some(topic) = topics.topic(name).filter(|topic| topic.id == table)
                && let Some(witness) = topic.topic_partitions().next()
                && !self.commits.has_committed(node, &group, witness).await?
            {
                between_steps(name)?;
                self.commits.copy(&staging, &topic, &group).await?;
                between_steps(name)?;
            }
            change.delete_topic(staging.id);
        }
        change.commit().await?;
        self.forget(&group).await;
        Ok(())
    }

    fn stage(&self, table: &TopicView, change: &mut CatalogChange) -> TopicId {
        let mut configs = table.configs.clone();
        configs.retain(|name, _| STAGED_OPTIONS.contains(&name.as_str()));
        let unlimited = ["retention.bytes", "retention.ms"].map(|name| (name.into(), "-1".into()));
        configs.extend(BTreeMap::<String, String>::from(unlimited));
        let name = staging_topic(table.id);
        change.create_topic(&self.streams.runtime, &name, table.partitions, &configs)
    }

    fn staging(&self, table: TopicId) -> Option<TopicView> {
        self.streams.topics.topic(&staging_topic(table))
    }

    /// Does the work after the rows are written, and removes the remainder `id`.
    async fn complete(
        &self,
        id: &str,
        plan: &Replacement,
    ) -> Result<Vec<(TopicView, Remainder)>, TaskError> {
        let name = &plan.dropped[0].0;
        between_steps(name)?;
        let node = self.streams.remainders.quorum.node_id();
        let truncated = &plan.truncated;
        self.commits
            .resume_truncation(node, name, truncated, None)
            .await?;
        let fills = self.swap(plan, self.streams.remainders.removal(id)).await?;
        self.forget(id).await;
        Ok(fills)
    }

    /// Others may have deleted a table since the commit, and created another with its name.
    async fn swap(
        &self,
        plan: &Replacement,
        mut change: CatalogChange,
    ) -> Result<Vec<(TopicView, Remainder)>, TaskError> {
        let streams = &self.streams;
        let is_dropped = |topic: &TopicView| plan.dropped.iter().any(|(_, id)| *id == topic.id);
        for (name, _) in &plan.dropped {
            if let Some(topic) = streams.topics.topic(name).filter(is_dropped) {
                streams.host.commit_before_deletion(name).await;
                change.delete_topic(topic.id);
                change.delete_schemas(name);
            }
        }
        let mut fills = Vec::new();
        for NewTable { topic, schema } in &plan.created {
            let name = &topic.name;
            if streams
                .topics
                .topic(name)
                .is_none_or(|old| is_dropped(&old))
            {
                change.create_topic_with_id(&streams.runtime, topic);
                if let Some(text) = schema {
                    change.register(&value_subject(name), json_schema(text.clone()), None);
                }
            }
            if self.staging(topic.id).is_some() {
                let id = topic.id.to_string();
                let remainder = streams
                    .remainders
                    .add(&mut change, id, name, Work::Fill(topic.id));
                fills.push((topic.clone(), remainder));
            }
        }
        let stored = |name: &String| streams.host.deployment(&StreamSpec::key(name));
        let views = plan.views.iter().filter_map(stored);
        let views = Vec::from_iter(views.filter_map(|view| StreamSpec::of(&view)));
        streams.delete_views(&views, change).await?;
        Ok(fills)
    }

    /// Deletes the group of a witness. One that stays does no harm, and expires.
    async fn forget(&self, group: &str) {
        if let Err(error) = self.streams.topics.delete_group(group).await {
            tracing::debug!(group, %error, "the group of a commit stays");
        }
    }
}

/// Converts the error of a step after the rows were written.
pub(crate) fn unfinished(error: TaskError) -> Error {
    Error::Service {
        kind: ErrorKind::Timeout,
        message: format!(
            "the transaction has committed, but its tables are not all dropped and filled yet; the node goes on with that: {error}"
        ),
    }
}
