//! Joins a node without data to a cluster.

use crate::{Error, Settings};
use millstream_metadata::Join;
use millstream_peer::{Channel, Client, Error as PeerError};
use millstream_quorum::RemotePeers;
use millstream_runtime::Runtime;
use millstream_types::DirectoryId;
use std::time::Duration;

/// Maximum duration of the check whether a restarted node belongs to the cluster of the configured members.
const CHECK_MAX: Duration = Duration::from_secs(1);

/// Asks the configured members for a node id, and waits until one of them answers. Afterwards the client's identity has
/// the node id and the credentials of the cluster. Returns `false` if this node has to form the cluster instead.
pub async fn join(
    runtime: &Runtime,
    settings: &Settings,
    client: &Client,
    (directory, cluster_address): (DirectoryId, String),
) -> Result<bool, Error> {
    let request = Join { directory, cluster_address, node: settings.is_node_id_given.then_some(settings.node_id) };
    let peers = RemotePeers(client.clone());
    let Some(joined) = millstream_quorum::join(&*runtime.clock, &peers, &settings.cluster.join, request).await? else {
        tracing::info!("no node of cluster.join belongs to a cluster; this node is the first of them and forms one");
        return Ok(false);
    };
    client.identity().joined(joined.node);
    tracing::info!(node = %joined.node, "joined the cluster");
    Ok(true)
}

/// Checks that a node with data belongs to the cluster of the configured members. Members that do not answer are not an
/// error, because this node may be the first one to restart.
pub async fn check_member(settings: &Settings, client: &Client) -> Result<(), Error> {
    let checks = settings.cluster.join.iter().map(|address| async move {
        match tokio::time::timeout(CHECK_MAX, client.open(address, Channel::Rpc)).await {
            Ok(Err(error @ PeerError::Refused { .. })) => Err(failed(format!(
                "{error}. The data folder {} belongs to node {} already; start with an empty one to join another cluster, or without --join",
                settings.data_dir.display(),
                client.identity().node()
            ))),
            _ => Ok(()),
        }
    });
    futures::future::try_join_all(checks).await.map(drop)
}

fn failed(reason: String) -> Error {
    Error::Part { what: "can't join the cluster", reason }
}
