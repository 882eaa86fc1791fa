//! Applies a time zone. Instants keep their type in UTC, and each expression that depends on the
//! calendar converts them with `timezone(zone, time)`, which the windows of views understand.

use super::{case_tests, operands, replace, text_of, type_of};
use crate::statement::unsupported;
use arrow::array::timezone::Tz;
use arrow::compute::kernels::cast_utils::parse_interval_month_day_nano;
use arrow::datatypes::{DataType, Field, IntervalMonthDayNano, TimeUnit};
use chrono::{DateTime, Offset};
use datafusion::common::config::ConfigOptions;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::execution::{FunctionRegistry, SessionState};
use datafusion::functions::datetime::to_timestamp::ToTimestampFunc;
use datafusion::logical_expr::expr::{Cast, ScalarFunction, TryCast};
use datafusion::logical_expr::{
    BinaryExpr, Expr, Operator, ScalarUDF, WindowFrameBound, binary_expr, cast, lit,
};
use millstream_schema::UTC;
use std::sync::Arc;

const WALL_TIME: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);
/// Unix times of 2025-01-01 and 2025-07-01.
const SEASONS: [i64; 2] = [1_735_689_600, 1_751_328_000];

pub(super) struct Zone<'a> {
    name: &'a str,
    /// Set if the hours of the zone start with those of UTC.
    has_whole_hours: bool,
    has_daylight_saving: bool,
    timezone: Arc<ScalarUDF>,
    now: Arc<ScalarUDF>,
}

impl<'a> Zone<'a> {
    pub(super) fn new(name: &'a str, state: &SessionState) -> Result<Self> {
        let zone: Tz = name.parse()?;
        let offsets = SEASONS.map(|seconds| {
            let time = DateTime::from_timestamp(seconds, 0).unwrap_or_default();
            time.with_timezone(&zone).offset().fix().local_minus_utc()
        });
        Ok(Self {
            name,
            has_whole_hours: offsets.iter().all(|seconds| seconds % 3_600 == 0),
            has_daylight_saving: offsets[0] != offsets[1],
            timezone: state.udf("timezone")?,
            now: state.udf("now")?,
        })
    }

