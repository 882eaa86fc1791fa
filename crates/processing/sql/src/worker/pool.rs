//! The worker processes of a node. A worker runs one statement at a time, so a death has one cause.

use super::files::QueryFiles;
use super::process::{Process, Setup};
use super::services::Services;
use super::{Link, Message};
use crate::key_lookup::KeyLookups;
use crate::memory_pool::{QueryPool, SharedMemory};
use crate::{Engine, Error, Limits, Session};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool};
use millstream_os::{anonymous_bytes, cpu_time};
use millstream_runtime::{Runtime, Tasks};
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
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
/// Interval of the checks of workers that run without end.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// Starts workers on demand, and keeps the idle ones for a while.
pub(crate) struct Workers {
    runtime: Runtime,
    /// The node's I/O threads, which serve the sockets.
    io: Handle,
    limits: Limits,
    memory: SharedMemory,
    /// Idle workers with the end of their last statement, oldest first.
    idle: Mutex<Vec<(Duration, Arc<Process>)>>,
    /// Workers of streams and views. A task watches them while there are any.
    continuous: Mutex<Vec<Weak<Process>>>,
    /// Limits the calls that are not queries, and so have no slot.
    pub(super) calls: Semaphore,
    /// Limits the parts of distributed queries.
    pub(crate) parts: Semaphore,
    pub(super) lookups: KeyLookups,
}

/// Exclusive use of a worker. Dropping it cancels the worker's statement.
pub(crate) struct Worker {
    process: Arc<Process>,
    /// Tasks that serve this lease.
    tasks: Tasks,
    /// `None` for a worker outside the pool.
    pool: Option<Arc<Workers>>,
}

