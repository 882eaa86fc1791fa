//! `age(later, earlier)`: the difference of two times in years, months, days and microseconds, as
//! in PostgreSQL.

use crate::Error;
use arrow::array::{AsArray, IntervalMonthDayNanoBuilder};
use arrow::datatypes::{
    DataType, IntervalMonthDayNano, IntervalUnit, TimeUnit, TimestampMicrosecondType,
};
use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, Timelike};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility,
};
use std::sync::Arc;

const DAY_MICROS: i64 = 86_400_000_000;

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Age {
    signature: Signature,
}

impl Age {
    pub(super) fn new() -> Self {
        Self {
            signature: Signature::user_defined(Volatility::Immutable),
        }
    }
}

impl ScalarUDFImpl for Age {
    fn name(&self) -> &'static str {
        "age"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let is_time = |given: &DataType| {
            matches!(
                given,
                DataType::Timestamp(..) | DataType::Date32 | DataType::Date64 | DataType::Null
            ) || given.is_string()
        };
        if types.is_empty() || types.len() > 2 || !types.iter().all(is_time) {
            let reason =
                "age takes one or two times, for example age(now(), _timestamp)".to_owned();
            return Err(Error::Invalid { reason }.into());
        }
        Ok(vec![
            DataType::Timestamp(TimeUnit::Microsecond, None);
            types.len()
        ])
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Interval(IntervalUnit::MonthDayNano))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_scalar = args
            .args
            .iter()
            .all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        // A rewrite adds the current date to calls with one argument.
        let [later, earlier] = arrays.as_slice() else {
            return Err(Error::Internal {
                reason: "age has two arguments".to_owned(),
            }
            .into());
        };
        let later = later.as_primitive::<TimestampMicrosecondType>();
        let earlier = earlier.as_primitive::<TimestampMicrosecondType>();
        let mut ages = IntervalMonthDayNanoBuilder::with_capacity(later.len());
        for (later, earlier) in later.iter().zip(earlier) {
            let moment = |micros: Option<i64>| {
                DateTime::from_timestamp_micros(micros?).map(|moment| moment.naive_utc())
            };
            ages.append_option(
                moment(later)
                    .zip(moment(earlier))
                    .map(|(later, earlier)| between(later, earlier)),
            );
        }
        let ages = ages.finish();
        Ok(if is_scalar {
            ColumnarValue::Scalar(ScalarValue::try_from_array(&ages, 0)?)
        } else {
            ColumnarValue::Array(Arc::new(ages))
        })
    }
}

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
        days += days_in_month(earlier);
        months -= 1;
    }
    IntervalMonthDayNano::new(months, days, rest * 1_000)
}

fn days_in_month(time: NaiveDateTime) -> i32 {
    let (year, month) = if time.month() == 12 {
        (time.year() + 1, 1)
    } else {
        (time.year(), time.month() + 1)
    };
    let last = NaiveDate::from_ymd_opt(year, month, 1).and_then(|first| first.pred_opt());
    last.map_or(30, |last| last.day().cast_signed())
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
