//! Producer ids: the controller allocates blocks, and each broker assigns the ids of its blocks.

use crate::Error;
use millstream_types::ProducerId;
use std::ops::Range;

/// A range of ids that only this broker assigns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdBlock(Range<i64>);

impl IdBlock {
    /// Creates the block of the half-open range `ids`.
    #[must_use]
    pub const fn new(ids: Range<i64>) -> Self {
        Self(ids)
    }
}

/// Unassigned ids of this broker. Ids that are left at a restart are lost; no id is assigned twice.
#[derive(Debug)]
pub struct ProducerIds {
    left: Range<i64>,
}

impl ProducerIds {
    /// Creates an empty set, which needs a block before the first [`ProducerIds::take`].
    #[must_use]
    pub const fn new() -> Self {
        Self { left: 0..0 }
    }

    /// Assigns the next id.
    ///
    /// # Errors
    /// `IdsExhausted` if the broker needs another block.
    pub fn take(&mut self) -> Result<ProducerId, Error> {
        self.left.next().map(ProducerId).ok_or(Error::IdsExhausted)
    }

    /// Continues with the ids of `block`. Unassigned ids of the previous block are lost.
    pub fn refill(&mut self, block: IdBlock) {
        self.left = block.0;
    }
}

impl Default for ProducerIds {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_gives_each_id_once_and_then_asks_for_another() {
        let mut ids = ProducerIds::new();
        assert_eq!(ids.take(), Err(Error::IdsExhausted));
        ids.refill(IdBlock::new(1000..1002));
        assert_eq!(ids.take(), Ok(ProducerId(1000)));
        assert_eq!(ids.take(), Ok(ProducerId(1001)));
        assert_eq!(ids.take(), Err(Error::IdsExhausted));
    }
}
