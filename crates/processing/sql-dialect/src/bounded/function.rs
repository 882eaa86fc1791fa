//! The wrapper of one function.

use super::size::{Cost, cost};
use crate::budget::QueryBudget;
use arrow::array::{Array, ArrayRef};
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::ScalarValue;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::error::DataFusionError;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::interval_arithmetic::Interval;
use datafusion::logical_expr::preimage::PreimageResult;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::sort_properties::{ExprProperties, SortProperties};
use datafusion::logical_expr::{
    ColumnarValue, Documentation, Expr, ExpressionPlacement, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, StructFieldMapping,
};
use std::sync::Arc;

/// Maximum bytes that one call reads or returns. Larger calls are split by rows.
const CALL_BYTES_MAX: usize = 8 << 20;
/// Maximum bytes that a call for a single row reads. Such a call takes about a second and can't be
/// cancelled.
const ROW_READ_BYTES_MAX: usize = 1 << 30;

/// Wrapped function.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct Bounded {
    inner: Arc<ScalarUDF>,
    /// Memory limit of calls outside of queries, such as those of streams.
    bytes_max: usize,
}

/// Wraps `function`, except functions that optimizer rules recognize by their type. Their results
/// are at most a fixed multiple of their arguments.
pub(crate) fn bounded(function: Arc<ScalarUDF>, bytes_max: usize) -> Arc<ScalarUDF> {
    let name = function.name();
    let found_by_type =
        ["get_field", "arithmetic", "hop_starts"].contains(&name) || name.starts_with("json_");
    if function.inner().is::<Bounded>() || found_by_type {
        return function;
    }
    Arc::new(ScalarUDF::new_from_impl(Bounded {
        inner: function,
        bytes_max,
    }))
}

/// Returns a function without its wrapper.
pub fn unbounded(function: &ScalarUDF) -> &ScalarUDF {
    let wrapper = function.inner().downcast_ref::<Bounded>();
    wrapper.map_or(function, |wrapper| wrapper.inner.as_ref())
}

/// Wraps all functions in `expr`.
pub(super) fn bound_all(
    expr: Expr,
    bytes_max: usize,
) -> Result<Transformed<Expr>, DataFusionError> {
    expr.transform_up(|expr| match expr {
        Expr::ScalarFunction(ScalarFunction { func, args }) => {
            let new = bounded(func.clone(), bytes_max);
            let changed = !Arc::ptr_eq(&new, &func);
            let expr = Expr::ScalarFunction(ScalarFunction { func: new, args });
            Ok(if changed {
                Transformed::yes(expr)
            } else {
                Transformed::no(expr)
            })
        }
        other => Ok(Transformed::no(other)),
    })
}

impl Bounded {
    /// Fails if a call for a single row needs too much memory or time.
    fn check(&self, cost: Cost, budget: &QueryBudget) -> Result<(), DataFusionError> {
        let name = self.name();
        let value_bytes_max = budget.value_bytes_max();
        if cost.result_bytes > value_bytes_max {
            return Err(DataFusionError::ResourcesExhausted(format!(
                "{name} would make a value of up to {} bytes, and a single value may take {value_bytes_max}",
                cost.result_bytes
            )));
        }
        if cost.read_bytes > ROW_READ_BYTES_MAX {
            let reason = format!(
                "the texts given to {name} are too long for it; shorten them, for example by left(text, 10000)"
            );
            return Err(crate::Error::Invalid { reason }.into());
        }
        budget.check()
    }

    /// Calls the function, split by rows if necessary, and appends the results to `results`.
    fn call(
        &self,
        args: ScalarFunctionArgs,
        budget: &Arc<QueryBudget>,
        results: &mut Vec<ArrayRef>,
    ) -> Result<(), DataFusionError> {
        budget.check()?;
        let rows = args.number_rows;
        let cost = cost(self.name(), &args, rows)?;
        if rows > 1
            && cost.read_bytes.max(cost.result_bytes) > CALL_BYTES_MAX.min(budget.value_bytes_max())
        {
            let half = rows / 2;
            self.call(slice_args(&args, 0, half), budget, results)?;
            return self.call(slice_args(&args, half, rows - half), budget, results);
        }
        self.check(cost, budget)?;
        let array = self.inner.invoke_with_args(args)?.into_array(rows)?;
        results.push(budget.track(array, self.name())?);
        Ok(())
    }
}

