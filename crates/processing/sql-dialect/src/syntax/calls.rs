//! Calls that are other expressions in DataFusion.

use super::plain_arguments;
use datafusion::sql::sqlparser::ast::{CastKind, DataType, Expr, Function};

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
