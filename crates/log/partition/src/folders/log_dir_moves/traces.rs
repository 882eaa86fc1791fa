//! Remains of interrupted moves and decisions about them. No I/O.

use crate::folders::ReplicaLocation;
use millstream_types::{DirectoryId, TopicPartition};
use std::path::PathBuf;

/// A copy that does not have the partition's folder name yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Copy {
    pub(super) replica: TopicPartition,
    /// Index of the data folder that holds the copy.
    pub(super) folder: usize,
    pub(super) path: PathBuf,
    /// Set if the copy is complete.
    pub(super) is_whole: bool,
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
    pub(super) copies: Vec<Copy>,
    pub(super) left: Vec<OldFolder>,
}

impl Traces {
    /// Adds a copy. It replaces an entry with the same path.
    pub(super) fn add_copy(&mut self, copy: Copy) {
        self.copies.retain(|known| known.path != copy.path);
        self.copies.push(copy);
    }

    /// Adds an old folder. It replaces an entry with the same path.
    pub(super) fn add_left(&mut self, left: OldFolder) {
        self.left.retain(|known| known.path != left.path);
        self.left.push(left);
    }

    /// Follows the moves of a replica that was last known in `at` and was not found there.
    pub(super) fn follow(&self, replica: TopicPartition, at: DirectoryId) -> DirectoryId {
        let next = |at: DirectoryId| self.left.iter().find(|left| left.replica == replica && left.from == at);
        // Limits the number of steps, because the moves may form a cycle.
        let steps = self.left.iter().scan(at, |at, _| {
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
    Counts,
    /// The decision has to wait until the folder of the replica is available.
    Waits,
    /// The replica is still in its old folder, so the move starts again.
    BegunAnew,
    /// The copy is not needed.
    Goes,
}

/// Decides about a copy. `seen` is the folder in which the replica was found. `place` is its recorded location;
/// a replica without a recorded location is in the first folder.
pub(super) fn fate(
    copy: &Copy,
    seen: Option<usize>,
    place: Option<ReplicaLocation>,
    is_online: impl Fn(usize) -> bool,
) -> CopyDecision {
    match (seen, place.unwrap_or(ReplicaLocation::In(0))) {
        (Some(folder), _) if folder == copy.folder => CopyDecision::Goes,
        (Some(_), _) => CopyDecision::BegunAnew,
        (None, ReplicaLocation::In(folder)) if folder == copy.folder && copy.is_whole => CopyDecision::Counts,
        (None, ReplicaLocation::In(folder)) if folder != copy.folder && !is_online(folder) => CopyDecision::Waits,
        (None, ReplicaLocation::Gone(_)) => CopyDecision::Waits,
        (None, ReplicaLocation::In(_) | ReplicaLocation::Twice(..)) => CopyDecision::Goes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::{PartitionIndex, TopicId};
    use uuid::Uuid;

    const REPLICA: TopicPartition = TopicPartition::new(TopicId(Uuid::from_u128(1)), PartitionIndex(0));

    const fn id(number: u128) -> DirectoryId {
        DirectoryId(Uuid::from_u128(number))
    }

    #[test]
    fn a_replica_is_followed_from_folder_to_folder_and_not_in_circles() {
        let left = |from, to| OldFolder { replica: REPLICA, from: id(from), to: id(to), path: PathBuf::new() };
        let mut traces = Traces { copies: Vec::new(), left: vec![left(2, 3), left(1, 2), left(7, 8)] };
        assert_eq!(traces.follow(REPLICA, id(1)), id(3));
        assert_eq!(traces.follow(REPLICA, id(3)), id(3));
        traces.left.push(left(3, 1));
        assert!([1, 2, 3].map(id).contains(&traces.follow(REPLICA, id(1))));
    }

    #[test]
    fn a_copy_counts_only_where_the_replica_went_there() {
        let copy = |is_whole| Copy { replica: REPLICA, folder: 1, path: PathBuf::new(), is_whole };
        let whole = |seen, place| fate(&copy(true), seen, place, |folder| folder != 2);
        assert_eq!(whole(None, Some(ReplicaLocation::In(1))), CopyDecision::Counts);
        assert_eq!(fate(&copy(false), None, Some(ReplicaLocation::In(1)), |_| true), CopyDecision::Goes);
        assert_eq!(whole(Some(0), Some(ReplicaLocation::In(0))), CopyDecision::BegunAnew);
        assert_eq!(whole(Some(1), Some(ReplicaLocation::In(1))), CopyDecision::Goes, "it has got its place");
        assert_eq!(
            whole(None, Some(ReplicaLocation::In(2))),
            CopyDecision::Waits,
            "the replica may be there, or have left"
        );
        assert_eq!(whole(None, Some(ReplicaLocation::Gone(id(9)))), CopyDecision::Waits);
        assert_eq!(whole(None, Some(ReplicaLocation::In(0))), CopyDecision::Goes);
        assert_eq!(whole(None, None), CopyDecision::Goes);
        let in_first = Copy { folder: 0, ..copy(true) };
        assert_eq!(fate(&in_first, None, None, |_| true), CopyDecision::Counts);
    }
}
