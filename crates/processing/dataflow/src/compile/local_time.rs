//! Windows in a local time zone, whose days can have 23 or 25 hours.

use super::Compiler;
use super::clock::fixed_interval;
use super::temporal::REPEATED_MS_MAX;
use super::time::{Time, TimeFunction};
use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{Expr, ExprSchemable, cast, lit};
use millstream_schema::UTC;
use serde::{Deserialize, Serialize};

/// Largest distance by which a local time is behind UTC.
const BEHIND_UTC_MS_MAX: i64 = 12 * 3_600_000;

/// Part of a time's lag that is measured on the wall clock of a zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Local {
    pub(super) zone: String,
    pub(super) lag_ms: i64,
    /// Set if the value is a reading of the wall clock, and not an instant.
    pub(super) is_wall_time: bool,
}

impl Time {
    /// Converts an instant to the wall time of a zone, or back.
    pub(super) fn converted(mut self, zone: &str, is_wall_time: bool) -> Option<Self> {
        let local = self.local.get_or_insert_with(|| Local {
            zone: zone.to_owned(),
            lag_ms: 0,
            is_wall_time: false,
        });
        let is_valid = local.zone == zone && local.is_wall_time != is_wall_time;
        local.is_wall_time = is_wall_time;
        is_valid.then_some(self)
    }

    /// Replaces the local lag by a fixed one that suffices in every zone and season.
    pub(super) fn with_fixed_lag(mut self) -> Self {
        if let Some(local) = self.local.take() {
            let margin_ms = if local.is_wall_time {
                BEHIND_UTC_MS_MAX
            } else {
                REPEATED_MS_MAX
            };
            self.lag_ms += local.lag_ms + margin_ms;
        }
        self
    }
}

impl Compiler<'_> {
    /// Returns the instant to which `time.lag_ms` applies. For a local window it is the last
    /// millisecond; `timezone` chooses the later one if the clock shows it twice.
    pub(super) fn instant(&self, expr: &Expr, time: &Time) -> Result<Expr> {
        let Some(local) = &time.local else {
            return Ok(expr.clone());
        };
        let function = millstream_sql_dialect::ScalarFunctions::of(self.state).get("timezone")?;
        let convert = |time: Expr| function.call(vec![lit(local.zone.as_str()), time]);
        let zone = (!local.is_wall_time).then(|| UTC.into());
        let value = cast(
            expr.clone().unalias(),
            DataType::Timestamp(TimeUnit::Microsecond, zone),
        );
        let wall_time = if local.is_wall_time {
            value
        } else {
            convert(value)
        };
        Ok(convert(wall_time + fixed_interval(local.lag_ms)))
    }
}

/// Splits `AT TIME ZONE` with a constant zone into its effect and its argument.
pub(super) fn conversion<'a>(
    expr: &'a Expr,
    schema: &DFSchema,
) -> Option<(TimeFunction<'a>, &'a Expr)> {
    let Expr::ScalarFunction(call) = expr else {
        return None;
    };
    let ("timezone", [zone, time]) = (call.name(), call.args.as_slice()) else {
        return None;
    };
    let zone = zone.as_literal()?.try_as_str()??;
    let function = match time.get_type(schema).ok()? {
        _ if zone.eq_ignore_ascii_case("utc") => TimeFunction::Shift(0),
        DataType::Timestamp(_, None) => TimeFunction::FromLocal(zone),
        _ => TimeFunction::ToLocal(zone),
    };
    // The function takes microseconds. Cutting off nanoseconds leaves the millisecond as it is.
    let is_finer = |time: &Expr| {
        matches!(
            time.get_type(schema),
            Ok(DataType::Timestamp(TimeUnit::Nanosecond, _))
        )
    };
    match time {
        Expr::Cast(cast) if is_finer(&cast.expr) => Some((function, cast.expr.as_ref())),
        _ => Some((function, time)),
    }
}
