//! Answers the calls of other nodes. A request for a partition that this node does not lead is
//! refused, never passed on.

use super::wire::{self, Call, Request, WireError};
use crate::error::Error;
use crate::handle::Handle;
use crate::port::Nodes;
use bytes::Bytes;
use serde::Serialize;

impl Handle {
    /// Port to the other nodes.
    #[must_use]
    pub fn nodes(&self) -> &dyn Nodes {
        &*self.inner.remote.nodes
    }

    /// Answers a [`crate::COORDINATOR_CALL`] or a [`crate::MARKER_CALL`].
    ///
    /// # Errors
    /// The call is malformed. Errors of its request are part of the answer.
    pub async fn serve_node(&self, body: &[u8]) -> Result<Bytes, String> {
        let Call { stamp, request } = wire::decode(body)?;
        match request {
            Request::Join(producer, partitions) => {
                answer(self.join_here(&producer, &partitions).await)
            }
            Request::JoinAsAdmin(producer, partitions) => {
                answer(self.join_as_admin_here(&producer, &partitions).await)
            }
            Request::Init { id, timeout_ms } => {
                answer(self.init_here(stamp.sender, &id, timeout_ms).await)
            }
            Request::Abort { id } => answer(self.abort_here(stamp.sender, &id).await),
            Request::CommitOffsets(producer, offsets) => {
                answer(self.commit_offsets_here(&producer, offsets).await)
            }
            Request::Commit(producer) => answer(self.commit_here(&producer).await),
            Request::CommitDurably(producer) => answer(self.commit_durably_here(&producer).await),
            Request::Participants(step, partitions) => {
                answer(self.inner.markers.serve(stamp, step, &partitions).await)
            }
            Request::ChangeShare(key, change) => {
                answer(self.serve_share_change(stamp, &key.into(), change).await)
            }
            Request::ReadShare { key, leader_epoch } => {
                answer(self.read_share(&key.into(), leader_epoch).await)
            }
            Request::ShareSummary(key) => answer(self.share_summary(&key.into())),
        }
    }
}

fn answer(result: Result<impl Serialize, Error>) -> Result<Bytes, String> {
    wire::encode(&result.map_err(WireError::from))
}
