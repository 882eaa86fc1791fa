//! The offsets at which deployments would continue, for which retention and compaction wait. Every
//! node can read them, also while a deployment is paused or has failed.

use super::Host;
use crate::input::start;
use crate::stateful::changelog;
use crate::{
    Deployment, DeploymentKey, DeploymentSpec, Error, LakeRebuild, LakeSpec, ResetTo, State,
    matches_pattern,
};
use millstream_types::{ErrorKind, Offset, TopicPartition};

impl Host {
    /// Returns the first offset of an input that a deployment still needs; zero before its first
    /// commit. `is_table` is set if it reads the input by key.
    ///
    /// # Errors
    /// Errors of the log.
    pub async fn position(
        &self,
        key: &DeploymentKey,
        input: TopicPartition,
        is_table: bool,
    ) -> Result<Offset, Error> {
        let stored = self.stored_position(key, input, is_table).await?;
        Ok(stored.unwrap_or(Offset::ZERO))
    }

    /// Returns whether neither the log nor a backfill has the record at a committed [`Self::position`].
    ///
    /// # Errors
    /// Errors of the log and of the Iceberg table.
    pub async fn has_lost(
        &self,
        key: &DeploymentKey,
        input: TopicPartition,
        is_table: bool,
    ) -> Result<bool, Error> {
        let bounds = self.inner.context.topics.bounds(input).await?;
        if !bounds.is_truncated() {
            return Ok(false);
        }
        let stored = self.stored_position(key, input, is_table).await?;
        let Some(position) = stored.filter(|position| *position < bounds.log_start) else {
            return Ok(false);
        };
        let deployment = self.deployment(key).ok_or_else(starting)?;
        let starts = self.kind(key.kind)?.starts(&deployment).unwrap_or_default();
        Ok(position < self.backfill(starts).earliest(input).await?)
    }

    /// Returns whether a reset makes a deployment read records again. `only` limits the reset to
    /// one partition of a topic.
    ///
    /// # Errors
    /// `NotFound`, and errors of the log.
    pub async fn goes_back(
        &self,
        key: &DeploymentKey,
        only: Option<(&str, i32)>,
        to: ResetTo,
    ) -> Result<bool, Error> {
        let current = self.existing(key)?;
        let kind = self.kind(key.kind)?;
        let inputs = kind.footprint(&current).inputs;
        if inputs.is_empty() || to == ResetTo::Latest {
            return Ok(to == ResetTo::Earliest && only.is_none());
        }
        let starts = kind.starts(&current).unwrap_or_default();
        let context = self.inner.context.with_starts(starts);
        let mut topics = context.topics.topics();
        topics.retain(|topic| inputs.iter().any(|it| matches_pattern(it, &topic.name)));
        for topic in &topics {
            for partition in topic.topic_partitions() {
                if only.is_some_and(|only| only != (topic.name.as_str(), partition.partition.0)) {
                    continue;
                }
                let position = self.stored_position(key, partition, false).await?;
                match start::resolve(&context, (&topic.name, partition), to).await {
                    Ok(offset) if Some(offset) < position => return Ok(true),
                    // The reset itself refuses a position that is out of range.
                    Err(error) if error.kind != ErrorKind::Invalid => return Err(error),
                    _ => {}
                }
            }
        }
        Ok(false)
    }

    pub(super) async fn stored_position(
        &self,
        key: &DeploymentKey,
        input: TopicPartition,
        is_table: bool,
    ) -> Result<Option<Offset>, Error> {
        let topics = self.inner.context.topics.as_ref();
        let deployment = self.deployment(key).ok_or_else(starting)?;
        let stored = if let Some(spec) = LakeSpec::of(&deployment) {
            self.table_position(&deployment, &spec, input).await?
        } else if deployment.pending.is_some() && !deployment.is_deleting() {
            // The command can move it back.
            None
        } else if !deployment.spans.is_empty() {
            Some(self.inner.fan_out.position(&deployment, input).await?)
        } else {
            match changelog::position(topics, key, input, is_table).await? {
                None if !is_table || key.kind.is_external() => topics
                    .committed(&key.group(), &[input])
                    .await?
                    .pop()
                    .flatten(),
                stored => stored,
            }
        };
        Ok(stored)
    }

    /// Only its writer reads a table, and reports with [`crate::LakeTask::show_position`].
    async fn table_position(
        &self,
        writer: &Deployment,
        spec: &LakeSpec,
        input: TopicPartition,
    ) -> Result<Option<Offset>, Error> {
        let rebuilds = matches!(spec.rebuild, Some(LakeRebuild::Requested { .. }));
        if rebuilds || spec.topic_id != input.topic {
            return Ok(None);
        }
        let status = self.cluster_status_of(&writer.key).await;
        let status = status.ok_or_else(starting)?;
        let name = format!("{}-{}", writer.key.name, input.partition);
        match status.tasks.iter().find(|task| task.task == name) {
            None if status.state == State::Starting => Err(starting()),
            task => Ok(task.and_then(|task| task.committed)),
        }
    }
}

fn starting() -> Error {
    Error::new(ErrorKind::Unavailable, "the deployment is starting")
}
