//! One broker: its log, which survives crashes, and its process.

use millstream_metadata::{AlterIsr, Partition};
use millstream_replica::{Assignment, Replica};
use millstream_types::{BrokerEpoch, LeaderEpoch, Offset};

/// A record is its leader epoch and a value that no other record has.
pub type Entry = (LeaderEpoch, u8);

#[derive(Clone, Default, Debug, Hash)]
pub struct Log(pub Vec<Entry>);

impl Log {
    pub fn end(&self) -> Offset {
        Offset(i64::try_from(self.0.len()).unwrap())
    }

    pub fn last_epoch(&self) -> LeaderEpoch {
        self.0.last().map_or(LeaderEpoch::NONE, |entry| entry.0)
    }

    /// Newest epoch up to `epoch` and its end offset (Kafka's `endOffsetForEpoch`).
    pub fn end_of(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        let count = self.0.partition_point(|entry| entry.0 <= epoch);
        let found = count
            .checked_sub(1)
            .map_or(LeaderEpoch::NONE, |last| self.0[last].0);
        (found, Offset(i64::try_from(count).unwrap()))
    }

    pub fn truncate(&mut self, end: Offset) {
        self.0.truncate(usize::try_from(end.0).unwrap());
    }
}

/// Epoch of each broker that is not fenced.
pub type Brokers = [Option<BrokerEpoch>; 3];

/// Fetch request of a follower.
#[derive(Clone, Copy, Debug, Hash)]
pub struct Fetch {
    pub broker_epoch: BrokerEpoch,
    pub leader_epoch: LeaderEpoch,
    pub last_epoch: LeaderEpoch,
    pub end: Offset,
}

#[derive(Clone, Hash)]
pub struct Process {
    pub epoch: BrokerEpoch,
    /// Brokers in the metadata that the process has applied, if it leads.
    pub brokers: Brokers,
    pub replica: Replica,
    /// Request that the controller has not decided yet.
    pub isr_request: Option<AlterIsr>,
}

#[derive(Clone, Default, Hash)]
pub struct Node {
    pub log: Log,
    pub high_watermark: Offset,
    /// Set after a power failure until the next registration.
    pub lost_writes: bool,
    /// Set after a power failure that lost no record, until the next registration.
    pub is_synced: bool,
    pub process: Option<Process>,
    /// A fetch request that the network delivers late.
    pub delayed: Option<Fetch>,
    /// An earlier attempt of a request to the controller, which the network delivers after its time
    /// limit.
    pub copy: Option<AlterIsr>,
}

pub fn assignment(partition: &Partition, min_isr: usize) -> Assignment {
    Assignment {
        leader: partition.leader,
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        replicas: partition.replicas.clone(),
        isr: partition.isr.clone(),
        min_isr,
        has_eligible: !partition.elr.is_empty(),
        offline: partition.offline.clone(),
    }
}
