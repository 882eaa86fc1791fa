//! Parses `CREATE FUNCTION` and `DROP FUNCTION` after their first words.

use super::{Command, OnExisting, Words};
use crate::user_function::{Returns, is_plain_name};
use crate::{Error, SqlFunction};
use datafusion::sql::sqlparser::tokenizer::Token;
use std::collections::BTreeSet;

/// Maximum number of tokens of a type, which limits its depth.
const TYPE_TOKENS_MAX: usize = 12;
/// Maximum number of arguments, and of columns of a result.
const COLUMNS_MAX: usize = 100;

/// `name ([argument type, ...]) RETURNS type | TABLE (column type, ...) AS 'function'`.
pub(super) fn create(words: &mut Words<'_>, on_existing: OnExisting) -> Result<Command, Error> {
    let name = words.table()?;
    if !name.splitn(2, '.').all(is_plain_name) {
        let reason = format!(
            "the function's name is {name:?}, expected a letter followed by letters, digits and _, without quotes, and with at most a schema before it"
        );
        return Err(Error::Invalid { reason });
    }
    let arguments = if words.skip_over("( )") {
        Vec::new()
    } else {
        columns(words)?
    };
    words.require("RETURNS")?;
    let returns = if words.skip_over("TABLE") {
        Returns::Table(columns(words)?)
    } else {
        let is_end = |words: &Words<'_>| words.follows("AS") || words.follows("LANGUAGE");
        let tokens = Vec::from_iter(std::iter::from_fn(|| {
            if is_end(words) { None } else { words.next() }
        }));
        Returns::Value(sql_type(&tokens).ok_or_else(|| words.expected("a type after RETURNS"))?)
    };
    let error = words.expected("AS 'name of a deployed function'");
    let function = words
        .require("AS")
        .and_then(|()| words.value())
        .or(Err(error))?;
    words.end()?;
    let function = SqlFunction {
        name,
        arguments,
        returns,
        function,
        component: None,
    };
    Ok(Command::CreateFunction(function, on_existing))
}

/// `[IF EXISTS] name [(type, ...)]`. A name has only one signature, so the types are ignored.
pub(super) fn drop(words: &mut Words<'_>) -> Result<Command, Error> {
    let if_exists = words.skip_over("IF EXISTS");
    let name = words.table()?;
    if words.follows("(") {
        words.list(|words| Ok(words.item()))?;
    }
    words
        .end()
        .map(|()| Command::DropFunction { name, if_exists })
}

fn columns(words: &mut Words<'_>) -> Result<Vec<(String, String)>, Error> {
    let columns = words.list(|words| {
        let name = words.name()?;
        let error = words.expected("a name and a type, such as (email text)");
        Ok((name, sql_type(&words.item()).ok_or(error)?))
    })?;
    if columns.len() > COLUMNS_MAX {
        return Err(Error::TooComplex {
            what: "a number of arguments or columns of",
            value: columns.len(),
            limit: COLUMNS_MAX,
        });
    }
    let mut names = BTreeSet::new();
    if let Some((name, _)) = columns.iter().find(|(name, _)| !names.insert(name.clone())) {
        let reason = format!("the name {name:?} appears twice; rename one");
        return Err(Error::Invalid { reason });
    }
    Ok(columns)
}

/// Returns the text of a type in lower case.
fn sql_type(tokens: &[Token]) -> Option<String> {
    let mut text = String::new();
    for token in tokens {
        match token {
            Token::Word(word) if word.quote_style.is_none() => text.push(' '),
            Token::Number(..)
            | Token::Comma
            | Token::LParen
            | Token::RParen
            | Token::LBracket
            | Token::RBracket => {}
            _ => return None,
        }
        text += &token.to_string().to_ascii_lowercase();
    }
    (1..=TYPE_TOKENS_MAX)
        .contains(&tokens.len())
        .then(|| text.trim().to_owned())
}
