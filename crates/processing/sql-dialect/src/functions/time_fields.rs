//! The units of times and intervals: `extract`, `date_trunc` and `date_bin`.

use super::kernel::{Arguments, Kernel};
use super::time_rows::{
    HOUR_MICROS, MINUTE_MICROS, SECOND_MICROS, calendar, in_range, interval, interval_micros,
    midnight, out_of_range, parts,
};
use super::time_zone::Zone;
use crate::statement::unsupported;
use crate::types::Type;
use crate::value_text::DAY_MICROS;
use crate::{Error, SqlState};
use arrow::array::{ArrayRef, Decimal128Array, Float64Array};
use arrow::datatypes::{DataType, IntervalMonthDayNano};
use chrono::{Datelike, NaiveDate};
use datafusion::common::Result;
use std::sync::Arc;

pub(super) const KERNELS: &[&Kernel] = &[&EXTRACT, &TRUNCATE_TIME, &BIN_TIME];

/// `extract(unit, value, zone)` returns a decimal or a float. The zone is optional.
pub(crate) static EXTRACT: Kernel = Kernel {
    name: "extract",
    body: extract,
};

/// `date_trunc` for all units, types and years.
pub(crate) static TRUNCATE_TIME: Kernel = Kernel {
    name: "truncate_time",
    body: |args| {
        let mut units = args.parsed(0, Unit::named)?;
        if matches!(args.result, DataType::Interval(_)) {
            let values = args.intervals(1)?;
            return args
                .strict_intervals(|row| units.get(row)?.truncate_interval(values.value(row)));
        }
        let times = args.ticks(1)?;
        let mut zones = args.zones(2)?;
        args.strict_ticks(|row| units.get(row)?.truncate(times.value(row), *zones.get(row)?))
    },
};

/// `date_bin` for all years, and for strides and origins from columns.
pub(crate) static BIN_TIME: Kernel = Kernel {
    name: "bin_time",
    body: |args| {
        let strides = args.intervals(0)?;
        let times = args.ticks(1)?;
        let origins = args.values.get(2).map(|_| args.ticks(2)).transpose()?;
        args.strict_ticks(|row| {
            let origin = origins.as_ref().map(|origins| origins.value(row));
            bin(strides.value(row), times.value(row), origin)
        })
    },
};

/// Julian day of 1970-01-01.
const JULIAN_1970: i128 = 2_440_588;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Nanosecond,
    Microsecond,
    Millisecond,
    Second,
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Quarter,
    Year,
    Decade,
    Century,
    Millennium,
    Epoch,
    Dow,
    IsoDow,
    Doy,
    IsoYear,
    Julian,
    Timezone,
    TimezoneHour,
    TimezoneMinute,
}

/// The spellings of each unit. Plans have the first.
const UNITS: [(Unit, &str); 23] = [
    (Unit::Nanosecond, "nanosecond nanoseconds"),
    (
        Unit::Microsecond,
        "microsecond microseconds us usec usecs usecond useconds",
    ),
    (
        Unit::Millisecond,
        "millisecond milliseconds ms msec msecs msecond mseconds",
    ),
    (Unit::Second, "second seconds s sec secs"),
    (Unit::Minute, "minute minutes m min mins"),
    (Unit::Hour, "hour hours h hr hrs"),
    (Unit::Day, "day days d"),
    (Unit::Week, "week weeks w"),
    (Unit::Month, "month months mon mons"),
    (Unit::Quarter, "quarter qtr"),
    (Unit::Year, "year years y yr yrs"),
    (Unit::Decade, "decade decades dec decs"),
    (Unit::Century, "century centuries c cent"),
    (Unit::Millennium, "millennium millennia mil mils"),
    (Unit::Epoch, "epoch"),
    (Unit::Dow, "dow"),
    (Unit::IsoDow, "isodow"),
    (Unit::Doy, "doy"),
    (Unit::IsoYear, "isoyear"),
    (Unit::Julian, "julian j"),
    (Unit::Timezone, "timezone"),
    (Unit::TimezoneHour, "timezone_hour"),
    (Unit::TimezoneMinute, "timezone_minute"),
];

/// An exact number: a count, and how many of those make one.
type Fraction = (i128, i64);

impl Unit {
    pub(crate) fn named(name: &str) -> Result<Self, Error> {
        // `extract('day' FROM …)` passes its quotes.
        let name = name.trim_matches(['\'', '"']);
        let has_name = |all: &str| all.split(' ').any(|one| one.eq_ignore_ascii_case(name));
        let found = UNITS.iter().find(|(_, all)| has_name(all));
        found.map(|(unit, _)| *unit).ok_or_else(|| unknown(name))
    }

