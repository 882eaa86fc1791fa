//! Runs a component over records from a file, with the node's operator but without a node.
//!
//! The clock is simulated. It follows the timestamps of the records, and stops at each timer.

use super::trial_row::{TrialRow, rows_of};
use crate::stateful::StatefulFunction;
use crate::{Caller, Error, FunctionSpec, LogLine, Logs, MemoryComponents, Ports, StateSpec};
use bytes::Bytes;
use millstream_record::Columns;
use millstream_runtime::Runtime;
use millstream_schema::MemorySchemas;
use millstream_task::{
    Deployment, DeploymentKey, DeploymentKind, InputPartition, Rejection, StatefulOperator,
};
use millstream_task_memory::MemoryTopics;
use millstream_telemetry::Metrics;
use millstream_types::{ErrorKind, TimestampMs};
use millstream_wasm::{Engine, EngineLimits};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

const FUNCTION: &str = "test";
const INPUT_TOPIC: &str = "input";
const INPUT: InputPartition = InputPartition {
    input: 0,
    partition: 0,
};

/// Number of output topics of a trial that names none.
const OUTPUTS: usize = 64;
/// Maximum number of records in a batch. The CPU limit applies to each batch.
const BATCH_RECORDS: usize = 1000;
/// Maximum number of calls with timers while the clock stands still, such as the pages of a source.
const TIMER_CALLS_MAX: usize = 100;
/// Number of components in the cache. The code of one in Python has 35 MB.
const CACHED_MAX: usize = 16;

/// Input of a test run.
#[derive(Debug, Clone, Default)]
pub struct Trial {
    pub component: Bytes,
    pub settings: Map<String, Value>,
    /// Input records with offsets from 0, or `None` for a polling source.
    pub records: Option<Columns>,
    /// Names of the output topics.
    pub outputs: Vec<String>,
    pub state: Option<StateSpec>,
    /// Tables by name. They are complete before the first record.
    pub tables: Vec<(String, Columns)>,
    /// Origins that the function may send requests to.
    pub http: Vec<String>,
    /// Time by which the clock moves on after the last record.
    pub advance_ms: u64,
    /// Directory for compiled code, which speeds up the next run.
    pub cache: Option<PathBuf>,
}

/// Result of a test run.
#[derive(Debug)]
pub struct TrialReport {
    /// Results in the order of the records and timers.
    pub rows: Vec<TrialRow>,
    /// Log lines of the function.
    pub log: Vec<LogLine>,
    /// Reason for an early end, such as an HTTP server that is down.
    pub stopped: Option<Error>,
}

/// Runs a component over records in batches, like a node with the error policy `skip`.
///
/// # Errors
/// The component, its settings or its grants are refused.
pub async fn test(runtime: &Runtime, trial: Trial) -> Result<TrialReport, Error> {
    let limits = EngineLimits {
        instances_max: 2,
        cached_components_max: CACHED_MAX,
        ..EngineLimits::default()
    };
    let ports = Ports {
        engine: Engine::new(runtime, limits, trial.cache.clone())?,
        components: Arc::new(MemoryComponents::new()),
        topics: Arc::new(MemoryTopics::new()),
        schemas: Arc::new(MemorySchemas::new()),
        logs: Logs::new(runtime.clock.clone()),
        metrics: Metrics::new(),
        environment: Arc::new(|name: &str| std::env::var(name).ok()),
    };
    let hash = ports.components.put(trial.component.clone()).await?;
    let deployment = deployment(&trial, &hash.to_string());
    let spec = FunctionSpec::of(&deployment, limits)?;
    let names: BTreeSet<_> = spec
        .inputs
        .iter()
        .chain(&spec.outputs)
        .chain(&spec.tables)
        .collect();
    for name in names {
        ports.topics.create(name, 1, &BTreeMap::new()).await?;
    }
    let caller = Arc::new(Caller::open(&ports, FUNCTION, &spec, None).await?);
    caller
        .prepare()
        .await
        .map_err(millstream_task::Error::from)?;
    let first = trial
        .records
        .as_ref()
        .and_then(|records| records.timestamps.first());
    let mut run = Run {
        operator: StatefulFunction::new(&ports, &deployment, spec, caller),
        now: first.map_or(runtime.clock.now(), |first| TimestampMs(*first)),
        rows: Vec::new(),
    };
    let stopped = run.all(&trial).await.err();
    Ok(TrialReport {
        rows: run.rows,
        log: ports.logs.lines(FUNCTION),
        stopped,
    })
}

