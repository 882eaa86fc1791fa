//! Comparisons, orders and groups of columns whose database type travels as text, such as `numeric`
//! without a precision. Each gives the database's answer, through a key if necessary, or an error.
//!
//! The plan of a view passes here again with each reader, which must not change its meaning.

mod keys;
mod lineage;
pub(crate) mod record_texts;
mod times;

pub(crate) use keys::function;
pub use keys::{key_function, uuid_key};
pub use lineage::{encoded_column, typed_column, typed_columns};
pub use times::{interval_text, time_text};

use crate::Error;
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, Result};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, ExprSchemable, JoinConstraint, LogicalPlan, Operator, Projection,
    SortExpr, Subquery, cast,
};
use keys::Function;
use lineage::{Inputs, of_output, passes_values};
use millstream_schema::Comparison;
use std::sync::Arc;

/// Functions that see the spaces at the end of a `char(n)` in PostgreSQL too.
const KEEPING_SPACES: [&str; 5] = [
    "concat",
    "concat_ws",
    "format",
    "octet_length",
    "regexp_like",
];

/// The property of values that an operation depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    Equality,
    Order,
}

/// Rewrites a plan before type coercion.
pub(crate) fn rewrite(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut reads_any = false;
    plan.apply_with_subqueries(|node| {
        reads_any |= matches!(node, LogicalPlan::TableScan(_)) && has_any(node.schema().fields());
        Ok(TreeNodeRecursion::Continue)
    })?;
    if !reads_any {
        return Ok(plan);
    }
    let rewritten = plan.transform_up_with_subqueries(|node| {
        let plans: Vec<LogicalPlan> = node.inputs().into_iter().cloned().collect();
        let inputs = Inputs::new(plans.iter().collect());
        let (node, ranked) = rank_extremes(node, &inputs);
        let node = keeping_names(node, |expr| {
            let rewritten = expr.transform_up(|mut expr| {
                rewrite_expr(&mut expr, &inputs)?;
                Ok(Transformed::yes(expr))
            });
            Ok(rewritten?.data)
        })?;
        let mut node = rewrite_node(node, &inputs)?;
        if !plans.is_empty() {
            node = node.recompute_schema()?;
        }
        Ok(Transformed::yes(project(
            node,
            &ranked,
            Function::Unranked,
        )?))
    })?;
    Ok(rewritten.data)
}

fn has_any(fields: &[FieldRef]) -> bool {
    fields.iter().any(|field| match field.data_type() {
        DataType::Struct(inner) => has_any(inner),
        _ => Comparison::of(field).is_some(),
    })
}

/// Returns whether the texts that the database prints have a property of their values.
fn texts_suffice(comparison: Comparison, need: Need) -> bool {
    use Comparison as C;
    match comparison {
        C::Padded | C::Uuid | C::Time => true,
        C::UnorderedUuid | C::Duration | C::Label | C::Canonical => need == Need::Equality,
        C::Number | C::Caseless | C::Interval | C::Opaque => false,
    }
}

/// Returns the function that operands of these comparisons need, if any, or the comparison that
/// cannot be done. `None` is an operand that the database has not printed.
fn key(operands: &[Option<Comparison>], need: Need) -> Result<Option<Function>, Comparison> {
    use Comparison as C;
    let Some(first) = operands.iter().find_map(|operand| *operand) else {
        return Ok(None);
    };
    let is_uniform = operands.iter().all(|operand| *operand == Some(first));
    Ok(Some(match (first, need) {
        // Two columns can have different lengths.
        (C::Padded, _) if operands.len() > 1 => Function::PaddedKey,
        // A stream writes zeros at the end of a fraction, which a database leaves out.
        (C::Time, Need::Equality) if operands.len() > 1 => Function::TimeKey,
        _ if is_uniform && texts_suffice(first, need) => return Ok(None),
        (C::Label, Need::Equality) => return Ok(None),
        (C::Number, _) => Function::NumberKey,
        (C::Caseless, _) => Function::CaselessKey,
        (C::Time | C::Duration, _) => Function::TimeKey,
        (C::Interval, _) => Function::IntervalKey,
        (C::Uuid, _) | (C::UnorderedUuid, Need::Equality) => Function::UuidKey,
        (C::Padded | C::UnorderedUuid | C::Label | C::Canonical | C::Opaque, _) => {
            return Err(first);
        }
    }))
}