impl Workers {
    pub(crate) fn new(runtime: Runtime, limits: Limits) -> Arc<Self> {
        let workers = Arc::new(Self {
            runtime: runtime.clone(),
            io: Handle::current(),
            parts: Semaphore::new(limits.queries_max),
            calls: Semaphore::new(limits.queries_max),
            limits,
            memory: SharedMemory::default(),
            lookups: KeyLookups::default(),
            idle: Mutex::default(),
            continuous: Mutex::default(),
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
        let user = session.as_ref().and_then(|one| one.access.claimant());
        self.lease_for(engine, session, user.map(|one| one.user))
    }

    /// Like [`Self::lease`], and counts the worker's memory for `user`.
    pub(crate) fn lease_for(
        self: &Arc<Self>,
        engine: &Engine,
        session: Option<Session>,
        user: Option<String>,
    ) -> Result<Worker, Error> {
        let _io = self.io.enter();
        let idle = std::iter::from_fn(|| self.idle.lock().pop())
            .find(|(_, process)| process.link.failure().is_none());
        let process = match idle {
            Some((_, process)) => process,
            None => self.start(self.limits.clone(), true)?,
        };
        let mut worker = Worker::new(process, engine, session)?;
        worker.pool = Some(self.clone());
        let counted = self
            .clone()
            .count_memory(worker.process.clone(), user, engine.shared()?);
        worker
            .tasks
            .spawn_until_stopped("count the memory of an SQL worker", counted);
        Ok(worker)
    }

    /// Starts a worker with its own memory limit, which ends with its lease.
    pub(crate) fn dedicated(
        &self,
        engine: &Engine,
        memory_bytes_max: usize,
    ) -> Result<Worker, Error> {
        let _io = self.io.enter();
        let limits = Limits {
            memory_bytes_max,
            spill_bytes_max: 0,
            ..self.limits.clone()
        };
        Worker::new(self.start(limits, false)?, engine, None)
    }

    /// Starts the worker of a stream or view, which ends with its lease. Beyond the memory of a
    /// query, it gets room for the state and for its uncommitted changes.
    pub(crate) fn continuous(
        self: &Arc<Self>,
        engine: &Engine,
        state_bytes: usize,
    ) -> Result<Worker, Error> {
        let _io = self.io.enter();
        let wanted = state_bytes
            .saturating_mul(2)
            .saturating_add(self.limits.memory_bytes_max);
        let worker = self.dedicated(engine, wanted.min(self.total_bytes_max()))?;
        let mut continuous = self.continuous.lock();
        if continuous.is_empty() {
            self.runtime
                .tasks
                .spawn_until_stopped("limit the memory of views", self.clone().limit_continuous());
        }
        continuous.push(Arc::downgrade(&worker.process));
        Ok(worker)
    }

    /// Awaits a call, and kills its worker at the time limit. Only CPU time counts, so that neither a
    /// loaded machine nor a wait for input ends a continuous query.
    pub(crate) async fn within_cpu_time(
        &self,
        worker: &Worker,
        call: impl Future<Output = Result<Message, Error>>,
    ) -> Result<Message, Error> {
        let overdue = async {
            let mut first = None;
            loop {
                self.runtime.clock.sleep(WATCH_INTERVAL).await;
                if let Some(used) = cpu_time(worker.process.id)
                    && used.saturating_sub(*first.get_or_insert(used)) > self.limits.time_max
                {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            answer = call => answer,
            () = overdue => {
                let limit_ms = self.limits.time_max.as_millis();
                Err(kill(&worker.process, format!(
                    "the query computed for more than {limit_ms} ms on one batch; simplify it, or raise sql.time.ms"
                )))
            }
        }
    }

    pub(super) fn total_bytes_max(&self) -> usize {
        self.limits
            .total_memory_bytes_max
            .max(self.limits.memory_bytes_max)
    }

    /// Returns whether a worker was killed because all workers of streams and views were too large.
    pub(super) fn is_common_limit(&self, death: &Error) -> bool {
        matches!(death, Error::Service { message, .. } if *message == self.common_limit_message())
    }

    fn common_limit_message(&self) -> String {
        let limit = self.total_bytes_max();
        format!(
            "the streams and views of the node together need more than {limit} bytes of memory, and this one is the largest; raise sql.memory.total.bytes"
        )
    }

    /// Kills the largest workers of streams and views while all of them together exceed their limit.
    async fn limit_continuous(self: Arc<Self>) {
        let limit = self.total_bytes_max();
        loop {
            self.runtime.clock.sleep(WATCH_INTERVAL).await;
            let mut continuous = self.continuous.lock();
            continuous.retain(|one| {
                one.upgrade()
                    .is_some_and(|one| one.link.failure().is_none())
            });
            if continuous.is_empty() {
                return;
            }
            let living = continuous.iter().filter_map(Weak::upgrade);
            let mut sizes =
                Vec::from_iter(living.map(|one| (anonymous_bytes(one.id).unwrap_or(0), one)));
            sizes.sort_by_key(|(bytes, _)| *bytes);
            let mut total = 0;
            for (bytes, process) in sizes {
                total += bytes;
                if total > limit {
                    kill(&process, self.common_limit_message());
                }
            }
        }
    }

    fn start(&self, limits: Limits, is_pooled: bool) -> Result<Arc<Process>, Error> {
        let started = Process::start(&Setup { limits, is_pooled }, self.runtime.tasks.child());
        started.map(Arc::new).map_err(|error| Error::Service {
            kind: ErrorKind::Unavailable,
            message: format!("a worker process for SQL can't be started: {error}; check the node's limits of processes, open files and memory"),
        })
    }

    /// Counts a worker against the memory of all queries, and kills it if it grows beyond that, or
    /// if it spills while the log needs the disk.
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
            let resident = anonymous_bytes(process.id).unwrap_or(0);
            let bytes = resident.saturating_sub(IDLE_BYTES_MAX);
            if let Err(error) = reservation.try_resize(bytes.min(self.limits.memory_bytes_max)) {
                process.link.fail(engine.context().explain(error));
                return process.tasks.stop();
            }
            let services = process.services.lock().clone();
            if services.is_some_and(|one| one.spills.load(Ordering::Relaxed))
                && let Err(error) = crate::spill::check_room(&engine).await
            {
                process.link.fail(error);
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
        if is_idle && anonymous_bytes(process.id).unwrap_or(0) <= IDLE_BYTES_MAX {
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
            files: QueryFiles::new(engine, session.as_ref()),
            session,
            tasks: tasks.clone(),
            spills: false.into(),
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

/// Kills a worker that has exceeded a limit, and returns the error of its calls.
fn kill(process: &Process, message: String) -> Error {
    let error = Error::Service {
        kind: ErrorKind::Exhausted,
        message,
    };
    process.link.fail(error.clone());
    process.tasks.stop();
    error
}