    pub(crate) fn name(self) -> &'static str {
        let found = UNITS.iter().find(|(unit, _)| *unit == self);
        (found.and_then(|(_, all)| all.split(' ').next())).unwrap_or_default()
    }

    /// Returns the length of a unit from a microsecond to a week.
    pub(crate) const fn micros(self) -> Option<i64> {
        Some(match self {
            Self::Microsecond => 1,
            Self::Millisecond => 1000,
            Self::Second => SECOND_MICROS,
            Self::Minute => MINUTE_MICROS,
            Self::Hour => HOUR_MICROS,
            Self::Day => DAY_MICROS,
            Self::Week => 7 * DAY_MICROS,
            _ => return None,
        })
    }

    /// Returns the length of a unit from a month to a millennium.
    pub(crate) const fn months(self) -> Option<i32> {
        Some(match self {
            Self::Month => 1,
            Self::Quarter => 3,
            Self::Year => 12,
            Self::Decade => 120,
            Self::Century => 1200,
            Self::Millennium => 12_000,
            _ => return None,
        })
    }

    pub(super) fn truncate_interval(
        self,
        value: IntervalMonthDayNano,
    ) -> Result<IntervalMonthDayNano, Error> {
        let [months, days, micros] = parts(value);
        match (self, self.months(), self.micros()) {
            (Self::Week, ..) => Err(self.refused(&Type::Interval)),
            (Self::Day, ..) => interval(months, days, 0),
            (_, Some(step), _) => interval(months - months % i128::from(step), 0, 0),
            (_, _, Some(step)) => interval(months, days, micros - micros % i128::from(step)),
            _ => Err(unknown(self.name())),
        }
    }

    /// Units below a day keep the offset, so that the two hours at the end of daylight saving time
    /// stay apart.
    fn truncate(self, time: i64, zone: Zone) -> Result<i64, Error> {
        let local = zone.local(time)?;
        let date = calendar(local)?.date();
        let start = match (self, self.months(), self.micros()) {
            (Self::Day, ..) => midnight(date),
            (Self::Week, ..) => {
                midnight(date) - i64::from(date.weekday().num_days_from_monday()) * DAY_MICROS
            }
            (_, Some(step), _) => {
                // A century starts with its year 1.
                let first = if step > 120 { 12 } else { 0 };
                first_of_months(date, step, first)?
            }
            (_, _, Some(step)) => return Ok(time - local.rem_euclid(step)),
            _ => return Err(unknown(self.name())),
        };
        zone.instant(start)
    }

    fn of_clock(self, micros: i64) -> Option<Fraction> {
        Some(match self {
            Self::Microsecond | Self::Millisecond | Self::Second => {
                ((micros % MINUTE_MICROS).into(), self.micros()?)
            }
            Self::Minute => ((micros / MINUTE_MICROS % 60).into(), 1),
            Self::Hour => ((micros / HOUR_MICROS).into(), 1),
            _ => return None,
        })
    }

    /// The year before 1 is -1.
    fn of_date(self, date: NaiveDate) -> Option<Fraction> {
        let without_zero = |count: i32| if count > 0 { count } else { count - 1 };
        let period = |years: i32| without_zero((date.year() - 1).div_euclid(years) + 1);
        let count = match self {
            Self::Day => date.day().cast_signed(),
            Self::Week => date.iso_week().week().cast_signed(),
            Self::Month => date.month().cast_signed(),
            Self::Quarter => date.month0().cast_signed() / 3 + 1,
            Self::Year => period(1),
            Self::Decade => date.year().div_euclid(10),
            Self::Century => period(100),
            Self::Millennium => period(1000),
            Self::Dow => date.weekday().num_days_from_sunday().cast_signed(),
            Self::IsoDow => date.weekday().number_from_monday().cast_signed(),
            Self::Doy => date.ordinal().cast_signed(),
            Self::IsoYear => without_zero(date.iso_week().year()),
            _ => return None,
        };
        Some((count.into(), 1))
    }

    /// In the epoch of an interval, a year has 365.25 days.
    fn of_interval(self, value: IntervalMonthDayNano) -> Option<Fraction> {
        let [months, days, _] = parts(value);
        Some(match (self, self.months()) {
            (Self::Epoch, _) => {
                let extra = months / 12 * i128::from(21 * DAY_MICROS / 4);
                (interval_micros(value) + extra, SECOND_MICROS)
            }
            (Self::Day, _) => (days, 1),
            (Self::Month, _) => (months % 12, 1),
            (Self::Quarter, _) => (months % 12 / 3 + 1, 1),
            (_, Some(step)) => (months / i128::from(step), 1),
            _ => return self.of_clock(value.nanoseconds / 1000),
        })
    }

    fn of_ticks(self, ticks: i64, kind: &Type, zone: Zone) -> Result<Option<Fraction>, Error> {
        let time = match kind {
            Type::Date => ticks.checked_mul(DAY_MICROS).ok_or_else(out_of_range)?,
            _ => ticks,
        };
        let offset =
            |unit: i64, count: i64| Ok(Some(((zone.offset(time)? / unit % count).into(), 1)));
        let local = match (self, kind) {
            (Self::Epoch, _) => return Ok(Some((time.into(), SECOND_MICROS))),
            (_, Type::Time) => return Ok(self.of_clock(time)),
            (Self::Timezone, Type::TimestampTz) => return offset(1, i64::MAX),
            (Self::TimezoneHour, Type::TimestampTz) => return offset(3600, i64::MAX),
            (Self::TimezoneMinute, Type::TimestampTz) => return offset(60, 60),
            _ => zone.local(time)?,
        };
        Ok(match self.of_clock(local.rem_euclid(DAY_MICROS)) {
            Some(field) => (*kind != Type::Date).then_some(field),
            None if self == Self::Julian => Some((
                i128::from(local) + JULIAN_1970 * i128::from(DAY_MICROS),
                DAY_MICROS,
            )),
            None => self.of_date(calendar(local)?.date()),
        })
    }

    fn refused(self, kind: &Type) -> Error {
        let what = format!("the unit {} for the type {kind}", self.name());
        unsupported(&what, "use another unit, or cast the value")
    }
}

