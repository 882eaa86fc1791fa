//! Settings that change the meaning of a statement, and the rewrite of plans that applies them.

mod averages;
pub(crate) mod columns;
mod decimals;
mod elements;
mod intervals;
pub(crate) mod json;
pub(crate) mod local_time;
mod text_forms;
mod timestamps;

use self::local_time::Zone;
use crate::source_types::record_texts;
use arrow::datatypes::{DataType, Field};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::execution::SessionState;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    EmptyRelation, Expr, ExprSchemable, LogicalPlan, Operator, Projection,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Functions whose arguments get a common type, besides those on arrays.
const UNIFYING: [&str; 6] = [
    "coalesce",
    "nvl",
    "nullif",
    "greatest",
    "least",
    "make_array",
];

/// Settings that change the meaning of a statement. Streams and materialized views store those of
/// their `CREATE`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Semantics {
    /// Name in the IANA database; `None` for UTC.
    pub time_zone: Option<String>,
}

impl Semantics {
    /// Makes a session plan its statements with these semantics.
    pub fn configure(&self, state: &mut SessionState) {
        let config = state.config_mut();
        config.options_mut().sql_parser.parse_float_as_decimal = true;
        config.set_extension(Arc::new(self.clone()));
    }
}

/// Rewrites a plan before type coercion. The plan of a view passes here again with each reader, so
/// the rewrites must be idempotent.
pub(crate) fn rewrite(plan: LogicalPlan, state: &SessionState) -> Result<LogicalPlan> {
    let semantics = state
        .config()
        .get_extension::<Semantics>()
        .unwrap_or_default();
    let zone_name = semantics.time_zone.as_deref();
    let zone = zone_name.map(|name| Zone::new(name, state)).transpose()?;
    let mut is_changed = false;
    let convert = |value: &Expr, schema: &DFSchema, other: &Field| -> Result<Option<Expr>> {
        let instant = || zone.as_ref()?.like(value, schema, other);
        let time = || timestamps::like(value, schema, other.data_type());
        let bytes = text_forms::like(value, schema, other);
        Ok(bytes.or_else(instant).or_else(time))
    };
    let plan = averages::rewrite(json::rewrite(plan)?.data)?;
    let rewritten = plan.transform_up_with_subqueries(|node| {
        let node = decimals::rewrite_values(node)?.transform_data(timestamps::rewrite_values)?;
        is_changed |= node.transformed;
        let node = node.data;
        let schema = merge_schema(&node.inputs());
        let names = NamePreserver::new(&node);
        let has_grouping = matches!(&node, LogicalPlan::Aggregate(groups) if groups.aggr_expr.iter().any(is_grouping));
        // DataFusion's later rewrites lose the names in a grouping set. `grouping` needs bare keys.
        let named = |key: Expr| match key {
            Expr::Column(_) | Expr::Alias(_) => key,
            _ if has_grouping => key,
            _ => {
                let name = key.schema_name().to_string();
                key.alias(name)
            }
        };
        let keeping_name = |expr: Expr| -> Result<Transformed<Expr>> {
            if zone.is_none() && !may_change(&expr, &schema)? {
                return Ok(Transformed::no(expr));
            }
            let name = names.save(&expr);
            let rewritten = expr.transform_up(|mut expr| {
                if let Some(zone) = &zone {
                    zone.check_frame(&expr, &schema)?;
                }
                let changed = decimals::quoted(&mut expr, &schema) | decimals::among_reals(&mut expr, &schema)
                    | decimals::rewrite(&mut expr, &schema)
                    | text_forms::rewrite(&mut expr, &schema)?
                    | intervals::rewrite(&mut expr, &schema)?
                    | columns::subquery_test(&mut expr, &schema, &intervals::compared)?
                    | local_time::dates_as_times(&mut expr, &schema, zone.is_none())
                    | columns::subquery_test(&mut expr, &schema, &convert)?
                    | elements::rewrite(&mut expr, &schema, state)?
                    | zone.as_ref().is_some_and(|zone| zone.rewrite(&mut expr, &schema))
                    | timestamps::rewrite(&mut expr, &schema)?;
                Ok(Transformed::new_transformed(expr, changed))
            })?;
            Ok(rewritten.update_data(|expr| name.restore(expr)))
        };
        let rewritten = node.map_expressions(|expr| match expr {
            Expr::GroupingSet(_) => expr.map_children(|key| keeping_name(named(key))),
            _ => keeping_name(expr),
        })?;
        let rewritten = rewritten
            .transform_data(|node| Ok(intervals::rewrite_keys(node, &schema)))?
            .transform_data(decimals::rewrite_union)?
            .transform_data(|node| columns::union(node, &convert))?
            .transform_data(|node| columns::join_keys(node, &convert))?
            .transform_data(record_texts::rewrite)?;
        is_changed |= rewritten.transformed;
        if is_changed {
            rewritten.data.recompute_schema().map(Transformed::yes)
        } else {
            Ok(rewritten)
        }
    })?;
    Ok(rewritten.data)
}

