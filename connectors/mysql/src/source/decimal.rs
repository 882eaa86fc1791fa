//! Prints the binary form of `DECIMAL` (`decimal2bin`): groups of nine digits in four big-endian
//! bytes, with all bits inverted for a negative number, and the first bit inverted again.

use super::reader::{Malformed, Reader};
use std::fmt::Write;

const GROUP_DIGITS: usize = 9;
const BYTES_OF_DIGITS: [usize; GROUP_DIGITS + 1] = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4];

/// Reads one number and prints it with `scale` digits after the point.
pub(super) fn print(
    precision: u8,
    scale: u8,
    reader: &mut Reader<'_>,
    out: &mut String,
) -> Result<(), Malformed> {
    let whole = usize::from(precision.saturating_sub(scale));
    let scale = usize::from(scale);
    let is_negative = reader.0.first().is_some_and(|byte| byte & 0x80 == 0);
    let mut is_first = true;
    let mut group = |digits: usize| {
        let bits = 8 * BYTES_OF_DIGITS[digits];
        let sign = u64::from(std::mem::take(&mut is_first)) << (bits - 1);
        let inversion = if is_negative { (1 << bits) - 1 } else { 0 };
        Ok(reader.big(bits / 8)? ^ sign ^ inversion)
    };
    let full_groups = |digits| std::iter::repeat_n(GROUP_DIGITS, digits / GROUP_DIGITS);
    let partial_group = |digits| Some(digits % GROUP_DIGITS).filter(|rest| *rest > 0);
    if is_negative {
        out.push('-');
    }
    let start = out.len();
    for digits in partial_group(whole).into_iter().chain(full_groups(whole)) {
        match group(digits)? {
            number if out.len() > start => _ = write!(out, "{number:09}"),
            0 => {}
            number => _ = write!(out, "{number}"),
        }
    }
    if out.len() == start {
        out.push('0');
    }
    if scale > 0 {
        out.push('.');
    }
    for digits in full_groups(scale).chain(partial_group(scale)) {
        _ = write!(out, "{:0digits$}", group(digits)?);
    }
    Ok(())
}
