//! `to_char`, `to_date` and `to_timestamp` with PostgreSQL's templates.

use super::kernel::{Arguments, Kernel};
use super::template::Template;
use super::time_rows::{calendar, out_of_range};
use super::time_zone::{Zone, with_rules};
use crate::value_text::DAY_MICROS;
use crate::{Error, SqlState};
use arrow::array::{ArrayRef, AsArray, StringArray};
use arrow::datatypes::DataType;
use chrono::{FixedOffset, TimeZone};
use datafusion::common::Result;
use std::fmt::Write;
use std::sync::Arc;

pub(super) const KERNELS: &[&Kernel] = &[&TO_CHAR, &INTERVAL_TO_CHAR, &READ_TIME];

/// `to_char(time, template, zone)`. A template with a percent sign is in chrono's format.
pub(crate) static TO_CHAR: Kernel = Kernel {
    name: "to_char",
    body: write,
};

pub(crate) static INTERVAL_TO_CHAR: Kernel = Kernel {
    name: "interval_to_char",
    body: |args| {
        let intervals = args.intervals(0)?;
        let mut templates = args.parsed(1, |text| Ok((text.is_empty(), Template::parse(text))))?;
        let texts: Vec<Option<Option<String>>> = args.strict(|row| {
            let (is_empty, template) = templates.get(row)?;
            Ok((!*is_empty).then_some(template.write_interval(intervals.value(row))?))
        })?;
        let texts = texts.into_iter().map(Option::flatten);
        Ok(Arc::new(StringArray::from_iter(texts)))
    },
};

/// `read_time(text, template, zone)` returns a date or an instant. The zone is optional.
pub(crate) static READ_TIME: Kernel = Kernel {
    name: "read_time",
    body: |args| {
        let texts = args.column(0)?;
        let texts = texts.as_string::<i32>();
        let mut templates = args.parsed(1, Template::readable)?;
        let mut zones = args.zones(2)?;
        args.strict_ticks(|row| {
            let (local, written) = templates.get(row)?.read(texts.value(row))?;
            match args.result {
                DataType::Date32 => Ok(local.div_euclid(DAY_MICROS)),
                _ => written.unwrap_or(*zones.get(row)?).instant(local),
            }
        })
    },
};

fn write(args: &Arguments<'_>) -> Result<ArrayRef> {
    let layout = args.values[0].data_type();
    let times = args.ticks(0)?;
    let mut formats = args.parsed(1, |text| Ok((text.to_owned(), Template::parse(text))))?;
    let mut zones = args.zones(2)?;
    let texts: Vec<Option<Option<String>>> = args.strict(|row| {
        let (format, template) = formats.get(row)?;
        let zone = *zones.get(row)?;
        let time = calendar(times.value(row))?;
        let offset = FixedOffset::east_opt(zone.offset(times.value(row))? as i32);
        let moment = offset.ok_or_else(out_of_range)?.from_utc_datetime(&time);
        let mut text = String::new();
        if format.contains('%') {
            write!(text, "{}", moment.format(format)).map_err(|_| invalid(format))?;
            return Ok(Some(text));
        }
        let name = match (&layout, zone) {
            (_, Zone::Named(zone)) if template.has("TZ") => {
                zone.offset_from_utc_datetime(&with_rules(time)).to_string()
            }
            (DataType::Timestamp(_, Some(_)), _) => "UTC".to_owned(),
            _ => String::new(),
        };
        template.write(&moment, &name, &mut text);
        Ok((!format.is_empty()).then_some(text))
    })?;
    let texts = texts.into_iter().map(Option::flatten);
    Ok(Arc::new(StringArray::from_iter(texts)))
}

fn invalid(format: &str) -> Error {
    SqlState::InvalidDatetime.error(format!(
        "the template {format:?} is not valid; write one such as 'YYYY-MM-DD'"
    ))
}
