//! Reads the arguments of the kernels on times, and builds their results. A *tick* is the integer
//! that holds a value: a day of a date, or a microsecond of a time or timestamp.

use super::kernel::Arguments;
use super::time_zone::Zone;
use crate::value_text::DAY_MICROS;
use crate::{Error, SqlState};
use arrow::array::{
    Array, ArrayRef, AsArray, Int64Array, IntervalMonthDayNanoArray, PrimitiveArray, StringArray,
};
use arrow::buffer::NullBuffer;
use arrow::compute::cast;
use arrow::datatypes::{ArrowPrimitiveType, DataType, IntervalMonthDayNano};
use chrono::{DateTime, NaiveDate, NaiveDateTime};
use datafusion::common::Result;
use datafusion::logical_expr::ColumnarValue;
use std::sync::Arc;

pub(crate) const SECOND_MICROS: i64 = 1_000_000;
pub(crate) const MINUTE_MICROS: i64 = 60 * SECOND_MICROS;
pub(crate) const HOUR_MICROS: i64 = 60 * MINUTE_MICROS;

/// An argument of texts, such as units, that are parsed again only when they change.
pub(super) struct Parsed<T> {
    texts: StringArray,
    parse: fn(&str) -> Result<T, Error>,
    last: Option<(usize, T)>,
}

impl<T> Parsed<T> {
    pub(super) fn get(&mut self, row: usize) -> Result<&T, Error> {
        let row = row.min(self.texts.len() - 1);
        let text = self.texts.value(row);
        let last = match self.last.take() {
            Some(last) if last.0 == row || self.texts.value(last.0) == text => last,
            _ => (row, (self.parse)(text)?),
        };
        Ok(&self.last.insert(last).1)
    }
}

impl Arguments<'_> {
    pub(super) fn ticks(&self, index: usize) -> Result<Int64Array> {
        let ticks = cast(&self.column(index)?, &DataType::Int64)?;
        Ok(ticks.as_primitive().clone())
    }

    pub(super) fn primitives<T: ArrowPrimitiveType>(&self, at: usize) -> Result<PrimitiveArray<T>> {
        Ok(self.column(at)?.as_primitive().clone())
    }

    pub(super) fn intervals(&self, index: usize) -> Result<IntervalMonthDayNanoArray> {
        self.primitives(index)
    }

    pub(super) fn parsed<T>(
        &self,
        index: usize,
        parse: fn(&str) -> Result<T, Error>,
    ) -> Result<Parsed<T>> {
        Ok(Parsed {
            texts: self.values[index].to_array(1)?.as_string().clone(),
            parse,
            last: None,
        })
    }

    /// Returns the zones of an optional argument, whose default is UTC.
    pub(super) fn zones(&self, index: usize) -> Result<Parsed<Zone>> {
        if index < self.values.len() {
            return self.parsed(index, Zone::named);
        }
        Ok(Parsed {
            texts: vec!["UTC"].into(),
            parse: Zone::named,
            last: None,
        })
    }

    /// Computes the rows in which no argument is null. The others are null.
    pub(super) fn strict<T, A: FromIterator<Option<T>>>(
        &self,
        mut compute: impl FnMut(usize) -> Result<T, Error>,
    ) -> Result<A> {
        let nulls = self.values.iter().fold(None, |all, value| {
            let own = match value {
                ColumnarValue::Array(column) => column.logical_nulls(),
                ColumnarValue::Scalar(one) => {
                    one.is_null().then(|| NullBuffer::new_null(self.rows))
                }
            };
            NullBuffer::union(all.as_ref(), own.as_ref())
        });
        let is_valid = |row: usize| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
        let rows = (0..self.rows).map(|row| is_valid(row).then(|| compute(row)).transpose());
        Ok(rows.collect::<Result<A, Error>>()?)
    }

    /// Like [`Self::strict`], for the ticks of the result.
    pub(super) fn strict_ticks(
        &self,
        compute: impl FnMut(usize) -> Result<i64, Error>,
    ) -> Result<ArrayRef> {
        Ok(cast(&self.strict::<_, Int64Array>(compute)?, self.result)?)
    }

    pub(super) fn strict_intervals(
        &self,
        compute: impl FnMut(usize) -> Result<IntervalMonthDayNano, Error>,
    ) -> Result<ArrayRef> {
        Ok(Arc::new(
            self.strict::<_, IntervalMonthDayNanoArray>(compute)?,
        ))
    }
}

pub(super) fn out_of_range() -> Error {
    SqlState::DatetimeOverflow
        .error("a date or timestamp is out of range; expected a year up to 262142")
}

pub(super) fn calendar(micros: i64) -> Result<NaiveDateTime, Error> {
    let time = DateTime::from_timestamp_micros(micros);
    Ok(time.ok_or_else(out_of_range)?.naive_utc())
}

/// Returns the result of a checked operation, if it is a timestamp that the calendar has.
pub(super) fn in_range(micros: Option<i64>) -> Result<i64, Error> {
    const FIRST: i64 = NaiveDateTime::MIN.and_utc().timestamp_micros();
    const LAST: i64 = NaiveDateTime::MAX.and_utc().timestamp_micros();
    (micros.filter(|micros| (FIRST..=LAST).contains(micros))).ok_or_else(out_of_range)
}

pub(super) fn midnight(date: NaiveDate) -> i64 {
    i64::from(date.to_epoch_days()) * DAY_MICROS
}

pub(super) fn interval(
    months: i128,
    days: i128,
    micros: i128,
) -> Result<IntervalMonthDayNano, Error> {
    let nanos = micros.saturating_mul(1000);
    match (months.try_into(), days.try_into(), nanos.try_into()) {
        (Ok(months), Ok(days), Ok(nanos)) => Ok(IntervalMonthDayNano::new(months, days, nanos)),
        _ => Err(SqlState::DatetimeOverflow.error(
            "an interval is out of range; its months and days have 32 bits, and its time at most 2562047 hours",
        )),
    }
}

/// Returns the months, days and microseconds of an interval.
pub(super) fn parts(interval: IntervalMonthDayNano) -> [i128; 3] {
    let micros = interval.nanoseconds / 1000;
    [interval.months.into(), interval.days.into(), micros.into()]
}

/// Returns the length by which PostgreSQL compares intervals, in which a month has 30 days.
pub(super) fn interval_micros(interval: IntervalMonthDayNano) -> i128 {
    let [months, days, micros] = parts(interval);
    (months * 30 + days) * i128::from(DAY_MICROS) + micros
}
