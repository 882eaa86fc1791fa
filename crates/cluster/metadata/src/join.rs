//! Node ids: a joining node gets its id from the cluster.

use crate::record::CLUSTER_LISTENER;
use crate::{Broker, Decision, Error, Image, Record};
use millstream_types::{BrokerId, ClusterId, DirectoryId};
use serde::{Deserialize, Serialize};

/// Request of a node without an id to join the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    /// Directory id of its data folder.
    pub directory: DirectoryId,
    /// Address under which other nodes reach it, as HOST:PORT.
    pub cluster_address: String,
    /// Id from `--node-id`. Without one, the node gets the next free id.
    pub node: Option<BrokerId>,
}

/// Identity of a node that has joined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    pub node: BrokerId,
    pub cluster_id: ClusterId,
}

/// Assigns a node id. The same data folder gets the same id again.
///
/// # Errors
/// [`Error::InvalidRequest`] if the cluster is not formed, or if another node has the requested id;
/// [`Error::AddressInUse`].
pub fn join(image: &Image, request: &Join) -> Result<Decision<Joined>, Error> {
    // The id of the first node is unknown before its registration, and would be assigned a second
    // time.
    let Some(cluster_id) = image
        .cluster_id()
        .filter(|_| image.brokers().next().is_some())
    else {
        return Err(Error::InvalidRequest {
            reason: "the cluster is not formed yet; try again".into(),
        });
    };
    let joined = |node| Joined { node, cluster_id };
    check_address(image, request)?;
    let registered = image
        .brokers()
        .find(|broker| broker.directory == request.directory)
        .map(|broker| broker.id);
    let assigned = image
        .nodes()
        .iter()
        .find(|(_, directory)| **directory == request.directory);
    if let Some(node) = assigned.map(|(node, _)| *node).or(registered) {
        if let Some(wanted) = request.node.filter(|wanted| *wanted != node) {
            let reason = format!(
                "this data folder has joined as node {node}, not {wanted}; start it without --node-id"
            );
            return Err(Error::InvalidRequest { reason });
        }
        return Ok(Decision::unchanged(joined(node)));
    }
    let node = replaced_id(image, request).map_or_else(|| free_id(image, request.node), Ok)?;
    let mut records = begin_several_nodes(image);
    records.push(Record::Node {
        node,
        directory: request.directory,
    });
    Ok(Decision::new(records, joined(node)))
}

/// Records to write before the first record about a second node.
pub(crate) fn begin_several_nodes(image: &Image) -> Vec<Record> {
    if image.is_spread() || image.cluster_id().is_none() {
        return Vec::new();
    }
    let owners = crate::owners::keep_current(image);
    [Record::Spread {}].into_iter().chain(owners).collect()
}

/// Returns the id of the node whose place a new data folder takes: a stopped or removed one with the
/// requested id, or a stopped one with the same address. The address alone is not enough if that
/// node has the only complete copy of a partition, because its disk may come back.
fn replaced_id(image: &Image, request: &Join) -> Option<BrokerId> {
    if let Some(wanted) = request.node {
        let is_vacant = image
            .broker(wanted)
            .map_or(image.is_removed(wanted), |broker| broker.fenced);
        return is_vacant.then_some(wanted);
    }
    let former = image
        .brokers()
        .find(|broker| broker.fenced && has_address(broker, request))?;
    crate::brokers::unregister(image, former.id)
        .is_ok()
        .then_some(former.id)
}

/// Returns the requested id, or the one after the highest. Ids of removed nodes are not assigned
/// again.
fn free_id(image: &Image, wanted: Option<BrokerId>) -> Result<BrokerId, Error> {
    let mut used = image
        .brokers()
        .map(|broker| broker.id)
        .chain(image.nodes().keys().copied());
    let Some(wanted) = wanted else {
        let next = used.map(|id| id.0).max().unwrap_or(0).checked_add(1);
        return next.map(BrokerId).ok_or_else(|| Error::IdsExhausted {
            what: "node ids".into(),
        });
    };
    if used.any(|id| id == wanted) {
        let reason = format!(
            "node id {wanted} is used by another node; start without --node-id to get a free one"
        );
        return Err(Error::InvalidRequest { reason });
    }
    Ok(wanted)
}

fn has_address(broker: &Broker, request: &Join) -> bool {
    broker.listeners.iter().any(|listener| {
        listener.name == CLUSTER_LISTENER
            && format!("{}:{}", listener.host, listener.port) == request.cluster_address
    })
}

fn check_address(image: &Image, request: &Join) -> Result<(), Error> {
    let other = image.brokers().find(|broker| {
        !broker.fenced && broker.directory != request.directory && has_address(broker, request)
    });
    other.map_or(Ok(()), |other| {
        Err(Error::AddressInUse {
            broker: other.id,
            address: request.cluster_address.clone(),
        })
    })
}
