//! Computes a subquery for all outer rows at once (Neumann and Kemper, "Unnesting Arbitrary
//! Queries", 2015).
//!
//! The *domain* is the set of distinct values of the outer columns that a subquery uses. It is
//! joined to the parts of the subquery that use none of them. Each operator above then works per row
//! of the domain: an aggregate also groups by it, and a limit counts within it.

use super::derived::{is_volatile, takes_order};
use super::functions::row_id;
use super::{keeping_names, refuse};
use crate::Semantics;
use crate::opaque_filters::OPAQUE;
use arrow::datatypes::DataType;
use datafusion::common::alias::AliasGenerator;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, DFSchema, JoinType, Result};
use datafusion::functions::crypto::expr_fn::sha256;
use datafusion::functions_nested::expr_fn::{array_length, range};
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::utils::{conjunction, find_out_reference_exprs};
use datafusion::logical_expr::{
    Aggregate, Distinct, DistinctOn, Expr, ExprSchemable, FetchType, Join, Limit, LogicalPlan,
    LogicalPlanBuilder as Builder, Projection, SkipType, SortExpr, Union, Unnest, cast, ident, lit,
    when,
};
use datafusion::optimizer::simplify_expressions::SimplifyExpressions;
use datafusion::optimizer::{OptimizerContext, OptimizerRule};
use millstream_upgrade::Meaning;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) struct Domain<'a> {
    pub(super) outer: &'a LogicalPlan,
    /// Columns of `outer` that the subquery uses.
    pub(super) columns: Vec<Column>,
    pub(super) names: &'a Names,
    /// Set if the id is a digest of the values, and no operator groups by those. Unnest would
    /// otherwise give each element of a record a copy of it.
    pub(super) has_digest: bool,
}

/// Names the new columns of a plan, and the rows of its domains.
pub(super) struct Names {
    aliases: AliasGenerator,
    pub(super) is_sharing: bool,
}

impl Names {
    pub(super) fn new(options: &ConfigOptions) -> Self {
        Self {
            aliases: AliasGenerator::new(),
            is_sharing: Semantics::meaning_of(options) >= Meaning::SHARED_PLANS,
        }
    }

    pub(super) fn next(&self, prefix: &str) -> String {
        self.aliases.next(prefix)
    }
}

/// Rows of a part of a subquery for all rows of the domain.
pub(super) struct Rows {
    /// Has the columns of that part, and others with generated names.
    pub(super) plan: LogicalPlan,
    /// Columns with the id of the domain's row and then its values. Empty if it has no values.
    pub(super) keys: Vec<Expr>,
    /// Columns that give the order of the rows with one id.
    order: Vec<SortExpr>,
}

