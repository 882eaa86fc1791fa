//! Functions and literals of times and intervals that other expressions replace.

use super::calls::cast;
use super::{normalized, plain_arguments, string, string_of};
use crate::set_returning::call_with;
use arrow::compute::kernels::cast_utils::parse_interval_month_day_nano;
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
        // Flink, Spark and MySQL give the wall time of the session's zone, and DataFusion that of UTC.
        "from_unixtime" => {
            let instant = call_with("to_timestamp", plain_arguments(call)?.into_iter().cloned());
            Some(cast(instant, timestamp(TimezoneInfo::None)))
        }
        "timestampdiff" => match plain_arguments(call)?[..] {
            [Expr::Identifier(unit), from, to] => Some(call_with(
                "timestampdiff",
                [string(&unit.value), from.clone(), to.clone()],
            )),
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
    let mut size = size.clone();
    let unit = size.leading_field.take().map(|unit| unit.to_string());
    let text = format!("{} {}", string_of(&size.value)?, unit.unwrap_or_default());
    let parts = parse_interval_month_day_nano(text.trim()).ok();
    let parts = parts.filter(|parts| parts.months == 0 && parts.nanoseconds % 1_000_000 == 0)?;
    let length_ms = i64::from(parts.days) * 86_400_000 + parts.nanoseconds / 1_000_000;
    *size.value = string(&format!("{} milliseconds", length_ms - before_ms));
    let end = binary(
        window_start(call)?,
        BinaryOperator::Plus,
        Expr::Interval(size),
    );
    Some(Expr::Nested(Box::new(end)))
}

fn binary(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp {
        left: Box::new(left),
        op,
        right: Box::new(right),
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
