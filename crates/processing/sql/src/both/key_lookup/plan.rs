//! Recognizes a key lookup in a plan. The plan must not be optimized, because the optimizer removes
//! the conditions that are true at the moment, such as one on `now()`.

use crate::both::index::IndexedTable;
use crate::both::session::parameters::index as parameter_index;
use crate::both::topic::latest::LatestTable;
use crate::both::view::table::ViewTable;
use datafusion::catalog::TableProvider;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator};
use serde::{Deserialize, Serialize};
use std::any::Any;
use std::cmp::Ordering;

/// The source of a value in a lookup.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Operand {
    Parameter(usize),
    /// A constant, which is also the form of a parameter that has got its value.
    Constant,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LookupPlan {
    /// Name in the catalog.
    pub(crate) table: String,
    /// Position in the table of each column of the result.
    pub(crate) columns: Vec<usize>,
    /// Position in the table of each key column, and the value that it must have.
    pub(crate) key: Vec<(usize, Option<Operand>)>,
    /// The limits, except for positive integers, which do not affect a single row.
    pub(crate) limits: Vec<Operand>,
}

impl LookupPlan {
    pub(crate) fn of(plan: &LogicalPlan) -> Option<Self> {
        Self::below(plan).filter(Self::has_whole_key)
    }

    /// Returns whether all operands are parameters.
    pub(crate) fn has_only_parameters(&self) -> bool {
        !self.has_operand(Operand::Constant)
    }

    fn below(plan: &LogicalPlan) -> Option<Self> {
        use LogicalPlan as P;
        let input = match plan {
            P::TableScan(scan) if scan.filters.is_empty() && scan.projection.is_none() => {
                let table = indexed(source_as_provider(&scan.source).ok()?.as_ref())?;
                let is_plain = !table.layout.has_added_value();
                return (is_plain && !table.columns.is_empty()).then(|| Self {
                    table: scan.table_name.table().to_owned(),
                    columns: (0..plan.schema().fields().len()).collect(),
                    key: table.columns.iter().map(|one| (one.index, None)).collect(),
                    limits: Vec::new(),
                });
            }
            P::SubqueryAlias(_) | P::Projection(_) | P::Filter(_) | P::Sort(_) | P::Limit(_) => {
                plan.inputs().pop()?
            }
            _ => return None,
        };
        let mut lookup = Self::below(input)?;
        let columns = lookup.columns.clone();
        let position = |expr: &Expr| {
            let expr = expr.clone().unalias_nested().data;
            Some(columns[input.schema().maybe_index_of_column(expr.try_as_col()?)?])
        };
        match plan {
            P::SubqueryAlias(_) => {}
            P::Sort(sort)
                if sort
                    .expr
                    .iter()
                    .all(|key| position(unkeyed(&key.expr)).is_some()) => {}
            P::Projection(list) => {
                lookup.columns = list.expr.iter().map(position).collect::<Option<_>>()?
            }
            P::Filter(filter) => {
                for condition in split_conjunction(&filter.predicate) {
                    let Expr::BinaryExpr(BinaryExpr {
                        left,
                        op: Operator::Eq,
                        right,
                    }) = condition
                    else {
                        return None;
                    };
                    let sides = |column, value| {
                        position(uncast(unkeyed(column))).zip(lookup.operand(unkeyed(value)))
                    };
                    let (column, value) = sides(left, right).or_else(|| sides(right, left))?;
                    lookup.key.iter_mut().find(|one| **one == (column, None))?.1 = Some(value);
                }
            }
            P::Limit(limit) if limit.skip.is_none() && lookup.has_whole_key() => {
                let rows = limit.fetch.as_deref()?;
                if rows
                    .as_literal()
                    .is_none_or(|rows| rows.partial_cmp(&0_i64.into()) != Some(Ordering::Greater))
                {
                    lookup.limits.push(lookup.operand(rows)?);
                }
            }
            _ => return None,
        }
        Some(lookup)
    }

    /// A parameter may have one use and one cast, so that its inferred type tells its conversion.
    fn operand(&self, value: &Expr) -> Option<Operand> {
        match uncast(value) {
            Expr::Placeholder(placeholder) => {
                let parameter = Operand::Parameter(parameter_index(&placeholder.id)?);
                (!self.has_operand(parameter)).then_some(parameter)
            }
            other => uncast(other).as_literal().map(|_| Operand::Constant),
        }
    }

    fn has_operand(&self, operand: Operand) -> bool {
        self.limits.contains(&operand) || self.key.iter().any(|(_, one)| *one == Some(operand))
    }

    fn has_whole_key(&self) -> bool {
        self.key.iter().all(|(_, operand)| operand.is_some())
    }
}

pub(crate) fn indexed(provider: &dyn TableProvider) -> Option<IndexedTable> {
    let provider: &dyn Any = provider;
    match provider.downcast_ref::<ViewTable>() {
        Some(view) => view.indexed(),
        None => provider.downcast_ref::<LatestTable>()?.indexed(),
    }
}

/// Removes the calls by which the dialect compares a `numeric` in text, as the index does too.
fn unkeyed(value: &Expr) -> &Expr {
    match value {
        Expr::ScalarFunction(call)
            if ["numeric_key", "free_numeric_text"].contains(&call.name()) =>
        {
            call.args.first().map_or(value, |arg| unkeyed(uncast(arg)))
        }
        _ => value,
    }
}

fn uncast(value: &Expr) -> &Expr {
    match value {
        Expr::Cast(cast) => &cast.expr,
        _ => value,
    }
}
