//! Evaluates the times after `FOR SYSTEM_TIME AS OF`, before their statement is planned.

use crate::both::engine::task_context;
use arrow::array::{Array, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, TimeUnit, TimestampMillisecondType};
use datafusion::common::Result;
use datafusion::execution::SessionState;
use datafusion::physical_plan::collect;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{Expr, TableFactor, TableVersion, Value, VisitorMut};
use futures::future::BoxFuture;
use millstream_schema::UTC;
use millstream_sql_dialect::walk::{walk_expressions_mut, walk_mut};
use millstream_sql_dialect::{optimize, parse_query, plan_statement};
use millstream_types::TimestampMs;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::ControlFlow;

/// Stands for NULL, and for a parameter without a value. A statement with it has columns, and
/// fails when it reads.
pub(crate) const NO_TIME: TimestampMs = TimestampMs(i64::MIN);

/// Replaces each time by its number of milliseconds. Returns the types of the parameters in them.
pub(crate) fn evaluate<'a>(
    state: &'a SessionState,
    statement: &'a mut Statement,
) -> BoxFuture<'a, Result<BTreeMap<String, Field>>> {
    Box::pin(async move {
        let mut parameters = BTreeMap::new();
        let mut times = Vec::new();
        visit(statement, &mut |time| times.push(time.clone()));
        let mut values = Vec::new();
        for time in times {
            values.push(value(state, time, &mut parameters).await?);
        }
        let mut values = values.into_iter();
        if values.len() > 0 {
            visit(statement, &mut |time| {
                let value = values.next().unwrap_or(NO_TIME);
                *time = Expr::value(Value::Number(value.0.to_string(), false));
            });
        }
        Ok(parameters)
    })
}

async fn value(
    state: &SessionState,
    time: Expr,
    parameters: &mut BTreeMap<String, Field>,
) -> Result<TimestampMs> {
    let mut query = parse_query(
        "SELECT CAST(NULL AS timestamptz)",
        millstream_upgrade::Meaning::CURRENT,
    )?;
    if let Statement::Statement(sql) = &mut query {
        let ControlFlow::Continue(()) = walk_expressions_mut(sql, |part| {
            if matches!(part, Expr::Value(_)) {
                part.clone_from(&time);
            }
            ControlFlow::<Infallible>::Continue(())
        });
    }
    let planned = plan_statement(state, query, None).await?;
    if !planned.parameters.is_empty() {
        parameters.extend(planned.parameters);
        return Ok(NO_TIME);
    }
    let plan = optimize(state, &planned.plan)?;
    let planner = state.query_planner();
    let plan = planner.create_physical_plan(&plan, state).await?;
    let batches = collect(plan, task_context(state)).await?;
    let Some(rows) = batches.iter().find(|rows| rows.num_rows() == 1) else {
        return Ok(NO_TIME);
    };
    let unit = DataType::Timestamp(TimeUnit::Millisecond, Some(UTC.into()));
    let times = cast(rows.column(0), &unit)?;
    if times.is_null(0) {
        return Ok(NO_TIME);
    }
    let times = times.as_primitive::<TimestampMillisecondType>();
    Ok(TimestampMs(times.value(0)))
}

fn visit(statement: &mut Statement, change: &mut dyn FnMut(&mut Expr)) {
    match statement {
        Statement::Explain(explain) => visit(&mut explain.statement, change),
        Statement::Statement(sql) => {
            let ControlFlow::Continue(()) = walk_mut(sql, &mut Times(change));
        }
        _ => {}
    }
}

struct Times<'a>(&'a mut dyn FnMut(&mut Expr));

impl VisitorMut for Times<'_> {
    type Break = Infallible;

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Infallible> {
        if let TableFactor::Table {
            version: Some(TableVersion::ForSystemTimeAsOf(time)),
            ..
        } = table
        {
            (self.0)(time);
        }
        ControlFlow::Continue(())
    }
}
