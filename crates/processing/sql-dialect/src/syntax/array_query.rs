//! `ARRAY(SELECT ...)`, which becomes a scalar subquery with `array_agg`.

use crate::grammar::Postgres;
use crate::set_returning::call_with;
use crate::subqueries::ARRAY;
use datafusion::sql::sqlparser::ast::{
    Array, Expr, Function, FunctionArguments, SetExpr, TableFactor,
};
use datafusion::sql::sqlparser::parser::Parser;

pub(super) fn replacement(call: &Function) -> Option<Expr> {
    let FunctionArguments::Subquery(elements) = &call.args else {
        return None;
    };
    let text = format!("SELECT array_agg(element) FROM (SELECT 1) AS {ARRAY}(element)");
    let mut query = Parser::new(&Postgres)
        .try_with_sql(&text)
        .ok()?
        .parse_query()
        .ok()?;
    if let SetExpr::Select(select) = query.body.as_mut()
        && let TableFactor::Derived { subquery, .. } = &mut select.from[0].relation
    {
        subquery.clone_from(elements);
    }
    let empty = Expr::Array(Array {
        elem: Vec::new(),
        named: true,
    });
    Some(call_with("coalesce", [Expr::Subquery(query), empty]))
}
