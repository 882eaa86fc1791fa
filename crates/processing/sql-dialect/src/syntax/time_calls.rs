//! Calls on times and intervals that other expressions replace.

use super::{normalized, plain_arguments, string};
use crate::functions::interval_text::interval_literal;
use crate::functions::time_fields::Unit;
use crate::set_returning::call_with;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Value,
};

/// Names of the arguments of `make_interval`.
const PARTS: [&str; 7] = ["years", "months", "weeks", "days", "hours", "mins", "secs"];

pub(super) fn replacement(call: &Function) -> Option<Expr> {
    match call.name.to_string().to_ascii_lowercase().as_str() {
        "make_interval" => make_interval(call),
        "timestampdiff" => match plain_arguments(call)?[..] {
            [Expr::Identifier(unit), from, to] if Unit::named(&unit.value).is_ok() => {
                Some(call_with(
                    "timestampdiff",
                    [string(&unit.value), from.clone(), to.clone()],
                ))
            }
            _ => None,
        },
        "tumble" | "tumble_start" => window_start(call),
        "tumble_end" => window_end(call, 0),
        "tumble_rowtime" => window_end(call, 1),
        _ => None,
    }
}

/// Converts Flink's group window `TUMBLE(time, size)`.
fn window_start(call: &Function) -> Option<Expr> {
    let [time, size] = plain_arguments(call)?[..] else {
        return None;
    };
    Some(call_with("date_bin", [size.clone(), time.clone()]))
}

/// Adds the size in milliseconds, because a day in the session's zone can have 23 or 25 hours.
fn window_end(call: &Function, before_ms: i64) -> Option<Expr> {
    let [_, Expr::Interval(size)] = plain_arguments(call)?[..] else {
        return None;
    };
    let parts = interval_literal(size).ok();
    let parts = parts.filter(|parts| parts.months == 0 && parts.nanoseconds % 1_000_000 == 0)?;
    let length_ms = i64::from(parts.days) * 86_400_000 + parts.nanoseconds / 1_000_000;
    let mut size = size.clone();
    *size.value = string(&format!("{} milliseconds", length_ms - before_ms));
    size.leading_field = None;
    size.last_field = None;
    Some(Expr::Nested(Box::new(Expr::BinaryOp {
        left: Box::new(window_start(call)?),
        op: BinaryOperator::Plus,
        right: Box::new(Expr::Interval(size)),
    })))
}

/// Passes all arguments by their positions.
fn make_interval(call: &Function) -> Option<Expr> {
    let FunctionArguments::List(list) = &call.args else {
        return None;
    };
    let mut counts = [const { None }; PARTS.len()];
    for (at, argument) in list.args.iter().enumerate() {
        let (at, count) = match argument {
            FunctionArg::Unnamed(count) => (at, count),
            FunctionArg::Named { name, arg, .. }
            | FunctionArg::ExprNamed {
                name: Expr::Identifier(name),
                arg,
                ..
            } => (PARTS.iter().position(|it| *it == normalized(name))?, arg),
            FunctionArg::ExprNamed { .. } => return None,
        };
        let (FunctionArgExpr::Expr(count), slot @ None) = (count, counts.get_mut(at)?) else {
            return None;
        };
        *slot = Some(count.clone());
    }
    let zero = || Expr::value(Value::Number("0".to_owned(), false));
    let counts = counts.map(|count| count.unwrap_or_else(zero));
    Some(call_with("make_interval", counts))
}
