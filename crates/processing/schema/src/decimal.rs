//! Decimal numbers in JSON and Avro.

/// Keyword of a JSON Schema with the precision and scale of a number, such as `[10, 2]`. Other
/// tools ignore it.
pub(crate) const KEYWORD: &str = "millstream.decimal";

/// Returns the unscaled number of a decimal: `-12.5` with scale 2 is -1250.
pub(crate) fn unscaled(digits: &str, scale: usize) -> Option<i128> {
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let is_number = whole
        .strip_prefix('-')
        .unwrap_or(whole)
        .bytes()
        .all(|byte| byte.is_ascii_digit())
        && fraction.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number || fraction.len() > scale {
        return None;
    }
    format!("{whole}{fraction:0<scale$}").parse().ok()
}

/// Returns the shortest two's complement form of a number.
pub(crate) fn shortest(value: i128) -> Vec<u8> {
    let bytes = value.to_be_bytes();
    let sign: u8 = if value < 0 { 0xff } else { 0 };
    let spare = (0..15)
        .take_while(|at| bytes[*at] == sign && (bytes[*at + 1] ^ sign) & 0x80 == 0)
        .count();
    bytes[spare..].to_vec()
}
