//! Binds the operations that compare or join the elements of arrays.

use super::{each, element_of, list, map_elements, map_rows, operand};
use crate::SqlState;
use crate::bind::calls::kernel;
use crate::bind::comparisons::sides;
use crate::bind::{Binder, Call, Need, Value, keys, texts};
use crate::functions::arrays::{ALL, ANY, CONTAINS, POSITIONS, REPLACE};
use crate::functions::each_element::ELEMENT;
use crate::statement::unsupported;
use crate::types::Type;
use arrow::datatypes::{Field, Schema};
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::functions_nested::expr_fn::{array_element, array_has};
use datafusion::logical_expr::{Expr, ExprSchemable, Operator, lit};

/// Binds `left symbol ANY (right)`, or the same with `ALL`.
pub(in crate::bind) fn quantified(
    binder: &Binder<'_>,
    left: Value,
    symbol: &str,
    right: Value,
    is_all: bool,
) -> Result<Value> {
    let is_like_left = left.kind != Type::Unknown && !left.kind.is_text();
    let like_left = if is_like_left {
        &left.kind
    } else {
        &Type::Text
    };
    let right = match &right.kind {
        Type::Unknown => binder.convert(right, &like_left.clone().array())?,
        Type::Array(_) if *right.kind.innermost() == Type::Unknown => {
            map_elements(right, &|one| binder.convert(one, like_left))?
        }
        Type::Array(_) => right,
        other => {
            let reason = format!("ANY and ALL take an array or a subquery, and found {other}");
            return Err(SqlState::WrongObjectType.error(reason).into());
        }
    };
    let array = flat(binder, right)?;
    let element = element_of(&array)?;
    let left = match left.kind {
        Type::Unknown if left.constant().is_none() => binder.convert(left, &element.kind)?,
        _ => left,
    };
    let is_search = if is_all {
        matches!(symbol, "<>" | "!=")
    } else {
        symbol == "="
    };
    if is_search && let Some(found) = in_constants(binder, &left, &array)? {
        return Ok(Value::of(
            if is_all { !found } else { found },
            Type::Boolean,
        ));
    }
    let (left, argument) = operand(left);
    let test = binder.call(symbol, vec![left, element])?;
    if test.kind != Type::Boolean {
        let reason = format!("ANY and ALL take a comparison, and found the operator {symbol}");
        return Err(SqlState::WrongObjectType.error(reason).into());
    }
    let mask = each(array, argument, test)?;
    Ok(kernel(
        if is_all { &ALL } else { &ANY },
        vec![mask.expr],
        Type::Boolean,
    ))
}

/// Binds `||`, with an array on at least one side.
pub(super) fn concatenate(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let array = |value: Value| {
        let value = binder.known(value)?.canonical()?;
        if call.result.element() != Some(&value.kind) {
            return Ok(value);
        }
        list(vec![value.clone()], &value.kind, &value.layout)
    };
    let arrays = call.args.iter().cloned().map(array);
    let arrays = binder.common_layout(arrays.collect::<Result<_>>()?)?;
    let kind = arrays[0].kind.clone();
    binder.session_call("array_concat", arrays, kind)
}

pub(super) fn contains(binder: &Binder<'_>, mut call: Call<'_>) -> Result<Value> {
    if call.name == "<@" {
        call.args.reverse();
    }
    let keys = element_keys(binder, call.args)?
        .into_iter()
        .map(|it| it.expr);
    Ok(kernel(&CONTAINS, keys.collect(), Type::Boolean))
}

/// Binds the functions that search an element, to which two nulls are equal.
pub(super) fn search(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let args = call
        .args
        .into_iter()
        .map(|it| binder.known(it)?.canonical());
    let mut args = args.collect::<Result<Vec<_>>>()?;
    let array = args.remove(0);
    // The operator `=` would read `json` as `jsonb`.
    keys::key(element_of(&array)?, Need::Equality)?;
    let (wanted, argument) = operand(args.remove(0));
    let test = binder.is_not_distinct(element_of(&array)?, wanted)?;
    let mask = each(array.clone(), argument, Value::of(test, Type::Boolean))?.expr;
    if call.name.starts_with("array_position") {
        let all = kernel(&POSITIONS, vec![mask], Type::Integer.array());
        if call.name == "array_positions" {
            return Ok(all);
        }
        return Ok(Value::of(
            array_element(all.expr, lit(1_i64)),
            Type::Integer,
        ));
    }
    let Some(new) = args.pop() else {
        return Ok(array.map(|array| REPLACE.call_like_first(vec![array, mask])));
    };
    let new = binder
        .common_layout(vec![element_of(&array)?, new])?
        .remove(1);
    let array = map_rows(array, &|one| one.in_layout(&new.layout))?;
    Ok(array.map(|array| REPLACE.call_like_first(vec![array, mask, new.expr])))
}

