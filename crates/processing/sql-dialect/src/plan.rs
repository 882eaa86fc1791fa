//! Sets up a DataFusion session with this dialect, and plans statements in it.

use crate::column_names::{
    is_repeated_name, label_expressions, needs_labels, number_columns, repeats_key_name,
};
use crate::moving_frames::MovingFrames;
use crate::{
    functions, guards, lateral, opaque_filters, optimizer_rules, orders, result_types, semantics,
    subqueries, syntax,
};
use datafusion::common::Result;
use datafusion::execution::{SessionState, SessionStateBuilder};
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::parser::Statement;
use std::sync::Arc;

/// Builds a session with PostgreSQL's types and functions.
pub fn build_session(builder: SessionStateBuilder) -> Result<SessionState> {
    let mut state = builder
        .with_type_planner(Arc::new(functions::PostgresTypes))
        .with_analyzer_rule(Arc::new(MovingFrames))
        .with_optimizer_rules(optimizer_rules::rules())
        .build();
    functions::register(&mut state)?;
    state.add_analyzer_rule(Arc::new(subqueries::SubqueryJoins));
    Ok(state)
}

/// Converts a statement to a plan that is not yet optimized.
pub async fn logical_plan(state: &SessionState, mut statement: Statement) -> Result<LogicalPlan> {
    syntax::rewrite(&mut statement)?;
    syntax::time_series::rewrite(&mut statement);
    let mut planned = state.statement_to_plan(statement.clone()).await;
    if planned
        .as_ref()
        .is_err_and(|error| error.to_string().contains("List("))
    {
        syntax::float_literals::in_array_operations(&mut statement);
        planned = state.statement_to_plan(statement.clone()).await;
    }
    if (planned.as_ref()).is_err_and(|error| error.to_string().contains("Nested identifiers")) {
        syntax::forms::separate_fields(&mut statement);
        planned = state.statement_to_plan(statement.clone()).await;
    }
    if planned.as_ref().is_err_and(is_repeated_name) {
        number_columns(&mut statement);
        planned = state.statement_to_plan(statement.clone()).await;
    }
    if planned.as_ref().map_or_else(needs_labels, repeats_key_name) {
        label_expressions(&mut statement);
        planned = state.statement_to_plan(statement).await.or(planned);
    }
    let planned = planned?;
    result_types::check(planned.schema().fields())?;
    let planned = lateral::rewrite(crate::source_types::rewrite(planned)?)?;
    subqueries::check(&planned)?;
    let planned = subqueries::outer_types::rewrite(planned, state)?;
    subqueries::rewrite(semantics::rewrite(planned, state)?)
}

/// Optimizes the plan of a batch query.
pub fn optimize(state: &SessionState, plan: &LogicalPlan) -> Result<LogicalPlan> {
    let optimized = with_or_without_extraction(state, |state| state.optimize(plan))?;
    let optimized = functions::parse_json_once(optimized)?;
    if matches!(optimized, LogicalPlan::Explain(_)) {
        return Ok(optimized);
    }
    orders::rewrite(opaque_filters::rewrite(guards::rewrite(optimized)?)?)
}

/// Runs an optimizer. The rules that move the reading of fields down to the scans can give both
/// sides of a join a column of one name, so it then runs again without them.
pub fn with_or_without_extraction(
    state: &SessionState,
    optimize: impl Fn(&SessionState) -> Result<LogicalPlan>,
) -> Result<LogicalPlan> {
    optimize(state).or_else(|error| {
        if !error.to_string().contains("__datafusion_extracted") {
            return Err(error);
        }
        let mut state = state.clone();
        let options = &mut state.config_mut().options_mut().optimizer;
        options.enable_leaf_expression_pushdown = false;
        optimize(&state)
    })
}
