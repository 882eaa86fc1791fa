//! The worker processes of a node. A worker runs one statement at a time, so a death has one cause.

use crate::both::calls::catalog_version::SentAnswers;
use crate::both::calls::files::QueryFiles;
use crate::both::calls::lease::{KillSwitch, LEASE_BYTES_MIN, Refusal, StateMemory, UserShares};
use crate::both::calls::link::Link;
use crate::both::calls::message::Message;
use crate::both::calls::protocol::Setup;
use crate::both::index::waiter::Waiter;
use crate::both::key_lookup::KeyLookups;
use crate::node::process::{Grant, Process};
use crate::node::services::Services;
use crate::{Engine, Error, Limits, Session};
use millstream_os::{anonymous_bytes, cpu_time};
use millstream_runtime::{Lease, MemoryUse, Runtime, Shortage, Tasks};
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore};

/// A worker that has not stopped its statement after this time is killed.
const CANCEL_TIME_MAX: Duration = Duration::from_secs(1);
/// A worker ends after this time without a statement.
const IDLE_TIME_MAX: Duration = Duration::from_secs(60);
/// A worker that keeps more memory than this after a statement ends, which returns the memory.
const IDLE_BYTES_MAX: usize = 96 << 20;
/// A worker grows little in this time, and reading its size costs a tenth of the node's work for a
/// small statement.
const SIZE_CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// Interval at which the room on the disk is checked while a query spills.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Shortest time between two checks of the CPU time of a call.
const CPU_CHECK_INTERVAL_MIN: Duration = Duration::from_millis(250);

/// Starts workers on demand, and keeps the idle ones for a while.
pub(crate) struct Workers {
    runtime: Runtime,
    /// The node's I/O threads, which serve the sockets.
    io: Handle,
    limits: Limits,
    shares: Arc<UserShares>,
    /// Idle workers with the end of their last statement, oldest first.
    idle: Mutex<Vec<(Duration, Arc<Process>)>>,
    has_idle: Notify,
    /// Limits the calls that are not queries, and so have no slot.
    pub(crate) calls: Semaphore,
    /// Limits the parts of distributed queries.
    pub(crate) parts: Semaphore,
    pub(crate) lookups: KeyLookups,
}

/// The statement that needs a worker of the pool.
#[derive(Clone)]
pub(crate) struct Demand {
    /// Its permissions, or `None` for those of the node.
    pub(crate) session: Option<Session>,
    /// The user for whose share its memory counts.
    user: Option<String>,
    /// Set for `SHOW QUERIES`, which must also start in a shortage.
    pub(crate) is_urgent: bool,
}

/// Exclusive use of a worker. Dropping it cancels the worker's statement.
pub(crate) struct Worker {
    process: Arc<Process>,
    /// Tasks that serve this use.
    tasks: Tasks,
    /// `None` for a worker outside the pool.
    pool: Option<Arc<Workers>>,
    /// Set if the process has reported that nothing of its statement is left.
    pub(crate) is_reset: bool,
}

impl Demand {
    pub(crate) fn of(session: Option<&Session>) -> Self {
        let claimant = session.and_then(|one| one.access.claimant());
        Self {
            session: session.cloned(),
            ..Self::of_part(claimant.map(|one| one.user))
        }
    }

    pub(crate) const fn of_part(user: Option<String>) -> Self {
        Self {
            session: None,
            user,
            is_urgent: false,
        }
    }
}

impl Workers {
    pub(crate) fn new(runtime: Runtime, limits: Limits) -> Arc<Self> {
        let pool_bytes = runtime.memory.size().pool_bytes();
        let tasks = runtime.tasks.clone();
        let workers = Arc::new(Self {
            runtime,
            io: Handle::current(),
            parts: Semaphore::new(limits.queries_max),
            calls: Semaphore::new(limits.queries_max),
            shares: UserShares::new(pool_bytes, limits.memory_bytes_max),
            limits,
            lookups: KeyLookups::default(),
            idle: Mutex::default(),
            has_idle: Notify::new(),
        });
        tasks.spawn_until_stopped("end idle SQL workers", workers.clone().end_idle());
        workers
    }

    /// Takes an idle worker, or starts one if it gets the memory.
    pub(crate) async fn take(
        self: &Arc<Self>,
        engine: &Engine,
        demand: Demand,
    ) -> Result<Result<Worker, Refusal>, Error> {
        let idle = std::iter::from_fn(|| self.idle.lock().pop())
            .find(|(_, process)| process.switch.link.failure().is_none());
        let process = match idle {
            Some((_, process)) => process,
            None => {
                let lease = self.runtime.memory.lease(MemoryUse::Query, "SQL workers");
                if demand.is_urgent {
                    lease.resize(LEASE_BYTES_MIN);
                } else if let Err(shortage) = lease.grow(LEASE_BYTES_MIN).await {
                    return Ok(Err(Refusal::Node(shortage)));
                }
                self.start(self.limits.clone(), true, Grant { lease, state: None })?
            }
        };
        if let Some(memory) = process.memory.upgrade() {
            memory.lease.set_at_rest(false);
            *memory.claim.lock() = demand.user.map(|user| self.shares.claim(user));
        }
        let mut worker = Worker::new(process, engine, demand.session)?;
        worker.pool = Some(self.clone());
        Ok(Ok(worker))
    }

