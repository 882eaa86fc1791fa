//! Finds the conditions of a join that limit how far apart in time two matching rows (partners) can
//! be.

use super::Compiler;
use super::temporal::REPEATED_MS_MAX;
use super::time::{Time, TimeFunction, time_function};
use datafusion::common::DFSchema;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Expr, Join, Operator};

/// One time expression for each side, with `low_ms <= right - left <= high_ms` for all matching
/// pairs of rows.
pub(super) struct TimeBound {
    pub(super) sides: [(Expr, Time); 2],
    pub(super) low_ms: i64,
    pub(super) high_ms: i64,
}

impl TimeBound {
    /// Returns for each side the lag after which a row can neither change nor find a new partner.
    pub(super) fn lags_ms(&self) -> [i64; 2] {
        let [left, right] = self.sides.each_ref().map(|side| side.1.lag_ms);
        [
            left.max(right + self.high_ms),
            right.max(left - self.low_ms),
        ]
    }
}

/// One limit of `right - left`.
struct Limit<'a> {
    times: [&'a Expr; 2],
    is_upper: bool,
    distance_ms: i64,
}

impl Compiler<'_> {
    /// Returns all windows that are join keys. Without any, returns the first interval in the join
    /// condition.
    pub(super) fn bounds(
        &self,
        join: &Join,
        inputs: [usize; 2],
        pair: &DFSchema,
    ) -> Vec<TimeBound> {
        let equal = join
            .on
            .iter()
            .filter_map(|(left, right)| self.bound([left, right], inputs, (0, 0)));
        let windows: Vec<TimeBound> = equal
            .filter(|bound| bound.sides.iter().all(|side| side.1.is_window))
            .collect();
        if !windows.is_empty() {
            return windows;
        }
        let conditions = join.filter.iter().flat_map(split_conjunction);
        let limits: Vec<Limit<'_>> = conditions
            .filter_map(|condition| self.limit(condition, inputs, pair))
            .collect();
        let interval = limits
            .iter()
            .filter(|limit| limit.is_upper)
            .find_map(|high| {
                let low = limits
                    .iter()
                    .find(|low| !low.is_upper && low.times == high.times)?;
                self.bound(high.times, inputs, (low.distance_ms, high.distance_ms))
            });
        interval.into_iter().collect()
    }

    fn bound(
        &self,
        times: [&Expr; 2],
        inputs: [usize; 2],
        (low_ms, high_ms): (i64, i64),
    ) -> Option<TimeBound> {
        let side = |index: usize| {
            let time = self
                .time_of(inputs[index], times[index])
                .filter(|time| time.closes)?;
            Some((
                times[index].clone().unalias_nested().data,
                time.with_fixed_lag(),
            ))
        };
        Some(TimeBound {
            sides: [side(0)?, side(1)?],
            low_ms,
            high_ms,
        })
    }

    fn limit<'a>(
        &self,
        condition: &'a Expr,
        inputs: [usize; 2],
        pair: &DFSchema,
    ) -> Option<Limit<'a>> {
        let Expr::BinaryExpr(comparison) = condition else {
            return None;
        };
        let (earlier, later) = match comparison.op {
            Operator::Lt | Operator::LtEq => (&comparison.left, &comparison.right),
            Operator::Gt | Operator::GtEq => (&comparison.right, &comparison.left),
            _ => return None,
        };
        let (earlier, earlier_ms) = split_local_shift(earlier, pair, -REPEATED_MS_MAX);
        let (later, later_ms) = split_local_shift(later, pair, REPEATED_MS_MAX);
        match (self.side_of(earlier, inputs)?, self.side_of(later, inputs)?) {
            (0, 1) => Some(Limit {
                times: [earlier, later],
                is_upper: false,
                distance_ms: earlier_ms - later_ms,
            }),
            (1, 0) => Some(Limit {
                times: [later, earlier],
                is_upper: true,
                distance_ms: later_ms - earlier_ms,
            }),
            _ => None,
        }
    }
}

/// Like [`split_shift`], but also accepts days that are added on a wall clock. Their length varies,
/// so they count with a margin.
fn split_local_shift<'a>(expr: &'a Expr, schema: &DFSchema, margin_ms: i64) -> (&'a Expr, i64) {
    let (time, outer_ms) = split_shift(expr, schema);
    if let Some((TimeFunction::FromLocal(zone), sum)) = time_function(time, schema)
        && let (wall_time, local_ms) = split_shift(sum, schema)
        && let Some((TimeFunction::ToLocal(other), instant)) = time_function(wall_time, schema)
        && zone == other
    {
        let (time, inner_ms) = split_shift(instant, schema);
        return (time, outer_ms + local_ms + inner_ms + margin_ms);
    }
    (time, outer_ms)
}

/// Splits an expression into a time and the milliseconds that are added to it.
pub(super) fn split_shift<'a>(mut expr: &'a Expr, schema: &DFSchema) -> (&'a Expr, i64) {
    let mut total_ms = 0;
    while let Some((TimeFunction::Shift(shift_ms), inner)) = time_function(expr, schema) {
        (expr, total_ms) = (inner, total_ms + shift_ms);
    }
    (expr, total_ms)
}
