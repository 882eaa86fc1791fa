//! Binds each kind of plan node.

use super::expressions::subquery;
use super::{Binder, Bound, Need, Value, keys, named};
use crate::statement::unsupported;
use crate::stubs::{Deferred, wide};
use crate::types::Type;
use datafusion::common::{
    JoinConstraint, JoinType, NullEquality, Result, TableReference, internal_datafusion_err,
};
use datafusion::logical_expr::{
    Distinct, DistinctOn, Expr, Filter, Join, Limit, LogicalPlan, LogicalPlanBuilder, Operator,
    Projection, Sort, SubqueryAlias, TableScan, Unnest,
};
use std::any::Any;
use std::iter::zip;
use std::sync::Arc;

impl Binder<'_> {
    /// Binds the top node of a plan. Its inputs go through [`Self::plan`].
    pub(super) fn plan_node(&mut self, plan: LogicalPlan) -> Result<Bound> {
        match plan {
            LogicalPlan::TableScan(scan) => self.scan(scan),
            LogicalPlan::EmptyRelation(_) => Ok(Bound::marked(plan)),
            LogicalPlan::Values(rows) => self.values(&rows, &|_, _, _, cell| Ok(cell)),
            LogicalPlan::Projection(projection) => Ok(self.projection(projection)?.1),
            LogicalPlan::Filter(filter) => {
                let input = self.input(filter.input)?;
                let test = self.over(&[&input], |it| it.condition(&filter.predicate, "WHERE"))?;
                input.wrap(|rows| Ok(LogicalPlan::Filter(Filter::new(test, rows))))
            }
            LogicalPlan::Sort(sort) => self.sort(sort),
            LogicalPlan::Limit(limit) => self.limit(limit),
            LogicalPlan::Distinct(Distinct::All(input)) => {
                let input = self.input(input)?;
                self.distinct(input)
            }
            LogicalPlan::Distinct(Distinct::On(distinct)) => self.distinct_on(distinct),
            LogicalPlan::SubqueryAlias(alias) => {
                let input = self.input(alias.input)?;
                input.map(|_, it| self.known(it))?.alias(alias.alias)
            }
            LogicalPlan::Subquery(query) => {
                let rows = self.input(query.subquery)?;
                let plan = LogicalPlan::Subquery(subquery(rows.plan));
                Ok(Bound::new(plan, rows.columns))
            }
            LogicalPlan::Join(join) => self.join(join),
            LogicalPlan::Unnest(unnest) => self.unnest(unnest),
            LogicalPlan::Aggregate(aggregate) => self.aggregate(aggregate),
            LogicalPlan::Window(window) => self.window(window),
            LogicalPlan::Union(union) => self.union(union),
            LogicalPlan::RecursiveQuery(query) => self.recursion(query),
            _ => Err(unsupported("this kind of statement in a query", "write a SELECT").into()),
        }
    }

    pub(super) fn input(&mut self, input: Arc<LogicalPlan>) -> Result<Bound> {
        self.plan(Arc::unwrap_or_clone(input))
    }

    /// Builds a join from its bound inputs.
    pub(super) fn joined(&mut self, join: &Join, left: Bound, right: Bound) -> Result<Bound> {
        let mut on = Vec::new();
        for (one, other) in &join.on {
            let one = self.over(&[&left], |binder| binder.expr(one))?;
            let other = self.over(&[&right], |binder| binder.expr(other))?;
            on.push(self.comparison_keys(one, Operator::Eq, other)?.into());
        }
        let filter = match &join.filter {
            Some(test) => Some(self.over(&[&left, &right], |it| it.condition(test, "JOIN/ON"))?),
            None => None,
        };
        // The keys of `USING` must be columns.
        let constraint = if on == join.on {
            join.join_constraint
        } else {
            JoinConstraint::On
        };
        let columns = match join.join_type {
            JoinType::RightSemi | JoinType::RightAnti => right.columns,
            _ => [left.columns, right.columns].concat(),
        };
        let join = Join::try_new(
            Arc::new(left.plan),
            Arc::new(right.plan),
            on,
            filter,
            join.join_type,
            constraint,
            join.null_equality,
            join.null_aware,
        )?;
        Ok(Bound::new(LogicalPlan::Join(join), columns))
    }

    fn scan(&mut self, scan: TableScan) -> Result<Bound> {
        let source: &dyn Any = scan.source.as_ref();
        if let Some(query) = source.downcast_ref() {
            return self.named_query(query, scan.source.clone());
        }
        let Some(Deferred { columns, table }) = source.downcast_ref() else {
            return Ok(Bound::marked(LogicalPlan::TableScan(scan)));
        };
        let Some(table) = table else {
            let rows = self.work_tables.get(scan.table_name.table()).cloned();
            return rows.ok_or_else(|| internal_datafusion_err!("{} is unbound", scan.table_name));
        };
        let plan = LogicalPlanBuilder::scan(scan.table_name.clone(), table.clone(), None)?;
        let columns = columns.fields().iter().map(Value::of_field);
        let rows = Bound::new(plan.build()?, columns);
        if table.get_logical_plan().is_some() {
            return Ok(rows);
        }
        // DataFusion's series of integers has 64 bits.
        rows.map(|_, value| {
            if value.is_wide() {
                value.canonical()
            } else {
                Ok(value)
            }
        })
    }

    /// Returns the bound input of a projection, and the projection.
    fn projection(&mut self, projection: Projection) -> Result<(Bound, Bound)> {
        let projection = wide::reveal(projection)?;
        let input = self.input(projection.input)?;
        let input = self.kept_apart(input)?;
        let values = self.over(&[&input], |binder| binder.exprs(&projection.expr))?;
        let selected = Bound::project(input.plan.clone(), values, &projection.schema)?;
        Ok((input, selected))
    }

    /// A subquery in `ORDER BY` can also read columns that are not selected.
    fn sort(&mut self, Sort { expr, input, fetch }: Sort) -> Result<Bound> {
        let (below, rows) = match Arc::unwrap_or_clone(input) {
            LogicalPlan::Projection(projection) => self.projection(projection)?,
            other => self.plan(other).map(|rows| (rows.clone(), rows))?,
        };
        let expr = self.over(&[&below, &rows], |binder| binder.sort_keys(&expr))?;
        rows.wrap(|input| Ok(LogicalPlan::Sort(Sort { expr, input, fetch })))
    }

    fn limit(&mut self, limit: Limit) -> Result<Bound> {
        let mut count = |expr: Option<Box<Expr>>, place| {
            let Some(expr) = expr else { return Ok(None) };
            let value = self.over(&[], |binder| binder.expr(&expr))?;
            let count = self.required(value, &Type::BigInt, place)?;
            Result::<_>::Ok(Some(Box::new(count.expr)))
        };
        let skip = count(limit.skip, "OFFSET")?;
        let fetch = count(limit.fetch, "LIMIT")?;
        let rows = self.input(limit.input)?;
        rows.wrap(|input| Ok(LogicalPlan::Limit(Limit { skip, fetch, input })))
    }

    fn distinct_on(&mut self, distinct: DistinctOn) -> Result<Bound> {
        let input = self.input(distinct.input.clone())?;
        self.over(&[&input], |binder| {
            // The keys must be the same expressions as the first ones of the order.
            let need = (distinct.sort_expr.as_ref()).map_or(Need::Equality, |_| Need::Order);
            let keys = binder.exprs(&distinct.on_expr)?.into_iter();
            let keys = keys.map(|key| Ok(keys::key(binder.known_key(key)?, need)?.expr));
            let mut keys: Vec<Expr> = keys.collect::<Result<_>>()?;
            let order = distinct.sort_expr.as_ref().map(|it| binder.sort_keys(it));
            let mut order = order.transpose()?;
            // A cast has the name of its operand, which can be a key too.
            for (at, key) in keys.iter_mut().enumerate() {
                if matches!(key, Expr::Cast(_) | Expr::TryCast(_)) {
                    let renamed = key.clone().alias(format!("__key_{at}"));
                    let sorted = order.iter_mut().flatten().filter(|it| it.expr == *key);
                    sorted.for_each(|it| it.expr = renamed.clone());
                    *key = renamed;
                }
            }
            let values = binder.exprs(&distinct.select_expr)?.into_iter();
            let values: Vec<_> = values.map(|it| binder.known(it)).collect::<Result<_>>()?;
            let columns = zip(&values, distinct.schema.columns());
            let columns = columns.map(|(value, name)| named(&value.expr, name));
            let rows = Arc::new(input.plan.clone());
            let node = DistinctOn::try_new(keys, columns.collect(), order, rows)?;
            let plan = LogicalPlan::Distinct(Distinct::On(node));
            Ok(Bound::new(plan, values))
        })
    }

    fn join(&mut self, mut join: Join) -> Result<Bound> {
        let left = std::mem::take(&mut join.left);
        let right = std::mem::take(&mut join.right);
        if join.null_equality == NullEquality::NullEqualsNull {
            return self.intersection(&join, left, right);
        }
        let left = self.input(left)?;
        let right = if is_lateral(&right) {
            self.over(&[&left], |binder| binder.input(right))?
        } else {
            self.input(right)?
        };
        self.joined(&join, left, right)
    }

    fn unnest(&mut self, unnest: Unnest) -> Result<Bound> {
        let input = self.input(unnest.input)?;
        let node = Unnest::try_new(Arc::new(input.plan), unnest.exec_columns, unnest.options)?;
        let columns = zip(&node.dependency_indices, node.schema.fields()).map(|(from, field)| {
            let mut value = input.columns[*from].clone();
            let mut lists = node.list_type_columns.iter();
            let list = lists.find(|(at, it)| at == from && it.output_column.name == *field.name());
            for _ in 0..list.map_or(0, |(_, list)| list.depth) {
                value.kind = value.kind.element().cloned().unwrap_or(Type::Unknown);
                value.source = None;
            }
            value
        });
        let columns = Vec::from_iter(columns);
        Ok(Bound::new(LogicalPlan::Unnest(node), columns))
    }
}

impl Bound {
    /// Adds a node that has the columns of its input.
    fn wrap(self, node: impl FnOnce(Arc<LogicalPlan>) -> Result<LogicalPlan>) -> Result<Self> {
        Ok(Self::new(node(Arc::new(self.plan))?, self.columns))
    }

    pub(super) fn alias(self, name: TableReference) -> Result<Self> {
        self.wrap(|rows| SubqueryAlias::try_new(rows, name).map(LogicalPlan::SubqueryAlias))
    }
}

/// Returns whether the right side of a join can read the columns of the left one.
fn is_lateral(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Subquery(_) => true,
        LogicalPlan::SubqueryAlias(alias) => is_lateral(&alias.input),
        LogicalPlan::Projection(projection) => is_lateral(&projection.input),
        _ => false,
    }
}
