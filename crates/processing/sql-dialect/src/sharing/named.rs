//! Hides the queries that a statement reads by name from DataFusion's planner, which walks over the
//! whole input of a node for each of its columns. The binder then binds each of them once.

use super::queries::check_copies;
use crate::stubs::Deferred;
use arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, internal_datafusion_err};
use datafusion::logical_expr::planner::{
    PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning,
};
use datafusion::logical_expr::{LogicalPlan, LogicalPlanBuilder, TableSource};
use datafusion::sql::sqlparser::ast::{Expr, TableFactor, Value};
use parking_lot::Mutex;
use std::any::Any;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Prefixes of aliases, which a key follows. The second stands for the subquery that has the first.
pub(crate) const DEFINITION: &str = "__rows_";
pub(crate) const REPETITION: &str = "__again_";

/// A WITH query, a plain view or a repeated subquery, as a table of an unbound plan.
#[derive(Debug)]
pub(crate) struct NamedQuery {
    pub(crate) plan: LogicalPlan,
    pub(crate) uses: AtomicUsize,
}

#[derive(Debug, Default)]
pub(crate) struct NamedQueries {
    /// By the address of a part of their plans, which all uses have in common.
    queries: Mutex<HashMap<usize, Arc<NamedQuery>>>,
    /// The subqueries with a [`DEFINITION`], by their keys.
    subqueries: Mutex<HashMap<String, LogicalPlan>>,
}

impl RelationPlanner for NamedQueries {
    fn plan_relation(
        &self,
        mut relation: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        let (plan, alias) = match &mut relation {
            TableFactor::Table {
                alias,
                args: None,
                with_hints,
                ..
            } if with_hints.is_empty() => {
                // The planner ignores hints. This one makes the next call skip the table.
                with_hints.push(Expr::value(Value::Null));
                let alias = alias.take();
                (context.plan(relation)?, alias)
            }
            TableFactor::Derived {
                alias: Some(alias), ..
            } if [DEFINITION, REPETITION].map(|it| alias.name.value.starts_with(it))
                != [false; 2] =>
            {
                let name = std::mem::replace(&mut alias.name.value, "__rows".to_owned());
                if let Some(key) = name.strip_prefix(DEFINITION) {
                    let plan = context.plan(relation)?;
                    self.subqueries.lock().insert(key.to_owned(), plan);
                }
                let key = name.trim_start_matches(DEFINITION);
                let key = key.trim_start_matches(REPETITION);
                let plan = self.subqueries.lock().get(key).cloned();
                let missing = || internal_datafusion_err!("{name} is before its definition");
                (plan.ok_or_else(missing)?, None)
            }
            _ => return Ok(RelationPlanning::Original(Box::new(relation))),
        };
        let planned = PlannedRelation::new(self.hide(plan)?, alias);
        Ok(RelationPlanning::Planned(Box::new(planned)))
    }
}

impl NamedQueries {
    fn hide(&self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let (name, address) = match &plan {
            LogicalPlan::SubqueryAlias(query) => (&query.alias, Arc::as_ptr(&query.input).addr()),
            LogicalPlan::TableScan(scan)
                if deferred(&plan).is_some_and(|it| it.table.is_some()) =>
            {
                (&scan.table_name, Arc::as_ptr(&scan.source).addr())
            }
            _ => return Ok(plan),
        };
        if !is_closed(&plan)? {
            check_copies(&plan)?;
            return Ok(plan);
        }
        let mut queries = self.queries.lock();
        let new = || {
            Arc::new(NamedQuery {
                plan: plan.clone(),
                uses: AtomicUsize::new(0),
            })
        };
        // A view can have several names, such as `v` and `public.v`.
        let known = queries.entry(address).or_insert_with(new);
        let is_same = known.plan.schema() == plan.schema();
        let query = if is_same { known.clone() } else { new() };
        query.uses.fetch_add(1, Ordering::Relaxed);
        let mut hidden = LogicalPlanBuilder::scan(name.clone(), query, None)?.build()?;
        if let LogicalPlan::TableScan(scan) = &mut hidden {
            scan.projected_schema = plan.schema().clone();
        }
        Ok(hidden)
    }
}

impl TableSource for NamedQuery {
    fn schema(&self) -> SchemaRef {
        self.plan.schema().inner().clone()
    }
}

fn deferred(node: &LogicalPlan) -> Option<&Deferred> {
    match node {
        LogicalPlan::TableScan(scan) => (scan.source.as_ref() as &dyn Any).downcast_ref(),
        _ => None,
    }
}

/// Returns whether a plan reads neither a column of an outer query nor the last round of a recursion.
/// Columns that it passes to its own subqueries are not of an outer query.
fn is_closed(plan: &LogicalPlan) -> Result<bool> {
    let visited = plan.apply_with_subqueries(|node| {
        Ok(match node {
            LogicalPlan::RecursiveQuery(_) => TreeNodeRecursion::Jump,
            _ if deferred(node).is_some_and(|it| it.table.is_none()) => TreeNodeRecursion::Stop,
            _ => TreeNodeRecursion::Continue,
        })
    })?;
    Ok(visited != TreeNodeRecursion::Stop && super::queries::outer_columns(plan).is_empty())
}
