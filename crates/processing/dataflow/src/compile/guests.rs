//! Compiles calls of `CREATE FUNCTION`'s functions, which may be impure. Other operators evaluate
//! an expression several times for one row, so only projections and filters may contain them.
//! The same holds for expressions that read the clock.

use super::clock::reads_clock;
use super::{Compiler, codec, column};
use crate::codec::Codec;
use crate::expiry::Expiry;
use crate::guest::calls_guest;
use crate::operator::Operator;
use crate::operator::memoized::Memoized;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, JoinType, Result};
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{Aggregate, Expr, Filter, Join, LogicalPlan, Projection};
use std::sync::Arc;

/// Moves the calls in aggregates and joins to projections and filters of their own.
pub(super) fn extract_calls(plan: LogicalPlan) -> Result<LogicalPlan> {
    let extracted = plan.transform_up(|node| {
        let has_calls = node.expressions().iter().any(is_impure);
        match node {
            LogicalPlan::Aggregate(plan) if has_calls => from_aggregate(plan).map(Transformed::yes),
            LogicalPlan::Join(plan) if has_calls => from_join(plan).map(Transformed::yes),
            other => Ok(Transformed::no(other)),
        }
    });
    Ok(extracted?.data)
}

impl Compiler<'_> {
    /// Returns the operator for a projection or filter whose results must be stored.
    pub(super) fn memoized(
        &mut self,
        exprs: &[Expr],
        input: usize,
        is_filter: bool,
    ) -> Result<Option<Operator>> {
        let calls = Vec::from_iter(exprs.iter().filter(|expr| calls_guest(expr)).cloned());
        if calls.is_empty() || self.drafts[input].properties.is_append_only {
            return Ok(None);
        }
        let schema = self.schema(input);
        let pure = |expr: &Expr| {
            (!calls_guest(expr))
                .then(|| self.expression(expr, schema))
                .transpose()
        };
        let projection = exprs.iter().map(pure).collect::<Result<Vec<_>>>()?;
        Ok(Some(Operator::Memoized(Box::new(Memoized {
            table: self.new_table(),
            rows: Codec::of(schema.as_arrow())?,
            expiry: self.closing_time(input)?,
            calls: self.impure_expressions(&calls, schema)?,
            results: codec(&calls, schema)?,
            projection: (!is_filter).then_some(projection),
        }))))
    }

    /// Returns the time at which the window of a node's row closes.
    fn closing_time(&self, node: usize) -> Result<Expiry> {
        let schema = self.schema(node);
        let mut expiry = Expiry::default();
        for expr in (0..schema.fields().len()).map(|index| column(schema, index)) {
            if let Some(time) = self.time_of(node, &expr)
                && time.is_window
                && time.closes
                && time.requirements.is_empty()
            {
                let instant = self.instant(&expr, &time)?;
                expiry
                    .0
                    .push((self.expression(&instant, schema)?, time.lag_ms));
            }
        }
        Ok(expiry)
    }
}

fn is_impure(expr: &Expr) -> bool {
    calls_guest(expr) || reads_clock(expr)
}

/// Columns to add to the input of a node.
struct AddedColumns {
    prefix: &'static str,
    exprs: Vec<Expr>,
}

impl AddedColumns {
    const fn new(prefix: &'static str) -> Self {
        Self {
            prefix,
            exprs: Vec::new(),
        }
    }

    /// Replaces a whole key or argument by a column, so that CASE still guards the calls in it.
    fn replace(&mut self, expr: Expr) -> Result<Expr> {
        let replaced = expr.transform_down(|expr| {
            let is_wrapper = matches!(
                expr,
                Expr::Alias(_) | Expr::AggregateFunction(_) | Expr::GroupingSet(_)
            );
            if is_wrapper || !is_impure(&expr) {
                return Ok(Transformed::no(expr));
            }
            let known = self.exprs.iter().position(|other| *other == expr);
            let name = self.name(known.unwrap_or(self.exprs.len()));
            self.exprs.extend(known.is_none().then_some(expr));
            Ok(Transformed::yes(Expr::Column(Column::from_name(name))))
        });
        Ok(replaced?.data)
    }

    fn add_to(&self, input: Arc<LogicalPlan>) -> Result<Arc<LogicalPlan>> {
        let columns = input.schema().columns().into_iter().map(Expr::Column);
        let added = self
            .exprs
            .iter()
            .enumerate()
            .map(|(index, expr)| expr.clone().alias(self.name(index)));
        let projection = Projection::try_new(columns.chain(added).collect(), input)?;
        Ok(Arc::new(LogicalPlan::Projection(projection)))
    }

    fn name(&self, index: usize) -> String {
        format!("__{}_{index}", self.prefix)
    }
}

fn from_aggregate(mut plan: Aggregate) -> Result<LogicalPlan> {
    let mut added = AddedColumns::new("call");
    for expr in plan.group_expr.iter_mut().chain(&mut plan.aggr_expr) {
        *expr = added.replace(expr.clone())?;
    }
    plan.input = added.add_to(plan.input.clone())?;
    Ok(LogicalPlan::Aggregate(plan))
}

fn from_join(plan: Join) -> Result<LogicalPlan> {
    let mut left = AddedColumns::new("left_call");
    let mut right = AddedColumns::new("right_call");
    let mut on = Vec::new();
    for (left_key, right_key) in plan.on {
        on.push((left.replace(left_key)?, right.replace(right_key)?));
    }
    let conditions = plan.filter.into_iter().flat_map(split_conjunction_owned);
    let (after, within): (Vec<Expr>, Vec<Expr>) =
        conditions.partition(|expr| plan.join_type == JoinType::Inner && is_impure(expr));
    let mut joined = LogicalPlan::Join(Join::try_new(
        left.add_to(plan.left)?,
        right.add_to(plan.right)?,
        on,
        conjunction(within),
        plan.join_type,
        plan.join_constraint,
        plan.null_equality,
        plan.null_aware,
    )?);
    if let Some(condition) = conjunction(after) {
        joined = LogicalPlan::Filter(Filter::try_new(condition, Arc::new(joined))?);
    }
    Ok(LogicalPlan::Projection(Projection::new_from_schema(
        Arc::new(joined),
        plan.schema,
    )))
}
