//! Compiles the window functions that can be kept up to date: sessions, and `row_number` below a
//! limit.

use super::aggregate::ordered_codec;
use super::time::Time;
use super::{Compiled, Compiler, Properties, codec, column, column_index, unaliased};
use crate::dataflow::Emit;
use crate::dataflow::codec::Codec;
use crate::dataflow::expiry::Expiry;
use crate::dataflow::operator::session::Session;
use crate::dataflow::operator::top_n::TopN;
use crate::dataflow::operator::{Grouping, Operator};
use crate::windows::{Edge, SessionEdge, length_in};
use arrow::datatypes::DataType;
use datafusion::common::{DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::expr::{WindowFunction, WindowFunctionParams};
use datafusion::logical_expr::{
    Expr, ExprSchemable, LogicalPlan, Operator as Comparison, Sort, SortExpr, Window,
    WindowFunctionDefinition,
};

impl Compiler<'_> {
    pub(super) fn window(&mut self, plan: &Window, input: usize) -> Result<Compiled> {
        let calls = plan.window_expr.iter().map(|expr| match unaliased(expr) {
            Expr::WindowFunction(call) => Ok(call.as_ref()),
            _ => Err(self.refuse_window()),
        });
        let calls = calls.collect::<Result<Vec<_>>>()?;
        let edges: Option<Vec<&SessionEdge>> =
            calls.iter().map(|call| session_edge(call)).collect();
        match (calls.as_slice(), edges) {
            ([call, ..], Some(edges)) => self.session(plan, &call.params, &edges, input),
            ([call], None) if call.fun.name() == "row_number" => self.top_n(
                &call.params.partition_by,
                &call.params.order_by,
                None,
                input,
            ),
            _ => Err(self.refuse_window()),
        }
    }

    /// A result has no order, so ORDER BY matters only with LIMIT.
    pub(super) fn sort(&mut self, plan: &Sort, input: usize) -> Result<Compiled> {
        match plan.fetch {
            Some(_) => self.top_n(&[], &plan.expr, plan.fetch, input),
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

    pub(super) fn refuse_window(&self) -> DataFusionError {
        let instead = "only row_number() with a limit is: SELECT * FROM (SELECT ..., row_number() OVER (...) AS n FROM ...) WHERE n <= 10";
        self.refuse("this window function", instead)
    }

    /// Without a limit, the rows are numbered and a filter above sets the limit.
    fn top_n(
        &mut self,
        keys: &[Expr],
        order: &[SortExpr],
        limit: Option<usize>,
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
            is_numbered: limit.is_none(),
            is_append_only: properties.is_append_only,
            grouping,
        };
        let row_number = top.is_numbered.then_some(schema.fields().len());
        let key: Option<Vec<usize>> = keys
            .iter()
            .map(|key| column_index(key, schema))
            .chain([row_number])
            .collect();
        properties.keys.splice(0..0, key);
        let times = windows
            .into_iter()
            .map(|(index, time)| (keys[index].clone().unalias_nested().data, time))
            .collect();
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
        let mut time = self.time_of(input, expr);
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
    let Expr::Literal(ScalarValue::UInt64(Some(limit)), _) = comparison.right.as_ref() else {
        return None;
    };
    let limit = usize::try_from(*limit).ok()?;
    match comparison.op {
        Comparison::Eq | Comparison::LtEq => Some((&comparison.left, limit)),
        Comparison::Lt => Some((&comparison.left, limit.saturating_sub(1))),
        _ => None,
    }
}
