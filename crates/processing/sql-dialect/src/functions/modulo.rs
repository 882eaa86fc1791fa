//! `mod(a, b)`: the function form of `a % b`. A rewrite replaces it before it runs.

use crate::Error;
use arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::binary::BinaryTypeCoercer;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, Operator, ScalarFunctionArgs, ScalarUDFImpl, Signature,
    Volatility,
};

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Mod {
    signature: Signature,
}

impl Mod {
    pub(super) fn new() -> Self {
        Self {
            signature: Signature::any(2, Volatility::Immutable),
        }
    }
}

impl ScalarUDFImpl for Mod {
    fn name(&self) -> &'static str {
        "mod"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types {
            [left, right] => {
                BinaryTypeCoercer::new(left, &Operator::Modulo, right).get_result_type()
            }
            _ => Err(Error::Invalid {
                reason: format!("mod takes two numbers, and has {}", types.len()),
            }
            .into()),
        }
    }

    fn invoke_with_args(&self, _args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Err(Error::Internal {
            reason: "mod was not rewritten".to_owned(),
        }
        .into())
    }
}

/// Returns the operator in place of a call.
pub(super) fn operator(call: &ScalarFunction) -> Option<Expr> {
    match call.args.as_slice() {
        [left, right] if call.func.name() == "mod" => Some(Expr::BinaryExpr(BinaryExpr {
            left: Box::new(left.clone()),
            op: Operator::Modulo,
            right: Box::new(right.clone()),
        })),
        _ => None,
    }
}
