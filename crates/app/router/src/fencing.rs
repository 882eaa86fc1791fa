//! Refuses the writes of a node that has lost a deployment. The sender checks its own metadata, and
//! the leader checks again, because a node that was paused or cut off has old metadata.

use crate::error::unavailable;
use crate::{Failure, Router};
use millstream_metadata::owners::Ownership;
use millstream_task::Error;
use millstream_types::ErrorKind;
use std::sync::Arc;

impl Router {
    /// Returns a router for the tasks of a deployment, whose writes carry the owner epoch.
    #[must_use]
    pub fn for_owner(&self, ownership: Ownership) -> Self {
        Self(self.0.clone(), Some(Arc::new(ownership)), self.2)
    }

    /// Returns the ownership for a write of this router, unless it has ended.
    pub(crate) fn sender(&self) -> Result<Option<Ownership>, Error> {
        self.check_sender(self.1.as_deref())?;
        Ok(self.1.as_deref().cloned())
    }

    /// Checks the ownership against the controller's metadata, for a write without a leader.
    pub(crate) async fn confirm_sender(&self) -> Result<(), Error> {
        if self.1.is_some() && self.quorum.image().is_spread() {
            self.quorum.catch_up().await.map_err(unavailable)?;
        }
        self.sender().map(drop)
    }

    pub(crate) fn check_sender(&self, sender: Option<&Ownership>) -> Result<(), Failure> {
        let image = self.quorum.image();
        let Some(Ownership { key, owner }) = sender.filter(|one| !one.is_current(&image)) else {
            return Ok(());
        };
        let message = format!(
            "node {} does not own the {} {:?} in epoch {}",
            owner.node, key.kind, key.name, owner.epoch
        );
        if owner.epoch > image.owner_epoch() {
            // This node has the older metadata.
            return Err(Failure::Refused(unavailable(message)));
        }
        Err(Error::new(ErrorKind::Fenced, message).into())
    }
}
