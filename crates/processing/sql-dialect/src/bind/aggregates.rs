//! The implementations of aggregates and window functions. Each returns an expression around
//! DataFusion's calls, which [`super::groups`] moves into a node.

use super::{Binder, Call, Need, Value, arrays, earlier, json, keys};
use crate::functions::aggregate_parts::{
    FLOAT_RANK, INTERVAL_OF_PARTS, INTERVAL_PART, JOINED, PART,
};
use crate::functions::float_overflow::{BOUNDED, FINITE, NOT_FINITE};
use crate::functions::keys::SORTABLE;
use crate::signatures::{self, Kind};
use crate::stubs::Stub;
use crate::types::{INTERVAL, Type};
use crate::{SqlState, guards, unsupported};
use arrow::datatypes::{DataType, Field};
use datafusion::common::{DFSchema, Result, ScalarValue, internal_datafusion_err};
use datafusion::execution::FunctionRegistry;
use datafusion::logical_expr::expr::{
    AggregateFunction, NullTreatment, WindowFunction, WindowFunctionParams,
};
use datafusion::logical_expr::type_coercion::functions::fields_with_udf;
use datafusion::logical_expr::{
    Expr, ExprSchemable, SortExpr, WindowFrame, WindowFunctionDefinition, lit, when,
};
use millstream_upgrade::Meaning;
use std::iter::zip;
use std::sync::Arc;

/// Largest float whose square, and whose fourth power, can be summed for any number of rows.
const SQUARED_MAX: f64 = 1e140;
const SQUARED_TWICE_MAX: f64 = 1e70;

/// Implementations of the aggregates whose result depends on the order of their values.
const ORDERED: [&str; 5] = ["join", "collect", "collect_json", "collect_object", "pick"];

type Implementation = fn(Aggregator<'_>, Call<'_>) -> Result<Value>;

const IMPLEMENTATIONS: &[(&str, Implementation)] = &[
    ("call", session_function),
    ("count", count),
    ("sum", sum),
    ("average", average),
    ("mean", mean),
    ("float", in_floats),
    ("regression", regression),
    ("extreme", extreme),
    ("mode", mode),
    ("join", join),
    ("collect", |mut aggregator, mut call| {
        array_of(&mut aggregator, call.args.swap_remove(0))
    }),
    ("collect_json", collect_json),
    ("collect_object", collect_object),
    ("pick", pick),
    ("shift", shift),
    ("ntile", ntile),
];

/// The bound parts of a call other than its function and its arguments.
#[derive(Default, Clone)]
pub(super) struct Clauses {
    pub(super) is_distinct: bool,
    pub(super) filter: Option<Expr>,
    /// The order of the aggregate's values, or of the window's rows.
    pub(super) order_by: Vec<SortExpr>,
    pub(super) null_treatment: Option<NullTreatment>,
    /// The keys of `PARTITION BY`, and the frame.
    pub(super) window: Option<(Vec<Expr>, WindowFrame)>,
}

/// Builds DataFusion's calls with the clauses of one written call.
pub(super) struct Aggregator<'a> {
    binder: &'a Binder<'a>,
    input: &'a DFSchema,
    clauses: Clauses,
    /// Set if the first argument is also the sort key, so that the two must stay one expression.
    sorts_argument: bool,
}

impl<'a> Aggregator<'a> {
    pub(super) const fn new(binder: &'a Binder<'a>, input: &'a DFSchema, clauses: Clauses) -> Self {
        Self {
            binder,
            input,
            sorts_argument: clauses.is_distinct && clauses.window.is_none(),
            clauses,
        }
    }

