//! Splits a statement into its shape and its *values*: the parameters, and then the literals.

use crate::both::session::parameters::index as parameter_index;
use crate::{Parameter, Request};
use datafusion::common::ScalarValue;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{Expr, Statement as Sql, Value, ValueWithSpan};
use datafusion::sql::sqlparser::tokenizer::{Location, Token, Tokenizer};
use millstream_sql_dialect::slots::{slot, slot_number, visit_slot_places};
use millstream_sql_dialect::walk::walk_expressions;
use millstream_sql_dialect::{Postgres, parse_query, result_names};
use millstream_upgrade::Meaning;
use serde_json::Value as Json;
use std::convert::Infallible;
use std::fmt::Write;
use std::ops::ControlFlow;

/// Limits of a statement whose plan is kept. The size includes its parameters, which an operator can
/// copy for each row of a batch.
const BYTES_MAX: usize = 4 << 10;
const VALUES_MAX: usize = 128;

pub(crate) struct Shape {
    /// All of the request that its plan depends on, except the values.
    pub(super) text: String,
    sql: String,
    parameters: Vec<Parameter>,
    literals: Vec<(Location, Value)>,
    /// Each value as a slot holds it, if one can.
    pub(super) values: Vec<Option<ScalarValue>>,
}

impl Shape {
    /// Returns `None` if the plan of the request cannot be kept.
    pub(crate) fn of(request: &Request) -> Option<Self> {
        let sql = request.sql.trim();
        let sizes = request.parameters.iter().map(|it| size(&it.value));
        if request.as_of.is_some()
            || request.meaning.is_some()
            || !request.pending.0.is_empty()
            || sql.len() + sizes.sum::<usize>() > BYTES_MAX
        {
            return None;
        }
        let settings = (
            &request.time_zone,
            request.purpose,
            request.is_stored,
            &request.target,
            request.frontend.as_ref().map(|it| it.search_path()),
            Vec::from_iter(request.parameters.iter().map(|it| &it.sql_type)),
        );
        let mut text = serde_json::to_string(&settings).ok()?;
        let mut literals = Vec::new();
        for one in Tokenizer::new(&Postgres, sql)
            .tokenize_with_location()
            .ok()?
        {
            let literal = match one.token {
                Token::Number(digits, is_long) => Value::Number(digits, is_long),
                Token::SingleQuotedString(text) => Value::SingleQuotedString(text),
                other => {
                    // With its length, a token with quotes in it cannot pass for several.
                    let before = text.len();
                    write!(text, "{other}").ok()?;
                    write!(text, "\0{}\0", text.len() - before).ok()?;
                    continue;
                }
            };
            text.push('?');
            literals.push((one.span.start, literal));
        }
        let of_parameters = request.parameters.iter().map(|it| match &it.value {
            // Its value is a literal of another kind.
            _ if it.sql_type.as_deref() == Some("bytea") => None,
            Json::Number(number) => slot_number(&number.to_string()),
            // This saves each run the cast of a text.
            Json::String(text)
                if let Some("smallint" | "integer" | "bigint") = it.sql_type.as_deref()
                    && let Ok(number) = text.parse::<i64>() =>
            {
                Some(number.into())
            }
            Json::String(text) => Some(ScalarValue::Utf8(Some(text.clone()))),
            _ => None,
        });
        let of_literals = literals.iter().map(|(_, literal)| match literal {
            Value::Number(digits, false) => slot_number(digits),
            Value::SingleQuotedString(text) => Some(ScalarValue::Utf8(Some(text.clone()))),
            _ => None,
        });
        let values = Vec::from_iter(of_parameters.chain(of_literals));
        (values.len() <= VALUES_MAX).then(|| Self {
            text,
            sql: sql.to_owned(),
            parameters: request.parameters.clone(),
            literals,
            values,
        })
    }

    /// Returns for each value whether it occurs only in places that can have a slot.
    pub(super) fn places(&self) -> Vec<bool> {
        let mut uses = vec![(0, 0); self.values.len()];
        if let Some(mut query) = self.query() {
            let ControlFlow::Continue(()) = walk_expressions(&query, |expr| {
                if let Expr::Value(literal) = expr
                    && let Some(number) = self.number_of(literal)
                {
                    uses[number].0 += 1;
                }
                ControlFlow::<Infallible>::Continue(())
            });
            visit_slot_places(&mut query, &mut |literal| {
                self.number_of(literal)
                    .into_iter()
                    .for_each(|number| uses[number].1 += 1);
            });
        }
        (uses
            .into_iter()
            .map(|(all, fitting)| all > 0 && all == fitting))
        .collect()
    }

    pub(super) fn variant(&self, places: &[bool]) -> String {
        let mut text = self.text.clone();
        for (number, (value, is_slot)) in self.values.iter().zip(places).enumerate() {
            // Writing to a text cannot fail.
            let _ = match (value, number.checked_sub(self.parameters.len())) {
                (Some(value), _) if *is_slot => write!(text, "\0{}", value.data_type()),
                (_, Some(at)) => write!(text, "\0{:?}", self.literals[at].1),
                (_, None) => write!(text, "\0={}", self.parameters[number].value),
            };
        }
        text
    }

    /// Returns the statement with its slots. The other parameters are left to the planner.
    pub(super) fn with_slots(&self, places: &[bool]) -> Option<Statement> {
        // The places are those of an earlier statement of this shape.
        let mut query = self.query().filter(|_| self.places() == places)?;
        visit_slot_places(&mut query, &mut |literal| {
            if let Some(number) = self.number_of(literal)
                && let Some(value) = self.values[number].as_ref().filter(|_| places[number])
            {
                literal.value = slot(number, &value.data_type());
            }
        });
        Some(Statement::Statement(Box::new(query)))
    }

    pub(crate) fn is_query(&self) -> bool {
        self.query().is_some()
    }

    /// Returns whether the text gives each column of the result its name.
    pub(super) fn lists_columns(&self) -> bool {
        let Some(Sql::Query(query)) = self.query() else {
            return false;
        };
        let names = result_names(&query.body);
        !names.is_empty() && !names.contains(&None)
    }

    fn query(&self) -> Option<Sql> {
        match parse_query(&self.sql, Meaning::CURRENT).ok()? {
            Statement::Statement(sql) if matches!(*sql, Sql::Query(_)) => Some(*sql),
            _ => None,
        }
    }

    fn number_of(&self, literal: &ValueWithSpan) -> Option<usize> {
        if let Value::Placeholder(name) = &literal.value {
            return parameter_index(name).filter(|at| *at < self.parameters.len());
        }
        let mut all = self.literals.iter();
        let at =
            all.position(|(start, value)| *start == literal.span.start && *value == literal.value);
        Some(self.parameters.len() + at?)
    }
}

fn size(value: &Json) -> usize {
    match value {
        Json::String(text) => text.len(),
        Json::Array(_) | Json::Object(_) => value.to_string().len(),
        _ => 0,
    }
}
