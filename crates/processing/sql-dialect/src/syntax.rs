//! Rewrites or refuses PostgreSQL's syntax that DataFusion lacks, ignores, or understands
//! differently.

mod array_query;
pub(crate) mod calls;
pub(crate) mod forms;
pub(crate) mod frame_offsets;
mod named_windows;
pub(crate) mod ordinality;
mod records;
mod row_values;
pub(crate) mod scalar_tables;
pub(crate) mod schemas;
mod sort_keys;
pub(crate) mod system_time;
pub(crate) mod table_calls;
pub(crate) mod time_calls;
pub(crate) mod time_series;
pub(crate) mod time_windows;
pub(crate) mod using;

use crate::names::output::expr_name;
use crate::set_returning::call_with;
use crate::sharing::volatile::copied_random;
use crate::statement::{identifier, unsupported};
use crate::walk::{walk_expressions, walk_mut};
use crate::{Error, SqlState};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments,
    Ident, LimitClause, OrderByKind, Query, Select, SetExpr, Statement as Sql, TableFactor, Value,
    Visit, VisitMut, VisitorMut,
};
use millstream_upgrade::Meaning;
use std::collections::HashSet;
use std::convert::Infallible;
use std::ops::ControlFlow;

/// Maximum length of the operand that `LIKE ANY` copies for each pattern.
const MATCHED_BYTES_MAX: usize = 4_000;
/// Maximum length of the row that `IN (SELECT ...)` copies for each of its tests.
const TESTED_ROW_BYTES_MAX: usize = 1_000;

pub(crate) fn rewrite(tree: &mut (impl Visit + VisitMut), meaning: Meaning) -> Result<(), Error> {
    if meaning >= Meaning::UNCOPIED_RANDOM {
        walk_expressions(&*tree, check_random).continue_ok()?;
    }
    let columns = column_names(&*tree);
    let error = walk_mut(
        tree,
        &mut Rewriter {
            columns,
            is_sharing: meaning >= Meaning::SHARED_PLANS,
        },
    )
    .break_value();
    error.map_or(Ok(()), Err)
}

/// Returns the standard SQL in a statement of DataFusion.
pub(crate) fn standard_sql(statement: &mut Statement) -> Option<&mut Sql> {
    match statement {
        Statement::Explain(explain) => standard_sql(&mut explain.statement),
        Statement::Statement(sql) => Some(sql),
        _ => None,
    }
}

/// Returns the names that a part of a statement uses as columns.
pub(crate) fn column_names(part: &impl Visit) -> HashSet<String> {
    let mut columns = HashSet::new();
    let ControlFlow::Continue(()) = walk_expressions(part, |expr| {
        columns.extend(match expr {
            Expr::Identifier(column) => Some(normalized(column)),
            Expr::CompoundIdentifier(path) => path.last().map(normalized),
            _ => None,
        });
        ControlFlow::<Infallible>::Continue(())
    });
    columns
}

pub(crate) fn normalized(name: &Ident) -> String {
    identifier(&name.value, name.quote_style.is_some())
}

struct Rewriter {
    /// Names that the statement uses as columns.
    columns: HashSet<String>,
    /// See [`crate::sharing`].
    is_sharing: bool,
}

impl VisitorMut for Rewriter {
    type Break = Error;

