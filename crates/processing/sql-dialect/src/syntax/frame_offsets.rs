//! Respells the offsets of frames. The parser reads each quoted offset as an interval, and
//! DataFusion takes no casts there.

use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Whitespace};

/// Most tokens of an offset with the word before it.
const OFFSET_TOKENS_MAX: usize = 7;

/// Turns `'7 days'::interval` and its `CAST` into `INTERVAL '7 days'`, and `'1'` into `1`.
pub(crate) fn respell(tokens: &mut [TokenWithSpan]) {
    use Keyword::{AND, AS, BETWEEN, CAST, FOLLOWING, GROUPS, INTERVAL, PRECEDING, RANGE, ROWS};
    use Token::{DoubleColon, LParen, RParen, SingleQuotedString};
    let is = |token: &Token, keywords: &[Keyword]| match token {
        Token::Word(word) => keywords.contains(&word.keyword),
        _ => false,
    };
    let starts = |token: &Token| is(token, &[RANGE, ROWS, GROUPS, BETWEEN, AND]);
    let interval = |text: &Token| vec![Token::make_keyword("INTERVAL"), text.clone()];
    for end in 0..tokens.len() {
        if !is(&tokens[end].token, &[PRECEDING, FOLLOWING]) {
            continue;
        }
        let before = tokens[..end].iter_mut().rev().map(|one| &mut one.token);
        let before = before.filter(|one| !matches!(one, Token::Whitespace(_)));
        let mut before = Vec::from_iter(before.take(OFFSET_TOKENS_MAX));
        before.reverse();
        let (count, new) = match &Vec::from_iter(before.iter().map(|one| &**one))[..] {
            [.., start, SingleQuotedString(text)] if starts(start) && is_number(text) => {
                (1, vec![Token::Number(text.clone(), false)])
            }
            [.., start, text @ SingleQuotedString(_), DoubleColon, kind]
                if starts(start) && is(kind, &[INTERVAL]) =>
            {
                (3, interval(text))
            }
            [start, cast, LParen, text, word, kind, RParen]
                if starts(start)
                    && is(cast, &[CAST])
                    && is(word, &[AS])
                    && is(kind, &[INTERVAL]) =>
            {
                (6, interval(text))
            }
            _ => continue,
        };
        let mut new = new.into_iter();
        let first = before.len() - count;
        for old in before.into_iter().skip(first) {
            *old = new.next().unwrap_or(Token::Whitespace(Whitespace::Space));
        }
    }
}

fn is_number(text: &str) -> bool {
    text.parse::<f64>().is_ok() && !text.contains(char::is_alphabetic)
}
