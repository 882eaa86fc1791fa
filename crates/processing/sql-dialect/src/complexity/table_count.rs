//! Counts the tables of a statement before it is planned. The lists after `FROM` and `WITH` are
//! flat in the syntax tree, but deep in the plan. The planner also walks a `WITH` query once per
//! use, which can double with each query.

use crate::Error;
use crate::limits::{PLAN_NODES_MAX, TABLES_MAX};
use crate::syntax::normalized;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{Query, TableFactor, Visit, Visitor};
use std::collections::HashMap;
use std::ops::ControlFlow;

pub(crate) fn check_tables(statement: &Statement) -> Result<(), Error> {
    match statement {
        Statement::Explain(explain) => check_tables(&explain.statement),
        Statement::Statement(sql) => sql
            .visit(&mut TableCount::default())
            .break_value()
            .map_or(Ok(()), Err),
        _ => Ok(()),
    }
}

#[derive(Default)]
struct TableCount {
    written: usize,
    /// Tables with those of a `WITH` query for each use.
    expanded: usize,
    /// Value of `expanded` at the start of each enclosing query.
    starts: Vec<usize>,
    /// Names of the `WITH` queries by their addresses in the tree.
    names: HashMap<*const Query, String>,
    /// Expanded tables of the `WITH` queries. Scopes are ignored, so the largest query of a name
    /// counts.
    sizes: HashMap<String, usize>,
}

impl Visitor for TableCount {
    type Break = Error;

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<Error> {
        self.starts.push(self.expanded);
        for named in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.names
                .insert(&raw const *named.query, normalized(&named.alias.name));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &Query) -> ControlFlow<Error> {
        let tables = self.expanded - self.starts.pop().unwrap_or_default();
        if let Some(name) = self.names.remove(&std::ptr::from_ref(query)) {
            let size = self.sizes.entry(name).or_default();
            *size = tables.max(*size);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<Error> {
        self.written += 1;
        self.expanded += 1;
        if let TableFactor::Table { name, .. } = table {
            let parts: Vec<String> = name
                .0
                .iter()
                .filter_map(|part| part.as_ident())
                .map(normalized)
                .collect();
            // The planner also finds the query "a.b" under the name a.b.
            self.expanded += self
                .sizes
                .get(&parts.join("."))
                .copied()
                .unwrap_or_default();
        }
        for (what, value, limit) in [
            ("a table count of at least", self.written, TABLES_MAX),
            (
                "with each use of a WITH query a table count of at least",
                self.expanded,
                PLAN_NODES_MAX,
            ),
        ] {
            if value > limit {
                return ControlFlow::Break(Error::TooComplex { what, value, limit });
            }
        }
        ControlFlow::Continue(())
    }
}
