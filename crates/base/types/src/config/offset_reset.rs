//! Start offset of a share group in a partition that it has not read yet
//! (`share.auto.offset.reset`).

use std::str::FromStr;

/// Start offset policy of a share group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetReset {
    /// Start at the first record.
    Earliest,
    /// Start after the last record.
    Latest,
    /// Start at the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

/// The text is not a valid policy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} does not say where to start: expected latest, earliest or by_duration:PnDTnHnMn.nS")]
pub struct InvalidOffsetReset(pub String);

const BY_DURATION: &str = "by_duration:";

impl FromStr for OffsetReset {
    type Err = InvalidOffsetReset;

    fn from_str(text: &str) -> Result<Self, InvalidOffsetReset> {
        match text {
            "earliest" => Ok(Self::Earliest),
            "latest" => Ok(Self::Latest),
            other => other
                .strip_prefix(BY_DURATION)
                .and_then(|duration| duration_ms(&duration.to_ascii_lowercase()))
                .map(Self::ByDuration)
                .ok_or_else(|| InvalidOffsetReset(text.to_owned())),
        }
    }
}

/// Parses an ISO 8601 duration of days, hours, minutes and seconds in lower case, with a sign per
/// component like Java. Returns milliseconds, or `None` if the duration is malformed or negative.
fn duration_ms(text: &str) -> Option<i64> {
    let (sign, text) = signed(text);
    let rest = text.strip_prefix('p')?;
    let (days, time) = rest
        .split_once('t')
        .map_or((rest, None), |(days, time)| (days, Some(time)));
    let mut left = days;
    let mut total = take(&mut left, 'd', 86_400_000)?;
    if !left.is_empty() || time == Some("") || (days.is_empty() && time.is_none()) {
        return None;
    }
    let mut left = time.unwrap_or_default();
    for (unit, ms) in [('h', 3_600_000), ('m', 60_000)] {
        total = total.checked_add(take(&mut left, unit, ms)?)?;
    }
    total = total
        .checked_add(take_seconds(&mut left)?)?
        .checked_mul(sign)?;
    (left.is_empty() && total >= 0).then_some(total)
}

/// Splits off an integer with the given unit and returns it in milliseconds. Returns 0 if the unit
/// does not follow.
fn take(text: &mut &str, unit: char, ms: i64) -> Option<i64> {
    let Some((number, rest)) = text.split_once(unit) else {
        return Some(0);
    };
    *text = rest;
    let (sign, number) = signed(number);
    digits(number)?.checked_mul(sign * ms)
}

/// Splits off seconds, which may have a fraction.
fn take_seconds(text: &mut &str) -> Option<i64> {
    let Some((number, rest)) = text.split_once('s') else {
        return Some(0);
    };
    *text = rest;
    let (sign, number) = signed(number);
    let (whole, fraction) = number.split_once(['.', ',']).unwrap_or((number, ""));
    let nanoseconds = digits(&format!("{fraction:0<9}")).filter(|_| fraction.len() <= 9)?;
    digits(whole)?
        .checked_mul(1_000)?
        .checked_add(nanoseconds / 1_000_000)?
        .checked_mul(sign)
}

/// Returns 1 or -1, and the text after the sign.
fn signed(text: &str) -> (i64, &str) {
    match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    }
}

/// Parses a number that consists of digits only.
fn digits(text: &str) -> Option<i64> {
    text.bytes()
        .all(|byte| byte.is_ascii_digit())
        .then(|| text.parse().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_is_parsed() {
        for (text, expected) in [
            ("latest", OffsetReset::Latest),
            ("earliest", OffsetReset::Earliest),
            ("by_duration:PT1H", OffsetReset::ByDuration(3_600_000)),
            (
                "by_duration:P1DT2H3M4.5S",
                OffsetReset::ByDuration(93_784_500),
            ),
            ("by_duration:P7D", OffsetReset::ByDuration(7 * 86_400_000)),
            ("by_duration:PT0.25S", OffsetReset::ByDuration(250)),
            ("by_duration:pt1,5s", OffsetReset::ByDuration(1_500)),
            ("by_duration:PT1.S", OffsetReset::ByDuration(1_000)),
            ("by_duration:+PT1H-30M", OffsetReset::ByDuration(1_800_000)),
            ("by_duration:-P-1DT1H", OffsetReset::ByDuration(82_800_000)),
        ] {
            assert_eq!(text.parse(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn invalid_values_are_refused() {
        for text in [
            "",
            "none",
            "LATEST",
            "by_duration:",
            "by_duration:P",
            "by_duration:PT",
            "by_duration:1H",
            "by_duration:PT-1H",
            "by_duration:-PT1H",
            "by_duration:PT1X",
            "by_duration:PT1.0123456789S",
            "by_duration:P--1D",
            "by_duration:PT1S1H",
            "by_duration:PT99999999999999999999S",
        ] {
            assert_eq!(
                text.parse::<OffsetReset>(),
                Err(InvalidOffsetReset(text.to_owned()))
            );
        }
    }
}
