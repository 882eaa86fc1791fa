//! Places in which a literal with a point stays a float.

use super::for_each;
use datafusion::sql::sqlparser::ast::{DataType, Expr, Query, SetExpr, Value, VisitMut};

/// The first term of a recursive query sets the types, so later rows would be cut to the digits of
/// its literals.
pub(super) fn in_recursion(query: &mut Query) {
    let recursive = query.with.iter_mut().filter(|with| with.recursive);
    for table in recursive.flat_map(|with| &mut with.cte_tables) {
        if let SetExpr::SetOperation { left, .. } = table.query.body.as_mut() {
            convert(left);
        }
    }
}

fn convert(part: &mut impl VisitMut) {
    for_each(part, |expr| {
        if let Expr::Value(literal) = &*expr
            && let Value::Number(digits, _) = &literal.value
            && digits.contains('.')
        {
            *expr = super::calls::cast(super::string(digits), DataType::DoublePrecision);
        }
    });
}
