//! The part of a deployment in a *run* of `millstream reprocess`, which replaces past results.
//!
//! A *member* of a run joins it, and is then *held*: its tasks stop, and its positions become its
//! `until`. After the *cut*, at which the run empties the outputs, the member is rewound and
//! started. It then *replays*: each input ends at `until` for it, so that all that it writes is a
//! replacement. When it leaves the run, it continues with the later records.

use crate::{Deployment, DeploymentState};
use millstream_types::{Offset, PartitionIndex};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Header of the records that a replay writes. Its value is the id of the cut.
pub const REPROCESSED_HEADER: &str = "millstream.reprocessed";

/// State of a member of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replay {
    /// Name of the run, such as `function/parse`.
    pub run: String,
    /// The cut for which the member was rewound; 0 before the first one.
    pub cut: u64,
    /// Set while no task may run.
    pub is_held: bool,
    /// Positions before the run, by topic and partition. Lookup tables have none.
    pub until: Option<BTreeMap<String, Vec<Offset>>>,
    /// Outputs to which the replay writes nothing.
    pub kept: Vec<String>,
}

/// A change of a member. Each can be repeated, and all but `Join` do nothing outside of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplayStep {
    /// Makes it a member. Only the event time of a member passes a held writer, so all members must
    /// join before any is held.
    Join {
        /// Name of the run.
        run: String,
    },
    /// Stops its tasks, and stores `until` unless it has one.
    Hold,
    /// Resets a held member to the earliest records, once for each cut.
    Rewind {
        /// Id of the cut.
        cut: u64,
        /// Topics that members write. It reads these to their ends.
        written: Vec<String>,
        /// See [`Replay::kept`].
        kept: Vec<String>,
    },
    /// Ends the hold. The tasks stop at `until`, also before the first cut.
    Start,
    /// Moves a held member to the ends of those of these topics that it reads.
    Skip {
        /// Names of the topics.
        topics: Vec<String>,
    },
    /// Ends its membership and any hold.
    Leave,
}

impl Replay {
    /// Returns the offset at which the replay stops in a partition, if it does. A partition that
    /// is newer than the run has only later records.
    #[must_use]
    pub fn end(&self, topic: &str, partition: PartitionIndex) -> Option<Offset> {
        let offsets = self.until.as_ref()?.get(topic)?;
        let index = partition.0.unsigned_abs() as usize;
        Some(offsets.get(index).copied().unwrap_or_default())
    }

    /// Returns whether it is held, and has written all that it will until it is started.
    pub(crate) const fn has_stopped(&self) -> bool {
        self.is_held && self.until.is_some()
    }
}

impl Deployment {
    /// Returns whether a run keeps its tasks stopped.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.replay.as_ref().is_some_and(|replay| replay.is_held)
    }

    /// Returns it with another part in a run. The end of a hold or a replay starts new tasks.
    pub(crate) fn with_replay(self, replay: Option<Replay>) -> Self {
        let was_limited = self
            .replay
            .iter()
            .any(|it| it.is_held || it.until.is_some());
        let is_held = replay.iter().any(|it| it.is_held);
        let is_changed = self.replay != replay;
        let restarts = is_changed && was_limited && !is_held;
        let is_paused = self.state == DeploymentState::Paused;
        let left = (self.replay).filter(|it| replay.is_none() && it.cut > 0 && is_paused);
        Self {
            last_replay: left.or(self.last_replay),
            revision: self.revision + u64::from(is_changed),
            restarts: self.restarts.wrapping_add(u32::from(restarts)),
            replay,
            ..self
        }
    }
}
