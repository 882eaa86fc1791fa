//! Sums, products and series of dates, times and intervals.

use super::kernel::{Arguments, Kernel};
use super::time_rows::{
    SECOND_MICROS, calendar, in_range, interval, interval_micros, out_of_range, parts,
};
use super::time_text::Y2K_SECONDS;
use super::time_zone::Zone;
use crate::statement::unsupported;
use crate::value_text::DAY_MICROS;
use crate::{Error, SqlState};
use arrow::array::{ArrayRef, AsArray, BooleanArray, Int64Array, ListArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Float64Type, IntervalMonthDayNano};
use chrono::Months;
use datafusion::common::{Result, internal_err};
use std::sync::Arc;

pub(super) const KERNELS: &[&Kernel] = &[
    &ADD_DAYS,
    &SUBTRACT_DAYS,
    &ADD_INTERVAL,
    &NEGATE_INTERVAL,
    &MULTIPLY_INTERVAL,
    &DIVIDE_INTERVAL,
    &INTERVAL_LENGTH,
    &TO_INTERVAL,
    &TIME_OF_DAY,
    &ROUND_TIME,
    &SERIES,
    &JUSTIFY_DAYS,
    &JUSTIFY_HOURS,
    &JUSTIFY_INTERVAL,
    &IS_FINITE,
    &OVERLAPS,
];

/// Most elements of the series of one batch, which take 800 MB.
const SERIES_ELEMENTS_MAX: usize = 100_000_000;

pub(crate) static ADD_DAYS: Kernel = Kernel {
    name: "add_days",
    body: |args| add_days(args, 1),
};

/// Subtracts days or a date from a date.
pub(crate) static SUBTRACT_DAYS: Kernel = Kernel {
    name: "subtract_days",
    body: |args| add_days(args, -1),
};

/// `add_interval(value, interval, zone)` adds to an interval, a time or a timestamp. The zone is
/// optional.
pub(crate) static ADD_INTERVAL: Kernel = Kernel {
    name: "add_interval",
    body: |args| {
        let steps = args.intervals(1)?;
        if matches!(args.result, DataType::Interval(_)) {
            let values = args.intervals(0)?;
            return args.strict_intervals(|row| {
                let [one, other] = [values.value(row), steps.value(row)].map(parts);
                interval(one[0] + other[0], one[1] + other[1], one[2] + other[2])
            });
        }
        let times = args.ticks(0)?;
        let mut zones = args.zones(2)?;
        args.strict_ticks(|row| match (args.result, steps.value(row)) {
            (DataType::Time64(_), step) => {
                Ok((times.value(row) + step.nanoseconds / 1000).rem_euclid(DAY_MICROS))
            }
            (_, step) => shifted(times.value(row), step, *zones.get(row)?),
        })
    },
};

pub(crate) static NEGATE_INTERVAL: Kernel = Kernel {
    name: "negate_interval",
    body: |args| {
        let values = args.intervals(0)?;
        args.strict_intervals(|row| {
            let [months, days, micros] = parts(values.value(row));
            interval(-months, -days, -micros)
        })
    },
};

pub(crate) static MULTIPLY_INTERVAL: Kernel = Kernel {
    name: "multiply_interval",
    body: |args| {
        let values = args.intervals(0)?;
        let factors = args.primitives::<Float64Type>(1)?;
        args.strict_intervals(|row| scaled(values.value(row), |part| part * factors.value(row)))
    },
};

pub(crate) static DIVIDE_INTERVAL: Kernel = Kernel {
    name: "divide_interval",
    body: |args| {
        let values = args.intervals(0)?;
        let divisors = args.primitives::<Float64Type>(1)?;
        args.strict_intervals(|row| match divisors.value(row) {
            0.0 => Err(SqlState::DivisionByZero.error("division by zero")),
            divisor => scaled(values.value(row), |part| part / divisor),
        })
    },
};

/// Returns the length by which an interval compares. It fails beyond 292,000 years.
pub(crate) static INTERVAL_LENGTH: Kernel = Kernel {
    name: "interval_length",
    body: |args| {
        let lengths: Int64Array = args.intervals(0)?.try_unary(|value| {
            i64::try_from(interval_micros(value)).map_err(|_| {
                let reason = "an interval of more than 292,000 years cannot be compared";
                SqlState::DatetimeOverflow.error(reason)
            })
        })?;
        Ok(cast(&lengths, args.result)?)
    },
};

