//! Chooses the operator for window functions, and compiles sessions and rankings below a limit.

use super::aggregate::ordered_codec;
use super::over::{count, ranking};
use super::time::Time;
use super::{Compiled, Compiler, Properties, USE_A_QUERY, codec, column, column_index, unaliased};
use crate::Emit;
use crate::codec::Codec;
use crate::expiry::Expiry;
use crate::operator::session::Session;
use crate::operator::top_n::TopN;
use crate::operator::window_function::Ranking;
use crate::operator::{Grouping, Operator};
use arrow::datatypes::DataType;
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::expr::{WindowFunction, WindowFunctionParams};
use datafusion::logical_expr::{
    Expr, ExprSchemable, LogicalPlan, Operator as Comparison, Sort, SortExpr, Window,
    WindowFunctionDefinition,
};
use millstream_sql_dialect::windows::{Edge, SessionEdge, length_in};

impl Compiler<'_> {
    pub(super) fn window(&mut self, plan: &Window, input: usize) -> Result<Compiled> {
        let calls = self.window_calls(plan)?;
        let params = &calls[0].params;
        let edges: Option<Vec<&SessionEdge>> =
            calls.iter().map(|call| session_edge(call)).collect();
        if let Some(edges) = edges {
            return self.session(plan, params, &edges, input);
        }
        let keys = &params.partition_by;
        if let Some(ranking) = ranking(calls[0]).filter(|_| calls.len() == 1) {
            return self.top_n(keys, &params.order_by, (ranking, None), input);
        }
        let (grouping, windows) = self.grouping(keys, input)?;
        let properties = Properties {
            is_append_only: grouping.is_final,
            // Other rows can correct a result, so its error must not reject a record.
            grows_with_records: false,
            times: key_times(keys, windows),
            ..self.inherit(input)
        };
        let table = self.new_table();
        Ok((self.over(plan, grouping, table)?, properties))
    }

    /// Returns the calls of a node, at least one.
    pub(super) fn window_calls<'p>(&self, plan: &'p Window) -> Result<Vec<&'p WindowFunction>> {
        let calls = plan.window_expr.iter().map(|expr| match unaliased(expr) {
            Expr::WindowFunction(call) => Some(call.as_ref()),
            _ => None,
        });
        let calls: Option<Vec<&WindowFunction>> = calls.collect();
        calls
            .filter(|calls| !calls.is_empty())
            .ok_or_else(|| self.refuse_window())
    }

    /// A result has no order, so ORDER BY matters only with LIMIT.
    pub(super) fn sort(&mut self, plan: &Sort, input: usize) -> Result<Compiled> {
        match plan.fetch {
            Some(_) => self.top_n(&[], &plan.expr, (Ranking::RowNumber, plan.fetch), input),
            None => Ok((Operator::Union, self.inherit(input))),
        }
    }

    /// If a condition over `node` limits a row number, gives the limit to its operator and returns
    /// the column and the limit.
    pub(super) fn limit_row_number(
        &mut self,
        condition: &Expr,
        mut node: usize,
    ) -> Option<(usize, usize)> {
        let (value, limit) = upper_bound(condition)?;
        let filtered = column_index(value, self.schema(node))?;
        let mut index = filtered;
        loop {
            let draft = &mut self.drafts[node];
            match (draft.plan, &mut draft.operator) {
                (LogicalPlan::Window(window), Operator::TopN(top))
                    if index == window.input.schema().fields().len() =>
                {
                    top.limit = Some(top.limit.map_or(limit, |other| other.min(limit)));
                    return Some((filtered, limit));
                }
                (LogicalPlan::Projection(plan), _) => {
                    index = column_index(&plan.expr[index], plan.input.schema())?
                }
                (LogicalPlan::SubqueryAlias(_) | LogicalPlan::Filter(_), _) => {}
                _ => return None,
            }
            node = draft.inputs[0];
        }
    }

    fn refuse_window(&self) -> DataFusionError {
        self.refuse("this window function", USE_A_QUERY)
    }

    /// Without a limit, the rows are numbered and a filter above can set the limit.
    fn top_n(
        &mut self,
        keys: &[Expr],
        order: &[SortExpr],
        (ranking, limit): (Ranking, Option<usize>),
        input: usize,
    ) -> Result<Compiled> {
        let schema = self.schema(input);
        let mut properties = self.inherit(input);
        let (grouping, windows) = self.grouping(keys, input)?;
        let row = schema
            .columns()
            .into_iter()
            .map(|column| Expr::Column(column).sort(true, false));
        let top = TopN {
            table: self.new_table(),
            order: order
                .iter()
                .map(|sort| self.expression(&sort.expr, schema))
                .collect::<Result<_>>()?,
            codec: ordered_codec(
                &order.iter().cloned().chain(row).collect::<Vec<_>>(),
                schema,
            )?,
            limit,
            ranking,
            ties: (ranking != Ranking::RowNumber)
                .then(|| ordered_codec(order, schema))
                .transpose()?,
            is_numbered: limit.is_none(),
            is_append_only: properties.is_append_only,
            grouping,
        };
        let row_number = (top.is_numbered && top.ties.is_none()).then_some(schema.fields().len());
        let key: Option<Vec<usize>> = keys
            .iter()
            .map(|key| column_index(key, schema))
            .chain([row_number])
            .collect();
        properties.keys.splice(0..0, key);
        let times = key_times(keys, windows);
        let properties = Properties {
            is_append_only: top.grouping.is_final,
            grows_with_records: false,
            times,
            ..properties
        };
        Ok((Operator::TopN(top), properties))
    }

    fn session(
        &mut self,
        plan: &Window,
        call: &WindowFunctionParams,
        edges: &[&SessionEdge],
        input: usize,
    ) -> Result<Compiled> {
        let schema = self.schema(input);
        let keys = &call.partition_by;
        let expr = &call.args[0];
        let data_type @ DataType::Timestamp(unit, _) = &expr.get_type(schema)? else {
            return Err(self.refuse_window());
        };
        let mut time = self.time_of(input, expr).map(Time::with_fixed_lag);
        let closes = time
            .as_mut()
            .map_or(Ok(false), |time| self.apply_requirements(time))?;
        let is_final = closes && self.options.emit == Emit::Final;
        let session = Session {
            rows: self.new_table(),
            timers: self.new_table(),
            grouping: Grouping {
                keys: self.expressions(keys, schema)?,
                codec: codec(keys, schema)?,
                expiry: Expiry::default(),
                is_final,
            },
            codec: Codec::of(schema.as_arrow())?,
            time: self.expression(expr, schema)?,
            unit: *unit,
            gap: length_in(data_type, edges[0].gap_ms),
            lag_ms: time.as_ref().filter(|_| closes).map(|time| time.lag_ms),
            edges: edges.iter().map(|edge| edge.edge).collect(),
        };
        let end = session.edges.iter().position(|edge| *edge == Edge::End);
        let end = end.map(|index| column(&plan.schema, schema.fields().len() + index));
        let times = end
            .zip(time.map(|time| Time {
                is_window: true,
                hop: None,
                ..time
            }))
            .into_iter()
            .collect();
        Ok((
            Operator::Session(session),
            Properties {
                is_append_only: is_final,
                times,
                ..self.inherit(input)
            },
        ))
    }
}

/// Returns the keys of partitions that are windows, with their times.
fn key_times(keys: &[Expr], windows: Vec<(usize, Time)>) -> Vec<(Expr, Time)> {
    windows
        .into_iter()
        .map(|(index, time)| (keys[index].clone().unalias_nested().data, time))
        .collect()
}

fn session_edge(call: &WindowFunction) -> Option<&SessionEdge> {
    let WindowFunctionDefinition::WindowUDF(function) = &call.fun else {
        return None;
    };
    function.inner().downcast_ref()
}

/// Returns the value that a comparison with a constant limits, and its maximum.
fn upper_bound(condition: &Expr) -> Option<(&Expr, usize)> {
    let Expr::BinaryExpr(comparison) = condition else {
        return None;
    };
    let limit = comparison.right.as_literal()?;
    let limit = count(limit).filter(|_| limit.data_type().is_integer())?;
    match comparison.op {
        Comparison::Eq | Comparison::LtEq => Some((&comparison.left, limit)),
        Comparison::Lt => Some((&comparison.left, limit.saturating_sub(1))),
        _ => None,
    }
}
