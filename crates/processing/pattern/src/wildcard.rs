//! Wildcards: `*` matches any number of characters, including none. `\*` and `\\` are literals.

/// A compiled wildcard, which consists of the literal texts between its stars.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wildcard {
    parts: Vec<String>,
}

impl Wildcard {
    /// Compiles a wildcard. The error describes the expected syntax.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let mut parts = vec![String::new()];
        let mut was_star = false;
        let mut characters = text.chars();
        while let Some(character) = characters.next() {
            let literal = match character {
                '*' if was_star => return Err("no two adjacent *"),
                '*' => {
                    parts.push(String::new());
                    was_star = true;
                    continue;
                }
                '\\' => match characters.next() {
                    Some(escaped @ ('*' | '\\')) => escaped,
                    _ => return Err("a * or a \\ after a \\"),
                },
                literal => literal,
            };
            was_star = false;
            if let Some(last) = parts.last_mut() {
                last.push(literal);
            }
        }
        Ok(Self { parts })
    }

    /// Returns the size of the literals, with one more byte for each.
    pub fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.len() + 1).sum()
    }

    /// Returns the literal prefix of every match.
    pub fn prefix(&self) -> &str {
        self.parts.first().map_or("", String::as_str)
    }

    /// Returns whether the wildcard matches `text`. Each literal is matched at its first
    /// occurrence, which is correct because the gaps are arbitrary. This takes linear time for each
    /// literal.
    pub fn accepts(&self, text: &str) -> bool {
        let [first, rest @ ..] = self.parts.as_slice() else {
            return false;
        };
        let Some((last, middle)) = rest.split_last() else {
            return text == first;
        };
        let Some(mut left) = text.strip_prefix(first.as_str()) else {
            return false;
        };
        for part in middle {
            let Some(at) = left.find(part.as_str()) else {
                return false;
            };
            left = &left[at + part.len()..];
        }
        left.ends_with(last.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn accepts(pattern: &str, text: &str) -> bool {
        Wildcard::parse(pattern).unwrap().accepts(text)
    }

    #[test]
    fn stars_match_any_text() {
        for (pattern, text, expected) in [
            ("*.png", "a.png", true),
            ("*.png", ".png", true),
            ("*.png", "a.jpg", false),
            ("a*b*c", "a--b--c", true),
            ("a*b*c", "abc", true),
            ("a*b*c", "acb", false),
            ("*", "", true),
            ("a*a", "a", false),
            ("plain", "plain", true),
            ("plain", "plainer", false),
            (r"2\*3", "2*3", true),
            (r"2\*3", "2x3", false),
            (r"a\\*", r"a\b", true),
            ("é*é", "éé", true),
        ] {
            assert_eq!(accepts(pattern, text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn an_invalid_wildcard_is_refused() {
        for wrong in ["a**b", r"a\b", "a\\"] {
            assert!(Wildcard::parse(wrong).is_err(), "{wrong}");
        }
    }

    /// Reference implementation that tries every length for each star.
    fn slow(pattern: &[char], text: &[char]) -> bool {
        match pattern.split_first() {
            None => text.is_empty(),
            Some(('*', rest)) => (0..=text.len()).any(|taken| slow(rest, &text[taken..])),
            Some((literal, rest)) => text.first() == Some(literal) && slow(rest, &text[1..]),
        }
    }

    proptest! {
        #[test]
        fn matching_agrees_with_the_definition(pattern in r"\*?([ab]\*?){0,8}", text in "[ab]{0,10}") {
            let characters = |text: &str| text.chars().collect::<Vec<_>>();
            prop_assert_eq!(accepts(&pattern, &text), slow(&characters(&pattern), &characters(&text)));
        }
    }
}
