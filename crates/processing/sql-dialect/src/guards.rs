//! Keeps an expression that can fail behind the condition that guards it, as in
//! `s ~ '^[0-9]+$' AND s::int > 5`. DataFusion merges and reorders conditions, and computes both
//! sides of AND and OR, and the arguments of an aggregate with FILTER, for all rows.

use crate::chains::{SHORT_LINKS_MAX, balanced};
use crate::functions::kernel::KernelCall;
use crate::functions::unchecked_formula;
use crate::opaque_filters::is_group;
use crate::sharing::expression::SharedExpression;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::{Case, Cast};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::{
    merge_schema, split_binary, split_binary_owned, split_conjunction,
};
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, binary_expr, lit,
};

/// Functions that fail on no value.
pub(crate) const TOTAL: [&str; 5] = [
    "get_field",
    "json_as_text",
    "json_get",
    "json_boolean",
    "json_float",
];

/// Reason why an expression can fail. Conditions run in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Risk {
    None,
    Function,
    Cast,
    Division,
}

/// Makes AND and OR skip the operands that can fail, for the rows that earlier operands decide.
///
/// # Errors
/// Never for a valid expression.
pub fn guard_expression(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    let guarded = expr.transform_down(|expr| match &expr {
        // The operands are computed twice.
        Expr::BinaryExpr(binary) if binary.op.is_logic_operator() && !expr.is_volatile() => {
            let op = binary.op;
            let guarded = chain(expr, op, schema, false)?;
            Ok(Transformed::new(guarded, true, TreeNodeRecursion::Jump))
        }
        _ => Ok(Transformed::no(expr)),
    });
    Ok(guarded?.data)
}

/// Like [`guard_expression`], for the condition of a filter or a join, in which null is false.
///
/// # Errors
/// Never for a valid expression.
pub fn guard_condition(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    match &expr {
        Expr::BinaryExpr(binary) if binary.op.is_logic_operator() => {
            let op = binary.op;
            chain(expr, op, schema, true)
        }
        _ => guard_expression(expr, schema),
    }
}

/// Guards the expressions of an optimized plan. The optimizer would undo this.
pub(crate) fn rewrite(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewritten = plan.transform_up_with_subqueries(|mut node| {
        let schema = merge_schema(&node.inputs());
        let condition = match &mut node {
            LogicalPlan::Filter(filter) => Some(&mut filter.predicate),
            LogicalPlan::Join(join) => join.filter.as_mut(),
            LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) | LogicalPlan::Window(_) => {
                let names = NamePreserver::new(&node);
                let keeping_name = |expr: Expr| -> Result<Transformed<Expr>> {
                    let name = names.save(&expr);
                    let guarded = shallow(guard_expression(expr, &schema)?)?;
                    Ok(Transformed::yes(name.restore(guarded)))
                };
                return node.map_expressions(|expr| match expr {
                    Expr::GroupingSet(_) => expr.map_children(keeping_name),
                    _ => keeping_name(expr),
                });
            }
            _ => None,
        };
        if let Some(condition) = condition {
            *condition = shallow(guard_condition(std::mem::take(condition), &schema)?)?;
        }
        Ok(Transformed::yes(node))
    });
    Ok(rewritten?.data)
}

/// Sorts the conditions of a filter. The optimizer computes the parts of the first condition that
/// occur twice below the filter, for all rows.
pub(crate) fn sort_conditions(mut plan: LogicalPlan) -> Transformed<LogicalPlan> {
    if let LogicalPlan::Filter(filter) = &mut plan {
        let schema = filter.input.schema();
        let mut parts = split_conjunction(&filter.predicate);
        if !parts.is_sorted_by_key(|part| risk(part, schema)) {
            parts.sort_by_cached_key(|part| risk(part, schema));
            filter.predicate = join(parts.into_iter().cloned(), Operator::And);
            return Transformed::yes(plan);
        }
    }
    Transformed::no(plan)
}

/// Returns whether a condition reads a cast or a division that a subquery computes after a join.
/// Below the join, it would also get the rows without a partner.
pub(crate) fn is_guarded_by_join(condition: &Expr, input: &LogicalPlan) -> Result<bool> {
    let (exprs, below) = match input {
        LogicalPlan::Projection(projection) => (&projection.expr, &projection.input),
        LogicalPlan::Aggregate(aggregate) => (&aggregate.group_expr, &aggregate.input),
        _ => return Ok(false),
    };
    let columns = condition.column_refs().into_iter();
    let mut read =
        columns.filter_map(|column| exprs.get(input.schema().maybe_index_of_column(column)?));
    Ok(read.any(|expr| risk(expr, below.schema()) >= Risk::Cast)
        && below.exists(|node| Ok(matches!(node, LogicalPlan::Join(_))))?)
}