    /// Binds a written call through its signature.
    pub(super) fn call(mut self, name: &str, args: Vec<Value>) -> Result<Value> {
        let kinds: &[Kind] = if self.is_window_function(name) {
            &[Kind::Window]
        } else {
            &[Kind::Aggregate, Kind::OrderedSet]
        };
        if self.clauses.is_distinct {
            self.binder
                .check_earlier("key", args.get(..1).unwrap_or_default())?;
        }
        let args = self.binder.earlier_arguments(name, args)?;
        let (signature, mut call) = self.binder.resolve(name, kinds, args)?;
        for arg in &mut call.args {
            // The nulls of `lag` and `nth_value` lack the marks of a table's JSON items.
            if arg.kind.element().is_some() && arg.kind.innermost().is_json() {
                *arg = arg.clone().canonical()?;
            }
        }
        if signature.kind == Kind::OrderedSet {
            if self.clauses.window.is_some() {
                let instead = "compute it with GROUP BY in a subquery, and join that";
                return Err(unsupported(&format!("{name} with OVER"), instead).into());
            }
            self.sorts_argument = true;
        }
        let has_no_order = signature.kind == Kind::Aggregate
            && self.clauses.window.is_none()
            && !ORDERED.contains(&signature.implementation);
        if has_no_order && self.binder.meaning >= Meaning::WHOLE_VALUES {
            self.clauses.order_by.clear();
        }
        let mut all = IMPLEMENTATIONS.iter();
        let found = all.find(|(other, _)| *other == signature.implementation);
        let missing = || internal_datafusion_err!("{name} has no implementation");
        // A value in Debezium's encoding stays one if a call only picks or collects it.
        let source = match signature.implementation {
            "extreme" | "mode" | "pick" | "shift" | "collect" => call.args[0].source.clone(),
            _ => None,
        };
        let source = source.filter(|source| crate::is_encoded(source));
        let value = (found.ok_or_else(missing)?.1)(self, call)?;
        Ok(Value { source, ..value })
    }

    /// Like [`Self::call`]. The functions of `session(...)` are no stubs, and return their time.
    pub(super) fn call_over(
        self,
        function: &WindowFunctionDefinition,
        args: Vec<Value>,
    ) -> Result<Value> {
        match function {
            WindowFunctionDefinition::WindowUDF(udf) if !udf.inner().is::<Stub>() => {
                let kind = args[0].kind.clone();
                self.build(function.clone(), args, kind)
            }
            _ => self.call(function.name(), args),
        }
    }

    /// Calls a function of the session.
    pub(super) fn apply(&self, name: &str, mut args: Vec<Value>, result: Type) -> Result<Value> {
        let state = self.binder.state;
        if self.is_window_function(name) {
            return self.build(state.udwf(name)?.into(), args, result);
        }
        let function = state.udaf(name)?;
        let field = |arg: &Value| Arc::new(Field::new("", arg.layout.clone(), true));
        let wanted = fields_with_udf(&Vec::from_iter(args.iter().map(field)), function.as_ref())?;
        for (arg, field) in zip(&mut args, wanted) {
            *arg = arg.clone().arrow_cast(arg.kind.clone(), field.data_type());
        }
        self.build(function.into(), args, result)
    }

    fn is_window_function(&self, name: &str) -> bool {
        self.clauses.window.is_some() && signatures::has(name, &[Kind::Window])
    }

    fn build(
        &self,
        fun: WindowFunctionDefinition,
        args: Vec<Value>,
        result: Type,
    ) -> Result<Value> {
        let clauses = &self.clauses;
        let args = args.into_iter().map(|arg| self.guarded(arg.expr));
        let args = args.collect::<Result<Vec<_>>>()?;
        let filter = clauses.filter.clone().map(Box::new);
        let mut order_by = clauses.order_by.clone();
        let expr = match (fun, clauses.window.clone()) {
            (WindowFunctionDefinition::AggregateUDF(function), None) => {
                for key in &mut order_by {
                    key.expr = self.guarded(std::mem::take(&mut key.expr))?;
                }
                if self.sorts_argument && !order_by.is_empty() {
                    order_by = vec![order_by[0].with_expr(args[0].clone())];
                }
                Expr::AggregateFunction(AggregateFunction::new_udf(
                    function,
                    args,
                    clauses.is_distinct,
                    filter,
                    order_by,
                    clauses.null_treatment,
                ))
            }
            (fun, window) => {
                let missing = || internal_datafusion_err!("{fun} has no window");
                let (partition_by, window_frame) = window.ok_or_else(missing)?;
                let params = WindowFunctionParams {
                    args,
                    partition_by,
                    order_by,
                    window_frame,
                    filter,
                    null_treatment: clauses.null_treatment,
                    distinct: clauses.is_distinct,
                };
                Expr::from(WindowFunction { fun, params })
            }
        };
        let layout = expr.get_type(self.input)?;
        Ok(Value::new(expr, result, layout))
    }

