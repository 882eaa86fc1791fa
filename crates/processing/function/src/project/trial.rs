//! Runs a component over records from a file, without a node.

use crate::{Error, Logs};
use bytes::Bytes;
use millstream_record::{Columns, Outcome};
use millstream_runtime::Runtime;
use millstream_types::{ErrorKind, PartitionIndex};
use millstream_wasm::{Engine, EngineLimits, InstanceConfig, Limits};
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Number of output topics that a component under test may use.
const OUTPUTS: usize = 64;

/// Maximum number of records in a batch. The CPU limit applies to each batch.
const BATCH_RECORDS: usize = 10_000;

/// Input of a test run.
#[derive(Debug, Clone)]
pub struct Trial {
    pub component: Bytes,
    /// Settings as the text of a JSON object.
    pub settings: String,
    /// Value of each input record.
    pub values: Vec<Bytes>,
    /// Directory for compiled code, which speeds up the next run.
    pub cache: Option<PathBuf>,
}

/// Result for one input record. A record with several outputs has several rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub enum TrialRow {
    /// The function wrote a record.
    Written {
        /// Index of the input record, from 0.
        input: u32,
        /// Index of the output topic, from 0.
        topic: usize,
        key: Option<String>,
        value: Option<String>,
        headers: Vec<(String, Option<String>)>,
    },
    /// The input record failed.
    Failed {
        /// Index of the input record, from 0.
        input: u32,
        message: String,
    },
    /// The function wrote nothing for the input record.
    Dropped {
        /// Index of the input record, from 0.
        input: u32,
    },
}

impl TrialRow {
    fn input(&self) -> u32 {
        match self {
            Self::Written { input, .. } | Self::Failed { input, .. } | Self::Dropped { input } => {
                *input
            }
        }
    }
}

/// Result of a test run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TrialReport {
    /// Results in the order of the input records.
    pub rows: Vec<TrialRow>,
    /// Log lines of the function.
    pub log: Vec<crate::LogLine>,
}

/// Runs a component over records in batches, like a node. If the function fails for a whole batch,
/// for example because of a trap or a limit, bisection finds the record.
///
/// # Errors
/// The component or its settings are refused.
pub async fn test(runtime: &Runtime, trial: Trial) -> Result<TrialReport, Error> {
    let limits = EngineLimits {
        instances_max: 2,
        ..EngineLimits::default()
    };
    let engine = Engine::new(runtime, limits, trial.cache)?;
    let logs = Logs::new(runtime.clock.clone());
    let log = logs.sink("function", "(test)", PartitionIndex(0));
    let config = InstanceConfig {
        function: "under test".into(),
        settings: trial.settings,
        outputs: OUTPUTS,
        limits: Limits::default(),
        log,
        context: millstream_wasm::Context::default(),
        http: None,
    };
    let mut instance = engine.compile(trial.component).await?.instance(config)?;
    instance.prepare().await?;
    let mut rows = Vec::new();
    let starts = (0..trial.values.len()).step_by(BATCH_RECORDS);
    let mut ranges: Vec<_> = starts
        .map(|start| start..trial.values.len().min(start + BATCH_RECORDS))
        .rev()
        .collect();
    while let Some(range) = ranges.pop() {
        let mut input = Columns::default();
        for value in &trial.values[range.clone()] {
            input.push(runtime.clock.now().0, None, Some(value), []);
        }
        match instance.process(&input).await {
            Ok(outcome) => rows.extend(rows_of(
                outcome,
                input_index(range.start),
                input_index(input.len()),
            )),
            Err(error) if error.kind() != ErrorKind::Guest => return Err(error.into()),
            Err(error) if range.len() == 1 => {
                rows.push(TrialRow::Failed {
                    input: input_index(range.start),
                    message: error.to_string(),
                });
            }
            Err(_) => {
                let middle = range.start + range.len() / 2;
                ranges.push(middle..range.end);
                ranges.push(range.start..middle);
            }
        }
    }
    debug_assert!(rows.is_sorted_by_key(TrialRow::input));
    Ok(TrialReport {
        rows,
        log: logs.lines("function"),
    })
}

fn input_index(index: usize) -> u32 {
    u32::try_from(index).unwrap_or(u32::MAX)
}

/// Returns the results of a batch of `len` records whose first one has the index `start`.
fn rows_of(outcome: Outcome, start: u32, len: u32) -> impl Iterator<Item = TrialRow> {
    let mut by_input: BTreeMap<u32, Vec<TrialRow>> = BTreeMap::new();
    for output in &outcome.outputs {
        for (row, input) in output.inputs.iter().enumerate() {
            let input = start + input;
            by_input.entry(input).or_default().push(written(
                input,
                output.topic,
                &output.records,
                row,
            ));
        }
    }
    for failure in outcome.failures {
        let input = start + failure.input;
        by_input.entry(input).or_default().push(TrialRow::Failed {
            input,
            message: failure.message,
        });
    }
    for input in start..start + len {
        by_input
            .entry(input)
            .or_insert_with(|| vec![TrialRow::Dropped { input }]);
    }
    by_input.into_values().flatten()
}

fn written(input: u32, topic: usize, records: &Columns, row: usize) -> TrialRow {
    let text =
        |bytes: Option<&[u8]>| bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    let headers = records
        .headers
        .get(row)
        .map(|(name, value)| (name.to_owned(), text(value)))
        .collect();
    TrialRow::Written {
        input,
        topic,
        key: text(records.keys.get(row)),
        value: text(records.values.get(row)),
        headers,
    }
}
