//! `generate_series` of times or columns in FROM. DataFusion's takes only literals of one type, and
//! steps in UTC while it plans, so it becomes the function that returns a list.

use crate::set_returning::{alias_of, call_with};
use crate::walk::walk_mut;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, Ident, TableAliasColumnDef, TableFactor, VisitorMut,
};
use std::convert::Infallible;
use std::ops::ControlFlow;

const NAME: &str = "generate_series";

pub(crate) fn rewrite(statement: &mut Statement) {
    match statement {
        Statement::Explain(explain) => rewrite(&mut explain.statement),
        Statement::Statement(sql) => {
            let ControlFlow::Continue(()) = walk_mut(sql, &mut Rewriter);
        }
        _ => {}
    }
}

struct Rewriter;

impl VisitorMut for Rewriter {
    type Break = Infallible;

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Infallible> {
        if let TableFactor::Table {
            name,
            args: Some(call),
            alias,
            with_ordinality: false,
            ..
        } = table
            && name.to_string().eq_ignore_ascii_case(NAME)
            && let Some(args) = list_arguments(&call.args)
        {
            let mut alias = alias.take().unwrap_or_else(|| alias_of(Ident::new(NAME)));
            if alias.columns.is_empty() {
                alias.columns.push(TableAliasColumnDef::from_name("value"));
            }
            *table = TableFactor::UNNEST {
                alias: Some(alias),
                array_exprs: vec![call_with(NAME, args)],
                with_offset: false,
                with_offset_alias: None,
                with_ordinality: false,
            };
        }
        ControlFlow::Continue(())
    }
}

/// Returns the arguments of a series whose step can be an interval, or that uses a column.
fn list_arguments(args: &[FunctionArg]) -> Option<Vec<Expr>> {
    let step = args.get(2).map(ToString::to_string).unwrap_or_default();
    let has_column = args.iter().any(|arg| !super::column_names(arg).is_empty());
    let plain = |arg: &FunctionArg| match arg {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(arg)) => Some(arg.clone()),
        _ => None,
    };
    let is_number = !step.contains(|one: char| one.is_alphabetic() || one == '\'');
    (!is_number || has_column).then(|| args.iter().map(plain).collect())?
}
