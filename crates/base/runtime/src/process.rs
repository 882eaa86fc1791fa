//! The port through which a simulation runs several nodes on one thread.
//!
//! A simulated *process* owns tasks and sockets, so that the simulation can pause it, kill it or cut
//! it off. The thread knows the process whose task it polls, and new tasks and sockets belong to
//! that one. It is no field of [`crate::Runtime`], because the Raft library spawns without a context.

use crate::{ListenSocket, Socket};
use async_trait::async_trait;
use futures::future::BoxFuture;
use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use tokio::sync::oneshot;

thread_local! {
    static CURRENT: RefCell<Option<Arc<dyn SimProcess>>> = const { RefCell::new(None) };
}

/// A simulated process. Addresses have the form `HOST:PORT`.
#[async_trait]
pub trait SimProcess: Send + Sync {
    /// Returns a future that polls `task` while the process runs, and drops it when the process dies.
    fn adopt(
        self: Arc<Self>,
        name: &'static str,
        task: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()>;

    fn listen(&self, address: &str) -> io::Result<ListenSocket>;

    async fn connect(&self, address: &str) -> io::Result<Socket>;
}

/// Sets the process that this thread runs, and returns the previous one.
pub fn switch_process(process: Option<Arc<dyn SimProcess>>) -> Option<Arc<dyn SimProcess>> {
    CURRENT.replace(process)
}

/// Returns the process that this thread runs, or `None` outside a simulation.
#[must_use]
pub fn current_process() -> Option<Arc<dyn SimProcess>> {
    CURRENT.try_with(|current| current.borrow().clone()).ok()?
}

/// Gives a task that is about to be spawned to the current process, if there is one. The task of a
/// process that has died never returns.
pub fn in_current_process<T: Send + 'static>(
    name: &'static str,
    task: BoxFuture<'static, T>,
) -> BoxFuture<'static, T> {
    let Some(process) = current_process() else {
        return task;
    };
    let (sender, mut output) = oneshot::channel();
    let adopted = process.adopt(name, Box::pin(async { drop(sender.send(task.await)) }));
    Box::pin(async move {
        adopted.await;
        if let Ok(output) = output.try_recv() {
            return output;
        }
        std::future::pending().await
    })
}
