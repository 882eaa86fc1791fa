//! Binds the nodes that group rows: aggregates, windows and `DISTINCT`.
//!
//! A bound aggregate is an expression around DataFusion's calls, such as `sum(x) / count(x)` for
//! `avg(x)`. The node computes each of those calls once, and a projection above it does the rest.

mod frames;

use super::aggregates::{Aggregator, Clauses};
use super::{Binder, Bound, Need, Value, keys, named};
use crate::SqlState;
use crate::stubs::IMPLIED;
use crate::types::Type;
use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, DFSchema, DFSchemaRef, Result, internal_err};
use datafusion::logical_expr::expr::{AggregateFunction, WindowFunction};
use datafusion::logical_expr::utils::{generate_sort_key, grouping_set_to_exprlist};
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, LogicalPlan, Projection, Window, cast, lit, when,
};
use std::collections::HashMap;
use std::iter::zip;
use std::sync::Arc;

/// A key of `GROUP BY`, or a column of `DISTINCT`.
struct GroupKey {
    /// The expression on which the rows of a group are equal.
    key: Expr,
    /// The value in the result: `key` itself, or else an aggregate that picks one of the group.
    shown: Value,
}

impl Binder<'_> {
    pub(super) fn aggregate(&mut self, node: Aggregate) -> Result<Bound> {
        let written = grouping_set_to_exprlist(&node.group_expr)?;
        let input = self.plan(node.input.as_ref().clone())?;
        let schema = input.plan.schema();
        let (keys, calls) = self.over(&[&input], |binder| {
            let keys = written.iter().map(|key| {
                let value = binder.expr(key)?;
                if is_implied(key, &written, node.input.schema()) {
                    return Ok(GroupKey::of(value));
                }
                binder.group_key(value, schema)
            });
            let keys = keys.collect::<Result<Vec<_>>>()?;
            let calls = node.aggr_expr.iter().map(|call| match unaliased(call) {
                Expr::AggregateFunction(call) if call.func.name() == "grouping" => {
                    grouping(&call.params.args, &written, &node)
                }
                Expr::AggregateFunction(call) => binder.aggregate_call(call, schema),
                other => internal_err!("{other} is no aggregate"),
            });
            Ok((keys, calls.collect::<Result<Vec<_>>>()?))
        })?;
        match node.group_expr.as_slice() {
            [Expr::GroupingSet(_)] => grouping_sets(input.plan, keys, calls, &node),
            _ => groups(input.plan, keys, calls, &node.schema),
        }
    }

    pub(super) fn distinct(&mut self, input: Bound) -> Result<Bound> {
        let input = input.map(|_, value| self.known(value))?;
        let names = input.plan.schema().clone();
        let keys = input.columns.iter().cloned();
        let keys = keys.map(|value| self.group_key(value, &names));
        let keys = keys.collect::<Result<Vec<_>>>()?;
        if !keys.iter().all(GroupKey::is_shown) {
            return groups(input.plan, keys, Vec::new(), &names);
        }
        let rows = input.map(|at, _| Ok(keys[at].shown.clone()))?;
        let plan = LogicalPlan::Distinct(Distinct::All(Arc::new(rows.plan)));
        Ok(Bound::new(plan, rows.columns))
    }

    pub(super) fn window(&mut self, node: Window) -> Result<Bound> {
        let input = self.plan(node.input.as_ref().clone())?;
        let results = self.over(&[&input], |binder| {
            let calls = node.window_expr.iter().map(|call| match unaliased(call) {
                Expr::WindowFunction(call) => binder.window_call(call, input.plan.schema()),
                other => internal_err!("{other} is no window function"),
            });
            calls.collect::<Result<Vec<_>>>()
        })?;
        let mut values = [input.columns, results].concat();
        let calls = extract_calls(&mut values, &node.schema)?;
        // The calls of one node must have the same keys, and a frame can have changed those.
        let sort_key = |call: &Expr| match unaliased(call) {
            Expr::WindowFunction(call) => {
                generate_sort_key(&call.params.partition_by, &call.params.order_by).ok()
            }
            _ => None,
        };
        let mut plan = input.plan;
        for calls in calls.chunk_by(|one, next| sort_key(one) == sort_key(next)) {
            plan = LogicalPlan::Window(Window::try_new(calls.to_vec(), Arc::new(plan))?);
        }
        finish(plan, values, &node.schema)
    }

    fn group_key(&self, value: Value, input: &DFSchemaRef) -> Result<GroupKey> {
        let value = self.known_key(value)?;
        if keys::is_own_key(&value, Need::Equality) {
            return Ok(GroupKey::of(value));
        }
        let key = keys::key(value.clone(), Need::Equality)?.expr;
        if let Some(grouped) = keys::grouped(value.clone())? {
            return Ok(GroupKey::of(grouped));
        }
        let aggregator = Aggregator::new(self, input, Clauses::default());
        let shown = aggregator.apply("min", vec![value.clone()], value.kind)?;
        Ok(GroupKey { key, shown })
    }

    fn aggregate_call(&mut self, call: &AggregateFunction, input: &DFSchemaRef) -> Result<Value> {
        let params = &call.params;
        let is_argument = |key: &Expr| params.args.contains(key);
        if params.distinct && !params.order_by.iter().all(|key| is_argument(&key.expr)) {
            let reason =
                "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list";
            return Err(SqlState::InvalidColumnReference.error(reason).into());
        }
        let clauses = Clauses {
            is_distinct: params.distinct,
            filter: self.filter(params.filter.as_deref())?,
            order_by: self.sort_keys(&params.order_by)?,
            null_treatment: params.null_treatment,
            window: None,
        };
        let args = self.exprs(&params.args)?;
        Aggregator::new(self, input, clauses).call(call.func.name(), args)
    }

    fn window_call(&mut self, call: &WindowFunction, input: &DFSchemaRef) -> Result<Value> {
        let params = &call.params;
        let mut partition_by = Vec::new();
        for value in self.exprs(&params.partition_by)? {
            partition_by.push(keys::key(self.known_key(value)?, Need::Equality)?.expr);
        }
        let (order_by, frame) = self.frame(&params.order_by, &params.window_frame, input)?;
        let clauses = Clauses {
            is_distinct: params.distinct,
            filter: self.filter(params.filter.as_deref())?,
            order_by,
            null_treatment: params.null_treatment,
            window: Some((partition_by, frame)),
        };
        let args = self.exprs(&params.args)?;
        Aggregator::new(self, input, clauses).call_over(&call.fun, args)
    }

    fn filter(&mut self, condition: Option<&Expr>) -> Result<Option<Expr>> {
        (condition.map(|condition| self.condition(condition, "FILTER"))).transpose()
    }
}

