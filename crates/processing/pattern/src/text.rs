//! Case-insensitive texts and IP addresses, compared like in Event Ruler.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A text that accepts the lower-case and the upper-case form of each of its characters: `ß`
/// accepts `ß` and `SS`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CaseInsensitive(String);

impl CaseInsensitive {
    pub fn new(text: &str) -> Self {
        Self(text.to_owned())
    }

    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Returns the rest of `text` after this prefix.
    pub fn strip_from<'a>(&self, text: &'a str) -> Option<&'a str> {
        self.0.chars().try_fold(text, |left, character| {
            strip_front(left, character.to_lowercase())
                .or_else(|| strip_front(left, character.to_uppercase()))
        })
    }

    /// Returns whether `text` ends with this suffix.
    pub fn ends(&self, text: &str) -> bool {
        let left = self.0.chars().rev().try_fold(text, |left, character| {
            strip_back(left, character.to_lowercase())
                .or_else(|| strip_back(left, character.to_uppercase()))
        });
        left.is_some()
    }

    /// Returns the index key, which is the same for all texts that this one accepts.
    pub fn folded(&self) -> String {
        fold(&self.0)
    }
}

fn strip_front(text: &str, characters: impl Iterator<Item = char>) -> Option<&str> {
    characters
        .into_iter()
        .try_fold(text, |left, character| left.strip_prefix(character))
}

fn strip_back(text: &str, characters: impl DoubleEndedIterator<Item = char>) -> Option<&str> {
    characters
        .rev()
        .try_fold(text, |left, character| left.strip_suffix(character))
}

/// Folds the case of a text, character by character.
pub fn fold(text: &str) -> String {
    text.chars()
        .flat_map(char::to_lowercase)
        .flat_map(char::to_uppercase)
        .flat_map(char::to_lowercase)
        .collect()
}

/// Parses an IP address. `::1` and `0:0:0:0:0:0:0:1` are equal; an IPv4 address mapped to IPv6
/// becomes the IPv4 address.
pub fn address(text: &str) -> Option<IpAddr> {
    if text.contains(':') {
        return text
            .parse::<Ipv6Addr>()
            .ok()
            .map(|address| IpAddr::V6(address).to_canonical());
    }
    let mut parts = text.split('.').map(|part| {
        let is_number = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| part.parse::<u8>().ok()).flatten()
    });
    let address = Ipv4Addr::new(
        parts.next()??,
        parts.next()??,
        parts.next()??,
        parts.next()??,
    );
    parts.next().is_none().then_some(IpAddr::V4(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn equal(pattern: &str, text: &str) -> bool {
        CaseInsensitive::new(pattern).strip_from(text) == Some("")
    }

    #[test]
    fn each_character_matches_both_its_cases() {
        for (pattern, text, expected) in [
            ("abC", "ABc", true),
            ("abc", "abcd", false),
            ("straße", "STRASSE", true),
            ("STRASSE", "straße", false),
            ("ΟΔΟΣ", "οδοσ", true),
            ("οδος", "ΟΔΟΣ", true),
            ("k", "\u{212a}", false),
            ("", "", true),
        ] {
            assert_eq!(equal(pattern, text), expected, "{pattern} {text}");
            assert_eq!(
                CaseInsensitive::new(pattern).ends(&format!("x{text}")),
                CaseInsensitive::new(pattern).ends(text)
            );
            assert!(
                !expected || CaseInsensitive::new(pattern).folded() == fold(text),
                "{pattern} {text}"
            );
        }
    }

    #[test]
    fn matching_texts_have_the_same_index_key() {
        for character in '\0'..='\u{ffff}' {
            let lower: String = character.to_lowercase().collect();
            let upper: String = character.to_uppercase().collect();
            let folded = fold(&character.to_string());
            assert_eq!(
                (fold(&lower), fold(&upper)),
                (folded.clone(), folded),
                "{character:?}"
            );
        }
    }

    #[test]
    fn addresses_are_equal_however_they_are_written() {
        assert_eq!(address("::1"), address("0:0:0:0:0:0:0:1"));
        assert_eq!(address("::ffff:a00:1"), address("10.0.0.1"));
        assert_eq!(address("010.0.0.1"), address("10.0.0.1"));
        for text in [
            "10.0.0",
            "10.0.0.1.2",
            "10.0.0.256",
            "10.0.0.+1",
            "",
            "12:30",
            "host",
        ] {
            assert_eq!(address(text), None, "{text}");
        }
    }
}
