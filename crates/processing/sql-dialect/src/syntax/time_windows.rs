//! Rewrites `hop(orders, ...)` to `hop((SELECT * FROM orders), ...)`, and `tumble` and `session`
//! likewise. DataFusion looks up tables before it plans, and finds only those after a FROM.
//! Flink's additional words in these calls are removed before the parser runs.

use crate::grammar::Postgres;
use crate::walk::walk_mut;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, TableFactor, VisitorMut,
};
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Whitespace};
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

/// Turns Flink's `TABLE(TUMBLE(TABLE t, DESCRIPTOR(at), ...))` into `TUMBLE(t, (at), ...)`.
pub(crate) fn blank_flink_words(all: &mut [TokenWithSpan]) {
    let tokens = all.iter_mut().map(|one| &mut one.token);
    let mut tokens = Vec::from_iter(tokens.filter(|one| !matches!(one, Token::Whitespace(_))));
    let word = |at: usize| match tokens.get(at).map(|one| &**one) {
        Some(Token::Word(word)) if word.quote_style.is_none() => word.value.as_str(),
        _ => "",
    };
    let is = |at: usize, keyword: &str| word(at).eq_ignore_ascii_case(keyword);
    let is_call = |at: usize| {
        tokens
            .get(at + 1)
            .is_some_and(|next| **next == Token::LParen)
    };
    let mut blanks = Vec::new();
    // The token before each open parenthesis.
    let mut callers = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        if **token == Token::LParen {
            callers.push(at.saturating_sub(1));
        } else if **token == Token::RParen {
            let wraps = |first: &usize| {
                is(*first, "table") && is_window(word(first + 2)) && is_call(first + 2)
            };
            if let Some(first) = callers.pop().filter(wraps) {
                blanks.extend([first, first + 1, at]);
            }
        } else if (is(at, "table") || (is(at, "descriptor") && is_call(at)))
            && callers
                .last()
                .is_some_and(|caller| is_window(word(*caller)))
        {
            blanks.push(at);
        }
    }
    for at in blanks {
        *tokens[at] = Token::Whitespace(Whitespace::Space);
    }
}

pub(super) fn is_window(name: &str) -> bool {
    ["tumble", "hop", "session"]
        .iter()
        .any(|one| one.eq_ignore_ascii_case(name))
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
            && is_window(&name.to_string())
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
