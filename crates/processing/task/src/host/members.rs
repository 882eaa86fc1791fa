//! The *members* of a reprocessing are the deployments with a `replay`. Only their run may move
//! them, and no other deployment may begin to use a topic that it replaces.

use super::Host;
use crate::deployment::lifecycle;
use crate::deployment::pending::{Action, Command, Refill};
use crate::{Deployment, DeploymentKey, DeploymentState, Error, Starts};
use millstream_types::ErrorKind;

impl Deployment {
    /// Refuses a command that moves or deletes it.
    ///
    /// # Errors
    /// `Conflict` while it is a member of a reprocessing.
    pub fn check_not_member(&self) -> Result<(), Error> {
        let subject = format!("{} {:?}", self.key.kind.as_str(), self.key.name);
        (self.replay.iter()).try_for_each(|replay| Err(refusal(&subject, &replay.run)))
    }
}

impl Host {
    /// Returns the starts of a deployment in its inputs.
    #[must_use]
    pub fn starts(&self, key: &DeploymentKey) -> Starts {
        let starts = || self.kind(key.kind).ok()?.starts(&self.deployment(key)?);
        starts().unwrap_or_default()
    }

    /// Empties the tables that a held sink fills from these topics. Any node can call it. If the
    /// target refuses for good, the sink gets a lasting warning.
    ///
    /// # Errors
    /// Those of the store and of [`Self::finish`].
    pub async fn refill_member(&self, key: &DeploymentKey, topics: &[String]) -> Result<(), Error> {
        let sink = self.existing(key)?;
        if sink.pending.is_none() && sink.replay.iter().any(|replay| replay.is_held) {
            let refill = Action::Refill(Refill {
                generation: sink.generation,
                tables: topics.iter().map(|name| format!("topic/{name}")).collect(),
                topics: topics.to_vec(),
                may_drop: true,
            });
            let begun = lifecycle::restart(&sink).with_steps(Command::Rebuild, vec![refill]);
            self.inner.store.put(begun).await?;
        } else if sink.pending.is_some() {
            self.finish(key).await?;
            return Box::pin(self.refill_member(key, topics)).await;
        }
        self.finish(key).await
    }

    /// Pauses a deployment until a reset or a restart. Its status shows the reason.
    ///
    /// # Errors
    /// `NotFound`, or an error of the store.
    pub async fn suspend(&self, key: &DeploymentKey, reason: String) -> Result<(), Error> {
        let suspended = Deployment {
            state: DeploymentState::Paused,
            restore_hold: Some(reason),
            failure: None,
            ..self.existing(key)?
        };
        self.inner.store.put(suspended).await
    }

    /// Refuses a generation with which the plan of a running reprocessing would be wrong.
    pub(super) fn check_runs(&self, next: &Deployment) -> Result<(), Error> {
        let has_runs = self.watch().borrow().iter().any(|one| one.replay.is_some());
        if !has_runs || next.key.kind.is_part_of_topic() {
            return Ok(());
        }
        let kind = self.kind(next.key.kind)?;
        let new = kind.footprint(next);
        if let Some(member) = self.deployment(&next.key).filter(|it| it.replay.is_some()) {
            let old = kind.footprint(&member);
            if old.inputs == new.inputs && old.writes().eq(new.writes()) {
                return Ok(());
            }
            return member.check_not_member();
        }
        for topic in self.inner.context.topics.topics() {
            if let Some(run) = &topic.beginning.run
                && (new.reads(&topic.name) || new.writes_to(&topic.name))
            {
                return Err(refusal(&format!("topic {:?}", topic.name), run));
            }
        }
        Ok(())
    }
}

fn refusal(subject: &str, run: &str) -> Error {
    let message = format!(
        "{subject} is being reprocessed: wait for the end with `millstream wait`, or run `millstream reprocess {run} --abandon`"
    );
    Error::new(ErrorKind::Conflict, message)
}
