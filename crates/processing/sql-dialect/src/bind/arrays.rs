//! Builds arrays and structs, reads their parts, and converts their elements.
//!
//! `ARRAY[...]` of unknown values stays a call of `make_array` until its use has given it a type.

mod operations;

pub(super) use operations::quantified;

use super::calls::{kernel, udf_call};
use super::casts::layout_for;
use super::{Binder, Call, Implementation, Value, json};
use crate::SqlState;
use crate::functions::array_text::TEXT_AS_ARRAY;
use crate::functions::arrays::{LENGTH, STRUCT};
use crate::functions::each_element::{ELEMENT, EachElement, OPERAND};
use crate::types::Type;
use arrow::datatypes::{DataType, Fields};
use datafusion::common::utils::base_type;
use datafusion::common::{Result, ScalarValue, internal_datafusion_err};
use datafusion::functions::core::get_field;
use datafusion::functions_nested::expr_fn::{array_element, make_array, map_extract};
use datafusion::logical_expr::{Expr, ScalarUDF, ident, lit, when};
use std::iter::zip;

type Conversion<'a> = &'a dyn Fn(Value) -> Result<Value>;

pub(super) const IMPLEMENTATIONS: &[(&str, Implementation)] = &[
    ("make_array", |binder, call| of(binder, call.args)),
    ("make_struct", make_struct),
    ("field", |binder, mut call| {
        let name = call.args.remove(1);
        subscript(binder, call.args.remove(0), name)
    }),
    ("unnest", |binder, mut call| {
        binder.known(call.args.remove(0))?.canonical()
    }),
    ("array_length", |binder, mut call| {
        let dimension = call.args.remove(1).canonical()?;
        let array = binder.known(call.args.remove(0))?.canonical()?;
        Ok(kernel(
            &LENGTH,
            vec![array.expr, dimension.expr],
            call.result,
        ))
    }),
    ("concatenate", operations::concatenate),
    ("contains", operations::contains),
    ("search", operations::search),
    ("array_to_string", operations::join),
    ("as_set", operations::as_set),
];

/// Binds `ARRAY[...]`.
pub(super) fn of(binder: &Binder<'_>, elements: Vec<Value>) -> Result<Value> {
    let kind = elements.first().map_or(Type::Unknown, |it| it.kind.clone());
    if *kind.innermost() == Type::Unknown && elements.iter().all(|it| it.kind == kind) {
        let layout = kind.layout();
        if elements.is_empty() {
            return list(elements, &kind, &layout);
        }
        let elements = elements.into_iter().map(|it| {
            let value = if it.is_null() {
                Value::null(it.kind, &layout)?
            } else {
                it
            };
            Ok(value.expr)
        });
        let array = make_array(elements.collect::<Result<_>>()?);
        return Ok(Value::of(array, kind.array()));
    }
    with_common_layout(binder.unify(elements, "ARRAY")?)
}

/// Returns the array of values that have this type and layout.
pub(super) fn list(elements: Vec<Value>, kind: &Type, layout: &DataType) -> Result<Value> {
    let constants = elements.iter().map(|it| it.constant().cloned());
    let expr = match constants.collect::<Option<Vec<_>>>() {
        Some(all) => lit(ScalarValue::List(ScalarValue::new_list_nullable(
            &all, layout,
        ))),
        None => make_array(elements.into_iter().map(|it| it.expr).collect()),
    };
    let layout = DataType::new_list(layout.clone(), true);
    Ok(Value::new(expr, kind.clone().array(), layout))
}

/// Reads the text form of an array.
pub(super) fn parse(binder: &Binder<'_>, text: Value, to: &Type) -> Result<Value> {
    let Some(element) = to.element() else {
        return binder.convert(text, to);
    };
    let args = vec![text.expr, lit(element.element().is_some())];
    let texts = kernel(&TEXT_AS_ARRAY, args, Type::Text.array());
    map_rows(texts, &|one| parse(binder, one, element))
}

