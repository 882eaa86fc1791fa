//! Rewrites `latest(orders)` to `"orders$latest" AS orders`, which the catalog resolves. A table
//! function of DataFusion would read its argument as a column.

use crate::Error;
use crate::statement::identifier;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, Ident, ObjectName, TableAlias, TableFactor, VisitMut,
    VisitorMut,
};
use std::ops::ControlFlow;

/// Suffix of the table name that stands for `latest(topic)`.
pub const LATEST_SUFFIX: &str = "$latest";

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
            && let Some(call) = args.take_if(|_| name.to_string().eq_ignore_ascii_case("latest"))
        {
            let Some(topic) = topic_of(&call.args) else {
                let reason = "latest takes the name of one topic, such as latest(orders) or latest(\"my-topic\")";
                return ControlFlow::Break(Error::Invalid {
                    reason: reason.to_owned(),
                });
            };
            *name = ObjectName::from(vec![Ident::with_quote(
                '"',
                format!("{topic}{LATEST_SUFFIX}"),
            )]);
            let name = Ident::with_quote('"', topic);
            alias.get_or_insert(TableAlias {
                explicit: true,
                name,
                columns: Vec::new(),
                at: None,
            });
        }
        ControlFlow::Continue(())
    }
}

fn topic_of(args: &[FunctionArg]) -> Option<String> {
    match args {
        [FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Identifier(name)))] => {
            Some(identifier(&name.value, name.quote_style.is_some()))
        }
        [FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::CompoundIdentifier(path)))] => {
            let path: Vec<String> = path.iter().map(super::normalized).collect();
            super::schemas::topic_name(&path)
        }
        [FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(text)))] => {
            text.value.clone().into_string()
        }
        _ => None,
    }
}
