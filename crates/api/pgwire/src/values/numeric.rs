//! The binary format of `numeric`: the number of digits, the weight of the first one, the sign and
//! the scale, followed by digits of base 10,000.

use bytes::{Buf, BufMut, BytesMut};
use millstream_sql_dialect::without_exponent;

const NEGATIVE: i16 = 0x4000;
/// Limit of weight and scale, above those of any Arrow decimal.
const PLACES_MAX: i16 = 100;
/// The values of a captured `numeric` that have no digits, with their signs.
const SPECIAL: [(&str, u16); 3] = [("NaN", 0xC000), ("Infinity", 0xD000), ("-Infinity", 0xF000)];

pub(super) fn encode(text: &str, out: &mut BytesMut) -> Option<()> {
    if let Some((_, sign)) = SPECIAL.iter().find(|(name, _)| *name == text) {
        [0, 0, *sign, 0]
            .into_iter()
            .for_each(|word| out.put_u16(word));
        return Some(());
    }
    let plain = without_exponent(text);
    let text = plain.as_deref().unwrap_or(text);
    let unsigned = text.trim_start_matches('-');
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let before = whole.len().next_multiple_of(4);
    let after = fraction.len().next_multiple_of(4);
    let padded = format!("{whole:0>before$}{fraction:0<after$}");
    let digits: Vec<i16> = (0..padded.len())
        .step_by(4)
        .map(|at| padded.get(at..at + 4)?.parse().ok())
        .collect::<Option<_>>()?;
    let first = digits.iter().position(|digit| *digit != 0).unwrap_or(0);
    let end = digits
        .iter()
        .rposition(|digit| *digit != 0)
        .map_or(0, |last| last + 1);
    out.put_i16((end - first).try_into().ok()?);
    out.put_i16(i16::try_from(before / 4).ok()? - 1 - i16::try_from(first).ok()?);
    out.put_i16(if text.starts_with('-') { NEGATIVE } else { 0 });
    out.put_i16(fraction.len().try_into().ok()?);
    digits[first..end]
        .iter()
        .for_each(|digit| out.put_i16(*digit));
    Some(())
}

/// Decodes a finite number.
pub(super) fn decode(bytes: &mut impl Buf) -> Option<String> {
    let mut next = || bytes.try_get_i16().ok();
    let count = next()?;
    let weight = next()?;
    let sign = next()?;
    let scale = next()?;
    if ![0, NEGATIVE].contains(&sign)
        || !(-PLACES_MAX..PLACES_MAX).contains(&weight)
        || !(0..PLACES_MAX).contains(&scale)
    {
        return None;
    }
    let digits: Vec<i16> = (0..count)
        .map(|_| next().filter(|digit| (0..10_000).contains(digit)))
        .collect::<Option<_>>()?;
    let digit = |power: i16| {
        format!(
            "{:04}",
            usize::try_from(weight - power)
                .ok()
                .and_then(|at| digits.get(at))
                .unwrap_or(&0)
        )
    };
    let whole: String = (0..=weight.max(0)).rev().map(digit).collect();
    let mut fraction: String = (-(scale + 3) / 4..0).rev().map(digit).collect();
    fraction.truncate(scale.try_into().ok()?);
    Some(format!(
        "{}{whole}{}{fraction}",
        if sign == 0 { "" } else { "-" },
        if scale > 0 { "." } else { "" }
    ))
}
