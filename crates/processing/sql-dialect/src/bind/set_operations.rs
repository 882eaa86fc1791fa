//! The nodes in whose columns values of several types meet: `VALUES`, set operations and recursion.

use super::casts::{layout_for, shared_source};
use super::{Binder, Bound, Need, Value, keys, named};
use crate::SqlState;
use crate::chains::SHORT_LINKS_MAX;
use crate::signatures::common_type;
use crate::statement::unsupported;
use crate::subqueries::subquery_of;
use crate::types::Type;
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, Field, Schema};
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{DFSchema, Result};
use datafusion::datasource::cte_worktable::CteWorkTable;
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::{
    Distinct, Expr, Join, LogicalPlan, LogicalPlanBuilder, RecursiveQuery, Union, Values,
};
use millstream_schema::FREE_NUMERIC;
use millstream_upgrade::Meaning;
use std::iter::zip;
use std::sync::Arc;

/// Converts a cell of `VALUES`, given its row and its column.
type Cell<'a> = &'a dyn Fn(&Binder<'_>, usize, usize, Value) -> Result<Value>;

impl Binder<'_> {
    pub(super) fn values(&mut self, rows: &Values, convert: Cell<'_>) -> Result<Bound> {
        let mut values = vec![Vec::new(); rows.values.len()];
        let mut columns = Vec::new();
        let mut fields = Vec::new();
        for (column, field) in rows.schema.fields().iter().enumerate() {
            let cells = self.over(&[], |binder| {
                let cells = rows.values.iter().enumerate().map(|(row, cells)| {
                    let cell = binder.expr(&cells[column])?;
                    convert(binder, row, column, cell)
                });
                cells.collect::<Result<Vec<_>>>()
            })?;
            let cells = self.unify(cells, "VALUES")?;
            fields.push(Field::new(field.name(), cells[0].layout.clone(), true));
            columns.push(cells[0].clone().map(|expr| expr));
            zip(&mut values, cells).for_each(|(row, cell)| row.push(cell.expr));
        }
        let schema = Arc::new(DFSchema::try_from(Schema::new(fields))?);
        Ok(Bound::new(
            constant_rows(Values { schema, values })?,
            columns,
        ))
    }

    pub(super) fn union(&mut self, union: Union) -> Result<Bound> {
        // A long chain has been balanced, so its pairs must not get types of their own.
        let all = (self.meaning >= Meaning::SHARED_PLANS).then(|| united(&union.inputs));
        let long = all.filter(|all| all.len() > SHORT_LINKS_MAX);
        let parts = long.unwrap_or(union.inputs);
        let inputs = parts.into_iter().map(|input| self.input(input));
        let inputs = inputs.collect::<Result<_>>()?;
        let (inputs, columns) = self.aligned(inputs, "UNION")?;
        let plans = inputs.into_iter().map(|input| Arc::new(input.plan));
        let plan = LogicalPlan::Union(Union::try_new_with_loose_types(plans.collect())?);
        Ok(Bound::new(plan, columns))
    }

    /// Binds `INTERSECT` or `EXCEPT`. The planner has made it a join, has given its sides aliases if
    /// their columns have the same names, and has made the left one distinct.
    pub(super) fn intersection(
        &mut self,
        join: &Join,
        left: Arc<LogicalPlan>,
        right: Arc<LogicalPlan>,
    ) -> Result<Bound> {
        let (left, is_distinct) = match left.as_ref() {
            LogicalPlan::Distinct(Distinct::All(rows)) => (rows.clone(), true),
            _ => (left, false),
        };
        let (sides, aliases): (Vec<_>, Vec<_>) = [left, right]
            .into_iter()
            .map(|side| match side.as_ref() {
                LogicalPlan::SubqueryAlias(it) => (it.input.clone(), Some(it.alias.clone())),
                _ => (side, None),
            })
            .unzip();
        let sides = sides.into_iter().map(|side| self.input(side));
        let sides = sides.collect::<Result<_>>()?;
        let sides = zip(self.aligned(sides, "INTERSECT or EXCEPT")?.0, aliases);
        let sides = sides.map(|(side, alias)| alias.into_iter().try_fold(side, Bound::alias));
        let mut sides = sides.collect::<Result<Vec<_>>>()?;
        let mut left = sides.remove(0);
        if is_distinct {
            left = self.distinct(left)?;
        }
        self.joined(join, left, sides.remove(0))
    }

    /// The first term decides the types. A `numeric` becomes free if a round adds decimal places.
    pub(super) fn recursion(&mut self, query: RecursiveQuery) -> Result<Bound> {
        let grouped = |value: Value| {
            if !query.is_distinct {
                return Ok(value);
            }
            let what = format!("UNION of {} values in a recursive query", value.kind);
            keys::key(value.clone(), Need::Equality)?;
            keys::grouped(value)?.ok_or_else(|| unsupported(&what, "write UNION ALL").into())
        };
        let mut first = self.input(query.static_term.clone())?.map(|_, value| {
            let value = self.known(value)?.canonical()?;
            let layout = widest(&value.layout);
            grouped(value.in_layout(&layout)?.map(|expr| expr))
        })?;
        let next = loop {
            let next = self.round(&query, &first)?;
            let mut layouts = Vec::new();
            for (one, other) in zip(&first.columns, &next.columns) {
                layouts.push(grown(&one.layout, &other.layout));
            }
            if zip(&first.columns, &layouts).all(|(one, layout)| one.layout == *layout) {
                break next.map(|at, value| grouped(value.in_layout(&layouts[at])?))?;
            }
            first = first.map(|at, value| value.in_layout(&layouts[at]))?;
        };
        let [first_term, next] = [first.plan, next.plan].map(Arc::new);
        let node = RecursiveQuery::try_new(query.name, first_term, next, query.is_distinct)?;
        Ok(Bound::new(LogicalPlan::RecursiveQuery(node), first.columns))
    }

    /// Binds the recursive term over rows like those of `first`, and converts it to their types.
    fn round(&mut self, query: &RecursiveQuery, first: &Bound) -> Result<Bound> {
        let fields = first.plan.schema().fields().iter();
        let fields = fields.map(|field| field.as_ref().clone().with_nullable(true));
        let table = CteWorkTable::new(&query.name, Arc::new(Schema::new(Vec::from_iter(fields))));
        let table = provider_as_source(Arc::new(table));
        let scan = LogicalPlanBuilder::scan(query.name.clone(), table, None)?.build()?;
        let name = scan.schema().columns().pop().and_then(|it| it.relation);
        let name = name.map_or_else(String::new, |name| name.table().to_owned());
        let rows = Bound::new(scan, first.columns.clone());
        let outer = self.work_tables.insert(name.clone(), rows);
        let next = self.input(query.recursive_term.clone());
        self.work_tables.extend(outer.map(|rows| (name, rows)));
        next?.map(|at, value| {
            let kind = &first.columns[at].kind;
            let overall = common_type([kind, &value.kind], "UNION")?;
            if overall != *kind && !(overall.is_text() && kind.is_text()) {
                let (name, number) = (&query.name, at + 1);
                return Err(SqlState::DatatypeMismatch.error(format!(
                    "column {number} of the recursive query {name:?} has the type {kind} in its first term, but {overall} overall; cast the first term's value to {overall}"
                )).into());
            }
            self.convert(value, kind)?.canonical()
        })
    }

    /// Gives each column of some inputs one type and layout. It also returns the shared columns.
    fn aligned(&self, inputs: Vec<Bound>, place: &str) -> Result<(Vec<Bound>, Vec<Value>)> {
        let width = inputs.first().map_or(0, |input| input.columns.len());
        for at in (0..width).filter(|_| self.is_earlier()) {
            let values = inputs.iter().map(|input| input.columns[at].clone());
            self.check_earlier("common", &Vec::from_iter(values))?;
        }
        let types = (0..width)
            .map(|at| common_type(inputs.iter().map(|input| &input.columns[at].kind), place));
        let types = types.collect::<Result<Vec<Type>, _>>()?;
        let mut cells = vec![Vec::new(); width];
        // The first pass only finds the layouts, so that a null can take that of the others.
        for input in &inputs {
            input.clone().map(|at, value| {
                cells[at].push(self.convert(value.clone(), &types[at])?);
                Ok(value)
            })?;
        }
        let columns = Vec::from_iter(cells.iter().map(|values| Value {
            layout: layout_for(values),
            source: shared_source(values),
            ..values[0].clone()
        }));
        let inputs = inputs.into_iter().enumerate().map(|(row, input)| {
            input.map(|at, _| cells[at][row].clone().in_layout(&columns[at].layout))
        });
        Ok((inputs.collect::<Result<_>>()?, columns))
    }
}

