//! Finds the ends of *plain* values, which most records consist of: strings without escapes, and
//! short numbers without an exponent. It tests 8 bytes at once, so that the length of a value
//! causes no branch. A value that is not plain may still be valid, and needs a full parser.

const WINDOW_BYTES: usize = 8;
const HIGH_BITS: u64 = repeated(0x80);

/// A text that is compared often, such as the name of a field.
pub(crate) struct Label {
    bytes: Vec<u8>,
    /// The first bytes as [`window`] reads them, and the bits that they take.
    start: u64,
    mask: u64,
}

impl Label {
    /// `bytes` must have no zero.
    pub(crate) fn new(bytes: Vec<u8>) -> Self {
        Self {
            start: window(&bytes, 0),
            mask: window(&vec![0xff; bytes.len()], 0),
            bytes,
        }
    }

    /// Returns the end of the label if the text has it at `at`.
    #[inline(always)]
    pub(crate) fn end(&self, text: &[u8], at: usize) -> Option<usize> {
        let is_found = window(text, at) & self.mask == self.start
            && (self.bytes.len() <= WINDOW_BYTES || text[at..].starts_with(&self.bytes));
        is_found.then_some(at + self.bytes.len())
    }
}

/// Reads the member after the brace or comma at the start of a text, if its name and its value are
/// plain. Returns the name without its quotes, the value, and the text after it.
#[must_use]
pub fn plain_member(text: &str) -> Option<(&str, &str, &str)> {
    let bytes = text.as_bytes();
    let name = matches!(bytes.first()?, b'{' | b',').then(|| after(b' ', bytes, 1))?;
    let colon = string_end(bytes, name).filter(|end| bytes.get(*end) == Some(&b':'))?;
    let value = after(b' ', bytes, colon + 1);
    let end = plain_value_end(bytes, value)?;
    Some((&text[name + 1..colon - 1], &text[value..end], &text[end..]))
}

/// Returns the end of the plain string, number or boolean at `at`.
#[inline(always)]
fn plain_value_end(text: &[u8], at: usize) -> Option<usize> {
    match text.get(at)? {
        b'"' => string_end(text, at),
        b't' | b'f' => boolean_end(text, at),
        _ => number_end(text, at),
    }
}

/// Returns the position after the closing quote.
#[inline(always)]
pub(crate) fn string_end(text: &[u8], at: usize) -> Option<usize> {
    if text.get(at) != Some(&b'"') {
        return None;
    }
    let stop = next_stop(text, at + 1);
    (text.get(stop) == Some(&b'"')).then_some(stop + 1)
}

/// Returns the position of the next quote, backslash or control character, or the text's length.
#[inline(always)]
pub(crate) fn next_stop(text: &[u8], mut at: usize) -> usize {
    loop {
        let word = window(text, at);
        // A subtraction sets the high bit of a byte that is too small. Its borrow can mark only
        // later bytes by mistake.
        let equals = |byte: u8| (word ^ repeated(byte)).wrapping_sub(repeated(1));
        let marks = equals(b'"') | equals(b'\\') | word.wrapping_sub(repeated(b' '));
        let stops = marks & !word & HIGH_BITS;
        if stops != 0 {
            return at + stops.trailing_zeros() as usize / 8;
        }
        at += WINDOW_BYTES;
    }
}

#[inline(always)]
pub(crate) fn boolean_end(text: &[u8], at: usize) -> Option<usize> {
    let word = window(text, at);
    let is_true = word as u32 == u32::from_le_bytes(*b"true");
    let is_false = word << 24 == u64::from_le_bytes(*b"\0\0\0false");
    (is_true | is_false).then_some(at + 4 + usize::from(is_false))
}

/// Accepts an integer of at most `digits_max` digits that ends a member.
#[inline(always)]
pub(crate) fn integer_end(text: &[u8], at: usize, digits_max: usize) -> Option<usize> {
    whole_part_end(text, at, digits_max).filter(|end| ends_member(text, *end))
}

/// Accepts a number that ends a member.
#[inline(always)]
pub(crate) fn number_end(text: &[u8], at: usize) -> Option<usize> {
    let mut end = whole_part_end(text, at, 2 * WINDOW_BYTES)?;
    if text.get(end) == Some(&b'.') {
        let places = digits(text, end + 1);
        end += if places > 0 { places + 1 } else { 0 };
    }
    ends_member(text, end).then_some(end)
}