    /// DataFusion also computes an argument for the rows that FILTER rejects, where it can fail.
    fn guarded(&self, value: Expr) -> Result<Expr> {
        match &self.clauses.filter {
            Some(filter) if value.any_column_refs() && guards::can_fail(&value, self.input) => {
                when(filter.clone(), value).end()
            }
            _ => Ok(value),
        }
    }

    /// Returns a form of a value in which DISTINCT, if the call has it, finds the equal ones.
    fn deduplicable(&self, value: Value) -> Result<Value> {
        if !self.clauses.is_distinct || keys::is_own_key(&value, Need::Equality) {
            return Ok(value);
        }
        keys::key(value.clone(), Need::Equality)?;
        let what = format!("DISTINCT in this aggregate of the type {}", value.kind);
        let refusal = || unsupported(&what, "use SELECT DISTINCT in a subquery").into();
        keys::grouped(value)?.ok_or_else(refusal)
    }

    /// Returns the argument of a sum in a layout with room for the result. That of an integer has
    /// room for 2^32 rows, as in PostgreSQL.
    fn summand(&self, value: Value) -> Result<Value> {
        let kind = match value.kind {
            Type::SmallInt | Type::Integer => Type::BigInt,
            Type::BigInt | Type::Numeric => Type::Numeric,
            Type::Real | Type::Double => Type::Double,
            _ => value.kind.clone(),
        };
        self.deduplicable(self.binder.convert(value, &kind)?.canonical()?)
    }

    fn total(&self, summand: Value) -> Result<Value> {
        if summand.kind == Type::Double {
            return self.without_overflow("sum", summand);
        }
        let kind = summand.kind.clone();
        self.apply("sum", vec![summand], kind)
    }

    /// Calls an aggregate of one `double precision`, which fails if finite values overflow.
    fn without_overflow(&self, name: &str, value: Value) -> Result<Value> {
        let result = self.apply(name, vec![value.clone()], Type::Double)?;
        if self.binder.meaning < Meaning::TABLES {
            return Ok(result);
        }
        let mut clauses = self.clauses.clone();
        clauses.is_distinct = false;
        let marks = NOT_FINITE.call(vec![value.canonical()?.expr], &DataType::Boolean);
        let marks = Value::of(marks, Type::Boolean);
        let counter = Self::new(self.binder, self.input, clauses);
        // DataFusion plans DISTINCT in a variance beside a `sum`, but not beside a `count`.
        let count = if self.clauses.is_distinct {
            let ones = marks.arrow_cast(Type::BigInt, &DataType::Int64);
            counter.apply("sum", vec![ones], Type::BigInt)?
        } else {
            counter.apply("count", vec![marks], Type::BigInt)?
        };
        Ok(result.map(|result| FINITE.call(vec![result, count.expr], &DataType::Float64)))
    }

    /// Returns the sums of the months, the days and the nanoseconds of intervals.
    fn part_sums(&self, interval: &Value) -> Result<[Expr; 3]> {
        let [months, days, nanos] = [0_i32, 1, 2].map(|index| {
            let part = INTERVAL_PART.call(vec![interval.expr.clone(), lit(index)], &PART);
            self.total(Value::new(part, Type::Numeric, PART))
        });
        Ok([months?.expr, days?.expr, nanos?.expr])
    }
}

fn session_function(aggregator: Aggregator<'_>, call: Call<'_>) -> Result<Value> {
    let mut args = call.canonical_args()?;
    if let Some(first) = args.first_mut() {
        *first = aggregator.deduplicable(first.clone())?;
    }
    (aggregator.apply(call.function, args, call.result)?).canonical()
}

fn count(aggregator: Aggregator<'_>, mut call: Call<'_>) -> Result<Value> {
    let value = call.args.pop().map(|arg| aggregator.binder.known(arg));
    let value = match value.transpose()? {
        Some(value) if call.function != "count" && value.layout.is_floating() => float_rank(value),
        Some(value) if aggregator.clauses.is_distinct || call.function != "count" => {
            keys::key(value, Need::Equality)?
        }
        Some(value) if value.constant().is_none_or(ScalarValue::is_null) => value,
        // DataFusion answers `count(*)` from statistics only in this form.
        _ => Value::literal(1_i64, Type::BigInt),
    };
    (aggregator.apply(call.function, vec![value], call.result)?).canonical()
}

