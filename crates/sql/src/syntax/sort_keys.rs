//! Names inside an expression of ORDER BY are columns of the input. DataFusion prefers a result column of that name.

use super::{column_names, normalized};
use crate::Error;
use datafusion::sql::sqlparser::ast::{
    Expr, Ident, Select, SelectItem, TableFactor, Value, visit_expressions, visit_expressions_mut,
};
use std::collections::HashSet;
use std::ops::ControlFlow;

/// DataFusion finds the input columns in the arguments of aggregates.
const AGGREGATES: [&str; 5] = ["count", "sum", "avg", "min", "max"];

/// Returns the aliases that hide an input column which the query uses.
pub(super) fn hidden_columns(select: &Select) -> HashSet<String> {
    let mut used = column_names(&select.projection);
    used.extend(column_names(&select.selection));
    let hides = |item: &SelectItem| {
        let SelectItem::ExprWithAlias { expr, alias } = item else { return None };
        let column = match expr {
            Expr::Identifier(column) => Some(column),
            Expr::CompoundIdentifier(path) => path.last(),
            _ => None,
        };
        Some(normalized(alias)).filter(|alias| used.contains(alias) && column.map(normalized).as_ref() != Some(alias))
    };
    select.projection.iter().filter_map(hides).collect()
}

pub(super) fn rewrite(key: &mut Expr, select: &Select, hidden: &HashSet<String>) -> ControlFlow<Error> {
    while let Expr::Nested(inner) = key {
        *key = std::mem::replace(inner.as_mut(), Expr::value(Value::Null));
    }
    if matches!(key, Expr::Identifier(_) | Expr::Value(_)) || hidden.is_empty() || has_own_scope(key) {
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
    visit_expressions_mut(key, |expr| {
        if let Expr::Identifier(column) = expr
            && hidden.contains(&normalized(column))
        {
            let Some(table) = only_table(select) else {
                let reason = format!(
                    "{column} in ORDER BY is a column of both the input and the result; write its table before it, or choose another alias"
                );
                return ControlFlow::Break(Error::Invalid { reason });
            };
            *expr = Expr::CompoundIdentifier(vec![table, column.clone()]);
        }
        ControlFlow::Continue(())
    })
}

fn has_own_scope(key: &Expr) -> bool {
    let found = visit_expressions(key, |expr| match expr {
        Expr::Subquery(_) | Expr::Exists { .. } | Expr::InSubquery { .. } => ControlFlow::Break(()),
        Expr::Function(call) if AGGREGATES.contains(&call.name.to_string().to_ascii_lowercase().as_str()) => {
            ControlFlow::Break(())
        }
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}

fn only_table(select: &Select) -> Option<Ident> {
    let [from] = select.from.as_slice() else { return None };
    match &from.relation {
        _ if !from.joins.is_empty() => None,
        TableFactor::Table { alias: Some(alias), .. } | TableFactor::Derived { alias: Some(alias), .. } => {
            Some(alias.name.clone())
        }
        TableFactor::Table { name, args: None, .. } => name.0.last()?.as_ident().cloned(),
        _ => None,
    }
}