/// Replaces operands that are compared with each other by their keys.
fn compare(mut operands: Vec<&mut Expr>, need: Need, inputs: &Inputs<'_>) -> Result<()> {
    let comparisons = Vec::from_iter(operands.iter().map(|operand| inputs.comparison(operand)));
    let Some(at) = comparisons.iter().position(Option::is_some) else {
        return Ok(());
    };
    if inputs.type_of(operands[at]).is_nested() {
        return require(operands.iter().map(|operand| &**operand), need, inputs);
    }
    let function = key(&comparisons, need).map_err(|it| refusal(operands[at], it, need))?;
    let Some(function) = function else {
        return Ok(());
    };
    let has_float = operands.iter().any(|it| inputs.type_of(it).is_floating());
    for (operand, comparison) in operands.iter_mut().zip(comparisons) {
        let is_left = match function {
            Function::UuidKey => comparison.is_some() || Function::of(operand) == Some(function),
            // The spaces of a text column count.
            Function::PaddedKey => comparison.is_none() && operand.any_column_refs(),
            _ => false,
        };
        if function == Function::NumberKey && has_float {
            **operand = cast(operand.clone(), DataType::Float64);
        } else if !is_left {
            **operand = function.call(cast(operand.clone(), DataType::Utf8));
        }
    }
    Ok(())
}

/// Does the same for a value and the column of a subquery.
fn compare_rows(
    value: &mut Expr,
    query: &mut Subquery,
    need: Need,
    inputs: &Inputs<'_>,
) -> Result<()> {
    let comparisons = [inputs.comparison(value), of_output(&query.subquery, 0)];
    if let Some(function) = key(&comparisons, need).map_err(|it| refusal(value, it, need))? {
        replace_by_key(value, comparisons[0], function);
        let rows = query.subquery.as_ref().clone();
        query.subquery = Arc::new(project(rows, &[0], function)?);
    }
    Ok(())
}

/// Refuses operands whose texts do not suffice, where an operation returns one of them.
fn require<'a>(
    operands: impl IntoIterator<Item = &'a Expr>,
    need: Need,
    inputs: &Inputs<'_>,
) -> Result<()> {
    for operand in operands {
        if let Some(comparison) = inputs.comparison(operand)
            && !texts_suffice(comparison, need)
        {
            return Err(refusal(operand, comparison, need).into());
        }
    }
    Ok(())
}

fn sort(keys: &mut [SortExpr], inputs: &Inputs<'_>) -> Result<()> {
    (keys.iter_mut()).try_for_each(|key| compare(vec![&mut key.expr], Need::Order, inputs))
}

fn partition(keys: &mut [Expr], inputs: &Inputs<'_>) -> Result<()> {
    (keys.iter_mut()).try_for_each(|key| compare(vec![key], Need::Equality, inputs))
}

fn need_of(operator: Operator) -> Option<Need> {
    use Operator as O;
    match operator {
        O::Eq | O::NotEq | O::IsDistinctFrom | O::IsNotDistinctFrom => Some(Need::Equality),
        O::Lt | O::LtEq | O::Gt | O::GtEq => Some(Need::Order),
        _ => None,
    }
}

fn rewrite_expr(expr: &mut Expr, inputs: &Inputs<'_>) -> Result<()> {
    if Function::of(expr).is_some() {
        return Ok(());
    }
    match expr {
        Expr::BinaryExpr(binary) => {
            let sides = vec![binary.left.as_mut(), binary.right.as_mut()];
            match need_of(binary.op) {
                Some(need) => compare(sides, need, inputs)?,
                None if binary.op == Operator::StringConcat => unpad(sides, inputs),
                None => {}
            }
        }
        Expr::Between(range) => {
            let sides = vec![range.expr.as_mut(), range.low.as_mut(), range.high.as_mut()];
            compare(sides, Need::Order, inputs)?;
        }
        Expr::InList(list) => {
            let sides = [list.expr.as_mut()].into_iter().chain(&mut list.list);
            compare(sides.collect(), Need::Equality, inputs)?;
        }
        Expr::Case(case) => {
            if let Some(value) = &mut case.expr {
                let whens = case
                    .when_then_expr
                    .iter_mut()
                    .map(|(when, _)| when.as_mut());
                compare(
                    [value.as_mut()].into_iter().chain(whens).collect(),
                    Need::Equality,
                    inputs,
                )?;
            }
        }
        Expr::InSubquery(test) => {
            compare_rows(&mut test.expr, &mut test.subquery, Need::Equality, inputs)?;
        }
        Expr::SetComparison(test) => {
            let need = need_of(test.op).unwrap_or(Need::Order);
            compare_rows(&mut test.expr, &mut test.subquery, need, inputs)?;
        }
        Expr::Cast(conversion) => unpad(vec![conversion.expr.as_mut()], inputs),
        Expr::ScalarFunction(call) => rewrite_call(call.func.name(), &mut call.args, inputs)?,
        Expr::AggregateFunction(call) => {
            let params = &mut call.params;
            sort(&mut params.order_by, inputs)?;
            rewrite_aggregate(call.func.name(), params.distinct, &mut params.args, inputs)?;
        }
        Expr::WindowFunction(call) => {
            let call = call.as_mut();
            let params = &mut call.params;
            partition(&mut params.partition_by, inputs)?;
            sort(&mut params.order_by, inputs)?;
            rewrite_aggregate(call.fun.name(), params.distinct, &mut params.args, inputs)?;
        }
        _ => {}
    }
    Ok(())
}

