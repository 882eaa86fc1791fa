//! Comparisons and order of the results of `->`. They are Arrow unions, in which integers and other
//! numbers are different types: DataFusion would find neither 120.5 > 100, nor sort 1.5 before 2.

use crate::Error;
use arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Expr, ExprSchemable, LogicalPlan, Operator, ScalarUDF, SortExpr, cast,
};
use datafusion::optimizer::AnalyzerRule;
use datafusion_functions_json::udfs::{
    json_get_float_udf, json_get_int_udf, json_union_to_text_udf,
};

pub(super) const fn is_json(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Union(..))
}

/// Returns whether `side` can be an integer that DOUBLE PRECISION would round.
pub(super) fn needs_exact_number(side: &Expr, side_type: &DataType) -> bool {
    match side {
        Expr::Literal(ScalarValue::Int64(Some(number)), _) => {
            number.unsigned_abs() >= 1 << f64::MANTISSA_DIGITS
        }
        _ => matches!(side_type, DataType::Int64 | DataType::UInt64),
    }
}

/// Reads a JSON number as DOUBLE PRECISION.
pub(super) fn float(json: &Expr) -> Expr {
    read(&json_get_float_udf(), json)
}

/// Reads a JSON number without a fraction as BIGINT.
pub(super) fn integer(json: &Expr) -> Expr {
    read(&json_get_int_udf(), json)
}

/// Reads a JSON number as a decimal, which holds every BIGINT.
pub(super) fn exact_number(json: &Expr) -> Expr {
    let numbers = [integer(json), float(json)];
    coalesce(
        numbers
            .map(|number| cast(number, DataType::Decimal128(38, 12)))
            .to_vec(),
    )
}

fn read(accessor: &ScalarUDF, json: &Expr) -> Expr {
    match json.clone().unalias() {
        Expr::ScalarFunction(call) if call.name() == "json_get" => accessor.call(call.args),
        other => accessor.call(vec![json_union_to_text_udf().call(vec![other])]),
    }
}

/// Sorts JSON numbers by value, and refuses other uses of the order of JSON values.
#[derive(Debug)]
pub(super) struct JsonOrder;

impl AnalyzerRule for JsonOrder {
    fn name(&self) -> &'static str {
        "json_order"
    }

    fn analyze(&self, plan: LogicalPlan, _config: &ConfigOptions) -> Result<LogicalPlan> {
        let analyzed = plan.transform_up_with_subqueries(|node| {
            let schema = merge_schema(&node.inputs());
            for expr in node.expressions() {
                if expr.exists(|inner| {
                    Ok(ordered_by(inner)
                        .into_iter()
                        .any(|side| has_json_type(side, &schema)))
                })? {
                    let instead =
                        "give them a type, for example (_value->>'amount')::numeric".to_owned();
                    return Err(Error::Unsupported {
                        what: "comparing JSON values by size".to_owned(),
                        instead,
                    }
                    .into());
                }
            }
            let LogicalPlan::Sort(mut sort) = node else {
                return Ok(Transformed::no(node));
            };
            sort.expr = sort
                .expr
                .into_iter()
                .flat_map(|key| sort_keys(key, &schema))
                .collect();
            Ok(Transformed::yes(LogicalPlan::Sort(sort)))
        })?;
        Ok(analyzed.data)
    }
}

fn has_json_type(expr: &Expr, schema: &DFSchema) -> bool {
    // The type of a long chain of operators is costly to find, and it is never JSON.
    !matches!(expr, Expr::BinaryExpr(_))
        && expr
            .get_type(schema)
            .is_ok_and(|data_type| is_json(&data_type))
}

/// Returns the operands whose order decides the result of `expr`.
fn ordered_by(expr: &Expr) -> Vec<&Expr> {
    use Operator::{Gt, GtEq, Lt, LtEq};
    match expr {
        Expr::BinaryExpr(binary) if matches!(binary.op, Lt | LtEq | Gt | GtEq) => {
            vec![&binary.left]
        }
        Expr::Between(between) => vec![&between.expr],
        Expr::ScalarFunction(call) if matches!(call.name(), "least" | "greatest") => {
            call.args.iter().collect()
        }
        Expr::AggregateFunction(call) if matches!(call.func.name(), "min" | "max") => {
            call.params.args.iter().collect()
        }
        Expr::AggregateFunction(call) => call.params.order_by.iter().map(|key| &key.expr).collect(),
        Expr::WindowFunction(call) => call.params.order_by.iter().map(|key| &key.expr).collect(),
        _ => Vec::new(),
    }
}

fn sort_keys(key: SortExpr, schema: &DFSchema) -> Vec<SortExpr> {
    if !has_json_type(&key.expr, schema) {
        return vec![key];
    }
    let text = datafusion_functions_json::udfs::json_as_text_udf();
    let keys = [
        float(&key.expr),
        read(&json_get_int_udf(), &key.expr),
        read(&text, &key.expr),
    ];
    keys.map(|expr| key.with_expr(expr)).to_vec()
}
