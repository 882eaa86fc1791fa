//! Sets up a DataFusion session with this dialect, and plans statements in it.

use crate::bind::{Binder, Targets};
use crate::moving_frames::MovingFrames;
use crate::semantics::{Semantics, check_meaning};
use crate::sharing::queries::{map_with_shared, optimize_with_shared};
use crate::stubs::Provider;
use crate::{
    as_of, chains, coercion, compute_early, functions, guards, lateral, names, opaque_filters,
    optimizer_rules, orders, result_types, sharing, stubs, subqueries, syntax,
};
use arrow::datatypes::Field;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::execution::{SessionState, SessionStateBuilder};
use datafusion::logical_expr::{Cast, Expr, LogicalPlan, PlanType, Projection, ToStringifiedPlan};
use datafusion::optimizer::{Optimizer, OptimizerContext};
use datafusion::sql::parser::Statement;
use datafusion::sql::planner::PlannerContext;
use datafusion::sql::sqlparser::ast::Expr as SqlExpr;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A bound plan that is not yet optimized.
pub struct Planned {
    pub plan: LogicalPlan,
    /// The marked field of each parameter, by its name, such as `$1`.
    pub parameters: BTreeMap<String, Field>,
}

/// Builds a session with PostgreSQL's types and functions.
pub fn build_session(builder: SessionStateBuilder) -> Result<SessionState> {
    let mut state = builder
        .with_analyzer_rules(coercion::analyzer_rules())
        .with_analyzer_rule(Arc::new(MovingFrames))
        .with_optimizer_rules(optimizer_rules::rules())
        .build();
    functions::register(&mut state)?;
    crate::ScalarFunctions::share(&mut state)?;
    state.add_analyzer_rule(Arc::new(subqueries::SubqueryJoins));
    Ok(state)
}

/// Like [`plan_statement`], for a query whose parameters are of no interest.
pub async fn logical_plan(state: &SessionState, statement: Statement) -> Result<LogicalPlan> {
    Ok(plan_statement(state, statement, None).await?.plan)
}

/// Converts a statement to a plan. The passes over the syntax tree come first, then DataFusion's
/// planner, the binder, and the passes over the bound plan. With `targets`, the rows get the types
/// of the columns into which they are written.
pub async fn plan_statement(
    state: &SessionState,
    mut statement: Statement,
    targets: Option<&Targets>,
) -> Result<Planned> {
    check_meaning(Semantics::meaning_in(state))?;
    crate::earlier::rewrite(state, &mut statement)?;
    syntax::scalar_tables::rewrite(&mut statement, state);
    let joined = names::resolve(state, &mut statement, true).await?;
    let is_sharing = sharing::is_on(state.config_options());
    let meaning = Semantics::meaning_in(state);
    syntax::standard_sql(&mut statement).map_or(Ok(()), |sql| syntax::rewrite(sql, meaning))?;
    syntax::time_series::rewrite(&mut statement);
    names::repeated::rewrite(&mut statement, &joined);
    names::labels::rewrite(&mut statement);
    as_of::mark(&mut statement)?;
    if let Some(sql) = syntax::standard_sql(&mut statement) {
        if is_sharing {
            chains::flatten(sql);
            stubs::hide_nested_cases(sql);
            stubs::wide::mark(sql, meaning);
        }
        stubs::rewrite(sql)?;
    }
    let mut provider = Provider::new(state);
    provider.open_tables(&statement).await?;
    let unbound = provider.planner().statement_to_plan(statement)?;
    let mut binder = Binder::new(state);
    let plan = binder.statement(unbound, targets)?;
    result_types::check(plan.schema().fields())?;
    let plan = map_with_shared(plan, lateral::rewrite)?;
    subqueries::check(&plan, meaning)?;
    Ok(Planned {
        plan: map_with_shared(plan, |plan| {
            subqueries::rewrite(as_of::expand(plan, state)?, is_sharing)
        })?,
        parameters: binder.into_parameters(),
    })
}

