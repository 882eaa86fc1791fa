//! Pauses deployments whose authors have lost their rights. The *author* is the user who last
//! deployed, rolled back or took over a deployment, which runs with that user's rights.

use super::entry::{Entry, Run};
use super::{Host, Inner};
use crate::{Author, Deployment, DeploymentKey, DeploymentState, Error, State};
use millstream_types::ErrorKind;
use std::sync::Arc;

/// Port to the permissions of users.
pub trait AuthorRights: Send + Sync + 'static {
    /// Returns the reason why `author` may no longer run the deployment, or `None` if it may. A
    /// message puts the reason after the user's name, so it has a form such as "was deleted".
    fn missing(&self, author: &Author, deployment: &Deployment) -> Option<String>;

    /// Like [`Self::missing`], for the present author of a source and a topic that the source has
    /// chosen at run time.
    fn missing_output(&self, source: &DeploymentKey, topic: &str) -> Option<String>;
}

impl Host {
    /// Makes the host check the author of a deployment before it starts the tasks. Only the first
    /// call has an effect.
    pub fn set_author_rights(&self, rights: Arc<dyn AuthorRights>) {
        self.inner.context.author_rights.get_or_init(|| rights);
    }

    /// Checks the authors of the running deployments again, after permissions may have changed.
    pub fn check_authors(&self) {
        if self.watch().borrow().iter().any(|one| one.author.is_some()) {
            self.inner.reconcile_needed.notify_one();
        }
    }
}

impl Inner {
    /// Checks that the author has the rights to run the deployment.
    pub(super) fn require_author(&self, deployment: &Deployment) -> Result<(), Error> {
        let Some(refusal) = self.refusal(deployment) else {
            return Ok(());
        };
        let DeploymentKey { kind, name } = &deployment.key;
        let message = format!("{} {name:?} can't run because {refusal}", kind.as_str());
        Err(Error::new(ErrorKind::Conflict, message))
    }

    /// Stops a running deployment whose author lacks the rights, and stores the pause. Returns
    /// whether it did so.
    pub(super) async fn pause_if_unauthorized(
        &self,
        entry: &Entry,
        slot: &mut Option<Run>,
    ) -> bool {
        if self.to_pause(&entry.key).is_none() {
            return false;
        }
        self.stop_locked(slot).await;
        // Read again, because a user may have deployed while the tasks stopped.
        let Some(paused) = self.to_pause(&entry.key) else {
            return false;
        };
        self.show_paused(entry, &paused);
        let name = &entry.key.name;
        tracing::warn!(
            name,
            reason = paused.pause_reason,
            "a deployment has lost the rights of its author"
        );
        if let Err(error) = self.store.put(paused.clone()).await {
            tracing::warn!(name, %error, "could not store the pause of a deployment; its tasks stay stopped");
        } else if let Some(kind) = self.kinds.lock().get(&entry.key.kind).cloned() {
            self.tasks
                .spawn_until_stopped("announce a pause", async move {
                    kind.announce_pause(&paused).await;
                });
        }
        true
    }

    /// Shows a deployment as paused. The reason of the pause becomes its error.
    pub(super) fn show_paused(&self, entry: &Entry, deployment: &Deployment) {
        let board = entry.board();
        let status = board.status();
        let shown = status.error.map(|error| error.message);
        let reasons = [
            (ErrorKind::Unauthorized, &deployment.pause_reason),
            (ErrorKind::Conflict, &deployment.restore_hold),
        ];
        let error = reasons
            .into_iter()
            .find_map(|(kind, reason)| Some(Error::new(kind, reason.clone()?)));
        if status.state == State::Paused
            && status.generation == deployment.generation
            && shown.as_ref() == error.as_ref().map(|error| &error.message)
        {
            return;
        }
        board.pause(deployment.generation);
        if let Some(error) = error {
            board.error(State::Paused, &error, self.context.runtime.clock.now());
        }
    }

    /// Returns the deployment to store if the stored one must pause.
    fn to_pause(&self, key: &DeploymentKey) -> Option<Deployment> {
        let stored = self.stored(key)?;
        Some(Deployment {
            state: DeploymentState::Paused,
            pause_reason: Some(self.pause_reason(&stored)?),
            ..stored
        })
    }

    fn pause_reason(&self, deployment: &Deployment) -> Option<String> {
        if deployment.state == DeploymentState::Paused {
            return None;
        }
        Some(format!("paused because {}", self.refusal(deployment)?))
    }

    /// Returns the topics that a running connector writes. Its spec need not name them.
    fn chosen_outputs(&self, deployment: &Deployment) -> Vec<String> {
        if !deployment.key.kind.is_external() {
            return Vec::new();
        }
        let entry = self.entries.lock().get(&deployment.key).cloned();
        let status = entry.map(|entry| entry.board().status());
        let current = status.filter(|status| status.generation == deployment.generation);
        current.map(|status| status.outputs).unwrap_or_default()
    }

    fn refusal(&self, deployment: &Deployment) -> Option<String> {
        let author = deployment.author.as_ref()?;
        let rights = self.context.author_rights.get()?;
        let missing = rights.missing(author, deployment).or_else(|| {
            let chosen = self.chosen_outputs(deployment);
            chosen
                .iter()
                .find_map(|topic| rights.missing_output(&deployment.key, topic))
        })?;
        Some(format!(
            "its author {:?} {missing}: give the rights back and resume it, or become its author with `millstream {} take-over {}`",
            author.user,
            deployment.key.kind.as_str(),
            deployment.key.name
        ))
    }
}
