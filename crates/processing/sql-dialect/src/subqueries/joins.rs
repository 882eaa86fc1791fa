//! Replaces each subquery that is not [direct](super::direct) by a join with its rows for the whole
//! [domain](super::domain). Inner subqueries come first. For them, the columns of queries further
//! out are constants.

use super::direct::{is_direct, is_direct_join, is_total};
use super::domain::{Domain, Names, columns, lateral_columns, project, references};
use super::functions::{packed, single_value};
use super::shared::repeatable;
use super::{has_expression, has_part, is_array, is_test, keeping_names, nested, subquery_of};
use crate::sharing::queries::{check_copies, for_uses};
use crate::sharing::rows::Stage;
use crate::statement::unsupported;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, JoinType, Result, ScalarValue};
use datafusion::functions_aggregate::expr_fn::{count, max};
use datafusion::logical_expr::expr::SetQuantifier;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{
    Expr, Filter, Join, LogicalPlan, LogicalPlanBuilder as Builder, binary_expr, ident, lit, when,
};
use datafusion::optimizer::AnalyzerRule;
use std::sync::Arc;

/// Must be the last rule of the analyzer, because it hides parts of the plan from later ones.
#[derive(Debug)]
pub(crate) struct SubqueryJoins;

impl AnalyzerRule for SubqueryJoins {
    fn name(&self) -> &'static str {
        "subquery_joins"
    }

    fn analyze(&self, plan: LogicalPlan, options: &ConfigOptions) -> Result<LogicalPlan> {
        let names = Names::new(options);
        let mut is_changed = false;
        let rewritten = plan.transform_up_with_subqueries(|node| {
            let node = if is_changed { with_nulls(node)? } else { node };
            let rewritten = rewrite(node, &names)?.transform_data(nullable_subqueries)?;
            is_changed |= rewritten.transformed;
            // Each query around this one adds copies of its domain.
            if names.is_sharing && rewritten.transformed && !references(&rewritten.data).is_empty()
            {
                check_copies(&rewritten.data)?;
            }
            Ok(rewritten)
        });
        if names.is_sharing {
            return nested::flatten(rewritten?.data, options);
        }
        Ok(rewritten?.data)
    }
}

/// Returns the form of an outer query that can also be copied for a domain.
fn copyable(outer: LogicalPlan, names: &Names) -> Result<LogicalPlan> {
    let uses = if names.is_sharing { 2 } else { 1 };
    for_uses(repeatable(outer)?, uses, Stage::Analyzed)
}

/// DataFusion overlooks that a scalar subquery without a row is null, also if its column never is.
fn nullable_subqueries(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let field = |part: &Expr| match part {
        Expr::ScalarSubquery(one) if !is_total(&one.subquery) => {
            Some(one.subquery.schema().field(0).clone()).filter(|field| !field.is_nullable())
        }
        _ => None,
    };
    if !has_expression(&node, |expr| has_part(expr, |part| field(part).is_some())) {
        return Ok(Transformed::no(node));
    }
    let nullable = |part: Expr| -> Result<Transformed<Expr>> {
        Ok(match field(&part) {
            Some(field) => {
                Transformed::yes(single_value(&field, [packed(part, &field), lit(1i64)]))
            }
            None => Transformed::no(part),
        })
    };
    let node = keeping_names(node, |expr| Ok(expr.transform_up(nullable)?.data))?;
    node.recompute_schema().map(Transformed::yes)
}

/// Updates which columns can be null.
fn with_nulls(mut node: LogicalPlan) -> Result<LogicalPlan> {
    if let LogicalPlan::Union(union) = &mut node {
        let fields = union.schema.iter().map(|(table, field)| {
            (
                table.cloned(),
                Arc::new(field.as_ref().clone().with_nullable(true)),
            )
        });
        let schema = DFSchema::new_with_metadata(fields.collect(), union.schema.metadata().clone());
        union.schema = Arc::new(schema?);
        return Ok(node);
    }
    node.recompute_schema()
}

