//! Finds the expressions that follow event time, and how far they can be behind the watermark.
//!
//! A statement does not declare its event time. The compiler traces each window and each time bound
//! of a join down to an expression over a topic, which becomes the event time of that topic.

use super::bounds::split_shift;
use super::local_time::{Local, conversion};
use super::requirements::Requirement;
use super::{Compiler, column};
use crate::Emit;
use crate::operator::Operator;
use crate::operator::join::Unpaired;
use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::expr_rewriter::unnormalize_col;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, Operator as Arithmetic};
use millstream_schema::UTC;
use millstream_sql_dialect::windows::{DAY_MS, HopStarts, LENGTH_MS_MAX, interval_ms};

const MONTH_MS_MAX: i64 = 31 * DAY_MS;
/// Maximum size of a traced expression. Each projection can double it.
const TRACED_NODES_MAX: usize = 256;

/// Relation of an expression to the watermark.
#[derive(Clone, Default)]
pub(super) struct Time {
    /// Every future change has `value + lag_ms > watermark`, if `closes` is set.
    pub(super) lag_ms: i64,
    /// Set for a local time, whose value [`Compiler::instant`] must convert first.
    pub(super) local: Option<Local>,
    /// Not set if old rows can still change, because they depend on a table or on the clock.
    pub(super) closes: bool,
    /// Set for the edge of a window.
    pub(super) is_window: bool,
    /// Set if `lag_ms` includes the retention.
    pub(super) is_retained: bool,
    /// Node of the hopping window of which this is the start or the end.
    pub(super) hop: Option<usize>,
    /// Changes that [`Compiler::apply_requirements`] must make to upstream nodes so that `lag_ms`
    /// is guaranteed.
    pub(super) requirements: Vec<Requirement>,
}