impl GroupKey {
    fn of(shown: Value) -> Self {
        let key = shown.expr.clone();
        Self { key, shown }
    }

    fn is_shown(&self) -> bool {
        self.key == self.shown.expr
    }
}

/// Returns whether other keys determine this one. The planner adds all columns of a table to its
/// primary key, also those of types without an equality.
fn is_implied(key: &Expr, keys: &[&Expr], input: &DFSchema) -> bool {
    let mut marked = keys.iter().skip_while(|other| ***other != lit(IMPLIED));
    if key.try_as_col().is_some() && marked.any(|other| *other == key) {
        return true;
    }
    let index = |key: &Expr| input.maybe_index_of_column(key.try_as_col()?);
    let Some(own) = index(key) else {
        return false;
    };
    let is_other_key = |at: &usize| *at != own && keys.iter().any(|key| index(key) == Some(*at));
    input.functional_dependencies().iter().any(|dependency| {
        dependency.target_indices.contains(&own)
            && dependency.source_indices.iter().all(is_other_key)
    })
}

fn groups(
    input: LogicalPlan,
    keys: Vec<GroupKey>,
    calls: Vec<Value>,
    names: &DFSchema,
) -> Result<Bound> {
    let mut group_expr = Vec::new();
    let mut values = Vec::new();
    for (key, name) in zip(keys, names.columns()) {
        if key.is_shown() {
            group_expr.push(with_name(key.key, &name));
            let expr = Expr::Column(name);
            values.push(Value { expr, ..key.shown });
        } else {
            group_expr.push(with_name(key.key, &part_name(&name, "key")));
            values.push(key.shown);
        }
    }
    values.extend(calls);
    let calls = extract_calls(&mut values, names)?;
    let node = Aggregate::try_new(Arc::new(input), group_expr, calls)?;
    finish(LogicalPlan::Aggregate(node), values, names)
}

