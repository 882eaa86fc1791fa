//! Replaces PostgreSQL's functions that return rows by `unnest` of a function that returns a list:
//! `json_array_elements(x)` becomes `unnest(json_array_elements(x))`. DataFusion has no functions
//! that return rows.

use crate::Error;
use crate::statement::unsupported;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments, Ident,
    ObjectName, Select, SelectItem, TableAlias, TableAliasColumnDef, TableFactor,
    TableFunctionArgs, VisitMut, VisitorMut,
};
use std::ops::ControlFlow;

const FUNCTIONS: [&str; 4] = [
    "json_array_elements",
    "jsonb_array_elements",
    "json_array_elements_text",
    "jsonb_array_elements_text",
];

/// Rewrites a statement.
///
/// # Errors
/// Such a function has an argument with a name or a wildcard.
pub(crate) fn rewrite(statement: &mut Statement) -> Result<(), Error> {
    match statement {
        Statement::Explain(explain) => rewrite(&mut explain.statement),
        Statement::Statement(sql) => match sql.visit(&mut Rewriter) {
            ControlFlow::Continue(()) => Ok(()),
            ControlFlow::Break(name) => Err(unsupported(
                &format!("this argument of {name}"),
                "pass a plain value",
            )),
        },
        _ => Ok(()),
    }
}

struct Rewriter;

impl VisitorMut for Rewriter {
    type Break = String;

    /// The column of such a call has the function's name.
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<String> {
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) = item
                && let Some(name) = returns_rows(expr)
            {
                *item = SelectItem::ExprWithAlias {
                    expr: expr.clone(),
                    alias: Ident::new(name),
                };
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<String> {
        if returns_rows(expr).is_some() {
            let list = std::mem::replace(expr, Expr::Identifier(Ident::new("unnest")));
            *expr = unnest(list);
        }
        ControlFlow::Continue(())
    }

    /// In FROM, all forms become `UNNEST`. Its column has the name of its alias, as in PostgreSQL.
    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<String> {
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
            && let Some(array_exprs) = lists(name, args)?
        {
            let column = Ident::new(if function_name(name).is_some() {
                "value"
            } else {
                "unnest"
            });
            let alias = alias.take().or_else(|| Some(alias_of(column)));
            let with_ordinality = *with_ordinality;
            *table = TableFactor::UNNEST {
                alias,
                array_exprs,
                with_offset: false,
                with_offset_alias: None,
                with_ordinality,
            };
        }
        if let TableFactor::UNNEST {
            alias, array_exprs, ..
        } = table
            && array_exprs.len() == 1
        {
            let alias = alias.get_or_insert_with(|| alias_of(Ident::new("unnest")));
            if alias.columns.is_empty() {
                alias.columns.push(TableAliasColumnDef {
                    name: alias.name.clone(),
                    data_type: None,
                });
            }
        }
        ControlFlow::Continue(())
    }
}

/// Returns the lists whose elements a table function returns, or `None` for other functions.
fn lists(name: &ObjectName, args: &[FunctionArg]) -> ControlFlow<String, Option<Vec<Expr>>> {
    if let Some(name) = function_name(name) {
        return ControlFlow::Continue(Some(vec![call(&name, args.to_vec())]));
    }
    if !["unnest", "pg_catalog.unnest"].contains(&name.to_string().to_ascii_lowercase().as_str()) {
        return ControlFlow::Continue(None);
    }
    let list = |arg: &FunctionArg| match arg {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(list)) => Some(list.clone()),
        _ => None,
    };
    match args.iter().map(list).collect() {
        None => ControlFlow::Break(name.to_string()),
        lists => ControlFlow::Continue(lists),
    }
}

const fn alias_of(name: Ident) -> TableAlias {
    TableAlias {
        explicit: true,
        name,
        columns: Vec::new(),
        at: None,
    }
}

fn returns_rows(expr: &Expr) -> Option<String> {
    let Expr::Function(call) = expr else {
        return None;
    };
    function_name(&call.name)
}

fn function_name(name: &ObjectName) -> Option<String> {
    let name = name.to_string().to_ascii_lowercase();
    FUNCTIONS.contains(&name.as_str()).then_some(name)
}

fn unnest(list: Expr) -> Expr {
    call_with("unnest", [list])
}

/// Builds the call of a function with unnamed arguments.
pub fn call_with(name: &str, args: impl IntoIterator<Item = Expr>) -> Expr {
    call(
        name,
        args.into_iter()
            .map(|arg| FunctionArg::Unnamed(FunctionArgExpr::Expr(arg)))
            .collect(),
    )
}

fn call(name: &str, args: Vec<FunctionArg>) -> Expr {
    Expr::Function(Function {
        name: ObjectName::from(vec![Ident::new(name)]),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList {
            duplicate_treatment: None,
            args,
            clauses: Vec::new(),
        }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}