/// Converts a time of day, or a duration, whose hours then become days.
pub(crate) static TO_INTERVAL: Kernel = Kernel {
    name: "to_interval",
    body: |args| {
        let is_duration = matches!(args.values[0].data_type(), DataType::Duration(_));
        let day = if is_duration { DAY_MICROS } else { i64::MAX };
        let lengths = args.ticks(0)?;
        args.strict_intervals(|row| {
            let micros = lengths.value(row);
            interval(0, (micros / day).into(), (micros % day).into())
        })
    },
};

pub(crate) static TIME_OF_DAY: Kernel = Kernel {
    name: "time_of_day",
    body: |args| {
        let times = args.ticks(0)?;
        args.strict_ticks(|row| Ok(times.value(row).rem_euclid(DAY_MICROS)))
    },
};

/// `round_time(time, microseconds)`. As in PostgreSQL, a half goes away from the year 2000.
pub(crate) static ROUND_TIME: Kernel = Kernel {
    name: "round_time",
    body: |args| {
        let [times, steps] = [args.ticks(0)?, args.ticks(1)?];
        let origin = match args.result {
            DataType::Timestamp(..) => Y2K_SECONDS * SECOND_MICROS,
            _ => 0,
        };
        args.strict_ticks(|row| {
            let since = in_range(Some(times.value(row)))? - origin;
            let step = steps.value(row);
            Ok((since + since.signum() * (step / 2)) / step * step + origin)
        })
    },
};

/// `series(first, last, step, zone)` returns an array of numbers or timestamps.
pub(crate) static SERIES: Kernel = Kernel {
    name: "series",
    body: |args| {
        if args.values[2].data_type().is_numeric() {
            let steps = unscaled(args, 2)?;
            let next = |row, value: i64| Ok(value.checked_add(steps.value(row)));
            return series(args, |row| steps.value(row).into(), next);
        }
        let steps = args.intervals(2)?;
        let mut zones = args.zones(3)?;
        let next = |row, time| shifted(time, steps.value(row), *zones.get(row)?).map(Some);
        series(args, |row| interval_micros(steps.value(row)), next)
    },
};

static JUSTIFY_DAYS: Kernel = Kernel {
    name: "justify_days",
    body: |args| {
        let values = args.intervals(0)?;
        args.strict_intervals(|row| {
            let [months, days, micros] = parts(values.value(row));
            let days = months * 30 + days;
            interval(days / 30, days % 30, micros)
        })
    },
};

static JUSTIFY_HOURS: Kernel = Kernel {
    name: "justify_hours",
    body: |args| {
        let values = args.intervals(0)?;
        let day = i128::from(DAY_MICROS);
        args.strict_intervals(|row| {
            let [months, days, micros] = parts(values.value(row));
            let micros = days * day + micros;
            interval(months, micros / day, micros % day)
        })
    },
};

static JUSTIFY_INTERVAL: Kernel = Kernel {
    name: "justify_interval",
    body: |args| {
        let values = args.intervals(0)?;
        let day = i128::from(DAY_MICROS);
        args.strict_intervals(|row| {
            let micros = interval_micros(values.value(row));
            interval(micros / day / 30, micros / day % 30, micros % day)
        })
    },
};

/// No time is infinite here.
static IS_FINITE: Kernel = Kernel {
    name: "isfinite",
    body: |args| Ok(Arc::new(args.strict::<_, BooleanArray>(|_| Ok(true))?)),
};

/// `overlaps(start, end, start, end)`. A period lacks its end, and a null is an unknown end.
pub(crate) static OVERLAPS: Kernel = Kernel {
    name: "overlaps",
    body: |args| {
        let periods = |first: usize| -> Result<Vec<_>> {
            let [starts, ends] = [args.ticks(first)?, args.ticks(first + 1)?];
            let periods = starts.iter().zip(&ends).map(|period| match period {
                (Some(one), Some(other)) => Some((one.min(other), Some(one.max(other)))),
                (one, other) => Some((one.or(other)?, None)),
            });
            Ok(periods.collect())
        };
        let pairs = periods(0)?.into_iter().zip(periods(2)?);
        let answers = pairs.map(|(one, other)| {
            let (start, end) = one?.min(other?);
            let (later_start, later_end) = one?.max(other?);
            if start < later_start && later_start < end? {
                return Some(true);
            }
            end.and(later_end).map(|_| start == later_start)
        });
        Ok(Arc::new(BooleanArray::from_iter(answers)))
    },
};

pub(crate) fn zero_step() -> Error {
    SqlState::InvalidParameter.error("the step of a series cannot be zero")
}

