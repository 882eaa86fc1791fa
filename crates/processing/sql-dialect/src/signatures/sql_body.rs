//! Reads the body of a function with `LANGUAGE sql`, which the binder puts in the place of each call.

use super::Parameter;
use super::declared::{Code, declare};
use crate::semantics::check_meaning;
use crate::syntax::standard_sql;
use crate::types::{Type, Written};
use crate::walk::walk_expressions_mut;
use crate::{Error, SqlState, unsupported};
use datafusion::execution::SessionState;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArguments, Ident, SelectItem, SetExpr, Statement as Sql, Value,
};
use millstream_upgrade::Meaning;
use std::iter::zip;
use std::ops::ControlFlow;

/// A function with `LANGUAGE sql`, as its statement has written it.
pub struct SqlDefinition<'a> {
    pub name: &'a str,
    /// Name and SQL type of each argument. A name can be empty.
    pub arguments: &'a [(String, String)],
    pub result: &'a str,
    pub query: Statement,
    pub meaning: Meaning,
    /// Set if the result is NULL when any argument is NULL.
    pub is_strict: bool,
}

/// A checked [`SqlDefinition`]. As in PostgreSQL, its types have lost modifiers such as `(10, 2)`.
pub(crate) struct SqlBody {
    pub(crate) name: String,
    /// An argument without a name is called `$1`, `$2` and so on.
    pub(crate) arguments: Vec<(String, Type)>,
    pub(crate) result: Type,
    /// The selected expression, in which the arguments are columns.
    pub(crate) expr: Expr,
    pub(crate) meaning: Meaning,
    pub(crate) is_strict: bool,
}

/// Lets the statements of a session call a function with `LANGUAGE sql`.
///
/// # Errors
/// A type does not exist, or the body is more than one expression.
pub fn declare_sql_function(
    state: &mut SessionState,
    mut function: SqlDefinition<'_>,
) -> Result<(), Error> {
    check_meaning(function.meaning)?;
    let mut arguments = Vec::new();
    for (number, (name, sql_type)) in zip(1.., function.arguments) {
        let name = match name.as_str() {
            "" => format!("${number}"),
            _ => name.clone(),
        };
        arguments.push((name, Written::parse(sql_type)?.kind));
    }
    let mut expr = selected(&mut function.query).ok_or_else(more_than_expression)?;
    let named = walk_expressions_mut(&mut expr, |part| name_argument(part, &arguments));
    named.break_value().map_or(Ok(()), Err)?;
    let parameters = arguments.iter().map(|one| Parameter::Of(one.1.clone()));
    let overloads = vec![parameters.collect()];
    let body = SqlBody {
        name: function.name.to_owned(),
        arguments,
        result: Written::parse(function.result)?.kind,
        expr,
        meaning: function.meaning,
        is_strict: function.is_strict,
    };
    declare(state, function.name, overloads, Code::Sql(Box::new(body)));
    Ok(())
}

/// Returns the expression of a query that has no other clause.
fn selected(statement: &mut Statement) -> Option<Expr> {
    let Sql::Query(query) = standard_sql(statement)? else {
        return None;
    };
    let SetExpr::Select(select) = query.body.as_ref() else {
        return None;
    };
    let [item @ (SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. })] =
        &select.projection[..]
    else {
        return None;
    };
    (query.to_string() == format!("SELECT {item}")).then(|| expr.clone())
}

/// Replaces `$1` by the name of its argument, and refuses subqueries.
fn name_argument(part: &mut Expr, arguments: &[(String, Type)]) -> ControlFlow<Error> {
    match part {
        Expr::Subquery(_) | Expr::Exists { .. } | Expr::InSubquery { .. } => {
            return ControlFlow::Break(more_than_expression());
        }
        Expr::Function(call) if matches!(call.args, FunctionArguments::Subquery(_)) => {
            return ControlFlow::Break(more_than_expression());
        }
        Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case("unnest") => {
            let what = "a function whose body returns rows";
            return ControlFlow::Break(unsupported(what, "return an array"));
        }
        _ => {}
    }
    if let Expr::Value(literal) = part
        && let Value::Placeholder(written) = &literal.value
    {
        let mut numbered = zip(1.., arguments);
        let Some((_, (name, _))) = numbered.find(|(at, _)| *written == format!("${at}")) else {
            let reason = format!("the function has no argument {written}");
            return ControlFlow::Break(SqlState::UndefinedParameter.error(reason));
        };
        *part = Expr::Identifier(Ident::with_quote('"', name));
    }
    ControlFlow::Continue(())
}

fn more_than_expression() -> Error {
    unsupported(
        "a function whose body has a table, a subquery or a further clause",
        "write SELECT and one expression, or create a view",
    )
}
