//! Parses `DROP STREAM` and `DROP MATERIALIZED VIEW`.

use crate::Error;
use datafusion::sql::sqlparser::tokenizer::Token;
use millstream_sql_dialect::{first_words, identifier, tokens};

/// Returns whether a statement is `DROP MATERIALIZED VIEW`.
///
/// # Errors
/// The statement is too large, or a string in it is not terminated.
pub fn drops_view(sql: &str) -> Result<bool, Error> {
    Ok(first_words(&tokens(sql)?)
        .iter()
        .take(3)
        .eq(["drop", "materialized", "view"]))
}

/// Parses `DROP STREAM | MATERIALIZED VIEW [IF EXISTS] name`. Returns the name, and true with
/// `IF EXISTS`.
///
/// # Errors
/// The statement has another form.
pub fn drop_stream_name(sql: &str) -> Result<(String, bool), Error> {
    let tokens = tokens(sql)?;
    let significant: Vec<&Token> = tokens
        .iter()
        .map(|positioned| &positioned.token)
        .filter(|token| !matches!(token, Token::Whitespace(_) | Token::SemiColon))
        .collect();
    let is = |token: &Token, text: &str| matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(text));
    let expected = || Error::Syntax {
        reason: "expected DROP STREAM [IF EXISTS] name, or the same with MATERIALIZED VIEW"
            .to_owned(),
    };
    let rest = match significant.as_slice() {
        [drop, stream, rest @ ..] if is(drop, "drop") && is(stream, "stream") => rest,
        [_, _, _, rest @ ..] if drops_view(sql)? => rest,
        _ => return Err(expected()),
    };
    let (rest, if_exists) = match rest {
        [if_word, exists, rest @ ..] if is(if_word, "if") && is(exists, "exists") => (rest, true),
        _ => (rest, false),
    };
    match rest {
        [Token::Word(name)] => Ok((
            identifier(&name.value, name.quote_style.is_some()),
            if_exists,
        )),
        _ => Err(expected()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_is_parsed() {
        assert_eq!(
            drop_stream_name("DROP STREAM Late_Flights;"),
            Ok(("late_flights".to_owned(), false))
        );
        assert_eq!(
            drop_stream_name("drop stream if exists \"Late\""),
            Ok(("Late".to_owned(), true))
        );
        assert!(drop_stream_name("drop stream").is_err());
        assert!(drop_stream_name("drop stream a b").is_err());
    }
}
