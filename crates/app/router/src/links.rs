//! Connections to the other nodes: one for each node and lane, each with a byte budget.

use crate::wire::{self, Request};
use crate::{Call, Failure, Lane};
use bytes::Bytes;
use millstream_metadata::{CLUSTER_LISTENER, Image};
use millstream_peer::{Client, Error as PeerError};
use millstream_quorum::Handle as Quorum;
use millstream_runtime::Tasks;
use millstream_task::Error;
use millstream_types::{BrokerId, ErrorKind};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Semaphore, oneshot};

/// Bytes of the open calls of one connection, with their expected answers. Further calls wait.
const BUDGET_BYTES: u32 = 32 << 20;
/// Smallest charge for a call. It keeps the open calls below the number that `peer` runs at once.
const CALL_BYTES_MIN: u32 = 64 << 10;

pub(crate) struct Links {
    client: Client,
    tasks: Tasks,
    /// Runtime of the sockets. Queries call from compute threads.
    io: tokio::runtime::Handle,
    open: Mutex<BTreeMap<(BrokerId, Lane), Arc<Link>>>,
}

struct Link {
    client: Client,
    budget: Semaphore,
}

/// Returns the address of a node's cluster listener.
#[must_use]
pub fn cluster_address(image: &Image, node: BrokerId) -> Option<String> {
    let mut listeners = image.broker(node)?.listeners.iter();
    let listener = listeners.find(|listener| listener.name == CLUSTER_LISTENER)?;
    Some(format!("{}:{}", listener.host, listener.port))
}

impl Links {
    pub fn new(client: &Client, tasks: &Tasks) -> Self {
        Self {
            client: client.clone(),
            tasks: tasks.clone(),
            io: tokio::runtime::Handle::current(),
            open: Mutex::default(),
        }
    }

    pub async fn call<C: Call>(
        &self,
        quorum: &Quorum,
        node: BrokerId,
        call: &C,
    ) -> Result<C::Answer, Failure> {
        let internal = |reason| Error::new(ErrorKind::Internal, reason);
        let address = cluster_address(&quorum.image(), node)
            .ok_or_else(|| Failure::unreachable(node, "its address is unknown"))?;
        let applied = quorum.applied_index();
        let request = wire::encode(&Request { applied, call }, call.batches()).map_err(internal)?;
        let message = match self.send(node, address, call, request).await {
            Ok(Ok(message)) => message,
            Ok(Err(error @ PeerError::Lost { .. })) => return Err(Failure::lost(node, error)),
            // The errors of a call that has run are inside its answer.
            Ok(Err(error)) => return Err(Failure::unreachable(node, error)),
            Err(_) => return Err(Failure::lost(node, "this node is stopping")),
        };
        let (outcome, batches): (Result<C::Answer, Failure>, _) =
            wire::decode(message).map_err(internal)?;
        let mut answer = outcome?;
        if let Some(field) = C::answer_batches(&mut answer) {
            *field = batches;
        }
        Ok(answer)
    }

    /// Runs a task on the I/O threads until the node stops.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let _entered = self.io.enter();
        self.tasks.spawn_until_stopped(name, task);
    }

    /// Sends a request from a task of its own, so that the call is charged exactly while it is
    /// open: also if its caller is cancelled, or is a query that waits for a slow client.
    fn send<C: Call>(
        &self,
        node: BrokerId,
        address: String,
        call: &C,
        request: Bytes,
    ) -> oneshot::Receiver<Result<Bytes, PeerError>> {
        let link = self.link(node, C::LANE);
        let bytes = u32::try_from(request.len().saturating_add(call.answer_bytes()));
        let charge = bytes
            .unwrap_or(u32::MAX)
            .clamp(CALL_BYTES_MIN, BUDGET_BYTES);
        let (mut answer, answered) = oneshot::channel();
        self.spawn("call to a node", async move {
            let _permit = tokio::select! {
                biased;
                () = answer.closed() => return,
                permit = link.budget.acquire_many(charge) => permit,
            };
            let outcome = link
                .client
                .call(&address, C::API, request, C::TIMEOUT)
                .await;
            // The caller may have given up.
            let _ = answer.send(outcome);
        });
        answered
    }

    fn link(&self, node: BrokerId, lane: Lane) -> Arc<Link> {
        let new = || {
            Arc::new(Link {
                client: self.client.separate(),
                budget: Semaphore::new(BUDGET_BYTES as usize),
            })
        };
        self.open
            .lock()
            .entry((node, lane))
            .or_insert_with(new)
            .clone()
    }
}
