//! Assignment of replicas to data folders. Pure decisions, no I/O.

use super::record::Record;
use millstream_types::{DirectoryId, TopicPartition};
use std::collections::BTreeMap;

/// Location of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplicaLocation {
    /// The data folder with this index.
    In(usize),
    /// A data folder that this node was started without.
    MissingFolder(DirectoryId),
    /// Two data folders. Neither can be trusted.
    Duplicated(usize, usize),
}

#[derive(Debug, Default)]
pub(crate) struct ReplicaLocations {
    at: BTreeMap<TopicPartition, ReplicaLocation>,
    /// Replicas that were found on disk, with the index of their folder.
    found_in: BTreeMap<TopicPartition, usize>,
    /// Number of replicas in each folder.
    counts: Vec<usize>,
}

impl ReplicaLocations {
    /// Creates the initial state from the stored record, before any folder is scanned. `folder_of`
    /// maps a directory id to a folder index.
    pub(crate) fn new(
        record: &Record,
        folders: usize,
        folder_of: impl Fn(DirectoryId) -> Option<usize>,
    ) -> Self {
        let mut places = Self {
            counts: vec![0; folders],
            ..Self::default()
        };
        for (replica, id) in &record.replicas {
            places.set(
                *replica,
                folder_of(*id).map_or(ReplicaLocation::MissingFolder(*id), ReplicaLocation::In),
            );
        }
        places
    }

    pub(crate) fn get(&self, replica: TopicPartition) -> Option<ReplicaLocation> {
        self.at.get(&replica).copied()
    }

    /// Folder in which the replica was found or created.
    pub(crate) fn found_in(&self, replica: TopicPartition) -> Option<usize> {
        self.found_in.get(&replica).copied()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (TopicPartition, ReplicaLocation)> {
        self.at.iter().map(|(replica, place)| (*replica, *place))
    }

    pub(crate) fn set(&mut self, replica: TopicPartition, place: ReplicaLocation) {
        self.forget_location(replica);
        if let ReplicaLocation::In(folder) = place {
            self.counts[folder] += 1;
        }
        self.at.insert(replica, place);
    }

    /// Records that a replica was found in a folder. Returns the other folder if the replica was
    /// already found in one.
    pub(crate) fn found(&mut self, replica: TopicPartition, folder: usize) -> Option<usize> {
        match self.found_in.get(&replica) {
            Some(other) if *other != folder => Some(*other),
            _ => {
                self.found_in.insert(replica, folder);
                self.set(replica, ReplicaLocation::In(folder));
                None
            }
        }
    }

    /// Records that a replica is in this folder and in no other.
    pub(crate) fn set_only_folder(&mut self, replica: TopicPartition, folder: usize) {
        self.found_in.insert(replica, folder);
        self.set(replica, ReplicaLocation::In(folder));
    }

    /// Chooses a folder for a new replica: the usable folder with the fewest replicas; on a tie,
    /// the first one.
    pub(crate) fn choose(&mut self, replica: TopicPartition, can_be_used: &[bool]) -> usize {
        let usable = (0..self.counts.len()).filter(|folder| can_be_used[*folder]);
        let chosen = usable
            .min_by_key(|folder| self.counts[*folder])
            .unwrap_or(0);
        self.set_only_folder(replica, chosen);
        chosen
    }

    pub(crate) fn forget(&mut self, replica: TopicPartition) {
        self.forget_location(replica);
        self.at.remove(&replica);
        self.found_in.remove(&replica);
    }

    fn forget_location(&mut self, replica: TopicPartition) {
        if let Some(ReplicaLocation::In(folder)) = self.at.get(&replica) {
            self.counts[*folder] -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::{PartitionIndex, TopicId};
    use uuid::Uuid;

    fn replica(number: i32) -> TopicPartition {
        TopicPartition::new(TopicId(Uuid::from_u128(1)), PartitionIndex(number))
    }

    #[test]
    fn a_new_replica_goes_to_the_emptiest_folder() {
        let mut places = ReplicaLocations::new(&Record::default(), 3, |_| None);
        let chosen: Vec<usize> = (0..4)
            .map(|number| places.choose(replica(number), &[true; 3]))
            .collect();
        assert_eq!(chosen, [0, 1, 2, 0]);
        assert_eq!(
            places.choose(replica(4), &[true, false, true]),
            2,
            "a failed folder is never chosen"
        );
        places.forget(replica(0));
        places.forget(replica(3));
        assert_eq!(places.choose(replica(5), &[true; 3]), 0);
        assert_eq!(
            places.choose(replica(6), &[false; 3]),
            0,
            "somewhere it has to be offline"
        );
    }

    #[test]
    fn the_location_on_disk_overrides_the_recorded_one() {
        let here = DirectoryId(Uuid::from_u128(8));
        let away = DirectoryId(Uuid::from_u128(9));
        let record = Record {
            replicas: [(replica(0), here), (replica(1), away), (replica(2), here)].into(),
            ..Record::default()
        };
        let mut places = ReplicaLocations::new(&record, 3, |id| (id == here).then_some(1));
        assert_eq!(
            places.get(replica(1)),
            Some(ReplicaLocation::MissingFolder(away))
        );
        assert_eq!(places.found(replica(0), 2), None, "it was moved by hand");
        assert_eq!(places.get(replica(0)), Some(ReplicaLocation::In(2)));
        assert_eq!(places.get(replica(2)), Some(ReplicaLocation::In(1)));
        assert_eq!(places.found(replica(0), 0), Some(2), "now it is in two");
    }
}