/// Returns the inputs of a union, with those of the unions among them.
fn united(inputs: &[Arc<LogicalPlan>]) -> Vec<Arc<LogicalPlan>> {
    let parts = inputs.iter().flat_map(|input| match input.as_ref() {
        LogicalPlan::Union(inner) => united(&inner.inputs),
        _ => vec![input.clone()],
    });
    parts.collect()
}

/// DataFusion computes `VALUES` while it plans, so rows with subqueries become a union.
fn constant_rows(rows: Values) -> Result<LogicalPlan> {
    let has_query = |cell: &Expr| cell.exists(|it| Ok(subquery_of(it).is_some()));
    if !(rows.values.iter().flatten()).any(|cell| matches!(has_query(cell), Ok(true))) {
        return Ok(LogicalPlan::Values(rows));
    }
    let select = |row: &Vec<Expr>| {
        let cells = zip(row, rows.schema.columns()).map(|(cell, name)| named(cell, name));
        LogicalPlanBuilder::empty(true).project(cells)?.build()
    };
    let mut selects = rows.values.iter().map(select).collect::<Result<Vec<_>>>()?;
    if selects.len() == 1 {
        return Ok(selects.swap_remove(0));
    }
    let inputs = selects.into_iter().map(Arc::new).collect();
    Union::try_new_with_loose_types(inputs).map(LogicalPlan::Union)
}

/// Returns the layout with the most whole digits for a scale.
fn widest(layout: &DataType) -> DataType {
    match layout {
        DataType::Decimal128(_, scale) => DataType::Decimal128(DECIMAL128_MAX_PRECISION, *scale),
        DataType::List(item) => DataType::new_list(widest(item.data_type()), true),
        other => other.clone(),
    }
}

/// Returns the layout of a recursive column whose next round has the layout `next`.
fn grown(layout: &DataType, next: &DataType) -> DataType {
    use DataType::{Decimal128, Decimal256, List};
    match (layout, next, &FREE_NUMERIC) {
        (Decimal128(_, scale), Decimal128(_, more) | Decimal256(_, more), Decimal128(_, free))
            if more > scale && scale < free =>
        {
            FREE_NUMERIC
        }
        (List(item), List(next), _) => {
            DataType::new_list(grown(item.data_type(), next.data_type()), true)
        }
        _ => layout.clone(),
    }
}
