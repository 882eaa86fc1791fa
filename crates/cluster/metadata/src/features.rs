//! Feature levels: the records and calls that all nodes of a cluster understand.
//!
//! A cluster at [`LEVEL_HOME`] may have nodes of the previous version. They can't reach partitions
//! on other nodes, so one node, the home, has to lead all partitions until the last of them is
//! upgraded.

use crate::{Decision, Error, Image, Record};
use millstream_types::{BrokerEpoch, BrokerId};
use std::cmp::Reverse;

/// A single node. All versions can read its records.
pub const LEVEL_SINGLE_NODE: i16 = 1;
/// Several nodes, of which one leads all partitions and runs all deployments.
pub const LEVEL_HOME: i16 = 2;
/// Leaders and deployments on all nodes.
pub const LEVEL_SPREAD: i16 = 3;
/// Replicas move between nodes.
pub const LEVEL_MOVES: i16 = 4;
/// Highest level that this version supports.
pub const LEVEL_SUPPORTED: i16 = LEVEL_MOVES;

/// Raises the level to [`LEVEL_SUPPORTED`] if the registration of every broker is among
/// `upgraded`. Returns whether the level has changed.
#[must_use]
pub fn raise(image: &Image, upgraded: &[(BrokerId, BrokerEpoch)]) -> Decision<bool> {
    let is_complete = image
        .brokers()
        .all(|broker| upgraded.contains(&(broker.id, broker.epoch)));
    if !is_complete || image.feature_level() >= LEVEL_SUPPORTED {
        return Decision::unchanged(false);
    }
    Decision::new(highest_level(image), true)
}

/// Records to write before the first record about a second node.
pub(crate) fn begin_several_nodes(image: &Image) -> Vec<Record> {
    match image.feature_level() {
        LEVEL_SINGLE_NODE => highest_level(image),
        _ => Vec::new(),
    }
}

/// Checks that a broker can read the records of its cluster.
pub(crate) fn check_supported(
    image: &Image,
    broker: BrokerId,
    supported: i16,
) -> Result<(), Error> {
    // Versions that name no level support the second one.
    let supported = supported.max(LEVEL_HOME);
    let level = image.feature_level();
    if supported >= level {
        return Ok(());
    }
    Err(Error::InvalidRequest {
        reason: format!(
            "node {broker} supports feature level {supported}, but its cluster uses level {level}; run the version of Millstream that the other nodes run"
        ),
    })
}

/// Returns the successor of a fenced [`Image::legacy_home`]: the running broker that can lead most
/// partitions.
pub(crate) fn next_home(image: &Image) -> Option<BrokerId> {
    image.legacy_home().filter(|home| !image.is_alive(*home))?;
    let rank = |broker: &BrokerId| {
        let partitions = image.topics().flat_map(|topic| &topic.partitions);
        let usable = partitions.filter(|one| one.replicas.len() > 1 && one.is_eligible(*broker));
        (usable.count(), Reverse(*broker))
    };
    let running = image.brokers().filter(|broker| !broker.fenced);
    running.map(|broker| broker.id).max_by_key(rank)
}

fn highest_level(image: &Image) -> Vec<Record> {
    let level = image.cluster_id().map(|cluster_id| Record::Cluster {
        cluster_id,
        feature_level: LEVEL_SUPPORTED,
    });
    level
        .into_iter()
        .chain(crate::owners::keep_current(image))
        .chain(crate::reassignment::keep_factors(image))
        .collect()
}
