//! Parts of the calls between coordinators, and their errors.

use crate::error::Error;
use millstream_group::Error as GroupError;
use millstream_group::share::{ShareKey, WriteState};
use millstream_txn::Error as TxnError;
use millstream_types::{
    BrokerEpoch, BrokerId, ErrorKind, LeaderEpoch, ProducerEpoch, ProducerId, TopicId,
};
use serde::{Deserialize, Serialize};

/// Position of a call among all calls of its sender.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Stamp {
    pub(crate) sender: BrokerId,
    /// Orders the processes of the sender. Each one starts its sequence at 0.
    pub(crate) sender_epoch: BrokerEpoch,
    pub(crate) sequence: u64,
    /// Epoch in which the sender expects the receiver to lead.
    pub(crate) leader_epoch: LeaderEpoch,
}

/// Change of the state of a share partition.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum ShareRequest {
    Initialize { state_epoch: i32, start: i64 },
    Write(WriteState),
    Delete,
}

/// Group, topic and partition of a [`ShareKey`].
#[derive(Serialize, Deserialize)]
pub(crate) struct WireKey(String, TopicId, i32);

impl From<&ShareKey> for WireKey {
    fn from(key: &ShareKey) -> Self {
        Self(key.group.to_string(), key.topic, key.partition)
    }
}

impl From<&WireKey> for ShareKey {
    fn from(WireKey(group, topic, partition): &WireKey) -> Self {
        Self {
            group: group.as_str().into(),
            topic: *topic,
            partition: *partition,
        }
    }
}

/// The errors that callers and Kafka's clients tell apart. All others keep their kind and text.
#[derive(Serialize, Deserialize)]
pub enum WireError {
    Concurrent(String),
    ProducerFenced(ProducerEpoch, ProducerEpoch),
    OtherProducer(String, ProducerId),
    NotAdded(String, String, i32),
    FencedShareLeader(i32, i32),
    FencedStateEpoch(i32, i32),
    NoShareState(String, TopicId, i32),
    NotServed(String),
    Other(ErrorKind, String),
}

impl From<Error> for WireError {
    fn from(error: Error) -> Self {
        use Error::{Group, Transaction};
        match error {
            Transaction(TxnError::ConcurrentTransactions { id }) => Self::Concurrent(id),
            Transaction(TxnError::ProducerFenced { sent, current }) => {
                Self::ProducerFenced(sent, current)
            }
            Transaction(TxnError::InvalidProducerIdMapping { id, sent }) => {
                Self::OtherProducer(id, sent)
            }
            Transaction(TxnError::NotAdded {
                id,
                topic,
                partition,
            }) => Self::NotAdded(id, topic, partition),
            Group(GroupError::FencedShareLeader { sent, current }) => {
                Self::FencedShareLeader(sent, current)
            }
            Group(GroupError::FencedStateEpoch { sent, current }) => {
                Self::FencedStateEpoch(sent, current)
            }
            Group(GroupError::NoShareState {
                group,
                topic,
                partition,
            }) => Self::NoShareState(group, topic, partition),
            Error::NotServed { why, .. } => Self::NotServed(why),
            other if other.is_coordinator_change() => Self::NotServed(other.to_string()),
            other => Self::Other(other.kind(), other.to_string()),
        }
    }
}

impl WireError {
    pub(super) fn into_error(self, node: BrokerId) -> Error {
        match self {
            Self::Concurrent(id) => TxnError::ConcurrentTransactions { id }.into(),
            Self::ProducerFenced(sent, current) => {
                TxnError::ProducerFenced { sent, current }.into()
            }
            Self::OtherProducer(id, sent) => TxnError::InvalidProducerIdMapping { id, sent }.into(),
            Self::NotAdded(id, topic, partition) => TxnError::NotAdded {
                id,
                topic,
                partition,
            }
            .into(),
            Self::FencedShareLeader(sent, current) => {
                GroupError::FencedShareLeader { sent, current }.into()
            }
            Self::FencedStateEpoch(sent, current) => {
                GroupError::FencedStateEpoch { sent, current }.into()
            }
            Self::NoShareState(group, topic, partition) => GroupError::NoShareState {
                group,
                topic,
                partition,
            }
            .into(),
            Self::NotServed(why) => Error::NotServed { node, why },
            Self::Other(kind, why) => Error::Remote { node, kind, why },
        }
    }
}
