//! Makes JSON text behave as `jsonb`: it is compared and ordered by a sort key, and grouped in a
//! canonical spelling. Expressions for which DataFusion drops the mark of JSON get it back.

use super::columns::{self, replace_columns};
use super::{replace, type_of};
use crate::functions::{JsonForm, corrected_concat, needs_exact_number, nested_as_json};
use crate::jsonb::{self, is_json};
use crate::statement::unsupported;
use arrow::datatypes::{DataType, Field};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, DFSchema, Result, ScalarValue};
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::logical_expr::expr::{Cast, ScalarFunction, TryCast};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, ExprSchemable, LogicalPlan, Operator, ScalarUDF, SortExpr, Window,
    cast, lit, when,
};
use datafusion_functions_json::udfs::{
    json_as_text_udf, json_get_bool_udf, json_get_float_udf, json_get_int_udf,
};
use millstream_schema::JSON_TEXT;
use std::sync::Arc;

/// Value of the mark on the type of a cast to `jsonb`.
pub(crate) const JSONB_CAST: &str = "jsonb";
/// Holds every BIGINT.
const EXACT: DataType = DataType::Decimal128(38, 12);

type Mark = fn(Expr) -> Expr;

/// Rewrites the inputs of a node before its subqueries, which can refer to their columns.
pub(super) fn rewrite(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let mut is_changed = false;
    plan.transform_up(|node| {
        let schema = merge_schema(&node.inputs());
        let names = NamePreserver::new(&node);
        let is_aggregate = matches!(node, LogicalPlan::Aggregate(_));
        let keeping_name = |expr: Expr| -> Result<Transformed<Expr>> {
            let name = names.save(&expr);
            let mut rewritten = rewrite_json(expr, &schema)?;
            if is_aggregate && !is_aggregate_call(&rewritten.data) {
                rewritten.transformed |= wrap([&mut rewritten.data], JsonForm::Canonical, &schema);
            }
            Ok(rewritten.update_data(|expr| name.restore(expr)))
        };
        let rewritten = node
            .map_subqueries(|subquery| rewrite(with_outer_marks(subquery, &schema)?))?
            .transform_data(|node| {
                node.map_expressions(|expr| match expr {
                    Expr::GroupingSet(_) => expr.map_children(keeping_name),
                    _ => keeping_name(expr),
                })
            })?
            .transform_data(|node| columns::join_keys(node, &comparable_with))?
            .transform_data(|node| columns::union(node, &marked_like))?
            .transform_data(|node| operator(node, &schema))?;
        is_changed |= rewritten.transformed;
        if is_changed {
            rewritten.data.recompute_schema().map(Transformed::yes)
        } else {
            Ok(rewritten)
        }
    })
}

/// Gives the JSON values in an expression the semantics of `jsonb`.
fn rewrite_json(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    expr.transform_up(|mut expr| {
        let is_changed = compare(&mut expr, schema)?
            | columns::subquery_test(&mut expr, schema, &comparable_with)?
            | arrange(&mut expr, schema);
        Ok(match replacement(&expr, schema)? {
            Some(new) => Transformed::yes(new),
            None => Transformed::new_transformed(expr, is_changed),
        })
    })
}

fn has_json(expr: &Expr, schema: &DFSchema) -> bool {
    match expr {
        Expr::Alias(alias) => has_json(&alias.expr, schema),
        // Their types are costly to find, and they never have the mark.
        Expr::BinaryExpr(_) | Expr::Case(_) => false,
        _ => expr
            .to_field(schema)
            .is_ok_and(|(_, field)| is_json(&field)),
    }
}

fn is_aggregate_call(expr: &Expr) -> bool {
    match expr {
        Expr::Alias(alias) => is_aggregate_call(&alias.expr),
        other => matches!(other, Expr::AggregateFunction(_)),
    }
}

/// Converts the JSON values among `parts`, and returns whether there was one.
fn wrap<'a>(
    parts: impl IntoIterator<Item = &'a mut Expr>,
    form: JsonForm,
    schema: &DFSchema,
) -> bool {
    replace(parts, |part| {
        has_json(part, schema).then(|| form.of(part.clone().unalias()))
    })
}

fn sort(keys: &mut [SortExpr], schema: &DFSchema) -> bool {
    let keys = keys.iter_mut().map(|key| &mut key.expr);
    wrap(keys, JsonForm::SortKey, schema)
}

