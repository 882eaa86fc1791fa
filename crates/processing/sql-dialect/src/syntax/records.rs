//! `jsonb_to_record` and `jsonb_to_recordset` become subqueries that cast the members of each object.

use super::calls::cast;
use super::{normalized, string};
use crate::Error;
use crate::grammar::Postgres;
use crate::set_returning::call_with;
use crate::stubs::MEMBER;
use crate::walk::walk_expressions_mut;
use datafusion::sql::sqlparser::ast::{
    DataType, Expr, FunctionArg, FunctionArgExpr, Ident, SelectItem, SetExpr, TableAlias,
    TableFactor, TableFunctionArgs,
};
use datafusion::sql::sqlparser::parser::Parser;
use std::ops::ControlFlow;

/// Rewrites a table that is a call of such a function.
pub(crate) fn rewrite(table: &mut TableFactor) -> Result<(), Error> {
    if let TableFactor::Table {
        name,
        args: Some(TableFunctionArgs { args, .. }),
        alias,
        with_ordinality: false,
        ..
    }
    | TableFactor::Function {
        name,
        args,
        alias,
        with_ordinality: false,
        ..
    } = table
        && let name = name.to_string().to_ascii_lowercase()
        && let Some((kind @ ("json" | "jsonb"), rows @ ("record" | "recordset"))) =
            name.trim_start_matches("pg_catalog.").split_once("_to_")
        && let [FunctionArg::Unnamed(FunctionArgExpr::Expr(json))] = &args[..]
    {
        let to = if kind == "json" {
            DataType::JSON
        } else {
            DataType::JSONB
        };
        let json = cast(json.clone(), to);
        let (function, argument) = match rows {
            "record" => ("unnest".to_owned(), call_with("make_array", [json])),
            _ => (format!("{kind}_array_elements"), json),
        };
        *table = subquery(&function, &argument, alias.take()).ok_or_else(|| Error::Syntax {
            reason: format!("{name} needs its columns with types, as in AS r(id int, name text)"),
        })?;
    }
    Ok(())
}

/// `function` returns the objects as rows.
fn subquery(function: &str, argument: &Expr, given: Option<TableAlias>) -> Option<TableFactor> {
    let mut given = given.filter(|alias| !alias.columns.is_empty())?;
    let items = given.columns.drain(..).map(|column| {
        // A column has no limit of length, but a cast would cut the text.
        let to = match column.data_type? {
            DataType::Varchar(_) | DataType::CharacterVarying(_) => DataType::Text,
            DataType::Char(_) | DataType::Character(_) => DataType::Text,
            other => other,
        };
        let args = [
            Expr::Identifier(Ident::new("__record")),
            string(&normalized(&column.name)),
            string(&to.to_string().to_lowercase()),
        ];
        Some(SelectItem::ExprWithAlias {
            expr: cast(call_with(MEMBER, args), to),
            alias: column.name,
        })
    });
    let items = items.collect::<Option<_>>()?;
    let text = format!("LATERAL (SELECT NULL FROM {function}(NULL) AS __records(__record))");
    let mut parser = Parser::new(&Postgres).try_with_sql(&text).ok()?;
    let mut table = parser.parse_table_factor().ok()?;
    let _ = walk_expressions_mut(&mut table, |null| {
        null.clone_from(argument);
        ControlFlow::<()>::Continue(())
    });
    if let TableFactor::Derived {
        subquery, alias, ..
    } = &mut table
        && let SetExpr::Select(select) = subquery.body.as_mut()
    {
        select.projection = items;
        *alias = Some(given);
    }
    Some(table)
}
