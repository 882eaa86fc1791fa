//! `->`, and `#>` and `#>>` with a path as text, as in PostgreSQL: `_value #>> '{items,0,name}'`.

use super::postgres_semantics::text;
use super::{JsonForm, nested_as_json};
use crate::Error;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, ScalarUDF, lit};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use datafusion_functions_json::udfs::json_as_text_udf;
use std::sync::Arc;

/// Maximum number of steps in a path.
const STEPS_MAX: usize = 200;

#[derive(Debug)]
pub(super) struct PathOperators;

impl ExprPlanner for PathOperators {
    fn plan_binary_op(
        &self,
        mut expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        use BinaryOperator::{Arrow, HashArrow, HashLongArrow, LongArrow};
        if matches!(expr.op, Arrow | LongArrow | HashArrow | HashLongArrow)
            && let Some(json) = nested_as_json(&expr.left, schema)
        {
            expr.left = json;
        }
        let function = match expr.op {
            BinaryOperator::Arrow | BinaryOperator::HashArrow => {
                Arc::new(ScalarUDF::new_from_impl(JsonForm::Member))
            }
            BinaryOperator::HashLongArrow => json_as_text_udf(),
            _ => return Ok(PlannerResult::Original(expr)),
        };
        let name = format!(
            "{} {} {}",
            name_of(&expr.left),
            expr.op,
            name_of(&expr.right)
        );
        let path = match text(&expr.right) {
            Some(path) if expr.op != BinaryOperator::Arrow => {
                steps(path)?.into_iter().map(lit).collect()
            }
            _ => vec![expr.right],
        };
        if path.len() > STEPS_MAX {
            return Err(Error::TooComplex {
                what: "a JSON path with a length of",
                value: path.len(),
                limit: STEPS_MAX,
            }
            .into());
        }
        let args = std::iter::once(expr.left.unalias()).chain(path);
        Ok(PlannerResult::Planned(
            function.call(args.collect()).alias(name),
        ))
    }
}

fn name_of(side: &Expr) -> String {
    match (side, text(side)) {
        (_, Some(text)) => format!("'{text}'"),
        (Expr::Literal(value, _), _) => value.to_string(),
        (other, _) => other.schema_name().to_string(),
    }
}

/// Parses the steps of `{a,0,"b c"}`.
pub(super) fn steps(text: &str) -> Result<Vec<String>> {
    let malformed = || Error::Invalid {
        reason: format!("{text:?} is not a path; write it as '{{items,0,name}}'"),
    };
    let inner = text
        .trim()
        .strip_prefix('{')
        .and_then(|rest| rest.strip_suffix('}'))
        .ok_or_else(malformed)?;
    let mut steps = Vec::new();
    let mut step = String::new();
    let mut quoted = false;
    let mut was_quoted = false;
    let mut characters = inner.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => (quoted, was_quoted) = (!quoted, true),
            '\\' => step.push(characters.next().ok_or_else(malformed)?),
            ',' if !quoted => {
                steps.push(take_step(&mut step, &mut was_quoted));
            }
            _ => step.push(character),
        }
    }
    if quoted {
        return Err(malformed().into());
    }
    if !inner.trim().is_empty() {
        steps.push(take_step(&mut step, &mut was_quoted));
    }
    Ok(steps)
}

fn take_step(step: &mut String, was_quoted: &mut bool) -> String {
    let step = std::mem::take(step);
    if std::mem::take(was_quoted) {
        step
    } else {
        step.trim().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_is_parsed_as_a_text_array() {
        for (text, expected) in [
            ("{a,b}", vec!["a", "b"]),
            (" { a , 0 } ", vec!["a", "0"]),
            (r#"{"a,b","c\"d"," e "}"#, vec!["a,b", "c\"d", " e "]),
            ("{}", vec![]),
        ] {
            assert_eq!(steps(text).expect(text), expected, "{text}");
        }
        for text in ["a,b", "{a", r#"{"a}"#] {
            assert!(steps(text).is_err(), "{text}");
        }
    }
}