fn unknown(name: &str) -> Error {
    SqlState::InvalidParameter.error(format!(
        "the unit {name:?} is not known here; expected one such as 'minute', 'day' or 'month'"
    ))
}

fn extract(args: &Arguments<'_>) -> Result<ArrayRef> {
    let mut units = args.parsed(0, Unit::named)?;
    let mut zones = args.zones(2)?;
    let kind = Type::of_layout(&args.values[1].data_type());
    let fractions: Vec<Option<Fraction>> = if kind == Type::Interval {
        let values = args.intervals(1)?;
        args.strict(|row| {
            let unit = *units.get(row)?;
            (unit.of_interval(values.value(row))).ok_or_else(|| unit.refused(&kind))
        })?
    } else {
        let ticks = args.ticks(1)?;
        args.strict(|row| {
            let unit = *units.get(row)?;
            let field = unit.of_ticks(ticks.value(row), &kind, *zones.get(row)?)?;
            field.ok_or_else(|| unit.refused(&kind))
        })?
    };
    let fractions = fractions.into_iter();
    let DataType::Decimal128(_, scale) = args.result else {
        let floats = fractions.map(|one| one.map(|(count, per)| count as f64 / per as f64));
        return Ok(Arc::new(Float64Array::from_iter(floats)));
    };
    let one = 10_i128.pow(scale.unsigned_abs().into());
    let scaled = |(count, per): Fraction| {
        let per = i128::from(per);
        count / per * one + (count % per * one + count.signum() * (per / 2)) / per
    };
    let decimals = Decimal128Array::from_iter(fractions.map(|one| one.map(scaled)));
    Ok(Arc::new(decimals.with_data_type(args.result.clone())))
}

/// Returns the start of a period of `step` months. One such period starts in the month `first`.
fn first_of_months(date: NaiveDate, step: i32, first: i32) -> Result<i64, Error> {
    let months = date.year() * 12 + date.month0().cast_signed();
    let months = months.saturating_sub((months - first).rem_euclid(step));
    let month = months.rem_euclid(12).cast_unsigned() + 1;
    let start = NaiveDate::from_ymd_opt(months.div_euclid(12), month, 1);
    start.map(midnight).ok_or_else(out_of_range)
}

fn bin(stride: IntervalMonthDayNano, time: i64, origin: Option<i64>) -> Result<i64, Error> {
    if let (1.., 0, 0, None) = (stride.months, stride.days, stride.nanoseconds, origin) {
        return first_of_months(calendar(time)?.date(), stride.months, 1970 * 12);
    }
    if stride.months != 0 {
        let what = "date_bin by months with days or an origin";
        return Err(unsupported(what, "use date_trunc"));
    }
    let stride = interval_micros(stride);
    if stride <= 0 {
        let reason = "the stride of date_bin must be greater than zero";
        return Err(SqlState::DatetimeOverflow.error(reason));
    }
    let past = (i128::from(time) - i128::from(origin.unwrap_or(0))).rem_euclid(stride);
    in_range((i128::from(time) - past).try_into().ok())
}
