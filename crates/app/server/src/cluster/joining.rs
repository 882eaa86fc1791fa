//! Joins a node without data to a cluster.

use crate::{Error, Settings};
use millstream_metadata::Join;
use millstream_peer::{Channel, Client, Error as PeerError};
use millstream_quorum::RemotePeers;
use millstream_runtime::Runtime;
use millstream_types::DirectoryId;
use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

/// Maximum duration of the check whether a restarted node belongs to the cluster of the configured
/// members.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks the configured members for a node id, and waits until one of them answers. Afterwards the
/// client's identity has the node id and the credentials of the cluster. Returns `false` if this
/// node has to form the cluster instead.
pub async fn join(
    runtime: &Runtime,
    settings: &Settings,
    client: &Client,
    (directory, cluster_address): (DirectoryId, String),
) -> Result<bool, Error> {
    let request = Join {
        directory,
        cluster_address,
        node: settings.is_node_id_given.then_some(settings.node_id),
    };
    let peers = RemotePeers(client.clone());
    let Some(joined) =
        millstream_quorum::join(&*runtime.clock, &peers, &settings.cluster.join, request).await?
    else {
        tracing::info!(
            "no node of cluster.join belongs to a cluster; this node is the first of them and forms one"
        );
        return Ok(false);
    };
    client.identity().joined(joined.node);
    tracing::info!(node = %joined.node, "joined the cluster");
    Ok(true)
}

/// Fails if one of the configured members is on another machine. For a node whose address is on
/// localhost, since that member could never call it.
pub async fn check_members_are_local(settings: &Settings) -> Result<(), Error> {
    // Only an address of this machine can be bound.
    let is_remote = |address: SocketAddr| {
        UdpSocket::bind((address.ip(), 0))
            .is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    };
    for member in &settings.cluster.join {
        let found = tokio::time::timeout(CHECK_TIMEOUT, tokio::net::lookup_host(member)).await;
        if let Ok(Ok(mut addresses)) = found
            && addresses.all(is_remote)
        {
            return Err(failed(format!(
                "{member} is on another machine, which can't reach this node's cluster.listener on localhost; add --set cluster.listener=HOST:PORT with an address of this machine"
            )));
        }
    }
    Ok(())
}

/// Checks that a node with data belongs to the cluster of the configured members. Members that do
/// not answer are not an error, because this node may be the first one to restart. A refusal is
/// only a warning if this node `has_joined` before or another member accepts it, because the
/// refusing node may have lost its disk.
pub async fn check_member(
    settings: &Settings,
    client: &Client,
    has_joined: bool,
) -> Result<(), Error> {
    let open = |address| tokio::time::timeout(CHECK_TIMEOUT, client.open(address, Channel::Rpc));
    let answers =
        futures::future::join_all(settings.cluster.join.iter().map(|address| open(address))).await;
    let is_member = has_joined || answers.iter().any(|answer| matches!(answer, Ok(Ok(_))));
    for answer in answers {
        let Ok(Err(error @ PeerError::Refused { .. })) = answer else {
            continue;
        };
        if !is_member {
            return Err(failed(format!(
                "{error}. The data folder {} has the data of node {}; start without --join to keep that node, or with another, empty folder to join",
                settings.data_dir.display(),
                client.identity().node()
            )));
        }
        tracing::warn!(%error, "a node of cluster.join refuses this one, which stays in the cluster of its data folder");
    }
    Ok(())
}

fn failed(reason: String) -> Error {
    Error::Part {
        what: "can't join the cluster",
        reason,
    }
}
