//! Calls of users' functions. Their results need not repeat, so the engine calls them once for a row.

use crate::Error;
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
};
use millstream_sql_dialect::shared_parts;

/// Marks a function of `CREATE FUNCTION` in a plan.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Guest(pub ScalarUDF);

impl ScalarUDFImpl for Guest {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.0.return_type(types)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        self.0.return_field_from_args(args)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        self.0.inner().invoke_with_args(args)
    }
}

/// Returns whether an expression contains a function of `CREATE FUNCTION`.
pub(super) fn calls_guest(expr: &Expr) -> bool {
    expr.exists(|expr| Ok(is_guest_call(expr))).unwrap_or(true)
}

/// Returns whether an expression is itself a call of such a function, or a shared expression with one.
pub(super) fn is_guest_call(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if call.func.inner().is::<Guest>()
        || (expr.is_volatile_node() && shared_parts(&call.func).is_some()))
}

/// Returns the error of a call that no row has caused. The error policy does not apply to it.
pub fn service_error(error: &DataFusionError) -> Option<Error> {
    let DataFusionError::External(inner) = error.find_root() else {
        return None;
    };
    let error = inner.downcast_ref::<Error>()?;
    matches!(error, Error::Service { .. }).then(|| error.clone())
}