fn sum(aggregator: Aggregator<'_>, mut call: Call<'_>) -> Result<Value> {
    let summand = aggregator.summand(call.args.swap_remove(0))?;
    if summand.kind == Type::Interval {
        return Ok(interval_of(aggregator.part_sums(&summand)?, lit(1_i64)));
    }
    (aggregator.binder).convert(aggregator.total(summand)?, &call.result)
}

fn average(aggregator: Aggregator<'_>, mut call: Call<'_>) -> Result<Value> {
    let binder = aggregator.binder;
    let value = call.args.swap_remove(0);
    let summand = aggregator.summand(value.clone())?;
    let counted = if aggregator.clauses.is_distinct {
        summand.clone()
    } else {
        value
    };
    let count = aggregator.apply("count", vec![counted], Type::BigInt)?;
    if summand.kind != Type::Interval {
        let total = binder.convert(aggregator.total(summand.clone())?, &Type::Numeric)?;
        if binder.is_earlier() {
            return earlier::average(&summand, total, count);
        }
        return binder.call("/", vec![total, count]);
    }
    // The time is divided first, because its sum can be too long for an interval.
    let [months, days, nanos] = aggregator.part_sums(&summand)?;
    let zero = lit(ScalarValue::new_zero(&PART)?);
    let time = interval_of([zero.clone(), zero.clone(), nanos], count.expr.clone());
    let calendar = interval_of([months, days, zero], lit(1_i64));
    binder.call("+", vec![binder.call("/", vec![calendar, count])?, time])
}

fn interval_of([months, days, nanos]: [Expr; 3], time_divisor: Expr) -> Value {
    let args = vec![months, days, nanos, time_divisor];
    Value::of(INTERVAL_OF_PARTS.call(args, &INTERVAL), Type::Interval)
}

/// `avg` and `median` of floats.
fn mean(aggregator: Aggregator<'_>, mut call: Call<'_>) -> Result<Value> {
    let value = aggregator.deduplicable(call.args.swap_remove(0).canonical()?)?;
    if value.kind == Type::Real {
        return aggregator
            .apply(call.function, vec![value], call.result)?
            .canonical();
    }
    aggregator
        .without_overflow(call.function, value)?
        .canonical()
}

fn in_floats(aggregator: Aggregator<'_>, mut call: Call<'_>) -> Result<Value> {
    let binder = aggregator.binder;
    let value = binder.convert(call.args.swap_remove(0), &Type::Double)?;
    let value = aggregator.deduplicable(value)?;
    // Integers and decimals are too small for an overflow.
    if call.result == Type::Double {
        return aggregator.without_overflow(call.function, value);
    }
    let result = aggregator.apply(call.function, vec![value], Type::Double)?;
    binder.convert(result, &call.result)
}

/// `corr`, `covar_pop`, `regr_slope` and the other aggregates of two floats.
fn regression(aggregator: Aggregator<'_>, mut call: Call<'_>) -> Result<Value> {
    if aggregator.binder.meaning >= Meaning::TABLES {
        let limit = match call.function {
            "corr" | "regr_r2" => SQUARED_TWICE_MAX,
            _ => SQUARED_MAX,
        };
        let bounded = |float| BOUNDED.call(vec![float, lit(limit)], &DataType::Float64);
        let args = call.canonical_args()?.into_iter();
        call.args = args.map(|arg| arg.map(bounded)).collect();
    }
    session_function(aggregator, call)
}

/// Picks a value by its position in the order, or an array of values for an array of fractions. The
/// other arguments stay as they are.
fn extreme(mut aggregator: Aggregator<'_>, mut call: Call<'_>) -> Result<Value> {
    aggregator.clauses.is_distinct &= call.args.len() > 1;
    let value = call.args[0].clone();
    let has_fractions = call.args.get(1).is_some_and(|it| it.layout.is_nested());
    if has_fractions && value.kind.element().is_some() {
        let reason = "several percentiles of arrays have no type; pass one fraction in each call";
        return Err(SqlState::UndefinedObject.error(reason).into());
    }
    let is_float = value.layout.is_floating();
    if !is_float && keys::is_own_key(&value, Need::Order) {
        return aggregator.apply(call.function, call.args, call.result);
    }
    call.args[0] = if is_float {
        float_rank(value.clone())
    } else {
        keys::ranked(value.clone())?
    };
    let restore = |rank: Value| {
        if !is_float {
            return keys::unranked(rank.expr, &value);
        }
        let float = FLOAT_RANK.call(vec![rank.expr], &DataType::Float64);
        Ok(Value::of(float, Type::Double).arrow_cast(value.kind.clone(), &value.layout))
    };
    let mut kind = call.args[0].kind.clone();
    if has_fractions {
        kind = kind.array();
    }
    let ranks = aggregator.apply(call.function, call.args, kind)?;
    arrays::map_elements(ranks, &restore)
}

