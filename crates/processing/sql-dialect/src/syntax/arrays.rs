//! Operations on arrays that DataFusion cannot plan: `ARRAY[...]` does not see the columns of outer
//! queries, and a literal with a point does not mix with floats.

use super::{column_names, for_each, standard_sql, string_of};
use crate::set_returning::call_with;
use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::utils::base_type;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{ExprSchemable, cast, lit};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    ArrayElemTypeDef, BinaryOperator, CastKind, DataType as SqlType, Expr, FunctionArg,
    FunctionArgExpr, FunctionArguments, Value,
};

/// The operator in `a BESIDE b`, which no text can contain. Its value is `a`, whose literals become
/// floats if `b` has floats.
const BESIDE: &str = "BESIDE";

pub(crate) fn rewrite(statement: &mut Statement) {
    let Some(sql) = standard_sql(statement) else {
        return;
    };
    for_each(sql, |expr| {
        if let Expr::Array(array) = expr
            && !column_names(&array.elem).is_empty()
        {
            *expr = call_with("make_array", std::mem::take(&mut array.elem));
        }
        let (literals, others): (Vec<_>, Vec<_>) = operands(expr)
            .into_iter()
            .partition(|operand| has_point(operand));
        let Some(other) = others.first() else { return };
        for literal in literals {
            *literal = Expr::BinaryOp {
                left: Box::new(literal.clone()),
                op: BinaryOperator::Custom(BESIDE.to_owned()),
                right: Box::new(Expr::clone(other)),
            };
        }
    });
}

/// In `ARRAY[a, b]::t[]`, PostgreSQL casts each element without finding a common type first. It also
/// ignores the size in `t[n]`.
pub(super) fn cast_each(expr: &mut Expr) {
    let Expr::Cast {
        expr,
        kind: CastKind::Cast | CastKind::DoubleColon,
        data_type: SqlType::Array(ArrayElemTypeDef::SquareBracket(to, size)),
        ..
    } = expr
    else {
        return;
    };
    *size = None;
    let Expr::Array(array) = expr.as_mut() else {
        return;
    };
    // The long arrays of parameters have only texts or only whole numbers, and need no such casts.
    let has_text = array.elem.iter().any(|one| string_of(one).is_some());
    let is_mixed = |one: &Expr| {
        has_point(one)
            || (has_text
                && matches!(one, Expr::Value(literal) if matches!(literal.value, Value::Number(..))))
    };
    if !array.elem.iter().any(is_mixed) {
        return;
    }
    for element in &mut array.elem {
        let own = match (&*element, &**to) {
            (Expr::Array(_), plain) if !matches!(plain, SqlType::Array(_)) => {
                SqlType::Array(ArrayElemTypeDef::SquareBracket(to.clone(), None))
            }
            (_, own) => own.clone(),
        };
        *element = super::calls::cast(element.clone(), own);
    }
}

/// Returns the arrays and elements of an operation that need a common type.
fn operands(expr: &mut Expr) -> Vec<&mut Expr> {
    use BinaryOperator as B;
    match expr {
        Expr::AnyOp {
            left,
            right,
            compare_op: B::Eq,
            ..
        }
        | Expr::AllOp {
            left,
            right,
            compare_op: B::NotEq,
        }
        | Expr::BinaryOp {
            left,
            right,
            op: B::AtArrow | B::ArrowAt | B::PGOverlap | B::StringConcat,
        } => match **right {
            Expr::Subquery(_) => Vec::new(),
            _ => vec![left.as_mut(), right.as_mut()],
        },
        Expr::Function(call)
            if call
                .name
                .to_string()
                .to_ascii_lowercase()
                .starts_with("array_") =>
        {
            let FunctionArguments::List(list) = &mut call.args else {
                return Vec::new();
            };
            Vec::from_iter(list.args.iter_mut().filter_map(|arg| match arg {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(arg)) => Some(arg),
                _ => None,
            }))
        }
        _ => Vec::new(),
    }
}

fn has_point(expr: &Expr) -> bool {
    match expr {
        Expr::Value(literal) => {
            matches!(&literal.value, Value::Number(digits, _) if digits.contains('.'))
        }
        Expr::Array(array) => array.elem.iter().any(has_point),
        Expr::Nested(inner) | Expr::UnaryOp { expr: inner, .. } => has_point(inner),
        _ => false,
    }
}

/// Plans [`BESIDE`].
#[derive(Debug)]
pub(crate) struct Beside;

impl ExprPlanner for Beside {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        if !matches!(&expr.op, BinaryOperator::Custom(name) if name == BESIDE) {
            return Ok(PlannerResult::Original(expr));
        }
        let has_floats = expr
            .right
            .get_type(schema)
            .is_ok_and(|other| base_type(&other).is_floating());
        let converted = expr.left.transform_up(|part| match part.as_literal() {
            Some(value) if has_floats && value.data_type().is_decimal() => {
                let digits = lit(value.cast_to(&DataType::Utf8)?);
                Ok(Transformed::yes(cast(digits, DataType::Float64)))
            }
            _ => Ok(Transformed::no(part)),
        })?;
        Ok(PlannerResult::Planned(converted.data))
    }
}
