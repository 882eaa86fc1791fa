//! Checks a text before any parser reads it, and splits it into statements.
//!
//! Parsers and planners are recursive, and a stack overflow would end the process. [`token_count`]
//! and [`crate::plan_size`] keep the recursion of every statement within the stack of a compute
//! thread. The limits on nesting, operators and tables are lower, because planning time grows
//! faster than these numbers.

mod table_count;
mod token_count;

pub(crate) use table_count::check_tables;

use crate::Error;
use crate::limits::{
    NESTING_MAX, OPERATORS_MAX, STATEMENT_BYTES_MAX, SUBQUERY_DEPTH_MAX, TYPE_DEPTH_MAX,
};
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};

/// Keywords whose repetition deepens the syntax tree without brackets.
const OPERATORS: &[Keyword] = &[
    Keyword::AND,
    Keyword::AT,
    Keyword::COLLATE,
    Keyword::DIV,
    Keyword::EXCEPT,
    Keyword::EXPLAIN,
    Keyword::ILIKE,
    Keyword::IN,
    Keyword::INTERSECT,
    Keyword::IS,
    Keyword::JOIN,
    Keyword::LIKE,
    Keyword::MATCH,
    Keyword::MEMBER,
    Keyword::MINUS,
    Keyword::NOT,
    Keyword::NOTNULL,
    Keyword::OPERATOR,
    Keyword::OR,
    Keyword::OVERLAPS,
    Keyword::PIVOT,
    Keyword::REGEXP,
    Keyword::RLIKE,
    Keyword::SIMILAR,
    Keyword::UNION,
    Keyword::UNPIVOT,
    Keyword::XOR,
];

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

/// Checks the nesting depth and the numbers of operators and tokens of one statement.
pub fn check_depth(tokens: &[PositionedToken]) -> Result<(), Error> {
    let mut depth = Depth::default();
    let significant = tokens
        .iter()
        .map(|positioned| &positioned.token)
        .filter(|token| !matches!(token, Token::Whitespace(_)));
    let mut previous = None;
    for token in significant {
        // A sign at the start of an item of a list does not continue a chain of operators.
        if (previous, token) != (Some(&Token::Comma), &Token::Minus) {
            depth.add(token);
        }
        if let Some(previous) = previous.replace(token) {
            depth.add_type(previous, token);
        }
    }
    for (what, value, limit) in [
        ("a nesting depth of", depth.depth_max, NESTING_MAX),
        (
            "a depth of queries in queries of",
            depth.query_depth_max,
            SUBQUERY_DEPTH_MAX,
        ),
        (
            "an operator count of",
            depth.operators + depth.row_operators_max,
            OPERATORS_MAX,
        ),
        ("a depth of types of", depth.type_depth_max, TYPE_DEPTH_MAX),
    ] {
        if value > limit {
            return Err(Error::TooComplex { what, value, limit });
        }
    }
    token_count::check(tokens)
}

/// A level of nesting.
#[derive(PartialEq)]
enum Level {
    Bracket,
    /// A bracket that contains a query.
    Query,
    Case,
}

/// Nesting depth of a statement, updated with every token.
#[derive(Default)]
struct Depth {
    open: Vec<Level>,
    /// Levels of types since the last comma outside of brackets.
    types: usize,
    type_depth_max: usize,
    queries: usize,
    depth_max: usize,
    query_depth_max: usize,
    operators: usize,
    after_open: bool,
    /// Number of operators before the outermost `VALUES`, while its rows follow.
    operators_before_rows: Option<usize>,
    row_operators_max: usize,
    /// Number of operators at the last period, unless a comma followed it.
    operators_at_period: Option<usize>,
}

impl Depth {
    fn add(&mut self, token: &Token) {
        if self.open.is_empty() {
            self.between_rows(token);
        }
        let after_open = std::mem::take(&mut self.after_open);
        match token {
            Token::LParen | Token::LBracket | Token::LBrace => {
                self.open(Level::Bracket);
                self.operators += usize::from(*token == Token::LBracket);
                self.after_open = true;
            }
            Token::RParen | Token::RBracket | Token::RBrace => self.close(),
            Token::Word(word) => self.word(word.keyword, after_open),
            // The first period of a name qualifies it. Each further one can access a field.
            Token::Period => {
                self.operators += usize::from(self.operators_at_period == Some(self.operators));
                self.operators_at_period = Some(self.operators);
            }
            Token::Comma => self.operators_at_period = None,
            Token::Number(..) | Token::SingleQuotedString(_) | Token::SemiColon => {}
            Token::Placeholder(_) => {}
            // Any other token can be an operator between expressions or before one, and can
            // therefore make the syntax tree deeper.
            _ => self.operators += 1,
        }
    }

