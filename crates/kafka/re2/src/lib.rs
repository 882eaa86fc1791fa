//! Regular expressions in RE2's syntax, which Kafka's requests carry: topic patterns of consumers
//! and filters for transactional ids.
//!
//! The `regex` crate matches them. Its own syntax differs in places (`[a&&b]`, `a**`, `\Q.\E`), so
//! this crate parses a pattern and writes an equivalent one: each character as its code point, and
//! classes as RE2 defines them.
//!
//! Source: <https://github.com/google/re2/wiki/Syntax>, and RE2/J, which Kafka uses.

mod class;
mod escape;
mod repeat;

use regex::{Regex, RegexBuilder};

/// Maximum size of a compiled pattern in bytes.
const COMPILED_BYTES_MAX: usize = 1 << 20;

/// Compiles a pattern that matches whole strings. Returns `None` if RE2 refuses the pattern or if
/// it compiles to more than 1 MiB.
#[must_use]
pub fn compile(pattern: &str) -> Option<Regex> {
    let mut translation = Translation {
        rest: pattern,
        out: String::new(),
        flags: String::new(),
        groups: Vec::new(),
        depth: 0,
    };
    translation.translate()?;
    let whole = format!("^(?:{})$", translation.out);
    RegexBuilder::new(&whole)
        .size_limit(COMPILED_BYTES_MAX)
        .build()
        .ok()
}

/// A pattern during translation.
struct Translation<'a> {
    rest: &'a str,
    /// Translated part, in the `regex` crate's syntax.
    out: String,
    /// Pending flags. They are written after a repetition, because a repetition applies to the
    /// element before the flags.
    flags: String,
    /// Names of capture groups.
    groups: Vec<&'a str>,
    /// Number of open groups.
    depth: usize,
}

impl<'a> Translation<'a> {
    fn translate(&mut self) -> Option<()> {
        let mut was_repeat = false;
        while let Some(next) = self.next() {
            let is_repeat = match next {
                '*' | '+' | '?' => Some(next.to_string()),
                '{' => self.count()?,
                _ => None,
            };
            match &is_repeat {
                // RE2 refuses `a**` and `a*+`, which other engines accept.
                Some(_) if was_repeat => return None,
                Some(repeat) => {
                    self.out.push_str(repeat);
                    if self.eat("?") {
                        self.out.push('?');
                    }
                }
                None => self.translate_item(next)?,
            }
            // RE2/J treats a literal brace as a repetition here.
            was_repeat = is_repeat.is_some() || next == '{';
        }
        (self.depth == 0).then_some(())
    }

    fn translate_item(&mut self, next: char) -> Option<()> {
        self.out.push_str(&std::mem::take(&mut self.flags));
        match next {
            '.' | '^' | '$' | '|' => self.out.push(next),
            '(' => self.open_group()?,
            ')' => {
                self.depth = self.depth.checked_sub(1)?;
                self.out.push(')');
            }
            '[' => self.class()?,
            '\\' => self.escape()?,
            _ => self.literal(next),
        }
        Some(())
    }

    /// Translates a group or flags, after the `(`.
    fn open_group(&mut self) -> Option<()> {
        if self.eat("?P<") || self.eat("?<") {
            let (name, rest) = self.rest.split_once('>')?;
            let is_name = !name.is_empty()
                && name
                    .chars()
                    .all(|one| one.is_ascii_alphanumeric() || one == '_');
            if !is_name || self.groups.contains(&name) {
                return None;
            }
            self.groups.push(name);
            self.rest = rest;
        } else if self.eat("?") {
            return self.flags();
        }
        self.depth += 1;
        self.out.push_str("(?:");
        Some(())
    }

    /// Translates the flags `i`, `m`, `s` and `U`, set or cleared, for the rest of the group or for
    /// a new group.
    fn flags(&mut self) -> Option<()> {
        let end = self.rest.find([':', ')'])?;
        let (flags, rest) = self.rest.split_at(end);
        let (set, unset) = flags.split_once('-').unwrap_or((flags, ""));
        let is_known = set
            .chars()
            .chain(unset.chars())
            .all(|flag| "imsU".contains(flag));
        if !is_known || (flags.contains('-') && unset.is_empty()) {
            return None;
        }
        let is_group = rest.starts_with(':');
        self.rest = &rest[1..];
        self.depth += usize::from(is_group);
        let minus = if unset.is_empty() { "" } else { "-" };
        let flags = format!("{}{minus}{}", dedup_flags(set), dedup_flags(unset));
        if is_group {
            self.out.push_str(&format!("(?{flags}:"));
        } else if !flags.is_empty() {
            self.flags.push_str(&format!("(?{flags})"));
        }
        Some(())
    }

