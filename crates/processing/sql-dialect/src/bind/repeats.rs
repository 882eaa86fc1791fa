//! Finds the expressions and the named queries to share. See [`crate::sharing`].
//!
//! Many implementations name an argument twice. None has to care: after each written node, the
//! binder compares the weight of the result with the number of written nodes in it.

use super::{Binder, Bound, Scope, Value};
use crate::opaque_filters::OPAQUE;
use crate::sharing::expression::{Place, SharedExpression, height, weight};
use crate::sharing::filters::is_computed;
use crate::sharing::named::NamedQuery;
use crate::sharing::queries::for_uses;
use crate::sharing::rows::Stage;
use crate::sharing::volatile;
use crate::signatures::is_declared;
use crate::stubs::{CASE, LABEL, Stub};
use crate::subqueries::{depth, subquery_of};
use crate::types::Type;
use crate::{Semantics, SqlState};
use arrow::datatypes::Field;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, Result};
use datafusion::logical_expr::{Expr, LogicalPlan, TableSource, Volatility, lit};
use millstream_upgrade::Meaning;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Weight for each written node above which an expression is shared.
const GROWTH_MAX: usize = 8;
/// The same with `now()`, whose comparisons a view must see.
const CLOCK_GROWTH_MAX: usize = 128;
/// Weight for each written node above which an expression that cannot be shared is refused.
const UNSHARED_GROWTH_MAX: usize = 1_000;
/// Copies of subqueries above which such an expression is refused.
const SUBQUERY_COPIES_MAX: usize = 32;
/// Height above which an expression is shared. DataFusion's work on one grows faster than its height.
const HEIGHT_MAX: usize = 14;
/// Weight that any expression may have, because some calls are bound to many nodes.
const FREE_WEIGHT: usize = 64;
/// Most projections that the optimizer may merge.
const MERGED_MAX: usize = 4;
/// Functions whose plans have several copies of an argument.
const REPEATING: [&str; 5] = ["coalesce", "nullif", "greatest", "least", CASE];

/// The state of the binder within one expression.
#[derive(Default)]
pub(super) struct Repeats {
    /// The number of written nodes so far.
    pub(super) nodes: std::cell::Cell<usize>,
    /// Set within a node that repeats its operands.
    is_inside: bool,
    /// The bound queries, by the address of their [`NamedQuery`], which is kept to stay unique.
    queries: HashMap<usize, (Arc<dyn TableSource>, Bound)>,
}