/// A function of a time.
#[derive(Clone, Copy)]
pub(super) enum TimeFunction<'a> {
    /// Adds milliseconds.
    Shift(i64),
    /// Rounds down by less than this many milliseconds.
    Bin(i64),
    /// Converts an instant to the wall time of a zone.
    ToLocal(&'a str),
    /// Converts the wall time of a zone to an instant.
    FromLocal(&'a str),
}

impl Time {
    pub(super) fn of_hop(self, node: usize) -> Self {
        Self {
            hop: Some(node),
            ..self
        }
    }

    pub(super) fn apply_function(self, time_function: TimeFunction<'_>) -> Option<Self> {
        match time_function {
            TimeFunction::Shift(0) => Some(self),
            TimeFunction::Shift(shift_ms) => Some(self.delayed(-shift_ms)),
            TimeFunction::Bin(size_ms) => Some(Self {
                is_window: true,
                hop: None,
                ..self.delayed(size_ms - 1)
            }),
            TimeFunction::ToLocal(zone) => Self { hop: None, ..self }.converted(zone, true),
            TimeFunction::FromLocal(zone) => Self { hop: None, ..self }.converted(zone, false),
        }
    }

    fn delayed(mut self, lag_ms: i64) -> Self {
        if let Some(local) = self.local.as_mut().filter(|local| local.is_wall_time) {
            local.lag_ms += lag_ms;
            return self;
        }
        self.lag_ms += lag_ms;
        self.with_fixed_lag()
    }

    fn union(self, other: Self) -> Self {
        if self.local != other.local {
            return self.with_fixed_lag().union(other.with_fixed_lag());
        }
        Self {
            local: self.local,
            lag_ms: self.lag_ms.max(other.lag_ms),
            closes: self.closes && other.closes,
            is_window: self.is_window && other.is_window,
            is_retained: self.is_retained && other.is_retained,
            hop: None,
            requirements: [self.requirements, other.requirements].concat(),
        }
    }
}

impl Compiler<'_> {
    /// Traces an expression over the output of a node. Returns `None` if it does not follow event
    /// time.
    pub(super) fn time_of(&self, node: usize, expr: &Expr) -> Option<Time> {
        let mut time = self.trace(node, expr)?;
        time.closes &= !matches!(self.drafts[node].operator, Operator::Temporal(_));
        Some(time)
    }

    fn trace(&self, node: usize, expr: &Expr) -> Option<Time> {
        let draft = &self.drafts[node];
        let schema = self.schema(node);
        let expr = expr.clone().unalias_nested().data;
        let known = |expr: &Expr| {
            draft
                .properties
                .times
                .iter()
                .find(|time| time.0 == *expr)
                .map(|time| time.1.clone())
        };
        if let Some(time) = strip_functions(&expr, schema, &known) {
            return Some(time);
        }
        let below = |input: usize| {
            self.time_of(
                input,
                &substitute(&expr, schema, &|index| column(self.schema(input), index))?,
            )
        };
        match (&draft.operator, draft.plan) {
            (Operator::Scan(scan), _) if scan.latest.is_none() => {
                self.time_of_records(scan.source, &expr, schema)
            }
            (Operator::Hold(_), _) => {
                let (key, time) = draft.properties.times.first()?;
                self.derive(node, [&expr, key], time)
            }
            (Operator::Aggregate(aggregate), _) => self.carried(node, &expr, &aggregate.grouping),
            (Operator::TopN(top), _) => self.carried(node, &expr, &top.grouping),
            (Operator::Over(over), _) => self.carried(node, &expr, &over.grouping),
            (_, LogicalPlan::Projection(plan)) => self.time_of(
                draft.inputs[0],
                &substitute(&expr, schema, &|index| plan.expr[index].clone())?,
            ),
            (Operator::Union, _) | (_, LogicalPlan::Filter(_)) => draft
                .inputs
                .iter()
                .map(|input| below(*input))
                .reduce(|all, one| Some(all?.union(one?)))?,
            (Operator::Unnest(unnest), _) => {
                let mut read = expr
                    .column_refs()
                    .into_iter()
                    .filter_map(|one| schema.maybe_index_of_column(one));
                let reads_element = read.any(|index| unnest.columns.contains(&index));
                if reads_element {
                    None
                } else {
                    below(draft.inputs[0])
                }
            }
            (Operator::Join(join), _) => {
                let side = self.side_of(&expr, [draft.inputs[0], draft.inputs[1]])?;
                let is_table = !self.drafts[draft.inputs[1 - side]].properties.reads_records;
                (is_table && join.sides[1 - side].unpaired == Unpaired::Never)
                    .then(|| self.time_through_table_join(node, side, expr))?
            }
            _ => None,
        }
    }

    /// A record is on time as long as the whole expression is, for example while its window is open.
    fn time_of_records(&self, source: usize, expr: &Expr, schema: &DFSchema) -> Option<Time> {
        let mut time = strip_functions(expr, schema, &|expr| event_time(source, expr, schema))?;
        let has_instant = time.local.is_none() || !expr.get_type(schema).ok()?.is_nested();
        if time.is_window && has_instant {
            let of_window = self.deadline(&unnormalize_col(expr.clone()), &time).ok()?;
            if let [Requirement::EventTime { deadline, .. }] = time.requirements.as_mut_slice() {
                *deadline = of_window;
            }
        }
        Some(time)
    }

    /// Returns the side of a join that has all columns of an expression.
    pub(super) fn side_of(&self, expr: &Expr, inputs: [usize; 2]) -> Option<usize> {
        let columns = expr.column_refs();
        let has_all = |input: &usize| {
            columns
                .iter()
                .all(|column| self.schema(*input).has_column(column))
        };
        inputs
            .iter()
            .position(has_all)
            .filter(|_| !columns.is_empty())
    }

    /// Traces a time through a join with a table. A change of the table also corrects old windows,
    /// until they are final or deleted.
    fn time_through_table_join(&self, join: usize, side: usize, expr: Expr) -> Option<Time> {
        let mut time = self.time_of(self.drafts[join].inputs[side], &expr)?;
        let is_single = time.is_window && !expr.get_type(self.schema(join)).ok()?.is_nested();
        match (self.options.emit, self.options.retention_ms) {
            (Emit::Final, _) if is_single => {}
            (_, Some(_)) if is_single && time.is_retained => {}
            (_, Some(retention_ms)) if is_single => {
                (time.lag_ms, time.is_retained) =
                    (time.lag_ms + retention_ms.min(LENGTH_MS_MAX), true)
            }
            _ => time.closes = false,
        }
        let deadline = self.deadline(&expr, &time).ok()?;
        time.requirements.push(Requirement::Forget {
            join,
            side,
            deadline,
        });
        Some(time)
    }
}

/// Splits off the outermost function of a time, if its effect is bounded.
pub(super) fn time_function<'a>(
    expr: &'a Expr,
    schema: &DFSchema,
) -> Option<(TimeFunction<'a>, &'a Expr)> {
    let (time_function, inner): (TimeFunction<'a>, &Expr) = match expr {
        Expr::Cast(cast) if *cast.field.data_type() == DataType::Date32 => {
            (TimeFunction::Bin(DAY_MS), &cast.expr)
        }
        // Cutting off nanoseconds leaves the millisecond as it is.
        Expr::Cast(cast)
            if utc_unit(expr, schema)?
                >= utc_unit(&cast.expr, schema)?.min(TimeUnit::Microsecond) =>
        {
            (TimeFunction::Shift(0), &cast.expr)
        }
        Expr::BinaryExpr(sum) => match (interval_ms(&sum.left), sum.op, interval_ms(&sum.right)) {
            (None, Arithmetic::Plus, Some(shift_ms)) => (TimeFunction::Shift(shift_ms), &sum.left),
            (None, Arithmetic::Minus, Some(shift_ms)) => {
                (TimeFunction::Shift(-shift_ms), &sum.left)
            }
            (Some(shift_ms), Arithmetic::Plus, None) => (TimeFunction::Shift(shift_ms), &sum.right),
            _ => return None,
        },
        Expr::ScalarFunction(call) if call.name() == "timezone" => conversion(expr, schema)?,
        Expr::ScalarFunction(call) => {
            bin(call).map(|(size_ms, inner)| (TimeFunction::Bin(size_ms), inner))?
        }
        _ => return None,
    };
    let (TimeFunction::Shift(length_ms) | TimeFunction::Bin(length_ms)) = time_function else {
        return Some((time_function, inner));
    };
    let is_exact = utc_unit(inner, schema)? != TimeUnit::Second || length_ms % 1000 == 0;
    (is_exact && length_ms.abs() <= LENGTH_MS_MAX).then_some((time_function, inner))
}