    /// Writes a literal character, inside or outside of a class.
    fn literal(&mut self, one: char) {
        self.out.push_str(&format!("\\x{{{:x}}}", u32::from(one)));
    }

    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn eat(&mut self, text: &str) -> bool {
        let rest = self.rest.strip_prefix(text);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }
}

/// Removes repeated flags, which the `regex` crate refuses.
fn dedup_flags(flags: &str) -> String {
    let mut found = String::new();
    flags.chars().for_each(|flag| {
        if !found.contains(flag) {
            found.push(flag)
        }
    });
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn valid_patterns_match_as_in_re2() {
        for (pattern, fits, others) in [
            ("al.*", "alpha", "beta"),
            ("alpha|beta", "beta", "alphabeta"),
            ("(?i)ALPHA", "alpha", "beta"),
            ("(?i:A)lpha", "alpha", "ALPHA"),
            (r"\Qa.b\E.", "a.bc", "axbc"),
            (r"\Qa.b", "a.b", "axb"),
            ("[a-z&&[^b]+", "a&[^b", "B"),
            (r"\141lpha", "alpha", "blpha"),
            (r"\x61\x{6c}pha", "alpha", "a"),
            ("al{1,2}pha", "allpha", "alllpha"),
            ("al{,2}pha{}", "al{,2}pha{}", "alpha"),
            ("a{02}", "a{02}", "aa"),
            ("a{2,}?", "aaa", "a"),
            ("[]a]+", "a]", "b"),
            ("[^]a]", "b", "]"),
            ("[a-]+", "a-", "b"),
            (r"[\w-]+", "a-b", "a.b"),
            ("[[:alpha:]_]+", "a_b", "a1"),
            (r"[^\s]+", "ab", "a b"),
            (r"\p{Greek}\pL\P{Lu}", "αaa", "aaa"),
            (r"\w", "a", "é"),
            ("(?P<n>a)(?<m>b)", "ab", "a"),
            (r"\a\_\<", "\u{7}_<", "a"),
            ("a$", "a", "a\n"),
            ("(?)a", "a", "b"),
            ("a(?i){2}b", "aaB", "aAb"),
        ] {
            let compiled = compile(pattern).unwrap_or_else(|| panic!("{pattern} is read"));
            assert!(
                compiled.is_match(fits) && !compiled.is_match(others),
                "{pattern}"
            );
        }
    }

    #[test]
    fn invalid_patterns_are_refused() {
        for pattern in [
            "[",
            ")",
            "(",
            "a)(b",
            "a**",
            "a*+",
            "a{2}{3}",
            "{?",
            "a{1001}",
            "a{2,1}",
            "[z-a]",
            "[[:nope:]]",
            "[a--b]",
            "*",
            r"\1",
            r"\8",
            r"\u0061",
            r"\Z",
            r"\C",
            r"\é",
            r"\p{Alpha}",
            r"\p{ASCII}",
            r"\p{greek}",
            "(?x)a",
            "(?=a)",
            "(?P<a>b)(?P<a>c)",
            "(?P<a b>c)",
            "(?i-)a",
            r"a\",
            r"\x6",
            r"[\",
            "(a{1000}){1000}",
        ] {
            assert!(compile(pattern).is_none(), "{pattern}");
        }
    }

    proptest! {
        #[test]
        fn quoted_text_matches_itself(text in "[^\\\\]*") {
            let quoted = compile(&format!(r"\Q{text}\E")).unwrap();
            prop_assert!(quoted.is_match(&text));
        }

        #[test]
        fn arbitrary_patterns_never_panic(pattern in r"[ab\[\](){}|*+?.^$\\,:\-&~0-9pPQExLid]{0,24}") {
            let _ = compile(&pattern);
        }
    }
}
