//! Sets up a DataFusion session with this dialect, and plans statements in it.

use crate::bounded::{BoundFunctions, bounded, cancellable_joins, check_centroids};
use crate::column_names::{is_repeated_name, label_expressions, needs_labels, number_columns};
use crate::{functions, lateral, plan_size, subqueries, syntax};
use datafusion::common::Result;
use datafusion::execution::{FunctionRegistry, SessionState, SessionStateBuilder};
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::parser::Statement;
use std::sync::Arc;

/// Builds a session with PostgreSQL's types and functions. `memory_bytes_max` is the memory limit
/// of one query.
pub fn build_session(
    builder: SessionStateBuilder,
    memory_bytes_max: usize,
) -> Result<SessionState> {
    let mut state = builder
        .with_type_planner(Arc::new(functions::PostgresTypes))
        .with_analyzer_rule(Arc::new(BoundFunctions {
            bytes_max: memory_bytes_max,
        }))
        .build();
    functions::register(&mut state)?;
    // The arguments of table functions are evaluated before any rule runs, so their functions must
    // be wrapped here.
    for function in state
        .scalar_functions()
        .values()
        .cloned()
        .collect::<Vec<_>>()
    {
        state.register_udf(bounded(function, memory_bytes_max))?;
    }
    Ok(state)
}

/// Converts a statement to a plan that is not yet optimized.
pub async fn logical_plan(state: &SessionState, mut statement: Statement) -> Result<LogicalPlan> {
    syntax::rewrite(&mut statement)?;
    let mut planned = state.statement_to_plan(statement.clone()).await;
    if planned.as_ref().is_err_and(is_repeated_name) {
        number_columns(&mut statement);
        planned = state.statement_to_plan(statement.clone()).await;
    }
    if planned.as_ref().is_err_and(needs_labels) {
        label_expressions(&mut statement);
        planned = state.statement_to_plan(statement).await.or(planned);
    }
    let planned = planned?;
    plan_size::check(&planned)?;
    subqueries::rewrite(lateral::rewrite(planned)?)
}

/// Optimizes the plan of a batch query, and makes its joins cancellable.
pub fn optimize(state: &SessionState, plan: &LogicalPlan) -> Result<LogicalPlan> {
    let optimized = state.optimize(plan)?;
    check_centroids(&optimized)?;
    cancellable_joins(functions::parse_json_once(optimized)?)
}
