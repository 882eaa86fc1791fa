//! Streams and materialized views. Each has a worker of its own, which plans its query and runs its
//! operators. Its tasks stay in the node with their reads, writes and transactions, so a death of
//! the worker loses only what was not committed.

pub(crate) mod decoder;
pub(crate) mod stateful;
pub(crate) mod stateless;

use super::lease::StateMemory;
use super::link::Channel;
use super::message::{Message, malformed};
use crate::both::limits::state_bytes_on;
use crate::node::pool::{Worker, Workers};
use crate::{Engine, Error, Session, StreamKind, StreamSpec};
use millstream_task::{Deployment, Error as TaskError, Kind, Plan, StatefulPlan, Work};
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, Semaphore};

/// An operator without input has recovered from a death after this time.
const RECOVERY_TIME: Duration = Duration::from_secs(600);

/// In a worker, the plan of its only deployment.
static PLANNED: OnceLock<Planned> = OnceLock::new();

/// A plan travels to the node without its operators.
#[derive(Serialize, Deserialize)]
enum Planned {
    Stateless(Plan),
    Stateful(StatefulPlan),
}

/// Starts the workers of one run of a deployment, and counts their deaths.
struct Supervisor {
    engine: Arc<Engine>,
    workers: Arc<Workers>,
    deployment: Deployment,
    memory: Arc<Mutex<StateMemory>>,
    /// The current worker, and its answer with the plan.
    current: AsyncMutex<Option<(Arc<Worker>, Message)>>,
    /// Time of the death from which an operator has not recovered, by [`Connection::partition`].
    deaths: Mutex<BTreeMap<Option<i32>, Duration>>,
    /// Limits the batches in the worker to its number of threads.
    calls: Semaphore,
}

/// The channel to one operator in the worker.
struct Connection {
    supervisor: Arc<Supervisor>,
    /// `None` for an operator with state, which reads all partitions.
    partition: Option<i32>,
    /// Name and request of the call that creates the operator.
    opening: (&'static str, Message),
    /// `None` before the first call, and after one that failed or was cancelled.
    open: Option<(Arc<Worker>, Channel)>,
}

/// Plans a deployment in a new worker, and returns its plan with operators that call that worker.
pub(crate) async fn work(
    engine: &Arc<Engine>,
    workers: &Arc<Workers>,
    deployment: &Deployment,
) -> Result<Work, TaskError> {
    let state = StreamSpec::from_value(&deployment.spec)?.state;
    let state_bytes = state.map_or(0, |state| state.options.state_bytes);
    let state_bytes = state_bytes_on(engine.runtime(), state_bytes);
    let supervisor = Arc::new(Supervisor {
        engine: engine.clone(),
        workers: workers.clone(),
        deployment: Deployment {
            history: Vec::new(),
            ..deployment.clone()
        },
        memory: Arc::new(Mutex::new(StateMemory {
            configured_bytes: state_bytes,
            bytes_max: state_bytes,
            bytes: 0,
            is_reduced: false,
            records_max: None,
        })),
        current: AsyncMutex::default(),
        deaths: Mutex::default(),
        calls: Semaphore::new(crate::both::engine::threads_max()),
    });
    let mut started = supervisor.worker(None).await;
    // A retry by the caller would get a new supervisor, which knows of no death.
    let has_died = !supervisor.deaths.lock().is_empty();
    if has_died {
        started = supervisor.worker(None).await;
    }
    Ok(match started?.1.head()? {
        Planned::Stateless(plan) => Work::Operator(stateless::connect(plan, supervisor)),
        Planned::Stateful(plan) => Work::Stateful(stateful::connect(plan, supervisor)),
    })
}

pub(crate) async fn serve_plan(
    session: &Session,
    request: Message,
    channel: &Channel,
) -> Result<(), Error> {
    let deployment: Deployment = request.head()?;
    let planned = match StreamKind::new(session.engine.clone())
        .work(&deployment)
        .await?
    {
        Work::Operator(plan) => Planned::Stateless(plan),
        Work::Stateful(plan) => Planned::Stateful(plan),
        _ => return Err(malformed("the deployment is not a stream")),
    };
    channel
        .send(Message::new(PLANNED.get_or_init(|| planned)))
        .await
}

impl Supervisor {
    /// Returns a living worker that has planned the query.
    async fn worker(&self, partition: Option<i32>) -> Result<(Arc<Worker>, Message), TaskError> {
        let mut current = self.current.lock().await;
        if let Some(living) = current
            .as_ref()
            .filter(|(worker, _)| worker.death().is_none())
        {
            return Ok(living.clone());
        }
        let name = &self.deployment.key.name;
        let worker = self
            .workers
            .continuous(&self.engine, name, self.memory.clone());
        let worker = Arc::new(worker.await?);
        let planning = worker.link().call("plan", Message::new(&self.deployment));
        let planning = self.workers.within_cpu_time(&worker, planning);
        let plan = self.watch(&worker, partition, planning).await?;
        Ok(current.insert((worker, plan)).clone())
    }

