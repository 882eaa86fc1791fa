//! Operations for a sink whose target no longer matches its topics. A refill deletes the target's
//! rows and writes the topics again. Accepting deletes only the warnings, and leaves the target as
//! it is.

use super::Host;
use crate::input::start;
use crate::notes::Note;
use crate::{Deployment, DeploymentKey, Emptying, Error, Report, ResetTo};
use millstream_types::{PartitionIndex, TopicPartition};

impl Host {
    /// Empties these tables of a sink, or all its tables, and writes their topics again.
    ///
    /// # Errors
    /// `NotFound`, `Invalid` if the topics cannot fill the tables, or an error of the target.
    pub async fn refill(
        &self,
        key: &DeploymentKey,
        tables: &[String],
        may_drop: bool,
    ) -> Result<Deployment, Error> {
        let current = self.existing(key)?;
        let entry = self.entry(&current)?;
        let kind = self.kind(key.kind)?;
        let topics = entry.context.topics.as_ref();
        let deployments = self.deployments();
        let request = |is_dry_run| Emptying {
            tables,
            may_drop,
            is_dry_run,
            key: &[],
            deployments: &deployments,
        };
        let names = kind.empty_target(&current, request(true)).await?;
        self.restart_after(&current, async {
            // This warning remains only if a later step fails, or the node does.
            let warning = format!(
                "a snapshot did not finish, so the target may lack rows; run `millstream connector snapshot {}` again",
                key.name
            );
            for topic in start::inputs(topics, &names)? {
                let first = TopicPartition::new(topic.id, PartitionIndex(0));
                let name = Note::Warnings(first).name(&topic.name);
                entry.notes().add_warning(&name, &warning).await?;
            }
            let names = kind.empty_target(&current, request(false)).await?;
            let inputs = start::inputs(topics, &names)?;
            let offsets = start::reset(&entry.context, &inputs, ResetTo::Earliest).await?;
            if !offsets.is_empty() {
                topics.commit(&key.group(), &offsets).await?;
            }
            let is_refilled = |note: &str| !note.contains(Report::PERMANENT) && names.iter().any(|name| name == Note::topic(note));
            entry.notes().forget(is_refilled).await
        })
        .await
    }

    /// Checks that [`Self::refill`] could fill these tables with rows that have these key columns.
    ///
    /// # Errors
    /// Those that it would have with `may_drop`.
    pub async fn check_refill(
        &self,
        sink: &DeploymentKey,
        tables: &[String],
        key: &[String],
    ) -> Result<(), Error> {
        let deployments = &self.deployments();
        let request = Emptying {
            tables,
            may_drop: true,
            is_dry_run: true,
            key,
            deployments,
        };
        let current = self.existing(sink)?;
        self.kind(sink.kind)?
            .empty_target(&current, request)
            .await
            .map(drop)
    }

    /// Deletes the stored warnings of a sink, and restarts its tasks unless it is paused.
    ///
    /// # Errors
    /// `NotFound`, or an error of the log or the store.
    pub async fn accept_warnings(&self, key: &DeploymentKey) -> Result<Deployment, Error> {
        let current = self.existing(key)?;
        let notes = self.entry(&current)?.notes();
        self.restart_after(&current, notes.forget(Note::is_warnings))
            .await
    }
}
