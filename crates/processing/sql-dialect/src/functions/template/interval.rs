//! Writes an interval or a time of day with a template.

use super::{Part, Template, Value};
use crate::functions::time_rows::{HOUR_MICROS, MINUTE_MICROS, SECOND_MICROS};
use crate::statement::unsupported;
use crate::{Error, SqlState};
use arrow::datatypes::IntervalMonthDayNano;

impl Template {
    pub(in crate::functions) fn write_interval(
        &self,
        interval: IntervalMonthDayNano,
    ) -> Result<String, Error> {
        let mut out = String::new();
        for part in &self.0 {
            match part {
                Part::Text(text) => out.push_str(text),
                Part::Field(field) => field.write(value(field.name, interval)?, "", &mut out),
            }
        }
        Ok(out)
    }
}

/// As in PostgreSQL, hours do not become days, and only some fields are wider with a minus sign.
fn value(name: &str, interval: IntervalMonthDayNano) -> Result<Value, Error> {
    let signed =
        |number: i64, digits: usize| Value::Number(number, digits + usize::from(number < 0));
    let months = i64::from(interval.months);
    let days = i64::from(interval.days);
    let micros = interval.nanoseconds / 1000;
    let hours = micros / HOUR_MICROS;
    let fraction = |digits: u32| {
        let number = micros % SECOND_MICROS / 10_i64.pow(6 - digits);
        Value::Number(number, digits as usize)
    };
    Ok(match name {
        "YYYY" => signed(months / 12, 4),
        "YYY" => signed(months / 12 % 1000, 3),
        "YY" => signed(months / 12 % 100, 2),
        "Y" => signed(months / 12 % 10, 1),
        "MM" => signed(months % 12, 2),
        "DDD" => Value::Number(months * 30 + days, 3),
        "DD" => Value::Number(days, 2),
        "HH24" => signed(hours, 2),
        "HH12" | "HH" if hours % 12 == 0 => Value::Number(12, 2 + usize::from(hours < 0)),
        "HH12" | "HH" => signed(hours % 12, 2),
        "MI" => signed(micros / MINUTE_MICROS % 60, 2),
        "SS" => signed(micros / SECOND_MICROS % 60, 2),
        "SSSS" | "SSSSS" => Value::Number(micros / SECOND_MICROS, 1),
        "FF1" => fraction(1),
        "FF2" => fraction(2),
        "FF3" | "MS" => fraction(3),
        "FF4" => fraction(4),
        "FF5" => fraction(5),
        "FF6" | "US" => fraction(6),
        "AM" | "PM" => Value::Word(if hours % 24 < 12 { "am" } else { "pm" }, 0),
        "A.M." | "P.M." => Value::Word(if hours % 24 < 12 { "a.m." } else { "p.m." }, 0),
        "MONTH" | "MON" | "DAY" | "DY" | "D" | "ID" | "TZ" | "TZH" | "TZM" | "OF" | "AD" | "BC"
        | "A.D." | "B.C." => {
            return Err(SqlState::InvalidDatetime.error(format!(
                "an interval or a time of day has no field {name}; put plain words in double quotes"
            )));
        }
        _ => {
            let what = format!("the field {name} for an interval or a time of day");
            return Err(unsupported(&what, "add the value to a date"));
        }
    })
}
