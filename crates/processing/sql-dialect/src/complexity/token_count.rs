//! Bounds the recursion over a statement without knowledge of its grammar.
//!
//! Every level of the parser and of the syntax tree consumes a keyword, a symbol or a bracket, and
//! every list that a rewrite can turn into a chain has commas. The number of these tokens therefore
//! bounds the depth. The only exception is data: the rows of `VALUES` and the simple items of
//! `IN (...)` and `[...]` stay siblings, so the largest one counts.

use super::PositionedToken;
use crate::Error;
use crate::limits::TOKENS_MAX;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::Token;

pub(super) fn check(tokens: &[PositionedToken]) -> Result<(), Error> {
    match count(tokens) {
        value if value > TOKENS_MAX => Err(Error::TooComplex {
            what: "a count of keywords and symbols of",
            value,
            limit: TOKENS_MAX,
        }),
        _ => Ok(()),
    }
}

fn count(tokens: &[PositionedToken]) -> usize {
    let mut outer = Vec::new();
    let mut group = Group::default();
    let mut is_after_in = false;
    for token in tokens
        .iter()
        .map(|positioned| &positioned.token)
        .filter(|token| !matches!(token, Token::Whitespace(_)))
    {
        match token {
            Token::LParen | Token::LBracket | Token::LBrace => {
                let list = if is_after_in || *token == Token::LBracket {
                    List::Values
                } else {
                    List::Other
                };
                outer.push(std::mem::replace(
                    &mut group,
                    Group {
                        list,
                        ..Group::default()
                    },
                ));
            }
            Token::RParen | Token::RBracket | Token::RBrace => {
                if let Some(parent) = outer.pop() {
                    group = parent.enclosing(group);
                }
            }
            other => group.add(other),
        }
        is_after_in = matches!(token, Token::Word(word) if word.keyword == Keyword::IN);
    }
    outer
        .into_iter()
        .rfold(group, |inner, parent| parent.enclosing(inner))
        .total()
}

/// Meaning of the commas in a group.
#[derive(Default, Clone, Copy)]
enum List {
    /// Items such as `-1`, `DATE '2026-01-01'` or `CAST(...)` are data.
    Values,
    /// Items that consist of one pair of brackets are data.
    Rows,
    #[default]
    Other,
}

/// The tokens between a pair of brackets, or outside of all brackets.
#[derive(Default)]
struct Group {
    list: List,
    /// Count of the finished items that are not data.
    sum: usize,
    /// Count of the largest finished item that is data.
    largest: usize,
    item: Item,
}

/// The tokens since the last comma.
#[derive(Default)]
struct Item {
    /// Keywords and symbols outside of inner brackets.
    own: usize,
    brackets: usize,
    /// Count of the inner groups.
    inner: usize,
}

impl Group {
    fn add(&mut self, token: &Token) {
        match token {
            Token::Comma => self.end_item(),
            Token::Number(..) | Token::SingleQuotedString(_) | Token::Placeholder(_) => {}
            Token::Word(word) if word.keyword == Keyword::NoKeyword => {}
            Token::Word(word) => {
                self.item.own += 1;
                match word.keyword {
                    Keyword::VALUES => self.list = List::Rows,
                    Keyword::SELECT | Keyword::WITH => self.list = List::Other,
                    _ => {}
                }
            }
            _ => self.item.own += 1,
        }
    }

    fn enclosing(mut self, inner: Self) -> Self {
        self.item.brackets += 1;
        self.item.inner += inner.total();
        self
    }

    fn end_item(&mut self) {
        let Item {
            own,
            brackets,
            inner,
        } = std::mem::take(&mut self.item);
        let count = own + inner + brackets.max(1);
        match (self.list, own, brackets) {
            (List::Values, 0..=1, 0..=1) | (List::Rows, 0, 1) => {
                self.largest = self.largest.max(count)
            }
            _ => self.sum += count,
        }
    }

    fn total(mut self) -> usize {
        self.end_item();
        self.sum + self.largest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::complexity::tokens;

    /// Returns whether the count grows when `link` is repeated once more between `start` and `end`.
    fn grows(start: &str, link: &str, end: &str) -> bool {
        let of = |links: usize| {
            count(&tokens(&format!("{start}{}{end}", link.repeat(links))).expect("tokens"))
        };
        of(6) > of(5)
    }

    #[test]
    fn everything_but_data_counts() {
        for (start, link, end) in [
            ("SELECT a", " NOTNULL", ""),
            ("SELECT ", "(", ""),
            ("SELECT a", "[1]", ""),
            ("SELECT 1", ", 1", ""),
            ("SELECT * FROM a JOIN b USING (values", ", a", ")"),
            ("SELECT a IN (SELECT 1", ", 1 UNION SELECT 1", ")"),
            ("SELECT a IN (VALUES (1)", ", (1) UNION VALUES (1)", ")"),
            (
                "SELECT a IN (WITH a AS (VALUES (1))",
                ", b AS (VALUES (1))",
                " VALUES (1))",
            ),
            (
                "WITH values (a) AS (VALUES (1))",
                ", b AS (VALUES (1))",
                " VALUES (1)",
            ),
            ("SELECT [1::STRUCT<a", ", b STRUCT<a", "]"),
            ("VALUES (1), (1", " + 1", "), (1)"),
            ("VALUES (1), (1", ", 1", "), (1)"),
        ] {
            assert!(grows(start, link, end), "{start}{link}{end}");
        }
    }

    #[test]
    fn data_does_not_count() {
        for (start, link, end) in [
            (
                "VALUES (1, 2)",
                ", (-1, CAST('2026-01-01' AS timestamptz(6)))",
                "",
            ),
            (
                "SELECT a NOT IN (1",
                ", -1, 'a', NULL, $1, E'a', DATE '2026-01-01', CAST(1 AS text), (1, 2)",
                ")",
            ),
            ("SELECT ARRAY[[1]", ", [1, 2]", "]"),
        ] {
            assert!(!grows(start, link, end), "{start}{link}{end}");
        }
    }
}
