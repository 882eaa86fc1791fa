//! Aggregates of floats over a moving frame, such as `avg(x) OVER (ROWS 9 PRECEDING)`. DataFusion
//! subtracts the values that leave the frame, which loses all precision after a large one.
//! PostgreSQL adds the remaining values again.
//!
//! The frame is a queue of two stacks, so that each row is aggregated only twice:
//!
//! ```text
//! leaving rows <- front: states of row i to the end of the front | back: rows with one aggregate <- entering rows
//! ```

use arrow::array::ArrayRef;
use arrow::datatypes::{FieldRef, Schema};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, AggregateUDF};
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr};
use std::sync::Arc;

/// Aggregates that DataFusion updates by subtraction.
const INEXACT: [&str; 18] = [
    "sum",
    "avg",
    "var",
    "var_pop",
    "stddev",
    "stddev_pop",
    "covar_samp",
    "covar_pop",
    "corr",
    "regr_slope",
    "regr_intercept",
    "regr_count",
    "regr_r2",
    "regr_avgx",
    "regr_avgy",
    "regr_sxx",
    "regr_syy",
    "regr_sxy",
];

/// Aggregates from which DataFusion cannot remove a row. Like the others, they must not depend on
/// the order of the rows, because the front aggregates those backwards.
const IRREVERSIBLE: [&str; 5] = ["bool_and", "bool_or", "bit_and", "bit_or", "bit_xor"];

/// Returns whether an aggregate needs a [`MovingFrame`].
pub(super) fn needs_queue(name: &str, args: &AccumulatorArgs<'_>) -> bool {
    let mut fields = args.expr_fields.iter();
    let has_floats = fields.any(|field| field.data_type().is_floating());
    !args.is_distinct && (IRREVERSIBLE.contains(&name) || (INEXACT.contains(&name) && has_floats))
}

/// Accumulator over a moving frame.
#[derive(Debug)]
pub(super) struct MovingFrame {
    factory: AccumulatorFactory,
    /// Aggregate states of the front rows, with the oldest row last. Each state covers its row and
    /// all later rows of the front.
    front: Vec<Vec<ScalarValue>>,
    /// Arguments of the rows after the front, oldest first.
    rows: Vec<Vec<ArrayRef>>,
    /// Aggregate of `rows`.
    back: Box<dyn Accumulator>,
}

/// Creates accumulators without support for moving frames.
#[derive(Debug)]
struct AccumulatorFactory {
    function: Arc<AggregateUDF>,
    return_field: FieldRef,
    schema: Schema,
    ignore_nulls: bool,
    order_bys: Vec<PhysicalSortExpr>,
    is_reversed: bool,
    name: String,
    exprs: Vec<Arc<dyn PhysicalExpr>>,
    expr_fields: Vec<FieldRef>,
}

impl AccumulatorFactory {
    fn accumulator(&self) -> Result<Box<dyn Accumulator>> {
        self.function.accumulator(AccumulatorArgs {
            return_field: self.return_field.clone(),
            schema: &self.schema,
            ignore_nulls: self.ignore_nulls,
            order_bys: &self.order_bys,
            is_reversed: self.is_reversed,
            name: &self.name,
            is_distinct: false,
            exprs: &self.exprs,
            expr_fields: &self.expr_fields,
        })
    }
}

impl MovingFrame {
    pub(super) fn new(function: Arc<AggregateUDF>, args: &AccumulatorArgs<'_>) -> Result<Self> {
        let factory = AccumulatorFactory {
            function,
            return_field: args.return_field.clone(),
            schema: args.schema.clone(),
            ignore_nulls: args.ignore_nulls,
            order_bys: args.order_bys.to_vec(),
            is_reversed: args.is_reversed,
            name: args.name.to_owned(),
            exprs: args.exprs.to_vec(),
            expr_fields: args.expr_fields.to_vec(),
        };
        let back = factory.accumulator()?;
        Ok(Self {
            factory,
            front: Vec::new(),
            rows: Vec::new(),
            back,
        })
    }

    /// Moves all rows to the front.
    fn move_to_front(&mut self) -> Result<()> {
        let mut states = self.factory.accumulator()?;
        for batch in std::mem::take(&mut self.rows).iter().rev() {
            for row in (0..batch.first().map_or(0, |column| column.len())).rev() {
                let row: Vec<ArrayRef> = batch.iter().map(|column| column.slice(row, 1)).collect();
                states.update_batch(&row)?;
                self.front.push(states.state()?);
            }
        }
        self.back = self.factory.accumulator()?;
        Ok(())
    }

    /// Returns an accumulator of the whole frame.
    fn frame_accumulator(&mut self) -> Result<Box<dyn Accumulator>> {
        let mut whole = self.factory.accumulator()?;
        let back = if self.rows.is_empty() {
            None
        } else {
            Some(self.back.state()?)
        };
        for state in self.front.last().into_iter().chain(&back) {
            let state: Vec<ArrayRef> = state
                .iter()
                .map(ScalarValue::to_array)
                .collect::<Result<_>>()?;
            whole.merge_batch(&state)?;
        }
        Ok(whole)
    }
}

impl Accumulator for MovingFrame {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        if values.first().is_some_and(|column| !column.is_empty()) {
            self.rows.push(values.to_vec());
            self.back.update_batch(values)?;
        }
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for _ in 0..values.first().map_or(0, |column| column.len()) {
            if self.front.is_empty() {
                self.move_to_front()?;
            }
            self.front.pop();
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        if self.front.is_empty() {
            self.back.evaluate()
        } else {
            self.frame_accumulator()?.evaluate()
        }
    }

    fn size(&self) -> usize {
        let states = self
            .front
            .first()
            .map_or(0, |state| state.len() * size_of::<ScalarValue>());
        // The arrays of `rows` are slices of the partition, which the window operator counts.
        size_of_val(self)
            + self.front.len() * (size_of::<Vec<ScalarValue>>() + states)
            + self.back.size()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.frame_accumulator()?.state()
    }

    fn merge_batch(&mut self, _states: &[ArrayRef]) -> Result<()> {
        Err(crate::Error::Internal {
            reason: "a moving frame has no partial states".to_owned(),
        }
        .into())
    }
}
