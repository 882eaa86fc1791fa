//! Follows the [`Comparison`] and the [`ColumnType`] of text columns through a plan. DataFusion's
//! own metadata is lost in `CASE` and `max`, and survives casts.

use super::keys::Function;
use crate::functions::LABEL;
use arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::{Column, DFSchema};
use datafusion::logical_expr::utils::{grouping_set_to_exprlist, merge_schema};
use datafusion::logical_expr::{Distinct, Expr, ExprSchemable, LogicalPlan};
use millstream_schema::{ColumnType, Comparison, keyword};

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

/// A property of the values of a column, or of its array items, that their copies keep.
pub(super) trait Carried: Sized {
    /// Set if [`Function::ComparedAs`] leaves the property as it is.
    const PASSES_MARKS: bool;

    fn applies_to(data_type: &DataType) -> bool {
        Comparison::applies_to(data_type)
    }

    fn of_field(field: &Field) -> Option<Self>;

    /// Returns the property of a value that is one of several.
    fn merged(all: impl Iterator<Item = Option<Self>>) -> Option<Self> {
        all.flatten().next()
    }
}

impl Carried for Comparison {
    const PASSES_MARKS: bool = false;

    fn of_field(field: &Field) -> Option<Self> {
        Self::of(field)
    }
}

/// Marks values in Debezium's encoding, and structs with such members.
struct Encoded;

impl Carried for Encoded {
    const PASSES_MARKS: bool = true;

    fn applies_to(_: &DataType) -> bool {
        true
    }

    fn of_field(field: &Field) -> Option<Self> {
        match field.data_type() {
            DataType::Struct(members) => members.iter().find_map(|it| Self::of_field(it)),
            _ => field.metadata().get(keyword::ENCODING).map(|_| Self),
        }
    }
}

impl Carried for ColumnType {
    const PASSES_MARKS: bool = true;

    /// Leaves out lengths and precisions, which a database can raise while a query runs.
    fn of_field(field: &Field) -> Option<Self> {
        let item = match Self::of(field) {
            Self::Array(item) => *item,
            kind => kind,
        };
        match item {
            Self::Text | Self::VarChar(_) => None,
            Self::Time(_) => Some(Self::Time(6)),
            kind => Comparison::applies_to(field.data_type()).then_some(kind),
        }
    }

    fn merged(all: impl Iterator<Item = Option<Self>>) -> Option<Self> {
        all.reduce(|one, other| one.filter(|one| Some(one) == other.as_ref()))?
    }
}

/// Returns the name of a result column that copies values in Debezium's encoding.
#[must_use]
pub fn encoded_column(plan: &LogicalPlan) -> Option<&String> {
    let mut fields = plan.schema().fields().iter().enumerate();
    fields.find_map(|(at, field)| of_output::<Encoded>(plan, at).map(|_| field.name()))
}

/// Returns the result columns of a plan with the types that the schema of their topic declares.
#[must_use]
pub fn typed_columns(plan: &LogicalPlan, columns: &Schema) -> Schema {
    let fields = columns.fields().iter().enumerate();
    Schema::new(Vec::from_iter(
        fields.map(|(at, field)| typed(field, of_output(plan, at))),
    ))
}

/// Like [`typed_columns`], for a column whose plan is not at hand. A cast to text has removed its
/// comparison.
#[must_use]
pub fn typed_column(field: &Field) -> Field {
    let is_kept = |kind: &ColumnType| *kind == ColumnType::Json || Comparison::of(field).is_some();
    typed(field, ColumnType::of_field(field).filter(is_kept))
}

