//! Rewrites `latest(orders)` to `"orders$latest" AS orders`, and `read_parquet('s3://b/*')` to
//! `"s3://b/*$parquet" AS read_parquet`, which the catalog resolves. A table function of DataFusion
//! would read its argument as a column, and could not wait for the columns of files.

use crate::Error;
use crate::statement::identifier;
use crate::walk::walk_mut;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, Ident, ObjectName, TableAlias, TableFactor,
    TableFunctionArgs, VisitorMut,
};
use std::ops::ControlFlow;

/// Suffix of the table name that stands for `latest(topic)`.
pub const LATEST_SUFFIX: &str = "$latest";
/// Suffix of the table name that has every record of a topic, with its operation.
pub const CHANGES_SUFFIX: &str = "$changes";
/// Suffix of the table name that stands for `read_parquet(url)`.
pub const PARQUET_SUFFIX: &str = "$parquet";
/// Reserved words that call a function without parentheses.
const BARE_FUNCTIONS: [&str; 4] = [
    "current_date",
    "current_schema",
    "current_timestamp",
    "current_user",
];

/// Rewrites all calls in a statement.
pub(crate) fn rewrite(statement: &mut Statement) -> Result<(), Error> {
    match statement {
        Statement::Explain(explain) => rewrite(&mut explain.statement),
        Statement::Statement(sql) => walk_mut(sql, &mut Rewriter)
            .break_value()
            .map_or(Ok(()), Err),
        _ => Ok(()),
    }
}

struct Rewriter;

impl VisitorMut for Rewriter {
    type Break = Error;

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Error> {
        super::using::select_from_named(table);
        super::records::rewrite(table).map_or_else(ControlFlow::Break, ControlFlow::Continue)?;
        if let TableFactor::Table {
            name,
            args: args @ None,
            ..
        } = table
            && BARE_FUNCTIONS.contains(&name.to_string().to_ascii_lowercase().as_str())
        {
            *args = Some(TableFunctionArgs {
                args: Vec::new(),
                settings: None,
            });
        }
        let TableFactor::Table {
            name,
            alias,
            args: call @ Some(_),
            ..
        } = table
        else {
            return ControlFlow::Continue(());
        };
        let function = name.to_string().to_ascii_lowercase();
        let args = call.as_ref().map_or(&[][..], |call| &call.args);
        let (names, usage) = match function.as_str() {
            "latest" => (
                topic_of(args).map(|topic| (format!("{topic}{LATEST_SUFFIX}"), topic)),
                "latest takes the name of one topic, such as latest(orders) or latest(\"my-topic\")",
            ),
            "read_parquet" => (
                text_of(args).map(|url| (format!("{url}{PARQUET_SUFFIX}"), function.clone())),
                "read_parquet takes one URL in quotes, such as read_parquet('s3://bucket/folder/*.parquet')",
            ),
            _ => return ControlFlow::Continue(()),
        };
        let Some((table_name, default_alias)) = names else {
            let reason = usage.to_owned();
            return ControlFlow::Break(Error::Invalid { reason });
        };
        *call = None;
        *name = ObjectName::from(vec![Ident::with_quote('"', table_name)]);
        alias.get_or_insert(TableAlias {
            explicit: true,
            name: Ident::with_quote('"', default_alias),
            columns: Vec::new(),
            at: None,
        });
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
        _ => text_of(args),
    }
}

fn text_of(args: &[FunctionArg]) -> Option<String> {
    match args {
        [FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(text)))] => {
            text.value.clone().into_string()
        }
        _ => None,
    }
}