/// Values that are not their own keys, such as `1 day` and `24 hours`, are counted by their keys.
fn mode(aggregator: Aggregator<'_>, mut call: Call<'_>) -> Result<Value> {
    let binder = aggregator.binder;
    if let Some(float) = call.args.pop_if(|value| value.layout.is_floating()) {
        // The sum makes the two zeros one.
        let zero = Value::literal(ScalarValue::new_zero(&float.layout)?, float.kind.clone());
        call.args.push(binder.call("+", vec![float, zero])?);
    }
    let value = call.args[0].clone();
    if keys::is_own_key(&value, Need::Order) {
        return extreme(aggregator, call);
    }
    let key = keys::key(value.clone(), Need::Order)?.expr;
    let key = Value::of(SORTABLE.call(vec![key], &DataType::Binary), Type::Bytea);
    let pair = binder.call("struct", vec![key, keys::ranked(value.clone())?])?;
    let kind = pair.kind.clone();
    let found = aggregator.apply(call.function, vec![pair], kind)?;
    let ranked = arrays::subscript(binder, found, Value::literal("c1", Type::Text))?;
    keys::unranked(ranked.expr, &value)
}

/// `string_agg`. DataFusion's has no moving frame, and must share its order with the other
/// aggregates of its node. Its `array_agg` has neither limit.
fn join(mut aggregator: Aggregator<'_>, call: Call<'_>) -> Result<Value> {
    if call.args[1].expr.any_column_refs() {
        let what = "string_agg with a delimiter that depends on the row";
        return Err(unsupported(what, "write string_agg(delimiter || x, '')").into());
    }
    let clauses = &aggregator.clauses;
    let only_appends = match &clauses.window {
        Some((_, frame)) => frame.start_bound.is_unbounded(),
        None => clauses.order_by.is_empty(),
    };
    if only_appends && !clauses.is_distinct {
        return session_function(aggregator, call);
    }
    let mut args = call.canonical_args()?;
    args[0] = array_of(&mut aggregator, args[0].clone())?.canonical()?;
    let args = args.into_iter().map(|arg| arg.expr).collect();
    let text = JOINED.call(args, &DataType::LargeUtf8);
    Value::new(text, Type::Text, DataType::LargeUtf8).canonical()
}

fn float_rank(value: Value) -> Value {
    let float = value.arrow_cast(Type::Double, &DataType::Float64);
    let rank = FLOAT_RANK.call(vec![float.expr], &DataType::Int64);
    Value::of(rank, Type::BigInt)
}

/// A captured `numeric` stays text, which has room for all of its values.
///
/// With DISTINCT, the finished array is sorted, by default in ascending order as in PostgreSQL.
fn array_of(aggregator: &mut Aggregator<'_>, value: Value) -> Result<Value> {
    let mut value = aggregator.binder.known(value)?;
    if value.kind != Type::Numeric {
        value = value.canonical()?;
    }
    let value = aggregator.deduplicable(value)?;
    let kind = value.kind.clone().array();
    if !aggregator.sorts_argument || keys::key(value.clone(), Need::Order).is_err() {
        return aggregator.apply("array_agg", vec![value], kind);
    }
    let order = std::mem::take(&mut aggregator.clauses.order_by);
    let is_descending = order.first().is_some_and(|key| !key.asc);
    let nulls_first = order.first().is_some_and(|key| key.nulls_first);
    let direction = if is_descending { "DESC" } else { "ASC" };
    let nulls = if nulls_first { "FIRST" } else { "LAST" };
    let sorted = |element: Value| {
        let kind = element.kind.clone().array();
        let args = vec![
            aggregator.apply("array_agg", vec![element], kind.clone())?,
            Value::literal(direction, Type::Text),
            Value::literal(format!("NULLS {nulls}").as_str(), Type::Text),
        ];
        aggregator.binder.session_call("array_sort", args, kind)
    };
    if keys::is_own_key(&value, Need::Order) {
        return sorted(value);
    }
    let all = sorted(keys::ranked(value.clone())?)?;
    arrays::map_rows(all, &|ranked| keys::unranked(ranked.expr, &value))
}

