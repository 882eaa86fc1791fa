//! Rules that exact literals need. A mix of decimals and floats is a float, as in PostgreSQL, where
//! DataFusion chooses a decimal. Chains of products and quotients keep room for whole digits.

use super::{operands, replace, text_of, type_of};
use crate::functions::exact_decimal;
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DECIMAL256_MAX_PRECISION, DataType};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::{
    Expr, LogicalPlan, LogicalPlanBuilder, Operator, Projection, Union, binary_expr, cast, lit,
};
use std::sync::Arc;

/// Decimal places of a quotient, and of a product that would have too many.
const SCALE: i8 = 16;
/// Most decimal places of a product that is not rounded.
const PRODUCT_SCALE_MAX: i8 = 20;
/// Decimal places that `avg` adds to those of its argument.
const AVERAGE_PLACES: i8 = 4;
/// Least scale of the decimal to which DataFusion coerces a float.
const COERCED_FLOAT_SCALE: i8 = 15;
/// Functions that would cut their result to the scale of a decimal argument.
const INEXACT: [&str; 3] = ["power", "log", "to_timestamp"];

/// Rewrites one expression, and returns whether it has changed.
pub(super) fn rewrite(expr: &mut Expr, schema: &DFSchema) -> bool {
    let takes_floats = matches!(&*expr, Expr::ScalarFunction(call)
        if INEXACT.contains(&call.name()) || (call.args.iter().any(|arg| type_of(arg, schema).is_decimal()) && type_of(expr, schema).is_floating()));
    match expr {
        Expr::ScalarFunction(call) if takes_floats => {
            replace(&mut call.args, |arg| to_float(arg, schema))
        }
        Expr::ScalarFunction(call) if matches!(call.name(), "ceil" | "floor") => {
            // The result can have one more whole digit.
            let is_decimal = replace(&mut call.args, |arg| match type_of(arg, schema) {
                DataType::Decimal128(_, scale) => Some(cast(arg.clone(), decimal(scale))),
                _ => None,
            });
            is_decimal && replace([expr], |whole| Some(cast(whole.clone(), decimal(0))))
        }
        Expr::Case(case) => {
            let tests = case
                .when_then_expr
                .iter_mut()
                .map(|(test, _)| test.as_mut());
            let is_changed = unify(tests.chain(case.expr.as_deref_mut()).collect(), schema);
            let results = operands(expr);
            // Before coercion, CASE has the type of its first result, which would hide a float.
            let has_float = results
                .iter()
                .any(|result| type_of(result, schema) == DataType::Float64);
            let is_widened = has_float
                && replace(results, |result| {
                    type_of(result, schema)
                        .is_integer()
                        .then(|| cast(result.clone(), DataType::Float64))
                });
            unify(operands(expr), schema) || is_changed || is_widened
        }
        Expr::Cast(cast) if cast.field.data_type().is_floating() => {
            replace([cast.expr.as_mut()], float_literal)
        }
        Expr::AggregateFunction(call) => aggregate(call.func.name(), &mut call.params.args, schema),
        Expr::WindowFunction(call) => aggregate(call.fun.name(), &mut call.params.args, schema),
        _ => unify(operands(expr), schema) || replace([expr], |expr| widened(expr, schema)),
    }
}

/// Casts decimals to `real` where that is their common type with other values. An operator would
/// make both sides `double precision` instead.
pub(super) fn among_reals(expr: &mut Expr, schema: &DFSchema) -> bool {
    let has_common_type = match &*expr {
        Expr::InList(test) => test.list.len() > 1 && !test.list.iter().any(Expr::any_column_refs),
        Expr::ScalarFunction(call) => matches!(call.name(), "coalesce" | "greatest" | "least"),
        other => matches!(other, Expr::Case(_)),
    };
    if !has_common_type {
        return false;
    }
    let values = operands(expr);
    let types = Vec::from_iter(values.iter().map(|value| type_of(value, schema)));
    types.contains(&DataType::Float32)
        && !types.contains(&DataType::Float64)
        && replace(values, |value| {
            Some(cast(to_float(value, schema)?, DataType::Float32))
        })
}

/// Gives the quoted literals among decimals all their digits. Comparisons have their own rule.
pub(super) fn quoted(expr: &mut Expr, schema: &DFSchema) -> bool {
    if !matches!(expr, Expr::ScalarFunction(_) | Expr::Case(_)) {
        return false;
    }
    let values = operands(expr);
    values
        .iter()
        .any(|value| type_of(value, schema).is_decimal())
        && replace(values, |value| exact_decimal(text_of(value)?))
}

/// Casts the decimal columns of a union to floats where another input has floats.
pub(super) fn rewrite_union(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Union(union) = &plan else {
        return Ok(Transformed::no(plan));
    };
    let has = |index: usize, is: fn(&DataType) -> bool| {
        let mut fields = union
            .inputs
            .iter()
            .filter_map(|input| input.schema().fields().get(index));
        fields.any(|field| is(field.data_type()))
    };
    let is_mixed =
        |index: usize| has(index, DataType::is_floating) && has(index, DataType::is_decimal);
    if !(0..union.schema.fields().len()).any(is_mixed) {
        return Ok(Transformed::no(plan));
    }
    let mut inputs = Vec::new();
    for input in &union.inputs {
        let columns = input.schema().columns().into_iter().enumerate();
        let columns = columns.map(|(index, column)| {
            if is_mixed(index) {
                cast(Expr::Column(column.clone()), DataType::Float64)
                    .alias_qualified(column.relation, column.name)
            } else {
                Expr::Column(column)
            }
        });
        inputs.push(Arc::new(LogicalPlan::Projection(Projection::try_new(
            columns.collect(),
            input.clone(),
        )?)));
    }
    Ok(Transformed::yes(LogicalPlan::Union(
        Union::try_new_with_loose_types(inputs)?,
    )))
}