impl Domain<'_> {
    /// Returns the id of the domain's row that belongs to a row of `outer`.
    pub(super) fn id(&self) -> Expr {
        let id = row_id(self.columns.iter().cloned().map(Expr::Column).collect());
        if self.has_digest { sha256(id) } else { id }
    }

    /// Computes `plan` for each row of the domain, with its order if `needs_order` is set.
    pub(super) fn rows(&self, plan: &LogicalPlan, needs_order: bool) -> Result<Rows> {
        if self.is_used_by(plan) || needs_order && has_order(plan) {
            if !self.columns.is_empty() && is_volatile(plan)? {
                return refuse("a function with random results");
            }
            return self.operator(plan, needs_order);
        }
        if self.columns.is_empty() {
            return Ok(Rows::new(plan.clone(), Vec::new()));
        }
        self.values()?
            .then(|domain| domain.cross_join(plan.clone()))
    }

    pub(super) fn aggregate(&self, node: &Aggregate) -> Result<Rows> {
        if matches!(node.group_expr[..], [Expr::GroupingSet(_)]) {
            return refuse("ROLLUP, CUBE or GROUPING SETS");
        }
        // In SQL, such a call aggregates the rows of the outer query.
        if (node.aggr_expr.iter()).any(|call| call.contains_outer() && !call.any_column_refs()) {
            return refuse("an aggregate of only outer columns");
        }
        let rows = self.rows(&node.input, node.aggr_expr.iter().any(takes_order))?;
        let mut groups = self.expressions(&LogicalPlan::Aggregate(node.clone()), &rows)?;
        let calls = groups.split_off(node.group_expr.len());
        let count = if self.has_digest { 1 } else { usize::MAX };
        groups.extend(rows.keys.iter().take(count).cloned());
        let grouped = Builder::from(rows.plan).aggregate(groups, calls)?.build()?;
        if self.has_digest && !node.group_expr.is_empty() {
            let all = self.values()?;
            let on = all.keys[0].clone().eq(rows.keys[0].clone());
            return all.then(|all| all.join_on(grouped, JoinType::Inner, [on]));
        }
        let (Some(id), []) = (rows.keys.first(), &node.group_expr[..]) else {
            return Ok(Rows::new(grouped, rows.keys));
        };
        // An aggregate without groups also has a row if its input has none.
        let mut results = Vec::new();
        for (call, column) in node.aggr_expr.iter().zip(columns(&node.schema)) {
            let Expr::AggregateFunction(call) = call.clone().unalias_nested().data else {
                return refuse("this aggregate");
            };
            let empty = call.func.default_value(&column.get_type(&node.schema)?)?;
            results.push(if empty.is_null() {
                column
            } else {
                when(id.clone().is_null(), lit(empty)).otherwise(column)?
            });
        }
        let all = self.values()?;
        let on = all.keys[0].clone().eq(id.clone());
        all.then(|all| all.join_on(grouped, JoinType::Left, [on]))?
            .select(named(results, &node.schema))
    }

    fn operator(&self, plan: &LogicalPlan, needs_order: bool) -> Result<Rows> {
        match plan {
            LogicalPlan::Projection(node) => {
                let rows = self.rows(&node.input, needs_order)?;
                let exprs = self.expressions(plan, &rows)?;
                rows.select(exprs)
            }
            LogicalPlan::Filter(node) => {
                let rows = self.rows(&node.input, needs_order)?;
                let condition = self.bind(node.predicate.clone(), &rows)?;
                rows.then(|input| input.filter(condition))
            }
            LogicalPlan::SubqueryAlias(node) => {
                let mut rows = self.rows(&node.input, needs_order)?;
                let order = rows.order.iter_mut().map(|key| &mut key.expr);
                for key in rows.keys.iter_mut().chain(order) {
                    *key = Column::new(Some(node.alias.clone()), key.qualified_name().1).into();
                }
                rows.then(|input| input.alias(node.alias.clone()))
            }
            // This node marks LATERAL, which a join further up may have to see.
            LogicalPlan::Subquery(node) => {
                let mut rows = self.rows(&node.subquery, needs_order)?;
                if !references(&rows.plan).is_empty() {
                    rows.plan = LogicalPlan::Subquery(node.with_plan(Arc::new(rows.plan)));
                }
                Ok(rows)
            }
            LogicalPlan::Sort(node) if node.fetch.is_none() => self.sorted(&node.input, &node.expr),
            LogicalPlan::Limit(node) => self.limit(node),
            LogicalPlan::Distinct(Distinct::All(input)) if self.has_digest => {
                let keys = columns(input.schema());
                self.aggregate(&Aggregate::try_new(input.clone(), keys, Vec::new())?)
            }
            LogicalPlan::Distinct(Distinct::All(input)) => {
                let rows = self.rows(input, false)?;
                let rows = Rows::new(rows.plan, rows.keys).select(columns(input.schema()))?;
                rows.then(Builder::distinct)
            }
            LogicalPlan::Distinct(Distinct::On(node)) => self.distinct_on(node),
            LogicalPlan::Aggregate(node) => self.aggregate(node),
            LogicalPlan::Window(node) => {
                let rows = self.rows(&node.input, node.window_expr.iter().any(takes_order))?;
                let calls = self.expressions(plan, &rows)?;
                rows.then(|input| input.window(calls))
            }
            LogicalPlan::Unnest(node) => self.unnest(node, needs_order),
            LogicalPlan::Join(node) => self.join(node),
            LogicalPlan::Union(node) => self.union(&node.inputs, &node.schema),
            LogicalPlan::Values(node) => {
                let rows = node.values.iter().map(|row| {
                    let cells = named(row.clone(), &node.schema);
                    project(Builder::empty(true).build()?, cells).map(Arc::new)
                });
                self.union(&rows.collect::<Result<Vec<_>>>()?, &node.schema)
            }
            LogicalPlan::RecursiveQuery(_) => refuse("WITH RECURSIVE"),
            _ => refuse("this kind of query"),
        }
    }

    fn is_used_by(&self, plan: &LogicalPlan) -> bool {
        references(plan)
            .iter()
            .any(|one| self.columns.contains(one))
    }

    /// Returns the domain itself, with new names.
    fn values(&self) -> Result<Rows> {
        let values = self.columns.iter().cloned().map(Expr::Column);
        let values = [self.id()].into_iter().chain(values);
        let values = values.map(|value| value.alias(self.name())).collect();
        let distinct = Builder::from(project(self.outer.clone(), values)?).distinct()?;
        // DataFusion must not know that the rows are unique: it would still assume so after unnest.
        let mut keys = columns(distinct.schema());
        keys[0] = OPAQUE.call(vec![keys[0].clone()]).alias(self.name());
        let plan = project(distinct.build()?, keys)?;
        let keys = columns(plan.schema());
        Ok(Rows::new(plan, keys))
    }

    fn name(&self) -> String {
        self.names.next("__domain")
    }

    fn expressions(&self, node: &LogicalPlan, input: &Rows) -> Result<Vec<Expr>> {
        Ok(keeping_names(node.clone(), |expr| self.bind(expr, input))?.expressions())
    }

    /// Makes an expression take the outer columns, its partitions and its order from `input`.
    fn bind(&self, expr: Expr, input: &Rows) -> Result<Expr> {
        let bound = expr.transform_up(|mut part| {
            let order = if takes_order(&part) {
                &input.order[..]
            } else {
                &[]
            };
            match &mut part {
                Expr::OuterReferenceColumn(field, column) => {
                    if let Some(index) = self.columns.iter().position(|one| one == column) {
                        let key = input.keys[index + 1].clone();
                        part = key.cast_to(field.data_type(), input.plan.schema())?;
                    }
                }
                Expr::AggregateFunction(call) if !call.params.distinct => {
                    call.params.order_by.extend_from_slice(order);
                }
                Expr::WindowFunction(call) => {
                    call.params.partition_by.extend(input.keys.first().cloned());
                    call.params.order_by.extend_from_slice(order);
                }
                _ => {}
            }
            Ok(Transformed::yes(part))
        });
        Ok(bound?.data)
    }

    fn sorted(&self, input: &LogicalPlan, keys: &[SortExpr]) -> Result<Rows> {
        let mut rows = self.rows(input, keys.is_empty())?;
        let mut exprs = columns(rows.plan.schema());
        for (index, key) in keys.iter().enumerate() {
            let name = self.name();
            exprs.push(self.bind(key.expr.clone().unalias(), &rows)?.alias(&name));
            rows.order.insert(index, key.with_expr(ident(name)));
        }
        rows.plan = project(rows.plan, exprs)?;
        Ok(rows)
    }

    fn limit(&self, node: &Limit) -> Result<Rows> {
        let simplified = SimplifyExpressions::new()
            .rewrite(LogicalPlan::Limit(node.clone()), &OptimizerContext::new())?;
        let constant = match &simplified.data {
            LogicalPlan::Limit(constant) => constant,
            _ => node,
        };
        let (SkipType::Literal(skip), FetchType::Literal(fetch)) =
            (constant.get_skip_type()?, constant.get_fetch_type()?)
        else {
            return refuse("a LIMIT or OFFSET that is not a constant");
        };
        let (rows, number) = self.numbered(self.rows(&node.input, true)?, &[])?;
        let end = fetch.map(|count| number.clone().lt_eq(lit(skip as u64 + count as u64)));
        let start = (skip > 0).then(|| number.gt(lit(skip as u64)));
        let condition = conjunction(end.into_iter().chain(start)).unwrap_or_else(|| lit(true));
        rows.then(|input| input.filter(condition))
    }

    fn distinct_on(&self, node: &DistinctOn) -> Result<Rows> {
        let rows = self.sorted(&node.input, node.sort_expr.as_deref().unwrap_or_default())?;
        let (rows, number) = self.numbered(rows, &node.on_expr)?;
        let exprs = node
            .select_expr
            .iter()
            .map(|expr| self.bind(expr.clone(), &rows));
        let exprs = named(exprs.collect::<Result<_>>()?, &node.schema);
        rows.then(|input| input.filter(number.eq(lit(1u64))))?
            .select(exprs)
    }

    /// Adds the position of each row among those with its id and `groups`, and returns that column.
    fn numbered(&self, rows: Rows, groups: &[Expr]) -> Result<(Rows, Expr)> {
        let mut call = row_number();
        if let Expr::WindowFunction(call) = &mut call {
            call.params.partition_by = groups.iter().cloned().map(Expr::unalias).collect();
        }
        let name = self.name();
        let call = self.bind(call, &rows)?.alias(&name);
        Ok((rows.then(|input| input.window([call]))?, ident(name)))
    }

    fn unnest(&self, node: &Unnest, needs_order: bool) -> Result<Rows> {
        let mut rows = self.rows(&node.input, needs_order)?;
        let mut lists = node.exec_columns.clone();
        for (index, _) in node.list_type_columns.iter().filter(|_| needs_order) {
            let list = Expr::from(node.input.schema().qualified_field(*index));
            let length = cast(array_length(list), DataType::Int64);
            let name = self.name();
            let mut exprs = columns(rows.plan.schema());
            exprs.push(range(lit(0i64), length, lit(1i64)).alias(&name));
            rows.plan = project(rows.plan, exprs)?;
            rows.order.push(ident(&name).sort(true, false));
            lists.push(Column::from_name(name));
        }
        rows.then(|input| input.unnest_columns_with_options(lists, node.options.clone()))
    }

    /// The side whose rows a join keeps always gets the domain, and the other one if it uses it.
    fn join(&self, node: &Join) -> Result<Rows> {
        let is_used = [
            self.is_used_by(&node.left),
            self.is_used_by(&node.right) && lateral_columns(node).is_empty(),
        ];
        let kept = match node.join_type {
            JoinType::Inner => usize::from(is_used[1]),
            JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti | JoinType::LeftMark => 0,
            JoinType::Right | JoinType::RightSemi | JoinType::RightAnti | JoinType::RightMark => 1,
            JoinType::Full => return refuse("FULL JOIN"),
        };
        let mut join = node.clone();
        let sides = [&mut join.left, &mut join.right];
        let rows = self.rows(sides[kept], false)?;
        let mut filter = join
            .filter
            .take()
            .map(|on| self.bind(on, &rows))
            .transpose()?;
        if is_used[1 - kept] {
            let other = self.rows(sides[1 - kept], false)?;
            let same_id = rows.keys[0].clone().eq(other.keys[0].clone());
            filter = conjunction(filter.into_iter().chain([same_id]));
            *sides[1 - kept] = Arc::new(other.plan);
        }
        *sides[kept] = Arc::new(rows.plan);
        join.filter = filter;
        Ok(Rows::new(
            LogicalPlan::Join(join).recompute_schema()?,
            rows.keys,
        ))
    }

    fn union(&self, inputs: &[Arc<LogicalPlan>], schema: &DFSchema) -> Result<Rows> {
        let width = schema.fields().len();
        let names = Vec::from_iter((0..=width + self.columns.len()).map(|_| self.name()));
        let mut parts = Vec::new();
        for input in inputs {
            let rows = self.rows(input, false)?;
            let exprs = columns(input.schema()).into_iter().chain(rows.keys);
            let exprs = exprs.zip(&names).map(|(expr, name)| expr.alias(name));
            parts.push(Arc::new(project(rows.plan, exprs.collect())?));
        }
        let plan = match &parts[..] {
            [only] => only.as_ref().clone(),
            _ => LogicalPlan::Union(Union::try_new_with_loose_types(parts)?),
        };
        let mut values = columns(plan.schema());
        Rows::new(plan, values.split_off(width)).select(named(values, schema))
    }
}

