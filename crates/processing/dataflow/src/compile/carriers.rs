//! Follows event time through groups, deduplication and window functions.
//!
//! A *carrier* is an expression over the input of such a node with this property: a row changes only
//! results in which the carrier has the same value or a higher one. A rising function of a carrier
//! therefore has the same lag after the node as before it.

use super::bounds::split_shift;
use super::over::looks_back;
use super::requirements::{Deadline, Requirement};
use super::time::{Time, TimeFunction, strip_functions, substitute, time_function};
use super::{Compiled, Compiler, DraftNode, Properties, column, unaliased};
use crate::Emit;
use crate::codec::Codec;
use crate::expiry::Expiry;
use crate::operator::hold::Hold;
use crate::operator::{Grouping, Operator};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::{AggregateFunction, NullTreatment};
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, SortExpr};
use millstream_sql_dialect::as_of_versions;

pub(super) struct Carriers<'p> {
    /// Keys of GROUP BY or PARTITION BY, each once.
    keys: Vec<&'p Expr>,
    /// The first sort key, if it ascends and no result depends on a later row.
    order: Option<&'p Expr>,
}

impl Compiler<'_> {
    /// Returns the carriers of an aggregate or of window functions, if the query has a lateness.
    pub(super) fn carriers<'p>(&self, plan: &'p LogicalPlan) -> Option<Carriers<'p>> {
        self.options.lateness_ms?;
        let (all_keys, orders): (_, Vec<Option<&Expr>>) = match plan {
            LogicalPlan::Aggregate(plan) if !plan.group_expr.is_empty() => {
                let order = |call| deciding_order(picking_call(call)?, &plan.group_expr);
                (&plan.group_expr, plan.aggr_expr.iter().map(order).collect())
            }
            LogicalPlan::Window(plan) => {
                let calls = self.window_calls(plan).ok()?;
                let keys = &calls[0].params.partition_by;
                let orders = calls.into_iter().map(|call| {
                    ascending_key(&call.params.order_by, keys).filter(|_| looks_back(call))
                });
                (keys, orders.collect())
            }
            _ => return None,
        };
        let mut keys = Vec::new();
        for key in all_keys {
            keys.extend((!keys.contains(&key)).then_some(key));
        }
        let order = orders
            .into_iter()
            .reduce(|all, one| all.filter(|_| all == one));
        Some(Carriers {
            keys,
            order: order.flatten(),
        })
    }

    /// Compiles a node with carriers, and decides when it emits its rows. If they must wait for the
    /// watermark, a new node takes the place of `input`.
    pub(super) fn timed_operator(
        &mut self,
        plan: &LogicalPlan,
        carriers: &Carriers<'_>,
        input: &mut usize,
    ) -> Result<Compiled> {
        let is_final = self.options.emit == Emit::Final;
        let order = carriers.order.and_then(|key| self.closing(*input, key));
        let is_ordered = order.is_some();
        let mut is_held = false;
        if let Some((key, mut time)) = order
            && self.is_eager
            && !self.waits_for_window(carriers, key, *input)
            && self.apply_requirements(&mut time)?
            && is_final
        {
            *input = self.hold(*input, key, time)?;
            is_held = true;
        }
        let (mut operator, mut properties) = self.operator(plan, &[*input])?;
        let Some(grouping) = operator.grouping_mut() else {
            return Ok((operator, properties));
        };
        if self.is_eager && !is_ordered && grouping.expiry.is_never() {
            for key in &carriers.keys {
                if let Some((_, mut time)) = self.closing(*input, key) {
                    self.apply_requirements(&mut time)?;
                    grouping
                        .expiry
                        .add(self.expiry(&self.deadline(key, &time)?, *input)?);
                    grouping.is_final = is_final;
                    properties.is_append_only |= is_final;
                }
            }
        }
        let is_distinct = matches!(plan, LogicalPlan::Aggregate(plan) if plan.aggr_expr.is_empty());
        let only_appends = is_distinct && self.drafts[*input].properties.is_append_only;
        if is_held || (only_appends && self.options.appends) {
            grouping.is_final = false;
            properties.is_append_only = true;
        } else if is_ordered && !self.is_eager {
            // A shorter window above must not wait for the end of this one.
            grouping.is_final = false;
            properties.is_append_only = false;
        }
        Ok((operator, properties))
    }

    /// Traces an expression over the output of a node with carriers.
    pub(super) fn carried(&self, node: usize, expr: &Expr, grouping: &Grouping) -> Option<Time> {
        let input = self.drafts[node].inputs[0];
        let carriers = self.carriers(self.drafts[node].plan)?;
        let expr = self.over_input(node, expr, &carriers)?;
        let by_key = carriers.keys.iter().filter_map(|key| {
            let (mut time, deadline) = self.function_of(input, [&expr, key])?;
            time.requirements
                .push(Requirement::Close { node, deadline });
            Some(time)
        });
        let order = carriers.order.filter(|_| !grouping.is_final).into_iter();
        let by_order = order.filter_map(|key| Some(self.function_of(input, [&expr, key])?.0));
        let by_window = carriers
            .keys
            .iter()
            .filter_map(|key| self.within_window(input, [&expr, key]));
        by_key
            .chain(by_order)
            .chain(by_window)
            .find(|time| !self.is_sealed || self.is_guaranteed(time))
    }

    /// Returns the time of an expression if it is a rising function of a key with a known time.
    pub(super) fn derive(&self, node: usize, exprs: [&Expr; 2], of_key: &Time) -> Option<Time> {
        let (schema, [expr, key]) = self.resolve(node, exprs);
        let (base, shift_ms) = split_shift(&key, schema);
        strip_functions(&expr, schema, &|part| match part {
            _ if *part == key => Some(of_key.clone()),
            _ if part == base => of_key
                .clone()
                .apply_function(TimeFunction::Shift(-shift_ms)),
            _ => None,
        })
    }

    fn closing<'e>(&self, node: usize, key: &'e Expr) -> Option<(&'e Expr, Time)> {
        Some((key, self.time_of(node, key).filter(|time| time.closes)?))
    }

    /// Returns whether a window among the keys decides when rows are final. A stream does not wait
    /// for a window that the sort key determines.
    fn waits_for_window(&self, carriers: &Carriers<'_>, order: &Expr, input: usize) -> bool {
        let mut times = carriers
            .keys
            .iter()
            .filter_map(|key| self.closing(input, key));
        times.any(|(key, time)| {
            time.is_window && !(self.options.appends && self.rises_with(input, [key, order]))
        })
    }

    /// Adds a node that keeps the rows of `input` back until the watermark has passed `key`.
    pub(super) fn hold(&mut self, input: usize, key: &Expr, time: Time) -> Result<usize> {
        let hold = Hold {
            table: self.new_table(),
            codec: Codec::of(self.schema(input).as_arrow())?,
            expiry: Expiry(vec![self.expiry(&self.deadline(key, &time)?, input)?]),
        };
        self.drafts.push(DraftNode {
            plan: self.drafts[input].plan,
            inputs: vec![input],
            operator: Operator::Hold(hold),
            properties: Properties {
                is_append_only: true,
                times: vec![(key.clone().unalias_nested().data, time)],
                ..self.inherit(input)
            },
        });
        Ok(self.drafts.len() - 1)
    }

    /// Rewrites an expression over a node's output to one over the input row that gave its values.
    fn over_input(&self, node: usize, expr: &Expr, carriers: &Carriers<'_>) -> Option<Expr> {
        let LogicalPlan::Aggregate(plan) = self.drafts[node].plan else {
            return self.below(node, expr);
        };
        let width = carriers.keys.len();
        let columns = expr.column_refs().into_iter();
        let mut calls =
            columns.filter_map(|name| plan.schema.maybe_index_of_column(name)?.checked_sub(width));
        let picked = match (calls.next(), calls.next()) {
            (None, _) => expr,
            (Some(index), None) => picking_call(plan.aggr_expr.get(index)?)?
                .params
                .args
                .first()?,
            (Some(_), Some(_)) => return None,
        };
        substitute(expr, &plan.schema, &|index| {
            carriers.keys.get(index).copied().unwrap_or(picked).clone()
        })
    }

    /// Returns the time of an expression if it rises with a key, and the deadline that it relies on.
    fn function_of(&self, node: usize, [expr, key]: [&Expr; 2]) -> Option<(Time, Deadline)> {
        if !self.rises_with(node, [expr, key]) {
            return None;
        }
        // A local time goes back when summer time ends, so the key itself must be on time.
        if let Some(own) = self.time_of(node, expr).filter(|time| time.local.is_none()) {
            let deadline = self.deadline(expr, &own).ok()?;
            return Some((own, deadline));
        }
        let of_key = self.time_of(node, key)?;
        self.derive(node, [expr, key], &of_key)
            .zip(self.deadline(key, &of_key).ok())
    }

    fn rises_with(&self, node: usize, exprs: [&Expr; 2]) -> bool {
        let (schema, [expr, key]) = self.resolve(node, exprs);
        let (base, _) = split_shift(&key, schema);
        let mut parts = std::iter::successors(Some(&expr), |part| {
            time_function(part, schema)
                .map(|(_, inner)| inner)
                .or_else(|| epoch_number(part, schema))
        });
        parts.any(|part| part == base)
    }

    /// A time is not before the start of its window, so it has at most the lag of that start.
    fn within_window(&self, node: usize, [expr, key]: [&Expr; 2]) -> Option<Time> {
        let (schema, [expr, window]) = self.resolve(node, [expr, key]);
        let (TimeFunction::Bin(_), inner) = time_function(&window, schema)? else {
            return None;
        };
        let (base, shift_ms) = split_shift(inner, schema);
        strip_functions(&expr, schema, &|part| {
            let time = (part == base).then(|| self.time_of(node, key))??;
            Time {
                is_window: false,
                ..time
            }
            .apply_function(TimeFunction::Shift(-shift_ms))
        })
    }

    /// Rewrites two expressions to the lowest node that determines both, so that they can be compared.
    fn resolve(&self, mut node: usize, exprs: [&Expr; 2]) -> (&DFSchema, [Expr; 2]) {
        let mut exprs = exprs.map(Expr::clone);
        while let [Some(one), Some(other)] = exprs.each_ref().map(|expr| self.below(node, expr)) {
            exprs = [one, other];
            node = self.drafts[node].inputs[0];
        }
        (
            self.schema(node),
            exprs.map(|expr| expr.unalias_nested().data),
        )
    }

    /// Rewrites an expression over a node's output to one with the same value over its input.
    fn below(&self, node: usize, expr: &Expr) -> Option<Expr> {
        let draft = &self.drafts[node];
        let schema = self.schema(node);
        let input = self.schema(*draft.inputs.first()?);
        let passes = match (&draft.operator, draft.plan) {
            (Operator::Project(_), LogicalPlan::Projection(plan)) => {
                return substitute(expr, schema, &|index| plan.expr[index].clone());
            }
            // Only the rows of the first input reach the result of an ASOF JOIN.
            (Operator::Union, plan) => draft.inputs.len() == 1 || as_of_versions(plan).is_some(),
            (
                Operator::Filter(_) | Operator::Hold(_) | Operator::TopN(_) | Operator::Over(_),
                _,
            ) => expr.column_refs().iter().all(|name| input.has_column(name)),
            _ => false,
        };
        passes.then(|| substitute(expr, schema, &|index| column(input, index)))?
    }
}