/// Applies a conversion to the innermost elements of an array, or to any other value itself.
pub(super) fn map_elements(value: Value, convert: Conversion<'_>) -> Result<Value> {
    if value.kind.element().is_none() {
        return convert(value);
    }
    map_rows(value, &|row| map_elements(row, convert))
}

/// Applies a conversion to the elements of the outermost dimension.
pub(super) fn map_rows(array: Value, convert: Conversion<'_>) -> Result<Value> {
    let mut element = element_of(&array)?;
    if *element.kind.innermost() == Type::Unknown {
        if let Expr::ScalarFunction(call) = &array.expr
            && call.name() == "make_array"
        {
            let all = call
                .args
                .iter()
                .map(|arg| convert(element.clone().map(|_| arg.clone())));
            return with_common_layout(all.collect::<Result<_>>()?);
        }
        if element.kind == Type::Unknown {
            element.kind = Type::Text;
        }
    }
    each(array, None, convert(element)?)
}

pub(super) fn in_layout(value: Value, layout: &DataType) -> Result<Value> {
    let kind = value.kind.clone();
    let innermost = base_type(layout);
    if base_type(&value.layout) == innermost {
        return Ok(value.arrow_cast(kind, layout));
    }
    Ok(map_elements(value, &|one| one.in_layout(&innermost))?.arrow_cast(kind, layout))
}

/// Binds `value[index]` and `value.name`.
pub(super) fn subscript(binder: &Binder<'_>, value: Value, index: Value) -> Result<Value> {
    let value = binder.known(value)?;
    match &value.kind {
        Type::Array(_) => {
            let index = position(binder, index, 0)?;
            Ok(element_of(&value)?.map(|_| array_element(value.expr, index)))
        }
        Type::Struct(members) if index.text().is_some() => {
            let Some((_, member)) = index.text().and_then(|name| members.find(name)) else {
                // DataFusion's error names the missing member.
                return udf_call(&get_field(), vec![value, index], Type::Unknown);
            };
            let expr = get_field().call(vec![value.expr, index.expr]);
            Ok(Value {
                expr,
                ..Value::of_field(member)
            })
        }
        Type::Map(entries) => {
            let DataType::Struct(entry) = entries.data_type() else {
                return Err(internal_datafusion_err!("a map has no entries"));
            };
            let key = Value::of_field(&entry[0]);
            let key = binder.convert(index, &key.kind)?.in_layout(&key.layout)?;
            let expr = match key.text() {
                Some(_) => get_field().call(vec![value.expr, key.expr]),
                None => array_element(map_extract(value.expr, key.expr), lit(1_i64)),
            };
            Ok(Value {
                expr,
                ..Value::of_field(&entry[1])
            })
        }
        Type::Jsonb => {
            let path = of(binder, vec![binder.convert(index, &Type::Text)?])?;
            json::member(value, path, Type::Jsonb)
        }
        other => {
            let reason = format!(
                "a value of the type {other} has no such element or field; read JSON with -> or ->>"
            );
            Err(SqlState::DatatypeMismatch.error(reason).into())
        }
    }
}

/// Binds `array[first:last]`.
pub(super) fn slice(binder: &Binder<'_>, array: Value, [first, last]: [Value; 2]) -> Result<Value> {
    let bound = |index, least| Ok(Value::of(position(binder, index, least)?, Type::BigInt));
    let bounds: [Result<Value>; 2] = [bound(first, 1), bound(last, 0)];
    let args = [binder.known(array)].into_iter().chain(bounds);
    binder.call("array_slice", args.collect::<Result<_>>()?)
}

/// Raises an index to `least`, because DataFusion would count a negative one from the end.
fn position(binder: &Binder<'_>, index: Value, least: i64) -> Result<Expr> {
    let kind = &index.kind;
    if *kind != Type::Unknown
        && kind.category() != Type::Integer.category()
        && index.text().is_none()
    {
        let reason = format!("an array subscript has the type {kind}; cast it to integer");
        return Err(SqlState::DatatypeMismatch.error(reason).into());
    }
    let to = if kind.is_integer() {
        kind.clone()
    } else {
        Type::Integer
    };
    let index = binder
        .convert(index, &to)?
        .in_layout(&DataType::Int64)?
        .expr;
    match index.as_literal() {
        Some(ScalarValue::Int64(at)) => Ok(lit(ScalarValue::from(at.map(|at| at.max(least))))),
        _ => when(index.clone().lt(lit(least)), lit(least)).otherwise(index),
    }
}