/// The references of a subquery have the fields from before this rewrite.
fn with_outer_marks(subquery: LogicalPlan, outer: &DFSchema) -> Result<LogicalPlan> {
    if !outer.fields().iter().any(|field| is_json(field)) {
        return Ok(subquery);
    }
    let with_mark = |expr: Expr| {
        Ok(match expr {
            Expr::OuterReferenceColumn(_, column)
                if has_json(&Expr::Column(column.clone()), outer) =>
            {
                let field = jsonb::field(&column.name);
                Transformed::yes(Expr::OuterReferenceColumn(field, column))
            }
            other => Transformed::no(other),
        })
    };
    let marked = subquery.transform_up_with_subqueries(|node| {
        node.map_expressions(|expr| expr.transform_up(with_mark))
    });
    Ok(marked?.data)
}

/// Rewrites the operators that compare whole rows, or that drop the mark.
fn operator(mut node: LogicalPlan, schema: &DFSchema) -> Result<Transformed<LogicalPlan>> {
    let is_changed = match &mut node {
        LogicalPlan::Sort(order) => sort(&mut order.expr, schema),
        LogicalPlan::Distinct(Distinct::On(distinct)) => {
            wrap(&mut distinct.on_expr, JsonForm::SortKey, schema)
                | sort(
                    distinct.sort_expr.as_deref_mut().unwrap_or_default(),
                    schema,
                )
        }
        LogicalPlan::Distinct(Distinct::All(input)) => {
            replace_columns(input, |_, column, schema| {
                Ok(has_json(column, schema).then(|| JsonForm::Canonical.of(column.clone())))
            })?
        }
        LogicalPlan::Unnest(unnest) => {
            let input = unnest.input.schema();
            let lists = unnest.list_type_columns.iter();
            let elements: Vec<Column> = lists
                .filter(|(index, _)| is_json_list(input.field(*index).data_type()))
                .map(|(_, list)| list.output_column.clone())
                .collect();
            return mark(node, &[(&elements, json_value as Mark)]);
        }
        LogicalPlan::Aggregate(Aggregate {
            aggr_expr: calls, ..
        })
        | LogicalPlan::Window(Window {
            window_expr: calls, ..
        }) => {
            let columns = |names: &[&str]| -> Vec<Column> {
                let found = calls.iter().filter(|call| takes_json(call, names, schema));
                found
                    .map(|call| Column::from_name(call.qualified_name().1))
                    .collect()
            };
            let lists = columns(&["array_agg"]);
            let values = columns(&["first_value", "last_value", "nth_value"]);
            return mark(
                node,
                &[(&lists, json_list as Mark), (&values, json_value as Mark)],
            );
        }
        _ => false,
    };
    Ok(Transformed::new_transformed(node, is_changed))
}

/// Converts columns of a node in a projection above it.
fn mark(node: LogicalPlan, marks: &[(&Vec<Column>, Mark)]) -> Result<Transformed<LogicalPlan>> {
    if marks.iter().all(|(columns, _)| columns.is_empty()) {
        return Ok(Transformed::no(node));
    }
    let mut plan = Arc::new(node.recompute_schema()?);
    replace_columns(&mut plan, |_, column, _| {
        let has_column =
            |columns: &[Column]| column.try_as_col().is_some_and(|one| columns.contains(one));
        let found = marks.iter().find(|(columns, _)| has_column(columns));
        Ok(found.map(|(_, convert)| convert(column.clone())))
    })?;
    Ok(Transformed::yes(Arc::unwrap_or_clone(plan)))
}

/// Matches the calls of some functions on JSON values, if their results lack the mark.
fn takes_json(whole: &Expr, names: &[&str], schema: &DFSchema) -> bool {
    let (name, args) = match whole {
        Expr::Alias(alias) => return takes_json(&alias.expr, names, schema),
        Expr::AggregateFunction(call) => (call.func.name(), &call.params.args),
        Expr::WindowFunction(call) => (call.fun.name(), &call.params.args),
        _ => return false,
    };
    names.contains(&name)
        && args.iter().any(|arg| has_json(arg, schema))
        && !has_json(whole, schema)
}

fn json_value(text: Expr) -> Expr {
    JsonForm::Json.of(text)
}

fn json_list(list: Expr) -> Expr {
    cast(
        list,
        DataType::List(jsonb::field(Field::LIST_FIELD_DEFAULT_NAME)),
    )
}

pub(crate) fn is_json_list(data_type: &DataType) -> bool {
    matches!(data_type, DataType::List(item) if is_json(item))
}

/// Marks a column of a union in which JSON values meet.
fn marked_like(column: &Expr, schema: &DFSchema, other: &Field) -> Result<Option<Expr>> {
    let data_type = type_of(column, schema);
    let is_text = data_type.is_string() || data_type.is_null();
    Ok((is_text && is_json(other)).then(|| JsonForm::Json.of(column.clone())))
}

