//! Compiles window functions, and determines which rows each of them reads.

use super::aggregate::ordered_codec;
use super::carriers::ascending_key;
use super::{Compiler, nullable};
use crate::codec::Codec;
use crate::expiry::Expiry;
use crate::operator::batch_aggregate::BatchAggregate;
use crate::operator::over::{Over, Pruning, Reach};
use crate::operator::window_function::{Fold, FramedCall, Ranking, Running, WindowFunction};
use crate::operator::{Grouping, Operator};
use arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::{NullTreatment, WindowFunction as Call};
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::utils::conjunction;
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
            pruning: None,
            as_of: None,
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

    /// Lets each window function in the order of an event time delete its old rows.
    pub(super) fn prune_partitions(&mut self) -> Result<()> {
        // A later node can still make an earlier one close its partitions.
        for node in (0..self.drafts.len()).rev() {
            let draft = &self.drafts[node];
            let (Operator::Over(over), LogicalPlan::Window(plan)) = (&draft.operator, draft.plan)
            else {
                continue;
            };
            let input = draft.inputs[0];
            let params = &self.window_calls(plan)?[0].params;
            let mut reaches = over.preceding.iter().chain(&over.following);
            if over.grouping.expiry.is_never()
                && !reaches.any(|reach| matches!(reach, Reach::All))
                && let Some(key) = ascending_key(&params.order_by, &params.partition_by)
                && let Some(mut time) = self.time_of(input, key)
                && self.is_compatible(&time)
                && self.apply_requirements(&mut time)?
            {
                let pruning = Pruning {
                    timers: self.new_table(),
                    expiry: Expiry(vec![self.expiry(&self.deadline(key, &time)?, input)?]),
                };
                if let Operator::Over(over) = &mut self.drafts[node].operator {
                    over.pruning = Some(pruning);
                }
            }
        }
        Ok(())
    }

    fn window_function(&self, call: &Call, schema: &DFSchema) -> Result<WindowFunction> {
        if let Some(ranking) = ranking(call) {
            return Ok(WindowFunction::Ranking(ranking));
        }
        let params = &call.params;
        let arguments = self.expressions(&params.args, schema)?;
        let picks = matches!(call.fun.name(), "first_value" | "last_value");
        let skips_nulls = picks && params.null_treatment == Some(NullTreatment::IgnoreNulls);
        let present = params
            .args
            .iter()
            .filter(|_| skips_nulls)
            .cloned()
            .map(Expr::is_not_null);
        let filter = conjunction(present.chain(params.filter.as_deref().cloned()))
            .as_ref()
            .map(|filter| self.expression(filter, schema))
            .transpose()?;
        let function = create_window_expr(
            &Expr::WindowFunction(Box::new(call.clone())),
            schema,
            self.state.execution_props(),
            &PhysicalPlanningContext::default(),
        )?;
        // The batch engine rejects some arguments and frames only here.
        function.create_window_fn()?;
        let codec = Codec::new([function.field()?.data_type().clone()])?;
        let frame = &params.window_frame;
        let is_running =
            frame.start_bound.is_unbounded() && frame.end_bound == WindowFrameBound::CurrentRow;
        let plain = function.as_any().downcast_ref::<PlainAggregateWindowExpr>();
        let fold = match (
            call.fun.name(),
            plain.map(|plain| plain.get_aggregate_expr()),
        ) {
            ("first_value", _) if is_running => Fold::First(codec),
            ("last_value", _) if is_running => Fold::Last(codec),
            (_, Some(aggregate)) if is_running && BatchAggregate::has_small_state(aggregate) => {
                Fold::Aggregate(Box::new(BatchAggregate::new(
                    Arc::new(aggregate.clone()),
                    true,
                )?))
            }
            (name, _) => {
                let call = FramedCall {
                    name: name.to_owned(),
                    arguments,
                    filter,
                    ignores_nulls: params.null_treatment == Some(NullTreatment::IgnoreNulls),
                    is_distinct: params.distinct,
                };
                return Ok(WindowFunction::Framed(function, codec, call));
            }
        };
        Ok(WindowFunction::Running(Box::new(Running {
            fold,
            arguments,
            filter,
            includes_peers: frame.units != WindowFrameUnits::Rows,
        })))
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

/// Returns whether a call reads no row with a higher sort key than the current one.
pub(super) fn looks_back(call: &Call) -> bool {
    if uses_frame(call) {
        return !matches!(
            call.params.window_frame.end_bound,
            WindowFrameBound::Following(_)
        );
    }
    ranking(call).is_some() || (call.fun.name() == "lag" && offset(call).is_some())
}

fn uses_frame(call: &Call) -> bool {
    matches!(call.fun, WindowFunctionDefinition::AggregateUDF(_))
        || matches!(call.fun.name(), "first_value" | "last_value" | "nth_value")
}

/// Returns the offset of `lag` or `lead`, unless it is negative or varies.
fn offset(call: &Call) -> Option<usize> {
    let offset = call.params.args.get(1);
    offset.map_or(Some(1), |offset| count(offset.as_literal()?))
}

/// Returns the preceding and the following rows that a call reads.
fn reaches(call: &Call) -> [Reach; 2] {
    let frame = &call.params.window_frame;
    if uses_frame(call) {
        let end = if looks_back(call) {
            &WindowFrameBound::CurrentRow
        } else {
            &frame.end_bound
        };
        return [&frame.start_bound, end].map(|bound| reach(frame.units, bound));
    }
    let skips_nulls = call.params.null_treatment == Some(NullTreatment::IgnoreNulls);
    match (call.fun.name(), offset(call).filter(|_| !skips_nulls)) {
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

pub(super) fn count(value: &ScalarValue) -> Option<usize> {
    match value.cast_to(&DataType::UInt64).ok()? {
        ScalarValue::UInt64(count) => usize::try_from(count?).ok(),
        _ => None,
    }
}
