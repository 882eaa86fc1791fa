//! Parses `CREATE FUNCTION` and `DROP FUNCTION` after their first words.

use super::{Command, OnExisting, Words};
use crate::user_function::{Body, Code, Returns, is_plain_name};
use crate::{Error, SqlFunction};
use datafusion::sql::sqlparser::tokenizer::{Token, Word};
use std::collections::BTreeSet;

/// Maximum number of tokens of a type, which limits its depth.
const TYPE_TOKENS_MAX: usize = 12;
/// Maximum number of arguments, and of columns of a result.
const COLUMNS_MAX: usize = 100;
/// Names of JavaScript after `LANGUAGE`.
const JAVASCRIPT: [&str; 3] = ["javascript", "js", "plv8"];
/// Phrases that start a clause after the type of the result.
const CLAUSES: [(&str, Clause); 13] = [
    ("AS", Clause::As),
    ("LANGUAGE", Clause::Language),
    ("STRICT", Clause::Strict(true)),
    ("RETURNS NULL ON NULL INPUT", Clause::Strict(true)),
    ("CALLED ON NULL INPUT", Clause::Strict(false)),
    ("IMMUTABLE", Clause::Hint),
    ("STABLE", Clause::Hint),
    ("VOLATILE", Clause::Hint),
    ("LEAKPROOF", Clause::Hint),
    ("SECURITY", Clause::HintWithValue),
    ("PARALLEL", Clause::HintWithValue),
    ("COST", Clause::HintWithValue),
    ("ROWS", Clause::HintWithValue),
];

#[derive(Clone, Copy)]
enum Clause {
    As,
    Language,
    Strict(bool),
    /// Has no effect, because a guest reads no table and is never assumed to be pure.
    Hint,
    HintWithValue,
}

/// `name ([argument type, ...]) RETURNS type | TABLE (column type, ...) clause ...`.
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
        Returns::Table(named(columns(words)?, false)?)
    } else if words.follows("SETOF") {
        return Err(words.expected("TABLE(column type, ...) for a set of rows"));
    } else {
        let is_end = |words: &Words<'_>| CLAUSES.iter().any(|(phrase, _)| words.follows(phrase));
        let tokens = Vec::from_iter(std::iter::from_fn(|| {
            if is_end(words) { None } else { words.next() }
        }));
        Returns::Value(sql_type(&tokens).ok_or_else(|| words.expected("a type after RETURNS"))?)
    };
    let code = code(words)?;
    let function = SqlFunction {
        name,
        arguments: named(arguments, matches!(code, Code::Javascript(_)))?,
        returns,
        code,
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

/// Reads the clauses in any order, up to the end of the statement.
fn code(words: &mut Words<'_>) -> Result<Code, Error> {
    const EXPECTED: &str = "LANGUAGE javascript AS $$ body $$, or AS 'name of a deployed function'";
    let mut text = None;
    let mut language = None;
    let mut strict = None;
    while let Some((phrase, clause)) = CLAUSES.iter().find(|(phrase, _)| words.skip_over(phrase)) {
        let is_repeated = match clause {
            Clause::As => text.replace(words.value()?).is_some(),
            Clause::Language => language.replace(words.value()?.to_lowercase()).is_some(),
            Clause::Strict(is_strict) => strict.replace(*is_strict).is_some(),
            Clause::Hint => false,
            Clause::HintWithValue => words.value().map(|_| false)?,
        };
        if is_repeated {
            let reason = format!("{phrase} repeats or contradicts an earlier clause; remove one");
            return Err(Error::Syntax { reason });
        }
    }
    let text = text.ok_or_else(|| words.expected(EXPECTED))?;
    words.end()?;
    match language {
        Some(language) if JAVASCRIPT.contains(&language.as_str()) => {
            let is_strict = strict.unwrap_or(false);
            Ok(Code::Javascript(Body { text, is_strict }))
        }
        None if strict.is_none() && !text.contains(char::is_whitespace) => Ok(Code::Function(text)),
        other => {
            let found = other.as_deref().unwrap_or("missing");
            let reason = format!("the function's LANGUAGE is {found}; expected {EXPECTED}");
            Err(Error::Invalid { reason })
        }
    }
}

fn columns(words: &mut Words<'_>) -> Result<Vec<(Word, String)>, Error> {
    const EXPECTED: &str = "a name and a type, such as (email text)";
    let columns = words.list(|words| {
        let error = words.expected(EXPECTED);
        let Some(Token::Word(name)) = words.next() else {
            return Err(error);
        };
        let error = words.expected(EXPECTED);
        Ok((name, sql_type(&words.item()).ok_or(error)?))
    })?;
    if columns.len() > COLUMNS_MAX {
        return Err(Error::TooComplex {
            what: "a number of arguments or columns of",
            value: columns.len(),
            limit: COLUMNS_MAX,
        });
    }
    Ok(columns)
}

/// Checks the names of columns. Variables of JavaScript keep their case, as the body spells them.
fn named(
    columns: Vec<(Word, String)>,
    are_variables: bool,
) -> Result<Vec<(String, String)>, Error> {
    let mut names = BTreeSet::new();
    let checked = |(word, sql_type): (Word, String)| {
        let name = if are_variables || word.quote_style.is_some() {
            word.value
        } else {
            word.value.to_ascii_lowercase()
        };
        let is_variable = name.starts_with(|first: char| !first.is_numeric())
            && name
                .chars()
                .all(|one| one.is_alphanumeric() || "_$".contains(one));
        let reason = if are_variables && !is_variable {
            format!("the argument {name:?} can't be a variable of JavaScript; rename it")
        } else if !names.insert(name.clone()) {
            format!("the name {name:?} appears twice; rename one")
        } else {
            return Ok((name, sql_type));
        };
        Err(Error::Invalid { reason })
    };
    columns.into_iter().map(checked).collect()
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
