//! PostgreSQL's names for the columns of a result.

use super::relations::last_name;
use super::stored::column_name;
use crate::syntax::normalized;
use datafusion::sql::sqlparser::ast::{AccessExpr, Expr, SelectItem, SetExpr, TrimWhereField};

/// Returns PostgreSQL's name for each item of the first SELECT list, or `None` for a wildcard.
pub fn result_names(body: &SetExpr) -> Vec<Option<String>> {
    match body {
        SetExpr::Select(select) => select.projection.iter().map(item_name).collect(),
        SetExpr::Query(query) => result_names(&query.body),
        SetExpr::SetOperation { left, .. } => result_names(left),
        _ => Vec::new(),
    }
}

pub fn item_name(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::UnnamedExpr(
            expr @ (Expr::TypedString(_) | Expr::Interval(_) | Expr::Case { .. }),
        ) => column_name(expr),
        SelectItem::UnnamedExpr(expr) => {
            Some(expr_name(expr).unwrap_or_else(|| "?column?".to_owned()))
        }
        SelectItem::ExprWithAlias { alias, .. } => Some(normalized(alias)),
        _ => None,
    }
}

pub fn expr_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Identifier(name) => Some(normalized(name)),
        Expr::CompoundIdentifier(names) => names.last().map(normalized),
        Expr::CompoundFieldAccess { root, access_chain } => {
            let field = access_chain.iter().rev().find_map(|access| {
                if let AccessExpr::Dot(field) = access {
                    Some(field)
                } else {
                    None
                }
            });
            expr_name(field.unwrap_or(root))
        }
        Expr::Function(function) => last_name(&function.name),
        Expr::Nested(expr) | Expr::Cast { expr, .. } | Expr::Collate { expr, .. } => {
            expr_name(expr)
        }
        Expr::Subquery(query) => result_names(&query.body).pop()?,
        Expr::Case { .. } => Some("case".to_owned()),
        Expr::Array(_) => Some("array".to_owned()),
        Expr::Exists { .. } => Some("exists".to_owned()),
        Expr::Extract { .. } => Some("extract".to_owned()),
        Expr::Floor { .. } => Some("floor".to_owned()),
        Expr::Ceil { .. } => Some("ceil".to_owned()),
        Expr::Substring {
            shorthand: true, ..
        } => Some("substr".to_owned()),
        Expr::Substring { .. } => Some("substring".to_owned()),
        Expr::Position { .. } => Some("position".to_owned()),
        Expr::Overlay { .. } => Some("overlay".to_owned()),
        Expr::BinaryOp { op, .. } if op.to_string() == "OVERLAPS" => Some("overlaps".to_owned()),
        Expr::AtTimeZone { .. } => Some("timezone".to_owned()),
        Expr::Trim { trim_where, .. } => Some(String::from(match trim_where {
            Some(TrimWhereField::Leading) => "ltrim",
            Some(TrimWhereField::Trailing) => "rtrim",
            Some(TrimWhereField::Both) | None => "btrim",
        })),
        _ => None,
    }
}
