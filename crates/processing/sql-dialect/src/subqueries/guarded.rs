//! Keeps the casts and divisions of outer columns behind the conditions that guard their subquery.
//! As a join, a subquery runs for all outer rows, so `CASE WHEN x <> 0 THEN (SELECT 1 / x) END`
//! gets a copy of its condition around `1 / x`.

use super::direct::has_subquery;
use super::domain::lateral_columns;
use super::joins::{as_outer, filtered};
use super::{has_expression, keeping_names};
use crate::guards::{guard_expression, needs_guard};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, JoinType, Result};
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison};
use datafusion::logical_expr::utils::{conjunction, split_conjunction, split_conjunction_owned};
use datafusion::logical_expr::{Expr, LogicalPlan, Operator, Subquery, when};
use std::sync::Arc;

pub(super) fn rewrite(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewritten = plan.transform_up_with_subqueries(|node| {
        let node = filter_before_lateral(node)?;
        let schema = match &node {
            _ if !has_expression(&node, has_subquery) => return Ok(Transformed::yes(node)),
            LogicalPlan::Filter(filter) => filter.input.schema().clone(),
            LogicalPlan::Projection(projection) => projection.input.schema().clone(),
            _ => return Ok(Transformed::yes(node)),
        };
        let is_filter = matches!(node, LogicalPlan::Filter(_));
        let guards = Guards {
            conditions: Vec::new(),
            schema: &schema,
        };
        keeping_names(node, |expr| guards.expr(expr, is_filter)).map(Transformed::yes)
    });
    Ok(rewritten?.data)
}

/// The conditions that hold where an expression counts, in the order of their evaluation.
#[derive(Clone)]
struct Guards<'a> {
    conditions: Vec<Expr>,
    /// Columns of the outer query.
    schema: &'a DFSchema,
}

