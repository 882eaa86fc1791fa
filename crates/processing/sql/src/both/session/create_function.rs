//! Parses `CREATE FUNCTION` and `DROP FUNCTION` after their first words.

use super::command::{Command, OnExisting};
use super::words::Words;
use crate::both::user_function::javascript::Body;
use crate::both::user_function::{Code, Returns, is_plain_name};
use crate::{Error, SqlFunction};
use datafusion::sql::sqlparser::tokenizer::{Token, Word};
use millstream_sql_dialect::{unsupported, written_field};
use millstream_upgrade::Meaning;
use std::collections::BTreeSet;

/// Maximum number of tokens of a type, which limits its depth.
const TYPE_TOKENS_MAX: usize = 12;
/// Maximum number of arguments, and of columns of a result.
const COLUMNS_MAX: usize = 100;
/// Names of JavaScript after `LANGUAGE`.
const JAVASCRIPT: [&str; 3] = ["javascript", "js", "plv8"];
/// Phrases that start a clause after the type of the result.
const CLAUSES: [(&str, Clause); 14] = [
    ("AS", Clause::As),
    ("RETURN", Clause::Return),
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
    Return,
    Language,
    Strict(bool),
    /// Has no effect, because no function reads a table. A guest is never assumed to be pure, and
    /// a body in SQL is as volatile as the functions that it calls.
    Hint,
    HintWithValue,
}

/// `name ([argument type, ...]) RETURNS type | TABLE (column type, ...) clause ...`.
pub(crate) fn create(words: &mut Words<'_>, on_existing: OnExisting) -> Result<Command, Error> {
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
        Returns::Table(named(columns(words)?, None)?)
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
    if matches!((&code, &returns), (Code::Sql(_), Returns::Table(_))) {
        return Err(unsupported(
            "RETURNS TABLE with LANGUAGE sql",
            "create a view",
        ));
    }
    let function = SqlFunction {
        name,
        arguments: named(arguments, Some(&code))?,
        returns,
        code,
        component: None,
    };
    Ok(Command::CreateFunction(function, on_existing))
}

/// `[IF EXISTS] name [(type, ...)]`. A name has only one signature, so the types are ignored.
pub(crate) fn drop(words: &mut Words<'_>) -> Result<Command, Error> {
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
    const EXPECTED: &str = "LANGUAGE javascript AS $$ body $$, LANGUAGE sql AS $$ SELECT expression $$, RETURN expression, or AS 'name of a deployed function'";
    let mut text = None;
    let mut language = None;
    let mut strict = None;
    let mut has_return = false;
    while let Some((phrase, clause)) = CLAUSES.iter().find(|(phrase, _)| words.skip_over(phrase)) {
        let is_repeated = match clause {
            Clause::As => text.replace(words.value()?).is_some(),
            Clause::Return => {
                has_return = true;
                let query = format!("SELECT {}", words.text_until(&[])?.trim_end());
                text.replace(query).is_some()
            }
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
    let is_strict = strict.unwrap_or(false);
    match language.as_deref().or_else(|| has_return.then_some("sql")) {
        Some("sql") => Ok(Code::Sql(Body {
            text,
            is_strict,
            meaning: Meaning::CURRENT,
        })),
        _ if has_return => Err(words.expected("LANGUAGE sql for a body with RETURN")),
        Some("plpgsql") => Err(unsupported(
            "PL/pgSQL",
            "write the body as one expression with LANGUAGE sql, or with LANGUAGE javascript",
        )),
        Some(language) if JAVASCRIPT.contains(&language) => Ok(Code::Javascript(Body {
            text,
            is_strict,
            meaning: Meaning::FIRST,
        })),
        None if strict.is_none() && !text.contains(char::is_whitespace) => Ok(Code::Function(text)),
        other => {
            let found = other.unwrap_or("missing");
            let reason = format!("the function's LANGUAGE is {found}; expected {EXPECTED}");
            Err(Error::Invalid { reason })
        }
    }
}

/// Reads names with their types. An item that is a type as a whole has no name.
fn columns(words: &mut Words<'_>) -> Result<Vec<(Option<Word>, String)>, Error> {
    let columns = words.list(|words| {
        words.skip_over("IN");
        let error = words.expected("a name and a type, such as (email text)");
        let item = words.item();
        let is_refused = |token: &&Token| {
            let word = token.to_string().to_ascii_lowercase();
            ["default", "=", "out", "inout", "variadic"].contains(&word.as_str())
        };
        // In `(out text)`, the word is a name.
        if item.len() > 2
            && let Some(word) = item.iter().find(is_refused)
        {
            let what = format!("{word} in the signature of a function");
            return Err(unsupported(&what, "write only names and types"));
        }
        if let Some(whole) = sql_type(&item).filter(|text| written_field("", text).is_ok()) {
            return Ok((None, whole));
        }
        let [Token::Word(name), rest @ ..] = &item[..] else {
            return Err(error);
        };
        Ok((Some(name.clone()), sql_type(rest).ok_or(error)?))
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

/// Checks the names of columns, or of the arguments of `code`. Variables of JavaScript keep their
/// case, as the body spells them.
fn named(
    columns: Vec<(Option<Word>, String)>,
    code: Option<&Code>,
) -> Result<Vec<(String, String)>, Error> {
    let mut names = BTreeSet::new();
    let are_variables = matches!(code, Some(Code::Javascript(_)));
    let checked = |(word, sql_type): (Option<Word>, String)| {
        let Some(word) = word else {
            if matches!(code, Some(Code::Sql(_))) {
                return Ok((String::new(), sql_type));
            }
            let reason =
                format!("expected a name and a type, such as (email text), found {sql_type}");
            return Err(Error::Syntax { reason });
        };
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
