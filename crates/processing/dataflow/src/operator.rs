//! Operators. Each one converts the changes of its inputs to the change of its output, and keeps
//! its state in the store.

pub(super) mod accumulator;
pub(super) mod aggregate;
pub(super) mod batch_aggregate;
pub(super) mod float_sum;
pub(super) mod hold;
pub(super) mod join;
pub(super) mod latest;
pub(super) mod memoized;
pub(super) mod over;
mod probe;
pub(super) mod retention;
pub(super) mod scan;
pub(super) mod session;
mod sorted;
pub(super) mod temporal;
pub(super) mod top_n;
pub(super) mod unique;
pub(super) mod unnest;
pub(super) mod window_function;

use super::codec::{Codec, EncodedRows, Groups};
use super::delta::{Delta, Expression};
use super::expiry::Expiry;
use super::failed_rows::FailedRows;
use super::store::{Pane, Slot, Store};
use super::{Input, Program};
use arrow::array::ArrayRef;
use arrow::datatypes::SchemaRef;
use datafusion::common::{Result, resources_err};
use std::sync::Arc;

#[derive(Clone, Copy)]
pub(super) enum Event<'a> {
    Rows(Input<'a>),
    Watermark(i64),
    /// A new value of `now()`.
    Clock(i64),
}

/// One operator's part in processing an event.
pub(super) struct Step<'a> {
    pub(super) program: &'a Program,
    /// Index of the operator's node.
    pub(super) node: usize,
    pub(super) store: &'a mut Store,
    pub(super) event: Event<'a>,
    /// Schema of the operator's output.
    pub(super) schema: &'a SchemaRef,
    pub(super) output: Vec<Delta>,
    /// Limit for the output of operators that multiply rows.
    pub(super) bytes_max: usize,
    pub(super) is_stream: bool,
}

impl Step<'_> {
    fn emit(&mut self, columns: Vec<ArrayRef>, weights: Vec<i64>) -> Result<()> {
        self.output.push(Delta::new(self.schema, columns, weights)?);
        Ok(())
    }

    /// Emits `columns` with the weights and origins of `input`.
    fn emit_for(&mut self, input: &Delta, columns: Vec<ArrayRef>) -> Result<()> {
        self.output.push(input.with_columns(self.schema, columns)?);
        Ok(())
    }

    /// Removes rows from the output that cancel each other.
    fn consolidate(&mut self) -> Result<()> {
        let output = Delta::concat(self.schema, std::mem::take(&mut self.output))?;
        self.output
            .push(output.consolidated(&Codec::of(self.schema)?)?);
        Ok(())
    }

    /// Removes and returns the next part of the panes of a table that are due, oldest first.
    fn expire(&mut self, table: usize, watermark_ms: i64) -> Result<Vec<Arc<Pane>>> {
        let expired = self
            .store
            .expire(table, watermark_ms, self.closing_bytes_max())?;
        if let Some(expiry) = expired.rest {
            self.postpone(expiry);
        }
        Ok(expired.panes)
    }

    /// Lowers the watermark of the later operators below `expiry`. This operator has not closed the
    /// state of that time yet, so it can still send them rows of it.
    fn postpone(&mut self, expiry: i64) {
        if let Event::Watermark(watermark_ms) = &mut self.event {
            *watermark_ms = expiry.saturating_sub(1).min(*watermark_ms);
        }
    }

    /// Size of the state that an operator closes at once.
    const fn closing_bytes_max(&self) -> usize {
        self.program.options.part_bytes / 2
    }

    fn check_size(&self, bytes: usize) -> Result<()> {
        let limit = self.bytes_max;
        if bytes > limit {
            return resources_err!(
                "a record changes more than {limit} bytes of rows; narrow the query, or raise state_bytes"
            );
        }
        Ok(())
    }
}

/// Keys of GROUP BY or PARTITION BY.
pub struct Grouping {
    pub(super) keys: Vec<Expression>,
    pub(super) codec: Codec,
    /// Time at which a group closes.
    pub(super) expiry: Expiry,
    /// Set if a group is emitted only when it closes.
    pub(super) is_final: bool,
}

impl Grouping {
    fn split(&self, input: &Delta, store: &Store) -> Result<BatchGroups> {
        let keys = self.codec.encode_keys(&input.evaluate_all(&self.keys)?)?;
        let groups = Groups::for_reading(&keys, input.len(), store);
        Ok(BatchGroups {
            expiries: self.expiry.of(&input.take(&groups.firsts)?)?,
            keys,
            groups,
        })
    }
}

/// Groups that one batch touches.
struct BatchGroups {
    groups: Groups,
    keys: EncodedRows,
    expiries: Vec<i64>,
}

impl BatchGroups {
    fn slot(&self, table: usize, group: usize) -> Slot<'_> {
        Slot {
            table,
            expiry: self.expiries[group],
            key: self.keys.get(self.groups.firsts[group]),
        }
    }
}

