//! Allocation of producer ids in blocks, so that a broker needs only one request to the controller
//! for many producers.

use crate::{Decision, Error, Image, Record};
use millstream_types::{BrokerEpoch, BrokerId, ProducerId};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Number of producer ids in a block, as in Kafka.
pub const BLOCK_LEN: i64 = 1000;

/// Request for a block of producer ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocateBlock {
    pub broker: BrokerId,
    /// Epoch from the broker's registration.
    pub epoch: BrokerEpoch,
}

/// Allocates a block of unique producer ids to a broker.
///
/// # Errors
/// [`Error::UnknownBroker`], [`Error::StaleBrokerEpoch`], or [`Error::IdsExhausted`] after 2^63
/// ids.
pub fn allocate_block(
    image: &Image,
    broker: BrokerId,
    epoch: BrokerEpoch,
) -> Result<Decision<Range<i64>>, Error> {
    crate::brokers::check_epoch(image, broker, epoch)?;
    let first = image.next_producer_id().0;
    let next = first.checked_add(BLOCK_LEN).ok_or(Error::IdsExhausted {
        what: "producer ids".into(),
    })?;
    Ok(Decision::new(
        vec![Record::ProducerIdBlock {
            broker,
            next: ProducerId(next),
        }],
        first..next,
    ))
}