/// A projection below the node computes the keys, because DataFusion's rewrites lose the names of
/// expressions in a grouping set.
fn grouping_sets(
    mut input: LogicalPlan,
    keys: Vec<GroupKey>,
    calls: Vec<Value>,
    node: &Aggregate,
) -> Result<Bound> {
    let written = grouping_set_to_exprlist(&node.group_expr)?;
    let mut below = Vec::from_iter(input.schema().columns().into_iter().map(Expr::Column));
    let mut columns = Vec::new();
    let mut values = Vec::new();
    for (key, name) in zip(keys, node.schema.columns()) {
        let mut column = Expr::Column(name.clone());
        if key.key != column {
            let name = part_name(&name, "key");
            column = Expr::Column(name.clone());
            below.push(named(&key.key, name));
        }
        let expr = if key.is_shown() {
            column.clone()
        } else {
            when(column.clone().is_not_null(), key.shown.expr.clone()).end()?
        };
        values.push(Value { expr, ..key.shown });
        columns.push(column);
    }
    if below.len() > input.schema().fields().len() {
        input = LogicalPlan::Projection(Projection::try_new(below, Arc::new(input))?);
    }
    let sets = node.group_expr[0].clone().map_children(|key| {
        let at = written.iter().position(|other| **other == key);
        Ok(Transformed::yes(at.map_or(key, |at| columns[at].clone())))
    })?;
    let id = node.schema.field(values.len()).data_type().clone();
    values.push(Value::new(grouping_id(), Type::BigInt, id));
    values.extend(calls);
    let calls = extract_calls(&mut values, &node.schema)?;
    let bound = Aggregate::try_new(Arc::new(input), vec![sets.data], calls)?;
    finish(LogicalPlan::Aggregate(bound), values, &node.schema)
}

/// Returns the column with one bit for each key that a row's grouping set lacks. The last key has
/// the lowest bit.
fn grouping_id() -> Expr {
    Expr::Column(Column::from_name(Aggregate::INTERNAL_GROUPING_ID))
}

fn grouping(args: &[Expr], keys: &[&Expr], node: &Aggregate) -> Result<Value> {
    let mut bits = lit(0_i64);
    for arg in args {
        let mut from_last = keys.iter().rev();
        let Some(at) = from_last.position(|key| unaliased(key) == unaliased(arg)) else {
            let reason = format!("{} in grouping is no key of GROUP BY", arg.human_display());
            return Err(SqlState::Grouping.error(reason).into());
        };
        if matches!(node.group_expr[..], [Expr::GroupingSet(_)]) {
            let bit = (cast(grouping_id(), DataType::Int64) >> lit(at as i64)) & lit(1_i64);
            bits = (bits << lit(1_i64)) | bit;
        }
    }
    Ok(Value::of(cast(bits, DataType::Int32), Type::Integer))
}

/// Replaces the aggregate and window calls in `values` by columns, and returns the calls with the
/// names of those. A call that is a whole value gets that value's name.
fn extract_calls(values: &mut [Value], names: &DFSchema) -> Result<Vec<Expr>> {
    let is_call =
        |expr: &Expr| matches!(expr, Expr::AggregateFunction(_) | Expr::WindowFunction(_));
    let names = names.columns();
    let mut calls: Vec<(Expr, Column)> = Vec::new();
    let mut places = HashMap::new();
    let mut column = |call: &Expr, name: &Column, is_part: bool| {
        let at = *places.entry(call.clone()).or_insert(calls.len());
        if at == calls.len() {
            let part = is_part.then(|| part_name(name, &at.to_string()));
            calls.push((call.clone(), part.unwrap_or_else(|| name.clone())));
        }
        Expr::Column(calls[at].1.clone())
    };
    for (value, name) in zip(&*values, &names).filter(|(value, _)| is_call(&value.expr)) {
        column(&value.expr, name, false);
    }
    for (value, name) in zip(values, &names) {
        let replaced = std::mem::take(&mut value.expr).transform_down(|part| {
            if !is_call(&part) {
                return Ok(Transformed::no(part));
            }
            Ok(Transformed::yes(column(&part, name, true)))
        });
        value.expr = replaced?.data;
    }
    let calls = calls.into_iter().map(|(call, name)| with_name(call, &name));
    Ok(calls.collect())
}

/// Adds a projection, unless the columns of `node` are the values and have their names.
fn finish(node: LogicalPlan, values: Vec<Value>, names: &DFSchema) -> Result<Bound> {
    let columns = names.columns();
    let read = values.iter().map(|value| value.expr.try_as_col());
    if node.schema().columns() == columns && read.eq(columns.iter().map(Some)) {
        return Ok(Bound::new(node, values));
    }
    Bound::project(node, values, names)
}

/// Returns the name of a column from which the column `whole` is computed.
fn part_name(whole: &Column, part: &str) -> Column {
    Column::from_name(format!("{}#{part}", whole.flat_name()))
}

/// Adds no alias that is not needed, because some of DataFusion's rules do not look behind one.
fn with_name(expr: Expr, name: &Column) -> Expr {
    let (relation, own) = expr.qualified_name();
    if relation == name.relation && own == name.name {
        return expr;
    }
    named(&expr, name.clone())
}

fn unaliased(expr: &Expr) -> &Expr {
    match expr {
        Expr::Alias(alias) => unaliased(&alias.expr),
        other => other,
    }
}
