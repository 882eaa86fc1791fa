//! The worker processes of a node. A worker runs one statement at a time, so a death has one cause.

use super::process::{Process, Setup, status_bytes};
use super::services::Services;
use super::{Link, Message};
use crate::memory_pool::{QueryPool, SharedMemory};
use crate::{Engine, Error, Limits, Session};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool};
use millstream_runtime::{Runtime, Tasks};
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// A worker that has not stopped its statement after this time is killed.
const CANCEL_TIME_MAX: Duration = Duration::from_secs(1);
/// A worker ends after this time without a statement.
const IDLE_TIME_MAX: Duration = Duration::from_secs(60);
/// A worker that keeps more memory than this after a statement ends, which returns the memory.
const IDLE_BYTES_MAX: usize = 96 << 20;
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(50);
const RESIDENT: &str = "RssAnon:";

/// Starts workers on demand, and keeps the idle ones for a while.
pub(crate) struct Workers {
    runtime: Runtime,
    /// The node's I/O threads, which serve the sockets.
    io: Handle,
    limits: Limits,
    memory: SharedMemory,
    /// Idle workers with the end of their last statement, oldest first.
    idle: Mutex<Vec<(Duration, Arc<Process>)>>,
    /// Limits the calls that are not queries, and so have no slot.
    pub(super) calls: Semaphore,
}

/// Exclusive use of a worker. Dropping it cancels the worker's statement.
pub(crate) struct Worker {
    process: Arc<Process>,
    /// Tasks that serve this lease.
    tasks: Tasks,
    /// `None` for a dedicated worker.
    pool: Option<Arc<Workers>>,
}

impl Workers {
    pub(crate) fn new(runtime: Runtime, limits: Limits) -> Arc<Self> {
        let workers = Arc::new(Self {
            runtime: runtime.clone(),
            io: Handle::current(),
            calls: Semaphore::new(limits.queries_max),
            limits,
            memory: SharedMemory::default(),
            idle: Mutex::default(),
        });
        let pool = workers.clone();
        runtime
            .tasks
            .spawn_until_stopped("end idle SQL workers", async move {
                loop {
                    pool.runtime.clock.sleep(IDLE_TIME_MAX / 4).await;
                    let now = pool.runtime.clock.elapsed();
                    pool.idle
                        .lock()
                        .retain(|(since, _)| now < *since + IDLE_TIME_MAX);
                }
            });
        workers
    }

    /// Takes an idle worker or starts one. It has the permissions of `session`, or of the node.
    pub(crate) fn lease(
        self: &Arc<Self>,
        engine: &Engine,
        session: Option<Session>,
    ) -> Result<Worker, Error> {
        let _io = self.io.enter();
        let idle = std::iter::from_fn(|| self.idle.lock().pop())
            .find(|(_, process)| process.link.failure().is_none());
        let process = match idle {
            Some((_, process)) => process,
            None => self.start(self.limits.clone(), true)?,
        };
        let user = session.as_ref().and_then(|one| one.access.claimant());
        let mut worker = Worker::new(process, engine, session)?;
        worker.pool = Some(self.clone());
        let counted = self.clone().count_memory(
            worker.process.clone(),
            user.map(|one| one.user),
            engine.shared()?,
        );
        worker
            .tasks
            .spawn_until_stopped("count the memory of an SQL worker", counted);
        Ok(worker)
    }

    /// Starts a worker with its own memory limit, which ends with its lease.
    pub(crate) fn dedicated(
        &self,
        engine: &Engine,
        session: Option<Session>,
        memory_bytes_max: usize,
    ) -> Result<Worker, Error> {
        let _io = self.io.enter();
        let limits = Limits {
            memory_bytes_max,
            ..self.limits.clone()
        };
        Worker::new(self.start(limits, false)?, engine, session)
    }

    fn start(&self, limits: Limits, is_pooled: bool) -> Result<Arc<Process>, Error> {
        let started = Process::start(&Setup { limits, is_pooled }, self.runtime.tasks.child());
        started.map(Arc::new).map_err(|error| Error::Service {
            kind: ErrorKind::Unavailable,
            message: format!("a worker process for SQL can't be started: {error}; check the node's limits of processes, open files and memory"),
        })
    }

    /// Counts a worker against the memory of all queries, and kills it if it grows beyond that.
    async fn count_memory(
        self: Arc<Self>,
        process: Arc<Process>,
        user: Option<String>,
        engine: Arc<Engine>,
    ) {
        let pool: Arc<dyn MemoryPool> = Arc::new(QueryPool::new(&self.limits, &self.memory, user));
        let reservation = MemoryConsumer::new("worker").register(&pool);
        loop {
            self.runtime.clock.sleep(MEMORY_CHECK_INTERVAL).await;
            let resident = status_bytes(process.id, RESIDENT).unwrap_or(0);
            let bytes = resident.saturating_sub(IDLE_BYTES_MAX);
            if let Err(error) = reservation.try_resize(bytes.min(self.limits.memory_bytes_max)) {
                process.link.fail(engine.context().explain(error));
                return process.tasks.stop();
            }
        }
    }

    /// Keeps a worker if it stops its statement in time and is still small.
    async fn take_back(self: Arc<Self>, process: Arc<Process>) {
        let is_idle = tokio::select! {
            answer = process.link.call("reset", Message::default()) => answer.is_ok(),
            () = self.runtime.clock.sleep(CANCEL_TIME_MAX) => false,
        };
        if is_idle && status_bytes(process.id, RESIDENT).unwrap_or(0) <= IDLE_BYTES_MAX {
            self.idle
                .lock()
                .push((self.runtime.clock.elapsed(), process));
        }
    }
}

impl Worker {
    fn new(
        process: Arc<Process>,
        engine: &Engine,
        session: Option<Session>,
    ) -> Result<Self, Error> {
        let tasks = process.tasks.child();
        *process.services.lock() = Some(Arc::new(Services {
            engine: engine.shared()?,
            session,
            tasks: tasks.clone(),
        }));
        Ok(Self {
            process,
            tasks,
            pool: None,
        })
    }

    pub(crate) fn link(&self) -> &Link {
        &self.process.link
    }

    /// Returns the cause of the worker's death, or `None` while it lives.
    pub(crate) fn death(&self) -> Option<Error> {
        self.process.link.failure()
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.process.services.lock().take();
        self.tasks.stop();
        if let Some(pool) = self.pool.as_ref().filter(|_| self.death().is_none()) {
            let _io = pool.io.enter();
            let returned = pool.clone().take_back(self.process.clone());
            pool.runtime
                .tasks
                .spawn_until_stopped("reset an SQL worker", returned);
        }
    }
}
