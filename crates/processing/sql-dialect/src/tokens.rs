//! Splits a text into tokens and statements. The node does this itself, so nothing here is
//! recursive, and the size of the text is limited.

use crate::Error;
use crate::limits::STATEMENT_BYTES_MAX;
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};

/// A token with the byte offset of its start.
pub struct PositionedToken {
    pub token: Token,
    pub offset: usize,
}

/// Splits a text into tokens, including white space and comments.
pub fn tokens(text: &str) -> Result<Vec<PositionedToken>, Error> {
    if text.len() > STATEMENT_BYTES_MAX {
        return Err(Error::TooComplex {
            what: "a size in bytes of",
            value: text.len(),
            limit: STATEMENT_BYTES_MAX,
        });
    }
    let found = Tokenizer::new(&PostgreSqlDialect {}, text)
        .tokenize_with_location()
        .map_err(|error| Error::Syntax {
            reason: error.to_string(),
        })?;
    // The tokenizer returns lines and columns, both starting at 1. This converts them to byte
    // offsets.
    let mut places = text.char_indices().chain([(text.len(), '\n')]).scan(
        (1, 1),
        |(line, column), (offset, character)| {
            let place = (*line, *column, offset);
            (*line, *column) = if character == '\n' {
                (*line + 1, 1)
            } else {
                (*line, *column + 1)
            };
            Some(place)
        },
    );
    let mut positioned = Vec::with_capacity(found.len());
    for one in found.into_iter().filter(|one| one.token != Token::EOF) {
        let start = (one.span.start.line, one.span.start.column);
        let Some((.., offset)) = places.find(|(line, column, _)| (*line, *column) == start) else {
            return Err(Error::Internal {
                reason: format!("a token at {}:{} is outside of its text", start.0, start.1),
            });
        };
        positioned.push(PositionedToken {
            token: one.token,
            offset,
        });
    }
    Ok(positioned)
}

/// Splits a text at its semicolons and omits empty statements.
///
/// # Errors
/// The text is too large, or a string or comment is not terminated.
pub fn split_statements(text: &str) -> Result<Vec<String>, Error> {
    let tokens = tokens(text)?;
    let mut statements = Vec::new();
    let mut from = 0;
    for statement in tokens.split_inclusive(|positioned| positioned.token == Token::SemiColon) {
        let last = statement
            .last()
            .filter(|positioned| positioned.token == Token::SemiColon);
        let to = last.map_or(text.len(), |positioned| positioned.offset);
        if statement
            .iter()
            .any(|positioned| !matches!(positioned.token, Token::Whitespace(_) | Token::SemiColon))
        {
            statements.push(text[from..to].trim().to_owned());
        }
        from = to + usize::from(last.is_some());
    }
    Ok(statements)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_split_outside_strings_and_comments() {
        let text =
            "SELECT ';' AS a; -- a ; comment\nSELECT \"x;y\" FROM t /* ; */;;\n SELECT $$;$$ ;";
        let statements = split_statements(text).expect("tokens");
        assert_eq!(
            statements,
            [
                "SELECT ';' AS a",
                "-- a ; comment\nSELECT \"x;y\" FROM t /* ; */",
                "SELECT $$;$$"
            ]
        );
    }

    #[test]
    fn quotes_within_strings_survive() {
        let text = "SELECT 'it''s', E'a\\n\\\\b', \"a\"\"b\", 'é'";
        assert_eq!(split_statements(text).expect("tokens"), [text]);
    }
}
