//! Calls that are other expressions in DataFusion.

use super::plain_arguments;
use crate::set_returning::call_with;
use datafusion::sql::sqlparser::ast::{CastKind, DataType, Expr, Function, Ident, SelectItem};

/// Functions that return rows in PostgreSQL, and a list in DataFusion.
const RETURN_ROWS: [&str; 1] = ["generate_series"];

/// Unnests a result column that is the call of such a function.
pub(super) fn unnest_rows(item: &mut SelectItem) {
    let (expr, alias) = match &*item {
        SelectItem::UnnamedExpr(expr) => (expr, None),
        SelectItem::ExprWithAlias { expr, alias } => (expr, Some(alias.clone())),
        _ => return,
    };
    let Expr::Function(call) = expr else { return };
    let name = call.name.to_string().to_ascii_lowercase();
    if RETURN_ROWS.contains(&name.as_str()) {
        let alias = alias.unwrap_or_else(|| Ident::new(name));
        *item = SelectItem::ExprWithAlias {
            expr: call_with("unnest", [expr.clone()]),
            alias,
        };
    }
}

/// `date(x)` is a cast.
pub(super) fn replacement(call: &Function) -> Option<Expr> {
    let is_date = call.name.to_string().eq_ignore_ascii_case("date");
    match plain_arguments(call)?[..] {
        [time] if is_date => Some(cast(time.clone(), DataType::Date)),
        _ => None,
    }
}

/// Builds `CAST(expr AS data_type)`.
pub fn cast(expr: Expr, data_type: DataType) -> Expr {
    Expr::Cast {
        kind: CastKind::Cast,
        expr: Box::new(expr),
        data_type,
        array: false,
        format: None,
    }
}
