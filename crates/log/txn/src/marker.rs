//! The marker that ends a transaction in a partition: Kafka's control record. Stored: never
//! renumber.
//!
//! ```text
//! batch header: producerId, producerEpoch, baseSequence -1, attributes transactional | control
//! key    version i16 = 0 | type i16: 0 abort, 1 commit
//! value  version i16 = 0 | coordinatorEpoch i32
//! ```

use millstream_types::{ProducerEpoch, ProducerId};
use serde::{Deserialize, Serialize};

const VERSION: i16 = 0;
const KEY_BYTES: usize = 4;
const VALUE_BYTES: usize = 6;

/// Outcome of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Outcome {
    /// Readers of committed records skip the transaction's records.
    Abort,
    Commit,
}

impl Outcome {
    const fn id(self) -> i16 {
        match self {
            Self::Abort => 0,
            Self::Commit => 1,
        }
    }
}

/// Marker that the transaction coordinator writes to a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// Producer of the transaction.
    pub producer: ProducerId,
    /// Producer epoch. With `transaction.version=2` it is one above the epoch of the transaction's
    /// records.
    pub epoch: ProducerEpoch,
    /// Leader epoch of the coordinator's partition of `__transaction_state`.
    pub coordinator_epoch: i32,
    pub outcome: Outcome,
}

impl Marker {
    /// Key of the control record.
    #[must_use]
    pub fn key(&self) -> [u8; KEY_BYTES] {
        let mut key = [0; KEY_BYTES];
        key[..2].copy_from_slice(&VERSION.to_be_bytes());
        key[2..].copy_from_slice(&self.outcome.id().to_be_bytes());
        key
    }

    /// Value of the control record.
    #[must_use]
    pub fn value(&self) -> [u8; VALUE_BYTES] {
        let mut value = [0; VALUE_BYTES];
        value[..2].copy_from_slice(&VERSION.to_be_bytes());
        value[2..].copy_from_slice(&self.coordinator_epoch.to_be_bytes());
        value
    }

    /// Decodes a control record of the given producer and epoch. Returns `None` for other types of
    /// control records.
    #[must_use]
    pub fn read(
        producer: ProducerId,
        epoch: ProducerEpoch,
        key: &[u8],
        value: &[u8],
    ) -> Option<Self> {
        let kind = i16::from_be_bytes(key.get(2..KEY_BYTES)?.try_into().ok()?);
        let outcome = [Outcome::Abort, Outcome::Commit]
            .into_iter()
            .find(|outcome| outcome.id() == kind)?;
        // Later versions of the value only append fields.
        let coordinator_epoch = i32::from_be_bytes(value.get(2..VALUE_BYTES)?.try_into().ok()?);
        Some(Self {
            producer,
            epoch,
            coordinator_epoch,
            outcome,
        })
    }
}

/// Kafka's feature `transaction.version`, as a client's request version implies it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Version {
    /// Versions 0 and 1: a producer keeps its epoch across transactions and adds partitions itself.
    Classic,
    /// Version 2 (KIP-890): every end bumps the epoch, and the brokers that receive a batch add the
    /// partition.
    EpochBump,
}

impl Version {
    /// Number in records and requests.
    #[must_use]
    pub const fn level(self) -> i16 {
        match self {
            Self::Classic => 0,
            Self::EpochBump => 2,
        }
    }

    /// Version for a number in a record or request.
    #[must_use]
    pub const fn of_level(level: i16) -> Self {
        if level >= Self::EpochBump.level() {
            Self::EpochBump
        } else {
            Self::Classic
        }
    }

    /// Returns whether every end of a transaction bumps the producer epoch.
    #[must_use]
    pub const fn bumps(self) -> bool {
        matches!(self, Self::EpochBump)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_records_are_kafkas() {
        let marker = Marker {
            producer: ProducerId(7),
            epoch: ProducerEpoch(3),
            coordinator_epoch: 0x0102,
            outcome: Outcome::Commit,
        };
        assert_eq!(marker.key(), [0, 0, 0, 1]);
        assert_eq!(marker.value(), [0, 0, 0, 0, 1, 2]);
        assert_eq!(
            Marker::read(
                marker.producer,
                marker.epoch,
                &marker.key(),
                &marker.value()
            ),
            Some(marker)
        );
        assert_eq!(
            Marker::read(
                marker.producer,
                marker.epoch,
                &[0, 0, 0, 2],
                &marker.value()
            ),
            None,
            "leader change"
        );
        assert_eq!(
            Marker::read(marker.producer, marker.epoch, &[0, 0], &[]),
            None
        );
    }
}
