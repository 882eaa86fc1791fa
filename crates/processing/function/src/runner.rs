//! Opens deployed functions for SQL, connectors, rules and checks on produce.

use crate::pool::{Mode, Private};
use crate::spec::checked_spec;
use crate::{Caller, ComponentStore, FunctionSpec, MemoryComponents, Ports};
use async_trait::async_trait;
use millstream_record::{Columns, Outcome};
use millstream_runtime::{Deadline, Publish, idle};
use millstream_task::object::parse_spec;
use millstream_task::{
    CallSite, Deployment, DeploymentSpec, Error, FunctionReference, FunctionRunner, FunctionUse,
    OpenFunction, OperatorError, SqlLog,
};
use millstream_types::ErrorKind;
use millstream_wasm::Call;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// Time for which a failure is remembered, and a caller that is not deployed outlives its last user.
const LINGER: Duration = Duration::from_secs(1);
/// Interval at which a blocked thread checks for its cancellation.
const CANCEL_CHECK: Duration = Duration::from_millis(10);

/// Implements [`FunctionRunner`]. All uses of one kind share a function's instances, except those of
/// SQL. Clones share their state.
#[derive(Clone)]
pub struct Runner {
    ports: Ports,
    deployments: watch::Receiver<Vec<Deployment>>,
    callers: Arc<Mutex<HashMap<Key, watch::Sender<Opening>>>>,
    /// The node's runtime. That of a query may be blocked or gone.
    io: Handle,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    function: String,
    /// Null for a script that is not deployed.
    spec: Arc<Value>,
    script: Option<String>,
    used_for: FunctionUse,
}

/// `None` until the function is compiled and configured.
type Opening = Option<Result<Arc<Caller>, Error>>;

/// An open caller, which the runner keeps at least as long as this exists.
#[derive(Clone)]
struct InUse {
    caller: Arc<Caller>,
    _subscription: watch::Receiver<Opening>,
}

impl Runner {
    /// Creates a runner for the stored deployments. Must be called within the node's runtime.
    #[must_use]
    pub fn new(ports: Ports, deployments: watch::Receiver<Vec<Deployment>>) -> Self {
        Self {
            ports,
            deployments,
            callers: Arc::default(),
            io: Handle::current(),
        }
    }

    fn with_deployment<T>(
        &self,
        name: &str,
        read: impl FnOnce(&Deployment) -> T,
    ) -> Result<T, Error> {
        let deployments = self.deployments.borrow();
        let found = deployments
            .iter()
            .find(|one| one.key.kind == FunctionSpec::KIND && one.key.name == name);
        found.map(read).ok_or_else(|| {
            let message = format!(
                "function {name:?} does not exist; deploy it with `millstream function deploy`"
            );
            Error::new(ErrorKind::NotFound, message)
        })
    }

    /// Returns the caller of the deployed spec if it is open. A check on produce asks for each
    /// batch, so the spec is neither copied nor hashed.
    fn ready(&self, name: &str, used_for: FunctionUse) -> Option<(Arc<Value>, InUse)> {
        let callers = self.callers.lock();
        let (key, opening) = callers.iter().find(|(key, _)| {
            key.function == name && key.used_for == used_for && self.is_deployed(key)
        })?;
        let caller = opening.borrow().clone()?.ok()?;
        let in_use = InUse {
            caller,
            _subscription: opening.subscribe(),
        };
        Some((key.spec.clone(), in_use))
    }

    fn is_deployed(&self, key: &Key) -> bool {
        self.with_deployment(&key.function, |found| found.spec == *key.spec) == Ok(true)
    }

    /// Waits for a caller. It is opened in a task of its own, so a user that gives up loses nothing.
    async fn caller(
        &self,
        function: &FunctionReference,
        spec: &Arc<Value>,
        used_for: FunctionUse,
    ) -> Result<InUse, Error> {
        let mut opening = self.start(Key {
            function: function.name.clone(),
            script: function.script.clone(),
            spec: spec.clone(),
            used_for,
        });
        let shutdown = self.ports.engine.runtime().tasks.shutdown();
        let opened = tokio::select! {
            biased;
            opened = opening.wait_for(Option::is_some) => opened.ok().and_then(|it| (*it).clone()),
            () = shutdown.requested() => None,
        };
        let stopping = || Error::new(ErrorKind::Unavailable, "the node is stopping");
        Ok(InUse {
            caller: opened.ok_or_else(stopping)??,
            _subscription: opening,
        })
    }