    /// Rewrites one expression, and returns whether it has changed.
    pub(super) fn rewrite(&self, expr: &mut Expr, schema: &DFSchema) -> bool {
        if let Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) = expr {
            return replace([expr.as_mut()], |value| {
                self.before_cast(value, field.data_type(), schema)
            });
        }
        if let Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::StringConcat,
            right,
        }) = expr
            && !type_of(left, schema).is_nested()
            && !type_of(right, schema).is_nested()
        {
            return replace([left.as_mut(), right.as_mut()], |side| {
                self.text(side, schema)
            });
        }
        if let Expr::WindowFunction(call) = expr
            && matches!(call.fun.name(), "lag" | "lead")
            && let [value, _, default] = &mut call.params.args[..]
            && is_instant(&type_of(value, schema))
        {
            return replace([default], |default| self.instant(default, schema));
        }
        let unify = |sides: Vec<&mut Expr>| {
            sides.iter().any(|side| is_instant(&type_of(side, schema)))
                && replace(sides, |side| self.instant(side, schema))
        };
        if unify(case_tests(expr)) | unify(operands(expr)) {
            return true;
        }
        replace([expr], |expr| match expr {
            Expr::ScalarFunction(call) => self.call(call, schema),
            Expr::BinaryExpr(sum) => self.sum(sum, schema),
            _ => None,
        })
    }

    /// Converts a local value or a text that meets instants.
    pub(super) fn like(&self, value: &Expr, schema: &DFSchema, other: &Field) -> Option<Expr> {
        if !is_instant(other.data_type()) {
            return None;
        }
        let is_text = type_of(value, schema).is_string();
        self.instant(value, schema)
            .or_else(|| is_text.then(|| cast(self.zoned(value), timestamp(UTC))))
    }

    /// Refuses a frame of days over instants, in which DataFusion gives each day 24 hours.
    pub(super) fn check_frame(&self, expr: &Expr, schema: &DFSchema) -> Result<()> {
        let Expr::WindowFunction(call) = expr else {
            return Ok(());
        };
        let has_days = |bound: &WindowFrameBound| match bound {
            WindowFrameBound::Preceding(ScalarValue::Utf8(Some(text)))
            | WindowFrameBound::Following(ScalarValue::Utf8(Some(text))) => {
                parse_interval_month_day_nano(text)
                    .is_ok_and(|parts| parts.months != 0 || parts.days != 0)
            }
            _ => false,
        };
        let frame = &call.params.window_frame;
        if self.has_daylight_saving
            && (has_days(&frame.start_bound) || has_days(&frame.end_bound))
            && let [key] = &call.params.order_by[..]
            && is_instant(&type_of(&key.expr, schema))
        {
            let what = format!(
                "RANGE in days or months over a timestamptz in {}",
                self.name
            );
            let instead =
                "write the distance in hours, or cast the key of ORDER BY to timestamp or date";
            return Err(unsupported(&what, instead).into());
        }
        Ok(())
    }

    fn before_cast(&self, value: &Expr, to: &DataType, schema: &DFSchema) -> Option<Expr> {
        let from = type_of(value, schema);
        let parses = is_instant(to) && from.is_string() && text_of(value).is_none();
        match to {
            _ if parses => Some(self.zoned(value)),
            _ if to.is_string() => self.printed(value, schema),
            _ if is_instant(to) => self.instant(value, schema),
            DataType::Date32 | DataType::Time64(_) | DataType::Timestamp(_, None) => {
                self.wall_time(value, schema)
            }
            _ => None,
        }
    }

    fn call(&self, call: &ScalarFunction, schema: &DFSchema) -> Option<Expr> {
        let unit = call
            .args
            .first()
            .and_then(text_of)
            .unwrap_or_default()
            .to_ascii_lowercase();
        let with = |convert: &dyn Fn(&Expr) -> Option<Expr>| {
            let mut args = call.args.clone();
            replace(&mut args, convert).then(|| call.func.call(args))
        };
        let types = Vec::from_iter(call.args.iter().map(|arg| type_of(arg, schema)));
        let is_local_time = |given: &DataType| matches!(given, DataType::Timestamp(_, None));
        let stays_local = types.iter().any(is_local_time) && !types.iter().any(is_instant);
        // PostgreSQL has these functions only for times, and converts a date to an instant.
        if matches!(call.name(), "date_trunc" | "generate_series" | "timezone")
            && !stays_local
            && let Some(Expr::ScalarFunction(call)) = with(&|arg| self.instant(arg, schema))
        {
            return self
                .call(&call, schema)
                .or(Some(Expr::ScalarFunction(call)));
        }
        let on_wall_time = || with(&|arg| self.wall_time(arg, schema));
        let in_zone = || with(&|arg| self.printed(arg, schema));
        let result_type = || type_of(&Expr::ScalarFunction(call.clone()), schema);
        match (call.name(), unit.as_str()) {
            ("date_part", "epoch")
            | ("date_trunc", "minute" | "second" | "millisecond" | "microsecond") => None,
            // The wall clock would merge the two hours at the end of daylight saving time.
            ("date_trunc", "hour") if self.has_whole_hours => None,
            ("date_trunc", _) => on_wall_time().map(|start| self.convert(start)),
            ("timestampdiff", "month" | "quarter" | "year") => on_wall_time(),
            ("timestampdiff", _) if types.iter().skip(1).all(is_instant) => None,
            ("date_part" | "age" | "to_date" | "timestampdiff", _) => on_wall_time(),
            ("to_char" | "array_to_string", _) => in_zone(),
            ("concat" | "concat_ws" | "format", _) => with(&|arg| self.text(arg, schema)),
            ("generate_series" | "range", _) => in_zone().map(|series| cast(series, result_type())),
            ("current_date" | "current_time", _) => {
                Some(cast(self.convert(self.now.call(Vec::new())), result_type()))
            }
            ("to_timestamp", _) if type_of(call.args.first()?, schema).is_string() => {
                let mut options = ConfigOptions::default();
                options.execution.time_zone = Some(self.name.to_owned());
                let function = ScalarUDF::new_from_impl(ToTimestampFunc::new_with_config(&options));
                Some(cast(function.call(call.args.clone()), timestamp(UTC)))
            }
            _ => None,
        }
    }

    /// Adds the months and days of an interval on the wall clock, and the rest as elapsed time.
    fn sum(&self, sum: &BinaryExpr, schema: &DFSchema) -> Option<Expr> {
        let is_interval = |side: &Expr| matches!(type_of(side, schema), DataType::Interval(_));
        let (time, interval) = match sum.op {
            Operator::Plus | Operator::Minus if is_interval(&sum.right) => {
                (&*sum.left, &*sum.right)
            }
            Operator::Plus if is_interval(&sum.left) => (&*sum.right, &*sum.left),
            _ => return None,
        };
        let wall_time = self.wall_time(time, schema)?;
        let Some(ScalarValue::IntervalMonthDayNano(Some(parts))) = constant(interval) else {
            return Some(cast(
                binary_expr(self.zoned(time), sum.op, interval.clone()),
                timestamp(UTC),
            ));
        };
        let IntervalMonthDayNano {
            months,
            days,
            nanoseconds,
        } = parts;
        let calendar = lit(ScalarValue::new_interval_mdn(months, days, 0));
        let moved = self.convert(binary_expr(wall_time, sum.op, calendar));
        match (months, days, nanoseconds) {
            (0, 0, _) => None,
            (_, _, 0) => Some(moved),
            _ => Some(binary_expr(
                moved,
                sum.op,
                lit(ScalarValue::new_interval_mdn(0, 0, nanoseconds)),
            )),
        }
    }

    /// Converts a date, a timestamp or a literal without a zone.
    fn instant(&self, value: &Expr, schema: &DFSchema) -> Option<Expr> {
        let is_local = matches!(
            type_of(value, schema),
            DataType::Date32 | DataType::Timestamp(_, None)
        );
        (is_local || text_of(value).is_some_and(lacks_zone))
            .then(|| self.convert(cast(value.clone(), WALL_TIME)))
    }

    fn wall_time(&self, value: &Expr, schema: &DFSchema) -> Option<Expr> {
        is_instant(&type_of(value, schema)).then(|| self.convert(value.clone()))
    }

    fn text(&self, value: &Expr, schema: &DFSchema) -> Option<Expr> {
        Some(cast(self.printed(value, schema)?, DataType::Utf8))
    }

    /// Attaches the zone to an instant, or to the instants of an array.
    fn printed(&self, value: &Expr, schema: &DFSchema) -> Option<Expr> {
        Some(cast(
            value.clone(),
            zoned_type(&type_of(value, schema), self.name)?,
        ))
    }

    fn convert(&self, time: Expr) -> Expr {
        self.timezone.call(vec![lit(self.name), time])
    }

    /// Attaches the zone to the type, so that Arrow reads and writes text in it.
    fn zoned(&self, value: &Expr) -> Expr {
        cast(value.clone(), timestamp(self.name))
    }
}