fn add_days(args: &Arguments<'_>, sign: i64) -> Result<ArrayRef> {
    let [dates, days] = [args.ticks(0)?, args.ticks(1)?];
    args.strict_ticks(|row| {
        let sum = dates.value(row) + sign * days.value(row);
        if *args.result == DataType::Date32 {
            in_range(sum.checked_mul(DAY_MICROS))?;
        }
        Ok(sum)
    })
}

/// Adds the months and days of an interval on the wall clock, and the rest as elapsed time.
fn shifted(mut time: i64, step: IntervalMonthDayNano, zone: Zone) -> Result<i64, Error> {
    if step.months != 0 {
        let local = calendar(zone.local(time)?)?;
        let months = Months::new(step.months.unsigned_abs());
        let moved = match step.months {
            ..0 => local.checked_sub_months(months),
            _ => local.checked_add_months(months),
        };
        time = zone.instant(moved.ok_or_else(out_of_range)?.and_utc().timestamp_micros())?;
    }
    if step.days != 0 {
        let days = i64::from(step.days).saturating_mul(DAY_MICROS);
        time = zone.instant(in_range(zone.local(time)?.checked_add(days))?)?;
    }
    in_range(time.checked_add(step.nanoseconds / 1000))
}

/// Follows PostgreSQL's `interval_mul`: a fraction of a month has 30 days, and one of a day 24 hours.
pub(super) fn scaled(
    value: IntervalMonthDayNano,
    scale: impl Fn(f64) -> f64,
) -> Result<IntervalMonthDayNano, Error> {
    let [months, days, micros] = parts(value).map(|part| scale(part as f64));
    if !(months + days + micros).is_finite() {
        return interval(i128::MAX, 0, 0);
    }
    let rounded = |part: f64| (part * 1e6).round_ties_even() / 1e6;
    let month_days = rounded(months.fract() * 30.0);
    let seconds = rounded((days.fract() + month_days - month_days.trunc()) * 86_400.0);
    let days = days.trunc() + month_days.trunc() + (seconds / 86_400.0).trunc();
    let micros = (micros + seconds % 86_400.0 * 1e6).round_ties_even();
    interval(months as i128, days as i128, micros as i128)
}

/// Returns the ticks of an argument, or the digits of a decimal without its point.
fn unscaled(args: &Arguments<'_>, index: usize) -> Result<Int64Array> {
    let column = args.column(index)?;
    if !column.data_type().is_decimal() {
        return args.ticks(index);
    }
    let too_long = || {
        let instead = "cast its numbers to a type such as numeric(18, 2)";
        unsupported("a series of numbers with more than 18 digits", instead)
    };
    let decimals = column.as_primitive_opt::<Decimal128Type>();
    let digits = |value: i128| i64::try_from(value).map_err(|_| too_long());
    Ok(decimals.ok_or_else(too_long)?.try_unary(digits)?)
}

fn series(
    args: &Arguments<'_>,
    length: impl Fn(usize) -> i128,
    mut next: impl FnMut(usize, i64) -> Result<Option<i64>, Error>,
) -> Result<ArrayRef> {
    let DataType::List(item) = args.result else {
        return internal_err!("a series is no {}", args.result);
    };
    let [firsts, lasts] = [unscaled(args, 0)?, unscaled(args, 1)?];
    let mut elements = Vec::new();
    let counts: Vec<Option<usize>> = args.strict(|row| {
        let direction = length(row).cmp(&0);
        if direction.is_eq() {
            return Err(zero_step());
        }
        let before = elements.len();
        let mut value = Some(firsts.value(row));
        while let Some(element) = value.filter(|it| it.cmp(&lasts.value(row)) != direction) {
            if elements.len() == SERIES_ELEMENTS_MAX {
                return Err(SqlState::OutOfRange.error(format!(
                    "a series has more than {SERIES_ELEMENTS_MAX} elements; use a larger step"
                )));
            }
            elements.push(element);
            value = next(row, element)?;
        }
        Ok(elements.len() - before)
    })?;
    let elements = Int64Array::from(elements);
    let elements: ArrayRef = match item.data_type() {
        DataType::Decimal128(..) => {
            let digits = elements.unary::<_, Decimal128Type>(i128::from);
            Arc::new(digits.with_data_type(item.data_type().clone()))
        }
        layout => cast(&elements, layout)?,
    };
    Ok(Arc::new(ListArray::try_new(
        item.clone(),
        OffsetBuffer::from_lengths(counts.iter().map(|count| count.unwrap_or(0))),
        elements,
        Some(NullBuffer::from_iter(counts.iter().map(Option::is_some))),
    )?))
}
