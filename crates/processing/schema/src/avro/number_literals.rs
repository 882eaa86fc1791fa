//! Digits of the numbers in a JSON text. The parser rounds a number with a fraction to 64 bits, but
//! a decimal needs all of its digits.

use std::collections::HashMap;

/// Digits by the bits of the parsed number. `None` if different numbers of the text round to the
/// same bits.
pub(super) struct NumberLiterals(HashMap<u64, Option<String>>);

impl NumberLiterals {
    /// Collects the numbers of a valid JSON text.
    pub(super) fn of(json: &[u8]) -> Self {
        let mut in_string = false;
        let mut escaped = false;
        let is_between = |byte: &u8| {
            in_string ^= *byte == b'"' && !escaped;
            escaped = in_string && *byte == b'\\' && !escaped;
            in_string || !matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E')
        };
        let mut found = HashMap::new();
        for token in json
            .split(is_between)
            .filter_map(|token| std::str::from_utf8(token).ok())
        {
            let Ok(parsed) = token.parse::<f64>() else {
                continue;
            };
            let digits = plain(token, parsed);
            let known = found
                .entry(parsed.to_bits())
                .or_insert_with(|| digits.clone());
            if *known != digits {
                *known = None;
            }
        }
        Self(found)
    }

    /// Returns the digits of a parsed number, without an exponent.
    pub(super) fn get(&self, parsed: f64) -> Option<&str> {
        self.0.get(&parsed.to_bits())?.as_deref()
    }
}

/// Returns a number without its exponent and without zeros at the end of its fraction.
fn plain(token: &str, parsed: f64) -> Option<String> {
    match token.split_once(['e', 'E']) {
        Some((mantissa, _)) => {
            let digits = mantissa.bytes().filter(u8::is_ascii_digit).count();
            (digits <= f64::DIGITS as usize).then(|| parsed.to_string())
        }
        None if token.contains('.') => {
            Some(token.trim_end_matches('0').trim_end_matches('.').to_owned())
        }
        None => Some(token.to_owned()),
    }
}