/// Rewrites the keys of an aggregate or a window function.
fn arrange(expr: &mut Expr, schema: &DFSchema) -> bool {
    match expr {
        Expr::AggregateFunction(call) => {
            let params = &mut call.params;
            sort(&mut params.order_by, schema)
                | (params.distinct && wrap(&mut params.args, JsonForm::Canonical, schema))
        }
        Expr::WindowFunction(call) => {
            let params = &mut call.params;
            sort(&mut params.order_by, schema)
                | wrap(&mut params.partition_by, JsonForm::SortKey, schema)
        }
        _ => false,
    }
}

/// Rewrites the sides of a comparison.
fn compare(expr: &mut Expr, schema: &DFSchema) -> Result<bool> {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    let sides = match expr {
        Expr::BinaryExpr(binary) => match binary.op {
            Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom => {
                vec![binary.left.as_mut(), binary.right.as_mut()]
            }
            _ => return Ok(false),
        },
        Expr::Between(_) | Expr::InList(_) => super::operands(expr),
        Expr::Case(_) => super::case_tests(expr),
        _ => return Ok(false),
    };
    if !sides.iter().any(|side| has_json(side, schema)) {
        return Ok(false);
    }
    let others: Vec<Other> = sides
        .iter()
        .map(|side| Other::of(side, &type_of(side, schema)))
        .collect();
    let other = others.into_iter().max().unwrap_or(Other::Json);
    for side in sides {
        if let Some(new) = comparable(side, schema, other)? {
            *side = new;
        }
    }
    Ok(true)
}

/// Type with which a JSON value is compared. Only `Json` exists in PostgreSQL.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Other {
    Json,
    Boolean,
    Float,
    /// An integer that DOUBLE PRECISION would round.
    Exact,
}

impl Other {
    fn of(side: &Expr, side_type: &DataType) -> Self {
        match side_type {
            DataType::Boolean => Self::Boolean,
            _ if needs_exact_number(side, side_type) => Self::Exact,
            _ if side_type.is_numeric() => Self::Float,
            _ => Self::Json,
        }
    }
}

fn comparable_with(value: &Expr, schema: &DFSchema, other: &Field) -> Result<Option<Expr>> {
    if has_json(value, schema) {
        let unknown = lit(ScalarValue::Null);
        comparable(value, schema, Other::of(&unknown, other.data_type()))
    } else if is_json(other) {
        comparable(value, schema, Other::of(value, &type_of(value, schema)))
    } else {
        Ok(None)
    }
}

fn comparable(side: &Expr, schema: &DFSchema, other: Other) -> Result<Option<Expr>> {
    let is_json = has_json(side, schema);
    let read = |accessor: Arc<ScalarUDF>| {
        accessor.call(path_of(side).map_or_else(|| vec![side.clone()], <[Expr]>::to_vec))
    };
    Ok(Some(match other {
        Other::Json if !is_json && side.any_column_refs() => return Err(mixed_with_text()),
        Other::Json => JsonForm::SortKey.of(side.clone().unalias()),
        _ if !is_json => return Ok(None),
        Other::Boolean => read(json_get_bool_udf()),
        Other::Float => read(json_get_float_udf()),
        Other::Exact => coalesce(vec![
            cast(read(json_get_int_udf()), EXACT),
            cast(read(json_get_float_udf()), EXACT),
        ]),
    }))
}

fn mixed_with_text() -> datafusion::error::DataFusionError {
    let instead = "read the JSON value with ->>, or convert the other with to_jsonb or ::jsonb";
    unsupported("mixing a JSON value with a value of another type", instead).into()
}

/// Returns the arguments of `->` with a constant path.
fn path_of(expr: &Expr) -> Option<&[Expr]> {
    match expr {
        Expr::Alias(alias) => path_of(&alias.expr),
        Expr::ScalarFunction(call) if call.name() == "json_get" && has_constant_path(call) => {
            Some(&call.args)
        }
        _ => None,
    }
}

fn has_constant_path(call: &ScalarFunction) -> bool {
    let mut path = call.args.iter().skip(1);
    path.all(|step| matches!(step, Expr::Literal(..)))
}

/// The indexes 0 and -1 of a scalar return that scalar.
fn may_index_scalar(value: &Expr, index: &Expr, schema: &DFSchema) -> bool {
    let is_converted =
        matches!(value, Expr::ScalarFunction(call) if call.name() == "jsonb_indexed");
    let may_match = match index {
        Expr::Literal(ScalarValue::Int64(Some(index)), _) => matches!(*index, 0 | -1),
        _ => type_of(index, schema).is_integer(),
    };
    may_match && !is_converted && has_json(value, schema)
}