pub(super) enum Operator {
    Scan(scan::Scan),
    /// Emits constant rows once, and records in a state table that it has done so.
    Values(Delta, usize),
    /// Passes on the rows of any number of inputs.
    Union,
    Filter(Expression),
    Project(Vec<Expression>),
    Memoized(Box<memoized::Memoized>),
    Unnest(unnest::Unnest),
    Unique(unique::Unique),
    Aggregate(aggregate::Aggregate),
    Join(Box<join::Join>),
    TopN(top_n::TopN),
    Over(Box<over::Over>),
    Temporal(Box<temporal::Temporal>),
    Session(session::Session),
    Hold(hold::Hold),
    Retention(retention::Retention),
}

impl Operator {
    /// Returns the keys of an operator whose groups close as a whole.
    pub(super) fn grouping_mut(&mut self) -> Option<&mut Grouping> {
        match self {
            Self::Aggregate(aggregate) => Some(&mut aggregate.grouping),
            Self::TopN(top) => Some(&mut top.grouping),
            Self::Over(over) => Some(&mut over.grouping),
            _ => None,
        }
    }

    /// Applies the changes of the inputs before the event, so that the last rows of a window arrive
    /// before it closes.
    pub(super) fn run(&self, inputs: &[&Delta], step: &mut Step<'_>) -> Result<()> {
        // The records of a stream are not stored, so their partners must arrive first.
        let first = usize::from(matches!(self, Self::Join(join) if join.sides[0].codec.is_none()));
        for index in (first..inputs.len()).chain(0..first) {
            FailedRows::of(step, index).apply(inputs[index], step)?;
        }
        match (self, step.event) {
            (Self::Scan(scan), Event::Rows(input)) => scan.read(input, step)?,
            (Self::Temporal(temporal), Event::Clock(now_ms)) => temporal.tick(now_ms, step)?,
            (Self::Values(rows, table), _)
                if step.store.count(Slot::permanent(*table, &[]), &[])? == 0 =>
            {
                step.store.set_count(Slot::permanent(*table, &[]), &[], 1);
                step.output.push(rows.clone());
            }
            // Pairs of a new left row and an old right row cancel. Later expressions must not see
            // them and fail.
            (Self::Join(join), _)
                if !join.is_append_only && inputs.iter().all(|input| !input.is_empty()) =>
            {
                step.consolidate()?;
            }
            (Self::Aggregate(aggregate), Event::Rows(_)) if step.is_stream => {
                aggregate.start(step)?
            }
            _ => {}
        }
        match step.event {
            Event::Watermark(watermark_ms) => self.close(watermark_ms, step),
            Event::Rows(_) | Event::Clock(_) => Ok(()),
        }
    }

    pub(super) fn apply(&self, index: usize, input: &Delta, step: &mut Step<'_>) -> Result<()> {
        match self {
            Self::Scan(_) | Self::Values(..) | Self::Union => {
                step.emit_for(input, input.columns().to_vec())
            }
            Self::Filter(condition) => {
                Self::Union.apply(index, &input.take(&input.matching(condition)?)?, step)
            }
            Self::Project(expressions) => step.emit_for(input, input.evaluate_all(expressions)?),
            Self::Memoized(memoized) => memoized.apply(input, step),
            Self::Unique(unique) => unique.apply(input, step),
            Self::Unnest(unnest) => unnest.apply(input, step),
            Self::Aggregate(aggregate) => aggregate.apply(input, step),
            Self::Join(join) => join.apply(index, input, step),
            Self::TopN(top) => top.apply(input, step),
            Self::Over(over) => over.apply(input, step),
            Self::Temporal(temporal) => temporal.apply(input, step),
            Self::Session(session) => session.apply(input, step),
            Self::Hold(hold) => hold.apply(input, step),
            Self::Retention(retention) => retention.apply(input, step),
        }
    }

    fn close(&self, watermark_ms: i64, step: &mut Step<'_>) -> Result<()> {
        match self {
            Self::Memoized(memoized) => step.expire(memoized.table, watermark_ms).map(drop),
            Self::Scan(scan::Scan {
                latest: Some(latest),
                ..
            }) => latest.close(watermark_ms, step),
            Self::Hold(hold) => hold.close(watermark_ms, step),
            Self::Aggregate(aggregate) => aggregate.close(watermark_ms, step),
            Self::Join(join) => join.close(watermark_ms, step),
            Self::TopN(top) => top.close(watermark_ms, step),
            Self::Over(over) => over.close(watermark_ms, step),
            Self::Session(session) => session.close(watermark_ms, step),
            Self::Retention(retention) => retention.close(watermark_ms, step),
            Self::Scan(_)
            | Self::Values(..)
            | Self::Union
            | Self::Unique(_)
            | Self::Filter(_)
            | Self::Project(_)
            | Self::Temporal(_)
            | Self::Unnest(_) => Ok(()),
        }
    }
}
