//! Compiles window functions, and determines which rows each of them reads.

use super::aggregate::ordered_codec;
use super::{Compiler, nullable};
use crate::dataflow::codec::Codec;
use crate::dataflow::operator::batch_aggregate::BatchAggregate;
use crate::dataflow::operator::over::{Over, Reach};
use crate::dataflow::operator::window_function::{Ranking, Running, WindowFunction};
use crate::dataflow::operator::{Grouping, Operator};
use arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::{NullTreatment, WindowFunction as Call};
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{
    Expr, LogicalPlan, Window, WindowFrameBound, WindowFrameUnits, WindowFunctionDefinition,
};
use datafusion::physical_expr::window::PlainAggregateWindowExpr;
use datafusion::physical_planner::create_window_expr;
use std::sync::Arc;

impl Compiler<'_> {
    /// The planner puts only calls with the same partitions and order into one node.
    pub(super) fn over(&self, plan: &Window, grouping: Grouping, table: usize) -> Result<Operator> {
        let schema: &DFSchema = plan.input.schema();
        let calls = self.window_calls(plan)?;
        let order = &calls[0].params.order_by;
        let keys: Vec<Expr> = order.iter().map(|sort| sort.expr.clone()).collect();
        let mut over = Over {
            table,
            grouping,
            order: self.expressions(&keys, schema)?,
            sort_keys: ordered_codec(order, schema)?,
            is_ascending: order.first().is_none_or(|sort| sort.asc),
            input_schema: nullable(schema),
            rows: Codec::of(schema.as_arrow())?,
            functions: Vec::new(),
            preceding: Vec::new(),
            following: Vec::new(),
        };
        for call in calls {
            let function = self.window_function(call, schema)?;
            let [preceding, following] = match function {
                WindowFunction::Framed(..) if call.params.order_by != *order => {
                    [Reach::All, Reach::All]
                }
                WindowFunction::Framed(..) => reaches(call),
                WindowFunction::Ranking(_) | WindowFunction::Running(_) => {
                    [Reach::Rows(1), Reach::Rows(0)]
                }
            };
            over.functions.push(function);
            over.preceding.push(preceding);
            over.following.push(following);
        }
        Ok(Operator::Over(Box::new(over)))
    }

    /// Replaces the operators of rankings to which no filter has given a limit.
    pub(super) fn finish_rankings(&mut self) -> Result<()> {
        for index in 0..self.drafts.len() {
            let operator = std::mem::replace(&mut self.drafts[index].operator, Operator::Union);
            self.drafts[index].operator = match (operator, self.drafts[index].plan) {
                (Operator::TopN(top), LogicalPlan::Window(plan)) if top.limit.is_none() => {
                    self.over(plan, top.grouping, top.table)?
                }
                (other, _) => other,
            };
        }
        Ok(())
    }

    fn window_function(&self, call: &Call, schema: &DFSchema) -> Result<WindowFunction> {
        if let Some(ranking) = ranking(call) {
            return Ok(WindowFunction::Ranking(ranking));
        }
        let params = &call.params;
        let arguments = self.expressions(&params.args, schema)?;
        let filter = params
            .filter
            .as_ref()
            .map(|filter| self.expression(filter, schema))
            .transpose()?;
        let function = create_window_expr(
            &Expr::WindowFunction(Box::new(call.clone())),
            schema,
            self.state.execution_props(),
            &PhysicalPlanningContext::default(),
        )?;
        // The frame of a plain aggregate starts with the partition.
        if let Some(plain) = function.as_any().downcast_ref::<PlainAggregateWindowExpr>()
            && params.window_frame.end_bound == WindowFrameBound::CurrentRow
            && BatchAggregate::has_small_state(plain.get_aggregate_expr())
        {
            return Ok(WindowFunction::Running(Box::new(Running {
                aggregate: BatchAggregate::new(Arc::new(plain.get_aggregate_expr().clone()), true)?,
                arguments,
                filter,
                includes_peers: params.window_frame.units != WindowFrameUnits::Rows,
            })));
        }
        // The batch engine rejects some arguments and frames only here.
        function.create_window_fn()?;
        let codec = Codec::new([function.field()?.data_type().clone()])?;
        Ok(WindowFunction::Framed(function, codec))
    }
}

pub(super) fn ranking(call: &Call) -> Option<Ranking> {
    match call.fun.name() {
        "row_number" => Some(Ranking::RowNumber),
        "rank" => Some(Ranking::Rank),
        "dense_rank" => Some(Ranking::DenseRank),
        _ => None,
    }
}

/// Returns the preceding and the following rows that a call reads.
fn reaches(call: &Call) -> [Reach; 2] {
    let frame = &call.params.window_frame;
    let uses_frame = matches!(call.fun, WindowFunctionDefinition::AggregateUDF(_))
        || matches!(call.fun.name(), "first_value" | "last_value" | "nth_value");
    if uses_frame {
        return [&frame.start_bound, &frame.end_bound].map(|bound| reach(frame.units, bound));
    }
    let offset = call
        .params
        .args
        .get(1)
        .map_or(Some(1), |offset| count(offset.as_literal()?));
    let skips_nulls = call.params.null_treatment == Some(NullTreatment::IgnoreNulls);
    match (call.fun.name(), offset.filter(|_| !skips_nulls)) {
        ("lag", Some(offset)) => [Reach::Rows(offset), Reach::Rows(0)],
        ("lead", Some(offset)) => [Reach::Rows(0), Reach::Rows(offset)],
        _ => [Reach::All, Reach::All],
    }
}

/// A bound on the other side of the current row yields more rows than needed, which is harmless.
fn reach(units: WindowFrameUnits, bound: &WindowFrameBound) -> Reach {
    let (WindowFrameBound::Preceding(offset) | WindowFrameBound::Following(offset)) = bound else {
        return if units == WindowFrameUnits::Rows {
            Reach::Rows(0)
        } else {
            Reach::Peers
        };
    };
    match units {
        WindowFrameUnits::Rows => count(offset).map_or(Reach::All, Reach::Rows),
        WindowFrameUnits::Range if !offset.is_null() => Reach::Distance(offset.clone()),
        WindowFrameUnits::Range | WindowFrameUnits::Groups => Reach::All,
    }
}

fn count(value: &ScalarValue) -> Option<usize> {
    match value.cast_to(&DataType::UInt64).ok()? {
        ScalarValue::UInt64(count) => usize::try_from(count?).ok(),
        _ => None,
    }
}
