//! Computes a value of a wide column before unnest or a join multiplies its row.
//!
//! In `SELECT _value->>'id', item FROM orders, jsonb_array_elements(_value->'items') item`, each
//! element would get a copy of the record, and would parse it again. Such an expression becomes an
//! *early value*: a new column below the operator, after which the wide one can be dropped.
//!
//! An early value is also computed for rows that never reach the expression, and is null in the
//! rows that an outer join adds. That is right for a lookup, which cannot fail and keeps nulls. Any
//! other expression gives null if it fails. A row with null keeps the operands, and computes the
//! expression again in its own place.

use crate::Semantics;
use crate::functions::marked;
use crate::functions::steps::{Steps, input};
use crate::subqueries::{columns, is_fixed_in_place, keeping_names, project};
use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, JoinType, Result};
use datafusion::execution::SessionState;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, ident, when};
use datafusion::optimizer::optimize_projections::OptimizeProjections;
use datafusion::optimizer::{OptimizerContext, OptimizerRule};
use millstream_upgrade::Meaning;

const LOOKUPS: [&str; 3] = ["get_field", "json_as_text", "json_get"];

/// An expression with the name of its column.
type Early = (Expr, String);

/// Rewrites an optimized plan. With `only_lookups`, all other expressions stay visible in their
/// places, as those of an event time must.
///
/// # Errors
/// Never for a valid plan.
pub fn compute_early(
    state: &SessionState,
    plan: LogicalPlan,
    only_lookups: bool,
) -> Result<LogicalPlan> {
    let multiplies = |it: &LogicalPlan| matches!(it, LogicalPlan::Unnest(_) | LogicalPlan::Join(_));
    if Semantics::meaning_in(state) < Meaning::SHARED_PLANS {
        return Ok(plan);
    }
    let mut finder = Finder {
        only_lookups,
        count: 0,
        found: Vec::new(),
    };
    let rewritten = plan.transform_up_with_subqueries(|node| {
        use LogicalPlan::{Aggregate, Filter, Join, Projection, Sort, Window};
        let computes = matches!(
            node,
            Projection(_) | Filter(_) | Aggregate(_) | Sort(_) | Window(_) | Join(_)
        );
        if computes && node.exists(|below| Ok(multiplies(below)))? {
            return finder.rewrite(node);
        }
        Ok(Transformed::no(node))
    })?;
    if !rewritten.transformed {
        return Ok(rewritten.data);
    }
    let pruned = OptimizeProjections::new().rewrite(rewritten.data, &OptimizerContext::new())?;
    Ok(pruned.data)
}

struct Finder {
    only_lookups: bool,
    /// Number of the early values of the whole plan.
    count: usize,
    /// Those of the current node, over its inputs.
    found: Vec<Early>,
}

impl Finder {
    fn rewrite(&mut self, node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
        let schema = merge_schema(&node.inputs());
        let replaced = keeping_names(node.clone(), |expr| {
            let replaced = expr.transform_down(|part| {
                if reads_wide(&part, &schema)
                    && is_multiplied(&node, &part)
                    && let Some(early) = self.replacement(&part, &schema)?
                {
                    return Ok(Transformed::new(early, true, TreeNodeRecursion::Jump));
                }
                Ok(Transformed::no(part))
            });
            Ok(replaced?.data)
        })?;
        if self.found.is_empty() {
            return Ok(Transformed::no(node));
        }
        let replaced = with_inputs(replaced, std::mem::take(&mut self.found))?;
        let own = columns(node.schema());
        project(replaced.recompute_schema()?, own).map(Transformed::yes)
    }

    fn replacement(&mut self, expr: &Expr, schema: &DFSchema) -> Result<Option<Expr>> {
        if is_lookup(expr) {
            return Ok(Some(self.column(expr.clone())));
        }
        let field = expr.to_field(schema)?.1;
        // The marks of a result would be lost.
        if self.only_lookups || !field.metadata().is_empty() || is_fixed_in_place(expr) {
            return Ok(None);
        }
        let mut operands = Vec::new();
        let step = map_operands(expr, |operand| {
            operands.push(operand);
            Ok(input(operands.len() - 1))
        })?;
        let layouts = operands.iter().map(|operand| operand.get_type(schema));
        let mut attempt = Steps::default();
        attempt.is_lenient = true;
        attempt.push(step, &layouts.collect::<Result<Vec<_>>>()?)?;
        let attempt = attempt.call(operands, field.data_type().clone());
        let again = map_operands(expr, |operand| {
            Ok(self.column(when(attempt.clone().is_null(), operand).end()?))
        })?;
        let value = self.column(attempt);
        Ok(Some(when(value.clone().is_null(), again).otherwise(value)?))
    }

    fn column(&mut self, expr: Expr) -> Expr {
        if let Some((_, name)) = self.found.iter().find(|(other, _)| *other == expr) {
            return ident(name);
        }
        self.count += 1;
        let name = format!("__early_{}", self.count);
        self.found.push((expr, name.clone()));
        ident(name)
    }
}

/// Adds each value to the input of `node` that has its columns.
fn with_inputs(node: LogicalPlan, mut values: Vec<Early>) -> Result<LogicalPlan> {
    let changed = node.map_children(|rows| {
        let own = values.extract_if(.., |(expr, _)| has_columns(rows.schema(), expr));
        let own = Vec::from_iter(own);
        with_values(rows, own).map(Transformed::yes)
    });
    Ok(changed?.data)
}