fn rewrite_call(name: &str, args: &mut [Expr], inputs: &Inputs<'_>) -> Result<()> {
    let searches = [
        "array_has",
        "array_position",
        "array_remove",
        "array_replace",
    ];
    let need = match name {
        "greatest" | "least" | "array_sort" | "array_min" | "array_max" => Need::Order,
        "array_distinct" | "array_union" | "array_intersect" | "array_except" => Need::Equality,
        _ if name == "nullif" || searches.iter().any(|it| name.starts_with(it)) => Need::Equality,
        _ => {
            if !passes_values(name) && !KEEPING_SPACES.contains(&name) && !name.contains("json") {
                unpad(args.iter_mut().collect(), inputs);
            }
            return Ok(());
        }
    };
    if let ("array_has", [list, value]) = (name, &mut *args) {
        return compare_items(list, value, inputs);
    }
    // These functions take no keys.
    let comparisons = Vec::from_iter(args.iter().map(|arg| inputs.comparison(arg)));
    let is_exact = key(&comparisons, need) == Ok(None);
    let first = args
        .iter()
        .zip(comparisons)
        .find_map(|(arg, it)| Some((arg, it?)));
    match first {
        Some((arg, comparison)) if !is_exact => Err(refusal(arg, comparison, need).into()),
        _ => Ok(()),
    }
}

/// Replaces a value and the items of an array by their keys, as for `= ANY`.
fn compare_items(list: &mut Expr, value: &mut Expr, inputs: &Inputs<'_>) -> Result<()> {
    let comparisons = [inputs.comparison(value), inputs.comparison(list)];
    let named = if comparisons[0].is_some() {
        &*value
    } else {
        &*list
    };
    let function = key(&comparisons, Need::Equality);
    if let Some(function) = function.map_err(|it| refusal(named, it, Need::Equality))? {
        replace_by_key(value, comparisons[0], function);
        *list = function.call(cast(list.clone(), DataType::new_list(DataType::Utf8, true)));
    }
    Ok(())
}

/// A UUID that the database has printed is its own key.
fn replace_by_key(value: &mut Expr, comparison: Option<Comparison>, function: Function) {
    if function != Function::UuidKey || comparison.is_none() {
        *value = function.call(cast(value.clone(), DataType::Utf8));
    }
}

fn rewrite_aggregate(
    name: &str,
    is_distinct: bool,
    args: &mut [Expr],
    inputs: &Inputs<'_>,
) -> Result<()> {
    match name {
        "min" | "max" | "median" | "mode" => require(&*args, Need::Order, inputs),
        _ if name.contains("percentile") => require(&*args, Need::Order, inputs),
        "approx_distinct" => partition(args, inputs),
        "count" if is_distinct => partition(args, inputs),
        _ if is_distinct => require(&*args, Need::Equality, inputs),
        _ => Ok(()),
    }
}

/// Converts each `char(n)` to text, which has no spaces at its end.
fn unpad(operands: Vec<&mut Expr>, inputs: &Inputs<'_>) {
    for operand in operands {
        if inputs.comparison(operand) == Some(Comparison::Padded)
            && inputs.type_of(operand).is_string()
        {
            *operand = Function::PaddedKey.call(operand.clone());
        }
    }
}

fn rewrite_node(mut node: LogicalPlan, inputs: &Inputs<'_>) -> Result<LogicalPlan> {
    match &mut node {
        LogicalPlan::Sort(order) => sort(&mut order.expr, inputs)?,
        LogicalPlan::Join(join) => {
            for (left, right) in &mut join.on {
                if join.join_constraint == JoinConstraint::Using {
                    require([&*left, &*right], Need::Equality, inputs)?;
                }
                compare(vec![left, right], Need::Equality, inputs)?;
            }
            // The operands of `USING` must be columns.
            let is_key = |side: &Expr| Function::of(side).is_some();
            if join
                .on
                .iter()
                .any(|(left, right)| is_key(left) || is_key(right))
            {
                join.join_constraint = JoinConstraint::On;
            }
        }
        LogicalPlan::Distinct(Distinct::On(distinct)) => {
            partition(&mut distinct.on_expr, inputs)?;
            sort(
                distinct.sort_expr.as_deref_mut().unwrap_or_default(),
                inputs,
            )?;
        }
        LogicalPlan::Distinct(Distinct::All(input)) => {
            let mut numbers = Vec::new();
            for (index, column) in input.schema().columns().into_iter().enumerate() {
                let column = Expr::Column(column);
                if is_number(&column, inputs) {
                    numbers.push(index);
                } else {
                    require([&column], Need::Equality, inputs)?;
                }
            }
            *input = Arc::new(project(
                input.as_ref().clone(),
                &numbers,
                Function::Trimmed,
            )?);
        }
        LogicalPlan::Aggregate(aggregate) => {
            for key in &mut aggregate.group_expr {
                *key = group_key(key.clone(), inputs)?;
            }
        }
        // The schema of a view's topic takes the comparisons from the fields.
        LogicalPlan::Projection(projection) => {
            for expr in &mut projection.expr {
                let comparison = inputs.comparison(expr);
                let (relation, field) = expr.to_field(&inputs.schema)?;
                if Comparison::of(&field) != comparison {
                    let marked = Function::ComparedAs(comparison).call(expr.clone().unalias());
                    *expr = marked.alias_qualified(relation, field.name());
                }
            }
        }
        _ => {}
    }
    Ok(node)
}

