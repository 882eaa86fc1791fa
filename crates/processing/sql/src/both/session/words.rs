//! Reads the start of a statement word by word. It is not recursive, so it is safe on any thread.

use crate::Error;
use datafusion::sql::sqlparser::tokenizer::Token;
use millstream_sql_dialect::{PositionedToken, refuse_foreign_definition, tokens, topic_name};

/// A position in the tokens of a statement, without white space and comments.
pub struct Words<'a> {
    text: &'a str,
    tokens: Vec<PositionedToken>,
    next: usize,
}

impl<'a> Words<'a> {
    /// # Errors
    /// The text is too large, or a string in it is not terminated.
    pub fn new(text: &'a str) -> Result<Self, Error> {
        let mut tokens = tokens(text)?;
        tokens.retain(|positioned| {
            !matches!(positioned.token, Token::Whitespace(_) | Token::SemiColon)
        });
        Ok(Self {
            text,
            tokens,
            next: 0,
        })
    }

    /// Returns whether these keywords and signs follow. They are separated by spaces, and their
    /// case is ignored.
    #[must_use]
    pub fn follows(&self, phrase: &str) -> bool {
        self.has_at(self.next, phrase)
    }

    /// Like [`Self::follows`], after the next token.
    #[must_use]
    pub fn follows_after_one(&self, phrase: &str) -> bool {
        self.has_at(self.next + 1, phrase)
    }

    fn has_at(&self, index: usize, phrase: &str) -> bool {
        let mut rest = self.tokens.iter().skip(index);
        phrase.split(' ').all(|word| {
            rest.next().is_some_and(|next| match &next.token {
                Token::Word(own) => {
                    own.quote_style.is_none() && own.value.eq_ignore_ascii_case(word)
                }
                other => other.to_string().eq_ignore_ascii_case(word),
            })
        })
    }

    /// Skips a phrase if it follows, and returns whether it did.
    pub fn skip_over(&mut self, phrase: &str) -> bool {
        let follows = self.follows(phrase);
        if follows {
            self.next += phrase.split(' ').count();
        }
        follows
    }

    /// Skips a phrase.
    ///
    /// # Errors
    /// Something else follows.
    pub fn require(&mut self, phrase: &str) -> Result<(), Error> {
        if self.skip_over(phrase) {
            Ok(())
        } else {
            Err(self.expected(phrase))
        }
    }

    /// Reads names that are joined by dots. Those without quotes become lower case.
    ///
    /// # Errors
    /// Something else follows.
    pub fn path(&mut self) -> Result<Vec<String>, Error> {
        let mut path = vec![self.name()?];
        while self.skip_over(".") {
            path.push(self.name()?);
        }
        Ok(path)
    }

    /// Reads a string, a number or a name.
    ///
    /// # Errors
    /// Something else follows.
    pub fn value(&mut self) -> Result<String, Error> {
        let sign = if self.skip_over("-") { "-" } else { "" };
        let value = match self.peek() {
            Some(
                Token::SingleQuotedString(text)
                | Token::EscapedStringLiteral(text)
                | Token::Number(text, _),
            ) => {
                format!("{sign}{text}")
            }
            Some(Token::DollarQuotedString(text)) => format!("{sign}{}", text.value),
            _ => return self.name().map_err(|_| self.expected("a value")),
        };
        self.next += 1;
        Ok(value)
    }

    /// Checks that the statement ends here.
    ///
    /// # Errors
    /// It continues.
    pub fn end(&self) -> Result<(), Error> {
        if self.peek().is_none() {
            return Ok(());
        }
        refuse_foreign_definition(self.text)?;
        Err(self.expected("the end of the statement"))
    }

    /// Reads a name. One without quotes becomes lower case.
    pub fn name(&mut self) -> Result<String, Error> {
        let Some(Token::Word(word)) = self.peek() else {
            return Err(self.expected("a name"));
        };
        let name = if word.quote_style.is_some() {
            word.value.clone()
        } else {
            word.value.to_ascii_lowercase()
        };
        self.next += 1;
        Ok(name)
    }

    /// Reads the name of a topic or view, with or without its schema.
    pub fn table(&mut self) -> Result<String, Error> {
        topic_of(&self.path()?)
    }

    /// Reads items that are separated by commas, in parentheses.
    pub fn list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        self.require("(")?;
        let mut items = vec![item(self)?];
        while self.skip_over(",") {
            items.push(item(self)?);
        }
        self.require(")")?;
        Ok(items)
    }

    /// Reads the tokens up to the end of an item of a list.
    pub(crate) fn item(&mut self) -> Vec<Token> {
        let mut depth = 0_usize;
        let mut tokens = Vec::new();
        while let Some(token) = self.peek() {
            match token {
                Token::Comma | Token::RParen if depth == 0 => break,
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket => depth = depth.saturating_sub(1),
                _ => {}
            }
            tokens.extend(self.next());
        }
        tokens
    }

    /// Reads text up to one of these phrases outside of brackets, an unmatched closing bracket, or
    /// the end.
    ///
    /// # Errors
    /// The text is empty.
    pub fn text_until(&mut self, ends: &[&str]) -> Result<&'a str, Error> {
        let start = self.offset();
        let mut depth = 0_usize;
        while let Some(token) = self.peek() {
            match token {
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket if depth == 0 => break,
                Token::RParen | Token::RBracket => depth -= 1,
                _ if depth == 0 && ends.iter().any(|end| self.follows(end)) => break,
                _ => {}
            }
            self.next += 1;
        }
        let text = &self.text[start..self.offset()];
        if text.is_empty() {
            return Err(self.expected("an expression or a type"));
        }
        Ok(text)
    }

    /// Returns the rest of the text, which must be a query.
    pub fn query(&self) -> Result<String, Error> {
        let is_query = ["SELECT", "WITH", "VALUES", "("]
            .iter()
            .any(|word| self.follows(word));
        let first = self
            .tokens
            .get(self.next)
            .filter(|_| is_query)
            .ok_or_else(|| self.expected("SELECT or VALUES"))?;
        Ok(self.text[first.offset..].to_owned())
    }

    /// Returns the byte offset of the next token.
    #[must_use]
    pub fn offset(&self) -> usize {
        self.tokens
            .get(self.next)
            .map_or(self.text.len(), |positioned| positioned.offset)
    }

    /// Returns to the start of the statement.
    pub(crate) const fn rewind(&mut self) {
        self.next = 0;
    }

    fn peek(&self) -> Option<&Token> {
        self.tokens
            .get(self.next)
            .map(|positioned| &positioned.token)
    }

    /// Returns the syntax error for the next token.
    pub fn expected(&self, what: &str) -> Error {
        let found = self
            .peek()
            .map_or_else(|| "the end".to_owned(), ToString::to_string);
        Error::Syntax {
            reason: format!("expected {what}, found {found}"),
        }
    }
}

impl Iterator for Words<'_> {
    type Item = Token;

    fn next(&mut self) -> Option<Token> {
        let token = self.peek()?.clone();
        self.next += 1;
        Some(token)
    }
}

/// Returns the topic or view that a path names.
pub(crate) fn topic_of(path: &[String]) -> Result<String, Error> {
    topic_name(path).ok_or_else(|| Error::Invalid {
        reason: format!(
            "{} can't be a table: expected name or schema.name outside of the built-in schemas; a name with more dots needs double quotes",
            path.join(".")
        ),
    })
}

/// Writes a name in double quotes.
#[must_use]
pub fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