/// Returns the arguments for `count` rows starting at `from`.
fn slice_args(args: &ScalarFunctionArgs, from: usize, count: usize) -> ScalarFunctionArgs {
    let slice = |value: &ColumnarValue| match value {
        ColumnarValue::Array(array) => ColumnarValue::Array(array.slice(from, count)),
        ColumnarValue::Scalar(value) => ColumnarValue::Scalar(value.clone()),
    };
    ScalarFunctionArgs {
        args: args.args.iter().map(slice).collect(),
        arg_fields: args.arg_fields.clone(),
        number_rows: count,
        return_field: args.return_field.clone(),
        config_options: args.config_options.clone(),
    }
}

impl ScalarUDFImpl for Bounded {
    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue, DataFusionError> {
        let budget =
            QueryBudget::current().unwrap_or_else(|| Arc::new(QueryBudget::new(self.bytes_max)));
        if args
            .args
            .iter()
            .all(|value| matches!(value, ColumnarValue::Scalar(_)))
        {
            self.check(cost(self.name(), &args, 1)?, &budget)?;
            return self.inner.invoke_with_args(args);
        }
        let mut results = Vec::new();
        self.call(args, &budget, &mut results)?;
        if results.len() == 1 {
            return Ok(ColumnarValue::Array(results.remove(0)));
        }
        let pieces: Vec<&dyn Array> = results.iter().map(AsRef::as_ref).collect();
        let whole = arrow::compute::concat(&pieces)?;
        drop(results);
        Ok(ColumnarValue::Array(budget.track(whole, self.name())?))
    }

    fn simplify(
        &self,
        args: Vec<Expr>,
        info: &SimplifyContext,
    ) -> Result<ExprSimplifyResult, DataFusionError> {
        Ok(match self.inner.simplify(args, info)? {
            // The simplified expression can contain other functions.
            ExprSimplifyResult::Simplified(expr) => {
                ExprSimplifyResult::Simplified(bound_all(expr, self.bytes_max)?.data)
            }
            original @ ExprSimplifyResult::Original(_) => original,
        })
    }

    fn with_updated_config(&self, config: &ConfigOptions) -> Option<ScalarUDF> {
        let inner = Arc::new(self.inner.inner().with_updated_config(config)?);
        Some(ScalarUDF::new_from_impl(Self {
            inner,
            bytes_max: self.bytes_max,
        }))
    }

    fn name(&self) -> &str {
        self.inner.name()
    }

    fn aliases(&self) -> &[String] {
        self.inner.aliases()
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String, DataFusionError> {
        self.inner.schema_name(args)
    }

    fn signature(&self) -> &Signature {
        self.inner.signature()
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType, DataFusionError> {
        self.inner.return_type(types)
    }

    fn return_field_from_args(
        &self,
        args: ReturnFieldArgs<'_>,
    ) -> Result<FieldRef, DataFusionError> {
        self.inner.return_field_from_args(args)
    }

    fn is_strict(&self) -> bool {
        self.inner.is_strict()
    }

    fn preimage(
        &self,
        args: &[Expr],
        literal: &Expr,
        info: &SimplifyContext,
    ) -> Result<PreimageResult, DataFusionError> {
        self.inner.preimage(args, literal, info)
    }

    fn short_circuits(&self) -> bool {
        self.inner.short_circuits()
    }

    fn conditional_arguments<'a>(
        &self,
        args: &'a [Expr],
    ) -> Option<(Vec<&'a Expr>, Vec<&'a Expr>)> {
        self.inner.conditional_arguments(args)
    }

    fn evaluate_bounds(&self, input: &[&Interval]) -> Result<Interval, DataFusionError> {
        self.inner.evaluate_bounds(input)
    }

    fn propagate_constraints(
        &self,
        interval: &Interval,
        inputs: &[&Interval],
    ) -> Result<Option<Vec<Interval>>, DataFusionError> {
        self.inner.propagate_constraints(interval, inputs)
    }

    fn output_ordering(
        &self,
        inputs: &[ExprProperties],
    ) -> Result<SortProperties, DataFusionError> {
        self.inner.output_ordering(inputs)
    }

    fn preserves_lex_ordering(&self, inputs: &[ExprProperties]) -> Result<bool, DataFusionError> {
        self.inner.preserves_lex_ordering(inputs)
    }

    fn strictly_order_preserving(
        &self,
        inputs: &[ExprProperties],
    ) -> Result<bool, DataFusionError> {
        self.inner.strictly_order_preserving(inputs)
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>, DataFusionError> {
        self.inner.coerce_types(types)
    }

    fn struct_field_mapping(&self, literals: &[Option<ScalarValue>]) -> Option<StructFieldMapping> {
        self.inner.struct_field_mapping(literals)
    }

    fn documentation(&self) -> Option<&Documentation> {
        self.inner.documentation()
    }

    fn placement(&self, args: &[ExpressionPlacement]) -> ExpressionPlacement {
        self.inner.placement(args)
    }
}
