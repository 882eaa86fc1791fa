//! Follows the [`Comparison`] of columns through a plan. DataFusion's own metadata is lost in
//! `CASE` and `max`, and survives casts.

use super::keys::Function;
use crate::functions::LABEL;
use arrow::datatypes::DataType;
use datafusion::common::{Column, DFSchema};
use datafusion::logical_expr::utils::{grouping_set_to_exprlist, merge_schema};
use datafusion::logical_expr::{Distinct, Expr, ExprSchemable, LogicalPlan};
use millstream_schema::Comparison;

/// Scalar functions whose result is one of their arguments, or an array of them.
const PASSING: [&str; 7] = [
    "coalesce",
    "nvl",
    "nullif",
    "greatest",
    "least",
    "make_array",
    LABEL,
];
/// Aggregate and window functions that do so with their first argument.
const PICKING: [&str; 10] = [
    "min",
    "max",
    "mode",
    "any_value",
    "array_agg",
    "first_value",
    "last_value",
    "nth_value",
    "lag",
    "lead",
];

/// The inputs of one node, to which its expressions refer.
pub(super) struct Inputs<'a> {
    plans: Vec<&'a LogicalPlan>,
    pub schema: DFSchema,
}

impl<'a> Inputs<'a> {
    pub fn new(plans: Vec<&'a LogicalPlan>) -> Self {
        Self {
            schema: merge_schema(&plans),
            plans,
        }
    }

    pub fn type_of(&self, expr: &Expr) -> DataType {
        expr.get_type(&self.schema).unwrap_or(DataType::Null)
    }

    pub fn comparison(&self, expr: &Expr) -> Option<Comparison> {
        let first = |exprs: &[Expr]| exprs.iter().find_map(|expr| self.comparison(expr));
        let passed = match expr {
            Expr::Alias(alias) => return self.comparison(&alias.expr),
            Expr::Column(column) => return self.of_column(column),
            Expr::OuterReferenceColumn(field, _) => return Comparison::of(field),
            Expr::ScalarSubquery(query) => return of_output(&query.subquery, 0),
            Expr::Case(case) => {
                let results = case.when_then_expr.iter().map(|(_, result)| result);
                results
                    .chain(&case.else_expr)
                    .find_map(|result| self.comparison(result))
            }
            Expr::ScalarFunction(call)
                if call.name() == "get_field" || Function::of(expr).is_some() =>
            {
                return Comparison::of(&expr.to_field(&self.schema).ok()?.1);
            }
            Expr::ScalarFunction(call) if passes_values(call.name()) => first(&call.args),
            Expr::AggregateFunction(call) if PICKING.contains(&call.func.name()) => {
                first(&call.params.args)
            }
            Expr::WindowFunction(call) if PICKING.contains(&call.fun.name()) => {
                first(&call.params.args)
            }
            _ => None,
        };
        passed.filter(|_| Comparison::applies_to(&self.type_of(expr)))
    }

    fn of_column(&self, column: &Column) -> Option<Comparison> {
        let find =
            |plan: &&'a LogicalPlan| Some((*plan, plan.schema().maybe_index_of_column(column)?));
        let (plan, index) = self.plans.iter().find_map(find)?;
        of_output(plan, index)
    }
}

/// Returns whether the result of a scalar function can contain the values of its arguments.
pub(super) fn passes_values(function: &str) -> bool {
    PASSING.contains(&function) || function.starts_with("array_") && function != "array_to_string"
}

/// Returns the comparison of an output column of a plan.
pub(super) fn of_output(plan: &LogicalPlan, index: usize) -> Option<Comparison> {
    let fields = plan.schema().fields();
    let field = fields.get(index)?;
    if !Comparison::applies_to(field.data_type()) {
        return None;
    }
    let of_expr = |expr: &Expr| Inputs::new(plan.inputs()).comparison(expr);
    // Aggregates and windows put their results last.
    let last = |exprs: &[Expr]| (index + exprs.len()).checked_sub(fields.len());
    match plan {
        LogicalPlan::Projection(projection) => of_expr(projection.expr.get(index)?),
        LogicalPlan::Distinct(Distinct::On(distinct)) => of_expr(distinct.select_expr.get(index)?),
        LogicalPlan::Aggregate(aggregate) => match last(&aggregate.aggr_expr) {
            Some(at) => of_expr(&aggregate.aggr_expr[at]),
            None => of_expr(
                grouping_set_to_exprlist(&aggregate.group_expr)
                    .ok()?
                    .get(index)?,
            ),
        },
        LogicalPlan::Window(window) => match last(&window.window_expr) {
            Some(at) => of_expr(&window.window_expr[at]),
            None => of_output(&window.input, index),
        },
        LogicalPlan::Unnest(unnest) => Comparison::of(field)
            .or_else(|| of_output(&unnest.input, *unnest.dependency_indices.get(index)?)),
        LogicalPlan::Join(_) => of_expr(&Expr::Column(Column::from(
            plan.schema().qualified_field(index),
        ))),
        _ => match plan.inputs().as_slice() {
            [] => Comparison::of(field),
            inputs => inputs.iter().find_map(|input| of_output(input, index)),
        },
    }
}
