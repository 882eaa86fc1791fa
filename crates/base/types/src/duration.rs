//! The grammar of durations in commands, in SQL's options and in the settings of connectors.

/// Parses a duration such as `500ms`, `6 hours` or `1h30m` into milliseconds.
///
/// A duration is a sum of terms. Each is a whole number and a unit in either case, and spaces may
/// follow both. Stored SQL and specs hold such texts, so no form may change its meaning: `1M` is a
/// minute, although `humantime` reads it as a month.
#[must_use]
pub fn parse_duration_ms(text: &str) -> Option<i64> {
    let mut total_ms: i64 = 0;
    let mut rest = text;
    loop {
        let (count, tail) = rest.split_at(rest.find(|letter: char| !letter.is_ascii_digit())?);
        let unit_end = tail.find(|letter: char| letter.is_ascii_digit());
        let (unit, tail) = tail.split_at(unit_end.unwrap_or(tail.len()));
        let term_ms = count.parse::<i64>().ok()?.checked_mul(unit_ms(unit)?)?;
        total_ms = total_ms.checked_add(term_ms)?;
        if tail.is_empty() {
            return Some(total_ms);
        }
        rest = tail;
    }
}

fn unit_ms(unit: &str) -> Option<i64> {
    match unit.trim().to_ascii_lowercase().as_str() {
        "ms" | "millisecond" | "milliseconds" => Some(1),
        "s" | "second" | "seconds" => Some(1000),
        "m" | "min" | "minute" | "minutes" => Some(60_000),
        "h" | "hour" | "hours" => Some(3_600_000),
        "d" | "day" | "days" => Some(86_400_000),
        "w" | "week" | "weeks" => Some(604_800_000),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unit_is_read_with_any_spacing_and_case() {
        for (units, unit_ms) in [
            ("ms millisecond milliseconds", 1),
            ("s second seconds", 1000),
            ("m min minute minutes", 60 * 1000),
            ("h hour hours", 60 * 60 * 1000),
            ("d day days", 24 * 60 * 60 * 1000),
            ("w week weeks", 7 * 24 * 60 * 60 * 1000),
        ] {
            for unit in units.split(' ') {
                for text in [
                    format!("6{unit}"),
                    format!("6 {unit}"),
                    format!("06\t {unit} "),
                    format!("6{}", unit.to_uppercase()),
                ] {
                    assert_eq!(parse_duration_ms(&text), Some(6 * unit_ms), "{text:?}");
                }
            }
        }
    }

    #[test]
    fn terms_are_added() {
        for (text, total_ms) in [
            ("0s", 0),
            ("1h30m", 5_400_000),
            ("30min1h", 5_400_000),
            ("1 hour 30 minutes", 5_400_000),
            ("1s1s", 2000),
            ("1w1d1h1m1s1ms", 694_861_001),
            ("9223372036854775807ms", i64::MAX),
        ] {
            assert_eq!(parse_duration_ms(text), Some(total_ms), "{text:?}");
        }
    }

    #[test]
    fn other_texts_are_refused() {
        let malformed = ["", " ", "10", "h", "1h30", "1 2h", "-1h", "+1h", "1.5h"];
        let unknown = ["1y", "1 month", "1µs", "1h-", "2026-01-31", "off"];
        let too_long = [
            "99999999999999999999d",
            "9223372036854775807s",
            "9223372036854775807ms1ms",
        ];
        for text in malformed.into_iter().chain(unknown).chain(too_long) {
            assert_eq!(parse_duration_ms(text), None, "{text:?}");
        }
    }
}
