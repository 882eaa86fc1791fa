//! PostgreSQL's semantics for regular expressions.

use super::postgres_semantics::text;
use super::text_functions::EXTRACT;
use crate::Error;
use arrow::array::{AsArray, ListBuilder, StringBuilder};
use arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, Operator, ScalarFunctionArgs, ScalarUDFImpl, Signature,
    Volatility, lit,
};
use regex::Regex;
use std::sync::Arc;

/// Start of a pattern that is already converted.
const DOT_MATCHES_NEWLINE: &str = "(?s)";

/// Converts the constant pattern of an operator or a function.
pub(super) fn with_pattern(expr: &Expr) -> Option<Expr> {
    use Operator::{RegexIMatch, RegexMatch, RegexNotIMatch, RegexNotMatch};
    match expr {
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: op @ (RegexMatch | RegexIMatch | RegexNotMatch | RegexNotIMatch),
            right,
        }) => Some(Expr::BinaryExpr(BinaryExpr::new(
            left.clone(),
            *op,
            Box::new(convert_pattern(right, true)?),
        ))),
        Expr::ScalarFunction(call)
            if call.name().starts_with("regexp_") && call.name() != EXTRACT =>
        {
            let pattern = convert_pattern(call.args.get(1)?, call.name() == "regexp_like")?;
            let mut call = call.clone();
            call.args[1] = pattern;
            Some(Expr::ScalarFunction(call))
        }
        _ => None,
    }
}

/// The optimizer turns a test for plain text into LIKE without escaping its backslashes. An empty
/// group prevents that.
fn convert_pattern(pattern: &Expr, is_test: bool) -> Option<Expr> {
    let pattern = text(pattern).filter(|pattern| !pattern.starts_with(DOT_MATCHES_NEWLINE))?;
    let group = if is_test && pattern.contains(r"\\") {
        "()"
    } else {
        ""
    };
    (pattern.contains('.') || !group.is_empty())
        .then(|| lit(format!("{DOT_MATCHES_NEWLINE}{pattern}{group}")))
}

/// `regexp_match(text, pattern [, flags])`. DataFusion's leaves out groups without a match, so that
/// later ones move up.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct RegexpMatch(Signature);

impl RegexpMatch {
    pub(super) fn new() -> Self {
        Self(Signature::user_defined(Volatility::Immutable))
    }
}

impl ScalarUDFImpl for RegexpMatch {
    fn name(&self) -> &'static str {
        "regexp_match"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        if !matches!(types.len(), 2 | 3)
            || !types.iter().all(|one| one.is_string() || one.is_null())
        {
            return Err(Error::Invalid {
                reason: "regexp_match takes a text, a pattern and flags".to_owned(),
            }
            .into());
        }
        Ok(vec![DataType::Utf8; types.len()])
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::new_list(DataType::Utf8, true))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let mut columns: Vec<_> = arrays
            .iter()
            .map(|array| array.as_string::<i32>().iter())
            .collect();
        let mut lists = ListBuilder::new(StringBuilder::new());
        let mut last: Option<((&str, &str), Regex)> = None;
        for _ in 0..arrays.first().map_or(0, |array| array.len()) {
            let mut row = columns.iter_mut().map(|column| column.next().flatten());
            let (Some(Some(text)), Some(Some(pattern)), Some(flags)) =
                (row.next(), row.next(), row.next().unwrap_or(Some("")))
            else {
                lists.append_null();
                continue;
            };
            let regex = match last
                .take()
                .filter(|(source, _)| *source == (pattern, flags))
            {
                Some((_, regex)) => regex,
                None => compile(pattern, flags)?,
            };
            let groups = regex.captures(text);
            let whole = usize::from(regex.captures_len() > 1);
            lists.append_option(groups.as_ref().map(|groups| {
                groups
                    .iter()
                    .skip(whole)
                    .map(|one| one.map(|one| one.as_str()))
            }));
            last = Some(((pattern, flags), regex));
        }
        Ok(ColumnarValue::Array(Arc::new(lists.finish())))
    }
}

fn compile(pattern: &str, flags: &str) -> Result<Regex, Error> {
    let source = if flags.is_empty() {
        pattern.to_owned()
    } else {
        format!("(?{flags}){pattern}")
    };
    Regex::new(&source).map_err(|error| Error::Invalid {
        reason: format!("the pattern of regexp_match is invalid: {error}"),
    })
}
