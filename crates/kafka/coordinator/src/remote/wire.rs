//! Messages between coordinators, as JSON. Nodes of different versions exchange them: never rename
//! a variant or a field, here or in the types that they contain.

use super::{COORDINATOR_CALL, MARKER_CALL};
use crate::config::{CALL_TIMEOUT, CLIENT_CALL_TIMEOUT};
use crate::error::Error;
use crate::markers::Step;
use crate::transactions::TransactionalProducer;
use bytes::Bytes;
use millstream_group::share::{ShareKey, WriteState};
use millstream_group::{CommitRequest, Error as GroupError};
use millstream_txn::{Error as TxnError, Partition};
use millstream_types::{
    BrokerEpoch, BrokerId, ErrorKind, LeaderEpoch, ProducerEpoch, ProducerId, TopicId,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

#[derive(Serialize, Deserialize)]
pub(super) struct Call {
    pub(super) stamp: Stamp,
    pub(super) request: Request,
}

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

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Join(TransactionalProducer, BTreeSet<Partition>),
    JoinAsAdmin(TransactionalProducer, BTreeSet<Partition>),
    Init {
        id: String,
        timeout_ms: i32,
    },
    Abort {
        id: String,
    },
    CommitOffsets(TransactionalProducer, CommitRequest),
    Commit(TransactionalProducer),
    CommitDurably(TransactionalProducer),
    /// A step for all partitions of one transaction that the receiver leads.
    Participants(Step, Vec<(Partition, LeaderEpoch)>),
    ChangeShare(WireKey, ShareRequest),
    ReadShare {
        key: WireKey,
        leader_epoch: i32,
    },
    ShareSummary(WireKey),
}

impl Request {
    pub(super) const fn api_and_time_limit(&self) -> (u16, Duration) {
        match self {
            Self::Participants(..) => (MARKER_CALL, CALL_TIMEOUT),
            Self::Join(..) => (COORDINATOR_CALL, CLIENT_CALL_TIMEOUT),
            _ => (COORDINATOR_CALL, CALL_TIMEOUT),
        }
    }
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

impl From<WireKey> for ShareKey {
    fn from(WireKey(group, topic, partition): WireKey) -> Self {
        Self {
            group: group.into(),
            topic,
            partition,
        }
    }
}

/// The errors that callers and Kafka's clients tell apart. All others keep their kind and text.
#[derive(Serialize, Deserialize)]
pub(super) enum WireError {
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

pub(super) fn encode(message: &impl Serialize) -> Result<Bytes, String> {
    let encoded = serde_json::to_vec(message);
    encoded.map(Bytes::from).map_err(|error| error.to_string())
}

pub(super) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    serde_json::from_slice(body).map_err(|error| {
        format!("a message between coordinators can't be read: {error}; check the nodes' versions")
    })
}
