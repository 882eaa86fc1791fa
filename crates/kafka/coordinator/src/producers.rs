//! Producer ids for idempotent producers. The controller allocates them in blocks.

use crate::error::Error;
use crate::port::Controller;
use millstream_txn::{IdBlock, ProducerIds};
use millstream_types::ProducerId;
use parking_lot::Mutex;
use std::sync::Arc;

pub(crate) struct ProducerIdSource {
    controller: Arc<dyn Controller>,
    ids: Mutex<ProducerIds>,
    /// Held while the next block is requested, so that other callers wait for it.
    refill: tokio::sync::Mutex<()>,
}

impl ProducerIdSource {
    pub(crate) fn new(controller: Arc<dyn Controller>) -> Self {
        Self {
            controller,
            ids: Mutex::new(ProducerIds::new()),
            refill: tokio::sync::Mutex::new(()),
        }
    }

    /// Drops the rest of the current block.
    pub(crate) fn discard(&self) {
        *self.ids.lock() = ProducerIds::new();
    }

    /// Returns a globally unique producer id.
    pub(crate) async fn next(&self) -> Result<ProducerId, Error> {
        loop {
            if let Ok(id) = self.ids.lock().take() {
                return Ok(id);
            }
            let _turn = self.refill.lock().await;
            // The previous holder of the lock may have fetched a block.
            if let Ok(id) = self.ids.lock().take() {
                return Ok(id);
            }
            let block = self.controller.allocate_producer_ids().await?;
            self.ids.lock().refill(IdBlock::new(block));
        }
    }
}
