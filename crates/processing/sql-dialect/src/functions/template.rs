//! PostgreSQL's templates for dates and times, such as `YYYY-MM-DD HH24:MI:SS`.

mod interval;
mod read;

use chrono::{DateTime, Datelike, FixedOffset, Timelike};
use std::fmt::Write as _;

/// Fields of a template. Longer names precede their prefixes.
const FIELDS: [&str; 53] = [
    "Y,YYY", "YYYY", "YYY", "YY", "Y", "IYYY", "IYY", "IY", "IDDD", "IW", "ID", "I", "HH24",
    "HH12", "HH", "MONTH", "MON", "MI", "MM", "MS", "US", "FF1", "FF2", "FF3", "FF4", "FF5", "FF6",
    "SSSSS", "SSSS", "SS", "A.M.", "P.M.", "AM", "PM", "A.D.", "B.C.", "AD", "BC", "DAY", "DDD",
    "DD", "DY", "D", "WW", "W", "CC", "J", "Q", "RM", "TZH", "TZM", "TZ", "OF",
];
pub(super) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
pub(super) const DAYS: [&str; 7] = [
    "Sunday",
    "Monday",
    "Tuesday",
    "Wednesday",
    "Thursday",
    "Friday",
    "Saturday",
];
const ROMAN: [&str; 12] = [
    "I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII",
];
/// Difference in days between the Julian day number and chrono's day number.
const JULIAN: i32 = 1_721_425;

/// A parsed template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Template(Vec<Part>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(String),
    Field(Field),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Field {
    /// Name in [`FIELDS`].
    name: &'static str,
    case: Case,
    /// `FM`: no padding with zeros or spaces.
    is_unpadded: bool,
    /// `TH` or `th`: ordinal suffix.
    ordinal: Option<Case>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Case {
    Upper,
    Lower,
    /// Only the first letter is upper case.
    Title,
}

impl Case {
    /// Returns the case in which `text` spells `upper`.
    fn of(text: &str, upper: &str) -> Option<Self> {
        let title = || {
            upper.chars().take(1).chain(
                upper
                    .chars()
                    .skip(1)
                    .map(|letter| letter.to_ascii_lowercase()),
            )
        };
        if text == upper {
            Some(Self::Upper)
        } else if text == upper.to_ascii_lowercase() {
            Some(Self::Lower)
        } else {
            let is_name = ["MONTH", "MON", "DAY", "DY"].contains(&upper);
            (is_name && text.chars().eq(title())).then_some(Self::Title)
        }
    }

    fn apply(self, text: &str) -> String {
        match self {
            Self::Upper => text.to_ascii_uppercase(),
            Self::Lower => text.to_ascii_lowercase(),
            Self::Title => text.to_owned(),
        }
    }
}

impl Template {
    pub(super) fn parse(text: &str) -> Self {
        let mut pieces = Vec::new();
        let mut rest = text;
        let mut is_unpadded = false;
        while let Some(first) = rest.chars().next() {
            if let Some(after) = rest.strip_prefix("FM").or_else(|| rest.strip_prefix("fm")) {
                (is_unpadded, rest) = (true, after);
                continue;
            }
            if let Some(after) = ["FX", "fx", "TM", "tm"]
                .into_iter()
                .find_map(|prefix| rest.strip_prefix(prefix))
            {
                // `TM` asks for the locale's name of a month or day, which has no padding.
                is_unpadded |= rest.starts_with(['T', 't'])
                    && field(after).is_some_and(|(it, _)| matches!(it.name, "MONTH" | "DAY"));
                rest = after;
                continue;
            }
            if let Some((mut field, after)) = field(rest) {
                field.is_unpadded = std::mem::take(&mut is_unpadded);
                let ordinal = after.get(..2).and_then(|two| Case::of(two, "TH"));
                field.ordinal = ordinal;
                rest = if ordinal.is_some() {
                    &after[2..]
                } else {
                    after
                };
                pieces.push(Part::Field(field));
                continue;
            }
            let (literal, after) = if first == '"' {
                quoted(&rest[1..])
            } else {
                (first.into(), &rest[first.len_utf8()..])
            };
            match pieces.last_mut() {
                Some(Part::Text(last)) => last.push_str(&literal),
                _ => pieces.push(Part::Text(literal)),
            }
            rest = after;
        }
        Self(pieces)
    }

    fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().filter_map(|part| match part {
            Part::Field(field) => Some(field.name),
            Part::Text(_) => None,
        })
    }

    pub(super) fn has(&self, field: &str) -> bool {
        self.names().any(|name| name == field)
    }

    /// Formats a time. `zone` is the name of its time zone.
    pub(super) fn write(&self, moment: &DateTime<FixedOffset>, zone: &str, out: &mut String) {
        for piece in &self.0 {
            match piece {
                Part::Text(text) => out.push_str(text),
                Part::Field(field) => field.write(field.value(moment), zone, out),
            }
        }
    }
}