/// Adds values to the columns of a plan, each below the first operator that multiplies its operands.
fn with_values(mut plan: LogicalPlan, values: Vec<Early>) -> Result<LogicalPlan> {
    let mut here = Vec::new();
    let mut below = Vec::new();
    for (expr, name) in values {
        match lowered(&plan, &expr) {
            Some(expr) => below.push((expr, name)),
            None => here.push(expr.alias(name)),
        }
    }
    if !below.is_empty() {
        if let LogicalPlan::Projection(projection) = &mut plan {
            (projection.expr).extend(below.iter().map(|(_, name)| ident(name)));
        }
        plan = with_inputs(plan, below)?.recompute_schema()?;
    }
    if here.is_empty() {
        return Ok(plan);
    }
    let all = [columns(plan.schema()), here].concat();
    project(plan, all)
}

/// Converts an expression over the output of a plan to one over an input, if the plan multiplies
/// its operands and passes them on unchanged.
fn lowered(plan: &LogicalPlan, expr: &Expr) -> Option<Expr> {
    let source = |column: &Column| {
        let at = plan.schema().maybe_index_of_column(column)?;
        match plan {
            LogicalPlan::Projection(it) => it.expr[at].clone().unalias().try_as_col().cloned(),
            LogicalPlan::SubqueryAlias(it) => Some(it.input.schema().qualified_field(at).into()),
            LogicalPlan::Unnest(it) => {
                let from = it.dependency_indices[at];
                let is_list = it.list_type_columns.iter().any(|(list, _)| *list == from);
                (!is_list && it.struct_type_columns.is_empty()).then(|| column.clone())
            }
            LogicalPlan::Filter(_)
            | LogicalPlan::Join(_)
            | LogicalPlan::Sort(_)
            | LogicalPlan::Window(_) => Some(column.clone()),
            _ => None,
        }
    };
    let mut passes = true;
    let moved = expr.clone().transform_up(|mut part| {
        if let Expr::Column(column) = &mut part {
            match source(column) {
                Some(source) => *column = source,
                None => passes = false,
            }
        }
        Ok(Transformed::yes(part))
    });
    let moved = moved.ok()?.data;
    (passes && is_multiplied(plan, &moved)).then_some(moved)
}

/// Returns whether a node, or one below it, multiplies the operands of an expression over its inputs.
fn is_multiplied(node: &LogicalPlan, expr: &Expr) -> bool {
    let mut inputs = node.inputs().into_iter();
    let Some(rows) = inputs.find(|rows| has_columns(rows.schema(), expr)) else {
        return false;
    };
    let is_here = match node {
        LogicalPlan::Unnest(_) => true,
        // A join can also drop most rows, so it gets only the work on whole documents and arrays.
        LogicalPlan::Join(join) => {
            use JoinType::{Full, Inner, Left, Right};
            matches!(join.join_type, Inner | Left | Right | Full)
                && (is_lookup(expr) || reads_document(expr, rows.schema()))
        }
        _ => false,
    };
    is_here || lowered(rows, expr).is_some()
}

/// Returns whether an expression is a call or a test with an operand that can be large.
fn reads_wide(expr: &Expr, schema: &DFSchema) -> bool {
    let is_wide = |it: &Expr| {
        let layout = it.get_type(schema).unwrap_or(DataType::Null);
        (layout.is_string() || layout.is_binary() || layout.is_nested()) && it.any_column_refs()
    };
    match expr {
        Expr::ScalarFunction(call) => call.name() != marked::NAME && call.args.iter().any(is_wide),
        Expr::IsNull(value) | Expr::IsNotNull(value) => is_wide(value),
        Expr::Like(like) => is_wide(&like.expr),
        _ => false,
    }
}

fn reads_document(expr: &Expr, schema: &DFSchema) -> bool {
    let found = expr.exists(|part| {
        Ok(match part {
            Expr::ScalarFunction(call) => {
                call.name() == "sha256"
                    || (call.name().contains("json") && call.name() != LOOKUPS[1])
            }
            Expr::Column(_) => matches!(part.get_type(schema)?, DataType::List(_)),
            _ => false,
        })
    });
    matches!(found, Ok(true))
}

/// Matches a column, and a member of one by a constant path.
fn is_lookup(expr: &Expr) -> bool {
    match expr {
        Expr::ScalarFunction(call) if LOOKUPS.contains(&call.name()) => {
            is_lookup(&call.args[0]) && call.args[1..].iter().all(|it| it.as_literal().is_some())
        }
        other => other.try_as_col().is_some(),
    }
}

/// Replaces the outermost lookups of an expression.
fn map_operands(expr: &Expr, mut change: impl FnMut(Expr) -> Result<Expr>) -> Result<Expr> {
    let changed = expr.clone().transform_down(|part| {
        if !is_lookup(&part) {
            return Ok(Transformed::no(part));
        }
        Ok(Transformed::new(
            change(part)?,
            true,
            TreeNodeRecursion::Jump,
        ))
    });
    Ok(changed?.data)
}

fn has_columns(schema: &DFSchema, expr: &Expr) -> bool {
    let mut read = expr.column_refs().into_iter();
    read.all(|column| schema.is_column_from_schema(column))
}