fn replacement(expr: &Expr, schema: &DFSchema) -> Result<Option<Expr>> {
    let refuse = |what: &str| -> Result<Option<Expr>> {
        let instead = "give them a type, for example (_value->>'amount')::numeric";
        Err(unsupported(&format!("{what} on JSON values"), instead).into())
    };
    let any_json = |args: &[Expr]| args.iter().any(|arg| has_json(arg, schema));
    match expr {
        Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field }) => {
            Ok(conversion(expr, value, field, schema))
        }
        Expr::Case(case) => {
            let results = case.when_then_expr.iter().map(|(_, result)| &**result);
            choice(expr, results.chain(case.else_expr.as_deref()), schema)
        }
        Expr::ScalarSubquery(_) => choice(expr, [expr], schema),
        Expr::ScalarFunction(call) => match (call.name(), call.args.as_slice()) {
            ("json_get" | "json_as_text", [value, index])
                if may_index_scalar(value, index, schema) =>
            {
                let path =
                    path_of(value).map_or_else(|| vec![value.clone().unalias()], <[Expr]>::to_vec);
                let array = ScalarUDF::new_from_impl(JsonForm::Indexed).call(path);
                Ok(Some(call.func.call(vec![array, index.clone()])))
            }
            ("json_get" | "json_as_text", [value, path @ ..]) if has_constant_path(call) => {
                Ok(path_of(value).map(|start| call.func.call([start, path].concat())))
            }
            ("make_array", args) if any_json(args) => Ok(Some(json_list(expr.clone()))),
            ("array_element", [list, _]) if is_json_list(&type_of(list, schema)) => {
                Ok(Some(JsonForm::Json.of(expr.clone())))
            }
            ("coalesce" | "nvl", args) => choice(expr, args, schema),
            ("nullif", [value, other]) if any_json(&call.args) => {
                let mut is_equal = value.clone().eq(other.clone());
                compare(&mut is_equal, schema)?;
                let result = when(is_equal, lit(ScalarValue::Null)).otherwise(value.clone())?;
                Ok(Some(JsonForm::Json.of(result)))
            }
            (name @ ("least" | "greatest"), args) if any_json(args) => refuse(name),
            ("array_has" | "array_position", args) if any_json(args) => refuse("ANY of an array"),
            _ => Ok(corrected_concat(expr, schema)),
        },
        Expr::AggregateFunction(call)
            if matches!(call.func.name(), "min" | "max") && any_json(&call.params.args) =>
        {
            refuse(call.func.name())
        }
        Expr::WindowFunction(call)
            if (matches!(call.fun.name(), "min" | "max") || call.params.distinct)
                && any_json(&call.params.args) =>
        {
            refuse(call.fun.name())
        }
        _ => Ok(corrected_concat(expr, schema)),
    }
}

/// Marks an expression that returns one of `results`, if these are JSON values.
fn choice<'a>(
    expr: &Expr,
    results: impl IntoIterator<Item = &'a Expr>,
    schema: &DFSchema,
) -> Result<Option<Expr>> {
    let (json, others): (Vec<&Expr>, Vec<&Expr>) = results
        .into_iter()
        .partition(|result| has_json(result, schema));
    if json.is_empty() {
        let has_list = others.iter().any(|one| is_json_list(&type_of(one, schema)));
        return Ok(has_list.then(|| json_list(expr.clone())));
    }
    if others.iter().any(|result| result.any_column_refs()) {
        return Err(mixed_with_text());
    }
    Ok(Some(JsonForm::Json.of(expr.clone())))
}

/// Rewrites a cast of `value` from or to JSON.
fn conversion(whole: &Expr, value: &Expr, to: &Field, schema: &DFSchema) -> Option<Expr> {
    let nested = to
        .data_type()
        .is_string()
        .then(|| nested_as_json(value, schema))
        .flatten();
    let value = nested.as_ref().unwrap_or(value);
    if let Some(kind) = to.metadata().get(JSON_TEXT) {
        let form = match kind.as_str() {
            JSONB_CAST => JsonForm::Jsonb,
            _ => JsonForm::Json,
        };
        return Some(form.of(value.clone()));
    }
    if !has_json(value, schema) {
        return None;
    }
    let convert = |value: Expr, to: DataType| match whole {
        Expr::TryCast(_) => Expr::TryCast(TryCast::new(Box::new(value), to)),
        _ => cast(value, to),
    };
    let to = to.data_type().clone();
    let scalar = || json_as_text_udf().call(vec![JsonForm::Canonical.of(value.clone())]);
    let source = match &to {
        text if text.is_string() => JsonForm::Text.of(value.clone()),
        // A number with a fraction is rounded.
        integer if integer.is_integer() => convert(scalar(), EXACT),
        _ => scalar(),
    };
    Some(convert(source, to))
}
