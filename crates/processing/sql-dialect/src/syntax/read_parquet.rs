//! Rewrites `read_parquet('s3://b/*')` to `"s3://b/*$parquet" AS read_parquet`, which the catalog
//! resolves. A table function of DataFusion could not wait for the columns of the files.

use crate::Error;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, Ident, ObjectName, TableAlias, TableFactor, VisitMut,
    VisitorMut,
};
use std::ops::ControlFlow;

/// Suffix of the table name that stands for `read_parquet(url)`.
pub const PARQUET_SUFFIX: &str = "$parquet";
const FUNCTION: &str = "read_parquet";

/// Rewrites all calls in a statement.
pub(crate) fn rewrite(statement: &mut Statement) -> Result<(), Error> {
    match statement {
        Statement::Explain(explain) => rewrite(&mut explain.statement),
        Statement::Statement(sql) => sql.visit(&mut Rewriter).break_value().map_or(Ok(()), Err),
        _ => Ok(()),
    }
}

struct Rewriter;

impl VisitorMut for Rewriter {
    type Break = Error;

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Error> {
        if let TableFactor::Table {
            name, alias, args, ..
        } = table
            && let Some(call) = args.take_if(|_| name.to_string().eq_ignore_ascii_case(FUNCTION))
        {
            let Some(url) = url_of(&call.args) else {
                let reason = "read_parquet takes one URL in quotes, such as read_parquet('s3://bucket/folder/*.parquet')";
                return ControlFlow::Break(Error::Invalid {
                    reason: reason.to_owned(),
                });
            };
            let files = Ident::with_quote('"', format!("{url}{PARQUET_SUFFIX}"));
            *name = ObjectName::from(vec![files]);
            alias.get_or_insert(TableAlias {
                explicit: true,
                name: Ident::new(FUNCTION),
                columns: Vec::new(),
                at: None,
            });
        }
        ControlFlow::Continue(())
    }
}

fn url_of(args: &[FunctionArg]) -> Option<String> {
    match args {
        [FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(text)))] => {
            text.value.clone().into_string()
        }
        _ => None,
    }
}
