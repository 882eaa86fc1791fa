//! The times at which a schedule fires. All times are seconds since 1970.

use crate::error::Error;
use chrono::{DateTime, LocalResult, NaiveDateTime, TimeZone};
use chrono_tz::Tz;
use croner::parser::{CronParser, FixedTimeRule};
use croner::{Cron, JobType};

const EXPRESSION_BYTES_MAX: usize = 256;
const DAY: i64 = 86_400;
const UNITS: [(&str, i64); 4] = [("second", 1), ("minute", 60), ("hour", 3_600), ("day", DAY)];
/// Smallest change of the clocks in any time zone.
const CLOCK_CHANGE_MIN: usize = 1_800;

/// A parsed schedule expression.
#[derive(Debug, Clone)]
pub enum Timetable {
    /// Seconds between two firings.
    Rate(i64),
    Cron(Box<Cron>, Tz),
    /// The only firing.
    At(i64),
}

impl Timetable {
    /// Parses EventBridge's `rate(...)`, `cron(...)` or `at(...)`, or the five fields of a crontab.
    ///
    /// # Errors
    /// [`Error::Expression`], [`Error::TimeZone`].
    pub fn parse(expression: &str, zone: &str) -> Result<Self, Error> {
        let zone: Tz = zone.parse().map_err(|_| Error::TimeZone {
            zone: zone.to_owned(),
        })?;
        let within = |opening: &str| expression.trim().strip_prefix(opening)?.strip_suffix(')');
        let in_zone = |cron| Self::Cron(Box::new(cron), zone);
        let parsed = match (within("rate("), within("cron("), within("at(")) {
            _ if expression.len() > EXPRESSION_BYTES_MAX || !expression.is_ascii() => Err(format!(
                "it must have at most {EXPRESSION_BYTES_MAX} ASCII characters"
            )),
            (Some(rate), _, _) => interval(rate).map(Self::Rate).ok_or_else(|| {
                "a rate is a whole number above 0 of seconds, minutes, hours or days".to_owned()
            }),
            (_, Some(fields), _) => cron(fields, true).map(in_zone),
            (_, _, Some(time)) => instant(time, zone).map(Self::At),
            _ => cron(expression, false).map(in_zone),
        };
        parsed.map_err(|problem| Error::Expression {
            expression: expression.to_owned(),
            problem,
        })
    }

    /// Returns the start of a schedule that first runs at `now`. A single firing is made up.
    #[must_use]
    pub fn start(&self, now: i64) -> i64 {
        match self {
            Self::At(time) => now.min(time - 1),
            Self::Rate(_) | Self::Cron(..) => now,
        }
    }

    /// Returns the first firing after `last`, which is a firing or the start of the schedule.
    #[must_use]
    pub fn next(&self, last: i64) -> Option<i64> {
        match self {
            Self::Rate(interval) => last.checked_add(*interval),
            Self::At(time) => Some(*time).filter(|time| *time > last),
            Self::Cron(cron, zone) => {
                let last = zone.timestamp_opt(last, 0).single()?;
                Some(cron.find_next_occurrence(&last, false).ok()?.timestamp())
            }
        }
    }

    /// Returns the last firing up to `now`, given the earlier firing `first`.
    #[must_use]
    pub fn latest(&self, first: i64, now: i64) -> i64 {
        match self {
            Self::Rate(interval) => now - (now - first) % interval,
            Self::At(_) => first,
            Self::Cron(cron, zone) => {
                let local = zone.timestamp_opt(now, 0).single();
                let found = local.and_then(|now| cron.find_previous_occurrence(&now, true).ok());
                found.map_or(now, |time| time.timestamp().max(first))
            }
        }
    }

    /// Describes the firings of the next year whose local time occurs twice or never.
    #[must_use]
    pub fn warnings(&self, now: i64) -> Vec<String> {
        let Self::Cron(cron, zone) = self else {
            return Vec::new();
        };
        if cron.determine_job_type() != JobType::FixedTime {
            return Vec::new();
        }
        // UTC stands for the wall clock here, because it has every time exactly once.
        let warning = |wall: i64| {
            let wall = DateTime::from_timestamp(wall, 0)?;
            if zone
                .from_local_datetime(&wall.naive_utc())
                .single()
                .is_some()
            {
                return None;
            }
            let local = cron.find_next_occurrence(&wall, true).ok()?.naive_utc();
            let outcome = match zone.from_local_datetime(&local) {
                LocalResult::Single(_) => return None,
                LocalResult::Ambiguous(..) => {
                    "occurs twice: the schedule fires only the first time"
                }
                LocalResult::None => {
                    "does not occur: the schedule fires when the clocks have changed"
                }
            };
            Some(format!("{local} in {zone} {outcome}"))
        };
        let year = (now - now % DAY..now + 366 * DAY).step_by(CLOCK_CHANGE_MIN);
        let mut warnings: Vec<String> = year.filter_map(warning).collect();
        warnings.dedup();
        warnings
    }
}

fn interval(rate: &str) -> Option<i64> {
    let (count, unit) = rate.split_once(' ')?;
    let count = count.parse::<u32>().ok().filter(|count| *count > 0)?;
    let unit = unit.strip_suffix('s').unwrap_or(unit);
    let (_, seconds) = UNITS.into_iter().find(|(name, _)| *name == unit)?;
    Some(i64::from(count) * seconds)
}