impl Binder<'_> {
    pub(super) fn expr(&mut self, expr: &Expr) -> Result<Value> {
        if !self.is_sharing() {
            return self.node(expr);
        }
        let start = self.repeats.nodes.replace(self.repeats.nodes.get() + 1);
        let symbol = Stub::of(expr).map(|(stub, _)| stub.symbol());
        let repeats = matches!(expr, Expr::Case(_) | Expr::InList(_) | Expr::Between(_))
            || symbol.is_some_and(|name| REPEATING.contains(&name));
        let was_inside = self.repeats.is_inside;
        self.repeats.is_inside |= repeats;
        let value = self.node(expr);
        self.repeats.is_inside = was_inside;
        let mut value = value?;
        // The optimizer must see each condition of a WHERE, and `as_of` its label.
        let last = Stub::of(expr).and_then(|(stub, args)| stub.chain(args)?.1.pop());
        if last.is_some_and(|link| link.0 == "AND")
            || symbol == Some(LABEL)
            || matches!(expr, Expr::Alias(_) | Expr::Column(_))
        {
            return Ok(value);
        }
        // The number tells a copy of `random()` from another call.
        let is_built_in = || symbol.is_some_and(|name| !is_declared(self.state, name));
        if self.has_single_calls() {
            value.expr = volatile::numbered(value.expr, start)?;
        } else if was_inside && value.expr.is_volatile_node() && is_built_in() {
            value.expr = OPAQUE.call(vec![value.expr, lit(start as u64)]);
        }
        let is_inner = was_inside && symbol.is_some();
        let must_share = repeats
            && value
                .expr
                .exists(|part| Ok(must_not_repeat(part, is_inner)))?;
        self.bounded(value, start, must_share)
    }

    pub(super) fn is_sharing(&self) -> bool {
        crate::sharing::is_on(self.state.config_options())
    }

    fn has_single_calls(&self) -> bool {
        Semantics::meaning_in(self.state) >= Meaning::SINGLE_CALLS
    }

    /// Shares a value if it has outgrown the nodes that were written since `start`.
    pub(super) fn bounded(&self, mut value: Value, start: usize, is_forced: bool) -> Result<Value> {
        let nodes = self.repeats.nodes.get() - start;
        let found = weight(&value.expr);
        let exceeds = |found: usize, growth: usize| found > growth * nodes + FREE_WEIGHT;
        let is_deep = height(&value.expr) > HEIGHT_MAX;
        let repeats_call = self.has_single_calls() && volatile::is_repeated(&value.expr)?;
        let should_share = is_forced || repeats_call || is_deep || exceeds(found, GROWTH_MAX);
        if !should_share || value.kind == Type::Unknown {
            return Ok(value);
        }
        if !exceeds(found, CLOCK_GROWTH_MAX)
            && value.expr.exists(|part| Ok(is_clock(part)))?
            && !repeats_call
        {
            return Ok(value);
        }
        let field = |(column, value): (Column, Value)| {
            (
                column.relation,
                Arc::new(Field::new(column.name, value.layout, true)),
            )
        };
        let columns = self.scope_of(std::slice::from_ref(&value)).into_iter();
        let place = Place {
            schema: &DFSchema::new_with_metadata(columns.map(field).collect(), HashMap::new())?,
            config: self.state,
            analyzer: Some(self.state.analyzer()),
            guests: self.has_single_calls().then_some(self.state),
        };
        // With this weight, a node that repeats the call is shared too.
        if let Some(call) = SharedExpression::call(&value.expr, GROWTH_MAX * nodes, &place)? {
            value.expr = call;
        } else if repeats_call && Semantics::meaning_in(self.state) >= Meaning::UNCOPIED_RANDOM {
            volatile::check_unshared(&value.expr)?;
        }
        if exceeds(weight(&value.expr), UNSHARED_GROWTH_MAX)
            || subqueries(&value.expr) > nodes + SUBQUERY_COPIES_MAX
        {
            return Err(SqlState::TooLarge.error(format!(
                "nested conditions need more than {SUBQUERY_COPIES_MAX} copies of subqueries or {UNSHARED_GROWTH_MAX} copies of an expression, which is the limit; \
                 select the inner conditions as columns of a WITH query"
            )).into());
        }
        Ok(value)
    }

    /// Binds a plan. The nodes of a subquery do not count for the expression around it.
    pub(super) fn plan(&mut self, plan: LogicalPlan) -> Result<Bound> {
        let nodes = self.repeats.nodes.get();
        let was_inside = std::mem::take(&mut self.repeats.is_inside);
        let bound = self.plan_node(plan);
        self.repeats.nodes.set(nodes);
        self.repeats.is_inside = was_inside;
        bound
    }

    /// Ends a long run of projections with an alias. The optimizer would merge them into one deep
    /// expression, which is not shared.
    pub(super) fn kept_apart(&self, rows: Bound) -> Result<Bound> {
        let run = std::iter::successors(Some(&rows.plan), |node| match node {
            LogicalPlan::Projection(_) | LogicalPlan::Filter(_) => node.inputs().pop(),
            _ => None,
        });
        let is_computing = |node: &&LogicalPlan| matches!(node, LogicalPlan::Projection(it) if it.expr.iter().any(is_computed));
        if !self.is_sharing() || run.filter(is_computing).count() < MERGED_MAX {
            return Ok(rows);
        }
        let names = rows.plan.schema().clone();
        let rows = rows
            .map(|_, value| self.known(value))?
            .alias("__step".into())?;
        Bound::project(rows.plan, rows.columns, &names)
    }

    /// Binds a named query at its first use. `source` owns the query.
    pub(super) fn named_query(
        &mut self,
        query: &NamedQuery,
        source: Arc<dyn TableSource>,
    ) -> Result<Bound> {
        let address = std::ptr::from_ref(query).addr();
        if let Some((_, rows)) = self.repeats.queries.get(&address) {
            return Ok(rows.clone());
        }
        let rows = self.plan(query.plan.clone())?;
        let plan = for_uses(rows.plan, query.uses.load(Ordering::Relaxed), Stage::Bound)?;
        let rows = Bound::new(plan, rows.columns);
        self.repeats.queries.insert(address, (source, rows.clone()));
        Ok(rows)
    }

    /// Returns a scope with the columns that bound values read.
    pub(super) fn scope_of(&self, values: &[Value]) -> Scope {
        let columns = values.iter().flat_map(|value| value.expr.column_refs());
        let found = |column: &Column| {
            // The scope of a function's body has the arguments by the names of the parameters.
            let scopes = self.scopes.iter().rev();
            let mut values = scopes.flat_map(|it| it.get(column).into_iter().chain(it.values()));
            let value = values.find(|value| value.expr.try_as_col() == Some(column))?;
            Some((column.clone(), value.clone()))
        };
        columns.filter_map(found).collect()
    }
}

/// Returns whether the copies of a node can have different values, or would multiply those of a
/// subquery. `is_inner` is set if the function that copies it is within another that repeats.
fn must_not_repeat(part: &Expr, is_inner: bool) -> bool {
    let nests = |plan: &LogicalPlan| is_inner || !matches!(depth(plan), Ok(0));
    part.is_volatile_node() || subquery_of(part).is_some_and(|rows| nests(&rows.subquery))
}

/// Counts the subqueries that an expression has after all passes.
fn subqueries(expr: &Expr) -> usize {
    let mut counts = Vec::new();
    // The closure returns no errors, so the traversal cannot fail.
    let _ = expr.apply_children(|child| {
        counts.push(subqueries(child));
        Ok(TreeNodeRecursion::Continue)
    });
    let copied = match expr {
        Expr::InSubquery(_) | Expr::SetComparison(_) => counts.len(),
        Expr::ScalarFunction(call) if call.name() == "coalesce" => counts.len() - 1,
        _ => 0,
    };
    counts.iter().chain(&counts[..copied]).sum::<usize>() + usize::from(subquery_of(expr).is_some())
}

fn is_clock(part: &Expr) -> bool {
    matches!(part, Expr::ScalarFunction(call) if call.func.signature().volatility == Volatility::Stable)
}
