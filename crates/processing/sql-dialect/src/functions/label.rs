//! `__label(value, label)` returns `value` and changes only the name of the expression. The
//! optimizer removes it. See `names::labels`.

use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::Result;
use datafusion::common::utils::take_function_args;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility,
};

pub(crate) const LABEL: &str = "__label";

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Label(Signature);

impl Label {
    pub(super) fn new() -> Self {
        Self(Signature::any(2, Volatility::Immutable))
    }
}

impl ScalarUDFImpl for Label {
    fn name(&self) -> &'static str {
        LABEL
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        take_function_args(LABEL, types).map(|[value, _]| value.clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let [value, _] = take_function_args(LABEL, args.arg_fields)?;
        Ok(value.as_ref().clone().with_nullable(true).into())
    }

    fn simplify(&self, args: Vec<Expr>, _info: &SimplifyContext) -> Result<ExprSimplifyResult> {
        take_function_args(LABEL, args).map(|[value, _]| ExprSimplifyResult::Simplified(value))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        take_function_args(LABEL, args.args).map(|[value, _]| value)
    }
}
