//! Finds the calls in a statement, and rewrites those of table functions.

use crate::Error;
use crate::both::user_function::{Returns, SqlFunction, quoted};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArg, FunctionArguments, Ident, ObjectName, TableAlias, TableFactor,
    TableFunctionArgs, Visitor, VisitorMut,
};
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use millstream_sql_dialect::walk::{walk, walk_expressions_mut, walk_mut};
use millstream_sql_dialect::{Postgres, identifier, topic_name, unsupported};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::ControlFlow;

/// Returns the names of the functions that a statement calls.
pub(crate) fn called_names(statement: &Statement) -> BTreeSet<String> {
    match statement {
        Statement::Explain(explain) => called_names(&explain.statement),
        Statement::Statement(sql) => {
            let mut names = CalledNames::default();
            let ControlFlow::Continue(()) = walk(sql, &mut names);
            names.0
        }
        _ => BTreeSet::new(),
    }
}

/// Replaces each call of a table function in FROM by a lateral subquery, which unnests the list of
/// rows that the call returns.
pub(crate) fn rewrite_tables(
    statement: &mut Statement,
    function: &SqlFunction,
) -> Result<(), Error> {
    match statement {
        Statement::Explain(explain) => rewrite_tables(&mut explain.statement, function),
        Statement::Statement(sql) => walk_mut(sql, &mut TableRewriter(function))
            .break_value()
            .map_or(Ok(()), Err),
        _ => Ok(()),
    }
}

#[derive(Default)]
struct CalledNames(BTreeSet<String>);

impl Visitor for CalledNames {
    type Break = Infallible;

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Infallible> {
        if let Expr::Function(call) = expr {
            self.0.extend(stored_name(&call.name));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<Infallible> {
        if let TableFactor::Table {
            name,
            args: Some(_),
            ..
        }
        | TableFactor::Function { name, .. } = table
        {
            self.0.extend(stored_name(name));
        }
        ControlFlow::Continue(())
    }
}

struct TableRewriter<'a>(&'a SqlFunction);

impl VisitorMut for TableRewriter<'_> {
    type Break = Error;

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        if let Expr::Function(call) = expr
            && call.name.0.len() > 1
            && stored_name(&call.name).as_ref() == Some(&self.0.name)
        {
            call.name = ObjectName::from(vec![Ident::with_quote('"', &self.0.name)]);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Error> {
        if let TableFactor::Table {
            name,
            args: Some(TableFunctionArgs { args, .. }),
            alias,
            with_ordinality,
            ..
        }
        | TableFactor::Function {
            name,
            args,
            alias,
            with_ordinality,
            ..
        } = table
            && stored_name(name).as_ref() == Some(&self.0.name)
        {
            if *with_ordinality {
                return ControlFlow::Break(unsupported(
                    "WITH ORDINALITY",
                    "return the number as a column",
                ));
            }
            match self.subquery(std::mem::take(args), alias.take()) {
                Ok(subquery) => *table = subquery,
                Err(error) => return ControlFlow::Break(error),
            }
        }
        ControlFlow::Continue(())
    }
}

impl TableRewriter<'_> {
    fn subquery(
        &self,
        mut args: Vec<FunctionArg>,
        given: Option<TableAlias>,
    ) -> Result<TableFactor, Error> {
        let name = &self.0.name;
        let Returns::Table(columns) = &self.0.returns else {
            let reason = format!("{name} returns one value, not a table; call it after SELECT");
            return Err(Error::Invalid { reason });
        };
        let field = |(column, _): &(String, String)| {
            let literal = column.replace('\'', "''");
            format!("get_field(__row, '{literal}') AS {}", quoted(column))
        };
        let fields = Vec::from_iter(columns.iter().map(field)).join(", ");
        let alias = quoted(name.rsplit('.').next().unwrap_or(name));
        let name = quoted(name);
        let sql =
            format!("LATERAL (SELECT {fields} FROM UNNEST({name}()) AS __rows(__row)) AS {alias}");
        let internal = |error: ParserError| Error::Internal {
            reason: error.to_string(),
        };
        let mut parser = Parser::new(&Postgres)
            .try_with_sql(&sql)
            .map_err(internal)?;
        let mut subquery = parser.parse_table_factor().map_err(internal)?;
        let ControlFlow::Continue(()) = walk_expressions_mut(&mut subquery, |expr| {
            if let Expr::Function(call) = expr
                && let FunctionArguments::List(list) = &mut call.args
                && list.args.is_empty()
            {
                list.args = std::mem::take(&mut args);
            }
            ControlFlow::<Infallible>::Continue(())
        });
        if let TableFactor::Derived { alias, .. } = &mut subquery
            && given.is_some()
        {
            *alias = given;
        }
        Ok(subquery)
    }
}

/// Returns the name under which a function is stored: `a.f` for `f` in the schema `a`.
fn stored_name(name: &ObjectName) -> Option<String> {
    let parts = name.0.iter().filter_map(|part| part.as_ident());
    topic_name(&Vec::from_iter(
        parts.map(|part| identifier(&part.value, part.quote_style.is_some())),
    ))
}