    /// Counts the levels of `int[][]`, `ARRAY<ARRAY<int>>` and `INTERVAL INTERVAL`, which need more
    /// stack than operators.
    fn add_type(&mut self, previous: &Token, token: &Token) {
        match (previous, token) {
            (_, Token::Comma) if self.open.is_empty() => self.types = 0,
            (Token::RBracket, Token::LBracket) => self.types += 1,
            (Token::Word(word), Token::Lt) if word.keyword == Keyword::ARRAY => self.types += 1,
            (Token::Word(word), Token::Word(_)) if word.keyword == Keyword::INTERVAL => {
                self.types += 1
            }
            _ => {}
        }
        self.type_depth_max = self.type_depth_max.max(self.types);
    }

    /// The rows of `VALUES` are siblings in the syntax tree, so only the largest one counts.
    fn between_rows(&mut self, token: &Token) {
        match (token, self.operators_before_rows) {
            (Token::Word(word), _) if word.keyword == Keyword::VALUES => {
                self.operators_before_rows = Some(self.operators)
            }
            (Token::Comma, Some(before)) => {
                self.row_operators_max = self.row_operators_max.max(self.operators - before);
                self.operators = before;
            }
            (Token::LParen, _) => {}
            _ => self.operators_before_rows = None,
        }
    }

    fn word(&mut self, keyword: Keyword, after_open: bool) {
        match keyword {
            Keyword::CASE => self.open(Level::Case),
            // END is also a valid name, so it must not close a bracket.
            Keyword::END if self.open.last() == Some(&Level::Case) => self.close(),
            Keyword::SELECT | Keyword::WITH | Keyword::VALUES if after_open => {
                if let Some(query) = self.open.last_mut() {
                    *query = Level::Query;
                    self.queries += 1;
                    self.query_depth_max = self.query_depth_max.max(self.queries);
                }
            }
            _ if OPERATORS.contains(&keyword) => self.operators += 1,
            _ => {}
        }
    }

    fn open(&mut self, level: Level) {
        self.open.push(level);
        self.depth_max = self.depth_max.max(self.open.len());
    }

    fn close(&mut self) {
        if self.open.pop() == Some(Level::Query) {
            self.queries -= 1;
        }
    }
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

    #[test]
    fn depth_and_chains_are_bounded() {
        let deep = |count: usize| format!("SELECT {}1{}", "(".repeat(count), ")".repeat(count));
        let chain = |count: usize| format!("SELECT 1{}", "+1".repeat(count));
        let check = |text: &str| check_depth(&tokens(text).expect("tokens"));
        assert!(check(&deep(64)).is_ok() && check(&chain(1000)).is_ok());
        assert!(
            check(&deep(65))
                .expect_err("deep")
                .to_string()
                .contains("nesting depth of 65")
        );
        assert!(
            check(&chain(1001))
                .expect_err("long")
                .to_string()
                .contains("operator count of 1001")
        );
        let queries =
            |count: usize| format!("{}SELECT 1{}", "SELECT (".repeat(count), ")".repeat(count));
        assert!(check(&queries(8)).is_ok());
        assert!(
            check(&queries(9))
                .expect_err("deep")
                .to_string()
                .contains("queries in queries of 9")
        );
        assert!(check(&format!("SELECT 1{}", ", (SELECT 1)".repeat(100))).is_ok());
        for link in [
            " IN (1)",
            " LIKE 'a'",
            " NOTNULL",
            " INTERVAL",
            ".a",
            " MINUS SELECT 1",
        ] {
            assert!(
                check(&format!("SELECT (1){}", link.repeat(2_000))).is_err(),
                "{link}"
            );
        }
        assert!(check(&format!("SELECT {}1", "t.a, ".repeat(2_000))).is_ok());
        for link in ["[]", " ARRAY<", " INTERVAL", " TABLE(end "] {
            assert!(
                check(&format!("SELECT 1::int{}", link.repeat(100))).is_err(),
                "{link}"
            );
        }
        assert!(
            check(&format!(
                "SELECT {}1",
                "a[1][2], CASE WHEN a THEN b END, ".repeat(100)
            ))
            .is_ok()
        );
        assert!(check(&"CASE WHEN ".repeat(10_000)).is_err());
        assert!(check(&"SELECT 1 UNION ".repeat(10_000)).is_err());
        assert!(check(&format!("SELECT a IN ({}1)", "-1,".repeat(10_000))).is_ok());
        assert!(
            check(&format!("SELECT {}1", "1,".repeat(10_000)))
                .expect_err("wide")
                .to_string()
                .contains("symbols")
        );
    }
}