/// Gives a condition on rows of `schema` the meaning that it has after WHERE.
pub fn rewrite_condition(condition: Expr, schema: &DFSchema, state: &SessionState) -> Result<Expr> {
    let rewritten = rewrite(selection(condition, schema)?, state)?;
    Ok(rewritten.expressions().swap_remove(0).unalias())
}

/// Returns a plan that computes one value from rows of `schema`.
fn selection(value: Expr, schema: &DFSchema) -> Result<LogicalPlan> {
    let rows = LogicalPlan::EmptyRelation(EmptyRelation {
        produce_one_row: false,
        schema: Arc::new(schema.clone()),
    });
    Projection::try_new(vec![value], Arc::new(rows)).map(LogicalPlan::Projection)
}

/// Returns whether any part needs a rewrite in UTC, which takes quadratic time
/// in a chain of operators.
fn may_change(expr: &Expr, schema: &DFSchema) -> Result<bool> {
    expr.exists(|part| {
        Ok(match part {
            Expr::BinaryExpr(_) => false,
            Expr::Case(_) => true,
            Expr::ScalarFunction(call) if text_forms::prints_arguments(call.name()) => true,
            Expr::InSubquery(test)
                if test
                    .subquery
                    .subquery
                    .schema()
                    .fields()
                    .iter()
                    .any(|field| field.data_type().is_binary()) =>
            {
                true
            }
            _ => matches!(
                type_of(part, schema),
                DataType::Decimal128(..)
                    | DataType::Decimal256(..)
                    | DataType::List(_)
                    | DataType::Date32
                    | DataType::Timestamp(..)
                    | DataType::Interval(_)
                    | DataType::Binary
                    | DataType::BinaryView
            ),
        })
    })
}

fn is_grouping(call: &Expr) -> bool {
    matches!(call, Expr::AggregateFunction(call) if call.func.name() == "grouping")
}

/// Returns the parts of an expression that get a common type.
fn operands(expr: &mut Expr) -> Vec<&mut Expr> {
    match expr {
        Expr::BinaryExpr(binary)
            if !binary.op.is_logic_operator() && binary.op != Operator::StringConcat =>
        {
            vec![binary.left.as_mut(), binary.right.as_mut()]
        }
        Expr::Between(range) => vec![range.expr.as_mut(), range.low.as_mut(), range.high.as_mut()],
        Expr::InList(list) => list.list.iter_mut().chain([list.expr.as_mut()]).collect(),
        Expr::Case(case) => {
            let results = case
                .when_then_expr
                .iter_mut()
                .map(|(_, result)| result.as_mut());
            results.chain(case.else_expr.as_deref_mut()).collect()
        }
        Expr::ScalarFunction(call)
            if UNIFYING.contains(&call.name()) || call.name().starts_with("array_") =>
        {
            call.args.iter_mut().collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the values that `CASE a WHEN b` compares.
fn case_tests(expr: &mut Expr) -> Vec<&mut Expr> {
    match expr {
        Expr::Case(case) if case.expr.is_some() => {
            let tests = case
                .when_then_expr
                .iter_mut()
                .map(|(test, _)| test.as_mut());
            tests.chain(case.expr.as_deref_mut()).collect()
        }
        _ => Vec::new(),
    }
}

/// Replaces the parts for which `convert` has a result. Returns whether there was one.
fn replace<'a>(
    parts: impl IntoIterator<Item = &'a mut Expr>,
    convert: impl Fn(&Expr) -> Option<Expr>,
) -> bool {
    let mut is_changed = false;
    for part in parts {
        if let Some(new) = convert(part) {
            *part = new;
            is_changed = true;
        }
    }
    is_changed
}

/// Returns `Null` for an invalid expression, which type coercion reports later.
fn type_of(expr: &Expr, schema: &DFSchema) -> DataType {
    expr.get_type(schema).unwrap_or(DataType::Null)
}

fn text_of(expr: &Expr) -> Option<&str> {
    expr.as_literal()?.try_as_str()?
}
