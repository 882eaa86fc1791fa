//! Compiles GROUP BY and aggregate functions.

use super::time::Time;
use super::{Compiled, Compiler, Properties, USE_A_QUERY, codec, column, unaliased};
use crate::codec::Codec;
use crate::operator::accumulator::{Accumulator, Function};
use crate::operator::batch_aggregate::{BatchAggregate, Percentile, Recomputed};
use crate::operator::{Operator, aggregate};
use arrow::compute::SortOptions;
use arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::{AggregateFunction, NullTreatment};
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{Aggregate, Expr, ExprSchemable, SortExpr, lit};
use datafusion::physical_expr::aggregate::LoweredAggregateBuilder;

impl Compiler<'_> {
    pub(super) fn aggregate(&mut self, plan: &Aggregate, input: usize) -> Result<Compiled> {
        let mut keys: Vec<Expr> = Vec::new();
        for key in &plan.group_expr {
            // The schema has a repeated key only once.
            keys.extend((!keys.contains(key)).then(|| key.clone()));
        }
        let (grouping, windows) = self.grouping(&keys, input)?;
        let accumulators = plan
            .aggr_expr
            .iter()
            .map(|call| self.accumulator(call, plan, input))
            .collect::<Result<Vec<_>>>()?;
        let below = self.inherit(input);
        let properties = Properties {
            is_append_only: grouping.is_final || (below.is_append_only && accumulators.is_empty()),
            grows_with_records: false,
            reads_records: below.reads_records,
            mixes_records: below.mixes_records,
            keys: unique_keys(keys.len(), &windows),
            times: windows
                .into_iter()
                .map(|(index, time)| (column(&plan.schema, index), time))
                .collect(),
        };
        Ok((
            Operator::Aggregate(aggregate::Aggregate {
                table: self.new_table(),
                grouping,
                accumulators,
            }),
            properties,
        ))
    }

    fn accumulator(&mut self, call: &Expr, plan: &Aggregate, input: usize) -> Result<Accumulator> {
        let Expr::AggregateFunction(call) = unaliased(call) else {
            return Err(self.refuse(&call.to_string(), USE_A_QUERY));
        };
        let schema = self.schema(input);
        let params = &call.params;
        let (function, arguments) = match self.function(call, plan)? {
            Some(found) => found,
            None => self.batch_function(call, plan, input)?,
        };
        let is_distinct =
            params.distinct && !matches!(function, Function::First(_) | Function::Recomputed(_));
        let skips_nulls = match &function {
            Function::Resumed(_) => false,
            Function::Recomputed(function) => function.percentile.is_some(),
            _ => arguments.len() == 1 || params.null_treatment == Some(NullTreatment::IgnoreNulls),
        };
        Ok(Accumulator {
            function,
            skips_nulls,
            distinct: is_distinct.then(|| codec(&arguments, schema)).transpose()?,
            arguments: self.expressions(&arguments, schema)?,
            filter: params
                .filter
                .as_ref()
                .map(|filter| self.expression(filter, schema))
                .transpose()?,
            table: self.new_table(),
            is_append_only: self.drafts[input].properties.is_append_only,
        })
    }

    /// Returns the function of a call if it can retract, and its sort keys followed by its value.
    fn function(
        &self,
        call: &AggregateFunction,
        plan: &Aggregate,
    ) -> Result<Option<(Function, Vec<Expr>)>> {
        let schema: &DFSchema = plan.input.schema();
        let name = call.func.name();
        let order = &call.params.order_by;
        let value = match call.params.args.as_slice() {
            [] => lit(true),
            [value] => value.clone(),
            _ => return Ok(None),
        };
        let ascending = value.clone().sort(true, false);
        let descending = value.clone().sort(false, false);
        let order: Vec<SortExpr> = match name {
            "count" => return Ok(Some((Function::Count, vec![value]))),
            "sum" | "avg" => {
                return Ok(sum(name, &value.get_type(schema)?).map(|sum| (sum, vec![value])));
            }
            "min" | "bool_and" => vec![ascending],
            "max" | "bool_or" => vec![descending],
            "first_value" | "last_value" if order.is_empty() => {
                return Err(self.refuse(
                    &format!("{name} without an order"),
                    &format!("write {name}(x ORDER BY _offset)"),
                ));
            }
            "first_value" => order
                .iter()
                .cloned()
                .chain(tie_breakers(call, plan))
                .chain([ascending])
                .collect(),
            "last_value" => order
                .iter()
                .map(SortExpr::reverse)
                .chain(tie_breakers(call, plan))
                .chain([ascending])
                .collect(),
            _ => return Ok(None),
        };
        Ok(Some((
            Function::First(ordered_codec(&order, schema)?),
            order.into_iter().map(|sort| sort.expr).collect(),
        )))
    }

    /// Returns a function that uses the accumulator of the batch engine, and its inputs.
    fn batch_function(
        &self,
        call: &AggregateFunction,
        plan: &Aggregate,
        input: usize,
    ) -> Result<(Function, Vec<Expr>)> {
        let schema = self.schema(input);
        let params = &call.params;
        let expr = Expr::AggregateFunction(call.clone());
        let context = PhysicalPlanningContext::default();
        let properties = self.state.execution_props();
        let builder =
            LoweredAggregateBuilder::new(&expr, schema, schema.as_arrow(), properties, &context);
        let function = builder.build()?.aggregate;
        let is_sketch = call.func.name().starts_with("approx_") && !params.distinct;
        let is_small = params.order_by.is_empty() && BatchAggregate::has_small_state(&function);
        if self.drafts[input].properties.is_append_only && (is_sketch || is_small) {
            let aggregate = Box::new(BatchAggregate::new(function, true)?);
            return Ok((Function::Resumed(aggregate), params.args.clone()));
        }
        let percentile = percentile(call, schema);
        let arguments = params
            .args
            .iter()
            .map(|value| value.clone().sort(true, false));
        let mut sort_keys = params.order_by.clone();
        // `jsonb_object_agg` pairs the elements of two arrays.
        if call.func.name() == "array_agg" && !params.distinct {
            sort_keys.extend(tie_breakers(call, plan));
        }
        let order: Vec<SortExpr> = if percentile.is_some() {
            let is_ascending = params.order_by.first().is_none_or(|sort| sort.asc);
            vec![params.args[0].clone().sort(is_ascending, false)]
        } else {
            sort_keys.iter().cloned().chain(arguments).collect()
        };
        let function = Recomputed {
            aggregate: BatchAggregate::new(function, false)?,
            codec: ordered_codec(&order, schema)?,
            sort_keys: sort_keys.len(),
            percentile,
        };
        Ok((
            Function::Recomputed(Box::new(function)),
            order.into_iter().map(|sort| sort.expr).collect(),
        ))
    }
}