pub(super) fn join(binder: &Binder<'_>, mut call: Call<'_>) -> Result<Value> {
    let print = |element| texts::output(binder, element);
    call.args[0] = map_elements(binder.known(call.args[0].clone())?, &print)?;
    binder.session_call("array_to_string", call.canonical_args()?, Type::Text)
}

/// Binds DataFusion's functions that compare elements by their layouts.
pub(super) fn as_set(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let args = call
        .args
        .into_iter()
        .map(|it| binder.known(it)?.canonical());
    let mut args = args.collect::<Result<Vec<_>>>()?;
    if call.result == Type::Boolean {
        if call.function == "array_has" {
            args[1] = list(vec![args[1].clone()], &args[1].kind, &args[1].layout)?;
        }
        return binder.session_call("array_has_any", element_keys(binder, args)?, call.result);
    }
    let element = element_of(&args[0])?;
    let kind = args[0].kind.clone();
    if call.name == "array_sort" {
        let ranked = map_rows(args.remove(0), &keys::ranked)?;
        let sorted = binder.session_call(call.name, vec![ranked.clone()], ranked.kind)?;
        return map_rows(sorted, &|one| keys::unranked(one.expr, &element));
    }
    let grouped = |one: Value| {
        let what = format!("{} of {kind}", call.name);
        let refusal = || unsupported(&what, "use unnest, or cast the array to text[]").into();
        keys::grouped(one)?.ok_or_else(refusal)
    };
    let arrays = binder.common_layout(args)?.into_iter();
    let arrays = arrays.map(|array| map_rows(array, &grouped));
    binder.session_call(call.function, arrays.collect::<Result<_>>()?, kind.clone())
}

/// Returns `IN` for an array of constants, because pruning and the index know that shape. For one
/// with parameters, it returns a call that the optimizer turns into `IN`.
fn in_constants(binder: &Binder<'_>, value: &Value, array: &Value) -> Result<Option<Expr>> {
    let element = element_of(array)?;
    let kinds = [&value.kind, &element.kind];
    if let Some(ScalarValue::List(items)) = array.constant().filter(|it| !it.is_null())
        && (kinds[0] == kinds[1] || kinds.iter().all(|kind| kind.is_integer()))
        && items.values().null_count() <= 1
        && !items.value(0).is_empty()
    {
        let items = items.value(0);
        let item = |at| {
            Ok(Value::literal(
                ScalarValue::try_from_array(&items, at)?,
                kinds[1].clone(),
            ))
        };
        let items = (0..items.len()).map(item).collect::<Result<_>>()?;
        return binder.in_list(value, items, false).map(Some);
    }
    let varies = |part: &Expr| {
        Ok(part.is_volatile_node()
            || !matches!(
                part,
                Expr::Literal(..) | Expr::Placeholder(_) | Expr::Cast(_) | Expr::ScalarFunction(_)
            ))
    };
    if !value.expr.any_column_refs() || array.expr.exists(varies)? {
        return Ok(None);
    }
    let Ok([key, item]) = sides(
        binder.compare(value.clone(), "=", element.clone())?.expr,
        Operator::Eq,
    ) else {
        return Ok(None);
    };
    let row = Schema::new(vec![Field::new(ELEMENT, element.layout, true)]);
    let layout = item.get_type(&DFSchema::try_from(row)?).ok();
    // The optimizer would truncate the times of a list to those of a coarser column.
    let is_coarse = value.layout.is_temporal() && key != value.expr;
    let is_search = !is_coarse && !key.exists(|it| Ok(*it == element.expr))?;
    let Some(layout) = layout.filter(|layout| is_search && !layout.is_nested()) else {
        return Ok(None);
    };
    let keys = each(array.clone(), None, Value::new(item, element.kind, layout))?;
    Ok(Some(array_has(keys.expr, key)))
}

/// Returns the keys of the elements of arrays of one type, in one layout and one dimension.
fn element_keys(binder: &Binder<'_>, arrays: Vec<Value>) -> Result<Vec<Value>> {
    let arrays = arrays.into_iter().map(|it| flat(binder, binder.known(it)?));
    let arrays = binder.common_layout(arrays.collect::<Result<_>>()?)?;
    let keyed = |array| map_rows(array, &|one| keys::key(one, Need::Equality));
    arrays.into_iter().map(keyed).collect()
}

/// Returns the innermost elements of an array in one dimension.
fn flat(binder: &Binder<'_>, array: Value) -> Result<Value> {
    match array.kind.element().cloned() {
        Some(inner @ Type::Array(_)) => flat(
            binder,
            binder.session_call("flatten", vec![array.canonical()?], inner)?,
        ),
        _ => Ok(array),
    }
}