    /// Like [`Self::take`], and waits for other queries to end while it is refused.
    pub(crate) async fn take_in_turn(
        self: &Arc<Self>,
        engine: &Engine,
        demand: &Demand,
    ) -> Result<Worker, Error> {
        loop {
            match self.take(engine, demand.clone()).await? {
                Ok(worker) => return Ok(worker),
                Err(refusal) => refusal.wait_for_restart(&self.runtime.memory).await?,
            }
        }
    }

    /// Waits until a statement that has failed before it returned anything can start again.
    ///
    /// # Errors
    /// It was not stopped to make room for others.
    pub(crate) async fn wait_for_restart(&self, worker: Worker, error: Error) -> Result<(), Error> {
        let refusal = worker.refusal().ok_or(error)?;
        drop(worker);
        tracing::info!(reason = %refusal.error(), "a query has stopped for lack of memory");
        refusal.wait_for_restart(&self.runtime.memory).await
    }

    /// Starts the worker that keeps the rows of a transaction.
    pub(crate) async fn spool(&self, engine: &Engine, bytes_max: usize) -> Result<Worker, Error> {
        let grant = self.lasting_grant("the rows of transactions").await?;
        Worker::new(self.dedicated(bytes_max, grant)?, engine, None)
    }

    /// Starts the worker of a query that follows changes.
    pub(crate) async fn follower(&self, session: &Session) -> Result<Worker, Error> {
        let grant = self.lasting_grant("queries that follow changes").await?;
        let process = self.start(self.limits.clone(), true, grant)?;
        Worker::new(process, &session.engine, Some(session.clone()))
    }

    /// Starts the worker of a stream or view. Beyond the memory of a query, it gets room for the
    /// state and for its uncommitted changes.
    pub(crate) async fn continuous(
        &self,
        engine: &Engine,
        name: &str,
        state: Arc<Mutex<StateMemory>>,
    ) -> Result<Worker, Error> {
        let state_bytes = state.lock().configured_bytes;
        let lease = self.first_lease(MemoryUse::View, name).await;
        let grant = Grant {
            lease: lease.map_err(|shortage| Error::Service {
                kind: ErrorKind::Unavailable,
                message: shortage.to_string(),
            })?,
            state: Some(state),
        };
        let bytes_max = state_bytes
            .saturating_mul(2)
            .saturating_add(self.limits.memory_bytes_max);
        Worker::new(self.dedicated(bytes_max, grant)?, engine, None)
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
            let mut left = Duration::ZERO;
            loop {
                // The call of a follower waits for changes, and must cost nothing meanwhile.
                let pause = left.max(CPU_CHECK_INTERVAL_MIN);
                self.runtime.clock.sleep(pause).await;
                let Some(total) = cpu_time(worker.process.id) else {
                    continue;
                };
                let used = total.saturating_sub(*first.get_or_insert(total));
                match self.limits.time_max.checked_sub(used) {
                    Some(rest) => left = rest,
                    None => break,
                }
            }
        };
        tokio::select! {
            biased;
            answer = call => answer,
            () = overdue => {
                let limit_ms = self.limits.time_max.as_millis();
                let error = Error::Service {
                    kind: ErrorKind::Exhausted,
                    message: format!(
                        "the query computed for more than {limit_ms} ms on one batch; simplify it, or raise sql.time.ms"
                    ),
                };
                worker.process.switch.kill(error.clone());
                Err(error)
            }
        }
    }

    async fn first_lease(&self, purpose: MemoryUse, name: &str) -> Result<Lease, Shortage> {
        let lease = self.runtime.memory.lease(purpose, name);
        lease.grow(LEASE_BYTES_MIN).await?;
        Ok(lease)
    }

    /// Leases for a worker that cannot start again, and lasts as long as its client likes. It counts
    /// as a cache in use, because stopped queries would wait for the end of a query.
    async fn lasting_grant(&self, name: &str) -> Result<Grant, Error> {
        let lease = self.first_lease(MemoryUse::Cache, name).await;
        let lease = lease.map_err(|shortage| Refusal::Node(shortage).error())?;
        Ok(Grant { lease, state: None })
    }

    /// Starts a worker with its own memory limit.
    fn dedicated(&self, memory_bytes_max: usize, grant: Grant) -> Result<Arc<Process>, Error> {
        let limits = Limits {
            memory_bytes_max,
            spill_bytes_max: 0,
            ..self.limits.clone()
        };
        self.start(limits, false, grant)
    }

    fn start(&self, limits: Limits, is_pooled: bool, grant: Grant) -> Result<Arc<Process>, Error> {
        let _io = self.io.enter();
        let setup = Setup { limits, is_pooled };
        let started = Process::start(&setup, grant, self.runtime.tasks.child());
        started.map(Arc::new).map_err(|error| Error::Service {
            kind: ErrorKind::Unavailable,
            message: format!("a worker process for SQL can't be started: {error}; check the node's limits of processes, open files and memory"),
        })
    }

    async fn end_idle(self: Arc<Self>) {
        let clock = &self.runtime.clock;
        loop {
            let now = clock.elapsed();
            let next_end = {
                let mut idle = self.idle.lock();
                idle.retain(|(since, _)| now < *since + IDLE_TIME_MAX);
                idle.first().map(|(since, _)| *since + IDLE_TIME_MAX)
            };
            match next_end {
                Some(end) => clock.sleep(end.saturating_sub(now)).await,
                None => self.has_idle.notified().await,
            }
        }
    }

    /// Keeps a worker if it stops its statement in time.
    async fn reset(self: Arc<Self>, process: Arc<Process>) {
        tokio::select! {
            Ok(_) = process.switch.link.call("reset", Message::default()) => {}
            () = self.runtime.clock.sleep(CANCEL_TIME_MAX) => return,
        }
        self.take_back(process);
    }

    /// Keeps an idle worker if it is still small.
    fn take_back(&self, process: Arc<Process>) {
        if self.is_small(&process)
            && let Some(memory) = process.memory.upgrade()
        {
            memory.lease.set_at_rest(true);
            let now = self.runtime.clock.elapsed();
            self.idle.lock().push((now, process));
            self.has_idle.notify_one();
        }
    }

    fn is_small(&self, process: &Process) -> bool {
        let now = self.runtime.clock.elapsed();
        let mut measured_at = process.measured_at.lock();
        if now < *measured_at + SIZE_CHECK_INTERVAL_MIN {
            return true;
        }
        *measured_at = now;
        anonymous_bytes(process.id).unwrap_or(0) <= IDLE_BYTES_MAX
    }
}

