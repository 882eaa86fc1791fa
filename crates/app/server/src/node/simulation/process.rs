//! The process of a node: its tasks pause and die together, and run in a random order.

use super::network;
use super::world::{self, HOST, Host};
use async_trait::async_trait;
use futures::future::BoxFuture;
use millstream_runtime::{ListenSocket, SimProcess, Socket, Tasks, switch_process};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker, ready};
use tokio::time::Sleep;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum State {
    #[default]
    Running,
    Paused,
    Dead,
}

#[derive(Default)]
pub struct Process {
    host: Host,
    state: Mutex<State>,
    next_task: AtomicU64,
    wakers: Mutex<BTreeMap<u64, Waker>>,
}

impl Process {
    pub fn new(host: Host) -> Arc<Self> {
        Arc::new(Self {
            host,
            ..Self::default()
        })
    }

    pub fn state(&self) -> State {
        *self.state.lock()
    }

    /// Changes the state, unless the process is dead.
    pub fn set_state(&self, state: State) {
        if ![State::Dead, state].contains(&self.state()) {
            *self.state.lock() = state;
            self.wakers.lock().values().for_each(Waker::wake_by_ref);
        }
    }

    pub fn spawn(self: &Arc<Self>, task: impl Future<Output = ()> + Send + 'static) {
        self.enter(|| Tasks::new().spawn("simulation", task));
    }

    fn enter<T>(self: &Arc<Self>, work: impl FnOnce() -> T) -> T {
        let process = switch_process(Some(self.clone()));
        let host = HOST.replace(self.host);
        let result = work();
        HOST.set(host);
        switch_process(process);
        result
    }
}

#[async_trait]
impl SimProcess for Process {
    fn adopt(
        self: Arc<Self>,
        name: &'static str,
        task: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(Task {
            id: self.next_task.fetch_add(1, Ordering::Relaxed),
            process: self,
            name,
            future: Some(task),
            has_waker: false,
            delay: None,
        })
    }

    fn listen(&self, address: &str) -> io::Result<ListenSocket> {
        Ok(network::listen(address.parse().unwrap()))
    }

    async fn connect(&self, address: &str) -> io::Result<Socket> {
        network::connect(self.host, address.parse().map_err(io::Error::other)?).await
    }
}

struct Task {
    id: u64,
    process: Arc<Process>,
    name: &'static str,
    future: Option<BoxFuture<'static, ()>>,
    has_waker: bool,
    delay: Option<Pin<Box<Sleep>>>,
}

impl Task {
    /// Sometimes lets other tasks go first, because tokio's fixed order would explore little.
    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        match world::below(300) {
            0 => self.delay = Some(Box::pin(tokio::time::sleep(world::up_to(20)))),
            1..40 => {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            _ => {}
        }
        if let Some(delay) = &mut self.delay {
            ready!(delay.as_mut().poll(context));
            self.delay = None;
        }
        Poll::Ready(())
    }
}

impl Future for Task {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let task = self.get_mut();
        if !std::mem::replace(&mut task.has_waker, true) {
            let waker = context.waker().clone();
            task.process.wakers.lock().insert(task.id, waker);
        }
        match task.process.state() {
            State::Dead => return Poll::Ready(()),
            State::Paused => return Poll::Pending,
            State::Running => ready!(task.poll_turn(context)),
        }
        task.process.enter(|| {
            world::trace(task.name, 0);
            task.future.as_mut().unwrap().as_mut().poll(context)
        })
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.process.wakers.lock().remove(&self.id);
        // A destructor can spawn tasks, which must not outlive the process.
        self.process.enter(|| self.future = None);
    }
}