/// Strips the outer functions of a time until `base` recognizes the remaining expression.
pub(super) fn strip_functions(
    expr: &Expr,
    schema: &DFSchema,
    base: &dyn Fn(&Expr) -> Option<Time>,
) -> Option<Time> {
    base(expr).or_else(|| {
        time_function(expr, schema).and_then(|(time_function, inner)| {
            strip_functions(inner, schema, base)?.apply_function(time_function)
        })
    })
}

fn event_time(source: usize, expr: &Expr, schema: &DFSchema) -> Option<Time> {
    let is_innermost = match time_function(expr, schema) {
        // Records that have a wall time get its instant as their event time.
        Some((TimeFunction::FromLocal(_), inner)) => {
            time_function(split_shift(inner, schema).0, schema).is_none()
        }
        other => other.is_none(),
    };
    let is_time = is_innermost && expr.any_column_refs() && utc_unit(expr, schema).is_some();
    let requirements = is_time.then(|| {
        vec![Requirement::EventTime {
            source,
            time: unnormalize_col(expr.clone()),
            deadline: (unnormalize_col(expr.clone()), 1),
        }]
    })?;
    Some(Time {
        lag_ms: 1,
        closes: true,
        requirements,
        ..Time::default()
    })
}

/// Returns the maximum window size of a binning function, and its time argument.
fn bin(call: &ScalarFunction) -> Option<(i64, &Expr)> {
    if let Some(hop) = call.func.inner().downcast_ref::<HopStarts>() {
        return Some((hop.size_ms, call.args.first()?));
    }
    let [size, time, origin @ ..] = call.args.as_slice() else {
        return None;
    };
    let size_ms = match (call.func.name(), size.as_literal()?) {
        ("date_bin", ScalarValue::IntervalMonthDayNano(Some(size))) if size.months > 0 => {
            i64::from(size.months) * MONTH_MS_MAX
        }
        ("date_bin", _) => interval_ms(size)?,
        ("date_trunc", unit) => unit_ms(&unit.try_as_str()??.to_ascii_lowercase())?,
        _ => return None,
    };
    let is_whole = |origin: &Expr| matches!(origin, Expr::Literal(ScalarValue::TimestampNanosecond(Some(ns), _), _) if ns % 1_000_000_000 == 0);
    (size_ms > 0 && origin.iter().all(is_whole)).then_some((size_ms, time))
}

fn unit_ms(unit: &str) -> Option<i64> {
    Some(match unit {
        "second" => 1000,
        "minute" => 60_000,
        "hour" => 3_600_000,
        "day" => DAY_MS,
        "week" => 7 * DAY_MS,
        "month" => MONTH_MS_MAX,
        "quarter" => 92 * DAY_MS,
        "year" => 366 * DAY_MS,
        _ => return None,
    })
}

/// Returns the unit of a timestamp whose days all have 24 hours.
pub(super) fn utc_unit(expr: &Expr, schema: &DFSchema) -> Option<TimeUnit> {
    let DataType::Timestamp(unit, zone) = expr.get_type(schema).ok()? else {
        return None;
    };
    matches!(zone.as_deref(), None | Some(UTC | "UTC" | "+00")).then_some(unit)
}

/// Replaces each column of `schema` in an expression.
pub(super) fn substitute(
    expr: &Expr,
    schema: &DFSchema,
    replacement: &dyn Fn(usize) -> Expr,
) -> Option<Expr> {
    let replaced = expr.clone().transform_up(|expr| match &expr {
        Expr::Column(column) => Ok(Transformed::yes(replacement(
            schema.index_of_column(column)?,
        ))),
        _ => Ok(Transformed::no(expr)),
    });
    let replaced = replaced.ok()?.data;
    let mut nodes = 0_usize..;
    let is_large = replaced
        .exists(|_| Ok(nodes.next() == Some(TRACED_NODES_MAX)))
        .ok()?;
    (!is_large).then_some(replaced)
}