    /// `FETCH FIRST n ROWS ONLY` is `LIMIT n`. DataFusion refuses the other forms.
    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Error> {
        let unlimited = || LimitClause::LimitOffset {
            limit: None,
            offset: None,
            limit_by: Vec::new(),
        };
        if query
            .fetch
            .as_ref()
            .is_some_and(|fetch| !fetch.with_ties && !fetch.percent)
            && let LimitClause::LimitOffset {
                limit: limit @ None,
                ..
            } = query.limit_clause.get_or_insert_with(unlimited)
        {
            let one = || Expr::value(Value::Number("1".to_owned(), false));
            *limit = query
                .fetch
                .take()
                .map(|fetch| fetch.quantity.unwrap_or_else(one));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<Error> {
        if let SetExpr::Select(select) = query.body.as_ref()
            && let Some(OrderByKind::Expressions(keys)) =
                query.order_by.as_mut().map(|order| &mut order.kind)
        {
            named_windows::resolve(keys, &select.named_window)?;
        }
        sort_keys::rewrite(query).map_or_else(ControlFlow::Break, ControlFlow::Continue)?;
        using::rewrite(query).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Error> {
        for condition in [&mut select.selection, &mut select.having]
            .into_iter()
            .flatten()
        {
            row_values::rewrite_condition(condition, self.is_sharing);
        }
        forms::keep_names(&mut select.projection);
        time_series::name_results(&mut select.projection);
        sort_keys::resolve_grouped_positions(select);
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<Error> {
        sort_keys::name_inputs(select);
        sort_keys::resolve_distinct_positions(select)
            .map_or_else(ControlFlow::Break, ControlFlow::Continue)?;
        named_windows::rewrite(select)
    }

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Error> {
        if let TableFactor::Table {
            sample: Some(_), ..
        }
        | TableFactor::Derived {
            sample: Some(_), ..
        } = table
        {
            return ControlFlow::Break(unsupported(
                "TABLESAMPLE",
                "use a filter such as WHERE _offset % 10 = 0",
            ));
        }
        // The planner would ignore a time that the caller has not resolved.
        if let TableFactor::Table {
            version: Some(_), ..
        } = table
        {
            return ControlFlow::Break(system_time::misplaced_system_time());
        }
        time_series::name_column(table, &self.columns);
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        match expr {
            Expr::Cast {
                expr,
                data_type: DataType::Text | DataType::Varchar(_),
                ..
            } if row_values::fields(expr).is_some() => ControlFlow::Break(unsupported(
                "the text of a row",
                "use concat_ws or to_jsonb",
            )),
            _ => ControlFlow::Continue(()),
        }
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        if self.is_sharing {
            check_repeated(expr).map_or_else(ControlFlow::Break, ControlFlow::Continue)?;
        }
        forms::rewrite(expr).map_or_else(ControlFlow::Break, ControlFlow::Continue)?;
        match expr {
            Expr::AtTimeZone {
                timestamp,
                time_zone,
            } => {
                *expr = call_with("timezone", [*time_zone.clone(), *timestamp.clone()]);
            }
            Expr::Function(call) if has_row_argument(call) => {
                return ControlFlow::Break(unsupported(
                    "table.* as an argument",
                    "name a column, or write to_jsonb(table)",
                ));
            }
            Expr::Function(call) => {
                crate::foreign::check_call(call)
                    .map_or_else(ControlFlow::Break, ControlFlow::Continue)?;
                if let Some(replacement) = calls::replacement(call)
                    .or_else(|| array_query::replacement(call))
                    .or_else(|| time_calls::replacement(call))
                    .or_else(|| time_series::replacement(call))
                {
                    *expr = replacement;
                }
            }
            _ => match row_values::rewrite(expr, self.is_sharing) {
                Ok(Some(replacement)) => *expr = Expr::Nested(Box::new(replacement)),
                Ok(None) => {}
                Err(error) => return ControlFlow::Break(error),
            },
        }
        ControlFlow::Continue(())
    }
}

/// Returns the left side that a rewrite copies for each of its tests, and its maximum length.
fn copied_operand(expr: &Expr) -> Option<(&Expr, usize)> {
    Some(match expr {
        Expr::InSubquery { expr, .. } if row_values::fields(expr).is_some() => {
            (expr, TESTED_ROW_BYTES_MAX)
        }
        Expr::Like {
            expr, any, pattern, ..
        }
        | Expr::ILike {
            expr, any, pattern, ..
        } if *any
            || matches!(&**pattern, Expr::Function(call) if forms::argument_of_all(call).is_some()) =>
        {
            (expr, MATCHED_BYTES_MAX)
        }
        _ => return None,
    })
}

/// Refuses a random value in an operand that a rewrite copies, because its copies would differ.
/// PostgreSQL copies the row before `IN (list)` too.
fn check_random(expr: &Expr) -> ControlFlow<Error> {
    use BinaryOperator::{Gt, GtEq, Lt, LtEq};
    let copied = match expr {
        Expr::BinaryOp {
            left,
            op: Lt | LtEq | Gt | GtEq,
            ..
        } if row_values::fields(left).is_some() => Some(expr),
        _ => copied_operand(expr).map(|(operand, _)| operand),
    };
    let Some(copied) = copied else {
        return ControlFlow::Continue(());
    };
    walk_expressions(copied, |part| match expr_name(part).as_deref() {
        Some("random" | "gen_random_uuid" | "uuid") if matches!(part, Expr::Function(_)) => {
            ControlFlow::Break(copied_random(
                "in a compared row, or before LIKE ANY or LIKE ALL",
            ))
        }
        _ => ControlFlow::Continue(()),
    })
}

/// Refuses a long operand that the passes would copy. Those inside it have been copied already.
fn check_repeated(expr: &Expr) -> Result<(), Error> {
    let Some((operand, limit)) = copied_operand(expr) else {
        return Ok(());
    };
    let value = operand.to_string().len();
    if value <= limit {
        return Ok(());
    }
    Err(SqlState::TooLarge.error(format!(
        "the left side of LIKE ANY, LIKE ALL or a row's IN (SELECT ...) expands to {value} bytes, and the limit is {limit}; \
         select it as a column of a WITH query"
    )))
}

fn has_row_argument(call: &Function) -> bool {
    let FunctionArguments::List(list) = &call.args else {
        return false;
    };
    list.args.iter().any(|arg| {
        matches!(
            arg,
            FunctionArg::Unnamed(
                FunctionArgExpr::QualifiedWildcard(_)
                    | FunctionArgExpr::Expr(Expr::QualifiedWildcard(..))
            )
        )
    })
}

/// Returns the arguments of a call, unless one has a name or is a wildcard.
pub(crate) fn plain_arguments(call: &Function) -> Option<Vec<&Expr>> {
    let FunctionArguments::List(list) = &call.args else {
        return None;
    };
    let args = list.args.iter().map(|arg| match arg {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(arg)) => Some(arg),
        _ => None,
    });
    args.collect()
}

pub(crate) fn string(text: &str) -> Expr {
    Expr::value(Value::SingleQuotedString(text.to_owned()))
}

pub(crate) fn string_of(expr: &Expr) -> Option<&str> {
    let Expr::Value(literal) = expr else {
        return None;
    };
    match &literal.value {
        Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => Some(text),
        _ => None,
    }
}