fn collect_json(mut aggregator: Aggregator<'_>, mut call: Call<'_>) -> Result<Value> {
    let all = array_of(&mut aggregator, call.args.swap_remove(0))?;
    json::array_of(aggregator.binder, all, &call.result)
}

fn collect_object(mut aggregator: Aggregator<'_>, mut call: Call<'_>) -> Result<Value> {
    if aggregator.clauses.is_distinct && call.result == Type::Json {
        return Err(unsupported("json_object_agg with DISTINCT", "use jsonb_object_agg").into());
    }
    // An object has each name once, and the two arrays must stay in step.
    aggregator.clauses.is_distinct = false;
    aggregator.sorts_argument = false;
    let values = array_of(&mut aggregator, call.args.swap_remove(1))?;
    let names = array_of(&mut aggregator, call.args.swap_remove(0))?;
    json::object_of(aggregator.binder, names, values, &call.result)
}

/// `first_value`, `last_value` and `nth_value`.
fn pick(aggregator: Aggregator<'_>, mut call: Call<'_>) -> Result<Value> {
    if let [value, position] = call.args.as_mut_slice() {
        *position = row_count(position, call.name)?;
        match position.constant() {
            Some(ScalarValue::Int64(None)) if aggregator.clauses.window.is_some() => {
                return Value::null(call.result, &value.layout);
            }
            Some(ScalarValue::Int64(Some(number @ ..1))) => {
                let reason = format!("the position of nth_value is {number}; the first is 1");
                return Err(SqlState::InvalidNthValue.error(reason).into());
            }
            _ => {}
        }
    }
    aggregator.apply(call.function, call.args, call.result)
}

/// `lag` and `lead`.
fn shift(aggregator: Aggregator<'_>, call: Call<'_>) -> Result<Value> {
    let mut args = call.args;
    if let [value, _, default] = args.as_mut_slice() {
        let both = vec![value.clone(), default.clone()];
        let both = aggregator.binder.common_layout(both)?;
        value.clone_from(&both[0]);
        default.clone_from(&both[1]);
    }
    if let [value, offset, ..] = args.as_mut_slice() {
        *offset = row_count(offset, call.name)?;
        if offset.is_null() {
            return Value::null(call.result, &value.layout);
        }
    }
    if args.len() < 3 || args[2].constant().is_some() {
        return aggregator.apply(call.function, args, call.result);
    }
    // DataFusion takes only a constant default. A second call shows whether the row exists.
    let default = args.swap_remove(2).expr;
    let shifted = aggregator.apply(call.function, args.clone(), call.result)?;
    if aggregator.clauses.null_treatment != Some(NullTreatment::IgnoreNulls) {
        args[0] = Value::of(args[0].expr.clone().is_null(), Type::Boolean);
    }
    let other_row = aggregator.apply(call.function, args, Type::Boolean)?.expr;
    let expr = when(other_row.is_null(), default).otherwise(shifted.expr.clone())?;
    Ok(shifted.map(|_| expr))
}

fn ntile(aggregator: Aggregator<'_>, call: Call<'_>) -> Result<Value> {
    match row_count(&call.args[0], call.name)?.constant() {
        Some(ScalarValue::Int64(None)) => Value::null(call.result, &DataType::Int32),
        Some(ScalarValue::Int64(Some(groups @ ..1))) => {
            let reason = format!("ntile has {groups} groups, and needs at least 1");
            Err(SqlState::InvalidNtile.error(reason).into())
        }
        _ => session_function(aggregator, call),
    }
}

/// Returns an integer argument that must be the same in all rows, as a `bigint`.
fn row_count(value: &Value, function: &str) -> Result<Value> {
    if value.expr.any_column_refs() {
        let what = format!("{function} with a number that depends on the row");
        return Err(unsupported(&what, "write a constant").into());
    }
    Ok(value.clone().arrow_cast(Type::BigInt, &DataType::Int64))
}
