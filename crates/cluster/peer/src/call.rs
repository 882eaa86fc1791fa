//! Typed calls. Only their encoding is generic: a [`Transport`] sends bytes.

use crate::{Api, Error, envelope};
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use millstream_types::BrokerId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// An operation with its arguments. Its JSON is part of the protocol between nodes.
pub trait Call: Serialize + DeserializeOwned + Send + Sync + 'static {
    const API: Api;
    /// Set if neither a second run nor a late one does harm. This crate never repeats a call.
    const IS_REPEATABLE: bool = false;
    /// Longest wait for another node's answer. The default exceeds the limits of a local write.
    const TIMEOUT: Duration = Duration::from_secs(45);

    type Service: Service;
    type Answer: Serialize + DeserializeOwned + Send;

    /// Runs the operation on `node`, which is in this process.
    fn run(&self, node: &Self::Service) -> impl Future<Output = Outcome<Self>> + Send;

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

/// Part of a node that runs calls.
pub trait Service: Send + Sync + 'static {
    /// Error of its operations. It reaches the calling node unchanged.
    type Error: Serialize + DeserializeOwned + Send;

    /// Runs before each call of another node, with that node's [`Transport::applied_index`].
    fn prepare(&self, _applied: u64) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// Result of an operation that has run.
pub type Outcome<C> = Result<<C as Call>::Answer, <<C as Call>::Service as Service>::Error>;

/// An encoded call.
pub struct Request {
    pub api: Api,
    pub body: Bytes,
    pub timeout: Duration,
    pub answer_bytes: usize,
}

/// Port to the [`crate::Handlers`] of other nodes: [`crate::Links`], or a simulated network.
#[async_trait]
pub trait Transport: Send + Sync + 'static {
    /// Index of the last metadata entry that this node has applied.
    fn applied_index(&self) -> u64 {
        0
    }

    /// Sends a request once, and returns the encoded outcome.
    async fn send(&self, node: BrokerId, request: Request) -> Result<Bytes, Error>;
}

/// Runs a call once on another node. The outer error says why no outcome arrived.
pub fn call<'a, C: Call>(
    transport: &'a dyn Transport,
    node: BrokerId,
    call: &'a C,
) -> BoxFuture<'a, Result<Outcome<C>, Error>> {
    Box::pin(async move {
        let body = envelope::encode(&(transport.applied_index(), call), call.batches());
        let request = Request {
            api: C::API,
            body: body.map_err(Error::Malformed)?,
            timeout: C::TIMEOUT,
            answer_bytes: call.answer_bytes(),
        };
        let message = transport.send(node, request).await?;
        let (mut outcome, batches) =
            envelope::decode::<Outcome<C>>(message).map_err(Error::Malformed)?;
        if let Some(field) = outcome.as_mut().ok().and_then(C::answer_batches) {
            *field = batches;
        }
        Ok(outcome)
    })
}
