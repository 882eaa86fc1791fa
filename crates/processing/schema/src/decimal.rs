//! Decimal numbers in JSON, Avro and Protobuf.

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

/// Returns the digits of a decimal, or `None` if it has more than 128 bits.
pub(crate) fn digits(bytes: &[u8], scale: usize) -> Option<String> {
    let first = *bytes.first()?;
    let sign = if first & 0x80 == 0 { 0 } else { -1 };
    let unscaled = bytes.iter().try_fold(sign, |value: i128, byte| {
        Some(value.checked_mul(256)? | i128::from(*byte))
    })?;
    let digits = format!("{:0>width$}", unscaled.unsigned_abs(), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let minus = if unscaled < 0 { "-" } else { "" };
    Some(if fraction.is_empty() {
        format!("{minus}{whole}")
    } else {
        format!("{minus}{whole}.{fraction}")
    })
}