    fn start(&self, key: Key) -> watch::Receiver<Opening> {
        let mut callers = self.callers.lock();
        let opening = callers.entry(key).or_insert_with_key(|key| {
            let opening = watch::Sender::new(None);
            let _io = self.io.enter();
            let work = self.clone().keep_open(key.clone(), opening.clone());
            self.ports
                .engine
                .runtime()
                .tasks
                .spawn_until_stopped("open function", work);
            opening
        });
        opening.subscribe()
    }

    /// Opens a caller, and keeps it while it has users or its spec is the deployed one.
    async fn keep_open(self, key: Key, opened: watch::Sender<Opening>) {
        let clock = self.ports.engine.runtime().clock.as_ref();
        let result = self.prepare(&key).await;
        let is_open = result.is_ok();
        opened.publish(Some(result));
        let mut deployments = self.deployments.clone();
        loop {
            deployments.mark_unchanged();
            if is_open && self.is_deployed(&key) {
                let changed = idle(clock, Deadline::NONE, deployments.changed()).await;
                if changed.is_some_and(|changed| changed.is_err()) {
                    break;
                }
            } else if is_open && !opened.is_closed() {
                idle(clock, Deadline::NONE, opened.closed()).await;
            } else {
                clock.sleep(LINGER).await;
                if !is_open || (opened.is_closed() && !self.is_deployed(&key)) {
                    break;
                }
            }
        }
        self.callers.lock().remove(&key);
    }

    /// Opens a function. With a `log`, it gets private instances.
    async fn open_use(
        &self,
        function: &FunctionReference,
        used_for: FunctionUse,
        log: Option<SqlLog>,
    ) -> Result<Arc<dyn OpenFunction>, Error> {
        let (spec, caller) = if function.script.is_some() {
            let spec = Arc::default();
            let caller = self.caller(function, &spec, used_for).await?;
            (spec, caller)
        } else if function.component.is_none()
            && let Some(ready) = self.ready(&function.name, used_for)
        {
            ready
        } else {
            let spec = self.with_deployment(&function.name, |found| match &function.component {
                Some(component) => Arc::new(pinned_spec(found, component)),
                None => Arc::new(found.spec.clone()),
            })?;
            let caller = self.caller(function, &spec, used_for).await?;
            (spec, caller)
        };
        Ok(Arc::new(Opened {
            runner: self.clone(),
            function: function.clone(),
            used_for,
            current: Mutex::new(Generation::new(spec, caller, log.as_ref())),
            log,
            is_for_query: AtomicBool::new(false),
        }))
    }

    async fn prepare(&self, key: &Key) -> Result<Arc<Caller>, Error> {
        let mut ports = self.ports.clone();
        let spec = if let Some(script) = &key.script {
            let store = MemoryComponents::new();
            let component = store.put(script.clone().into()).await?.to_string();
            ports.components = Arc::new(store);
            // The owner of a deployed function with this name must not see the script's lines.
            ports.logs = ports.logs.separate();
            FunctionSpec {
                component,
                ..FunctionSpec::default()
            }
        } else {
            let mut deployment = self.with_deployment(&key.function, Deployment::clone)?;
            deployment.spec = Value::clone(&key.spec);
            checked_spec(&deployment, ports.engine.limits())?
        };
        let caller = Caller::open(&ports, &key.function, &spec, Some(key.used_for)).await?;
        caller.prepare().await?;
        Ok(Arc::new(caller))
    }
}

#[async_trait]
impl FunctionRunner for Runner {
    fn component(&self, name: &str) -> Result<String, Error> {
        self.with_deployment(name, |found| {
            FunctionSpec::of(found).unwrap_or_default().component
        })
    }

    async fn open(
        &self,
        function: &FunctionReference,
        used_for: FunctionUse,
    ) -> Result<Arc<dyn OpenFunction>, Error> {
        let log = (used_for == FunctionUse::Sql).then_some(SqlLog::FOR_ADMINISTRATORS);
        self.open_use(function, used_for, log).await
    }