#[inline(always)]
fn whole_part_end(text: &[u8], at: usize, digits_max: usize) -> Option<usize> {
    let start = after(b'-', text, at);
    let count = digits(text, start);
    let has_leading_zero = (count > 1) & (text.get(start) == Some(&b'0'));
    ((1..=digits_max).contains(&count) && !has_leading_zero).then_some(start + count)
}

#[inline(always)]
fn ends_member(text: &[u8], at: usize) -> bool {
    matches!(text.get(at), Some(b',' | b'}'))
}

/// Skips an optional byte. With a branch, the processor can read on before it has seen the byte.
#[inline(always)]
pub(crate) fn after(optional: u8, text: &[u8], at: usize) -> usize {
    if text.get(at) != Some(&optional) {
        return at;
    }
    std::hint::cold_path();
    at + 1
}

/// Counts up to 16 digits.
#[inline(always)]
fn digits(text: &[u8], at: usize) -> usize {
    let in_word = |at| {
        let values = window(text, at) ^ repeated(b'0');
        let above_nine = ((values & !HIGH_BITS) + repeated(0x80 - 10)) | values;
        (above_nine & HIGH_BITS).trailing_zeros() as usize / 8
    };
    match in_word(at) {
        WINDOW_BYTES => WINDOW_BYTES + in_word(at + WINDOW_BYTES),
        count => count,
    }
}

/// Returns the 8 bytes from `at`, with the first in the lowest bits, and zeros after the text.
#[inline(always)]
fn window(text: &[u8], at: usize) -> u64 {
    let rest = text.get(at..).unwrap_or_default();
    if let Some(bytes) = rest.first_chunk() {
        return u64::from_le_bytes(*bytes);
    }
    match text.last_chunk() {
        Some(last) => u64::from_le_bytes(*last) >> 8 >> (8 * (WINDOW_BYTES - 1 - rest.len())),
        None => short_window(rest),
    }
}

#[inline(never)]
fn short_window(bytes: &[u8]) -> u64 {
    let bytes = bytes.iter().rev();
    bytes.fold(0, |word, byte| word << 8 | u64::from(*byte))
}

const fn repeated(byte: u8) -> u64 {
    u64::from_le_bytes([byte; WINDOW_BYTES])
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn the_next_stop_is_found_beside_any_byte() {
        for pair in (0..=u16::MAX).map(u16::to_le_bytes) {
            for at in [0, 7, 15, 17, 33] {
                let mut text = [b'a'; 35];
                text[at..at + 2].copy_from_slice(&pair);
                let is_stop = |byte: &u8| *byte < 0x20 || br#""\"#.contains(byte);
                let expected = text.iter().position(is_stop).unwrap_or(text.len());
                assert_eq!(next_stop(&text, 0), expected, "{text:?}");
            }
        }
    }

    /// Each value is tried with one byte replaced, at the start and at the end of a longer text.
    #[test]
    fn a_plain_value_is_one_that_serde_reads() {
        let values = ["0", "-12", "10.25", "1234567890123456", "true", "false"];
        for value in values
            .into_iter()
            .chain([r#""""#, r#""seventeen letters""#])
        {
            assert!(plain_value_end(format!("{value},").as_bytes(), 0).is_some());
            for (place, byte) in (0..value.len()).flat_map(|at| (0..128).map(move |it| (at, it))) {
                for (before, after) in [(0, 0), (20, 0), (0, 20)] {
                    let mut text = format!("{:before$}{value},{:after$}", "", "").into_bytes();
                    text[before + place] = byte;
                    let Some(end) = plain_value_end(&text, before) else {
                        continue;
                    };
                    let read = serde_json::from_slice::<Value>(&text[before..end]);
                    assert!(read.is_ok(), "{text:?}");
                    if integer_end(&text, before, 9).is_some() {
                        assert!(
                            str::from_utf8(&text[before..end])
                                .unwrap()
                                .parse::<i32>()
                                .is_ok()
                        );
                    }
                }
            }
        }
    }

    #[test]
    fn a_label_of_any_length_matches_only_itself() {
        for length in 1..40 {
            let label = Label::new(vec![b'a'; length]);
            for common in 0..45 {
                for after in ["", "b", &"b".repeat(20)] {
                    let text = format!("{{{}{after}", "a".repeat(common));
                    let expected = (common >= length).then_some(1 + length);
                    assert_eq!(label.end(text.as_bytes(), 1), expected, "{text}");
                }
            }
        }
    }
}