fn field(rest: &str) -> Option<(Field, &str)> {
    FIELDS.into_iter().find_map(|name| {
        let case = Case::of(rest.get(..name.len())?, name)?;
        Some((
            Field {
                name,
                case,
                is_unpadded: false,
                ordinal: None,
            },
            &rest[name.len()..],
        ))
    })
}

/// Returns the text up to the closing quote, and the rest.
fn quoted(text: &str) -> (String, &str) {
    let mut literal = String::new();
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => return (literal, &text[at + 1..]),
            '\\' => literal.extend(characters.next().map(|(_, escaped)| escaped)),
            _ => literal.push(character),
        }
    }
    (literal, "")
}

impl Field {
    fn write(&self, value: Value, zone: &str, out: &mut String) {
        let (text, width) = match value {
            Value::Number(number, digits) => {
                let text = if self.is_unpadded {
                    number.to_string()
                } else {
                    format!("{number:0digits$}")
                };
                (
                    text + self.ordinal.map_or("", |case| ordinal(number, case)),
                    0,
                )
            }
            Value::Word(word, width) => (self.case.apply(word), width),
            Value::Text(text) => (text, 0),
            Value::Zone => (self.case.apply(zone), 0),
        };
        // Writing to a String cannot fail.
        let _ = if self.is_unpadded {
            write!(out, "{text}")
        } else {
            write!(out, "{text:width$}")
        };
    }

    fn value(&self, moment: &DateTime<FixedOffset>) -> Value {
        use Value::{Number, Text, Word, Zone};
        let number = |value: u32, digits: usize| Number(value.into(), digits);
        let year = i64::from(moment.year());
        let week = moment.iso_week();
        let hour = moment.hour();
        let micros = moment.nanosecond().min(999_999_999) / 1000;
        let offset = moment.offset().local_minus_utc();
        let weekday = moment.weekday();
        match self.name {
            "Y,YYY" => Text(format!("{},{:03}", year / 1000, year % 1000)),
            "YYYY" => Number(year, 4),
            "YYY" => Number(year % 1000, 3),
            "YY" => Number(year % 100, 2),
            "Y" => Number(year % 10, 1),
            "IYYY" => Number(week.year().into(), 4),
            "IYY" => Number(i64::from(week.year()) % 1000, 3),
            "IY" => Number(i64::from(week.year()) % 100, 2),
            "I" => Number(i64::from(week.year()) % 10, 1),
            "IDDD" => number((week.week() - 1) * 7 + weekday.number_from_monday(), 3),
            "IW" => number(week.week(), 2),
            "ID" => number(weekday.number_from_monday(), 1),
            "HH24" => number(hour, 2),
            "HH12" | "HH" => number(moment.hour12().1, 2),
            "MI" => number(moment.minute(), 2),
            "SS" => number(moment.second(), 2),
            "MS" => number(micros / 1000, 3),
            "US" | "FF6" => number(micros, 6),
            "FF1" => number(micros / 100_000, 1),
            "FF2" => number(micros / 10_000, 2),
            "FF3" => number(micros / 1000, 3),
            "FF4" => number(micros / 100, 4),
            "FF5" => number(micros / 10, 5),
            "SSSSS" | "SSSS" => number(moment.num_seconds_from_midnight(), 1),
            "AM" | "PM" => Word(if hour < 12 { "am" } else { "pm" }, 0),
            "A.M." | "P.M." => Word(if hour < 12 { "a.m." } else { "p.m." }, 0),
            "AD" | "BC" => Word(if year > 0 { "ad" } else { "bc" }, 0),
            "A.D." | "B.C." => Word(if year > 0 { "a.d." } else { "b.c." }, 0),
            "MONTH" => Word(MONTHS[moment.month0() as usize], 9),
            "MON" => Word(&MONTHS[moment.month0() as usize][..3], 0),
            "MM" => number(moment.month(), 2),
            "RM" => Word(ROMAN[moment.month0() as usize], 4),
            "DAY" => Word(DAYS[weekday.num_days_from_sunday() as usize], 9),
            "DY" => Word(&DAYS[weekday.num_days_from_sunday() as usize][..3], 0),
            "DDD" => number(moment.ordinal(), 3),
            "DD" => number(moment.day(), 2),
            "D" => number(weekday.number_from_sunday(), 1),
            "WW" => number(moment.ordinal0() / 7 + 1, 2),
            "W" => number(moment.day0() / 7 + 1, 1),
            "CC" => Number((year + 99) / 100, 2),
            "J" => Number((moment.num_days_from_ce() + JULIAN).into(), 1),
            "Q" => number(moment.month0() / 3 + 1, 1),
            "TZH" => Text(format!("{:+03}", offset / 3600)),
            "TZM" => number(offset.unsigned_abs() / 60 % 60, 2),
            "OF" if offset % 3600 == 0 => Text(format!("{:+03}", offset / 3600)),
            "OF" => Text(format!(
                "{:+03}:{:02}",
                offset / 3600,
                offset.abs() / 60 % 60
            )),
            _ => Zone,
        }
    }
}