/// Converts the dates that PostgreSQL takes as times, so that later rules see the type of the
/// result. With a zone, [`Zone`] converts those of `date_trunc`.
pub(super) fn dates_as_times(expr: &mut Expr, schema: &DFSchema, is_utc: bool) -> bool {
    let is_interval = |side: &Expr| matches!(type_of(side, schema), DataType::Interval(_));
    let convert = |date: &Expr, to: DataType| {
        (type_of(date, schema) == DataType::Date32).then(|| cast(date.clone(), to))
    };
    match expr {
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::Plus | Operator::Minus,
            right,
        }) => {
            (is_interval(right) || is_interval(left))
                && replace([left.as_mut(), right.as_mut()], |side| {
                    convert(side, WALL_TIME)
                })
        }
        Expr::ScalarFunction(call) if is_utc && call.name() == "date_trunc" => {
            replace(&mut call.args, |arg| convert(arg, timestamp(UTC)))
        }
        _ => false,
    }
}

/// Returns the type whose text shows instants, or arrays of them, in a time zone. Returns `None` for
/// other values.
#[must_use]
pub fn zoned_type(data_type: &DataType, zone: &str) -> Option<DataType> {
    match data_type {
        DataType::List(item) => Some(DataType::new_list(
            zoned_type(item.data_type(), zone)?,
            true,
        )),
        other => is_instant(other).then(|| timestamp(zone)),
    }
}

fn timestamp(zone: &str) -> DataType {
    DataType::Timestamp(TimeUnit::Microsecond, Some(zone.into()))
}

fn is_instant(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Timestamp(_, Some(zone)) if &**zone == UTC)
}

/// Returns whether a text is a date with at most a time of day after it.
pub(crate) fn lacks_zone(text: &str) -> bool {
    text.split_at_checked("0000-00-00".len())
        .is_some_and(|(date, time)| {
            date.matches('-').count() == 2
                && time
                    .bytes()
                    .all(|byte| byte.is_ascii_digit() || b" T:.".contains(&byte))
        })
}

fn constant(expr: &Expr) -> Option<ScalarValue> {
    match expr {
        Expr::Cast(cast) => constant(&cast.expr)?.cast_to(cast.field.data_type()).ok(),
        other => other.as_literal().cloned(),
    }
}
