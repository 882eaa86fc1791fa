//! A *pending command* is a command with several steps that has begun. One write stores all its
//! steps with the deployment, before the first of them runs, and another removes them after the
//! last. In between no task runs, and each new owner runs all steps again. So a step must have the
//! same result when it is repeated: it names an offset, and never "the next record".

use super::lifecycle;
use crate::{CommittedOffset, Deployment, DeploymentState, DeploymentStatus, Error, State};
use millstream_types::{ErrorKind, LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

/// An unfinished command of a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    pub(crate) command: Command,
    pub(crate) steps: Vec<Action>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Passes the next record in this partition of a topic.
    Skip(String, i32),
    /// Changes only positions and warnings.
    Move,
    /// Changes all positions, and deletes the state.
    Reset,
    /// Also deletes results.
    Rebuild,
    Delete,
    ForcedDelete,
}

/// One step of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Calls [`crate::Kind::release`].
    Release,
    Commit(Vec<CommittedOffset>),
    MoveCheckpoint(CommittedOffset),
    MoveLanes(Vec<LaneMove>),
    /// Moves the positions in the checkpoints past deleted records.
    PassGaps,
    /// Deletes the notes with these names.
    ForgetNotes(Vec<String>),
    /// Stores new tombstone watches.
    Watch(Vec<CommittedOffset>),
    ForgetState,
    ForgetPositions,
    /// Deletes offsets, positions, notes and state.
    ForgetProgress,
    /// Deletes a topic that belongs to the deployment until the command ends. It has no id here,
    /// because a view's task can create the topic, or create it again, until it has stopped.
    DeleteTopic(String),
    Refill(Refill),
}

/// Empties tables of a sink, and moves it to the start of their topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Refill {
    /// Another generation can have other tables, which the user has not agreed to empty.
    pub generation: u32,
    pub tables: Vec<String>,
    pub topics: Vec<String>,
    pub may_drop: bool,
}

/// The key of a lane's cursor, with its new position.
pub(crate) type LaneMove = (String, Offset, LeaderEpoch);

impl Command {
    /// Returns whether it leaves no trace of `earlier`, which then need not finish.
    pub const fn supersedes(&self, earlier: &Self) -> bool {
        match self {
            Self::ForcedDelete => true,
            Self::Delete => !earlier.deletes(),
            Self::Reset => matches!(earlier, Self::Skip(..) | Self::Move | Self::Reset),
            Self::Skip(..) | Self::Move | Self::Rebuild => false,
        }
    }

    pub const fn deletes(&self) -> bool {
        matches!(self, Self::Delete | Self::ForcedDelete)
    }
}

impl Action {
    pub const fn names_offsets(&self) -> bool {
        matches!(self, Self::Commit(_) | Self::MoveLanes(_))
    }

    /// Returns the steps that move a deployment to `offsets`, and delete the `outdated` notes.
    pub fn moving(
        offsets: Vec<CommittedOffset>,
        outdated: Vec<String>,
        watched: Vec<CommittedOffset>,
    ) -> Vec<Self> {
        vec![
            Self::Commit(offsets),
            // Offsets in a sink's target have priority over those of the group.
            Self::Release,
            Self::ForgetNotes(outdated),
            Self::Watch(watched),
        ]
    }
}

impl Deployment {
    /// Returns it with a pending deletion of itself and of these topics.
    #[must_use]
    pub fn deleted_with(&self, topics: &[String]) -> Self {
        let mut steps = deletions(topics);
        steps.push(Action::ForgetProgress);
        lifecycle::restart(self).with_steps(Command::Delete, steps)
    }

    /// Returns this new generation with a pending deletion of these topics. If it `starts_over`, it
    /// also keeps nothing of the earlier generations.
    #[must_use]
    pub fn after_deleting(mut self, topics: &[String], starts_over: bool) -> Self {
        let mut steps = deletions(topics);
        if starts_over {
            steps.push(Action::ForgetProgress);
            self = Self {
                generation: self.generation,
                revision: self.revision,
                author: self.author,
                replay: self.replay,
                ..Self::new(self.key, self.spec)
            };
        }
        self.with_steps(Command::Rebuild, steps)
    }

    /// Returns whether its deletion has begun.
    #[must_use]
    pub fn is_deleting(&self) -> bool {
        self.pending.iter().any(|it| it.command.deletes())
    }

    /// Refuses a request that needs it to stay.
    ///
    /// # Errors
    /// `Conflict` if its deletion has begun.
    pub fn check_not_deleting(&self) -> Result<(), Error> {
        if !self.is_deleting() {
            return Ok(());
        }
        let (kind, name) = (self.key.kind.as_str(), &self.key.name);
        let message = format!("{kind} {name:?} is being deleted: create it again afterwards");
        Err(Error::new(ErrorKind::Conflict, message))
    }

    /// Returns whether its pending command deletes this topic.
    #[must_use]
    pub fn deletes_topic(&self, topic: &str) -> bool {
        let mut steps = self.pending.iter().flat_map(|pending| &pending.steps);
        steps.any(|step| matches!(step, Action::DeleteTopic(name) if name == topic))
    }

    pub(crate) fn with_steps(self, command: Command, steps: Vec<Action>) -> Self {
        if steps.is_empty() {
            self
        } else {
            self.with_pending(Some(Pending { command, steps }))
        }
    }

    pub(crate) fn with_pending(self, pending: Option<Pending>) -> Self {
        Self {
            revision: self.revision + u64::from(self.pending != pending),
            pending,
            ..self
        }
    }

    /// Replaces the state of the last run while a command is pending, or a run holds it.
    pub(crate) fn show_pending(&self, mut status: DeploymentStatus) -> DeploymentStatus {
        let should_run = self.state == DeploymentState::Running && self.failure.is_none();
        if self.pending.is_some() || self.is_held() && should_run {
            status.state = if self.is_deleting() {
                State::Deleting
            } else {
                State::Resetting
            };
            status.caught_up = false;
            status.tasks.clear();
        }
        status
    }
}

fn deletions(topics: &[String]) -> Vec<Action> {
    topics.iter().cloned().map(Action::DeleteTopic).collect()
}