/// Parses a local time. If it occurs twice, the first one counts.
fn instant(time: &str, zone: Tz) -> Result<i64, String> {
    if let Ok(exact) = DateTime::parse_from_rfc3339(time)
        && exact.timestamp_subsec_nanos() == 0
    {
        let conflict =
            || format!("it has an offset, and the time zone is {zone}: leave out one of them");
        return (zone == Tz::UTC)
            .then_some(exact.timestamp())
            .ok_or_else(conflict);
    }
    let local = NaiveDateTime::parse_from_str(time, "%Y-%m-%dT%H:%M:%S")
        .map_err(|_| "it needs a date that exists and a time with whole seconds".to_owned())?;
    let first = zone.from_local_datetime(&local).earliest();
    let first = first.ok_or_else(|| format!("{local} does not occur in {zone}"))?;
    Ok(first.timestamp())
}

/// EventBridge has a sixth field for the year, and counts the days of the week from Sunday = 1.
fn cron(fields: &str, is_eventbridge: bool) -> Result<Cron, String> {
    let expected = if is_eventbridge { 6 } else { 5 };
    let mut fields: Vec<String> = fields.split_whitespace().map(str::to_owned).collect();
    let found = fields.len();
    if found != expected {
        return Err(format!("it has {found} fields instead of {expected}"));
    }
    fields[1] = Vec::from_iter(fields[1].split(',').map(split_at_midnight)).join(",");
    let parser = CronParser::builder()
        .alternative_weekdays(is_eventbridge)
        .sloppy_ranges(true)
        .fixed_time_rule(FixedTimeRule::NoWildcard)
        .build();
    parser
        .parse(&format!("0 {}", fields.join(" ")))
        .map_err(|error| error.to_string())
}

/// Splits a range of hours such as `20-2`, which EventBridge allows.
fn split_at_midnight(hours: &str) -> String {
    match hours
        .split_once('-')
        .map(|(from, to)| (from.parse::<u8>(), to.parse::<u8>()))
    {
        Some((Ok(from), Ok(to))) if from > to => format!("{from}-23,0-{to}"),
        _ => hours.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a time of 2027 in UTC.
    fn at(time: &str) -> i64 {
        DateTime::parse_from_rfc3339(&format!("2027-{time}:00Z"))
            .unwrap()
            .timestamp()
    }

    fn berlin(expression: &str) -> Timetable {
        Timetable::parse(expression, "Europe/Berlin").unwrap()
    }

    #[test]
    fn firings_follow_the_local_time() {
        for (expression, times) in [
            (
                "rate(2 hours)",
                ["01-01T00:07", "01-01T02:07", "01-01T04:07"],
            ),
            ("0 9 * * 1", ["01-01T00:00", "01-04T08:00", "01-11T08:00"]),
            (
                "cron(0 9 ? * 1 *)",
                ["01-01T00:00", "01-03T08:00", "01-10T08:00"],
            ),
            (
                "cron(0/30 9 ? * MON-FRI *)",
                ["01-01T08:00", "01-01T08:30", "01-04T08:00"],
            ),
            (
                "cron(0 9 ? * 6L 2027)",
                ["01-01T00:00", "01-29T08:00", "02-26T08:00"],
            ),
            (
                "cron(0 9 ? * 3#2 *)",
                ["01-01T00:00", "01-12T08:00", "02-09T08:00"],
            ),
            (
                "cron(0/30 20-2 ? * * *)",
                ["01-01T01:00", "01-01T01:30", "01-01T19:00"],
            ),
            // 02:30 does not occur on 28 March, and occurs twice on 31 October.
            ("30 2 * * *", ["03-27T01:30", "03-28T01:00", "03-29T00:30"]),
            ("30 2 * * *", ["10-30T00:30", "10-31T00:30", "11-01T01:30"]),
            ("30 * * * *", ["10-31T00:30", "10-31T01:30", "10-31T02:30"]),
        ] {
            let timetable = berlin(expression);
            let [start, first, second] = times.map(at);
            assert_eq!(timetable.next(start), Some(first), "{expression}");
            assert_eq!(timetable.next(first), Some(second), "{expression}");
            assert_eq!(timetable.latest(first, second + 70), second, "{expression}");
        }
    }

    #[test]
    fn only_times_that_occur_twice_or_never_get_a_warning() {
        let warnings = |expression| berlin(expression).warnings(at("01-01T00:00"));
        let found = warnings("30 2 * * *");
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].starts_with("2027-03-28 02:30:00 in Europe/Berlin does not occur"));
        assert!(found[1].starts_with("2027-10-31 02:30:00 in Europe/Berlin occurs twice"));
        assert!(warnings("30 3 * * *").is_empty() && warnings("30 2 * * MON").is_empty());
    }

    #[test]
    fn a_single_time_fires_once_even_if_it_starts_late() {
        let due = at("03-01T08:00");
        let once = berlin("at(2027-03-01T09:00:00)");
        for now in [due - 5, due, due + 9999] {
            assert_eq!(once.next(once.start(now)), Some(due));
        }
        assert_eq!(once.next(once.latest(due, due + 9999)), None);
        assert_eq!(
            berlin("at(2027-10-31T02:30:00)").next(0),
            Some(at("10-31T00:30"))
        );
        assert!(Timetable::parse("at(2027-03-28T02:30:00)", "Europe/Berlin").is_err());
    }

    #[test]
    fn invalid_expressions_are_refused() {
        for expression in [
            "",
            "rate(0 days)",
            "rate(1 week)",
            "61 * * * *",
            "*/0 * * * *",
            "* * * * * *",
            "cron(* * * * *)",
            "at(2027-03-01)",
            "at(2027-02-30T09:00:00)",
            "at(2027-03-01T09:00:00.5Z)",
        ] {
            assert!(Timetable::parse(expression, "UTC").is_err(), "{expression}");
        }
    }
}
