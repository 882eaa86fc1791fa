//! Converts bytes and booleans where they meet texts, as PostgreSQL reads and writes them.

use super::{case_tests, operands, replace, text_of, type_of};
use crate::functions::bytes;
use crate::statement::unsupported;
use arrow::datatypes::{DataType, Field};
use datafusion::common::{DFSchema, Result};
use datafusion::functions_nested::expr_fn::{array_replace_all, flatten};
use datafusion::logical_expr::expr::Cast;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, case, cast, lit};

/// Rewrites one expression, and returns whether it has changed.
pub(super) fn rewrite(expr: &mut Expr, schema: &DFSchema) -> Result<bool> {
    let is_bytes = |value: &Expr| type_of(value, schema).is_binary();
    let written = |value: &Expr| is_bytes(value).then(|| bytes::to_text(value));
    let read = |value: &Expr| from_text(value, schema);
    let unify =
        |sides: Vec<&mut Expr>| sides.iter().any(|side| is_bytes(side)) && replace(sides, read);
    Ok(match expr {
        Expr::Cast(Cast { expr, field }) => match field.data_type() {
            to if to.is_binary() => replace([expr.as_mut()], read),
            to => to.is_string() && replace([expr.as_mut()], written),
        },
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::StringConcat,
            right,
        }) => {
            let sides = vec![left.as_mut(), right.as_mut()];
            match sides
                .iter()
                .find(|side| type_of(side, schema).is_string())
                .map(|side| text_of(side).is_some())
            {
                Some(true) => unify(sides),
                Some(false) => replace(sides, written),
                None => false,
            }
        }
        Expr::ScalarFunction(call) if prints_arguments(call.name()) => {
            replace(&mut call.args, |arg| {
                written(arg).or_else(|| letter(arg, schema))
            })
        }
        Expr::ScalarFunction(call) if call.name() == "array_to_string" => {
            match call.args.first_mut() {
                Some(array) => print_elements(array, schema)?,
                None => false,
            }
        }
        Expr::ScalarFunction(call) if call.args.first().is_some_and(is_bytes) => {
            match call.name() {
                "character_length" => {
                    *expr = bytes::length(&call.args[0]);
                    true
                }
                // It would count the letters of bytes that are UTF-8.
                "overlay" => {
                    let instead = "apply it to encode(bytes, 'hex'), and decode the result";
                    return Err(unsupported("overlay of a bytea", instead).into());
                }
                _ => unify(operands(expr)),
            }
        }
        _ => unify(case_tests(expr)) | unify(operands(expr)),
    })
}

/// Converts a text that meets bytes.
pub(super) fn like(value: &Expr, schema: &DFSchema, other: &Field) -> Option<Expr> {
    (other.data_type().is_binary()).then(|| from_text(value, schema))?
}

pub(super) fn prints_arguments(function: &str) -> bool {
    matches!(function, "concat" | "concat_ws" | "format")
}

fn from_text(value: &Expr, schema: &DFSchema) -> Option<Expr> {
    (type_of(value, schema).is_string()).then(|| bytes::from_text(value))
}

/// Converts a boolean to `t` or `f`.
fn letter(value: &Expr, schema: &DFSchema) -> Option<Expr> {
    if type_of(value, schema) != DataType::Boolean {
        return None;
    }
    case(value.clone())
        .when(lit(true), lit("t"))
        .when(lit(false), lit("f"))
        .end()
        .ok()
}

/// Converts the booleans of an array to `t` and `f`, and returns whether it has such elements.
fn print_elements(array: &mut Expr, schema: &DFSchema) -> Result<bool> {
    let mut element = type_of(array, schema);
    let mut dimensions = 0;
    while let DataType::List(item) = &element {
        element = item.data_type().clone();
        dimensions += 1;
    }
    if dimensions > 0 && element.is_binary() {
        let instead = "unnest the array, and use string_agg(bytes::text, ',')";
        return Err(unsupported("array_to_string of a bytea[]", instead).into());
    }
    if dimensions == 0 || element != DataType::Boolean {
        return Ok(false);
    }
    let flat = (1..dimensions).fold(array.clone(), |array, _| flatten(array));
    let words = cast(flat, DataType::new_list(DataType::Utf8, true));
    let words = array_replace_all(words, lit("true"), lit("t"));
    *array = array_replace_all(words, lit("false"), lit("f"));
    Ok(true)
}
