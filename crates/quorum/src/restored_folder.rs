//! Detects a data folder that was restored from an old copy.
//!
//! Raft relies on members that never forget a vote or an acknowledged entry. A member whose disk shows a past state could
//! vote twice in a term, or elect a leader without committed entries. Before the Raft library starts, the member
//! therefore asks the others what they remember of it. If they remember more than the disk, the member returns under a
//! new directory id: as a new member without a vote, whose replicas are not in sync.
//!
//! This finds no old copy if no other member can be reached during the start.

use crate::log_store::LogStore;
use crate::network::{Peers, listener_address};
use crate::raft_types::ReplicaId;
use crate::{Handle, wire};
use futures::future::join_all;
use millstream_metadata::{Image, Record};
use millstream_types::{BrokerEpoch, BrokerId};
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

/// Maximum duration of the question. A node whose peers are cut off starts this much later.
const LIMIT: Duration = Duration::from_secs(1);

/// Facts that one member remembers of another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Memory {
    /// Latest term in which the member stood for election, if it is the one of the last vote.
    candidate_in: Option<u64>,
    /// Last log entry that the member acknowledged to this leader.
    acknowledged: Option<u64>,
    /// Latest registration of the member's broker: epoch and process.
    registered: Option<(BrokerEpoch, Uuid)>,
}

/// Facts on the disk of a starting member.
#[derive(Debug, Clone, Copy, Default)]
struct Stored {
    voted_term: u64,
    last_index: Option<u64>,
    registered: Option<BrokerEpoch>,
    /// Process that was about to register.
    registering: Option<Uuid>,
}

impl Stored {
    /// Returns whether `memory` contains something that this disk should have, but has not.
    fn has_forgotten(&self, memory: &Memory) -> bool {
        let registration = memory.registered.filter(|(_, process)| Some(*process) != self.registering);
        memory.candidate_in > Some(self.voted_term)
            || memory.acknowledged > self.last_index
            || registration.map(|(epoch, _)| epoch) > self.registered
    }
}

/// Asks the other members whether they remember more of `own` than its disk.
pub(crate) async fn is_old_copy(peers: &dyn Peers, own: ReplicaId, log: &LogStore, image: &Image) -> bool {
    let mut brokers: BTreeMap<BrokerId, (BrokerEpoch, Option<String>)> = BTreeMap::new();
    for broker in image.brokers() {
        brokers.insert(broker.id, (broker.epoch, listener_address(&broker.listeners)));
    }
    log.reader().each_record(|record| {
        if let Record::RegisterBroker(broker) = record {
            brokers.insert(broker.broker, (broker.epoch, listener_address(&broker.listeners)));
        }
    });
    let registered = brokers.remove(&own.node).map(|(epoch, _)| epoch);
    let registering = log.hard().get().await.registering;
    let stored = Stored { voted_term: log.voted_term(), last_index: log.last_index(), registered, registering };
    let Ok(question) = wire::to_json(&own) else { return false };
    let answers = brokers.values().filter_map(|(_, address)| address.as_deref()).map(|address| {
        let call = peers.call(address, wire::RECALL, question.clone(), LIMIT);
        async move { wire::from_json::<Memory>(&call.await.ok()?).ok() }
    });
    let answers = join_all(answers).await;
    let forgotten = answers.iter().flatten().find(|memory| stored.has_forgotten(memory));
    if let Some(memory) = forgotten {
        tracing::warn!(
            ?stored,
            ?memory,
            "the data folder is an old copy: another node remembers more than this disk; the node returns as a new member and copies the missing data"
        );
    }
    forgotten.is_some()
}

impl Handle {
    /// Returns what this member remembers of another one.
    pub(crate) fn recall(&self, member: ReplicaId) -> Memory {
        let metrics = self.shared().raft.metrics();
        let metrics = metrics.borrow_watched();
        let image = self.image();
        let broker = image.broker(member.node).filter(|broker| broker.directory == member.directory);
        Memory {
            candidate_in: (metrics.vote.leader_id.voted_for == member).then_some(metrics.vote.leader_id.term),
            acknowledged: metrics.replication.as_ref().and_then(|all| Some(all.get(&member)?.as_ref()?.index)),
            registered: broker.map(|broker| (broker.epoch, broker.incarnation)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_lacks_a_vote_an_entry_or_a_start_is_old() {
        let process = Uuid::from_u128(5);
        let stored = Stored {
            voted_term: 4,
            last_index: Some(10),
            registered: Some(BrokerEpoch(3)),
            registering: Some(process),
        };
        let memory = Memory {
            candidate_in: Some(4),
            acknowledged: Some(10),
            registered: Some((BrokerEpoch(3), Uuid::from_u128(1))),
        };
        assert!(!stored.has_forgotten(&memory));
        assert!(!stored.has_forgotten(&Memory::default()));
        assert!(stored.has_forgotten(&Memory { candidate_in: Some(5), ..memory }));
        assert!(stored.has_forgotten(&Memory { acknowledged: Some(11), ..memory }));
        assert!(stored.has_forgotten(&Memory { registered: Some((BrokerEpoch(4), Uuid::from_u128(2))), ..memory }));
        // The process ended before its registration had reached this disk.
        assert!(!stored.has_forgotten(&Memory { registered: Some((BrokerEpoch(4), process)), ..memory }));
    }
}
