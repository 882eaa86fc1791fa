//! Rewrites or refuses PostgreSQL's syntax that DataFusion lacks, ignores, or understands differently.

mod using;

use crate::Error;
use crate::rows_of_arrays::call_with;
use crate::statement::{identifier, refused};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    CastKind, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, LimitClause, Query,
    TableAliasColumnDef, TableFactor, Value, VisitMut, VisitorMut, visit_expressions,
};
use std::collections::HashSet;
use std::convert::Infallible;
use std::ops::ControlFlow;

pub(crate) fn rewrite(statement: &mut Statement) -> Result<(), Error> {
    let sql = match statement {
        Statement::Explain(explain) => return rewrite(&mut explain.statement),
        Statement::Statement(sql) => sql,
        _ => return Ok(()),
    };
    let mut columns = HashSet::new();
    let ControlFlow::Continue(()) = visit_expressions(&*sql, |expr| {
        columns.extend(match expr {
            Expr::Identifier(column) => Some(normalized(column)),
            Expr::CompoundIdentifier(path) => path.last().map(normalized),
            _ => None,
        });
        ControlFlow::<Infallible>::Continue(())
    });
    sql.visit(&mut Rewriter { columns }).break_value().map_or(Ok(()), Err)
}

pub(crate) fn normalized(name: &Ident) -> String {
    identifier(&name.value, name.quote_style.is_some())
}

struct Rewriter {
    /// Names that the statement uses as columns.
    columns: HashSet<String>,
}

impl VisitorMut for Rewriter {
    type Break = Error;

    /// `FETCH FIRST n ROWS ONLY` is `LIMIT n`. DataFusion refuses the other forms.
    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Error> {
        let unlimited = || LimitClause::LimitOffset { limit: None, offset: None, limit_by: Vec::new() };
        if query.fetch.as_ref().is_some_and(|fetch| !fetch.with_ties && !fetch.percent)
            && let LimitClause::LimitOffset { limit: limit @ None, .. } =
                query.limit_clause.get_or_insert_with(unlimited)
        {
            let one = || Expr::value(Value::Number("1".to_owned(), false));
            *limit = query.fetch.take().map(|fetch| fetch.quantity.unwrap_or_else(one));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<Error> {
        using::rewrite(query).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Error> {
        if let TableFactor::Table { sample: Some(_), .. } | TableFactor::Derived { sample: Some(_), .. } = table {
            return ControlFlow::Break(refused("TABLESAMPLE", "use a filter such as WHERE _offset % 10 = 0"));
        }
        // The alias of a series also names its column, which is `value` otherwise.
        if let TableFactor::Table { name, args: Some(_), alias: Some(alias), .. } = table
            && name.to_string().eq_ignore_ascii_case("generate_series")
            && alias.columns.is_empty()
            && self.columns.contains(&normalized(&alias.name))
        {
            alias.columns.push(TableAliasColumnDef { name: alias.name.clone(), data_type: None });
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        match expr {
            Expr::AtTimeZone { timestamp, time_zone } => {
                *expr = call_with("timezone", [*time_zone.clone(), *timestamp.clone()]);
            }
            Expr::Cast { expr, data_type: DataType::Numeric(_) | DataType::Decimal(_), .. } => keep_digits(expr),
            Expr::Function(call) => {
                if let Some(replacement) = replacement(call) {
                    *expr = replacement;
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

/// Turns a literal with a fraction into text, because DataFusion would read it as a float.
fn keep_digits(expr: &mut Expr) {
    let unsigned = if let Expr::UnaryOp { expr, .. } = &*expr { expr.as_ref() } else { &*expr };
    if let Expr::Value(literal) = unsigned
        && matches!(&literal.value, Value::Number(digits, _) if digits.contains('.') && !digits.contains(['e', 'E', '_']))
    {
        *expr = Expr::value(Value::SingleQuotedString(expr.to_string()));
    }
}

fn replacement(call: &Function) -> Option<Expr> {
    let FunctionArguments::List(list) = &call.args else { return None };
    let args = list.args.iter().map(|arg| match arg {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(arg)) => Some(arg),
        _ => None,
    });
    let boxed = |expr: &Expr| Box::new(expr.clone());
    match (call.name.to_string().to_ascii_lowercase().as_str(), args.collect::<Option<Vec<_>>>()?.as_slice()) {
        ("date", &[time]) => Some(Expr::Cast {
            kind: CastKind::Cast,
            expr: boxed(time),
            data_type: DataType::Date,
            array: false,
            format: None,
        }),
        // DataFusion's AT TIME ZONE keeps the instant and attaches the zone, in which `date_trunc` then counts.
        ("date_trunc", &[unit, time, zone]) => {
            let time = Expr::AtTimeZone {
                timestamp: boxed(time),
                time_zone: Box::new(Expr::value(Value::SingleQuotedString(millstream_schema::UTC.to_owned()))),
            };
            Some(call_with(
                "date_trunc",
                [unit.clone(), Expr::AtTimeZone { timestamp: Box::new(time), time_zone: boxed(zone) }],
            ))
        }
        _ => None,
    }
}
