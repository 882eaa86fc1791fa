//! Splits SQL text into words, quoted names and symbols, without comments.

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Token<'a> {
    Word(&'a str),
    /// A name in backticks or, as under `ANSI_QUOTES`, in double quotes.
    Quoted(String),
    /// A string literal.
    Text,
    Symbol(char),
}

impl Token<'_> {
    /// Returns whether the token is one of these keywords.
    pub fn is(&self, keywords: &[&str]) -> bool {
        matches!(self, Self::Word(word) if keywords.iter().any(|it| it.eq_ignore_ascii_case(word)))
    }

    pub fn into_identifier(self) -> Option<String> {
        match self {
            Self::Word(word) => Some(word.to_owned()),
            Self::Quoted(name) => Some(name),
            Self::Text | Self::Symbol(_) => None,
        }
    }
}

pub(super) struct Tokens<'a> {
    rest: &'a str,
    has_backslash_escapes: bool,
}

impl<'a> Tokens<'a> {
    pub fn new(sql: &'a str, has_backslash_escapes: bool) -> Self {
        Self {
            rest: sql,
            has_backslash_escapes,
        }
    }

    /// Skips white space and comments. The server runs the text in `/*!` comments, so it stays.
    fn skip_blanks(&mut self) {
        loop {
            let rest = self.rest.trim_start();
            let after = |end| rest.split_once(end).map_or("", |(_, after)| after);
            let code = rest.strip_prefix("/*!").or(rest.strip_prefix("/*M!"));
            let dashes = rest.strip_prefix("--");
            self.rest = if let Some(code) = code {
                code.trim_start_matches(|c: char| c.is_ascii_digit())
            } else if rest.starts_with("/*") || rest.starts_with("*/") {
                after("*/")
            } else if rest.starts_with('#')
                || dashes.is_some_and(|it| it.starts_with(char::is_whitespace))
            {
                after("\n")
            } else {
                self.rest = rest;
                return;
            };
        }
    }

    /// Reads the text after an opening quote, and the closing quote.
    fn quoted(&mut self, quote: char) -> String {
        let mut text = String::new();
        let mut chars = self.rest.chars();
        while let Some(c) = chars.next() {
            let is_escape = c == '\\' && quote != '`' && self.has_backslash_escapes;
            if is_escape || c == quote && chars.as_str().starts_with(quote) {
                text.extend(chars.next());
            } else if c == quote {
                break;
            } else {
                text.push(c);
            }
        }
        self.rest = chars.as_str();
        text
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        self.skip_blanks();
        let is_in_word = |c: char| c.is_alphanumeric() || !c.is_ascii() || c == '_' || c == '$';
        let first = self.rest.chars().next()?;
        if is_in_word(first) {
            let end = self.rest.find(|c| !is_in_word(c));
            let (word, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
            self.rest = rest;
            return Some(Token::Word(word));
        }
        self.rest = &self.rest[1..];
        Some(match first {
            '`' | '"' => Token::Quoted(self.quoted(first)),
            '\'' => {
                self.quoted(first);
                Token::Text
            }
            symbol => Token::Symbol(symbol),
        })
    }
}