/// Makes a column of `VALUES` a float where the planner has cast its floats to decimals.
pub(super) fn rewrite_values(mut plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Values(rows) = &mut plan else {
        return Ok(Transformed::no(plan));
    };
    let empty = DFSchema::empty();
    let uncast = |cell: &Expr| match cell {
        Expr::Cast(cast)
            if matches!(
                cast.field.data_type(),
                DataType::Decimal128(_, COERCED_FLOAT_SCALE..)
            ) =>
        {
            Some(cast.expr.as_ref().clone())
        }
        _ => None,
    };
    let mut is_changed = false;
    for index in 0..rows.schema.fields().len() {
        if rows
            .values
            .iter()
            .filter_map(|row| uncast(&row[index]))
            .any(|cell| type_of(&cell, &empty).is_floating())
        {
            is_changed = replace(rows.values.iter_mut().map(|row| &mut row[index]), |cell| {
                Some(cast(
                    uncast(cell).unwrap_or_else(|| cell.clone()),
                    DataType::Float64,
                ))
            });
        }
    }
    if is_changed {
        LogicalPlanBuilder::values(std::mem::take(&mut rows.values))?
            .build()
            .map(Transformed::yes)
    } else {
        Ok(Transformed::no(plan))
    }
}

fn unify(sides: Vec<&mut Expr>, schema: &DFSchema) -> bool {
    let mut has_float = false;
    let mut has_text = false;
    for side in &sides {
        match type_of(side, schema) {
            DataType::List(item) => has_float |= item.data_type().is_floating(),
            text if text.is_string() => has_text |= text_of(side).is_none(),
            other => has_float |= other.is_floating(),
        }
    }
    if has_float {
        return replace(sides, |side| to_float(side, schema));
    }
    // DataFusion would cast text to the few digits of the literal.
    has_text && replace(sides, float_literal)
}

fn aggregate(name: &str, args: &mut [Expr], schema: &DFSchema) -> bool {
    let Some((value, others)) = args.split_first_mut() else {
        return false;
    };
    let has_literal = value
        .exists(|part| Ok(float_literal(part).is_some()))
        .unwrap_or(false);
    match (name, type_of(value, schema)) {
        // People write `avg(x * 1.0)` to get all digits.
        ("avg", DataType::Decimal128(_, scale))
            if has_literal && scale < SCALE - AVERAGE_PLACES =>
        {
            *value = cast(value.clone(), decimal(SCALE - AVERAGE_PLACES));
            true
        }
        ("lag" | "lead", DataType::Decimal128(..)) => false,
        _ => replace(others, float_literal),
    }
}

/// Computes a quotient, or a product with many decimal places, in 256 bits and rounds it.
fn widened(expr: &Expr, schema: &DFSchema) -> Option<Expr> {
    let Expr::BinaryExpr(binary) = expr else {
        return None;
    };
    if !matches!(binary.op, Operator::Multiply | Operator::Divide) {
        return None;
    }
    let scale = |side: &Expr| match type_of(side, schema) {
        DataType::Decimal128(_, scale @ 0..) => Some(scale),
        other => other.is_integer().then_some(0),
    };
    let left = scale(&binary.left)?;
    let right = scale(&binary.right)?;
    let result = SCALE.max(left).max(right);
    let left = match binary.op {
        Operator::Multiply if left + right > PRODUCT_SCALE_MAX => left,
        Operator::Divide if left + right > 0 => result,
        _ => return None,
    };
    let wide = |side: &Expr, scale: i8| {
        cast(
            side.clone(),
            DataType::Decimal256(DECIMAL256_MAX_PRECISION, scale),
        )
    };
    Some(cast(
        binary_expr(
            wide(&binary.left, left),
            binary.op,
            wide(&binary.right, right),
        ),
        decimal(result),
    ))
}

const fn decimal(scale: i8) -> DataType {
    DataType::Decimal128(DECIMAL128_MAX_PRECISION, scale)
}

fn to_float(expr: &Expr, schema: &DFSchema) -> Option<Expr> {
    float_literal(expr).or_else(|| match type_of(expr, schema) {
        DataType::List(item) if item.data_type().is_decimal() => Some(cast(
            expr.clone(),
            DataType::new_list(DataType::Float64, true),
        )),
        other => other
            .is_decimal()
            .then(|| cast(expr.clone(), DataType::Float64)),
    })
}

/// Converts a decimal literal to the nearest float. A cast would round twice.
fn float_literal(expr: &Expr) -> Option<Expr> {
    let ScalarValue::Decimal128(Some(digits), _, scale) = expr.as_literal()? else {
        return None;
    };
    format!("{digits}e{}", -i16::from(*scale))
        .parse::<f64>()
        .ok()
        .map(lit)
}