/// Returns the first sort key that varies within a group, if it ascends.
pub(super) fn ascending_key<'e>(order: &'e [SortExpr], keys: &[Expr]) -> Option<&'e Expr> {
    let varies = |sort: &&SortExpr| {
        keys.iter()
            .all(|key| unaliased(key) != unaliased(&sort.expr))
    };
    order
        .iter()
        .find(varies)
        .filter(|sort| sort.asc)
        .map(|sort| unaliased(&sort.expr))
}

/// Returns an aggregate call if its result is the argument of one row of the group.
fn picking_call(call: &Expr) -> Option<&AggregateFunction> {
    let Expr::AggregateFunction(call) = unaliased(call) else {
        return None;
    };
    let picks = matches!(
        call.func.name(),
        "min" | "max" | "first_value" | "last_value"
    );
    let params = &call.params;
    let skips_rows =
        params.filter.is_some() || params.null_treatment == Some(NullTreatment::IgnoreNulls);
    (picks && !skips_rows).then_some(call)
}

/// Returns the expression whose lowest value decides which row a call picks.
fn deciding_order<'e>(call: &'e AggregateFunction, keys: &[Expr]) -> Option<&'e Expr> {
    match call.func.name() {
        "min" => call.params.args.first().map(unaliased),
        "first_value" => ascending_key(&call.params.order_by, keys),
        _ => None,
    }
}

/// Returns the number that an expression converts to a timestamp.
fn epoch_number<'e>(expr: &'e Expr, schema: &DFSchema) -> Option<&'e Expr> {
    let Expr::ScalarFunction(call) = expr else {
        return None;
    };
    let [number] = call.args.as_slice() else {
        return None;
    };
    (call.name().starts_with("to_timestamp") && number.get_type(schema).ok()?.is_numeric())
        .then_some(number)
}
