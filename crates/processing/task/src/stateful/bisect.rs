//! Passes a batch to a stateful operator without the records that it rejects, so that every other
//! record counts once.

use super::{InputPartition, Rejection, StatefulOperator};
use crate::context::Halt;
use crate::{Bisection, Error, ErrorPolicy, Failure, Outcome};
use millstream_record::Columns;
use millstream_types::{ErrorKind, TimestampMs};
use std::borrow::Cow;

/// Result of a batch.
#[derive(Default)]
pub(super) struct BatchResult {
    /// Outputs, and the failures after which the task continues.
    pub outcome: Outcome,
    /// Index of the record at which the task stops, with an error of kind `Guest` if that record is
    /// the cause. The state contains exactly the records before it. Without a halt, the operator is
    /// full, and gets the other records later.
    pub stop: Option<(u32, Option<Halt>)>,
}

impl BatchResult {
    /// Adds the outcome of the records at the indexes `part`.
    fn add(&mut self, mut outcome: Outcome, part: &[u32]) {
        let outputs = outcome.outputs.iter_mut().flat_map(|one| &mut one.inputs);
        let failures = outcome.failures.iter_mut().map(|one| &mut one.input);
        outputs
            .chain(failures)
            .for_each(|at| *at = part[*at as usize]);
        self.outcome.outputs.append(&mut outcome.outputs);
        self.outcome.failures.append(&mut outcome.failures);
    }

    fn stopped_at(mut self, at: u32, halt: Option<Halt>) -> Self {
        self.outcome.failures.retain(|failure| failure.input < at);
        self.stop = Some((at, halt));
        self
    }
}

/// Passes parts of `records` to the operator, in order.
pub(super) async fn apply(
    operator: &mut dyn StatefulOperator,
    from: InputPartition,
    records: &Columns,
    policy: ErrorPolicy,
    now: TimestampMs,
) -> BatchResult {
    let mut applied = BatchResult::default();
    let mut indexes: Vec<u32> = (0..).take(records.len()).collect();
    let mut bisection = Bisection::new(indexes.len());
    while let Some(range) = bisection.next_part() {
        let mut part = indexes[range.clone()].to_vec();
        let first = part[0];
        let selected = select(records, &part);
        let processed = operator.process(from, &selected, now).await;
        let mut failures = match processed {
            Ok(outcome) => {
                applied.add(outcome, &part);
                if let Some(next) = bisection
                    .next_index()
                    .filter(|_| operator.condition().is_full)
                {
                    return applied.stopped_at(indexes[next], None);
                }
                continue;
            }
            Err(Rejection::Batch(_)) if bisection.split(&range) => continue,
            Err(Rejection::Batch(message)) => vec![Failure { input: 0, message }],
            Err(Rejection::Records(failures)) => failures,
            Err(Rejection::Retry(error)) => {
                return applied.stopped_at(first, Some(Halt::Aborted(error)));
            }
            Err(Rejection::Fatal(error)) => {
                return applied.stopped_at(first, Some(Halt::Failed(error)));
            }
        };
        failures
            .iter_mut()
            .for_each(|failure| failure.input = part[failure.input as usize]);
        failures.sort_by_key(|failure| failure.input);
        if policy == ErrorPolicy::Fail {
            let Failure { input, message } = failures.swap_remove(0);
            applied.stop = Some((input, Some(Error::new(ErrorKind::Guest, message).into())));
            part.retain(|at| *at < input);
            bisection.clear();
        } else {
            part.retain(|at| {
                failures
                    .binary_search_by_key(at, |failure| failure.input)
                    .is_err()
            });
            applied.outcome.failures.append(&mut failures);
        }
        // The other records of the part get another attempt.
        let rest = range.start..range.start + part.len();
        indexes[rest.clone()].copy_from_slice(&part);
        bisection.put_back(rest);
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
