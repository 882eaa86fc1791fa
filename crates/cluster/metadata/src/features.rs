//! Feature levels: the records and calls that all nodes of a cluster understand.
//!
//! A version that adds a kind of record or call raises [`LEVEL_SUPPORTED`], and uses the addition
//! only when [`Image::feature_level`] has reached that level. A release with a new format of the
//! data folder deletes these checks, because all its clusters are new.

use crate::{Decision, Error, Image, Record};
use millstream_types::{BrokerEpoch, BrokerId};

/// Highest level that this version supports, and the level of a new cluster.
pub const LEVEL_SUPPORTED: i16 = 2;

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
    let level = image.cluster_id().map(|cluster_id| Record::Cluster {
        cluster_id,
        feature_level: LEVEL_SUPPORTED,
    });
    Decision::new(Vec::from_iter(level), true)
}

/// Checks that a broker can read the records of its cluster.
pub(crate) fn check_supported(
    image: &Image,
    broker: BrokerId,
    supported: i16,
) -> Result<(), Error> {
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
