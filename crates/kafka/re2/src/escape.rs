//! Escape sequences.

use crate::Translation;

impl Translation<'_> {
    /// Translates an escape sequence outside of a class, after its backslash.
    pub(crate) fn escape(&mut self) -> Option<()> {
        if self.eat("Q") {
            let (quoted, rest) = self.rest.split_once("\\E").unwrap_or((self.rest, ""));
            quoted.chars().for_each(|one| self.literal(one));
            self.rest = rest;
        } else if self.eat("A") {
            self.out.push_str("\\A");
        } else if self.eat("z") {
            self.out.push_str("\\z");
        } else if self.eat("b") {
            self.out.push_str("(?-u:\\b)");
        } else if self.eat("B") {
            self.out.push_str("\\B");
        } else if !self.character_set()? {
            let one = self.character()?;
            self.literal(one);
        }
        Some(())
    }

    /// Translates a set of characters such as `\d` or `\pL`, after its backslash. Returns false if
    /// it is not a set.
    pub(crate) fn character_set(&mut self) -> Option<bool> {
        for (letter, set) in [("d", "0-9"), ("s", "\\t\\n\\f\\r "), ("w", "0-9A-Za-z_")] {
            if self.eat(letter) {
                self.out.push_str(&format!("[{set}]"));
                return Some(true);
            }
            if self.eat(&letter.to_ascii_uppercase()) {
                self.out.push_str(&format!("[^{set}]"));
                return Some(true);
            }
        }
        let is_negated = self.rest.starts_with('P');
        if !self.eat("p") && !self.eat("P") {
            return Some(false);
        }
        let mut name = self.next()?.to_string();
        if name == "{" {
            let (inner, rest) = self.rest.split_once('}')?;
            (name, self.rest) = (inner.to_owned(), rest);
        }
        let (name, is_negated) = name
            .strip_prefix('^')
            .map_or((name.as_str(), is_negated), |name| (name, !is_negated));
        // Accept only categories and scripts under their exact names. The `regex` crate would
        // accept more properties and aliases than RE2.
        let kind = if name.len() <= 2 { "gc=" } else { "sc=" };
        let kind = if name == "Any" { "" } else { kind };
        if !name.starts_with(|one: char| one.is_ascii_uppercase()) {
            return None;
        }
        self.out.push_str(&format!(
            "\\{}{{{kind}{name}}}",
            if is_negated { 'P' } else { 'p' }
        ));
        Some(true)
    }

    /// Parses an escaped single character, after its backslash.
    pub(crate) fn character(&mut self) -> Option<char> {
        let next = self.next()?;
        match next {
            // A single non-zero digit would be a backreference, which RE2 does not support.
            '0'..='7' if next == '0' || self.rest.starts_with(is_octal) => {
                let more = self
                    .rest
                    .chars()
                    .take(2)
                    .take_while(|one| is_octal(*one))
                    .count();
                let (digits, rest) = self.rest.split_at(more);
                self.rest = rest;
                char::from_u32(u32::from_str_radix(&format!("{next}{digits}"), 8).ok()?)
            }
            'x' => {
                let digits = if self.eat("{") {
                    let (digits, rest) = self.rest.split_once('}')?;
                    self.rest = rest;
                    digits
                } else {
                    let (digits, rest) = self.rest.split_at_checked(2)?;
                    self.rest = rest;
                    digits
                };
                let is_hex = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
                char::from_u32(u32::from_str_radix(digits, 16).ok().filter(|_| is_hex)?)
            }
            'a' => Some('\x07'),
            'f' => Some('\x0c'),
            'n' => Some('\n'),
            'r' => Some('\r'),
            't' => Some('\t'),
            'v' => Some('\x0b'),
            other => (other.is_ascii() && !other.is_ascii_alphanumeric()).then_some(other),
        }
    }
}

const fn is_octal(one: char) -> bool {
    matches!(one, '0'..='7')
}
