//! `#>` and `#>>` with a path as text, as in PostgreSQL: `_value #>> '{items,0,name}'`. The JSON
//! functions treat such a text as a single key.

use crate::Error;
use datafusion::common::{DFSchema, Result};
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, lit};
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::BinaryOperator;

/// Maximum number of path steps that can be an object key or an array index. Each one doubles the
/// number of possible paths.
const INDEXES_MAX: usize = 6;
/// Maximum number of steps in a path. The JSON parser reads no deeper values.
const STEPS_MAX: usize = 200;

/// Plans the operators if the right side is text. The JSON functions plan those with an array.
#[derive(Debug)]
pub(super) struct PathOperators;

impl ExprPlanner for PathOperators {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        _schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let function = match expr.op {
            BinaryOperator::HashArrow => datafusion_functions_json::udfs::json_get_udf(),
            BinaryOperator::HashLongArrow => datafusion_functions_json::udfs::json_as_text_udf(),
            _ => return Ok(PlannerResult::Original(expr)),
        };
        let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = &expr.right else {
            return Ok(PlannerResult::Original(expr));
        };
        let name = format!("{} {} '{text}'", expr.left.schema_name(), expr.op);
        let call = |path: Vec<Expr>| function.call([vec![expr.left.clone()], path].concat());
        let steps = steps(text)?;
        let candidate_paths = candidate_paths(&steps)?;
        let mut candidate_paths = candidate_paths.into_iter().map(call);
        let found = match (candidate_paths.next(), candidate_paths.len()) {
            (Some(only), 0) => only,
            (first, _) => coalesce(first.into_iter().chain(candidate_paths).collect()),
        };
        Ok(PlannerResult::Planned(found.alias(name)))
    }
}

/// Returns the arguments for each possible path: a numeric step can be an array index or an object
/// key.
fn candidate_paths(steps: &[String]) -> Result<Vec<Vec<Expr>>> {
    if steps.len() > STEPS_MAX {
        return Err(Error::TooComplex {
            what: "a JSON path with a length of",
            value: steps.len(),
            limit: STEPS_MAX,
        }
        .into());
    }
    let mut candidate_paths = vec![Vec::new()];
    let mut indexes = 0;
    for step in steps {
        let index = step.parse::<i64>().ok();
        indexes += usize::from(index.is_some());
        if indexes > INDEXES_MAX {
            let reason = format!(
                "a path has {INDEXES_MAX} indexes at most; use -> for each step of a longer one"
            );
            return Err(Error::Invalid { reason }.into());
        }
        let with = |step: Expr| {
            candidate_paths
                .iter()
                .map(move |way: &Vec<Expr>| [way.clone(), vec![step.clone()]].concat())
        };
        candidate_paths = index
            .map(lit)
            .into_iter()
            .chain([lit(step.as_str())])
            .flat_map(with)
            .collect();
    }
    Ok(candidate_paths)
}

/// Parses the steps of `{a,0,"b c"}`.
fn steps(text: &str) -> Result<Vec<String>> {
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
