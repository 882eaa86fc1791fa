//! Session windows: rows of one key belong together while each is less than the gap after the
//! previous one. A session ends one gap after its last row.

use super::{Call, END, START, length_in, ticks};
use arrow::array::{ArrayRef, Int64Array};
use arrow::compute::cast;
use arrow::datatypes::{Field, FieldRef};
use datafusion::common::Result;
use datafusion::common::utils::take_function_args;
use datafusion::logical_expr::function::{PartitionEvaluatorArgs, WindowUDFFieldArgs};
use datafusion::logical_expr::{
    Expr, ExprFunctionExt, LogicalPlan, LogicalPlanBuilder, PartitionEvaluator, Signature,
    Volatility, WindowUDF, WindowUDFImpl,
};
use std::sync::Arc;

pub(super) fn plan(call: Call) -> Result<LogicalPlan> {
    let gap_ms = call.length_ms(0, "gap")?;
    let column = |edge, name: &str| -> Result<Expr> {
        let function = SessionEdge {
            edge,
            gap_ms,
            signature: Signature::any(1, Volatility::Immutable),
        };
        let window = WindowUDF::new_from_impl(function)
            .call(vec![call.time.clone()])
            .partition_by(call.rest[1..].to_vec());
        Ok(window
            .order_by(vec![call.time.clone().sort(true, false)])
            .build()?
            .alias(name))
    };
    let edges = [column(Edge::Start, START)?, column(Edge::End, END)?];
    let plan = LogicalPlanBuilder::from(call.table)
        .filter(call.time.is_not_null())?
        .window(edges)?;
    // The SQL planner would mistake a window node at the top of FROM for a node that it created
    // itself.
    let columns = plan.schema().columns();
    plan.project(columns.into_iter().map(Expr::Column))?.build()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Edge {
    Start,
    End,
}

/// Window function over ascending times that returns the start or end of each row's session.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SessionEdge {
    pub edge: Edge,
    pub gap_ms: i64,
    signature: Signature,
}

impl WindowUDFImpl for SessionEdge {
    fn name(&self) -> &'static str {
        if self.edge == Edge::Start {
            "session_start"
        } else {
            "session_end"
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn partition_evaluator(
        &self,
        _args: PartitionEvaluatorArgs<'_>,
    ) -> Result<Box<dyn PartitionEvaluator>> {
        Ok(Box::new(self.clone()))
    }

    fn field(&self, args: WindowUDFFieldArgs<'_>) -> Result<FieldRef> {
        let [time] = take_function_args(self.name(), args.input_fields())?;
        Ok(Arc::new(Field::new(
            args.name(),
            time.data_type().clone(),
            true,
        )))
    }
}

impl PartitionEvaluator for SessionEdge {
    fn evaluate_all(&mut self, values: &[ArrayRef], rows: usize) -> Result<ArrayRef> {
        let [times] = take_function_args(self.name(), values)?;
        let gap = length_in(times.data_type(), self.gap_ms);
        let mut edges = Vec::with_capacity(rows);
        for session in ticks(times)?
            .values()
            .chunk_by(|earlier, later| later.saturating_sub(*earlier) < gap)
        {
            let edge = if self.edge == Edge::Start {
                session[0]
            } else {
                session[session.len() - 1].saturating_add(gap)
            };
            edges.extend(std::iter::repeat_n(edge, session.len()));
        }
        Ok(cast(&Int64Array::from(edges), times.data_type())?)
    }
}