fn rewrite(node: LogicalPlan, names: &Names) -> Result<Transformed<LogicalPlan>> {
    let has_subquery = has_expression(&node, |expr| needs_join(expr, &node));
    let joined = match &node {
        LogicalPlan::Join(join) if has_subquery => in_join_condition(join.clone(), names)?,
        LogicalPlan::Join(join) if !lateral_columns(join).is_empty() && !is_direct_join(join) => {
            lateral(join.clone(), names)?
        }
        // DataFusion would take the conditions of a direct lateral join for those of the subquery.
        LogicalPlan::Subquery(_) => {
            return node.transform_up(|part| match part {
                LogicalPlan::Join(join) if !lateral_columns(&join).is_empty() => {
                    let results = columns(&join.schema);
                    project(lateral(join, names)?, results).map(Transformed::yes)
                }
                other => Ok(Transformed::no(other)),
            });
        }
        // The other conditions come first: they shrink the domain, and can guard the subquery.
        LogicalPlan::Filter(filter) if has_subquery => {
            let parts = split_conjunction_owned(filter.predicate.clone()).into_iter();
            let (late, early): (Vec<_>, Vec<_>) = parts.partition(|part| needs_join(part, &node));
            let input = filtered(filter.input.as_ref().clone(), early)?;
            in_expressions(filtered(input, late)?, names)?
        }
        _ if has_subquery && node.inputs().len() == 1 => in_expressions(node.clone(), names)?,
        // An empty domain only passes the order of the elements to the call.
        LogicalPlan::Aggregate(array) if is_array(array) && references(&node).is_empty() => {
            domain(&node, &node, names).aggregate(array)?.plan
        }
        _ => return Ok(Transformed::no(node)),
    };
    Ok(Transformed::yes(
        if joined.schema().columns() == node.schema().columns() {
            joined
        } else {
            project(joined, columns(node.schema()))?
        },
    ))
}

/// Returns whether an expression of `node` has a subquery that DataFusion cannot run.
fn needs_join(expr: &Expr, node: &LogicalPlan) -> bool {
    has_part(expr, |part| match node {
        LogicalPlan::Join(_) => is_correlated(part),
        LogicalPlan::Filter(_) | LogicalPlan::Projection(_) => {
            is_correlated(part) && !is_direct(part, node.inputs()[0].schema())
        }
        _ => is_correlated(part) || is_test(part),
    })
}

fn is_correlated(expr: &Expr) -> bool {
    subquery_of(expr).is_some_and(|one| !references(&one.subquery).is_empty())
}

fn domain<'a>(outer: &'a LogicalPlan, subquery: &LogicalPlan, names: &'a Names) -> Domain<'a> {
    let mut columns = Vec::from_iter(references(subquery));
    columns.retain(|column| outer.schema().has_column(column));
    let is_wide = |column: &Column| {
        let field = outer.schema().qualified_field_from_column(column);
        field.is_ok_and(|(_, it)| !it.data_type().is_primitive())
    };
    let unnests = subquery.exists(|node| Ok(matches!(node, LogicalPlan::Unnest(_))));
    Domain {
        has_digest: names.is_sharing && columns.iter().any(is_wide) && matches!(unnests, Ok(true)),
        outer,
        columns,
        names,
    }
}

fn lateral(mut join: Join, names: &Names) -> Result<LogicalPlan> {
    if !matches!(join.join_type, JoinType::Inner | JoinType::Left) {
        return Err(unsupported("LATERAL in a right or full join", "use LEFT JOIN").into());
    }
    let outer = copyable(join.left.as_ref().clone(), names)?;
    let domain = domain(&outer, &join.right, names);
    let rows = domain.rows(&join.right, false)?;
    let same_id = rows.keys.first().map(|id| domain.id().eq(id.clone()));
    join.filter = conjunction(same_id.into_iter().chain(join.filter));
    join.left = Arc::new(outer);
    join.right = Arc::new(rows.plan);
    LogicalPlan::Join(join).recompute_schema()
}

/// Moves the condition into a filter: above an inner join, or into the right side of a left join.
fn in_join_condition(mut join: Join, names: &Names) -> Result<LogicalPlan> {
    let condition = join.filter.replace(lit(true)).unwrap_or_else(|| lit(true));
    match join.join_type {
        JoinType::Inner => {
            join.filter = None;
            let pairs = rewrite(LogicalPlan::Join(join), names)?.data;
            Ok(rewrite(filtered(pairs, vec![condition])?, names)?.data)
        }
        JoinType::Left => {
            let condition = as_outer(condition, join.left.schema())?;
            let partners = filtered(join.right.as_ref().clone(), vec![condition])?;
            join.right = Arc::new(rewrite(partners, names)?.data);
            lateral(join, names)
        }
        _ => {
            let what = "a correlated subquery in the condition of a right or full join";
            Err(unsupported(what, "use LEFT JOIN").into())
        }
    }
}

fn in_expressions(node: LogicalPlan, names: &Names) -> Result<LogicalPlan> {
    let outer = copyable(input_of(&node)?, names)?;
    let mut input = Input {
        joined: outer.clone(),
        outer,
        names,
    };
    let rewritten = keeping_names(node.clone(), |expr| {
        if !needs_join(&expr, &node) {
            return Ok(expr);
        }
        Ok(expr
            .transform_up(|part| input.replace(part).map(Transformed::yes))?
            .data)
    })?;
    let rewritten = rewritten.map_children(|_| Ok(Transformed::yes(input.joined.clone())))?;
    rewritten.data.recompute_schema()
}

