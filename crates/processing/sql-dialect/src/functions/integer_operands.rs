//! Operands whose type decides whether a division keeps its fraction.

use arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, ExprSchemable, cast};
use datafusion::sql::sqlparser::ast::BinaryOperator::{Divide, Minus, Modulo, Multiply, Plus};

#[derive(Debug)]
pub(super) struct IntegerOperands;

impl ExprPlanner for IntegerOperands {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        if !matches!(expr.op, Plus | Minus | Multiply | Divide | Modulo) {
            return Ok(PlannerResult::Original(expr));
        }
        let op = expr.op;
        let mut left = signed(expr.left, schema);
        let right = signed(expr.right, schema);
        // `extract` returns NUMERIC in PostgreSQL, and mostly an integer in DataFusion.
        if op == Divide
            && has_date_part(vec![&left, &right])
            && left
                .get_type(schema)
                .is_ok_and(|of_left| of_left.is_integer())
        {
            left = cast(left, DataType::Float64);
        }
        Ok(PlannerResult::Original(RawBinaryExpr { op, left, right }))
    }
}

/// `row_number()`, `cardinality` and others are unsigned in DataFusion, which makes arithmetic with
/// them decimal.
fn signed(operand: Expr, schema: &DFSchema) -> Expr {
    let can_be_unsigned = matches!(
        operand,
        Expr::Column(_) | Expr::WindowFunction(_) | Expr::ScalarFunction(_)
    );
    if can_be_unsigned && operand.get_type(schema).ok() == Some(DataType::UInt64) {
        return cast(operand, DataType::Int64);
    }
    operand
}

fn has_date_part(mut operands: Vec<&Expr>) -> bool {
    while let Some(operand) = operands.pop() {
        match operand {
            Expr::ScalarFunction(call) if call.name() == "date_part" => return true,
            Expr::BinaryExpr(binary) => {
                operands.extend([binary.left.as_ref(), binary.right.as_ref()])
            }
            _ => {}
        }
    }
    false
}
