//! PostgreSQL's functions that search and split text by regular expressions, and `make_timestamp`.

use super::by_row::Type::{Float, Integer, Text};
use super::by_row::{Definition, Row, field, invalid, list, text_field, text_list, texts_field};
use crate::Error;
use arrow::array::{ListBuilder, StringBuilder};
use arrow::datatypes::{DataType, TimeUnit};
use chrono::NaiveDate;
use datafusion::common::ScalarValue;
use regex::Regex;
use std::sync::Arc;

type Answer = Result<Option<ScalarValue>, Error>;

/// Flink's function, in whose patterns a dot does not match a newline.
pub(super) const EXTRACT: &str = "regexp_extract";

const SPLIT: Definition = Definition {
    name: "regexp_split_to_array",
    usage: "text, pattern [, flags]",
    arguments: &[Text, Text, Text],
    required: 2,
    returns: texts_field,
    body: split,
};

pub(super) const ALL: [Definition; 7] = [
    SPLIT,
    Definition {
        name: "regexp_split_to_table",
        ..SPLIT
    },
    Definition {
        name: "regexp_matches",
        returns: || field(DataType::List(texts_field())),
        body: all_matches,
        ..SPLIT
    },
    Definition {
        name: "regexp_substring",
        usage: "text, pattern",
        arguments: &[Text, Text],
        returns: text_field,
        body: substring,
        ..SPLIT
    },
    Definition {
        name: "regexp_substr",
        usage: "text, pattern [, start [, n [, flags [, group]]]]",
        arguments: &[Text, Text, Integer, Integer, Text, Integer],
        returns: text_field,
        body: nth_match,
        ..SPLIT
    },
    Definition {
        name: EXTRACT,
        usage: "text, pattern [, group]",
        arguments: &[Text, Text, Integer],
        returns: text_field,
        body: extract,
        ..SPLIT
    },
    Definition {
        name: "make_timestamp",
        usage: "year, month, day, hour, minute, seconds",
        arguments: &[Integer, Integer, Integer, Integer, Integer, Float],
        required: 6,
        returns: || field(DataType::Timestamp(TimeUnit::Microsecond, None)),
        body: make_timestamp,
    },
];

/// Returns the pattern, which is the second argument.
fn regex<'a>(row: &'a mut Row<'_>, flags: &str) -> Result<&'a Regex, Error> {
    let name = row.name;
    let mut case = "";
    for flag in flags.chars() {
        match flag {
            'i' => case = "i",
            'c' => case = "",
            'g' if name == "regexp_matches" => {}
            _ => {
                return Err(invalid(format!(
                    "{name} has no flag {flag:?}; leave it out"
                )));
            }
        }
    }
    let pattern = row.text(1);
    let dot = if name == EXTRACT { "-s" } else { "s" };
    let source = format!("(?{case}{dot}){pattern}");
    let compiled = match row.regex.take().filter(|(last, _)| *last == source) {
        Some((_, regex)) => regex,
        None => Regex::new(&source).map_err(|error| {
            let error = error.to_string();
            let cause = error.rsplit("error: ").next().unwrap_or_default();
            let pattern = pattern.trim_start_matches("(?s)");
            invalid(format!(
                "the regular expression {pattern:?} is invalid: {cause}"
            ))
        })?,
    };
    Ok(&row.regex.insert((source, compiled)).1)
}

/// An empty match does not split at either end, or right after another match.
fn split(row: &mut Row<'_>) -> Answer {
    let text = row.text(0);
    let flags = row.text(2);
    let mut parts = Vec::new();
    let mut start = 0;
    for found in regex(row, flags)?.find_iter(text) {
        if !found.is_empty() || (found.start() > start && found.start() < text.len()) {
            parts.push(Some(&text[start..found.start()]));
            start = found.end();
        }
    }
    parts.push(Some(&text[start..]));
    Ok(Some(text_list(parts)))
}

