//! Operations that end a difference between a sink's target and its topics.

use super::Host;
use crate::input::start;
use crate::notes::Note;
use crate::{Deployment, DeploymentKey, Error, ResetTo};

impl Host {
    /// Empties these tables of a sink, or all its tables, and writes their topics again.
    ///
    /// # Errors
    /// `NotFound`, `Invalid` if the topics cannot fill the tables, or an error of the target.
    pub async fn refill(
        &self,
        key: &DeploymentKey,
        tables: &[String],
    ) -> Result<Deployment, Error> {
        let current = self.existing(key)?;
        let entry = self.entry(&current)?;
        let kind = self.kind(key.kind)?;
        let topics = entry.context.topics.as_ref();
        // If this ends early, the tasks miss their offsets in the target, and say so.
        self.restart_after(&current, async {
            let names = kind.empty_target(&current, tables).await?;
            let inputs = start::inputs(topics, &names)?;
            let offsets = start::reset(topics, &inputs, ResetTo::Earliest).await?;
            if !offsets.is_empty() {
                topics.commit(&key.group(), &offsets).await?;
            }
            let is_refilled = |note: &str| names.iter().any(|name| name == Note::topic(note));
            entry.notes().forget(is_refilled).await
        })
        .await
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
