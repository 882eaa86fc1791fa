//! Rows on which an operator fails, and which a later change can retract. They are set aside with
//! their weights and errors, the view goes on without them, and their retraction removes the error.
//!
//! The key of an entry names the operator and its input, the item is the row, and the value is the
//! weight followed by the error.

use super::Program;
use super::codec::Codec;
use super::delta::{Delta, Expression};
use super::expiry::Expiry;
use super::operator::{Event, Operator, Step};
use super::program::Node;
use super::store::{Bucket, Slot, Store, TIMES, after_number, number};
use crate::guest::service_error;
use datafusion::common::{DataFusionError, Result};
use millstream_task::Bisection;

/// First byte of the keys of failed rows in their table.
const PREFIX: u8 = b'e';
const ERROR_CHARS_MAX: usize = 500;

/// Determines the effect of an error on the output rows of a node. If the failing operator has
/// `Node::record_checks`, a record is rejected only if one of them fails too.
#[derive(Clone, Default)]
pub(super) struct Lifetime {
    /// Set if the rows can be retracted. Any error on other rows rejects the input record.
    pub(super) can_change: bool,
    /// Set if each row contains a record of a topic. An error at its arrival rejects that record.
    pub(super) has_record: bool,
    /// Time at which retention deletes the results of a row, and so its error.
    pub(super) expiry: Expiry,
}

/// The failed rows of one input of an operator.
pub(super) struct FailedRows<'a> {
    program: &'a Program,
    operator: &'a Operator,
    /// Index of the input among those of the operator.
    index: usize,
    input: &'a Node,
    record_checks: Option<&'a [Expression]>,
    key: [u8; 9],
}

impl<'a> FailedRows<'a> {
    pub(super) fn of(step: &Step<'a>, index: usize) -> Self {
        let program = step.program;
        let node = &program.nodes[step.node];
        let mut key = [PREFIX; 9];
        key[1..].copy_from_slice(&((step.node as u64) << 32 | index as u64).to_be_bytes());
        Self {
            program,
            operator: &node.operator,
            index,
            input: &program.nodes[node.inputs[index]],
            record_checks: node.record_checks.get(index).map(Vec::as_slice),
            key,
        }
    }

    /// Passes changes to the operator, and sets the rows aside on which it fails.
    pub(super) fn apply(&self, changes: &Delta, step: &mut Step<'_>) -> Result<()> {
        let merged = self.merge(changes, step)?;
        let changes = merged.as_ref().unwrap_or(changes);
        let Some(error) = self.attempt(changes, step)? else {
            return Ok(());
        };
        let codec = Codec::of(&self.input.schema).map_err(|_| error)?;
        let changes = changes.consolidated(&codec)?;
        let mut retractions_first = Vec::from_iter(0..changes.len());
        retractions_first.sort_by_key(|row| changes.weights[*row] > 0);
        let mut bisection = Bisection::new(changes.len());
        while let Some(range) = bisection.next_part() {
            let part = changes.take(&retractions_first[range.clone()])?;
            if let Some(error) = self.attempt(&part, step)?
                && !bisection.split(&range)
            {
                self.set_aside(&part, &error, &codec, step)?;
            }
        }
        Ok(())
    }

    /// Returns the changes together with the failed rows that get another attempt: those that the
    /// changes name, and at a watermark those whose error can depend on other rows.
    fn merge(&self, changes: &Delta, step: &mut Step<'_>) -> Result<Option<Delta>> {
        let retries = matches!(step.event, Event::Watermark(_)) && self.depends_on_state();
        if (changes.is_empty() && !retries) || self.buckets(step.store).is_empty() {
            return Ok(None);
        }
        let schema = &self.input.schema;
        let codec = Codec::of(schema)?;
        let mut candidates: Vec<(i64, Vec<u8>)> = Vec::new();
        if retries {
            for (expiry, bucket) in self.buckets(step.store) {
                candidates.extend(bucket.iter().map(|(row, _)| (expiry, row.to_vec())));
            }
        } else {
            let rows = codec.encode(changes.columns())?;
            let expiries = self.input.lifetime.expiry.of(changes)?.into_iter();
            candidates.extend(
                expiries
                    .enumerate()
                    .map(|(at, expiry)| (expiry, rows.get(at).to_vec())),
            );
        }
        let mut rows = Vec::new();
        let mut weights = Vec::new();
        for (expiry, row) in &candidates {
            if let Some(weight) = step
                .store
                .get_in_memory(self.slot(*expiry), row)
                .map(number)
            {
                step.store.set(self.slot(*expiry), row, None);
                rows.push(row.as_slice());
                weights.push(weight);
            }
        }
        let failed = Delta::new(schema, codec.decode(rows)?, weights)?;
        Delta::concat(schema, vec![failed, changes.clone()])?
            .consolidated(&codec)
            .map(Some)
    }

