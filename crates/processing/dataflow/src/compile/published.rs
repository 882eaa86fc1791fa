//! Passes event time from one continuous query to the next. The writer publishes how far each of
//! its columns can be behind its watermark, and the reader takes that watermark for the topic.

use super::local_time::Local;
use super::requirements::Requirement;
use super::time::{Time, utc_unit};
use super::{Compiler, column};
use crate::Emit;
use crate::expiry::Expiry;
use crate::operator::Operator;
use arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{Expr, LogicalPlan};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Name of the column in which a stream with `AS _timestamp` computes the time of its records.
pub const RECORD_TIME: &str = "_timestamp$new";

/// The event times of a result, by the names of their columns.
pub type ColumnTimes = BTreeMap<String, ColumnTime>;

/// The stored form of a [`Time`] that is guaranteed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnTime {
    lag_ms: i64,
    is_window: bool,
    local: Option<Local>,
}

impl Compiler<'_> {
    /// Returns the event times of the result, and the time at which each of its rows is final.
    pub(super) fn publish(&mut self, root: usize) -> Result<(ColumnTimes, Expiry)> {
        self.is_sealed = true;
        let mut times = ColumnTimes::new();
        let mut expiry = Expiry::default();
        // Retention deletes rows after their windows have closed.
        if self.options.lateness_ms.is_none() || self.options.retention_ms.is_some() {
            return Ok((times, expiry));
        }
        let schema = self.schema(root);
        for (index, field) in schema.fields().iter().enumerate() {
            let expr = column(schema, index);
            let of_records = self.record_time(root, index);
            let is_column = of_records.is_none();
            if let Some(mut time) = of_records.or_else(|| self.time_of(root, &expr))
                && self.is_guaranteed(&time)
                && self.apply_requirements(&mut time)?
            {
                if is_column {
                    expiry.add(self.expiry(&self.deadline(&expr, &time)?, root)?);
                }
                let Time {
                    lag_ms,
                    is_window,
                    local,
                    ..
                } = time;
                times.insert(
                    field.name().clone(),
                    ColumnTime {
                        lag_ms,
                        is_window,
                        local,
                    },
                );
            }
        }
        Ok((times, expiry))
    }

    /// Returns the distance by which any time in a new row can be behind the watermark. A reader
    /// can compute its time from any column, so the times that the result omits count too.
    pub(super) fn delay_ms(&self, published: &ColumnTimes) -> i64 {
        let mut lags_ms = Vec::from_iter(published.values().map(|time| time.lag_ms));
        for draft in &self.drafts {
            let closing = draft.properties.times.iter().filter(|it| it.1.closes);
            lags_ms.extend(closing.map(|(_, time)| time.clone().with_fixed_lag().lag_ms));
            if let Operator::Join(join) = &draft.operator {
                let expiries = join.sides.iter().flat_map(|side| &side.expiry.0);
                lags_ms.extend(expiries.map(|(_, lag_ms)| lag_ms + join.pane_ms));
            }
        }
        lags_ms.into_iter().fold(1, i64::max) - 1
    }

    /// Lets a query that only filters or joins the results of others take their watermarks. Returns
    /// the node of its result, which holds each row until it is final if the options ask for that.
    pub(super) fn follow_writers(&mut self, root: usize) -> Result<usize> {
        let must_hold =
            self.options.emit == Emit::Final && !self.drafts[root].properties.is_append_only;
        if !self.is_eager || !self.event_times.is_empty() {
            return Ok(root);
        }
        let schema = self.schema(root);
        for expr in (0..schema.fields().len()).map(|index| column(schema, index)) {
            if let Some(mut time) = self.time_of(root, &expr)
                && time
                    .requirements
                    .iter()
                    .all(|one| matches!(one, Requirement::Writer { .. }))
                && self.apply_requirements(&mut time)?
            {
                return if must_hold {
                    self.hold(root, &expr, time)
                } else {
                    Ok(root)
                };
            }
        }
        Ok(root)
    }

    /// Returns the published times among the columns of a scan, which becomes the next node.
    pub(super) fn input_times(
        &self,
        source: usize,
        schema: &DFSchema,
    ) -> Result<Vec<(Expr, Time)>> {
        let published = self.options.input_times.get(&self.sources[source].topic);
        let mut times = Vec::new();
        for (index, field) in schema.fields().iter().enumerate() {
            let expr = column(schema, index);
            if let Some(known) = published.and_then(|all| all.get(field.name()))
                && (*field.data_type() == DataType::Date32 || utc_unit(&expr, schema).is_some())
            {
                let ColumnTime {
                    lag_ms,
                    is_window,
                    local,
                } = known.clone();
                let mut time = Time {
                    lag_ms,
                    is_window,
                    local,
                    closes: true,
                    ..Time::default()
                };
                let deadline = self.deadline(&expr, &time)?;
                let scan = self.drafts.len();
                time.requirements.push(Requirement::Writer {
                    source,
                    scan,
                    deadline,
                });
                times.push((expr, time));
            }
        }
        Ok(times)
    }

    /// Traces a column of a stream's result if it becomes the timestamp of the records.
    fn record_time(&self, root: usize, index: usize) -> Option<Time> {
        let draft = &self.drafts[root];
        let (Operator::Project(_), LogicalPlan::Projection(plan)) = (&draft.operator, draft.plan)
        else {
            return None;
        };
        self.time_of(draft.inputs[0], instant_of(&plan.expr[index])?)
    }
}

/// Returns the instant that an expression of the result makes the timestamp of the records.
fn instant_of(expr: &Expr) -> Option<&Expr> {
    let Expr::Alias(alias) = expr else {
        return None;
    };
    let Expr::ScalarFunction(call) = alias.expr.as_ref() else {
        return None;
    };
    match call.args.first().filter(|_| alias.name == RECORD_TIME)? {
        Expr::Cast(to_milliseconds) => Some(&to_milliseconds.expr),
        instant => Some(instant),
    }
}
