//! The average of integers is a float here, but a `numeric` in PostgreSQL. Its cast to an integer
//! must therefore round a half away from zero, and not to the even neighbour.

use super::type_of;
use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, Result};
use datafusion::functions::math::round;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan};
use std::cell::LazyCell;
use std::collections::HashMap;
use std::iter::zip;

/// Ordered so that a mix of values has their maximum.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    NotFloat,
    /// A float that is a `numeric` in PostgreSQL.
    Average,
    Float,
}

/// The columns that a node of a plan reads.
struct Inputs {
    schema: DFSchema,
    kinds: HashMap<Column, Kind>,
}

pub(super) fn rewrite(plan: LogicalPlan) -> Result<LogicalPlan> {
    Ok(plan.transform_up_with_subqueries(round_casts)?.data)
}

fn round_casts(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let mut casts = Vec::new();
    let inputs = LazyCell::new(|| Inputs::of(&node));
    node.apply_expressions(|expr| {
        expr.apply(|part| {
            if let Expr::Cast(cast) = part
                && cast.field.data_type().is_integer()
                && inputs.kind(&cast.expr) == Kind::Average
            {
                casts.push(part.clone());
            }
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    drop(inputs);
    if casts.is_empty() {
        return Ok(Transformed::no(node));
    }
    let names = NamePreserver::new(&node);
    let round_parts = |expr: Expr| {
        let name = names.save(&expr);
        let rounded = expr.transform_down(|part| {
            if casts.contains(&part) {
                part.map_children(|value| Ok(Transformed::yes(round().call(vec![value]))))
            } else {
                Ok(Transformed::no(part))
            }
        })?;
        Ok(rounded.update_data(|expr| name.restore(expr)))
    };
    node.map_expressions(|expr| match expr {
        Expr::GroupingSet(_) => expr.map_children(round_parts),
        _ => round_parts(expr),
    })
}

impl Inputs {
    fn of(plan: &LogicalPlan) -> Self {
        let inputs = plan.inputs();
        let columns = |it: &&LogicalPlan| it.schema().columns().into_iter().zip(column_kinds(it));
        Self {
            schema: merge_schema(&inputs),
            kinds: inputs.iter().flat_map(columns).collect(),
        }
    }

    fn kind(&self, value: &Expr) -> Kind {
        let kind = match value {
            Expr::Alias(alias) => self.mix([alias.expr.as_ref()]),
            Expr::Negative(value) => self.mix([value.as_ref()]),
            Expr::BinaryExpr(both) if both.op.is_numerical_operators() => {
                self.mix([both.left.as_ref(), both.right.as_ref()])
            }
            Expr::BinaryExpr(_) => Some(Kind::NotFloat),
            Expr::Case(case) => {
                let results = case.when_then_expr.iter().map(|(_, then)| then.as_ref());
                self.mix(results.chain(case.else_expr.as_deref()))
            }
            Expr::AggregateFunction(call) => self.call(call.func.name(), &call.params.args),
            Expr::WindowFunction(call) => self.call(call.fun.name(), &call.params.args),
            Expr::ScalarFunction(call) => self.call(call.name(), &call.args),
            Expr::ScalarSubquery(query) => column_kinds(&query.subquery).pop(),
            Expr::Column(column) => self.kinds.get(column).copied(),
            _ => None,
        };
        kind.unwrap_or_else(|| kind_of(&type_of(value, &self.schema)))
    }

    fn mix<'a>(&self, values: impl IntoIterator<Item = &'a Expr>) -> Option<Kind> {
        values.into_iter().map(|value| self.kind(value)).max()
    }

    fn call(&self, name: &str, args: &[Expr]) -> Option<Kind> {
        match (name, args) {
            ("avg", [value]) if type_of(value, &self.schema).is_integer() => {
                self.mix(args).max(Some(Kind::Average))
            }
            ("avg" | "sum" | "min" | "max" | "first_value" | "last_value" | "nth_value", _)
            | ("lag" | "lead" | "abs" | "coalesce" | "nullif" | "greatest" | "least", _)
            | ("round" | "trunc", [_, _]) => self.mix(args),
            _ => None,
        }
    }
}

fn column_kinds(plan: &LogicalPlan) -> Vec<Kind> {
    let computed: &[Expr] = match plan {
        LogicalPlan::Union(_) | LogicalPlan::SubqueryAlias(_) => {
            let inputs = plan.inputs().into_iter().map(column_kinds);
            let mixed =
                inputs.reduce(|one, other| zip(one, other).map(|it| it.0.max(it.1)).collect());
            return mixed.unwrap_or_default();
        }
        LogicalPlan::Projection(rows) => &rows.expr,
        LogicalPlan::Distinct(Distinct::On(rows)) => &rows.select_expr,
        LogicalPlan::Aggregate(groups) => &groups.aggr_expr,
        LogicalPlan::Window(window) => &window.window_expr,
        _ => &[],
    };
    let inputs = Inputs::of(plan);
    let schema = plan.schema();
    let passed = zip(schema.columns(), schema.fields())
        .take(schema.fields().len().saturating_sub(computed.len()))
        .map(|(column, field)| {
            *inputs
                .kinds
                .get(&column)
                .unwrap_or(&kind_of(field.data_type()))
        });
    passed
        .chain(computed.iter().map(|value| inputs.kind(value)))
        .collect()
}

fn kind_of(data_type: &DataType) -> Kind {
    if data_type.is_floating() {
        Kind::Float
    } else {
        Kind::NotFloat
    }
}
