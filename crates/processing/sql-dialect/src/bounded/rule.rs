//! The analyzer rule that wraps every function of a plan.

use super::concat::CONCAT;
use super::function::bound_all;
use super::window::bounded_aggregate;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::error::DataFusionError;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, WindowFunctionDefinition,
    utils::merge_schema,
};
use datafusion::optimizer::AnalyzerRule;

/// Runs after type coercion and before the optimizer evaluates constants.
#[derive(Debug)]
pub(crate) struct BoundFunctions {
    /// Memory limit of a query.
    pub(crate) bytes_max: usize,
}

impl AnalyzerRule for BoundFunctions {
    fn name(&self) -> &'static str {
        "bounds"
    }

    fn analyze(
        &self,
        plan: LogicalPlan,
        _config: &ConfigOptions,
    ) -> Result<LogicalPlan, DataFusionError> {
        Ok(plan
            .transform_up_with_subqueries(|plan| self.rewrite_node(plan))?
            .data)
    }
}

/// Returns the size of the largest constant in a plan.
pub fn constant_bytes_max(plan: &LogicalPlan) -> Result<usize, DataFusionError> {
    let mut largest = 0;
    plan.apply_with_subqueries(|node| {
        node.apply_expressions(|expr| {
            expr.apply(|inner| {
                if let Expr::Literal(value, _) = inner {
                    largest = largest.max(value.size());
                }
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    Ok(largest)
}

impl BoundFunctions {
    fn rewrite_node(&self, plan: LogicalPlan) -> Result<Transformed<LogicalPlan>, DataFusionError> {
        let names = NamePreserver::new(&plan);
        let schema = merge_schema(&plan.inputs());
        plan.map_expressions(|expr| {
            let name = names.save(&expr);
            let joined = expr.transform_up(|expr| match expr {
                Expr::BinaryExpr(BinaryExpr { left, op: Operator::StringConcat, right })
                    if matches!((left.get_type(&schema), right.get_type(&schema)), (Ok(a), Ok(b)) if a == b) =>
                {
                    let call = ScalarFunction { func: CONCAT.clone(), args: vec![*left, *right] };
                    Ok(Transformed::yes(Expr::ScalarFunction(call)))
                }
                Expr::WindowFunction(mut window) => {
                    if let WindowFunctionDefinition::AggregateUDF(function) = &mut window.fun {
                        *function = bounded_aggregate(function.clone(), self.bytes_max);
                    }
                    Ok(Transformed::yes(Expr::WindowFunction(window)))
                }
                other => Ok(Transformed::no(other)),
            })?;
            let bounded = joined.transform_data(|expr| bound_all(expr, self.bytes_max))?;
            Ok(bounded.update_data(|expr| name.restore(expr)))
        })
    }
}