/// Returns the input of a node. A subquery in ORDER BY can also use columns that are not selected.
fn input_of(node: &LogicalPlan) -> Result<LogicalPlan> {
    let input = node.inputs()[0];
    let (LogicalPlan::Sort(_), LogicalPlan::Projection(select)) = (node, input) else {
        return Ok(input.clone());
    };
    let mut exprs = select.expr.clone();
    node.apply_subqueries(|subquery| {
        for column in references(subquery) {
            let is_missing =
                !select.schema.has_column(&column) && select.input.schema().has_column(&column);
            let column = Expr::Column(column);
            if is_missing && !exprs.contains(&column) {
                exprs.push(column);
            }
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    project(select.input.as_ref().clone(), exprs)
}

/// Input of an operator with subqueries.
struct Input<'a> {
    outer: LogicalPlan,
    /// `outer` with the results of the subqueries so far.
    joined: LogicalPlan,
    names: &'a Names,
}

impl Input<'_> {
    /// Replaces a subquery by an expression over aggregates of its rows.
    fn replace(&mut self, expr: Expr) -> Result<Expr> {
        let Some(subquery) = subquery_of(&expr).filter(|_| is_test(&expr) || is_correlated(&expr))
        else {
            return Ok(expr);
        };
        let plan = subquery.subquery.as_ref().clone();
        let value = columns(plan.schema())
            .into_iter()
            .next()
            .unwrap_or_default();
        let rows = count(lit(1i64));
        let has_any = |count: Expr| count.gt(lit(0i64)).is_true();
        let (result, is_negated) = match &expr {
            Expr::Exists(test) => {
                let [rows] = self.join(&plan, [rows])?;
                (has_any(rows), test.negated)
            }
            // The parent module has already added the test for nulls.
            Expr::InSubquery(test) => {
                let left = as_outer(*test.expr.clone(), self.joined.schema())?;
                let [rows] = self.join(&filtered(plan, vec![left.eq(value)])?, [rows])?;
                (has_any(rows), test.negated)
            }
            // One true comparison decides ANY, and one false comparison decides ALL.
            Expr::SetComparison(test) => {
                let is_all = test.quantifier == SetQuantifier::All;
                let left = as_outer(*test.expr.clone(), self.joined.schema())?;
                let holds = binary_expr(left, test.op, value);
                let decides = if is_all { !holds } else { holds };
                let plan = project(plan, vec![decides.alias("__decides")])?;
                let plan = filtered(plan, vec![ident("__decides").is_not_false()])?;
                let [rows, known] = self.join(&plan, [rows, count(ident("__decides"))])?;
                let result = when(has_any(known), lit(true))
                    .when(has_any(rows), lit(ScalarValue::Boolean(None)))
                    .otherwise(lit(false))?;
                (result, is_all)
            }
            _ => {
                let field = plan.schema().field(0);
                let any = max(packed(value, field));
                (single_value(field, self.join(&plan, [any, rows])?), false)
            }
        };
        Ok(if is_negated { !result } else { result })
    }

    /// Adds aggregates of a subquery to each row, and returns their columns. They can be null if the
    /// subquery has no row.
    fn join<const N: usize>(
        &mut self,
        subquery: &LogicalPlan,
        calls: [Expr; N],
    ) -> Result<[Expr; N]> {
        // The left side of IN can be the result of another subquery.
        let is_result = |one: &Column| {
            self.joined.schema().has_column(one) && !self.outer.schema().has_column(one)
        };
        if references(subquery).iter().any(is_result) {
            self.joined = copyable(self.joined.clone(), self.names)?;
            self.outer = self.joined.clone();
        }
        let domain = domain(&self.outer, subquery, self.names);
        let rows = domain.rows(subquery, false)?;
        let id = rows.keys.first().cloned();
        let names: [String; N] = std::array::from_fn(|_| self.names.next("__subquery"));
        let calls = calls
            .into_iter()
            .zip(&names)
            .map(|(call, name)| call.alias(name));
        let results = Builder::from(rows.plan)
            .aggregate(id.clone(), calls)?
            .build()?;
        let on = id.map_or_else(|| lit(true), |id| domain.id().eq(id));
        let joined = Builder::from(self.joined.clone()).join_on(results, JoinType::Left, [on])?;
        self.joined = joined.build()?;
        Ok(names.map(ident))
    }
}

/// Turns the columns of `outer` into references, for an expression that moves into a subquery.
pub(super) fn as_outer(expr: Expr, outer: &DFSchema) -> Result<Expr> {
    let moved = expr.transform_up(|part| match part {
        Expr::Column(column) if outer.has_column(&column) => {
            let field = outer.fields()[outer.index_of_column(&column)?].clone();
            Ok(Transformed::yes(Expr::OuterReferenceColumn(field, column)))
        }
        other => Ok(Transformed::no(other)),
    });
    Ok(moved?.data)
}

pub(super) fn filtered(input: LogicalPlan, conditions: Vec<Expr>) -> Result<LogicalPlan> {
    match conjunction(conditions) {
        Some(all) => Filter::try_new(all, Arc::new(input)).map(LogicalPlan::Filter),
        None => Ok(input),
    }
}
