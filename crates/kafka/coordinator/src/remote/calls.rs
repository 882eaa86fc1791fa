//! The calls that coordinators answer. A call for a partition that this node does not lead is
//! refused, never passed on.

use super::wire::{ShareRequest, Stamp, WireError, WireKey};
use crate::config::{CALL_TIMEOUT, CLIENT_CALL_TIMEOUT};
use crate::handle::Handle;
use crate::markers::Step;
use crate::port::{MarkerError, Nodes};
use crate::transactions::TransactionalProducer;
use millstream_group::CommitRequest;
use millstream_group::share::{ShareKey, ShareState, Summary};
use millstream_peer::{Api, Call, Handlers, Outcome, Service};
use millstream_txn::{Identity, Partition};
use millstream_types::{BrokerId, LeaderEpoch};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

impl Handle {
    /// Port to the other nodes.
    #[must_use]
    pub fn nodes(&self) -> &dyn Nodes {
        &*self.inner.remote.nodes
    }

    /// Answers the calls of other nodes from now on.
    pub fn serve(&self, handlers: &Handlers) {
        let node = &Arc::new(self.clone());
        handlers.add::<JoinTransaction>(node);
        handlers.add::<JoinAsAdmin>(node);
        handlers.add::<InitProducer>(node);
        handlers.add::<AbortTransaction>(node);
        handlers.add::<CommitOffsets>(node);
        handlers.add::<CommitTransaction>(node);
        handlers.add::<CommitDurably>(node);
        handlers.add::<RunStep>(node);
        handlers.add::<ChangeShare>(node);
        handlers.add::<ReadShare>(node);
        handlers.add::<ShareSummary>(node);
    }
}

impl Service for Handle {
    type Error = WireError;
}

#[derive(Serialize, Deserialize)]
pub(crate) struct JoinTransaction(pub TransactionalProducer, pub BTreeSet<Partition>);

impl Call for JoinTransaction {
    const API: Api = Api::JoinTransaction;
    const TIMEOUT: Duration = CLIENT_CALL_TIMEOUT;
    type Service = Handle;
    type Answer = ();

    async fn run(&self, node: &Handle) -> Outcome<Self> {
        Ok(node.join_here(&self.0, &self.1).await?)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct JoinAsAdmin(pub TransactionalProducer, pub BTreeSet<Partition>);

impl Call for JoinAsAdmin {
    const API: Api = Api::JoinAsAdmin;
    const TIMEOUT: Duration = CALL_TIMEOUT;
    type Service = Handle;
    type Answer = ();

    async fn run(&self, node: &Handle) -> Outcome<Self> {
        Ok(node.join_as_admin_here(&self.0, &self.1).await?)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct InitProducer {
    pub sender: BrokerId,
    pub id: String,
    pub timeout_ms: i32,
}

impl Call for InitProducer {
    const API: Api = Api::InitProducer;
    const TIMEOUT: Duration = CALL_TIMEOUT;
    type Service = Handle;
    type Answer = Identity;

    async fn run(&self, node: &Handle) -> Outcome<Self> {
        let timeout_ms = self.timeout_ms;
        Ok(node.init_here(self.sender, &self.id, timeout_ms).await?)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AbortTransaction {
    pub sender: BrokerId,
    pub id: String,
}

impl Call for AbortTransaction {
    const API: Api = Api::AbortTransaction;
    const TIMEOUT: Duration = CALL_TIMEOUT;
    type Service = Handle;
    type Answer = ();

    async fn run(&self, node: &Handle) -> Outcome<Self> {
        Ok(node.abort_here(self.sender, &self.id).await?)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CommitOffsets(pub TransactionalProducer, pub CommitRequest);

impl Call for CommitOffsets {
    const API: Api = Api::CommitOffsets;
    const TIMEOUT: Duration = CALL_TIMEOUT;
    type Service = Handle;
    type Answer = ();

    async fn run(&self, node: &Handle) -> Outcome<Self> {
        Ok(node.commit_offsets_here(&self.0, self.1.clone()).await?)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CommitTransaction(pub TransactionalProducer);

impl Call for CommitTransaction {
    const API: Api = Api::CommitTransaction;
    const TIMEOUT: Duration = CALL_TIMEOUT;
    type Service = Handle;
    type Answer = Identity;

    async fn run(&self, node: &Handle) -> Outcome<Self> {
        Ok(node.commit_here(&self.0).await?)
    }
}

/// The commit of a source or a rule on a node of 0.4, during an upgrade.
#[derive(Serialize, Deserialize)]
struct CommitDurably(pub TransactionalProducer);

impl Call for CommitDurably {
    const API: Api = Api::CommitDurably;
    const TIMEOUT: Duration = CALL_TIMEOUT;
    type Service = Handle;
    type Answer = Identity;

    async fn run(&self, node: &Handle) -> Outcome<Self> {
        Ok(node.commit_here(&self.0).await?)
    }
}

/// A step for all partitions of one transaction that the receiver leads.
#[derive(Serialize, Deserialize)]
pub(crate) struct RunStep(pub Stamp, pub Step, pub Vec<(Partition, LeaderEpoch)>);

impl Call for RunStep {
    const API: Api = Api::RunStep;
    const TIMEOUT: Duration = CALL_TIMEOUT;
    type Service = Handle;
    type Answer = Vec<Result<(), MarkerError>>;

    async fn run(&self, node: &Handle) -> Outcome<Self> {
        Ok(node.inner.markers.serve(self.0, self.1, &self.2).await?)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ChangeShare(pub Stamp, pub WireKey, pub ShareRequest);

impl Call for ChangeShare {
    const API: Api = Api::ChangeShare;
    const TIMEOUT: Duration = CALL_TIMEOUT;
    type Service = Handle;
    type Answer = ();

    async fn run(&self, node: &Handle) -> Outcome<Self> {
        let key = ShareKey::from(&self.1);
        let change = self.2.clone();
        Ok(node.serve_share_change(self.0, &key, change).await?)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ReadShare {
    pub key: WireKey,
    pub leader_epoch: i32,
}

impl Call for ReadShare {
    const API: Api = Api::ReadShare;
    const TIMEOUT: Duration = CALL_TIMEOUT;
    type Service = Handle;
    type Answer = ShareState;

    async fn run(&self, node: &Handle) -> Outcome<Self> {
        let key = ShareKey::from(&self.key);
        Ok(node.read_share(&key, self.leader_epoch).await?)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ShareSummary(pub WireKey);

impl Call for ShareSummary {
    const API: Api = Api::ShareSummary;
    const TIMEOUT: Duration = CALL_TIMEOUT;
    type Service = Handle;
    type Answer = Summary;

    async fn run(&self, node: &Handle) -> Outcome<Self> {
        Ok(node.share_summary(&ShareKey::from(&self.0))?)
    }
}
