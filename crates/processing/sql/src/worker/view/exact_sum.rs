//! `sum` and `avg` of floats as a view computes them: without rounding errors. A tolerance could not
//! cover a sum that cancels, or one that decides a condition or is part of a key.

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{DataType, Float64Type};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DataFusionError, Result, ScalarValue, exec_datafusion_err};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, Expr, ExprSchemable, LogicalPlan, Volatility, create_udaf,
};
use millstream_dataflow::FloatSum;
use std::sync::Arc;

#[derive(Debug)]
struct ExactSum {
    sum: FloatSum,
    is_average: bool,
}

pub(crate) fn replace_sums(plan: LogicalPlan) -> Result<LogicalPlan> {
    millstream_sql_dialect::map_with_shared(plan, replace_own_sums)
}

fn replace_own_sums(plan: LogicalPlan) -> Result<LogicalPlan> {
    // The optimizer would add up partial results of a function with the name `sum`.
    let sum = function("exact_sum", false);
    let average = function("exact_avg", true);
    let replaced = plan.transform_up_with_subqueries(|node| {
        let LogicalPlan::Aggregate(aggregate) = &node else {
            return Ok(Transformed::no(node));
        };
        let input = aggregate.input.schema().clone();
        let replace = |expr: Expr| -> Result<Transformed<Expr>> {
            match expr {
                Expr::AggregateFunction(mut call)
                    if matches!(call.func.name(), "sum" | "avg")
                        && !call.params.distinct
                        && call.params.args[0].get_type(input.as_ref())? == DataType::Float64 =>
                {
                    call.func = Arc::clone(if call.func.name() == "sum" {
                        &sum
                    } else {
                        &average
                    });
                    call.params.order_by.clear();
                    Ok(Transformed::yes(Expr::AggregateFunction(call)))
                }
                other => Ok(Transformed::no(other)),
            }
        };
        let names = NamePreserver::new(&node);
        node.map_expressions(|expr| {
            let name = names.save(&expr);
            let replaced = expr.transform_up(replace)?;
            if !replaced.transformed {
                return Ok(replaced);
            }
            Ok(replaced.update_data(|expr| name.restore(expr)))
        })
    });
    Ok(replaced?.data)
}

fn function(name: &str, is_average: bool) -> Arc<AggregateUDF> {
    Arc::new(create_udaf(
        name,
        vec![DataType::Float64],
        Arc::new(DataType::Float64),
        Volatility::Immutable,
        Arc::new(move |_| {
            let sum = FloatSum::default();
            Ok(Box::new(ExactSum { sum, is_average }))
        }),
        Arc::new(vec![DataType::Binary]),
    ))
}

impl Accumulator for ExactSum {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let mut values = values[0].as_primitive::<Float64Type>().iter().flatten();
        let added = values.try_for_each(|value| self.sum.add(value, 1));
        added.ok_or_else(overflow)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let mut cells = states[0].as_binary::<i32>().iter().flatten();
        let merged = cells.try_for_each(|cell| self.sum.merge(&FloatSum::read(cell)));
        merged.ok_or_else(overflow)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![ScalarValue::Binary(Some(self.sum.write().to_vec()))])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(ScalarValue::Float64(if self.is_average {
            self.sum.average()
        } else {
            self.sum.total()
        }))
    }

    fn size(&self) -> usize {
        size_of::<Self>()
    }
}

fn overflow() -> DataFusionError {
    exec_datafusion_err!("a sum is out of range")
}
