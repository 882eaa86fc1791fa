//! An operation that runs on the node that has its partition or group.

use crate::{Failure, Router};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// Kind of calls that share a connection and a byte budget. The quorum uses none of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    Reads,
    Appends,
    Waits,
    Control,
}

/// An operation with its arguments. Its number and its JSON are part of the protocol between nodes.
pub trait Call: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Number of the call, from [`crate::CALLS`].
    const API: u16;
    /// Set if neither a second run nor a late one does harm.
    const IS_REPEATABLE: bool;
    const LANE: Lane = Lane::Control;
    /// Longest wait for another node's answer. The default exceeds the limits of a local write.
    const TIMEOUT: Duration = Duration::from_secs(45);

    type Answer: Serialize + DeserializeOwned + Send;

    /// Runs the operation on `node`, which is this process.
    fn run(&self, node: &Router) -> impl Future<Output = Result<Self::Answer, Failure>> + Send;

    /// Record batches of the request, which travel beside the JSON.
    fn batches(&self) -> &[Bytes] {
        &[]
    }

    /// Puts [`Call::batches`] back into a decoded request.
    fn set_batches(&mut self, _batches: Vec<Bytes>) {}

    /// Record batches of the answer, which travel beside the JSON.
    fn answer_batches(_answer: &mut Self::Answer) -> Option<&mut Vec<Bytes>> {
        None
    }

    /// Expected size of these batches, for the byte budget.
    fn answer_bytes(&self) -> usize {
        0
    }
}