/// Returns whether an expression can fail for some row.
pub(crate) fn can_fail(expr: &Expr, schema: &DFSchema) -> bool {
    risk(expr, schema) != Risk::None
}

/// Returns whether an expression has a cast of a text, or a division.
pub(crate) fn needs_guard(expr: &Expr, schema: &DFSchema) -> bool {
    risk(expr, schema) >= Risk::Cast
}

fn chain(expr: Expr, op: Operator, schema: &DFSchema, is_condition: bool) -> Result<Expr> {
    let mut parts = Vec::new();
    for part in split_binary_owned(expr, op) {
        let risk = risk(&part, schema);
        parts.push(match (risk, is_condition) {
            (Risk::None, _) => (risk, part),
            (_, true) => (risk, guard_condition(part, schema)?),
            (_, false) => (risk, guard_expression(part, schema)?),
        });
    }
    if is_condition && op == Operator::And {
        parts.sort_by_key(|(risk, _)| *risk);
    }
    // Each step has one operand that can fail, and those after it that cannot.
    let mut steps: Vec<Expr> = Vec::new();
    for (risk, part) in parts {
        let earlier = steps.pop_if(|_| risk == Risk::None);
        steps.push(join(earlier.into_iter().chain([part]), op));
    }
    let last = steps.pop().unwrap_or_default();
    if steps.is_empty() {
        return Ok(last);
    }
    let rest = if is_condition {
        last
    } else {
        join(steps.iter().cloned().chain([last]), op)
    };
    let decided = steps.into_iter().map(|step| {
        let test = match (op, is_condition) {
            (Operator::Or, _) => step,
            (_, true) => step.is_not_true(),
            (_, false) => step.is_false(),
        };
        (Box::new(test), Box::new(lit(op == Operator::Or)))
    });
    let case = Case::new(None, decided.collect(), Some(Box::new(rest)));
    Ok(Expr::Case(case))
}

/// Balances the long chains of a guarded expression. DataFusion hashes each level of an expression.
///
/// # Errors
/// Never for a valid expression.
pub fn shallow(expr: Expr) -> Result<Expr> {
    let changed = expr.transform_down(|part| match &part {
        Expr::BinaryExpr(BinaryExpr { left, op, .. })
            if op.is_logic_operator() && split_binary(left, *op).len() > SHORT_LINKS_MAX =>
        {
            let op = *op;
            let parts = split_binary_owned(part, op).into_iter().map(shallow);
            let all = balanced(parts.collect::<Result<_>>()?, &|a, b| binary_expr(a, op, b));
            Ok(Transformed::new(
                all.unwrap_or_default(),
                true,
                TreeNodeRecursion::Jump,
            ))
        }
        _ => Ok(Transformed::no(part)),
    });
    Ok(changed?.data)
}

fn join(parts: impl Iterator<Item = Expr>, op: Operator) -> Expr {
    parts
        .reduce(|left, right| binary_expr(left, op, right))
        .unwrap_or_default()
}

pub(crate) fn risk(expr: &Expr, schema: &DFSchema) -> Risk {
    let mut highest = Risk::None;
    // The closure returns no errors, so the traversal cannot fail.
    let _ = expr.apply(|part| {
        highest = highest.max(own_risk(part, schema));
        Ok(TreeNodeRecursion::Continue)
    });
    highest
}

fn is_division(expr: &Expr) -> bool {
    matches!(expr, Expr::BinaryExpr(binary)
        if matches!(binary.op, Operator::Divide | Operator::Modulo) && binary.right.any_column_refs())
}

fn reads_text(args: &[Expr], schema: &DFSchema) -> bool {
    matches!(args, [text] if text.get_type(schema).is_ok_and(|layout| layout.is_string()))
}

fn own_risk(expr: &Expr, schema: &DFSchema) -> Risk {
    match expr {
        _ if is_division(expr) => Risk::Division,
        _ if let Some(shared) = SharedExpression::of(expr) => shared.risk,
        Expr::Cast(Cast { expr, field }) if expr.any_column_refs() => {
            let to = field.data_type();
            match expr.get_type(schema) {
                Ok(from) if from.is_string() && !to.is_string() => Risk::Cast,
                Ok(from) if to.is_integer() && from.primitive_width() > to.primitive_width() => {
                    Risk::Function
                }
                _ => Risk::None,
            }
        }
        Expr::ScalarFunction(call) => match unchecked_formula(expr) {
            Some(formula) => match formula.exists(|part| Ok(is_division(part))) {
                Ok(true) => Risk::Division,
                _ => Risk::None,
            },
            None if TOTAL.contains(&call.name()) || is_group(expr) => Risk::None,
            // The binder reads a text with a kernel.
            None if KernelCall::of(expr).is_some() && reads_text(&call.args, schema) => Risk::Cast,
            None => Risk::Function,
        },
        _ => Risk::None,
    }
}
