//! Names inside an expression of ORDER BY are columns of the input. DataFusion prefers a result
//! column of that name, so such an expression is refused unless the result has it.

use super::{column_names, normalized};
use crate::Error;
use crate::walk::walk_expressions;
use datafusion::sql::sqlparser::ast::{Expr, Select, SelectItem, Value};
use std::collections::HashSet;
use std::ops::ControlFlow;

/// DataFusion finds the input columns in the arguments of aggregates.
const AGGREGATES: [&str; 5] = ["count", "sum", "avg", "min", "max"];

/// Returns the aliases that hide an input column which the query uses.
pub(super) fn hidden_columns(select: &Select) -> HashSet<String> {
    let mut used = column_names(&select.projection);
    used.extend(column_names(&select.selection));
    let hides = |item: &SelectItem| {
        let SelectItem::ExprWithAlias { expr, alias } = item else {
            return None;
        };
        let column = match expr {
            Expr::Identifier(column) => Some(column),
            Expr::CompoundIdentifier(path) => path.last(),
            _ => None,
        };
        Some(normalized(alias))
            .filter(|alias| used.contains(alias) && column.map(normalized).as_ref() != Some(alias))
    };
    select.projection.iter().filter_map(hides).collect()
}

pub(super) fn rewrite(
    key: &mut Expr,
    select: &Select,
    hidden: &HashSet<String>,
) -> ControlFlow<Error> {
    while let Expr::Nested(inner) = key {
        *key = std::mem::replace(inner.as_mut(), Expr::value(Value::Null));
    }
    if matches!(key, Expr::Identifier(_) | Expr::Value(_)) || hidden.is_empty() {
        return ControlFlow::Continue(());
    }
    let alias = select.projection.iter().find_map(|item| match item {
        SelectItem::ExprWithAlias { expr, alias } if *expr == *key => Some(alias.clone()),
        _ => None,
    });
    if let Some(alias) = alias {
        *key = Expr::Identifier(alias);
        return ControlFlow::Continue(());
    }
    let found = walk_expressions(&*key, |expr| match expr {
        Expr::Identifier(column) if hidden.contains(&normalized(column)) => {
            ControlFlow::Break(normalized(column))
        }
        _ => ControlFlow::Continue(()),
    });
    match found.break_value().filter(|_| !has_own_scope(key)) {
        Some(column) => ControlFlow::Break(Error::Invalid {
            reason: format!(
                "{column:?} in ORDER BY is a column of both the input and the result; choose another alias"
            ),
        }),
        None => ControlFlow::Continue(()),
    }
}

fn has_own_scope(key: &Expr) -> bool {
    let found = walk_expressions(key, |expr| match expr {
        Expr::Subquery(_) | Expr::Exists { .. } | Expr::InSubquery { .. } => ControlFlow::Break(()),
        Expr::Function(call)
            if AGGREGATES.contains(&call.name.to_string().to_ascii_lowercase().as_str()) =>
        {
            ControlFlow::Break(())
        }
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}