fn typed(field: &Field, carried: Option<ColumnType>) -> Field {
    let kind = carried.unwrap_or(match Comparison::of(field) {
        Some(Comparison::Number) => ColumnType::Numeric,
        _ => ColumnType::Text,
    });
    match field.data_type() {
        DataType::List(_) => ColumnType::Array(Box::new(kind)).mark(field.clone()),
        // DataFusion's ranks and lengths are unsigned, and PostgreSQL's are `bigint`.
        DataType::UInt64 => field.clone().with_data_type(DataType::Int64),
        _ => kind.mark(field.clone()),
    }
}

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
        self.carried(expr)
    }

    fn one_of<'e, T: Carried>(&self, exprs: impl IntoIterator<Item = &'e Expr>) -> Option<T> {
        let can_carry = |expr: &&Expr| T::applies_to(&self.type_of(expr)) && !is_null(expr);
        T::merged(
            exprs
                .into_iter()
                .filter(can_carry)
                .map(|expr| self.carried(expr)),
        )
    }

    pub fn carried<T: Carried>(&self, expr: &Expr) -> Option<T> {
        let passed = match expr {
            Expr::Alias(alias) => return self.carried(&alias.expr),
            Expr::Column(column) => return self.of_column(column),
            Expr::OuterReferenceColumn(field, _) => return T::of_field(field),
            Expr::ScalarSubquery(query) => return of_output(&query.subquery, 0),
            Expr::Case(case) => {
                let results = case.when_then_expr.iter().map(|(_, result)| result);
                self.one_of(results.chain(&case.else_expr).map(|result| &**result))
            }
            Expr::ScalarFunction(call)
                if T::PASSES_MARKS
                    && matches!(Function::of(expr), Some(Function::ComparedAs(_))) =>
            {
                self.one_of(&call.args)
            }
            Expr::ScalarFunction(call)
                if call.name() == "get_field" || Function::of(expr).is_some() =>
            {
                return T::of_field(&expr.to_field(&self.schema).ok()?.1);
            }
            Expr::ScalarFunction(call) if call.name() == LABEL => self.one_of(call.args.first()),
            Expr::ScalarFunction(call) if passes_values(call.name()) => self.one_of(&call.args),
            Expr::AggregateFunction(call) if PICKING.contains(&call.func.name()) => {
                self.one_of(&call.params.args)
            }
            Expr::WindowFunction(call) if PICKING.contains(&call.fun.name()) => {
                self.one_of(&call.params.args)
            }
            _ => None,
        };
        passed.filter(|_| T::applies_to(&self.type_of(expr)))
    }

    fn of_column<T: Carried>(&self, column: &Column) -> Option<T> {
        let find =
            |plan: &&'a LogicalPlan| Some((*plan, plan.schema().maybe_index_of_column(column)?));
        let (plan, index) = self.plans.iter().find_map(find)?;
        of_output(plan, index)
    }
}

fn is_null(expr: &Expr) -> bool {
    match expr {
        Expr::Alias(alias) => is_null(&alias.expr),
        Expr::Cast(cast) => is_null(&cast.expr),
        _ => matches!(expr, Expr::Literal(value, _) if value.is_null()),
    }
}

/// Returns whether the result of a scalar function can contain the values of its arguments.
pub(super) fn passes_values(function: &str) -> bool {
    PASSING.contains(&function) || function.starts_with("array_") && function != "array_to_string"
}

/// Returns the property of an output column of a plan.
pub(super) fn of_output<T: Carried>(plan: &LogicalPlan, index: usize) -> Option<T> {
    let fields = plan.schema().fields();
    let field = fields.get(index)?;
    if !T::applies_to(field.data_type()) {
        return None;
    }
    let of_expr = |expr: &Expr| Inputs::new(plan.inputs()).carried::<T>(expr);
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
        LogicalPlan::Unnest(unnest) => T::of_field(field)
            .or_else(|| of_output(&unnest.input, *unnest.dependency_indices.get(index)?)),
        LogicalPlan::Join(_) => of_expr(&Expr::Column(Column::from(
            plan.schema().qualified_field(index),
        ))),
        _ => match plan.inputs().as_slice() {
            [] => T::of_field(field),
            inputs => {
                let has_values = |input: &&&LogicalPlan| !matches!(input, LogicalPlan::Projection(part) if inputs.len() > 1 && part.expr.get(index).is_some_and(is_null));
                T::merged(
                    inputs
                        .iter()
                        .filter(has_values)
                        .map(|input| of_output(input, index)),
                )
            }
        },
    }
}
