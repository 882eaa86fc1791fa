//! Passes a batch to a stateful operator without the records that it rejects, so that every other
//! record counts once.

use super::Rejection;
use crate::{Error, ErrorPolicy, Failure, Outcome, Output};
use millstream_record::Columns;
use millstream_types::ErrorKind;
use std::borrow::Cow;

/// Result of a batch.
#[derive(Default)]
pub(super) struct BatchResult {
    /// Outputs, and the failures after which the task continues.
    pub outcome: Outcome,
    /// Index of the record at which the task stops, with an error of kind `Guest` if that record is
    /// the cause. The state contains exactly the records before it.
    pub stop: Option<(u32, Error)>,
}

/// Calls `process` with parts of `records`, in order.
pub(super) fn apply(
    records: &Columns,
    policy: ErrorPolicy,
    mut process: impl FnMut(&Columns) -> Result<Vec<Output>, Rejection>,
) -> BatchResult {
    let mut applied = BatchResult::default();
    // A stack with the next part on top.
    let mut parts: Vec<Vec<u32>> = vec![(0..).take(records.len()).collect()];
    while let Some(mut part) = parts.pop() {
        let Some(&first) = part.first() else { continue };
        let mut failures = match process(&select(records, &part)) {
            Ok(mut outputs) => {
                outputs
                    .iter_mut()
                    .flat_map(|output| &mut output.inputs)
                    .for_each(|at| *at = part[*at as usize]);
                applied.outcome.outputs.append(&mut outputs);
                continue;
            }
            Err(Rejection::Batch(_)) if part.len() > 1 => {
                let second = part.split_off(part.len() / 2);
                parts.extend([second, part]);
                continue;
            }
            Err(Rejection::Batch(message)) => vec![Failure { input: 0, message }],
            Err(Rejection::Records(failures)) => failures,
            Err(Rejection::Fatal(error)) => {
                applied
                    .outcome
                    .failures
                    .retain(|failure| failure.input < first);
                return BatchResult {
                    stop: Some((first, error)),
                    ..applied
                };
            }
        };
        failures
            .iter_mut()
            .for_each(|failure| failure.input = part[failure.input as usize]);
        failures.sort_by_key(|failure| failure.input);
        if policy == ErrorPolicy::Fail {
            let Failure { input, message } = failures.swap_remove(0);
            applied.stop = Some((input, Error::new(ErrorKind::Guest, message)));
            part.retain(|at| *at < input);
            parts.clear();
        } else {
            part.retain(|at| {
                failures
                    .binary_search_by_key(at, |failure| failure.input)
                    .is_err()
            });
            applied.outcome.failures.append(&mut failures);
        }
        parts.push(part);
    }
    applied
}

fn select<'a>(records: &'a Columns, indexes: &[u32]) -> Cow<'a, Columns> {
    if indexes.len() == records.len() {
        return Cow::Borrowed(records);
    }
    let mut part = Columns::default();
    indexes
        .iter()
        .for_each(|at| part.push_from(records, *at as usize));
    Cow::Owned(part)
}
