//! `age(later, earlier)`: the difference of two times in years, months, days and microseconds, as
//! in PostgreSQL.

use super::kernel::Kernel;
use super::time_rows::calendar;
use crate::value_text::DAY_MICROS;
use arrow::datatypes::IntervalMonthDayNano;
use chrono::{Datelike, NaiveDateTime, Timelike};

pub(crate) static AGE: Kernel = Kernel {
    name: "age",
    body: |args| {
        let [later, earlier] = [args.ticks(0)?, args.ticks(1)?];
        args.strict_intervals(|row| {
            Ok(between(
                calendar(later.value(row))?,
                calendar(earlier.value(row))?,
            ))
        })
    },
};

/// Returns the difference. A borrowed month has the length of the month in which the earlier time
/// is.
fn between(later: NaiveDateTime, earlier: NaiveDateTime) -> IntervalMonthDayNano {
    if later < earlier {
        let IntervalMonthDayNano {
            months,
            days,
            nanoseconds,
        } = between(earlier, later);
        return IntervalMonthDayNano::new(-months, -days, -nanoseconds);
    }
    let micros = |time: NaiveDateTime| {
        i64::from(time.num_seconds_from_midnight()) * 1_000_000
            + i64::from(time.nanosecond() / 1_000)
    };
    let months_of = |time: NaiveDateTime| time.year() * 12 + time.month0().cast_signed();
    let mut months = months_of(later) - months_of(earlier);
    let mut days = later.day().cast_signed() - earlier.day().cast_signed();
    let mut rest = micros(later) - micros(earlier);
    if rest < 0 {
        rest += DAY_MICROS;
        days -= 1;
    }
    if days < 0 {
        days += i32::from(earlier.num_days_in_month());
        months -= 1;
    }
    IntervalMonthDayNano::new(months, days, rest * 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_matches_postgresql() {
        let time = |text: &str| NaiveDateTime::parse_from_str(text, "%Y-%m-%d %H:%M:%S").unwrap();
        let hour = 3_600_000_000_000;
        for (later, earlier, months, days, nanoseconds) in [
            (
                "2001-04-10 00:00:00",
                "1957-06-13 00:00:00",
                43 * 12 + 9,
                27,
                0,
            ),
            (
                "2024-03-01 00:00:00",
                "2024-02-01 12:00:00",
                0,
                28,
                12 * hour,
            ),
            ("2024-03-01 00:00:00", "2024-01-31 00:00:00", 1, 1, 0),
            ("2024-01-31 00:00:00", "2024-03-01 00:00:00", -1, -1, 0),
            ("2024-01-01 01:00:00", "2024-01-01 00:00:00", 0, 0, hour),
        ] {
            let expected = IntervalMonthDayNano::new(months, days, nanoseconds);
            assert_eq!(
                between(time(later), time(earlier)),
                expected,
                "{later} - {earlier}"
            );
        }
    }
}