/// Returns the value that stands for each element in an expression for [`each`].
fn element_of(array: &Value) -> Result<Value> {
    use DataType::{FixedSizeList, LargeList, List};
    match (array.kind.element(), &array.layout) {
        (Some(kind), List(item) | LargeList(item) | FixedSizeList(item, _)) => {
            let layout = item.data_type().clone();
            Ok(Value::new(ident(ELEMENT), kind.clone(), layout))
        }
        (_, layout) => Err(internal_datafusion_err!("{layout} is no array")),
    }
}

/// Returns what stands for a second argument of [`each`], and that argument if it is needed.
fn operand(value: Value) -> (Value, Option<Expr>) {
    if value.constant().is_some() {
        return (value, None);
    }
    let expr = value.expr.clone();
    (value.map(|_| ident(OPERAND)), Some(expr))
}

/// Returns the array with `result` for each element of `array`.
fn each(array: Value, operand: Option<Expr>, result: Value) -> Result<Value> {
    let plain = DataType::new_list(element_of(&array)?.layout, true);
    let kind = result.kind.array();
    if result.expr == ident(ELEMENT) {
        return Ok(array.arrow_cast(kind, &plain));
    }
    let layout = DataType::new_list(result.layout, true);
    let function = EachElement {
        expr: result.expr,
        result: layout.clone(),
    };
    let array = array.arrow_cast(kind.clone(), &plain);
    let constant = array.constant().filter(|_| operand.is_none());
    let fold = |array: &ScalarValue| {
        let results = function.apply(&array.to_array()?, None)?;
        ScalarValue::try_from_array(&results, 0)
    };
    let expr = match constant.map(fold) {
        Some(Ok(value)) => lit(value),
        _ => ScalarUDF::from(function).call([array.expr].into_iter().chain(operand).collect()),
    };
    Ok(Value::new(expr, kind, layout))
}

/// Returns the array of values of one type, of which there is at least one.
fn with_common_layout(elements: Vec<Value>) -> Result<Value> {
    let elements = elements.into_iter().map(Value::canonical);
    let elements = elements.collect::<Result<Vec<_>>>()?;
    let first = &elements[0].kind;
    let kind = if first.is_text() {
        Type::Text
    } else {
        first.clone()
    };
    let layout = layout_for(&elements);
    let elements = elements.into_iter().map(|it| it.in_layout(&layout));
    list(elements.collect::<Result<_>>()?, &kind, &layout)
}

/// The members of `ROW(...)` are `f1`, `f2` and so on, and those of `struct(...)` start at `c0`.
fn make_struct(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let mut values = call.args;
    let numbers = 0..values.len();
    let names: Vec<String> = match call.name {
        "row" => numbers.map(|at| format!("f{}", at + 1)).collect(),
        "struct" => numbers.map(|at| format!("c{at}")).collect(),
        _ => {
            let name = |pair: &[Value]| Some(pair.get(1).and(pair[0].text())?.to_owned());
            let names = values.chunks(2).map(name).collect::<Option<_>>();
            values = values.into_iter().skip(1).step_by(2).collect();
            let reason = "named_struct takes pairs of a quoted name and a value, for example named_struct('id', id)";
            names.ok_or_else(|| SqlState::InvalidParameter.error(reason))?
        }
    };
    let values = values.into_iter().map(|it| binder.known(it)?.canonical());
    let values = values.collect::<Result<Vec<_>>>()?;
    let members = zip(&names, &values).map(|(name, it)| it.kind.field(name, &it.layout));
    let kind = Type::Struct(members.collect::<Fields>());
    let null = Value::null(kind.clone(), &kind.layout())?;
    let values = values.into_iter().map(|it| it.expr);
    Ok(null.map(|null| STRUCT.call_like_first([null].into_iter().chain(values).collect())))
}
