//! The table functions `tumble`, `hop` and `session`. They return the rows of a table with the
//! columns `window_start` and `window_end`, and leave out rows without a time.
//!
//! They expand to ordinary plans, which the dialect then binds, so that batch queries and views share them: `tumble` to
//! `date_bin`, `hop` to an unnest, `session` to window functions.

mod hop;
mod session;
mod tumble;

pub use hop::HopStarts;
pub use session::{Edge, SessionEdge};

use crate::Error;
use crate::{WINDOW_TIME, unbound_call};
use arrow::array::{ArrayRef, AsArray, Int64Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type, TimeUnit};
use datafusion::common::{DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::planner::{
    PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning,
};
use datafusion::logical_expr::{Expr, LogicalPlan, lit};
use datafusion::sql::sqlparser::ast::{Expr as SqlExpr, FunctionArg, FunctionArgExpr, TableFactor};

pub const DAY_MS: i64 = 86_400_000;
const START: &str = "window_start";
const END: &str = "window_end";
/// Longest window or gap. It fits into 64 bits as nanoseconds.
pub const LENGTH_MS_MAX: i64 = 36_600 * DAY_MS;
const TUMBLE_USAGE: &str =
    "tumble(topic, time, size), such as tumble(clicks, _timestamp, INTERVAL '1 minute')";
const HOP_USAGE: &str = "hop(topic, time, slide, size), such as hop(clicks, _timestamp, INTERVAL '1 minute', INTERVAL '1 hour')";
const SESSION_USAGE: &str = "session(topic, time, gap, keys...), such as session(clicks, _timestamp, INTERVAL '30 minutes', user_id)";

#[derive(Debug)]
pub struct WindowPlanner;

impl RelationPlanner for WindowPlanner {
    fn plan_relation(
        &self,
        relation: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        let TableFactor::Table {
            name,
            alias,
            args: Some(arguments),
            ..
        } = &relation
        else {
            return Ok(RelationPlanning::Original(Box::new(relation)));
        };
        let plan = match name.to_string().to_ascii_lowercase().as_str() {
            "tumble" => tumble::plan(Call::new(TUMBLE_USAGE, &arguments.args, context)?)?,
            "hop" => hop::plan(Call::new(HOP_USAGE, &arguments.args, context)?)?,
            "session" => session::plan(Call::new(SESSION_USAGE, &arguments.args, context)?)?,
            _ => return Ok(RelationPlanning::Original(Box::new(relation))),
        };
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(
            plan,
            alias.clone(),
        ))))
    }
}

/// Planned arguments of a window table function.
struct Call {
    usage: &'static str,
    table: LogicalPlan,
    time: Expr,
    /// Arguments after the time.
    rest: Vec<Expr>,
}

impl Call {
    fn new(
        usage: &'static str,
        arguments: &[FunctionArg],
        context: &mut dyn RelationPlannerContext,
    ) -> Result<Self> {
        let mut arguments = arguments.iter().map(|argument| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Ok(expr.clone()),
            other => Err(usage_error(
                usage,
                &format!("the argument {other} is not an expression"),
            )),
        });
        let (Some(table), Some(time)) = (arguments.next(), arguments.next()) else {
            return Err(usage_error(usage, "arguments are missing"));
        };
        let SqlExpr::Subquery(subquery) = table? else {
            return Err(usage_error(
                usage,
                "the first argument is neither a table nor a subquery",
            ));
        };
        let table = context.plan(TableFactor::Derived {
            lateral: false,
            subquery,
            alias: None,
            sample: None,
        })?;
        let time = context.sql_to_expr(time?, table.schema())?;
        let time = unbound_call(WINDOW_TIME, vec![time, lit(format!("write {usage}"))]);
        let rest = arguments
            .map(|argument| context.sql_to_expr(argument?, table.schema()))
            .collect::<Result<_>>()?;
        Ok(Self {
            usage,
            table,
            time,
            rest,
        })
    }

    /// Returns the length of the interval `rest[index]`.
    fn length_ms(&self, index: usize, name: &str) -> Result<i64> {
        let length = self
            .rest
            .get(index)
            .and_then(interval_ms)
            .filter(|ms| (1..=LENGTH_MS_MAX).contains(ms));
        let problem = format!(
            "the {name} is not a positive constant interval of whole milliseconds, without months"
        );
        length.ok_or_else(|| usage_error(self.usage, &problem))
    }

    fn columns(&self) -> Vec<Expr> {
        self.table
            .schema()
            .columns()
            .into_iter()
            .map(Expr::Column)
            .collect()
    }
}

/// Returns the length of a constant interval, if it has neither months nor fractions of a
/// millisecond.
pub fn interval_ms(expr: &Expr) -> Option<i64> {
    let Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(interval)), _) = expr else {
        return None;
    };
    let is_fixed = interval.months == 0 && interval.nanoseconds % 1_000_000 == 0;
    is_fixed.then(|| i64::from(interval.days) * DAY_MS + interval.nanoseconds / 1_000_000)
}

pub const fn ticks_per_second(unit: TimeUnit) -> i64 {
    match unit {
        TimeUnit::Second => 1,
        TimeUnit::Millisecond => 1_000,
        TimeUnit::Microsecond => 1_000_000,
        TimeUnit::Nanosecond => 1_000_000_000,
    }
}

/// Converts a length to the unit of a timestamp type.
pub const fn length_in(data_type: &DataType, length_ms: i64) -> i64 {
    if let DataType::Timestamp(unit, _) = data_type {
        length_ms * (ticks_per_second(*unit) / 1000)
    } else {
        length_ms
    }
}

/// Returns timestamps, durations or integers as plain numbers.
pub fn ticks(times: &ArrayRef) -> Result<Int64Array> {
    Ok(cast(times, &DataType::Int64)?
        .as_primitive::<Int64Type>()
        .clone())
}

fn usage_error(usage: &str, problem: &str) -> DataFusionError {
    Error::Invalid {
        reason: format!("{problem}; write {usage}"),
    }
    .into()
}