/// Gives a condition on rows of `schema` the meaning that it has after WHERE.
pub fn bind_condition(condition: SqlExpr, schema: &DFSchema, state: &SessionState) -> Result<Expr> {
    let unbound = unbound_expression(condition, schema, state)?;
    Binder::new(state).row_condition(&unbound, schema)
}

/// Resolves the names of an expression on rows of `schema`.
pub(crate) fn unbound_expression(
    mut expr: SqlExpr,
    schema: &DFSchema,
    state: &SessionState,
) -> Result<Expr> {
    let is_sharing = sharing::is_on(state.config_options());
    syntax::rewrite(&mut expr, Semantics::meaning_in(state))?;
    stubs::rewrite(&mut expr)?;
    if is_sharing {
        stubs::hide_nested_cases(&mut expr);
    }
    let provider = Provider::new(state);
    (provider.planner()).sql_to_expr(expr, schema, &mut PlannerContext::new())
}

/// Optimizes the plan of a batch query.
pub fn optimize(state: &SessionState, plan: &LogicalPlan) -> Result<LogicalPlan> {
    let mut shared = Vec::new();
    let mut optimized = optimize_with_shared(plan, |part, is_analyzed| {
        let optimized = finish(
            state,
            if is_analyzed {
                state.optimizer().optimize(part.clone(), state, |_, _| {})?
            } else {
                state.optimize(part)?
            },
        )?;
        if matches!(plan, LogicalPlan::Explain(_)) && !std::ptr::eq(plan, part) {
            shared.push(optimized.to_stringified(PlanType::FinalLogicalPlan));
        }
        Ok(optimized)
    })?;
    if let LogicalPlan::Explain(explain) = &mut optimized {
        explain.stringified_plans.extend(shared.into_iter().rev());
    }
    Ok(optimized)
}

/// Like [`optimize`], with one pass of only the rules that a read of few rows needs. The plan must
/// have no correlated subquery. The result can have operators that only other rules make executable.
pub fn optimize_small(state: &SessionState, plan: &LogicalPlan) -> Result<LogicalPlan> {
    let rules = optimizer_rules::for_few_rows(state);
    let mut options = state.config_options().as_ref().clone();
    options.optimizer.max_passes = 1;
    if let LogicalPlan::Explain(_) = plan {
        let builder = SessionStateBuilder::new_from_existing(state.clone());
        let mut state = builder.with_optimizer_rules(rules).build();
        *state.config_mut().options_mut() = options;
        return optimize(&state, plan);
    }
    let analyzed = state
        .analyzer()
        .execute_and_check(plan.clone(), &options, |_, _| {})?;
    let mut context = OptimizerContext::new_with_config_options(Arc::new(options));
    if let Some(time) = state.execution_props().query_execution_start_time {
        context = context.with_query_execution_start_time(time);
    }
    let optimized = Optimizer::with_rules(rules).optimize(analyzed, &context, |_, _| {})?;
    finish(state, optimized)
}

/// Runs the passes that follow DataFusion's optimizer.
fn finish(state: &SessionState, optimized: LogicalPlan) -> Result<LogicalPlan> {
    let optimized = compute_early(state, optimized, false)?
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
        replace_columns(term, |index, column, schema| {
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

/// Replaces the columns for which `convert` has a result, and keeps their names. Returns whether
/// there was one.
pub(crate) fn replace_columns(
    plan: &mut Arc<LogicalPlan>,
    convert: impl Fn(usize, &Expr, &DFSchema) -> Result<Option<Expr>>,
) -> Result<bool> {
    let mut is_changed = false;
    let mut exprs = Vec::new();
    for (index, column) in plan.schema().columns().into_iter().enumerate() {
        let old = Expr::Column(column.clone());
        let new = convert(index, &old, plan.schema())?;
        is_changed |= new.is_some();
        exprs.push(new.map_or(old, |new| new.alias_qualified(column.relation, column.name)));
    }
    if is_changed {
        let projection = Projection::try_new(exprs, plan.clone())?;
        *plan = Arc::new(LogicalPlan::Projection(projection));
    }
    Ok(is_changed)
}
