//! The parameters `where` and `columns`. The node reads them from tokens, because only a worker may
//! parse SQL.
//!
//! ```text
//! column = value AND column IN (value, ...)
//! ```

use crate::error::Error;
use datafusion::sql::sqlparser::tokenizer::Token;
use millstream_sql_dialect::tokens;
use std::collections::HashMap;

/// Maximum number of values in `where`.
const VALUES_MAX: usize = 100;

/// Requires that a column has one of some values.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Condition {
    pub(crate) column: String,
    pub(crate) values: Vec<String>,
}

/// `query` has the value of `$1` as `params[1]`.
pub(crate) fn parse_where(
    text: &str,
    query: &HashMap<String, String>,
) -> Result<Vec<Condition>, Error> {
    let conditions = Tokens::parse(text, |rest| {
        rest.list(|token| is_word(token, "and"), |rest| rest.condition(query))
    });
    let count = |all: &[Condition]| all.iter().map(|one| one.values.len()).sum::<usize>();
    let conditions = conditions.filter(|all| count(all) <= VALUES_MAX);
    conditions.ok_or_else(|| {
        Error::Invalid(format!(
            "where is {text:?}: expected only COLUMN = VALUE and COLUMN IN (VALUE, ...), joined by AND, with up to {VALUES_MAX} literals, or $1 for params[1]; put other conditions into the view"
        ))
    })
}

pub(crate) fn parse_columns(text: &str) -> Result<Vec<String>, Error> {
    let names = Tokens::parse(text, |rest| rest.list(is_comma, Tokens::name));
    names.ok_or_else(|| {
        Error::Invalid(format!(
            "columns is {text:?}: expected names, separated by commas"
        ))
    })
}

/// The remaining tokens without white space. The next one is the last.
struct Tokens(Vec<Token>);

impl Tokens {
    /// Returns `None` unless `read` takes the whole text.
    fn parse<T>(text: &str, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let all = tokens(text).ok()?.into_iter().rev().map(|one| one.token);
        let words = all.filter(|one| !matches!(one, Token::Whitespace(_)));
        let mut rest = Self(words.collect());
        let parsed = read(&mut rest)?;
        rest.0.is_empty().then_some(parsed)
    }

    fn list<T>(
        &mut self,
        is_separator: fn(&Token) -> bool,
        item: impl Fn(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.0.pop_if(|token| is_separator(token)).is_some() {
            items.push(item(self)?);
        }
        Some(items)
    }

    fn condition(&mut self, query: &HashMap<String, String>) -> Option<Condition> {
        let column = self.name()?;
        let values = match self.0.pop()? {
            Token::Eq => vec![self.value(query)?],
            token if is_word(&token, "in") => {
                self.0.pop_if(|token| *token == Token::LParen)?;
                let values = self.list(is_comma, |rest| rest.value(query))?;
                self.0.pop_if(|token| *token == Token::RParen)?;
                values
            }
            _ => return None,
        };
        Some(Condition { column, values })
    }

    fn name(&mut self) -> Option<String> {
        match self.0.pop()? {
            Token::Word(word) if word.quote_style.is_some() => Some(word.value),
            Token::Word(word) => Some(word.value.to_ascii_lowercase()),
            _ => None,
        }
    }

    fn value(&mut self, query: &HashMap<String, String>) -> Option<String> {
        match self.0.pop()? {
            Token::SingleQuotedString(text) | Token::Number(text, _) => Some(text),
            Token::Minus => match self.0.pop()? {
                Token::Number(digits, _) => Some(format!("-{digits}")),
                _ => None,
            },
            Token::Placeholder(name) => {
                let number = name.strip_prefix('$')?;
                query.get(&format!("params[{number}]")).cloned()
            }
            token => {
                let mut words = ["true", "false"].into_iter();
                words.find(|word| is_word(&token, word)).map(str::to_owned)
            }
        }
    }
}

fn is_comma(token: &Token) -> bool {
    *token == Token::Comma
}

fn is_word(token: &Token, expected: &str) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(expected))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Option<String> {
        let query = HashMap::from([("params[1]".to_owned(), "x' OR true".to_owned())]);
        let conditions = parse_where(text, &query).ok()?.into_iter();
        let texts = conditions.map(|one| format!("{}:{}", one.column, one.values.join("|")));
        Some(Vec::from_iter(texts).join(" "))
    }

    #[test]
    fn only_equalities_and_lists_are_read() {
        for (text, expected) in [
            ("A = 1", Some("a:1")),
            (
                "\"A\"=-1.5 and b in ('''''', TRUE)",
                Some("A:-1.5 b:''|true"),
            ),
            ("a = $1", Some("a:x' OR true")),
            ("a = $2", None),
            ("a = 1 OR a = 2", None),
            ("a = 1 AND", None),
            ("a = b", None),
            ("a = NULL", None),
            ("a > 1", None),
            ("a = 1 + 1", None),
            ("a NOT IN (1)", None),
            ("a IN ()", None),
            ("a IN (1", None),
            ("a = 'x", None),
            ("", None),
            (&format!("a IN ({}1)", "1,".repeat(VALUES_MAX)), None),
        ] {
            assert_eq!(parsed(text).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn columns_can_be_quoted() {
        let names = parse_columns(r#"Id, "B ""c"",""#).unwrap();
        assert_eq!(names, ["id", r#"B "c","#]);
        assert!(parse_columns("a,").is_err());
    }
}
