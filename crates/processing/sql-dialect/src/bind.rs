//! Gives each expression of a plan one type, and makes all of its meaning explicit.
//!
//! DataFusion's planner returns an *unbound* plan, in which names are resolved and each call is a
//! stub ([`crate::stubs`]). The binder rebuilds that plan from its leaves. It finds the signature of
//! each call, converts the arguments, and lets the signature's *implementation* build the
//! expression. A bound node has the column names of the unbound one, and needs no type coercion.

mod aggregates;
mod arrays;
mod assignment;
mod calls;
mod casts;
mod chains;
mod comparisons;
mod conditionals;
mod earlier;
mod expressions;
mod groups;
mod inlined;
mod json;
mod keys;
mod nodes;
mod numbers;
mod repeats;
mod results;
mod set_operations;
mod texts;
mod times;
mod value;

pub use assignment::Targets;

use self::calls::{Call, Implementation};
use self::keys::Need;
use self::value::Value;
use crate::Semantics;
use crate::types::Type;
use arrow::datatypes::Field;
use datafusion::common::{Column, DFSchema, Result, internal_datafusion_err, internal_err};
use datafusion::execution::SessionState;
use datafusion::logical_expr::{Expr, LogicalPlan, Projection};
use millstream_upgrade::Meaning;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::iter::zip;
use std::sync::Arc;

pub(crate) struct Binder<'a> {
    state: &'a SessionState,
    /// The session's time zone; `None` for UTC.
    zone: Option<String>,
    /// That of the statement, or of the function whose body is being bound.
    meaning: Meaning,
    /// The columns that expressions can read. The last scope is that of the current node, and those
    /// before it are of outer queries.
    scopes: Vec<Scope>,
    /// The rows of the last round of each recursive query that is being bound.
    work_tables: HashMap<String, Bound>,
    /// The type that each parameter without one has got, by its name, such as `$1`.
    parameters: RefCell<BTreeMap<String, Option<Field>>>,
    /// The functions whose bodies are being bound, outermost first.
    inlining: Vec<String>,
    /// The number of bodies that have been bound for the outermost call of such a function.
    bodies: Cell<usize>,
    repeats: repeats::Repeats,
}

type Scope = HashMap<Column, Value>;

/// A bound plan. Each of `columns` is a reference to the plan's column at its position.
#[derive(Clone)]
struct Bound {
    plan: LogicalPlan,
    columns: Vec<Value>,
}

impl<'a> Binder<'a> {
    pub(crate) fn new(state: &'a SessionState) -> Self {
        let semantics = state.config().get_extension::<Semantics>();
        Self {
            state,
            zone: semantics.and_then(|semantics| semantics.time_zone.clone()),
            meaning: Semantics::meaning_in(state),
            scopes: Vec::new(),
            work_tables: HashMap::new(),
            parameters: RefCell::default(),
            inlining: Vec::new(),
            bodies: Cell::new(0),
            repeats: repeats::Repeats::default(),
        }
    }

    /// Returns the type that each parameter without one has got, by its name.
    pub(crate) fn into_parameters(self) -> BTreeMap<String, Field> {
        let or_text = |(name, field): (String, Option<Field>)| {
            let field = field.unwrap_or_else(|| Field::new(&name, Type::Text.layout(), true));
            (name, field)
        };
        BTreeMap::from_iter(self.parameters.into_inner().into_iter().map(or_text))
    }

    /// Runs `bind` in a scope with the columns of `inputs`.
    fn over<T>(
        &mut self,
        inputs: &[&Bound],
        bind: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let columns = inputs
            .iter()
            .flat_map(|input| zip(input.plan.schema().columns(), input.columns.iter().cloned()));
        self.scopes.push(columns.collect());
        let bound = bind(self);
        self.scopes.pop();
        bound
    }

    /// Finds a column in the innermost scope that has it, after `skipped` scopes.
    fn column(&self, column: &Column, skipped: usize) -> Result<&Value> {
        let mut scopes = self.scopes.iter().rev().skip(skipped);
        let found = scopes.find_map(|scope| {
            let has_name = |other: &Column| {
                other.name == column.name
                    && (column.relation.iter()).all(|one| {
                        other
                            .relation
                            .as_ref()
                            .is_some_and(|it| one.resolved_eq(it))
                    })
            };
            let alike = || scope.iter().find(|(other, _)| has_name(other));
            scope.get(column).or_else(|| Some(alike()?.1))
        });
        found.ok_or_else(|| match skipped {
            0 => internal_datafusion_err!("the column {column} is in no scope"),
            _ => crate::unsupported(&format!("{column} in this subquery"), "write it as a join")
                .into(),
        })
    }
}

impl Bound {
    /// Takes the type and the source of each column from `values`, and the rest from the plan.
    fn new(plan: LogicalPlan, values: impl IntoIterator<Item = Value>) -> Self {
        let column = |((relation, field), value): ((_, &Arc<Field>), Value)| Value {
            expr: Expr::Column(Column::from((relation, field))),
            layout: field.data_type().clone(),
            ..value
        };
        let columns = zip(plan.schema().iter(), values).map(column).collect();
        Self { plan, columns }
    }

    /// Takes the types from the marks of the plan's columns.
    fn marked(plan: LogicalPlan) -> Self {
        let columns = Vec::from_iter(plan.schema().fields().iter().map(Value::of_field));
        Self::new(plan, columns)
    }

    /// Computes `values` from the rows of `input`, as columns with the names of `names`.
    fn project(input: LogicalPlan, values: Vec<Value>, names: &DFSchema) -> Result<Self> {
        let named = zip(&values, names.columns()).map(|(value, name)| named(&value.expr, name));
        let projection = Projection::try_new(named.collect(), Arc::new(input))?;
        for (value, field) in zip(&values, projection.schema.fields()) {
            if cfg!(debug_assertions) && !value.layout.equals_datatype(field.data_type()) {
                return internal_err!("{} is not a {}: {field}", value.expr, value.layout);
            }
        }
        Ok(Self::new(LogicalPlan::Projection(projection), values))
    }

    /// Changes each column, by its position. It adds no node if all stay as they are. A literal or
    /// a parameter of a select list reaches `change` as itself, so that it can still get a type.
    fn map(self, mut change: impl FnMut(usize, Value) -> Result<Value>) -> Result<Self> {
        let names = self.plan.schema().clone();
        let mut values = self.columns.clone();
        let mut input = &self.plan;
        if let LogicalPlan::Projection(projection) = input
            && values.iter().any(|value| value.kind == Type::Unknown)
        {
            input = &projection.input;
            for (value, expr) in zip(&mut values, &projection.expr) {
                value.expr = expr.clone().unalias();
            }
        }
        let changed = zip(0.., &values).map(|(at, value)| change(at, value.clone()));
        let changed = changed.collect::<Result<Vec<_>>>()?;
        if zip(&changed, &values).all(|(new, old)| new.expr == old.expr) {
            return Ok(Self::new(self.plan, changed));
        }
        Self::project(input.clone(), changed, &names)
    }
}

/// Returns an expression whose column has this name.
fn named(expr: &Expr, name: Column) -> Expr {
    match expr {
        Expr::Column(column) if *column == name => expr.clone(),
        _ => expr.clone().alias_qualified(name.relation, name.name),
    }
}
