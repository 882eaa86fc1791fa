//! Port for calls to other members, and its adapter for the Raft library.

use crate::raft_types::{Peer, ReplicaId, Snapshot, TypeConfig, Vote};
use crate::rpc::wire::{self, AppendResponse, SnapshotPart};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_metadata::{Broker, CLUSTER_LISTENER, Image, Listener};
use millstream_peer::{Api, Error as CallError};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Maximum duration of a call that carries log entries or a part of a snapshot, including the write
/// on the other side.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum duration of a heartbeat. The library sends the next one only afterwards, so a longer wait
/// for a member with a slow disk would let that member start an election.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum duration of a vote.
const VOTE_TIMEOUT: Duration = Duration::from_secs(1);

/// Calls to other members.
#[async_trait]
pub trait Peers: Send + Sync + 'static {
    /// Calls `api` of the member whose cluster listener has this address.
    /// [`crate::Inbound::handle`] answers it.
    async fn call(
        &self,
        address: &str,
        api: Api,
        body: Bytes,
        limit: Duration,
    ) -> Result<Bytes, CallError>;

    /// Returns whether the host refuses connections to this address, because no process listens
    /// there. A process that is only slow or paused does not refuse.
    async fn is_dead(&self, address: &str) -> bool;

    /// Returns the same peers with connections of their own, for calls from another tokio runtime.
    fn separate(&self) -> Arc<dyn Peers>;
}

/// Peers of a single-node quorum. Every call fails.
pub struct NoPeers;

#[async_trait]
impl Peers for NoPeers {
    async fn call(
        &self,
        address: &str,
        _api: Api,
        _body: Bytes,
        _limit: Duration,
    ) -> Result<Bytes, CallError> {
        Err(CallError::Unreachable {
            address: address.to_owned(),
            reason: "this node has no peers".to_owned(),
        })
    }

    async fn is_dead(&self, _address: &str) -> bool {
        false
    }

    fn separate(&self) -> Arc<dyn Peers> {
        Arc::new(Self)
    }
}

/// Address of the broker's cluster listener.
pub(crate) fn cluster_address(broker: &Broker) -> Option<String> {
    listener_address(&broker.listeners)
}

/// Address of the cluster listener among `listeners`.
pub(crate) fn listener_address(listeners: &[Listener]) -> Option<String> {
    let listener = listeners
        .iter()
        .find(|listener| listener.name == CLUSTER_LISTENER)?;
    let host = &listener.host;
    let port = listener.port;
    Some(if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    })
}

/// Address of a member according to its registration, which is newer than the one in the list of
/// members.
pub(crate) fn address_of(image: &Image, id: ReplicaId, peer: &Peer) -> Option<String> {
    let broker = image
        .broker(id.node)
        .filter(|broker| broker.directory == id.directory);
    broker
        .and_then(|broker| cluster_address(broker))
        .or_else(|| Some(peer.address.clone()).filter(|it| !it.is_empty()))
}

/// Creates the Raft library's connections on top of [`Peers`].
pub(crate) struct Network {
    pub peers: Arc<dyn Peers>,
    pub image: watch::Receiver<Arc<Image>>,
    /// Members to which the log cannot be replicated at the moment.
    pub lost: UnreachableMembers,
}

type UnreachableMembers = Arc<Mutex<BTreeSet<ReplicaId>>>;

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: ReplicaId, node: &Peer) -> Connection {
        let peers = self.peers.clone();
        let image = self.image.clone();
        let lost = self.lost.clone();
        Connection {
            peers,
            image,
            lost,
            target,
            peer: node.clone(),
            is_for_heartbeats: false,
        }
    }

    async fn new_heartbeat_client(&mut self, target: ReplicaId, node: &Peer) -> Connection {
        Connection {
            is_for_heartbeats: true,
            ..self.new_client(target, node).await
        }
    }
}

pub(crate) struct Connection {
    peers: Arc<dyn Peers>,
    image: watch::Receiver<Arc<Image>>,
    lost: UnreachableMembers,
    target: ReplicaId,
    peer: Peer,
    is_for_heartbeats: bool,
}

fn unreachable(reason: impl ToString) -> Unreachable<TypeConfig> {
    Unreachable::from_string(reason)
}

impl Connection {
    async fn call<T: DeserializeOwned>(
        &self,
        api: Api,
        body: std::io::Result<Bytes>,
        limit: Duration,
    ) -> Result<T, Unreachable<TypeConfig>> {
        let address = address_of(&self.image.borrow(), self.target, &self.peer);
        let address =
            address.ok_or_else(|| unreachable(format!("member {} has no address", self.target)))?;
        let body = wire::to_member(self.target, &body.map_err(unreachable)?);
        let answer = self
            .peers
            .call(&address, api, body, limit)
            .await
            .map_err(unreachable)?;
        wire::from_json(&answer).map_err(unreachable)
    }

    /// Logs once when a member is lost, and once when it returns. The library repeats its own
    /// warnings all the time.
    fn log_change(&self, error: Option<&Unreachable<TypeConfig>>) {
        let mut lost = self.lost.lock();
        match error {
            Some(error) if lost.insert(self.target) => {
                tracing::warn!(node = %self.target.node, %error, "a node does not take the metadata log; trying again");
            }
            None if lost.remove(&self.target) => {
                tracing::info!(node = %self.target.node, "the node takes the metadata log again");
            }
            _ => {}
        }
    }

    async fn send(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, Unreachable<TypeConfig>> {
        let Snapshot { meta, snapshot } = snapshot;
        let mut position = 0;
        loop {
            let end = (position + wire::PART_BYTES).min(snapshot.len());
            let part = SnapshotPart {
                vote,
                meta: meta.clone(),
                position,
                len: snapshot.len(),
            };
            let body = wire::encode_part(&part, &snapshot[position..end]);
            let installed: Option<SnapshotResponse<TypeConfig>> =
                self.call(Api::Snapshot, body, WRITE_TIMEOUT).await?;
            if let Some(installed) = installed {
                return Ok(installed);
            }
            if end == snapshot.len() {
                return Err(unreachable(
                    "the member has the whole snapshot but did not install it",
                ));
            }
            position = end;
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let body = wire::encode_append(&rpc);
        let call = self.call::<AppendResponse>(Api::RaftAppend, body, WRITE_TIMEOUT);
        let appended = if self.is_for_heartbeats {
            // A late heartbeat is normal on a busy machine, so it is not logged.
            let limited = tokio::time::timeout(HEARTBEAT_TIMEOUT, call);
            limited.await.map_err(unreachable)?
        } else {
            call.await
        };
        self.log_change(appended.as_ref().err());
        Ok(appended?.into_result(&rpc).map_err(unreachable)?)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(self
            .call(Api::Vote, wire::to_json(&rpc), VOTE_TIMEOUT)
            .await?)
    }

    // The library's default grants every pre-vote, which would make pre-votes useless.
    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(self
            .call(Api::PreVote, wire::to_json(&rpc), VOTE_TIMEOUT)
            .await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            answer = self.send(vote, snapshot) => Ok(answer?),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(self
            .call(Api::TransferLeader, wire::to_json(&req), VOTE_TIMEOUT)
            .await?)
    }
}
