//! Character classes such as `[a-z_]`.

use crate::Translation;

const NAMES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];

impl Translation<'_> {
    /// Translates a class after its `[`.
    pub(crate) fn class(&mut self) -> Option<()> {
        let is_negated = self.eat("^");
        self.out.push_str(if is_negated { "[^" } else { "[" });
        let mut is_first = true;
        // A `]` in first position is a literal.
        while is_first || !self.rest.starts_with(']') {
            is_first = false;
            if !self.named_class()? {
                self.range()?;
            }
        }
        self.out.push(']');
        self.next().map(drop)
    }

    /// Translates a named class within a class, such as `[:alpha:]` or `\d`. Returns false if none
    /// follows.
    fn named_class(&mut self) -> Option<bool> {
        let rest = self.rest;
        if let Some((name, rest)) = rest
            .strip_prefix("[:")
            .and_then(|rest| rest.split_once(":]"))
        {
            if !NAMES.contains(&name.strip_prefix('^').unwrap_or(name)) {
                return None;
            }
            self.out.push_str(&format!("[:{name}:]"));
            self.rest = rest;
            return Some(true);
        }
        if self.eat("\\") && self.character_set()? {
            return Some(true);
        }
        self.rest = rest;
        Some(false)
    }

    fn range(&mut self) -> Option<()> {
        let first = self.class_character()?;
        self.literal(first);
        // A `-` before the end is a literal.
        if self.rest.starts_with('-') && !self.rest.starts_with("-]") {
            self.next();
            let last = self.class_character().filter(|last| *last >= first)?;
            self.out.push('-');
            self.literal(last);
        }
        Some(())
    }

    fn class_character(&mut self) -> Option<char> {
        match self.next()? {
            '\\' => self.character(),
            other => Some(other),
        }
    }
}
