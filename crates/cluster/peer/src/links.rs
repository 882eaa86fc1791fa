//! Connections to the other nodes by their ids: one for each node and kind of call, each with a
//! byte budget.

use crate::api::LinkKind;
use crate::{Channel, Client, Error, Request, Stream, Transport};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_runtime::Tasks;
use millstream_types::BrokerId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

/// Bytes of the open calls of one connection, with their expected answers. Further calls wait for
/// room, at most for as long as for an answer.
const BUDGET_BYTES: u32 = 32 << 20;
/// Smallest charge for a call. It keeps the open calls below the number that a node runs at once.
const CALL_BYTES_MIN: u32 = 64 << 10;

/// Port to the metadata on this node.
pub trait Members: Send + Sync + 'static {
    /// Returns the address of a node's cluster listener.
    fn address(&self, node: BrokerId) -> Option<String>;

    /// Index of the last entry that this node has applied.
    fn applied_index(&self) -> u64;
}

/// The [`Transport`] of a node.
pub struct Links {
    client: Client,
    members: Box<dyn Members>,
    tasks: Tasks,
    /// Runtime of the sockets. Queries call from compute threads.
    io: tokio::runtime::Handle,
    budgets: Mutex<HashMap<(BrokerId, LinkKind), Arc<Semaphore>>>,
}

impl Links {
    /// Creates the links. Their connections run on the tokio runtime of the caller.
    #[must_use]
    pub fn new(client: &Client, tasks: &Tasks, members: Box<dyn Members>) -> Arc<Self> {
        Arc::new(Self {
            client: client.separate(),
            members,
            tasks: tasks.clone(),
            io: tokio::runtime::Handle::current(),
            budgets: Mutex::default(),
        })
    }

    /// Opens a byte stream to a node.
    ///
    /// # Errors
    /// The node has no address, can't be reached or refuses.
    pub async fn open(&self, node: BrokerId, channel: Channel) -> Result<Stream, Error> {
        let address = self.members.address(node).ok_or(Error::NoAddress)?;
        self.client.open(&address, channel).await
    }

    /// Runs a task on the I/O threads until the node stops.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let _entered = self.io.enter();
        self.tasks.spawn_until_stopped(name, task);
    }

    fn budget(&self, node: BrokerId, kind: LinkKind) -> Arc<Semaphore> {
        let new = || Arc::new(Semaphore::new(BUDGET_BYTES as usize));
        let mut budgets = self.budgets.lock();
        budgets.entry((node, kind)).or_insert_with(new).clone()
    }
}

#[async_trait]
impl Transport for Links {
    fn applied_index(&self) -> u64 {
        self.members.applied_index()
    }

    /// Sends the request from a task of its own, so that the call is charged exactly while it is
    /// open: also if its caller is cancelled, or is a query that waits for a slow client.
    async fn send(&self, node: BrokerId, request: Request) -> Result<Bytes, Error> {
        let address = self.members.address(node).ok_or(Error::NoAddress)?;
        let stopping = Error::Lost {
            address: address.clone(),
            reason: "this node is stopping".to_owned(),
        };
        let client = self.client.clone();
        let budget = self.budget(node, request.api.link());
        let bytes = u32::try_from(request.body.len().saturating_add(request.answer_bytes));
        let charge = bytes
            .unwrap_or(u32::MAX)
            .clamp(CALL_BYTES_MIN, BUDGET_BYTES);
        let (mut answer, answered) = oneshot::channel();
        self.spawn("call to a node", async move {
            let limit = request.timeout;
            let permit = tokio::select! {
                biased;
                () = answer.closed() => return,
                permit = timeout(limit, budget.acquire_many(charge)) => permit,
            };
            let outcome = if permit.is_ok() {
                client
                    .call(&address, request.api, request.body, limit)
                    .await
            } else {
                let reason = "too many calls wait for its answers".to_owned();
                Err(Error::Unreachable { address, reason })
            };
            // The caller may have given up.
            let _ = answer.send(outcome);
        });
        answered.await.unwrap_or(Err(stopping))
    }
}
