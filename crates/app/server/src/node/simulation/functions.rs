//! Functions in Rust, in place of components, which take seconds to compile. One without state
//! copies its records. One with state adds to each the number of records that it has seen before.
//!
//! The setting `stand_in` makes a function stand for a query of SQL, and one without outputs stands
//! for a sink.

mod count;
mod entries;
mod join;
mod sink;

pub use count::WINDOW;
pub use sink::{TARGET, Target};

use async_trait::async_trait;
use millstream_record::Columns;
use millstream_task::function_spec::FunctionSpec;
use millstream_task::object::Footprint;
use millstream_task::{
    ColumnNames, Deployment, DeploymentKind, Error, InputPartition, InputTime, Kind, MergedBatch,
    MergedResult, Operator, OperatorError, Outcome, Output, Plan, Rejection, StartAt, StateSink,
    StatefulInput, StatefulMode, StatefulOperator, StatefulOutput, StatefulPlan, TimerOperator,
    Work,
};
use millstream_types::TimestampMs;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

const BATCH_BYTES_MAX: usize = 2_000;

pub struct NativeFunctions;

#[async_trait]
impl Kind for NativeFunctions {
    fn kind(&self) -> DeploymentKind {
        DeploymentKind::Function
    }

    async fn validate(&self, _: &Deployment) -> Result<(), Error> {
        Ok(())
    }

    fn footprint(&self, deployment: &Deployment) -> Footprint {
        crate::kinds::registry().footprint("function", &deployment.key.name, &deployment.spec)
    }

    async fn plan(&self, deployment: &Deployment) -> Result<Plan, Error> {
        let spec = spec_of(deployment);
        let is_sink = spec.outputs.is_empty();
        Ok(Plan {
            inputs: spec.inputs,
            outputs: spec.outputs,
            policy: spec.on_error,
            dead_letter_topic: None,
            guarantee: spec.processing_guarantee,
            commit_interval: None,
            start_at: StartAt::Earliest,
            batch_bytes_max: BATCH_BYTES_MAX,
            operator: Box::new(move |_| {
                if is_sink {
                    return Ok(Box::new(sink::Sink::default()));
                }
                Ok(Box::new(Copier))
            }),
        })
    }

    async fn work(&self, deployment: &Deployment) -> Result<Work, Error> {
        let spec = spec_of(deployment);
        if !spec.is_stateful() {
            return self.plan(deployment).await.map(Work::Operator);
        }
        let mut plan = StatefulPlan {
            inputs: vec![StatefulInput {
                topic: spec.inputs[0].clone(),
                is_table: false,
                time: InputTime::None,
            }],
            outputs: vec![StatefulOutput {
                topic: spec.outputs[0].clone(),
                partitions: 1,
                configs: BTreeMap::new(),
            }],
            mode: StatefulMode::Function {
                start_at: StartAt::Earliest,
                has_timers: false,
                current_tables: false,
                loads_tables: false,
                batch_bytes_max: BATCH_BYTES_MAX,
            },
            policy: spec.on_error,
            dead_letter_topic: None,
            commit_interval: None,
            idle_timeout: Duration::from_secs(60),
            follows_clock: false,
            fingerprint: "counter".to_owned(),
            definition: "counter".to_owned(),
            layout: None,
            names: ColumnNames::default(),
            operator: Box::new(|| Ok(Box::new(Counter::default()))),
        };
        match spec.settings["stand_in"].as_str() {
            Some("count") => count::adapt(&mut plan, &spec),
            Some("join") => join::adapt(&mut plan, &spec),
            _ => {}
        }
        Ok(Work::Stateful(plan))
    }
}

fn spec_of(deployment: &Deployment) -> FunctionSpec {
    serde_json::from_value(deployment.spec.clone()).unwrap()
}

fn numbers(records: &Columns) -> impl Iterator<Item = i64> {
    records.values.iter().map(|value| {
        let value: Value = serde_json::from_slice(value.unwrap()).unwrap();
        value["n"].as_i64().unwrap()
    })
}

fn map_values(input: &Columns, mut edit: impl FnMut(&mut Value)) -> Outcome {
    let mut output = Output::default();
    for (index, value) in (0..).zip(input.values.iter()) {
        let mut value = serde_json::from_slice(value.unwrap()).unwrap();
        edit(&mut value);
        output
            .records
            .push(-1, None, Some(value.to_string().as_bytes()), []);
        output.inputs.push(index);
    }
    Outcome {
        outputs: vec![output],
        failures: Vec::new(),
    }
}

struct Copier;

#[async_trait]
impl Operator for Copier {
    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        Ok(map_values(input, |_| {}))
    }
}

#[derive(Default)]
struct Counter {
    seen: u64,
    committed: u64,
}

#[async_trait]
impl StatefulOperator for Counter {
    fn restore(&mut self, _: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        self.seen = value.map_or(0, |bytes| u64::from_be_bytes(bytes.try_into().unwrap()));
        self.commit();
        Ok(())
    }

    async fn process(
        &mut self,
        _: InputPartition,
        _: &Columns,
        _: TimestampMs,
    ) -> Result<Outcome, Rejection> {
        unreachable!("the function has no tables")
    }

    async fn flush(&mut self, _: TimestampMs, state: &mut StateSink<'_>) -> Result<Columns, Error> {
        if self.seen != self.committed {
            state(b"seen", Some(&self.seen.to_be_bytes()));
        }
        Ok(Columns::default())
    }

    fn commit(&mut self) {
        self.committed = self.seen;
    }

    fn abort(&mut self) {
        self.seen = self.committed;
    }

    fn state_bytes(&self) -> usize {
        size_of::<Self>()
    }

    fn timers(&mut self) -> Option<&mut dyn TimerOperator> {
        Some(self)
    }
}

#[async_trait]
impl TimerOperator for Counter {
    async fn process_merged(&mut self, batch: &MergedBatch, _: TimestampMs) -> MergedResult {
        let outcome = map_values(&batch.records, |value| {
            value["seen"] = self.seen.into();
            self.seen += 1;
        });
        MergedResult {
            taken: batch.records.len(),
            outcome,
            ..MergedResult::default()
        }
    }
}