impl Rows {
    const fn new(plan: LogicalPlan, keys: Vec<Expr>) -> Self {
        Self {
            plan,
            keys,
            order: Vec::new(),
        }
    }

    fn then(mut self, add: impl FnOnce(Builder) -> Result<Builder>) -> Result<Self> {
        self.plan = add(Builder::from(self.plan))?.build()?;
        Ok(self)
    }

    fn select(mut self, mut exprs: Vec<Expr>) -> Result<Self> {
        exprs.extend(self.keys.clone());
        exprs.extend(self.order.iter().map(|key| key.expr.clone()));
        self.plan = project(self.plan, exprs)?;
        Ok(self)
    }
}

/// Returns the columns of outer queries that a plan uses. Subqueries in its expressions do not
/// count: those that use such columns have become joins before.
pub(super) fn references(plan: &LogicalPlan) -> BTreeSet<Column> {
    let mut found = BTreeSet::new();
    for (index, input) in plan.inputs().into_iter().enumerate() {
        let is_bound = |column: &Column| matches!(plan, LogicalPlan::Join(join) if index == 1 && binds(join, column));
        found.extend(references(input).into_iter().filter(|one| !is_bound(one)));
    }
    for expr in plan.expressions().iter().flat_map(find_out_reference_exprs) {
        if let Expr::OuterReferenceColumn(_, column) = expr {
            found.insert(column);
        }
    }
    found
}