fn deployment(trial: &Trial, component: &str) -> Deployment {
    let inputs: Vec<_> = trial.records.iter().map(|_| INPUT_TOPIC).collect();
    let tables: Vec<_> = trial.tables.iter().map(|(name, _)| name).collect();
    let mut outputs = trial.outputs.clone();
    if outputs.is_empty() {
        outputs.extend((0..OUTPUTS).map(|index| index.to_string()));
    }
    let key = DeploymentKey {
        kind: DeploymentKind::Function,
        name: FUNCTION.to_owned(),
    };
    let spec = json!({
        "component": component, "settings": trial.settings, "on_error": "skip",
        "inputs": inputs, "outputs": outputs, "tables": tables,
        "state": trial.state, "http": trial.http,
    });
    Deployment::new(key, spec)
}

struct Run {
    operator: StatefulFunction,
    now: TimestampMs,
    rows: Vec<TrialRow>,
}

impl Run {
    async fn all(&mut self, trial: &Trial) -> Result<(), Error> {
        self.operator.start(self.now)?;
        for (index, (name, rows)) in trial.tables.iter().enumerate() {
            let from = InputPartition {
                input: usize::from(trial.records.is_some()) + index,
                ..INPUT
            };
            let reason = match self.operator.process(from, rows, self.now).await {
                Ok(_) => continue,
                Err(Rejection::Retry(error) | Rejection::Fatal(error)) => return Err(error.into()),
                Err(Rejection::Batch(message)) => message,
                Err(Rejection::Records(failures)) => failures
                    .into_iter()
                    .take(1)
                    .map(|failure| failure.message)
                    .collect(),
            };
            return Err(stop(format!("table {name}: {reason}")));
        }
        if let Some(records) = &trial.records {
            let mut start = 0;
            while let Some(&time) = records.timestamps.get(start) {
                self.advance(time).await?;
                let next = records.timestamps[start..]
                    .iter()
                    .take(self.operator.records_max().unwrap_or(BATCH_RECORDS));
                let end = start + next.take_while(|time| **time <= self.now.0).count();
                self.call(select(records, start..end), false).await?;
                start = end;
            }
            self.operator.set_idle(INPUT, true);
        }
        self.advance(self.now.0.saturating_add_unsigned(trial.advance_ms))
            .await
    }

    /// Moves the clock, and fires the timers on the way.
    async fn advance(&mut self, to: i64) -> Result<(), Error> {
        let mut calls = 0;
        while calls < TIMER_CALLS_MAX {
            let timers = self.operator.due_timers(self.now);
            if !timers.is_empty() {
                calls += 1;
                self.call(timers, true).await?;
            } else if self.now.0 < to {
                calls = 0;
                self.now =
                    TimestampMs(self.operator.next_timer().map_or(to, |next| next.0.min(to)));
            } else {
                return Ok(());
            }
        }
        Err(stop(format!(
            "the test ends here, because a timer was due at once {TIMER_CALLS_MAX} times in a row; a node would continue"
        )))
    }

    /// Runs a batch. If it fails as a whole, as with a trap, bisection finds the record.
    async fn call(&mut self, batch: Columns, are_timers: bool) -> Result<(), Error> {
        let first_row = self.rows.len();
        let mut batches = vec![batch];
        while let Some(batch) = batches.pop() {
            let input = |at: usize| (!are_timers).then(|| batch.offsets[at]);
            let called = if are_timers {
                self.operator.fire(&batch, self.now).await
            } else {
                self.operator.process(INPUT, &batch, self.now).await
            };
            match called {
                Ok(outcome) => self.rows.extend(rows_of(outcome, batch.len(), input)),
                Err(Rejection::Retry(error) | Rejection::Fatal(error)) => return Err(error.into()),
                Err(Rejection::Batch(message)) if batch.len() == 1 => {
                    self.rows.push(TrialRow::Failed {
                        input: input(0),
                        message,
                    })
                }
                Err(Rejection::Batch(_)) => {
                    let middle = batch.len() / 2;
                    batches.extend([
                        select(&batch, middle..batch.len()),
                        select(&batch, 0..middle),
                    ]);
                }
                Err(Rejection::Records(failures)) => {
                    let mut rest: BTreeSet<usize> = (0..batch.len()).collect();
                    for failure in failures {
                        let at = failure.input as usize;
                        rest.remove(&at);
                        self.rows.push(TrialRow::Failed {
                            input: input(at),
                            message: failure.message,
                        });
                    }
                    batches.extend((!rest.is_empty()).then(|| select(&batch, rest)));
                }
            }
        }
        self.rows[first_row..].sort_by_key(TrialRow::input);
        self.operator.flush(self.now, &mut |_, _| {}).await?;
        self.operator.commit();
        Ok(())
    }
}

fn select(records: &Columns, indexes: impl IntoIterator<Item = usize>) -> Columns {
    let mut selected = Columns::default();
    for index in indexes {
        selected.push_from(records, index);
    }
    selected
}

fn stop(message: String) -> Error {
    millstream_task::Error::new(ErrorKind::Invalid, message).into()
}