    async fn open_with_log(
        &self,
        function: &FunctionReference,
        log: SqlLog,
    ) -> Result<Arc<dyn OpenFunction>, Error> {
        self.open_use(function, FunctionUse::Sql, Some(log)).await
    }
}

/// Returns the latest kept spec with this component, because later settings may not fit it.
fn pinned_spec(deployment: &Deployment, component: &str) -> Value {
    let kept = deployment.history.iter().map(|(_, spec)| spec);
    let found = kept
        .chain([&deployment.spec])
        .rfind(|spec| parse_spec::<FunctionSpec>(spec).is_ok_and(|it| it.component == component));
    match (found, FunctionSpec::of(deployment)) {
        (None, Some(mut spec)) => {
            component.clone_into(&mut spec.component);
            serde_json::json!(spec)
        }
        // A spec that does not parse fails when it is opened.
        _ => found.unwrap_or(&deployment.spec).clone(),
    }
}

struct Opened {
    runner: Runner,
    function: FunctionReference,
    used_for: FunctionUse,
    log: Option<SqlLog>,
    is_for_query: AtomicBool,
    /// Generation of the last call.
    current: Mutex<Generation>,
}

/// One spec of a function, ready for calls.
#[derive(Clone)]
struct Generation {
    spec: Arc<Value>,
    in_use: InUse,
    /// Private instances, for SQL.
    private: Option<Arc<Private>>,
}

impl Generation {
    fn new(spec: Arc<Value>, in_use: InUse, log: Option<&SqlLog>) -> Self {
        Self {
            private: log.map(|log| Arc::new(Private::new(log.clone()))),
            spec,
            in_use,
        }
    }
}

impl Opened {
    /// Returns the generation that the next call must run.
    async fn generation(&self) -> Result<Generation, Error> {
        let Self {
            runner, function, ..
        } = self;
        let current = self.current.lock().clone();
        if function.component.is_some() || function.script.is_some() {
            return Ok(current);
        }
        let changed = runner.with_deployment(&function.name, |found| {
            (found.spec != *current.spec).then(|| Arc::new(found.spec.clone()))
        })?;
        let Some(spec) = changed else {
            return Ok(current);
        };
        let caller = runner.caller(function, &spec, self.used_for).await?;
        let next = Generation::new(spec, caller, self.log.as_ref());
        *self.current.lock() = next.clone();
        Ok(next)
    }

    async fn run(
        &self,
        mode: Mode<'_>,
        origin: CallSite<'_>,
        records: &Columns,
    ) -> Result<Outcome, OperatorError> {
        let Generation {
            in_use, private, ..
        } = self.generation().await?;
        let caller = &in_use.caller;
        let is_inline = matches!(mode, Mode::Inline);
        let private = private.as_deref();
        let mode = private.map_or(mode, |owner| Mode::Private {
            owner,
            is_inline,
            is_for_query: self.is_for_query.load(Ordering::Relaxed),
        });
        let call = Call {
            topic: origin.topic,
            partition: origin.partition.0,
            ..Call::default()
        };
        let input = caller.decode(origin.topic, records).await?;
        Ok(caller.call_in(mode, &input, &call).await?.outcome)
    }
}

#[async_trait]
impl OpenFunction for Opened {
    fn use_for_query(&self) {
        self.is_for_query.store(true, Ordering::Relaxed);
    }

    async fn call(&self, origin: CallSite<'_>, input: &Columns) -> Result<Outcome, OperatorError> {
        self.run(Mode::Shared, origin, input).await
    }

    fn call_blocking(
        &self,
        origin: CallSite<'_>,
        input: &Columns,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<Outcome, OperatorError> {
        // The runtime of this thread can neither fire timers nor renew a task's budget meanwhile.
        let _io = self.runner.io.enter();
        let run = self.run(Mode::Inline, origin, input);
        let mut run = std::pin::pin!(tokio::task::coop::unconstrained(run));
        let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
        // A running guest yields at each tick of the engine.
        while !is_cancelled() {
            if let Poll::Ready(result) = run.as_mut().poll(&mut Context::from_waker(&waker)) {
                return result;
            }
            std::thread::park_timeout(CANCEL_CHECK);
        }
        let message = format!(
            "function {} was cancelled before it returned",
            self.function.name
        );
        Err(OperatorError::new(ErrorKind::Timeout, message))
    }
}

struct Unpark(std::thread::Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
