//! Reads of the metadata that a majority confirms: Raft's read index (section 6.4 of Ongaro's
//! dissertation).
//!
//! A decision without records does not serve this purpose, because a controller that is cut off
//! answers it from its own image.

use crate::Handle;
use crate::rpc::forward::ControllerLocation;
use crate::rpc::wire;
use bytes::Bytes;
use millstream_peer::Api;
use millstream_types::{LeaderEpoch, TopicPartition};
use openraft::ReadPolicy;
use std::time::Duration;

/// Timeout for the controller's answer, and for applying the log up to the read index.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Handle {
    /// Returns whether a majority of the voters confirms that this node leads `partition` in
    /// `epoch`.
    pub async fn confirm_leadership(&self, partition: TopicPartition, epoch: LeaderEpoch) -> bool {
        if let Err(error) = self.catch_up().await {
            tracing::debug!(error, "no majority has confirmed the metadata of this node");
            return false;
        }
        self.image()
            .partition(partition)
            .is_some_and(|state| state.leader == self.node_id() && state.leader_epoch == epoch)
    }

    /// Returns a log index that covers every committed entry, after a majority has confirmed this
    /// node as the controller.
    pub(crate) async fn read_index(&self) -> Result<u64, String> {
        let confirmed = self
            .shared()
            .raft
            .get_read_linearizer(ReadPolicy::ReadIndex)
            .await;
        Ok(confirmed
            .map_err(|error| error.to_string())?
            .read_log_id()
            .index())
    }

    /// Waits until the image has every entry that was committed before this call.
    ///
    /// # Errors
    /// No majority has answered in time.
    pub async fn catch_up(&self) -> Result<(), String> {
        let index = match self
            .known_controller()
            .ok_or("this node knows no controller")?
        {
            ControllerLocation::Here => self.read_index().await?,
            ControllerLocation::At(address) => {
                let answer = self
                    .shared()
                    .config
                    .peers
                    .call(&address, Api::ReadIndex, Bytes::new(), TIMEOUT)
                    .await;
                wire::from_json(&answer.map_err(|error| error.to_string())?)?
            }
        };
        self.wait_applied(index, TIMEOUT)
            .await
            .map_err(|error| error.to_string())
    }
}
