//! Functions and literals of times and intervals that other expressions replace.

use super::calls::cast;
use super::{normalized, plain_arguments, string};
use crate::set_returning::call_with;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments,
    TimezoneInfo,
};

/// Names of the arguments of `make_interval`, with their units.
const PARTS: [(&str, &str); 7] = [
    ("years", "1 year"),
    ("months", "1 month"),
    ("weeks", "7 days"),
    ("days", "1 day"),
    ("hours", "1 hour"),
    ("mins", "1 minute"),
    ("secs", "1 second"),
];

pub(super) fn replacement(call: &Function) -> Option<Expr> {
    let timestamp = |zone| DataType::Timestamp(Some(6), zone);
    match call.name.to_string().to_ascii_lowercase().as_str() {
        "localtimestamp" if call.args == FunctionArguments::None => {
            Some(cast(call_with("now", []), timestamp(TimezoneInfo::None)))
        }
        "make_timestamptz" => {
            let args = plain_arguments(call)?;
            let (parts, zone) = args.split_at_checked(6)?;
            let local = call_with("make_timestamp", parts.iter().copied().cloned());
            match zone {
                [] => Some(cast(local, timestamp(TimezoneInfo::WithTimeZone))),
                [zone] => Some(call_with("timezone", [Expr::clone(zone), local])),
                _ => None,
            }
        }
        "make_interval" => make_interval(call),
        _ => None,
    }
}

fn make_interval(call: &Function) -> Option<Expr> {
    let FunctionArguments::List(list) = &call.args else {
        return None;
    };
    let interval = |text: &str| {
        let data_type = DataType::Interval {
            fields: None,
            precision: None,
        };
        cast(string(text), data_type)
    };
    let binary = |left, op, right| Expr::BinaryOp {
        left: Box::new(left),
        op,
        right: Box::new(right),
    };
    let mut sum = interval("0 seconds");
    for (at, argument) in list.args.iter().enumerate() {
        let ((_, unit), count) = match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(count)) => (PARTS.get(at)?, count),
            FunctionArg::Named {
                name,
                arg: FunctionArgExpr::Expr(count),
                ..
            } => (
                PARTS.iter().find(|(part, _)| *part == normalized(name))?,
                count,
            ),
            _ => return None,
        };
        let count = Expr::Nested(Box::new(count.clone()));
        let part = binary(interval(unit), BinaryOperator::Multiply, count);
        sum = binary(sum, BinaryOperator::Plus, part);
    }
    Some(Expr::Nested(Box::new(sum)))
}

/// Converts the time of day at the end of an interval, as in `1 day 02:30:00`, to words.
pub(crate) fn clock_in_words(text: &str) -> Option<String> {
    let text = text.trim();
    let (before, clock) = text.rsplit_once(' ').unwrap_or(("", text));
    let sign = if clock.starts_with('-') { "-" } else { "" };
    let numbers = Vec::from_iter(clock.trim_start_matches(['-', '+']).split(':'));
    let is_whole = |number: &&str| number.parse::<u32>().is_ok();
    // Arrow would take a bare number before the time for months.
    let has_unit = before.is_empty() || before.ends_with(char::is_alphabetic);
    if !matches!(numbers.len(), 2 | 3) || !numbers[..2].iter().all(is_whole) || !has_unit {
        return None;
    }
    let parts = numbers.iter().zip(["hours", "minutes", "seconds"]);
    let words = String::from_iter(parts.map(|(number, unit)| format!(" {sign}{number} {unit}")));
    Some(format!("{before}{words}").trim_start().to_owned())
}
