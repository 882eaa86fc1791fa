//! Durations as people write them: `500ms`, `30s`, `5m`, `24h`, `2d`.

use std::time::Duration;

/// Parses a whole number with its unit.
pub fn parse(text: &str) -> Result<Duration, String> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let unit_ms = match unit {
        "ms" => Some(1),
        "s" => Some(1_000),
        "m" => Some(60_000),
        "h" => Some(3_600_000),
        "d" => Some(86_400_000),
        _ => None,
    };
    let number = number.parse::<u32>().ok().zip(unit_ms);
    let (number, unit_ms) = number
        .ok_or_else(|| format!("expected a duration such as 30s, 5m, 24h or 2d, found {text:?}"))?;
    Ok(Duration::from_millis(u64::from(number) * unit_ms))
}
