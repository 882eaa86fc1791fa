//! Computes the watermark at which the state of a row can be dropped.

use super::delta::{Delta, Expression, conform};
use super::store::NEVER;
use arrow::array::{ArrayRef, AsArray, Int64Array};
use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{Result, internal_err};
use millstream_sql_dialect::windows::{DAY_MS, ticks, ticks_per_second};

/// Times of a row, each with a lag in milliseconds. The row expires at the smallest `time + lag`,
/// or never if the list is empty.
#[derive(Clone, Default)]
pub struct Expiry(pub(super) Vec<(Expression, i64)>);

impl Expiry {
    pub(super) const fn is_never(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, time: (Expression, i64)) {
        if !self.0.contains(&time) {
            self.0.push(time);
        }
    }

    pub(super) fn of(&self, delta: &Delta) -> Result<Vec<i64>> {
        let mut expiries = vec![NEVER; delta.len()];
        for (time, lag_ms) in &self.0 {
            for (expiry, time) in expiries
                .iter_mut()
                .zip(&milliseconds(&delta.evaluate(time)?)?)
            {
                *expiry = time
                    .map_or(NEVER, |time| time.saturating_add(*lag_ms))
                    .min(*expiry);
            }
        }
        Ok(expiries)
    }
}

/// Converts timestamps or dates to milliseconds, rounded down. A list counts with its earliest time.
pub(super) fn milliseconds(times: &ArrayRef) -> Result<Int64Array> {
    Ok(match times.data_type() {
        DataType::Timestamp(unit, _) => ticks(times)?.unary(|time| to_milliseconds(time, *unit)),
        DataType::Date32 => {
            ticks(&conform(times.clone(), &DataType::Int32)?)?.unary(|days| days * DAY_MS)
        }
        DataType::List(_) => {
            let lists = times.as_list::<i32>();
            let all = milliseconds(lists.values())?;
            let earliest = |ends: &[i32]| {
                all.values()[ends[0] as usize..ends[1] as usize]
                    .iter()
                    .copied()
                    .min()
            };
            lists.offsets().windows(2).map(earliest).collect()
        }
        other => return internal_err!("an event time has the type {other}"),
    })
}

pub(super) const fn to_milliseconds(time: i64, unit: TimeUnit) -> i64 {
    match unit {
        TimeUnit::Second => time.saturating_mul(1000),
        TimeUnit::Millisecond => time,
        TimeUnit::Microsecond | TimeUnit::Nanosecond => {
            time.div_euclid(ticks_per_second(unit) / 1000)
        }
    }
}