/// Value of a field before case and padding are applied.
enum Value {
    /// A number and its minimum number of digits.
    Number(i64, usize),
    /// A word and its minimum width.
    Word(&'static str, usize),
    Text(String),
    /// Name of the time zone.
    Zone,
}

const fn ordinal(number: i64, case: Case) -> &'static str {
    let (upper, lower) = match (number.abs() % 100, number.abs() % 10) {
        (11..=13, _) => ("TH", "th"),
        (_, 1) => ("ST", "st"),
        (_, 2) => ("ND", "nd"),
        (_, 3) => ("RD", "rd"),
        _ => ("TH", "th"),
    };
    if matches!(case, Case::Upper) {
        upper
    } else {
        lower
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn formatted(template: &str, time: &str) -> String {
        let moment = DateTime::parse_from_rfc3339(time).expect(time);
        let mut out = String::new();
        Template::parse(template).write(&moment, "UTC", &mut out);
        out
    }

    /// The expected values are the output of PostgreSQL 15.
    #[test]
    fn templates_format_as_in_postgresql() {
        for (template, expected) in TABLE {
            assert_eq!(
                formatted(template, "2024-03-05T14:07:09.045678Z"),
                expected,
                "{template}"
            );
        }
    }

    const TABLE: [(&str, &str); 31] = [
        ("YYYY-MM-DD", "2024-03-05"),
        ("YYYY-MM-DD HH24:MI:SS", "2024-03-05 14:07:09"),
        ("yyyy/mm/dd hh12:mi am", "2024/03/05 02:07 pm"),
        ("HH:MI PM", "02:07 PM"),
        ("FMDD Month YYYY", "5 March     2024"),
        ("DD Month YYYY|", "05 March     2024|"),
        ("Mon DD, YYYY", "Mar 05, 2024"),
        ("MONTH|", "MARCH    |"),
        ("DAY|", "TUESDAY  |"),
        ("FMDay, DDth", "Tuesday, 05th"),
        ("Dy", "Tue"),
        ("DY dy", "TUE tue"),
        ("Y,YYY YYY YY Y", "2,024 024 24 4"),
        (r#"IYYY-"W"IW-ID"#, "2024-W10-2"),
        ("IYY IY I IDDD", "024 24 4 065"),
        ("DDD", "065"),
        ("D W WW CC J Q", "3 1 10 21 2460375 1"),
        (
            "MS US FF1 FF2 FF3 FF4 FF5 FF6",
            "045 045678 0 04 045 0456 04567 045678",
        ),
        ("SSSS SSSSS", "50829 50829"),
        ("A.M. p.m. AD b.c.", "P.M. p.m. AD a.d."),
        ("RM|rm|FMRM|", "III |iii |III|"),
        ("TZ tz TZH:TZM OF", "UTC utc +00:00 +00"),
        ("FMMM/FMDD/YY", "3/5/24"),
        (r#""week" WW"#, "week 10"),
        (r#""a\"b" DD"#, r#"a"b 05"#),
        ("DDTH MMth", "05TH 03rd"),
        ("YYYYMMDDHH24MISS", "20240305140709"),
        ("HH24hMI", "14h07"),
        ("at YYYY", "at 2024"),
        ("FMHH24:FMMI", "14:7"),
        ("Month", "March    "),
    ];
}
