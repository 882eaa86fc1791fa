//! The rows that `function test` prints.

use millstream_record::{Outcome, Output};
use serde::Serialize;

/// Result for one input. `input` is the index of the record, from 0, or `None` for a timer. An input
/// with several outputs has several rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub enum TrialRow {
    /// The function wrote a record.
    Written {
        input: Option<i64>,
        /// Index of the output topic, from 0.
        topic: usize,
        /// Name of the topic, if that output is a prefix.
        #[serde(skip_serializing_if = "Option::is_none")]
        name: Option<String>,
        key: Option<String>,
        value: Option<String>,
        headers: Vec<(String, Option<String>)>,
        timestamp: i64,
    },
    /// The input failed.
    Failed { input: Option<i64>, message: String },
    /// The function wrote nothing for the input.
    Dropped { input: Option<i64> },
}

/// Returns the results of a batch of `len` records. `input` names the record at an index.
pub(super) fn rows_of(
    outcome: Outcome,
    len: usize,
    input: impl Fn(usize) -> Option<i64>,
) -> Vec<TrialRow> {
    let mut by_input = vec![Vec::new(); len];
    for output in &outcome.outputs {
        for (row, &at) in output.inputs.iter().enumerate() {
            by_input[at as usize].push(written(input(at as usize), output, row));
        }
    }
    for failure in outcome.failures {
        let at = failure.input as usize;
        by_input[at].push(TrialRow::Failed {
            input: input(at),
            message: failure.message,
        });
    }
    for (at, rows) in by_input.iter_mut().enumerate() {
        if rows.is_empty() {
            rows.push(TrialRow::Dropped { input: input(at) });
        }
    }
    by_input.into_iter().flatten().collect()
}

fn written(input: Option<i64>, output: &Output, row: usize) -> TrialRow {
    let text =
        |bytes: Option<&[u8]>| bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    let records = &output.records;
    TrialRow::Written {
        input,
        topic: output.topic,
        name: output.name.clone(),
        key: text(records.keys.get(row)),
        value: text(records.values.get(row)),
        headers: records
            .headers
            .get(row)
            .map(|(name, value)| (name.to_owned(), text(value)))
            .collect(),
        timestamp: records.timestamps[row],
    }
}