    /// Awaits a call. A death is a temporary error, and the second in a row also makes the host stop
    /// the deployment. A death for memory that others hold does not count.
    async fn watch(
        &self,
        worker: &Worker,
        partition: Option<i32>,
        call: impl Future<Output = Result<Message, Error>>,
    ) -> Result<Message, TaskError> {
        let answer = call.await;
        let Some(death) = worker
            .death()
            .filter(|death| answer.is_err() && *death != Error::Stopping)
        else {
            return Ok(answer?);
        };
        if worker.refusal().is_some() {
            let name = &self.deployment.key.name;
            if self.memory.lock().is_reduced {
                tracing::warn!(name, %death, "a worker starts again with half of its state in memory");
            } else {
                tracing::warn!(name, %death, "a worker has got no memory, and starts again");
            }
            return Err(TaskError::new(ErrorKind::Unavailable, death.to_string()));
        }
        let now = self.engine.runtime().clock.elapsed();
        let is_repeated = self.deaths.lock().insert(partition, now).is_some();
        if is_repeated && let Some(host) = self.engine.host() {
            let name = &self.deployment.key.name;
            let message = format!(
                "the worker process of {name:?} ended twice in a row: {death}. Replace or drop it, or run `millstream stream resume {name}`"
            );
            if let Err(error) = host.fail(&self.deployment, message).await {
                tracing::warn!(name, %error, "could not store the failure of a stream; it starts again");
            }
        }
        Err(TaskError::new(ErrorKind::Unavailable, death.to_string()))
    }
}

impl Connection {
    /// Calls the operator. After an error, the next call gets a new operator.
    async fn ask(&mut self, request: Message) -> Result<Message, TaskError> {
        self.call(request, true).await
    }

    /// Like [`Self::ask`], with or without the time limit of a batch.
    async fn call(&mut self, request: Message, is_timed: bool) -> Result<Message, TaskError> {
        let (worker, channel) = match self.open.take() {
            Some(open) => open,
            None => {
                let (worker, _) = self.supervisor.worker(self.partition).await?;
                let channel = worker.link().open(self.opening.0, self.opening.1.clone());
                (worker, channel)
            }
        };
        let supervisor = &self.supervisor;
        let asking = async {
            let asking = channel.ask(request);
            if is_timed {
                supervisor.workers.within_cpu_time(&worker, asking).await
            } else {
                asking.await
            }
        };
        let answer = supervisor.watch(&worker, self.partition, asking).await?;
        self.open = Some((worker, channel));
        Ok(answer)
    }

    /// Records a success of the operator, which ends a row of deaths.
    fn recover(&self, has_advanced: bool) {
        let now = self.supervisor.engine.runtime().clock.elapsed();
        let mut deaths = self.supervisor.deaths.lock();
        if has_advanced
            || deaths
                .get(&self.partition)
                .is_some_and(|at| *at + RECOVERY_TIME < now)
        {
            deaths.remove(&self.partition);
        }
    }
}
