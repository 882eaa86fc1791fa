//! Spellings of Flink SQL, ksqlDB, RisingWave, Spark, MySQL and PostgreSQL that are refused, each with
//! our form. `foreign.txt` has the table.

use crate::Error;
use crate::statement::unsupported;
use crate::syntax::{normalized, plain_arguments, string_of};
use crate::tokens::tokens;
use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, Function};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::Token;

/// Refuses a statement that has a phrase of another dialect before its query.
pub fn refuse_foreign_definition(statement: &str) -> Result<(), Error> {
    let query = tokens(statement)?.into_iter().find(|one| {
        matches!(&one.token, Token::Word(word) if [Keyword::SELECT, Keyword::VALUES].contains(&word.keyword))
    });
    refuse_phrases(query.map_or(statement, |first| &statement[..first.offset]))
}

/// Refuses a text that has a phrase of another dialect. Some phrases can also be names in a valid
/// query, so pass a query only after it has failed to parse.
pub(crate) fn refuse_phrases(text: &str) -> Result<(), Error> {
    let mut tokens = tokens(text)?;
    tokens.retain(|one| !matches!(one.token, Token::Whitespace(_)));
    let words = Vec::from_iter(tokens.iter().map(|one| one.token.to_string()));
    for (phrase, instead) in entries("phrase") {
        let parts = Vec::from_iter(phrase.split(' '));
        let is_phrase = |found: &&[String]| {
            let mut pairs = parts.iter().zip(*found);
            pairs.all(|(part, word)| *part == "*" || part.eq_ignore_ascii_case(word))
        };
        if let Some(found) = words.windows(parts.len()).find(is_phrase) {
            return Err(unsupported(&format!("\"{}\"", found.join(" ")), instead));
        }
    }
    Ok(())
}

/// Refuses a call that would give another answer here than in the dialect that it comes from.
pub(crate) fn check_call(call: &Function) -> Result<(), Error> {
    let last = call.name.0.last().and_then(|part| part.as_ident());
    let name = last.map(normalized).unwrap_or_default();
    let args = plain_arguments(call).unwrap_or_default();
    let instead = match (name.as_str(), args.as_slice()) {
        _ if call.name.0.len() > 1 => return Ok(()),
        _ if args.iter().any(|arg| is_named(arg)) => "pass its arguments by position, not by name",
        ("from_unixtime", [_, _]) => {
            "write to_char(to_timestamp(seconds), 'YYYY-MM-DD HH24:MI:SS')"
        }
        ("regexp_extract", [first, second, ..]) if is_pattern_first(first, second) => {
            "pass the text first and the pattern second, as in Flink, or use regexp_substr"
        }
        _ => return Ok(()),
    };
    Err(unsupported(&format!("this call of {name}"), instead))
}

/// Returns our form of a `function`, `operator`, `type` or `column` that does not exist, or of a
/// `refused` signature.
pub(crate) fn our_form(kind: &'static str, name: &str) -> Option<&'static str> {
    entries(kind).find_map(|(spelling, instead)| (spelling == name).then_some(instead))
}

/// The parser reads `name := value` as an operator.
const fn is_named(argument: &Expr) -> bool {
    matches!(
        argument,
        Expr::BinaryOp {
            op: BinaryOperator::Assignment,
            ..
        }
    )
}

/// ksqlDB has this order of the arguments.
fn is_pattern_first(first: &Expr, second: &Expr) -> bool {
    string_of(first).is_some() && string_of(second).is_none()
}

fn entries(kind: &'static str) -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = include_str!("foreign.txt").lines();
    let rows = lines.filter_map(move |line| line.strip_prefix(kind)?.trim().split_once(" => "));
    rows.flat_map(|(spellings, instead)| spellings.split(" | ").map(move |one| (one, instead)))
}