/// Returns the columns of a join's left side that its right side uses.
pub(super) fn lateral_columns(join: &Join) -> Vec<Column> {
    Vec::from_iter(
        references(&join.right)
            .into_iter()
            .filter(|one| binds(join, one)),
    )
}

/// Returns whether the rows of a plan have an order on which a query can rely.
pub(crate) fn has_order(plan: &LogicalPlan) -> bool {
    use LogicalPlan as P;
    match plan {
        P::Sort(_) | P::Unnest(_) | P::Distinct(Distinct::On(_)) => true,
        P::Projection(_) | P::Filter(_) | P::SubqueryAlias(_) | P::Limit(_) => {
            plan.inputs().into_iter().any(has_order)
        }
        _ => false,
    }
}

pub(crate) fn columns(schema: &DFSchema) -> Vec<Expr> {
    schema.columns().into_iter().map(Expr::Column).collect()
}

pub(crate) fn project(input: LogicalPlan, exprs: Vec<Expr>) -> Result<LogicalPlan> {
    Projection::try_new(exprs, Arc::new(input)).map(LogicalPlan::Projection)
}

/// Gives expressions the names of the columns of `schema`.
pub(crate) fn named(exprs: Vec<Expr>, schema: &DFSchema) -> Vec<Expr> {
    let pairs = exprs.into_iter().zip(schema.columns());
    Vec::from_iter(pairs.map(|(expr, to)| expr.unalias().alias_qualified(to.relation, to.name)))
}

fn binds(join: &Join, column: &Column) -> bool {
    let is_lateral = |node: &LogicalPlan| Ok(matches!(node, LogicalPlan::Subquery(_)));
    join.left.schema().has_column(column) && matches!(join.right.exists(is_lateral), Ok(true))
}
