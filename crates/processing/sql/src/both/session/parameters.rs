//! Parameters (`$1`). Their values become literals of the syntax tree: they are never parsed as
//! SQL, and they work wherever a literal does, such as in `LIMIT`, in table functions and in
//! filters on offsets.

use super::words::Words;
use crate::Error;
use arrow::datatypes::{DataType, Field, Schema};
use datafusion::sql::sqlparser::ast::{Array, Expr, Statement, Value};
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::Token;
use millstream_sql_dialect::slots::slot_source;
use millstream_sql_dialect::walk::walk_expressions_mut;
use millstream_sql_dialect::{Postgres, cast};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// Size limit of all uses of the parameters in one statement.
const BOUND_BYTES_MAX: usize = 32 << 20;

/// Value of a parameter.
#[derive(Debug, Clone, PartialEq, Default, serde::Serialize, serde::Deserialize)]
pub struct Parameter {
    /// An array stands for an SQL array, and an object for its JSON text. A `bytea` is a string of
    /// hexadecimal digits.
    pub value: Json,
    /// SQL type to which the value is cast. Without one, it has the type of its literal.
    pub sql_type: Option<String>,
}

/// Returns the highest number of a parameter in a statement.
///
/// # Errors
/// The text is too large, or a string in it is not terminated.
pub fn parameter_count(sql: &str) -> Result<usize, Error> {
    let words = Words::new(sql)?;
    // In the body of a function, `$1` is an argument.
    if words.follows("CREATE FUNCTION") || words.follows("CREATE OR REPLACE FUNCTION") {
        return Ok(0);
    }
    let indexes = words.filter_map(|token| {
        if let Token::Placeholder(name) = token {
            index(&name)
        } else {
            None
        }
    });
    Ok(indexes.max().map_or(0, |last| last + 1))
}

/// Replaces the parameters by their values. With `keeps_untyped`, parameters without a type remain
/// placeholders. A slot in the place of a parameter gets its cast.
pub(crate) fn bind(
    statement: &mut Statement,
    parameters: &[Parameter],
    keeps_untyped: bool,
) -> Result<(), Error> {
    let mut bytes = 0;
    let mut replace = |expr: &mut Expr| {
        let Expr::Value(literal) = expr else {
            return Ok(());
        };
        let Value::Placeholder(name) = &literal.value else {
            return Ok(());
        };
        if let Some(number) = slot_source(name) {
            if let Some(sql_type) = parameters.get(number).and_then(|it| it.sql_type.as_ref()) {
                *expr = typed(expr.clone(), sql_type)?;
            }
            return Ok(());
        }
        let parameter = index(name)
            .and_then(|index| parameters.get(index))
            .ok_or_else(|| Error::Invalid {
                reason: format!(
                    "the parameter {name} has no value: the request has {} parameters",
                    parameters.len()
                ),
            })?;
        bytes += size(&parameter.value);
        if bytes > BOUND_BYTES_MAX {
            return Err(Error::TooComplex {
                what: "parameters with a size in bytes of",
                value: bytes,
                limit: BOUND_BYTES_MAX,
            });
        }
        if !keeps_untyped || parameter.sql_type.is_some() {
            *expr = expression(parameter)?;
        }
        Ok(())
    };
    let visited = walk_expressions_mut(statement, |expr| {
        replace(expr).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    });
    visited.break_value().map_or(Ok(()), Err)
}

/// Returns a field for each of `count` parameters. `inferred` has fields by names such as `$1`.
pub(crate) fn types(inferred: &BTreeMap<String, Field>, count: usize) -> Schema {
    let field = |number: usize| inferred.get(&format!("${number}")).cloned();
    let fields = (1..=count).map(|number| field(number).unwrap_or_else(untyped));
    Schema::new(Vec::from_iter(fields))
}

pub(crate) fn untyped() -> Field {
    Field::new("", DataType::Null, true)
}

/// PostgreSQL's protocol counts parameters in 16 bits.
pub(crate) fn index(placeholder: &str) -> Option<usize> {
    usize::from(placeholder.strip_prefix('$')?.parse::<u16>().ok()?).checked_sub(1)
}

fn size(value: &Json) -> usize {
    size_of::<Expr>()
        + match value {
            Json::Array(items) => items.iter().map(size).sum(),
            Json::String(text) => text.len(),
            other => other.to_string().len(),
        }
}

fn expression(parameter: &Parameter) -> Result<Expr, Error> {
    if let (Some("bytea"), Json::String(digits)) = (parameter.sql_type.as_deref(), &parameter.value)
    {
        return Ok(Expr::value(Value::HexStringLiteral(digits.clone())));
    }
    let value = literal(&parameter.value);
    let Some(sql_type) = &parameter.sql_type else {
        return Ok(value);
    };
    typed(value, sql_type)
}

fn typed(value: Expr, sql_type: &str) -> Result<Expr, Error> {
    let parsed = Parser::new(&Postgres)
        .try_with_sql(sql_type)
        .and_then(|mut parser| parser.parse_data_type());
    let data_type = parsed.map_err(|error| Error::Syntax {
        reason: error.to_string(),
    })?;
    Ok(cast(value, data_type))
}

fn literal(value: &Json) -> Expr {
    Expr::value(match value {
        Json::Null => Value::Null,
        Json::Bool(truth) => Value::Boolean(*truth),
        Json::Number(number) => Value::Number(number.to_string(), false),
        Json::String(text) => Value::SingleQuotedString(text.clone()),
        Json::Object(_) => Value::SingleQuotedString(value.to_string()),
        Json::Array(items) => {
            return Expr::Array(Array {
                elem: items.iter().map(literal).collect(),
                named: true,
            });
        }
    })
}
