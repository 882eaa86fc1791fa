//! Replaces PostgreSQL's syntax that the engine lacks by equivalents, and collects the catalog
//! tables and the functions that a query names.

use super::syntax::{array, expr_name, normalized, null, path, sql_type, string, take};
use super::{PG_CATALOG, tables};
use crate::values::{parameter, types};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DataType, Expr, Ident, ObjectName, Query, TableFactor, VisitorMut,
};
use millstream_sql_dialect::{call_with, cast};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// Types whose values are oids that are read and written as names.
const OID_ALIASES: [&str; 3] = ["regclass", "regtype", "regnamespace"];
/// Types for which the engine has another name.
const CATALOG_TYPES: [&str; 3] = ["oid", "name", "bpchar"];

#[derive(Default)]
pub(super) struct Rewriter {
    /// Schemas of the search path.
    pub(super) schemas: Vec<String>,
    /// Catalog tables by schema and name.
    pub(super) tables: BTreeSet<(&'static str, String)>,
    pub(super) functions: BTreeSet<String>,
}

impl VisitorMut for Rewriter {
    type Break = ();

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<()> {
        match table {
            TableFactor::Table {
                name,
                args: Some(_),
                ..
            }
            | TableFactor::Function { name, .. } => self.function(name),
            TableFactor::Table { name, .. } => {
                if let Some((schema, table)) = tables::find(name) {
                    *name = ObjectName::from(vec![Ident::new(schema), Ident::new(&table)]);
                    self.tables.insert((schema, table));
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::BinaryOp { op, .. } = expr
            && let Some(plain) = plain_operator(op)
        {
            *op = plain;
        }
        if let Some(equivalent) = equivalent(expr, &self.schemas) {
            *expr = equivalent;
        }
        if let Expr::Function(function) = expr {
            self.function(&mut function.name);
        }
        ControlFlow::Continue(())
    }
}

impl Rewriter {
    fn function(&mut self, name: &mut ObjectName) {
        if matches!(&path(name)[..], [schema, _] if schema == PG_CATALOG) {
            name.0.remove(0);
        }
        self.functions.extend(path(name).pop());
    }
}

fn equivalent(expr: &mut Expr, schemas: &[String]) -> Option<Expr> {
    match expr {
        Expr::Collate { expr, collation }
            if ["default", "C"].contains(&path(collation).pop()?.as_str()) =>
        {
            Some(take(expr))
        }
        Expr::Identifier(name)
            if name.quote_style.is_none() && normalized(name) == "current_schema" =>
        {
            Some(schemas.first().map_or_else(null, string))
        }
        Expr::Cast {
            expr, data_type, ..
        } => plain_cast(expr, data_type),
        Expr::Function(function) if path(&function.name).pop()? == "current_schemas" => {
            let has_implicit = function
                .args
                .to_string()
                .to_ascii_lowercase()
                .contains("true")
                && !schemas.iter().any(|schema| schema == PG_CATALOG);
            Some(array(
                has_implicit
                    .then_some(PG_CATALOG)
                    .into_iter()
                    .chain(schemas.iter().map(String::as_str))
                    .map(string),
            ))
        }
        // The catalog has the names of functions in the place of their oids.
        Expr::BinaryOp {
            left,
            op: BinaryOperator::NotEq,
            right,
        } if is_function_column(left) && right.to_string() == "0" => {
            Some(Expr::IsNotNull(Box::new(take(left))))
        }
        Expr::InSubquery {
            expr,
            subquery,
            negated,
        } if lists_search_path(subquery) && !schemas.is_empty() => Some(Expr::InList {
            expr: Box::new(take(expr)),
            list: schemas.iter().map(string).collect(),
            negated: *negated,
        }),
        _ => None,
    }
}

fn is_function_column(expr: &Expr) -> bool {
    matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
        && expr_name(expr).is_some_and(|name| ["typreceive", "typsend"].contains(&name.as_str()))
}

/// Recognizes Grafana's subquery for the schemas of the search path, which uses a scalar function
/// as a table.
fn lists_search_path(query: &Query) -> bool {
    let is_path = |table: &TableFactor| {
        matches!(table, TableFactor::Table { .. })
            && table
                .to_string()
                .starts_with("string_to_array(current_setting('search_path')")
    };
    query.body.as_select().is_some_and(|select| {
        select.selection.is_none() && select.from.iter().any(|from| is_path(&from.relation))
    })
}

fn plain_operator(operator: &BinaryOperator) -> Option<BinaryOperator> {
    use BinaryOperator as B;
    let B::PGCustomBinaryOperator(path) = operator else {
        return None;
    };
    let known = [
        B::PGRegexMatch,
        B::PGRegexIMatch,
        B::PGRegexNotMatch,
        B::PGRegexNotIMatch,
        B::Eq,
        B::NotEq,
    ];
    known
        .into_iter()
        .find(|plain| path.last() == Some(&plain.to_string()))
}

/// Converts a cast to a type of the catalog.
fn plain_cast(value: &mut Expr, data_type: &DataType) -> Option<Expr> {
    let name = data_type.to_string().to_ascii_lowercase();
    let plain = name.trim_start_matches("pg_catalog.");
    if OID_ALIASES.contains(&plain) {
        return Some(call_with(&format!("to_{plain}"), [take(value)]));
    }
    if let ("text" | "varchar", Expr::Function(inner)) = (plain, &*value)
        && let Some(alias) = OID_ALIASES
            .into_iter()
            .find(|alias| inner.name.to_string() == format!("to_{alias}"))
    {
        return Some(call_with(&format!("{alias}out"), [take(value)]));
    }
    let engine_type = match plain {
        // The catalog has the names of functions in the place of their oids.
        "regproc" => {
            return Some(call_with(
                "replace",
                [take(value), string("pg_catalog."), string("")],
            ));
        }
        "\"char\"" => "text".to_owned(),
        _ if plain.len() < name.len() || CATALOG_TYPES.contains(&plain.trim_end_matches("[]")) => {
            let known = types::named(plain).and_then(parameter::engine_type);
            known.unwrap_or_else(|| plain.to_owned())
        }
        _ => return None,
    };
    sql_type(&engine_type).map(|data_type| cast(take(value), data_type))
}