impl Worker {
    fn new(
        process: Arc<Process>,
        engine: &Engine,
        session: Option<Session>,
    ) -> Result<Self, Error> {
        let tasks = process.switch.tasks.child();
        *process.services.lock() = Some(Arc::new(Services {
            engine: engine.shared()?,
            files: QueryFiles::new(engine, session.as_ref()),
            session,
            tasks: tasks.clone(),
            switch: process.switch.clone(),
            waiter: OnceLock::new(),
        }));
        Ok(Self {
            process,
            tasks,
            pool: None,
            is_reset: false,
        })
    }

    pub(crate) fn link(&self) -> &Link {
        &self.process.switch.link
    }

    pub(crate) fn sent_answers(&self) -> &Mutex<SentAnswers> {
        &self.process.sent
    }

    /// Returns the cause of the worker's death, or `None` while it lives.
    pub(crate) fn death(&self) -> Option<Error> {
        self.link().failure()
    }

    /// Makes the worker's reads of indexes count for the query of `waiter`.
    pub(crate) fn set_waiter(&self, waiter: &Arc<Waiter>) {
        if let Some(services) = self.process.services.lock().as_ref() {
            services.waiter.get_or_init(|| waiter.clone());
        }
    }

    /// Makes a shortage prefer the queries that can still start again.
    pub(crate) fn stop_last(&self) {
        if let Some(memory) = self.process.memory.upgrade() {
            memory.lease.make_old();
        }
    }

    /// Returns the refusal of memory that has ended the worker, if one has.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        self.process.switch.refusal.get().cloned()
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.process.services.lock().take();
        self.tasks.stop();
        if let Some(memory) = self.process.memory.upgrade() {
            memory.claim.lock().take();
        }
        if let Some(pool) = self.pool.as_ref().filter(|_| self.death().is_none()) {
            if self.is_reset {
                return pool.take_back(self.process.clone());
            }
            let _io = pool.io.enter();
            let returned = pool.clone().reset(self.process.clone());
            pool.runtime
                .tasks
                .spawn_until_stopped("reset an SQL worker", returned);
        }
    }
}

/// Kills a worker that spills while the log needs the disk.
pub(crate) async fn guard_disk(engine: Arc<Engine>, switch: KillSwitch) {
    loop {
        engine.runtime().clock.sleep(DISK_CHECK_INTERVAL).await;
        if let Err(error) = crate::both::limits::check_room(&engine).await {
            return switch.kill(error);
        }
    }
}
