//! Time zones, and `timezone(zone, time)`, the function behind `AT TIME ZONE`: the local time of an
//! instant, or the instant of a local time.

use super::kernel::Arguments;
use super::time_rows::{SECOND_MICROS, calendar, in_range};
use crate::types::Type;
use crate::value_text::DAY_MICROS;
use crate::{Error, SqlState};
use arrow::datatypes::DataType;
use chrono::{Datelike, NaiveDateTime, Offset, TimeZone};
use chrono_tz::{TZ_VARIANTS, Tz};
use datafusion::common::Result;
use datafusion::common::utils::take_function_args;
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility,
};

/// PostgreSQL's abbreviations of fixed offsets, by their minutes east of Greenwich. They have no
/// daylight saving time, although some are also names of zones that have it.
const ABBREVIATIONS: &[(i32, &str)] = &[
    (0, "utc z egst azost gmt uct ut zulu wet"),
    (-600, "hst taht"),
    (-570, "mart"),
    (-540, "akst gamt"),
    (-480, "akdt pst"),
    (-420, "mst pdt"),
    (-360, "cst mdt galt"),
    (-300, "act cot cdt est pet"),
    (-240, "bot edt amt ast"),
    (-210, "nft nst"),
    (-180, "bra brt clst gft pmst pyst uyt wgt adt"),
    (-150, "ndt"),
    (-120, "brst fnt pmdt uyst wgst"),
    (-60, "egt fnst azot"),
    (60, "wat bst cet met mez wetdst"),
    (120, "sast ist bdst cest cetdst eet mest mesz metdst"),
    (180, "eat idt eest eetdst fet"),
    (210, "irt"),
    (240, "msd mut ret sct"),
    (270, "aft"),
    (300, "pkt tjt uzt must mvt tft"),
    (345, "npt"),
    (360, "almt bdt btt kgst pkst uzst xjt yekst"),
    (390, "mmt"),
    (420, "almst ict wast cxt"),
    (480, "bnt bort cct hkt myt pht awst wadt"),
    (525, "acwst"),
    (540, "jayt jst kst ulast awsst wdt pwt"),
    (570, "acst cast"),
    (600, "ddut kdt aest ligt chut mpt pgt trut yapt"),
    (630, "acsst acdt cadt lhst sadt"),
    (660, "aesst aedt pont vut"),
    (720, "nzt fjt gilt mht nzst tvt wakt wft"),
    (765, "chast"),
    (780, "fjst nzdt tot"),
    (825, "chadt"),
];
/// Unix times of 2025-01-01 and 2025-07-01.
const SEASONS: [i64; 2] = [1_735_689_600, 1_751_328_000];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Zone {
    /// Seconds east of Greenwich.
    Fixed(i32),
    Named(Tz),
}

impl Zone {
    /// Reads the zone of `AT TIME ZONE`. As in POSIX, `+02` and `UTC+2` are west of Greenwich.
    pub(crate) fn named(name: &str) -> Result<Self, Error> {
        let is_name = |other: &str| other.eq_ignore_ascii_case(name);
        let mut abbreviations = ABBREVIATIONS.iter();
        if let Some((minutes, _)) = abbreviations.find(|(_, all)| all.split(' ').any(is_name)) {
            return Ok(Self::Fixed(minutes * 60));
        }
        let offset = name.trim_start_matches(|one: char| one.is_ascii_alphabetic());
        let has_hours = offset.contains(':') || offset.len() <= "+00".len();
        if let Some(seconds) = offset_seconds(offset).filter(|_| has_hours) {
            return Ok(Self::Fixed(-seconds));
        }
        let in_any_case = || {
            TZ_VARIANTS
                .iter()
                .copied()
                .find(|zone| is_name(zone.name()))
        };
        let zone = name.parse().ok().or_else(in_any_case);
        zone.map(Self::Named).ok_or_else(|| {
            SqlState::InvalidParameter.error(format!(
                "the time zone {name:?} does not exist; write a name such as 'Europe/Oslo'"
            ))
        })
    }

