//! Instances of one function, which its calls share, with their logs and metrics.
//!
//! A guest can keep its arguments in a variable, and return them to a later call. The calls of SQL
//! come from different users, so each statement, stream and view has *private* instances.

use crate::logs::{Label, MaskedSink};
use crate::{FunctionSpec, Logs, Ports, Usage};
use millstream_record::Columns;
use millstream_runtime::Clock;
use millstream_secret::Secrets;
use millstream_task::SqlLog;
use millstream_telemetry::{Counter, Gauge, catalogue};
use millstream_types::PartitionIndex;
use millstream_wasm::{
    Call, Compiled, Error, Instance, InstanceConfig, LogLevel, LogSink, Processed,
};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Number of instances that may wait for HTTP responses, besides one per core.
const WAITING_INSTANCES: usize = 14;
/// Time after which an unused instance is freed.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Unused instances with the time of their last call, latest last.
type Idle = Mutex<Vec<(PooledInstance, Duration)>>;

/// Pool of instances.
pub struct Pool {
    compiled: Compiled,
    config: InstanceConfig,
    secrets: Secrets,
    logs: Logs,
    clock: Arc<dyn Clock>,
    /// Limits the instances in use.
    slots: Semaphore,
    idle: Idle,
    private: Mutex<Vec<Weak<Private>>>,
    cpu: Mutex<Duration>,
    usage: Arc<Mutex<Usage>>,
    cpu_ms: Counter,
    memory: Gauge,
}

