//! Rewrites `hop(orders, ...)` to `hop((SELECT * FROM orders), ...)`, and `session` likewise.
//! DataFusion looks up tables before it plans, and finds only those after a FROM.

use crate::grammar::Postgres;
use crate::walk::walk_mut;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, TableFactor, VisitorMut,
};
use datafusion::sql::sqlparser::parser::Parser;
use std::convert::Infallible;
use std::ops::ControlFlow;

/// Rewrites all calls in a statement. The planner reports arguments that are not tables.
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

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Infallible> {
        if let TableFactor::Table {
            name,
            args: Some(call),
            ..
        } = table
            && matches!(
                name.to_string().to_ascii_lowercase().as_str(),
                "hop" | "session"
            )
            && let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(first))) = call.args.first_mut()
            && matches!(
                first,
                Expr::Identifier(_) | Expr::CompoundIdentifier(_) | Expr::Function(_)
            )
            && let Ok(mut parser) =
                Parser::new(&Postgres).try_with_sql(&format!("SELECT * FROM {first}"))
            && let Ok(query) = parser.parse_query()
        {
            *first = Expr::Subquery(query);
        }
        ControlFlow::Continue(())
    }
}
