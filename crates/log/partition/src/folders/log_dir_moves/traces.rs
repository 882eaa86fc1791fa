//! Remains of interrupted moves and decisions about them. No I/O.

use crate::folders::ReplicaLocation;
use millstream_types::{DirectoryId, TopicPartition};
use std::path::PathBuf;

/// A copy that does not have the partition's folder name yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FutureLog {
    pub(super) replica: TopicPartition,
    /// Index of the data folder that holds the copy.
    pub(super) folder: usize,
    pub(super) path: PathBuf,
    /// Set if the copy is complete.
    pub(super) is_complete: bool,
}

/// Old folder of a replica that moved away.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct OldFolder {
    pub(super) replica: TopicPartition,
    pub(super) from: DirectoryId,
    pub(super) to: DirectoryId,
    pub(super) path: PathBuf,
}

#[derive(Debug, Default)]
pub(super) struct Traces {
    pub(super) copies: Vec<FutureLog>,
    pub(super) old_folders: Vec<OldFolder>,
}

impl Traces {
    /// Adds a copy. It replaces an entry with the same path.
    pub(super) fn add_copy(&mut self, copy: FutureLog) {
        self.copies.retain(|known| known.path != copy.path);
        self.copies.push(copy);
    }

    /// Adds an old folder. It replaces an entry with the same path.
    pub(super) fn add_old_folder(&mut self, left: OldFolder) {
        self.old_folders.retain(|known| known.path != left.path);
        self.old_folders.push(left);
    }

    /// Follows the moves of a replica that was last known in `at` and was not found there.
    pub(super) fn follow(&self, replica: TopicPartition, at: DirectoryId) -> DirectoryId {
        let next = |at: DirectoryId| {
            self.old_folders
                .iter()
                .find(|left| left.replica == replica && left.from == at)
        };
        // Limits the number of steps, because the moves may form a cycle.
        let steps = self.old_folders.iter().scan(at, |at, _| {
            *at = next(*at)?.to;
            Some(*at)
        });
        steps.last().unwrap_or(at)
    }
}

/// Decision about a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CopyDecision {
    /// The copy is the replica.
    Promote,
    /// The decision has to wait until the folder of the replica is available.
    Wait,
    /// The replica is still in its old folder, so the move starts again.
    Restart,
    /// The copy is not needed.
    Discard,
}

/// Decides about a copy. `seen` is the folder in which the replica was found. `place` is its
/// recorded location; a replica without a recorded location is in the first folder.
pub(super) fn decide(
    copy: &FutureLog,
    seen: Option<usize>,
    place: Option<ReplicaLocation>,
    is_online: impl Fn(usize) -> bool,
) -> CopyDecision {
    match (seen, place.unwrap_or(ReplicaLocation::In(0))) {
        (Some(folder), _) if folder == copy.folder => CopyDecision::Discard,
        (Some(_), _) => CopyDecision::Restart,
        (None, ReplicaLocation::In(folder)) if folder == copy.folder && copy.is_complete => {
            CopyDecision::Promote
        }
        (None, ReplicaLocation::In(folder)) if folder != copy.folder && !is_online(folder) => {
            CopyDecision::Wait
        }
        (None, ReplicaLocation::MissingFolder(_)) => CopyDecision::Wait,
        (None, ReplicaLocation::In(_) | ReplicaLocation::Duplicated(..)) => CopyDecision::Discard,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::{PartitionIndex, TopicId};
    use uuid::Uuid;

    const REPLICA: TopicPartition =
        TopicPartition::new(TopicId(Uuid::from_u128(1)), PartitionIndex(0));

    const fn id(number: u128) -> DirectoryId {
        DirectoryId(Uuid::from_u128(number))
    }

    #[test]
    fn following_moves_ends_despite_cycles() {
        let left = |from, to| OldFolder {
            replica: REPLICA,
            from: id(from),
            to: id(to),
            path: PathBuf::new(),
        };
        let mut traces = Traces {
            copies: Vec::new(),
            old_folders: vec![left(2, 3), left(1, 2), left(7, 8)],
        };
        assert_eq!(traces.follow(REPLICA, id(1)), id(3));
        assert_eq!(traces.follow(REPLICA, id(3)), id(3));
        traces.old_folders.push(left(3, 1));
        assert!([1, 2, 3].map(id).contains(&traces.follow(REPLICA, id(1))));
    }

    #[test]
    fn a_copy_is_promoted_only_at_the_recorded_location() {
        let copy = |is_complete| FutureLog {
            replica: REPLICA,
            folder: 1,
            path: PathBuf::new(),
            is_complete,
        };
        let whole = |seen, place| decide(&copy(true), seen, place, |folder| folder != 2);
        assert_eq!(
            whole(None, Some(ReplicaLocation::In(1))),
            CopyDecision::Promote
        );
        assert_eq!(
            decide(&copy(false), None, Some(ReplicaLocation::In(1)), |_| true),
            CopyDecision::Discard
        );
        assert_eq!(
            whole(Some(0), Some(ReplicaLocation::In(0))),
            CopyDecision::Restart
        );
        assert_eq!(
            whole(Some(1), Some(ReplicaLocation::In(1))),
            CopyDecision::Discard,
            "it has got its place"
        );
        assert_eq!(
            whole(None, Some(ReplicaLocation::In(2))),
            CopyDecision::Wait,
            "the replica may be there, or have left"
        );
        assert_eq!(
            whole(None, Some(ReplicaLocation::MissingFolder(id(9)))),
            CopyDecision::Wait
        );
        assert_eq!(
            whole(None, Some(ReplicaLocation::In(0))),
            CopyDecision::Discard
        );
        assert_eq!(whole(None, None), CopyDecision::Discard);
        let in_first = FutureLog {
            folder: 0,
            ..copy(true)
        };
        assert_eq!(
            decide(&in_first, None, None, |_| true),
            CopyDecision::Promote
        );
    }
}
