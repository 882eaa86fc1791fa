//! Plans the operators that search and change JSON as functions, and refuses unknown operators by
//! their own symbols.

use super::by_row::ByRow;
use super::json_functions::{self, CONCAT};
use super::nested_as_json;
use crate::jsonb;
use crate::statement::unsupported;
use arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result};
use datafusion::functions_nested::expr_fn::make_array;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator, ScalarUDF, binary_expr};
use datafusion::sql::sqlparser::ast::BinaryOperator as Op;

/// It must precede the planner of the JSON functions, whose `?` finds only names.
#[derive(Debug)]
pub(super) struct JsonOperators;

impl ExprPlanner for JsonOperators {
    fn plan_binary_op(
        &self,
        mut expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        // The type of a long chain of operators is costly to find.
        if matches!(expr.op, Op::Minus | Op::StringConcat | Op::Eq | Op::NotEq)
            && !matches!(expr.left, Expr::BinaryExpr(_))
            && let Some(json) = nested_as_json(&expr.left, schema)
            && type_of(&expr.right, schema).is_string()
        {
            expr.left = json;
        }
        let name = function(&expr, schema);
        let mut all = json_functions::ALL.into_iter();
        let Some(definition) = name.and_then(|name| all.find(|one| one.name == name)) else {
            return Ok(PlannerResult::Original(expr));
        };
        let mut right = expr.right;
        if definition.name == "jsonb_delete"
            && !matches!(type_of(&right, schema), DataType::List(_))
        {
            right = make_array(vec![right]);
        }
        let function = ScalarUDF::new_from_impl(ByRow::new(definition));
        Ok(PlannerResult::Planned(
            function.call(vec![expr.left, right]),
        ))
    }
}

fn function(expr: &RawBinaryExpr, schema: &DFSchema) -> Option<&'static str> {
    let RawBinaryExpr { op, left, right } = expr;
    // The text beside an array of plain values would be the literal of an array.
    let is_array = |side| matches!(type_of(side, schema), DataType::List(item) if !item.data_type().is_nested());
    let is_text_column =
        |side| matches!(side, &Expr::Column(_)) && type_of(side, schema).is_string();
    let is_json = |side| is_json(side, schema);
    Some(match op {
        Op::AtArrow | Op::ArrowAt if is_array(left) || is_array(right) => return None,
        Op::AtArrow => "jsonb_contains",
        Op::ArrowAt => "jsonb_contained",
        Op::Question => "jsonb_exists",
        Op::QuestionPipe => "jsonb_exists_any",
        Op::QuestionAnd => "jsonb_exists_all",
        Op::HashMinus => "jsonb_delete_path",
        Op::Minus if is_json(left) || is_text_column(left) => match type_of(right, schema) {
            index if index.is_integer() => is_json(left).then_some("jsonb_delete_index")?,
            name if name.is_string() || name.is_nested() || name.is_null() => "jsonb_delete",
            _ => return None,
        },
        Op::StringConcat if joins_json(left, right, schema) => CONCAT,
        _ => return None,
    })
}

/// Decides again between `||` of JSON and of text. The marks of a subquery's columns are not final
/// while its reader is planned.
pub(crate) fn corrected_concat(expr: &Expr, schema: &DFSchema) -> Option<Expr> {
    match expr {
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::StringConcat,
            right,
        }) if joins_json(left, right, schema) => {
            let function = ScalarUDF::new_from_impl(ByRow::new(json_functions::CHANGE));
            Some(function.call(vec![*left.clone(), *right.clone()]))
        }
        Expr::ScalarFunction(call) if call.name() == CONCAT => match call.args.as_slice() {
            [left, right] if !joins_json(left, right, schema) => Some(binary_expr(
                left.clone(),
                Operator::StringConcat,
                right.clone(),
            )),
            _ => None,
        },
        _ => None,
    }
}

/// As in PostgreSQL, JSON beside a text is a text.
fn joins_json(left: &Expr, right: &Expr, schema: &DFSchema) -> bool {
    match (is_json(left, schema), is_json(right, schema)) {
        (true, is_json) => is_json || is_untyped(right),
        (false, is_json) => is_json && is_untyped(left),
    }
}

fn type_of(expr: &Expr, schema: &DFSchema) -> DataType {
    expr.get_type(schema).unwrap_or(DataType::Null)
}

fn is_json(expr: &Expr, schema: &DFSchema) -> bool {
    match expr {
        Expr::Alias(alias) => is_json(&alias.expr, schema),
        Expr::Case(case) => {
            let results = case.when_then_expr.iter().map(|(_, result)| result);
            results
                .chain(&case.else_expr)
                .any(|one| is_json(one, schema))
        }
        Expr::ScalarFunction(call) if matches!(call.name(), "coalesce" | "nullif") => {
            call.args.iter().any(|one| is_json(one, schema))
        }
        Expr::Cast(cast) => jsonb::is_json(&cast.field),
        // The type of a long chain of operators is costly to find, and it is never JSON.
        Expr::BinaryExpr(_) => false,
        _ => expr
            .to_field(schema)
            .is_ok_and(|(_, field)| jsonb::is_json(&field)),
    }
}

/// Returns whether an expression takes the type of the other operand.
fn is_untyped(expr: &Expr) -> bool {
    match expr {
        Expr::Literal(..) | Expr::Placeholder(_) => true,
        // Drivers can send JSON as a parameter of the type text.
        Expr::Cast(cast) => matches!(*cast.expr, Expr::Literal(..) | Expr::Placeholder(_)),
        Expr::Column(column) => matches!(column.name.as_str(), "_value" | "_key"),
        _ => false,
    }
}

/// It must be the last planner.
#[derive(Debug)]
pub(super) struct UnknownOperators;

impl ExprPlanner for UnknownOperators {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        _schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let instead = match expr.op {
            Op::Plus
            | Op::Minus
            | Op::Multiply
            | Op::Divide
            | Op::Modulo
            | Op::PGExp
            | Op::Eq
            | Op::NotEq
            | Op::Lt
            | Op::LtEq
            | Op::Gt
            | Op::GtEq
            | Op::Spaceship
            | Op::And
            | Op::Or
            | Op::Xor
            | Op::StringConcat
            | Op::PGRegexMatch
            | Op::PGRegexIMatch
            | Op::PGRegexNotMatch
            | Op::PGRegexNotIMatch
            | Op::PGLikeMatch
            | Op::PGILikeMatch
            | Op::PGNotLikeMatch
            | Op::PGNotILikeMatch
            | Op::BitwiseAnd
            | Op::BitwiseOr
            | Op::BitwiseXor
            | Op::PGBitwiseXor
            | Op::PGBitwiseShiftLeft
            | Op::PGBitwiseShiftRight => {
                return Ok(PlannerResult::Original(expr));
            }
            Op::AtArrow | Op::ArrowAt => {
                "it needs JSON on both sides, or two arrays such as ARRAY[1, 2]"
            }
            Op::PGOverlap => "use array_has_any(a, b)",
            Op::PGStartsWith => "use starts_with(text, prefix)",
            _ => "see the operators in docs/reference/sql.md",
        };
        Err(unsupported(&format!("the operator {}", expr.op), instead).into())
    }
}