/// The way in which a call gets its instance.
pub enum Mode<'a> {
    /// The call waits for a free instance.
    Shared,
    /// Like `Shared`, for the task of one partition.
    Task(&'a mut Retained),
    /// The guest runs on the calling thread. Threads limit such calls, so they never wait.
    Inline,
    /// Like `Inline` or `Shared`, with an instance that no other owner has called or will call.
    Private { owner: &'a Private, is_inline: bool },
}

/// The instances of one statement, stream or view, which end with it.
pub struct Private {
    idle: Idle,
    log: SqlLog,
}

/// Resources that the task of a partition holds between calls.
#[derive(Default)]
pub struct Retained {
    /// Turn of the function, while a large output is not written.
    pub permit: Option<OwnedSemaphorePermit>,
}

impl Pool {
    /// Creates an empty pool. It replaces the log of `config` for each instance.
    pub fn new(
        ports: &Ports,
        compiled: Compiled,
        config: InstanceConfig,
        secrets: Secrets,
        spec: &FunctionSpec,
    ) -> Self {
        let waiting = if spec.http.is_empty() {
            0
        } else {
            WAITING_INSTANCES
        };
        let labels = [config.function.as_str()];
        Self {
            usage: ports.logs.shared_usage(&config.function, spec),
            cpu_ms: ports.metrics.counter(&catalogue::GUEST_CPU, &labels),
            memory: ports.metrics.gauge(&catalogue::GUEST_MEMORY, &labels),
            compiled,
            config,
            secrets,
            logs: ports.logs.clone(),
            clock: ports.engine.runtime().clock.clone(),
            slots: Semaphore::new(ports.engine.limits().calls_max + waiting),
            idle: Mutex::default(),
            private: Mutex::default(),
            cpu: Mutex::default(),
        }
    }

    /// Configures one instance.
    pub async fn prepare(&self) -> Result<(), Error> {
        let mut pooled = self.take(&self.idle)?;
        pooled.instance.prepare().await?;
        self.put_back(&self.idle, pooled);
        Ok(())
    }

    /// Returns a new owner of private instances.
    pub fn private(&self, log: SqlLog) -> Arc<Private> {
        let idle = Mutex::default();
        let private = Arc::new(Private { idle, log });
        self.private.lock().push(Arc::downgrade(&private));
        private
    }

    /// Processes one batch. Dropping the future discards the instance.
    pub async fn call(
        &self,
        records: &Columns,
        call: &Call<'_>,
        mut mode: Mode<'_>,
    ) -> Result<Processed, Error> {
        let (owner, is_inline) = match mode {
            Mode::Shared | Mode::Task(_) => (None, false),
            Mode::Inline => (None, true),
            Mode::Private { owner, is_inline } => (Some(owner), is_inline),
        };
        let idle = owner.map_or(&self.idle, |owner| &owner.idle);
        if let Mode::Task(retained) = &mut mode {
            retained.permit = None;
        }
        // The semaphore is never closed.
        let _slot = if is_inline {
            None
        } else {
            self.slots.acquire().await.ok()
        };
        let mut pooled = self.take(idle)?;
        *pooled.log.label.lock() = label(call, owner);
        pooled.instance.set_inline(is_inline);
        let before = pooled.instance.cpu();
        let result = pooled.instance.call(records, call).await;
        let used = pooled.instance.cpu().saturating_sub(before);
        self.count_cpu(used);
        if result.is_ok() {
            let mut usage = self.usage.lock();
            usage.cpu += used;
            usage.records += records.len() as u64;
        }
        pooled.report_memory();
        let permit = pooled.instance.take_permit();
        if let Mode::Task(retained) = mode {
            retained.permit = permit;
        }
        self.put_back(idle, pooled);
        result
    }

    /// Frees the instances that are evicted or have not been used for long.
    pub fn tick(&self) {
        let now = self.clock.elapsed();
        let tick = |idle: &Idle| {
            idle.lock().retain_mut(|(pooled, since)| {
                pooled.tick();
                now.saturating_sub(*since) < IDLE_MAX
            });
        };
        tick(&self.idle);
        let mut private = self.private.lock();
        private.retain(|owner| owner.upgrade().inspect(|it| tick(&it.idle)).is_some());
    }

    /// Returns the CPU time of all calls.
    pub fn cpu(&self) -> Duration {
        *self.cpu.lock()
    }

    /// Takes an instance from `idle`, or one that has seen no record. All calls of a pool are private
    /// or none is, so a private call finds in `self.idle` only the instance of [`Self::prepare`].
    fn take(&self, idle: &Idle) -> Result<PooledInstance, Error> {
        let own = idle.lock().pop();
        if let Some((pooled, _)) = own.or_else(|| self.idle.lock().pop()) {
            return Ok(pooled);
        }
        let log = Arc::new(InstanceLog {
            logs: self.logs.clone(),
            function: self.config.function.clone(),
            label: Mutex::new(Some(Label::without_batch())),
        });
        let instance = self.compiled.instance(InstanceConfig {
            log: Arc::new(MaskedSink {
                sink: log.clone(),
                secrets: self.secrets.clone(),
            }),
            ..self.config.clone()
        })?;
        Ok(PooledInstance {
            instance,
            log,
            memory: self.memory.clone(),
            reported_bytes: 0,
        })
    }

    fn put_back(&self, idle: &Idle, mut pooled: PooledInstance) {
        // In a busy pool, no instance is idle at the time of a tick.
        pooled.tick();
        idle.lock().push((pooled, self.clock.elapsed()));
    }

    fn count_cpu(&self, used: Duration) {
        let mut total = self.cpu.lock();
        let counted_ms = total.as_millis();
        *total += used;
        self.cpu_ms
            .add(u64::try_from(total.as_millis() - counted_ms).unwrap_or(0));
    }
}

/// Returns the label of a call's log lines, or `None` if they are dropped.
fn label(call: &Call<'_>, owner: Option<&Private>) -> Option<Label> {
    let user = match owner.map(|owner| &owner.log) {
        Some(SqlLog::Dropped) => return None,
        Some(SqlLog::Kept { user }) => user.clone(),
        None => None,
    };
    Some(Label {
        topic: call.topic.to_owned(),
        partition: PartitionIndex(call.partition),
        user,
    })
}

/// An instance with its share of the function's memory gauge.
struct PooledInstance {
    instance: Instance,
    log: Arc<InstanceLog>,
    memory: Gauge,
    reported_bytes: i64,
}

impl PooledInstance {
    fn tick(&mut self) {
        self.instance.release_if_evicted();
        self.report_memory();
    }

    fn report_memory(&mut self) {
        let bytes = i64::try_from(self.instance.memory_bytes()).unwrap_or(i64::MAX);
        self.memory.add(bytes - self.reported_bytes);
        self.reported_bytes = bytes;
    }
}

impl Drop for PooledInstance {
    fn drop(&mut self) {
        self.memory.add(-self.reported_bytes);
    }
}

/// Labels log lines with the partition of the instance's current batch.
struct InstanceLog {
    logs: Logs,
    function: String,
    label: Mutex<Option<Label>>,
}

impl LogSink for InstanceLog {
    fn line(&self, level: LogLevel, message: &str) {
        let label = self.label.lock().clone();
        if let Some(label) = label {
            self.logs.sink(&self.function, label).line(level, message);
        }
    }
}
