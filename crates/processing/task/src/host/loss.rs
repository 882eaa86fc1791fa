//! `accept-loss`, which lets a deployment continue with its state although its results may stay
//! wrong. Users need it when records or tombstones were deleted before the deployment read them, or
//! when the deployment has stored a time from a wrong clock.

use super::Host;
use crate::context::Context;
use crate::deployment::pending::{Action, Command};
use crate::input::pattern::Subscription;
use crate::input::start;
use crate::notes::Note;
use crate::stateful::changelog;
use crate::{
    CommittedOffset, Deployment, DeploymentKey, DeploymentKind, Error, ResetTo, TopicView, Work,
};

impl Host {
    /// Returns whether a reset or the deletion would delete state, and not only positions.
    pub async fn has_state(&self, key: &DeploymentKey) -> bool {
        let changelog = self.inner.context.topics.topic(&changelog::topic_name(key));
        match self.kind(key.kind) {
            Ok(kind) if changelog.is_none() => kind.has_state(key).await,
            _ => changelog.is_some(),
        }
    }

    /// Moves each position that its partition no longer has to the first record, and restarts the
    /// tasks unless the deployment is paused. It skips and repeats no record that exists.
    ///
    /// # Errors
    /// `NotFound`, or an error of a sink's target, the log or the store.
    pub async fn accept_loss(&self, key: &DeploymentKey) -> Result<Deployment, Error> {
        if key.kind == DeploymentKind::Schedule {
            // Its position is the time of its last firing.
            return self.reset(key, ResetTo::Earliest).await;
        }
        let current = self.existing(key)?;
        let entry = self.entry(&current)?;
        let kind = self.kind(key.kind)?;
        let context = entry.context_of(kind.as_ref(), &current);
        let topics = context.topics.as_ref();
        let group = key.group();
        let work = kind.work(&current).await?;
        if !key.kind.is_external() {
            self.accept_differences(key, &[]).await?;
        }
        self.run_command(&current, Command::Move, async {
            let is_outdated = |name: &str| {
                if Note::is_warnings(name) {
                    !key.kind.is_external()
                } else {
                    matches!(work, Work::Operator(_)) && !Note::outlasts_reset(name)
                }
            };
            let outdated = entry.notes().names(is_outdated).await?;
            let mut steps = match &work {
                Work::FanOut(plan) => vec![Action::MoveLanes(entry.lanes.plan_loss(plan).await?)],
                Work::Stateful(plan) => {
                    let inputs = start::inputs(topics, &plan.input_topics())?;
                    let (moved, _) = pass_gaps(&context, &group, &inputs).await?;
                    vec![Action::Commit(moved), Action::PassGaps]
                }
                Work::Operator(plan) => {
                    let inputs = Subscription::of(plan, kind.as_ref()).topics(topics)?;
                    start::adopt_target_offsets(topics, &group, plan, &inputs).await?;
                    let (moved, kept) = pass_gaps(&context, &group, &inputs).await?;
                    return Ok(Action::moving(moved, outdated, kept));
                }
                Work::Source(_) | Work::OnDemand | Work::Lake(_) => Vec::new(),
            };
            steps.push(Action::ForgetNotes(outdated));
            Ok(steps)
        })
        .await
    }
}

/// Returns the new offsets of a group where its records are deleted, and the offsets that stay.
async fn pass_gaps(
    context: &Context,
    group: &str,
    inputs: &[TopicView],
) -> Result<(Vec<CommittedOffset>, Vec<CommittedOffset>), Error> {
    let topics = &context.topics;
    let mut moved = Vec::new();
    let mut offsets = Vec::new();
    for start in start::reset(context, inputs, ResetTo::Earliest).await? {
        match topics
            .committed(group, &[start.partition])
            .await?
            .pop()
            .flatten()
        {
            Some(offset) if offset >= start.offset => {
                offsets.push(CommittedOffset { offset, ..start })
            }
            Some(_) => moved.push(start),
            None => {}
        }
    }
    Ok((moved, offsets))
}