    /// Returns the seconds by which the zone is ahead of UTC at an instant.
    pub(super) fn offset(self, instant: i64) -> Result<i64, Error> {
        Ok(i64::from(match self {
            Self::Fixed(seconds) => seconds,
            Self::Named(zone) => {
                let offset = zone.offset_from_utc_datetime(&with_rules(calendar(instant)?));
                offset.fix().local_minus_utc()
            }
        }))
    }

    /// Returns the offsets in January and July.
    pub(crate) fn seasons(self) -> [i64; 2] {
        SEASONS.map(|seconds| self.offset(seconds * SECOND_MICROS).unwrap_or(0))
    }

    pub(crate) fn local(self, instant: i64) -> Result<i64, Error> {
        in_range(instant.checked_add(self.offset(instant)? * SECOND_MICROS))
    }

    /// At a change of daylight saving time, an ambiguous time is the later instant, and a skipped
    /// time has the offset before the change.
    pub(crate) fn instant(self, local: i64) -> Result<i64, Error> {
        let known = match self {
            Self::Fixed(_) => None,
            Self::Named(zone) => zone
                .offset_from_local_datetime(&with_rules(calendar(local)?))
                .latest(),
        };
        let seconds = match known {
            Some(offset) => offset.fix().local_minus_utc().into(),
            None => self.offset(local.saturating_sub(DAY_MICROS))?,
        };
        in_range(local.checked_sub(seconds * SECOND_MICROS))
    }
}

/// Returns the name under which `timezone` knows a session's zone, which is never an abbreviation.
#[must_use]
pub fn session_zone(name: &str) -> &str {
    match name {
        "CET" | "MET" => "Europe/Brussels",
        "EET" => "Europe/Athens",
        "WET" => "Europe/Lisbon",
        other => other,
    }
}

/// Returns a time with the same offsets. The tables of daylight saving time end in 2099, so a later
/// time moves to an earlier year with the same calendar.
pub(crate) fn with_rules(time: NaiveDateTime) -> NaiveDateTime {
    if time.year() <= 2099 {
        return time;
    }
    let mut earlier = (2072..=2099).rev().filter_map(|year| time.with_year(year));
    (earlier.find(|other| other.weekday() == time.weekday())).unwrap_or(time)
}

/// Reads `+2`, `-0530` or `+05:30:00`.
pub(super) fn offset_seconds(text: &str) -> Option<i32> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text).trim_start();
    let mut parts = digits.split(':').map(|part| part.parse::<u16>().ok());
    let (hours, minutes) = match (parts.next()??, parts.next()) {
        (both, None) if digits.len() > 2 => (both / 100, both % 100),
        (hours, minutes) => (hours, minutes.unwrap_or(Some(0))?),
    };
    let seconds = parts.next().unwrap_or(Some(0))?;
    let sign = if text.starts_with('-') { -1 } else { 1 };
    (hours < 168 && minutes < 60 && seconds < 60 && parts.next().is_none())
        .then(|| sign * (i32::from(hours) * 3600 + i32::from(minutes * 60 + seconds)))
}

/// A function of the session, because views and streams add its calls to bound plans.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct AtTimeZone(Signature);

impl AtTimeZone {
    pub(super) fn new() -> Self {
        Self(Signature::any(2, Volatility::Immutable))
    }
}

impl ScalarUDFImpl for AtTimeZone {
    fn name(&self) -> &'static str {
        "timezone"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(match take_function_args(self.name(), types)? {
            [_, DataType::Timestamp(_, None)] => Type::TimestampTz.layout(),
            _ => Type::Timestamp.layout(),
        })
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let args = Arguments {
            values: &call.args,
            rows: call.number_rows,
            result: call.return_type(),
        };
        let convert = match args.result {
            DataType::Timestamp(_, None) => Zone::local,
            _ => Zone::instant,
        };
        let mut zones = args.zones(0)?;
        let times = args.ticks(1)?;
        let converted = args.strict_ticks(|row| convert(*zones.get(row)?, times.value(row)));
        Ok(converted?.into())
    }
}