impl Guards<'_> {
    fn and(&self, condition: Expr) -> Self {
        let mut more = self.clone();
        more.conditions.push(condition);
        more
    }

    /// `is_filter` is set for the parts of a WHERE, which the optimizer applies before its joins.
    fn expr(&self, mut expr: Expr, is_filter: bool) -> Result<Expr> {
        if !has_subquery(&expr) {
            return Ok(expr);
        }
        let change = |guards: &Self, part: &mut Expr, is_filter| -> Result<()> {
            *part = guards.expr(std::mem::take(part), is_filter)?;
            Ok(())
        };
        match &mut expr {
            Expr::BinaryExpr(binary) if binary.op.is_logic_operator() => {
                let is_filter = is_filter && binary.op == Operator::And;
                let guards = match binary.op {
                    _ if is_filter => self.clone(),
                    Operator::And => self.and(binary.left.clone().is_not_false()),
                    _ => self.and(binary.left.clone().is_not_true()),
                };
                change(self, &mut binary.left, is_filter)?;
                change(&guards, &mut binary.right, is_filter)?;
            }
            Expr::Case(case) if case.expr.is_none() => {
                let mut guards = self.clone();
                for (test, result) in &mut case.when_then_expr {
                    let written = Expr::clone(test);
                    change(&guards, test, false)?;
                    change(&guards.and(written.clone()), result, false)?;
                    guards.conditions.push(written.is_not_true());
                }
                if let Some(result) = &mut case.else_expr {
                    change(&guards, result, false)?;
                }
            }
            Expr::InSubquery(InSubquery { expr, subquery, .. })
            | Expr::SetComparison(SetComparison { expr, subquery, .. }) => {
                **expr = self.value(self.expr(Expr::clone(expr), false)?)?;
                self.subquery(subquery)?;
            }
            Expr::ScalarSubquery(subquery) | Expr::Exists(Exists { subquery, .. }) => {
                self.subquery(subquery)?;
            }
            _ => {
                let each = |part| self.expr(part, false).map(Transformed::yes);
                return Ok(expr.map_children(each)?.data);
            }
        }
        Ok(expr)
    }

    /// Makes a value that can fail null where it does not count.
    fn value(&self, mut value: Expr) -> Result<Expr> {
        if needs_guard(&value, self.schema) {
            let is_plain = |it: &&Expr| is_repeatable(it) && !it.contains_outer();
            let usable = Vec::from_iter(self.conditions.iter().take_while(is_plain));
            for condition in usable.into_iter().rev() {
                value = when(guard_expression(condition.clone(), self.schema)?, value).end()?;
            }
        }
        Ok(value)
    }

    fn subquery(&self, subquery: &mut Subquery) -> Result<()> {
        let plan = subquery.subquery.as_ref().clone().transform_up(|node| {
            Ok(Transformed::yes(match node {
                _ if !node.contains_outer_reference() => node,
                LogicalPlan::Projection(_) => keeping_names(node, |expr| self.outer_parts(expr))?,
                LogicalPlan::Filter(_) => keeping_names(node, |expr| self.inner_condition(expr))?,
                _ => node,
            }))
        });
        let plan = plan?.data;
        if plan != *subquery.subquery {
            subquery.outer_ref_columns = plan.all_out_ref_exprs();
            subquery.subquery = Arc::new(plan);
        }
        Ok(())
    }

    /// In a subquery's WHERE, a condition on only the outer row guards those after it.
    fn inner_condition(&self, condition: Expr) -> Result<Expr> {
        let mut guards = self.clone();
        let mut parts = Vec::new();
        for part in split_conjunction(&condition) {
            parts.push(guards.outer_parts(part.clone())?);
            guards.conditions.extend(self.outside(part)?);
        }
        let is_same = parts.iter().eq(split_conjunction(&condition));
        let changed = if is_same { None } else { conjunction(parts) };
        Ok(changed.unwrap_or(condition))
    }

    fn outer_parts(&self, expr: Expr) -> Result<Expr> {
        let guarded = expr.transform_down(|part| match self.outside(&part)? {
            Some(value) if !matches!(part, Expr::Alias(_)) => {
                let guarded = self.value(value.clone())?;
                let part = if guarded == value {
                    part
                } else {
                    as_outer(guarded, self.schema)?
                };
                Ok(Transformed::new(part, true, TreeNodeRecursion::Jump))
            }
            _ => Ok(Transformed::no(part)),
        });
        Ok(guarded?.data)
    }

    /// Returns a part of a subquery as an expression of the outer query, if it reads only that.
    fn outside(&self, part: &Expr) -> Result<Option<Expr>> {
        if !part.contains_outer() || part.any_column_refs() || !is_repeatable(part) {
            return Ok(None);
        }
        let moved = part.clone().transform_up(|part| match part {
            Expr::OuterReferenceColumn(_, column) if self.schema.has_column(&column) => {
                Ok(Transformed::yes(Expr::Column(column)))
            }
            other => Ok(Transformed::no(other)),
        });
        Ok(Some(moved?.data).filter(|it| !it.contains_outer()))
    }
}

/// Moves the conditions on the left side of a lateral join below it, if its right side can fail.
/// The optimizer would do so only after the domain has got a copy of that side.
fn filter_before_lateral(node: LogicalPlan) -> Result<LogicalPlan> {
    let LogicalPlan::Filter(filter) = &node else {
        return Ok(node);
    };
    let LogicalPlan::Join(join) = filter.input.as_ref() else {
        return Ok(node);
    };
    let schema = join.left.schema();
    let can_fail = |node: &LogicalPlan| Ok(has_expression(node, |it| needs_guard(it, schema)));
    if !matches!(join.join_type, JoinType::Inner | JoinType::Left)
        || lateral_columns(join).is_empty()
        || !join.right.exists(can_fail)?
    {
        return Ok(node);
    }
    let parts = split_conjunction_owned(filter.predicate.clone()).into_iter();
    let (early, late) = parts.partition(|part| {
        let is_left = part.column_refs().iter().all(|it| schema.has_column(it));
        is_left && is_repeatable(part) && !part.contains_outer()
    });
    let mut join = join.clone();
    let left = filtered(join.left.as_ref().clone(), early)?;
    join.left = Arc::new(filter_before_lateral(left)?);
    filtered(LogicalPlan::Join(join), late)
}

fn is_repeatable(expr: &Expr) -> bool {
    !expr.is_volatile() && !has_subquery(expr)
}
