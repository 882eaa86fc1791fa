//! Binds each kind of expression.

use super::calls::udf_call;
use super::comparisons::{logic, sides, symbol};
use super::{Binder, Bound, Need, Value, arrays, json, keys, numbers, texts};
use crate::functions::time_arithmetic::zero_step;
use crate::signatures::{Context, Kind, can_cast, has};
use crate::statement::unsupported;
use crate::stubs::{
    ALL, ANY, CASE, LABEL, LENGTH, LIST, MEMBER, MERGED, OPERATOR, ROW, SUBSCRIPT, Stub, UNTYPED,
    WINDOW_TIME, WRITTEN_TYPE, case_of,
};
use crate::types::{Type, Written};
use crate::{Error, SqlState, as_of, subqueries};
use arrow::datatypes::{DataType, Field, FieldRef, TimeUnit};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue, Spans};
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison};
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::{
    Between, EmptyRelation, Expr, LogicalPlan, Operator, SortExpr, Subquery, Volatility,
    binary_expr, lit,
};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use std::sync::Arc;

impl Binder<'_> {
    /// Binds the top node of an expression. Its operands go through [`Self::expr`].
    pub(super) fn node(&mut self, expr: &Expr) -> Result<Value> {
        match expr {
            Expr::Alias(alias) => self.expr(&alias.expr),
            Expr::Column(column) => self.column(column, 0).cloned(),
            Expr::OuterReferenceColumn(_, column) => {
                let mut value = self.column(column, 1)?.clone();
                let field = Field::new(&column.name, value.layout.clone(), true);
                value.expr = Expr::OuterReferenceColumn(Arc::new(field), column.clone());
                Ok(value)
            }
            Expr::Literal(whole @ ScalarValue::Int64(_), _) if self.is_earlier() => {
                Ok(Value::literal(whole.clone(), Type::BigInt))
            }
            Expr::Literal(value, _) => literal(value),
            Expr::Placeholder(parameter) => Ok(self.parameter(&parameter.id)),
            Expr::ScalarFunction(call) => match Stub::of(expr) {
                Some((stub, args)) if let Some((first, links)) = stub.chain(args) => {
                    self.chain(first, &links)
                }
                Some((stub, args)) if stub.symbol() == CASE => self.case(&case_of(args)?),
                Some((stub, _)) if has(stub.symbol(), &[Kind::Rows]) => {
                    let what = format!("{}, which returns rows, in this place", stub.symbol());
                    Err(unsupported(&what, "call it in the select list or in FROM").into())
                }
                Some((stub, [rows])) if [LIST, LENGTH].contains(&stub.symbol()) => {
                    let array = match Stub::of(rows) {
                        Some((it, args)) if has(it.symbol(), &[Kind::Rows]) => {
                            self.stub(it.symbol(), args)?
                        }
                        _ => self.expr(rows)?,
                    };
                    let is_list = stub.symbol() == LIST;
                    self.call(if is_list { "unnest" } else { "array_length" }, vec![array])
                }
                Some((stub, args)) => self.stub(stub.symbol(), args),
                None => udf_call(&call.func, self.exprs(&call.args)?, Type::Unknown),
            },
            Expr::BinaryExpr(binary) => {
                let left = self.expr(&binary.left)?;
                let right = self.expr(&binary.right)?;
                self.operator(left, &symbol(binary.op), right)
            }
            Expr::Negative(value) => self.expr(value).and_then(|it| self.call("-", vec![it])),
            Expr::Cast(cast) => match written(&cast.field)? {
                Some(to) => self.cast_expr(&cast.expr, &to),
                // The planner has added this cast.
                None => self.expr(&cast.expr),
            },
            Expr::TryCast(cast) => match (self.expr(&cast.expr)?, written(&cast.field)?) {
                (value, Some(to)) => self.lenient_cast(value, &to),
                (value, None) => Ok(value),
            },
            Expr::Case(case) => self.case(case),
            Expr::Like(like) => {
                let value = self.expr(&like.expr)?;
                let pattern = self.expr(&like.pattern)?;
                texts::like(self, value, pattern, like)
            }
            Expr::SimilarTo(like) => {
                let value = self.expr(&like.expr)?;
                let pattern = self.expr(&like.pattern)?;
                texts::similar(self, value, pattern, like)
            }
            Expr::ScalarSubquery(query) => {
                let rows = self.one_column(query)?;
                let mut rows = rows.map(|_, value| self.known(value))?;
                let mut value = rows.columns.swap_remove(0);
                value.expr = Expr::ScalarSubquery(subquery(rows.plan));
                Ok(value)
            }
            _ => Ok(Value::of(self.test(expr)?, Type::Boolean)),
        }
    }

    /// Binds an expression that must be a boolean. `place` names its clause or operator.
    pub(super) fn condition(&mut self, expr: &Expr, place: &str) -> Result<Expr> {
        let value = self.expr(expr)?;
        Ok(self.required(value, &Type::Boolean, place)?.expr)
    }

    pub(super) fn sort_keys(&mut self, keys: &[SortExpr]) -> Result<Vec<SortExpr>> {
        let mut bind = |key: &SortExpr| {
            let value = self.expr(&key.expr)?;
            Ok(key.with_expr(keys::key(self.known_key(value)?, Need::Order)?.expr))
        };
        keys.iter().map(&mut bind).collect()
    }

    /// Converts a value for a place that takes one type, by an assignment cast.
    pub(super) fn required(&self, value: Value, kind: &Type, place: &str) -> Result<Value> {
        if !can_cast(&value.kind, kind, Context::Assignment) {
            let found = &value.kind;
            let reason = format!("the argument of {place} has the type {found}; expected a {kind}");
            return Err(SqlState::DatatypeMismatch.error(reason).into());
        }
        self.convert(value, kind)?.canonical()
    }

    /// Returns the literal of a value that is the same in every statement, or else the value.
    pub(super) fn folded(&self, value: Value) -> Value {
        let varies = value.expr.exists(|part| {
            Ok(match part {
                Expr::ScalarFunction(call) => {
                    call.func.signature().volatility != Volatility::Immutable
                }
                Expr::Literal(..) | Expr::BinaryExpr(_) | Expr::Cast(_) | Expr::Case(_) => false,
                _ => true,
            })
        });
        if value.constant().is_some() || !matches!(varies, Ok(false)) {
            return value;
        }
        let options = self.state.config_options().clone();
        let context = SimplifyContext::builder().with_config_options(options);
        match ExprSimplifier::new(context.build()).simplify(value.expr.clone()) {
            Ok(literal @ Expr::Literal(..)) => value.map(|_| literal),
            _ => value,
        }
    }

    /// Binds the arguments of a table function. For a series, it also returns the type of its rows.
    pub(crate) fn table_arguments(
        &mut self,
        name: &str,
        args: &[Expr],
    ) -> Result<(Vec<Expr>, Option<Type>)> {
        let mut args = self.over(&[], |binder| binder.exprs(args))?;
        let mut kind = None;
        if matches!(name, "generate_series" | "range") {
            let call = self.resolve(name, &[Kind::Rows, Kind::Function], args)?.1;
            kind = call.result.element().cloned();
            args = call.args;
        }
        let literal = |mut arg: Value| {
            if arg.kind.is_integer() {
                arg = arg.arrow_cast(Type::BigInt, &DataType::Int64);
            }
            self.folded(arg).expr
        };
        let args = Vec::from_iter(args.into_iter().map(literal));
        if kind.as_ref().is_some_and(Type::is_integer) {
            // DataFusion refuses a null integer. The series is empty.
            if (args.iter()).any(|arg| arg.as_literal().is_some_and(ScalarValue::is_null)) {
                return Ok((vec![lit(1_i64), lit(0_i64)], kind));
            }
            if args.get(2) == Some(&lit(0_i64)) {
                return Err(zero_step().into());
            }
        }
        Ok((args, kind))
    }

    /// Binds a condition on rows with the marked columns of `schema`.
    pub(crate) fn row_condition(&mut self, condition: &Expr, schema: &DFSchema) -> Result<Expr> {
        let rows = Bound::marked(LogicalPlan::EmptyRelation(EmptyRelation {
            produce_one_row: false,
            schema: Arc::new(schema.clone()),
        }));
        self.over(&[&rows], |binder| binder.condition(condition, "WHERE"))
    }

    pub(super) fn exprs(&mut self, exprs: &[Expr]) -> Result<Vec<Value>> {
        exprs.iter().map(|expr| self.expr(expr)).collect()
    }

    /// Binds the expressions that are always booleans.
    fn test(&mut self, expr: &Expr) -> Result<Expr> {
        Ok(match expr {
            Expr::Not(value) => !self.condition(value, "NOT")?,
            Expr::IsNull(value) => self.expr(value)?.expr.is_null(),
            Expr::IsNotNull(value) => self.expr(value)?.expr.is_not_null(),
            Expr::IsTrue(value) => self.condition(value, "IS TRUE")?.is_true(),
            Expr::IsFalse(value) => self.condition(value, "IS FALSE")?.is_false(),
            Expr::IsUnknown(value) => self.condition(value, "IS UNKNOWN")?.is_null(),
            Expr::IsNotTrue(value) => self.condition(value, "IS NOT TRUE")?.is_not_true(),
            Expr::IsNotFalse(value) => self.condition(value, "IS NOT FALSE")?.is_not_false(),
            Expr::IsNotUnknown(value) => self.condition(value, "IS NOT UNKNOWN")?.is_not_null(),
            Expr::Between(range) => self.between(range)?,
            Expr::InList(test) => match &test.list[..] {
                [Expr::ScalarSubquery(rows)] => self.in_rows(&test.expr, rows, test.negated)?,
                list => {
                    let value = self.expr(&test.expr)?;
                    let items = self.exprs(list)?;
                    self.in_list(&value, items, test.negated)?
                }
            },
            Expr::InSubquery(test) => self.in_rows(&test.expr, &test.subquery, test.negated)?,
            Expr::SetComparison(test) => {
                let (value, rows) = self.compared_rows(&test.expr, test.op, &test.subquery)?;
                Expr::SetComparison(SetComparison::new(value, rows, test.op, test.quantifier))
            }
            Expr::Exists(test) => {
                let rows = self.plan(test.subquery.subquery.as_ref().clone())?;
                Expr::Exists(Exists::new(subquery(rows.plan), test.negated))
            }
            other => return Err(misplaced(other).into()),
        })
    }

    fn between(&mut self, range: &Between) -> Result<Expr> {
        let value = self.expr(&range.expr)?;
        let low = self.expr(&range.low)?;
        let high = self.expr(&range.high)?;
        let (below, op, above) = if range.negated {
            ("<", Operator::Or, ">")
        } else {
            (">=", Operator::And, "<=")
        };
        let low = self.compare(value.clone(), below, low)?.expr;
        let high = self.compare(value, above, high)?.expr;
        Ok(binary_expr(low, op, high))
    }

    pub(super) fn operator(&self, left: Value, symbol: &str, right: Value) -> Result<Value> {
        let test = match symbol {
            "AND" | "OR" => {
                let op = if symbol == "OR" {
                    Operator::Or
                } else {
                    Operator::And
                };
                let left = self.required(left, &Type::Boolean, symbol)?.expr;
                logic(left, op, self.required(right, &Type::Boolean, symbol)?.expr)?
            }
            "IS NOT DISTINCT FROM" | "<=>" => self.is_not_distinct(left, right)?,
            "IS DISTINCT FROM" => !self.is_not_distinct(left, right)?,
            _ => {
                let qualified = symbol.strip_prefix("OPERATOR(");
                let plain = qualified.and_then(|rest| rest.strip_suffix(')')?.rsplit('.').next());
                return self.call(plain.unwrap_or(symbol), vec![left, right]);
            }
        };
        Ok(Value::of(test, Type::Boolean))
    }

    fn stub(&mut self, name: &str, args: &[Expr]) -> Result<Value> {
        let args = self.exprs(args)?;
        if [SUBSCRIPT, ANY, ALL, ROW, MEMBER].contains(&name) {
            self.check_earlier(name.trim_start_matches('_'), &args)?;
        }
        let mut args = args.into_iter();
        let mut next = || match args.next() {
            Some(value) => Ok(value),
            None => Err(Error::Invalid {
                reason: format!("{name} is an internal function"),
            }),
        };
        match name {
            UNTYPED => Ok(next()?),
            ROW => json::row(self, next()?, &Vec::from_iter(args)),
            MERGED => json::merged(self, &next()?, args),
            MEMBER => json::record_member(self, [next()?, next()?, next()?]),
            LABEL => match (next()?, next()?.text()) {
                (test, Some(as_of::IS_VERSION)) => Ok(test.map(as_of::marked)),
                (value, _) => Ok(value),
            },
            SUBSCRIPT => match (next()?, next()?, next()) {
                (array, first, Ok(last)) => arrays::slice(self, array, [first, last]),
                (value, index, _) => arrays::subscript(self, value, index),
            },
            WINDOW_TIME => match (next()?, next()?.text()) {
                // Windows count in milliseconds.
                (time, _) if matches!(time.layout, DataType::Timestamp(TimeUnit::Second, _)) => {
                    time.canonical()
                }
                (time, _) if matches!(time.kind, Type::Timestamp | Type::TimestampTz) => Ok(time),
                (other, usage) => {
                    let (kind, usage) = (other.kind, usage.unwrap_or_default());
                    let reason =
                        format!("the time has the type {kind}, expected a timestamp; {usage}");
                    Err(SqlState::DatatypeMismatch.error(reason).into())
                }
            },
            ANY | ALL | OPERATOR => {
                let symbol = next()?.text().unwrap_or_default().to_owned();
                match (name, next()?, next().ok()) {
                    (OPERATOR, left, Some(right)) => self.operator(left, &symbol, right),
                    (_, left, Some(right)) => {
                        arrays::quantified(self, left, &symbol, right, name == ALL)
                    }
                    (_, value, None) if symbol == "NOT" => {
                        let test = self.required(value, &Type::Boolean, "NOT")?;
                        Ok(test.map(|test| !test))
                    }
                    (_, value, None) => self.call(&symbol, vec![value]),
                }
            }
            _ => match crate::signatures::declared(self.state, name) {
                Some(declared) if self.is_earlier() => {
                    self.earlier_function(&declared, args.collect())
                }
                Some(declared) => self.declared_call(&declared, args.collect()),
                None => self.call(name, args.collect()),
            },
        }
    }

    /// In `ARRAY[a, b]::t[]`, PostgreSQL casts each element without finding a common type first.
    fn cast_expr(&mut self, expr: &Expr, to: &Written) -> Result<Value> {
        let is_array = |expr| Stub::of(expr).is_some_and(|(it, _)| it.symbol() == "make_array");
        let value = match Stub::of(expr) {
            Some((_, elements)) if is_array(expr) && to.kind.element().is_some() => {
                let plain = Written {
                    kind: to.kind.innermost().clone(),
                    modifier: to.modifier.clone(),
                };
                let mut converted = Vec::new();
                for element in elements {
                    converted.push(if is_array(element) {
                        self.cast_expr(element, to)?
                    } else {
                        let value = self.expr(element)?;
                        let to = value.kind.element().map_or(&plain, |_| to);
                        self.written_cast(value, to)?
                    });
                }
                self.call("make_array", converted)?
            }
            _ => self.expr(expr)?,
        };
        self.written_cast(value, to)
    }

    fn one_column(&mut self, query: &Subquery) -> Result<Bound> {
        let rows = self.plan(query.subquery.as_ref().clone())?;
        let count = rows.columns.len();
        if count != 1 {
            let reason = format!(
                "a subquery has {count} columns where one value is expected; select one, or write EXISTS"
            );
            return Err(Error::Syntax { reason }.into());
        }
        Ok(rows)
    }

    fn in_rows(&mut self, value: &Expr, query: &Subquery, negated: bool) -> Result<Expr> {
        let (value, rows) = self.compared_rows(value, Operator::Eq, query)?;
        Ok(Expr::InSubquery(InSubquery::new(value, rows, negated)))
    }

    /// Returns the keys through which a value is compared with the rows of a subquery.
    fn compared_rows(
        &mut self,
        value: &Expr,
        op: Operator,
        query: &Subquery,
    ) -> Result<(Box<Expr>, Subquery)> {
        let value = self.expr(value)?;
        let rows = self.one_column(query)?.map(|_, it| self.known(it))?;
        let column = &rows.columns[0];
        let [value, key] = self.comparison_keys(value, op, column.clone())?;
        let mut query = subquery(rows.plan);
        if key != column.expr {
            query = subqueries::with_value(&query, "__compared", |computed, _| {
                let key = key.clone().transform_up(|part| match part {
                    Expr::Column(_) => Ok(Transformed::yes(computed.clone())),
                    other => Ok(Transformed::no(other)),
                });
                Ok(key?.data)
            })?;
        }
        Ok((Box::new(value), query))
    }

    /// Returns both sides of a comparison for a node that compares them itself.
    pub(super) fn comparison_keys(
        &self,
        left: Value,
        op: Operator,
        right: Value,
    ) -> Result<[Expr; 2]> {
        let what = format!("comparing {} with {} here", left.kind, right.kind);
        let test = self.compare(left, &symbol(op), right)?.expr;
        sides(test, op).map_err(|_| unsupported(&what, "cast one of the values").into())
    }
}

