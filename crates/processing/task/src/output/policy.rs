//! Applies the error policy to an operator's outcome, without I/O: decides the writes, the dead
//! letters and whether the task stops.

use crate::output::dead_letters;
use crate::{ErrorPolicy, Failure, OperatorError, Outcome, Output};
use millstream_record::Columns;
use millstream_types::{ErrorKind, Offset, TimestampMs};
use std::collections::BTreeMap;

/// Origin of a batch, for the headers of its dead letters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Origin {
    /// Input topic; empty for timers.
    pub topic: String,
    /// Input partition.
    pub partition: i32,
    /// Deployment with its kind, such as "function/enrich".
    pub deployment: String,
    /// Generation of the deployment.
    pub generation: u32,
}

/// Decision about one batch.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Decision {
    /// Records for the output topics.
    pub writes: Vec<Output>,
    /// Records for the dead-letter topic.
    pub dead_letters: Columns,
    /// Number of failed inputs, regardless of the policy.
    pub failed: u64,
    /// First failure after which the task continues.
    pub first_skipped: Option<Failure>,
    /// Failure at which the task stops. All inputs before it are complete.
    pub stop: Option<Failure>,
}

/// Decides about a batch. The outcome must have passed [`check`].
pub(crate) fn decide(
    input: &Columns,
    outcome: Outcome,
    policy: ErrorPolicy,
    origin: &Origin,
) -> Decision {
    let Outcome {
        outputs,
        mut failures,
    } = outcome;
    failures.sort_by_key(|failure| failure.input);
    let failed = failures.len() as u64;
    let first_skipped = failures.first().cloned();
    match policy {
        ErrorPolicy::Fail => stop_at_first_failure(outputs, failures),
        ErrorPolicy::Skip => Decision {
            writes: outputs,
            failed,
            first_skipped,
            ..Decision::default()
        },
        ErrorPolicy::DeadLetter => {
            let mut dead_letters = Columns::default();
            failures
                .iter()
                .for_each(|failure| push_dead_letter(&mut dead_letters, input, failure, origin));
            Decision {
                writes: outputs,
                dead_letters,
                failed,
                first_skipped,
                stop: None,
            }
        }
    }
}

fn stop_at_first_failure(outputs: Vec<Output>, failures: Vec<Failure>) -> Decision {
    let Some(first) = failures.into_iter().next() else {
        return Decision {
            writes: outputs,
            ..Decision::default()
        };
    };
    let writes = outputs
        .into_iter()
        .map(|output| filter_by_input(output, |input| input < first.input))
        .collect();
    Decision {
        writes,
        failed: 1,
        stop: Some(first),
        ..Decision::default()
    }
}

/// Adds failures by input to an outcome, and removes all outputs of these inputs.
pub(crate) fn with_failures(outcome: Outcome, mut failed: BTreeMap<u32, String>) -> Outcome {
    if failed.is_empty() {
        return outcome;
    }
    let outputs = outcome
        .outputs
        .into_iter()
        .map(|output| filter_by_input(output, |input| !failed.contains_key(&input)))
        .collect();
    failed.extend(
        outcome
            .failures
            .into_iter()
            .map(|failure| (failure.input, failure.message)),
    );
    Outcome {
        outputs,
        failures: failed
            .into_iter()
            .map(|(input, message)| Failure { input, message })
            .collect(),
    }
}

/// Returns the part of an output that results from the wanted inputs.
fn filter_by_input(output: Output, is_wanted: impl Fn(u32) -> bool) -> Output {
    if output.inputs.iter().all(|from| is_wanted(*from)) {
        return output;
    }
    let mut kept = output.without_records();
    for (at, from) in output
        .inputs
        .iter()
        .enumerate()
        .filter(|(_, from)| is_wanted(**from))
    {
        kept.records.push_from(&output.records, at);
        kept.inputs.push(*from);
    }
    kept
}

/// Returns the dead letter of a damaged batch. It has neither key nor value, and the offset of the
/// batch's first record.
pub(crate) fn unreadable(
    (first, now): (Offset, TimestampMs),
    message: &str,
    origin: &Origin,
) -> Columns {
    let mut dead_letters = Columns::default();
    let causes = cause_headers(message, first.0, origin);
    dead_letters.push(
        now.0,
        None,
        None,
        causes
            .iter()
            .map(|(name, value)| (*name, Some(value.as_bytes()))),
    );
    dead_letters
}

/// Returns the headers with the reason of a dead letter and the origin of its record.
fn cause_headers(message: &str, offset: i64, origin: &Origin) -> Vec<(&'static str, String)> {
    let mut headers = vec![
        (dead_letters::ERROR, message.to_owned()),
        ("millstream.deployment", origin.deployment.clone()),
        ("millstream.generation", origin.generation.to_string()),
    ];
    if origin.topic.is_empty() {
        headers.push(("millstream.source.place", "a timer".to_owned()));
        return headers;
    }
    headers.extend([
        ("millstream.source.topic", origin.topic.clone()),
        ("millstream.source.partition", origin.partition.to_string()),
        ("millstream.source.offset", offset.to_string()),
    ]);
    headers
}

fn push_dead_letter(
    dead_letters: &mut Columns,
    input: &Columns,
    failure: &Failure,
    origin: &Origin,
) {
    let at = failure.input as usize;
    let mut causes = cause_headers(&failure.message, input.offsets[at], origin);
    causes.push((dead_letters::TIMESTAMP, input.timestamps[at].to_string()));
    let causes = causes
        .iter()
        .map(|(name, value)| (*name, Some(value.as_bytes())));
    let headers = input.headers.get(at).chain(causes);
    // The writer sets the time of the failure.
    dead_letters.push(
        TimestampMs::NONE.0,
        input.keys.get(at),
        input.values.get(at),
        headers,
    );
}

/// Validates an operator's outcome, because guest code is not trusted.
pub(crate) fn check(
    input_len: usize,
    output_topics: usize,
    outcome: &Outcome,
) -> Result<(), OperatorError> {
    let invalid = |message: String| Err(OperatorError::new(ErrorKind::Guest, message));
    for output in &outcome.outputs {
        if output.topic >= output_topics {
            return invalid(format!(
                "it wrote to output {}; it has {output_topics} (counted from 0)",
                output.topic
            ));
        }
        if output.inputs.len() != output.records.len() {
            return invalid(format!(
                "it returned {} records with the inputs of {}",
                output.records.len(),
                output.inputs.len()
            ));
        }
        if let Some(input) = output
            .inputs
            .iter()
            .find(|input| **input as usize >= input_len)
        {
            return invalid(format!(
                "it returned a record for input {input} of a batch of {input_len}"
            ));
        }
    }
    match outcome
        .failures
        .iter()
        .find(|failure| failure.input as usize >= input_len)
    {
        Some(failure) => invalid(format!(
            "it failed input {} of a batch of {input_len}",
            failure.input
        )),
        None => Ok(()),
    }
}

/// Returns the indexes of the inputs with neither an output nor a failure.
pub(crate) fn dropped(input_len: usize, outcome: &Outcome) -> Vec<usize> {
    let mut seen = vec![false; input_len];
    let inputs = outcome
        .outputs
        .iter()
        .flat_map(|output| output.inputs.iter().copied());
    for input in inputs.chain(outcome.failures.iter().map(|failure| failure.input)) {
        seen[input as usize] = true;
    }
    (0..input_len).filter(|input| !seen[*input]).collect()
}

#[cfg(test)]
#[path = "policy_tests.rs"]
mod tests;