fn sum(name: &str, argument: &DataType) -> Option<Function> {
    let is_average = name == "avg";
    match argument {
        DataType::Decimal128(..) | DataType::Int64 if !is_average => Some(Function::ExactSum),
        DataType::Float64 => Some(Function::FloatSum { is_average }),
        _ => None,
    }
}

fn percentile(call: &AggregateFunction, schema: &DFSchema) -> Option<Percentile> {
    let is_float = call.params.args.first()?.get_type(schema).ok()? == DataType::Float64;
    let fraction = match call.params.args.get(1).and_then(Expr::as_literal) {
        Some(ScalarValue::Float64(fraction)) => *fraction,
        _ => None,
    };
    match call.func.name() {
        _ if call.params.distinct => None,
        "median" => Some(Percentile::Median),
        "percentile_disc" => fraction.map(Percentile::Discrete),
        "percentile_cont" if is_float => fraction.map(Percentile::Continuous),
        _ => None,
    }
}

pub(super) fn ordered_codec(order: &[SortExpr], schema: &DFSchema) -> Result<Codec> {
    let field = |sort: &SortExpr| {
        Ok((
            sort.expr.get_type(schema)?,
            SortOptions::new(!sort.asc, sort.nulls_first),
        ))
    };
    Codec::ordered(order.iter().map(field).collect::<Result<_>>()?)
}

/// Returns the values of the earlier calls with the same function and order, so that all of them
/// choose the same row among rows that tie. DISTINCT ON depends on this.
fn tie_breakers(call: &AggregateFunction, plan: &Aggregate) -> Vec<SortExpr> {
    let mut values = Vec::new();
    for other in &plan.aggr_expr {
        let Expr::AggregateFunction(other) = unaliased(other) else {
            continue;
        };
        if other == call {
            break;
        }
        let ours = &call.params;
        let theirs = &other.params;
        if other.func.name() == call.func.name()
            && ours.order_by == theirs.order_by
            && ours.filter == theirs.filter
        {
            values.extend(
                theirs
                    .args
                    .iter()
                    .map(|value| value.clone().sort(true, false)),
            );
        }
    }
    values
}

/// The group keys are unique, and stay unique if either the start or the end of a hopping window is
/// left out.
fn unique_keys(count: usize, windows: &[(usize, Time)]) -> Vec<Vec<usize>> {
    let edges = |time: &Time| {
        windows
            .iter()
            .filter(|other| time.hop.is_some() && other.1.hop == time.hop)
            .count()
    };
    let implied = windows
        .iter()
        .filter(|window| edges(&window.1) > 1)
        .map(|window| Some(window.0));
    [None]
        .into_iter()
        .chain(implied)
        .map(|left_out| (0..count).filter(|key| Some(*key) != left_out).collect())
        .collect()
}