fn group_key(key: Expr, inputs: &Inputs<'_>) -> Result<Expr> {
    if matches!(key, Expr::GroupingSet(_)) {
        let mapped = key.map_children(|key| group_key(key, inputs).map(Transformed::yes));
        return Ok(mapped?.data);
    }
    if !is_number(&key, inputs) {
        require([&key], Need::Equality, inputs)?;
        return Ok(key);
    }
    let (relation, name) = key.qualified_name();
    Ok(Function::Trimmed
        .call(key.unalias())
        .alias_qualified(relation, name))
}

/// Makes `min` and `max` of numbers work on their keys. Returns the columns of these results.
fn rank_extremes(mut node: LogicalPlan, inputs: &Inputs<'_>) -> (LogicalPlan, Vec<usize>) {
    let mut ranked = Vec::new();
    if let LogicalPlan::Aggregate(Aggregate {
        aggr_expr, schema, ..
    }) = &mut node
    {
        let first = schema.fields().len() - aggr_expr.len();
        for (index, expr) in (first..).zip(aggr_expr) {
            if let Expr::AggregateFunction(mut call) = expr.clone().unalias()
                && matches!(call.func.name(), "min" | "max")
                && let [value] = call.params.args.as_mut_slice()
                && is_number(value, inputs)
            {
                *value = Function::Ranked.call(value.clone());
                *expr = Expr::AggregateFunction(call).alias(schema.field(index).name());
                ranked.push(index);
            }
        }
    }
    (node, ranked)
}

fn is_number(expr: &Expr, inputs: &Inputs<'_>) -> bool {
    inputs.comparison(expr) == Some(Comparison::Number) && inputs.type_of(expr).is_string()
}

/// Applies a function to some output columns of a plan, which keep their names.
fn project(plan: LogicalPlan, columns: &[usize], function: Function) -> Result<LogicalPlan> {
    if columns.is_empty() {
        return Ok(plan);
    }
    let convert = |(index, column): (usize, Column)| {
        if columns.contains(&index) {
            (function.call(cast(Expr::Column(column.clone()), DataType::Utf8)))
                .alias_qualified(column.relation, column.name)
        } else {
            Expr::Column(column)
        }
    };
    let exprs = Vec::from_iter(plan.schema().columns().into_iter().enumerate().map(convert));
    Projection::try_new(exprs, Arc::new(plan)).map(LogicalPlan::Projection)
}

fn keeping_names(node: LogicalPlan, change: impl Fn(Expr) -> Result<Expr>) -> Result<LogicalPlan> {
    let names = NamePreserver::new(&node);
    let keeping_name = |expr: Expr| -> Result<Transformed<Expr>> {
        let name = names.save(&expr);
        Ok(Transformed::yes(name.restore(change(expr)?)))
    };
    let rewritten = node.map_expressions(|expr| match expr {
        Expr::GroupingSet(_) => expr.map_children(keeping_name),
        _ => keeping_name(expr),
    })?;
    Ok(rewritten.data)
}

fn refusal(operand: &Expr, comparison: Comparison, need: Need) -> Error {
    let name = match operand {
        Expr::Column(column) => column.name.clone(),
        other => other.human_display().to_string(),
    };
    let verb = match need {
        Need::Equality => "comparing or grouping",
        Need::Order => "ordering",
    };
    let example = match comparison {
        Comparison::Number => format!("{name}::numeric(38, 10)"),
        Comparison::Interval => format!("extract(epoch FROM {name}::interval)"),
        Comparison::Caseless => format!("lower({name})"),
        _ => format!("{name}::text, which compares its letters"),
    };
    Error::Unsupported {
        what: format!("{verb} {name} in this way"),
        instead: format!(
            "its type arrives as text, which would give another answer; convert it first, for example {example}"
        ),
    }
}