fn all_matches(row: &mut Row<'_>) -> Answer {
    let text = row.text(0);
    let flags = row.text(2);
    let regex = regex(row, flags)?;
    let count = if flags.contains('g') { usize::MAX } else { 1 };
    let mut matches = ListBuilder::new(StringBuilder::new());
    let mut from = Some(0);
    // Unlike `captures_iter`, PostgreSQL also finds an empty match right after another match.
    for _ in 0..count {
        let Some(groups) = from.and_then(|from| regex.captures_at(text, from)) else {
            break;
        };
        let wanted = groups.iter().skip(usize::from(groups.len() > 1));
        matches.append_value(wanted.map(|one| one.map(|one| one.as_str())));
        let whole = groups.get_match();
        from = if whole.is_empty() {
            text[whole.end()..]
                .chars()
                .next()
                .map(|next| whole.end() + next.len_utf8())
        } else {
            Some(whole.end())
        };
    }
    Ok(Some(list(Arc::new(matches.finish()))))
}

/// `substring(text FROM pattern)` returns the first group, if the pattern has one.
fn substring(row: &mut Row<'_>) -> Answer {
    let text = row.text(0);
    let groups = regex(row, "")?.captures(text);
    let found = groups.and_then(|groups| groups.get(usize::from(groups.len() > 1)));
    Ok(found.map(|found| found.as_str().into()))
}

fn extract(row: &mut Row<'_>) -> Answer {
    let text = row.text(0);
    let group = usize::try_from(row.integer(2).unwrap_or(0)).ok();
    let groups = regex(row, "")?.captures(text);
    let found = groups.and_then(|groups| groups.get(group?));
    Ok(found.map(|found| found.as_str().into()))
}

fn nth_match(row: &mut Row<'_>) -> Answer {
    let at_least = |index: usize, least: i64| {
        let value = row.integer(index).unwrap_or(least);
        usize::try_from(value.saturating_sub(least)).map_err(|_| {
            let position = index + 1;
            invalid(format!(
                "argument {position} of regexp_substr is {value}; expected at least {least}"
            ))
        })
    };
    let [start, skipped, group] = [at_least(2, 1)?, at_least(3, 1)?, at_least(5, 0)?];
    let text = row.text(0);
    let flags = row.text(4);
    let regex = regex(row, flags)?;
    let mut starts = text.char_indices().map(|(at, _)| at).chain([text.len()]);
    let mut groups = starts
        .nth(start)
        .and_then(|from| regex.captures_at(text, from));
    for _ in 0..skipped {
        let Some(whole) = groups.as_ref().map(regex::Captures::get_match) else {
            break;
        };
        let next = text[whole.end()..].chars().next().map(char::len_utf8);
        let step = if whole.is_empty() { next } else { Some(0) };
        groups = step.and_then(|step| regex.captures_at(text, whole.end() + step));
    }
    // A pattern without groups counts as its own first group.
    let group = if regex.captures_len() == 1 && group == 1 {
        0
    } else {
        group
    };
    let found = groups.and_then(|groups| groups.get(group));
    Ok(found.map(|found| found.as_str().into()))
}

fn make_timestamp(row: &mut Row<'_>) -> Answer {
    let [year, month, day, hour, minute] =
        [0, 1, 2, 3, 4].map(|at| row.integer(at).unwrap_or_default());
    let seconds = row.float(5).unwrap_or_default();
    let micros = || {
        let year = i32::try_from(year).ok().filter(|year| *year > 0)?;
        let date = NaiveDate::from_ymd_opt(year, month.try_into().ok()?, day.try_into().ok()?)?;
        let is_valid = (0..=24).contains(&hour)
            && (0..60).contains(&minute)
            && (0.0..=60.0).contains(&seconds);
        let time =
            is_valid.then(|| (hour * 60 + minute) * 60_000_000 + (seconds * 1e6).round() as i64);
        let midnight = date.and_hms_opt(0, 0, 0)?.and_utc().timestamp_micros();
        Some(midnight + time.filter(|time| *time <= 86_400_000_000)?)
    };
    let micros = micros().ok_or_else(|| {
        invalid(format!(
            "{year}-{month}-{day} {hour}:{minute}:{seconds} is not a valid date and time"
        ))
    })?;
    Ok(Some(ScalarValue::TimestampMicrosecond(Some(micros), None)))
}