    fn depends_on_state(&self) -> bool {
        match self.operator {
            Operator::Filter(_) | Operator::Project(_) | Operator::Memoized(_) => false,
            Operator::Join(_) | Operator::Unique(_) => true,
            // A second attempt must not reopen a closed window.
            _ => self.program.options.lateness_ms.is_none(),
        }
    }

    /// Stores the only row of `changes` with its error.
    fn set_aside(
        &self,
        changes: &Delta,
        error: &DataFusionError,
        codec: &Codec,
        step: &mut Step<'_>,
    ) -> Result<()> {
        if matches!(step.event, Event::Rows(_)) && self.can_reject_record(step) {
            changes.evaluate_all(self.record_checks.unwrap_or_default())?;
        }
        let message: String = error
            .find_root()
            .message()
            .chars()
            .take(ERROR_CHARS_MAX)
            .collect();
        let value = [&changes.weights[0].to_le_bytes()[..], message.as_bytes()].concat();
        let slot = self.slot(self.input.lifetime.expiry.of(changes)?[0]);
        step.store
            .set(slot, codec.encode(changes.columns())?.get(0), Some(&value));
        Ok(())
    }

    /// Applies all changes, or none of them and returns the error of one row.
    fn attempt(&self, changes: &Delta, step: &mut Step<'_>) -> Result<Option<DataFusionError>> {
        if changes.is_empty() {
            return Ok(None);
        }
        let savepoint = step.store.savepoint();
        let emitted = step.output.len();
        match self.operator.apply(self.index, changes, step) {
            Err(error) if self.can_be_corrected(step) && belongs_to_row(&error) => {
                step.store.roll_back(savepoint);
                step.output.truncate(emitted);
                Ok(Some(error))
            }
            other => other.map(|()| None),
        }
    }

    fn can_be_corrected(&self, step: &Step<'_>) -> bool {
        !step.is_stream && (self.record_checks.is_some() || !self.can_reject_record(step))
    }

    fn can_reject_record(&self, step: &Step<'_>) -> bool {
        let lifetime = &self.input.lifetime;
        let is_record = matches!(step.event, Event::Rows(input) if !self.program.sources[input.source].is_latest);
        !lifetime.can_change || (lifetime.has_record && is_record)
    }

    fn buckets<'s>(&self, store: &'s Store) -> Vec<(i64, &'s Bucket)> {
        store
            .panes_of_times()
            .filter_map(|(expiry, pane)| Some((expiry, pane.bucket(&self.key)?)))
            .collect()
    }

    const fn slot(&self, expiry: i64) -> Slot<'_> {
        Slot {
            table: TIMES,
            expiry,
            key: &self.key,
        }
    }
}

/// Returns the number of failed rows of all operators, and the error of one of them.
pub(super) fn summary(store: &Store) -> (u64, Option<String>) {
    let entries = store.panes_of_times().flat_map(|(_, pane)| pane.entries());
    let mut rows = 0;
    let mut error = None;
    for (_, _, value) in entries.filter(|(key, _, _)| key.first() == Some(&PREFIX)) {
        rows += number(value).unsigned_abs();
        error.get_or_insert_with(|| String::from_utf8_lossy(after_number(value)).into_owned());
    }
    (rows, error)
}

/// Deletes the failed rows of windows whose retention has ended.
pub(super) fn expire(store: &mut Store, watermark_ms: i64) -> Result<()> {
    store.expire(TIMES, watermark_ms, usize::MAX).map(drop)
}

fn belongs_to_row(error: &DataFusionError) -> bool {
    service_error(error).is_none()
        && !matches!(
            error.find_root(),
            DataFusionError::Internal(_) | DataFusionError::ResourcesExhausted(_)
        )
}