pub(super) fn subquery(plan: LogicalPlan) -> Subquery {
    Subquery {
        outer_ref_columns: plan.all_out_ref_exprs(),
        subquery: Arc::new(plan),
        spans: Spans::new(),
    }
}

fn literal(value: &ScalarValue) -> Result<Value> {
    let kind = match value.data_type() {
        DataType::Null | DataType::Utf8 => Type::Unknown,
        number if number.is_integer() || number.is_decimal() => return numbers::literal(value),
        other => Type::of_layout(&other),
    };
    Ok(Value::literal(value.clone(), kind))
}

fn written(field: &FieldRef) -> Result<Option<Written>, Error> {
    let text = field.metadata().get(WRITTEN_TYPE);
    text.map(|text| Written::parse(text)).transpose()
}

fn misplaced(expr: &Expr) -> Error {
    let instead = "is not allowed in this place; compute it in a subquery";
    match expr {
        Expr::AggregateFunction(call) => {
            SqlState::Grouping.error(format!("the aggregate {} {instead}", call.func.name()))
        }
        Expr::WindowFunction(call) => {
            let name = call.fun.name();
            SqlState::Windowing.error(format!("the window function {name} {instead}"))
        }
        other => unsupported(
            &format!("{} in this place", other.human_display()),
            "compute it in a subquery",
        ),
    }
}
