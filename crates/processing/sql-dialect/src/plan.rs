//! Sets up a DataFusion session with this dialect, and plans statements in it.

use crate::moving_frames::MovingFrames;
use crate::{
    as_of, functions, guards, lateral, names, opaque_filters, optimizer_rules, orders,
    result_types, semantics, subqueries, syntax,
};
use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::execution::{SessionState, SessionStateBuilder};
use datafusion::logical_expr::{Cast, Expr, LogicalPlan};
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

/// Converts a statement to a plan that is not yet optimized. The passes over the syntax tree come
/// first, then DataFusion's planner, then the passes over its plan.
pub async fn logical_plan(state: &SessionState, mut statement: Statement) -> Result<LogicalPlan> {
    syntax::scalar_tables::rewrite(&mut statement, state);
    let joined = names::resolve_names(state, &mut statement).await?;
    syntax::rewrite(&mut statement)?;
    syntax::time_series::rewrite(&mut statement);
    names::repeated::rewrite(&mut statement, &joined);
    names::labels::rewrite(&mut statement, state);
    // Aliases are the texts of expressions, and must not show the rewrite of arrays.
    syntax::arrays::rewrite(&mut statement);
    as_of::mark(&mut statement)?;
    let planned = state.statement_to_plan(statement).await?;
    result_types::check(planned.schema().fields())?;
    let planned = lateral::rewrite(crate::source_types::rewrite(planned)?)?;
    crate::set_returning::check_depths(&planned)?;
    subqueries::check(&planned)?;
    let planned = subqueries::outer_types::rewrite(planned, state)?;
    let planned = semantics::rewrite(planned, state)?;
    functions::text_form::check(&planned)?;
    subqueries::rewrite(as_of::expand(planned, state)?)
}

/// Optimizes the plan of a batch query.
pub fn optimize(state: &SessionState, plan: &LogicalPlan) -> Result<LogicalPlan> {
    let optimized = state.optimize(plan)?;
    let optimized = optimized
        .transform_up_with_subqueries(align_recursion)?
        .data;
    let optimized = functions::parse_json_once(optimized)?;
    if matches!(optimized, LogicalPlan::Explain(_)) {
        return Ok(optimized);
    }
    orders::rewrite(opaque_filters::rewrite(guards::rewrite(optimized)?)?)
}

/// Gives both terms of a recursive query the metadata of its columns, as DataFusion requires.
fn align_recursion(mut plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::RecursiveQuery(query) = &mut plan else {
        return Ok(Transformed::no(plan));
    };
    for term in [&mut query.static_term, &mut query.recursive_term] {
        semantics::columns::replace_columns(term, |index, column, schema| {
            let own = schema.field(index).as_ref().clone();
            let field = own.with_metadata(query.schema.field(index).metadata().clone());
            Ok(Some(Expr::Cast(Cast::new_from_field(
                Box::new(column.clone()),
                Arc::new(field),
            ))))
        })?;
    }
    Ok(Transformed::yes(plan))
}
