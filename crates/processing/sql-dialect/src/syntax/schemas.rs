//! A schema is a prefix of names: rewrites `ada.orders` to `"ada.orders" AS orders`.

use super::normalized;
use crate::walk::walk_mut;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    Expr, Ident, ObjectName, Select, SelectItem, SelectItemQualifiedWildcardKind, Statement as Sql,
    TableAlias, TableFactor, VisitorMut,
};
use std::collections::HashSet;
use std::convert::Infallible;
use std::ops::ControlFlow;

const CATALOG: &str = "millstream";
const PUBLIC: &str = "public";
/// Schemas without topics.
const BUILT_IN: [&str; 3] = ["system", "pg_catalog", "information_schema"];

/// Returns the name of the topic or view for `[[catalog.]schema.]name`, or `None` if the path can't
/// name one.
#[must_use]
pub fn topic_name(path: &[String]) -> Option<String> {
    match path.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [name] | [PUBLIC, name] | [CATALOG, PUBLIC, name] => Some(name.to_owned()),
        [schema, name] | [CATALOG, schema, name] if !BUILT_IN.contains(&schema) => {
            Some(format!("{schema}.{name}"))
        }
        _ => None,
    }
}

/// Splits the name of a topic or view into its schema and the rest, unless it is in `public`.
#[must_use]
pub fn split_schema(topic: &str) -> Option<(&str, &str)> {
    topic.split_once('.').filter(|(schema, name)| {
        !schema.is_empty() && !name.is_empty() && *schema != PUBLIC && !BUILT_IN.contains(schema)
    })
}

/// Rewrites all tables of a statement, and the columns that name them with their schema.
pub(crate) fn rewrite(statement: &mut Statement) {
    match statement {
        Statement::Explain(explain) => rewrite(&mut explain.statement),
        Statement::Statement(sql) => {
            if let Sql::ExplainTable { table_name, .. } = sql.as_mut() {
                join(table_name);
            }
            if let Sql::ShowColumns { show_options, .. } = sql.as_mut()
                && let Some(source) = &mut show_options.show_in
                && let Some(name) = &mut source.parent_name
            {
                join(name);
            }
            let mut tables = Tables::default();
            let ControlFlow::Continue(()) = walk_mut(sql, &mut tables);
            if !tables.0.is_empty() {
                let ControlFlow::Continue(()) = walk_mut(sql, &mut Qualifiers(tables.0));
            }
        }
        _ => {}
    }
}

/// Returns the topic of a path whose schema is a prefix.
fn prefixed(path: &[Ident]) -> Option<String> {
    let path: Vec<String> = path.iter().map(normalized).collect();
    topic_name(&path).filter(|topic| Some(topic) != path.last())
}

fn idents(name: &ObjectName) -> Vec<Ident> {
    let parts = name.0.iter();
    parts.filter_map(|part| part.as_ident().cloned()).collect()
}

/// Replaces a name whose schema is a prefix by its topic. Returns the topic and the last part.
fn join(name: &mut ObjectName) -> Option<(String, Ident)> {
    let mut path = idents(name);
    let topic = prefixed(&path)?;
    *name = ObjectName::from(vec![Ident::with_quote('"', &topic)]);
    Some((topic, path.pop()?))
}

/// Rewrites tables, and collects the topics of those without an alias.
#[derive(Default)]
struct Tables(HashSet<String>);

impl VisitorMut for Tables {
    type Break = Infallible;

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Infallible> {
        if let TableFactor::Table {
            name,
            alias,
            args: None,
            ..
        } = table
            && let Some((topic, short)) = join(name)
            && alias.is_none()
        {
            self.0.insert(topic);
            *alias = Some(TableAlias {
                explicit: true,
                name: short,
                columns: Vec::new(),
                at: None,
            });
        }
        ControlFlow::Continue(())
    }
}

/// Removes the schemas of these topics from the names of columns.
struct Qualifiers(HashSet<String>);

impl Qualifiers {
    /// Returns the number of parts before the table's own name.
    fn schema_parts(&self, path: &[Ident]) -> usize {
        let is_table = |parts: &usize| {
            let topic = path.get(..=*parts).and_then(prefixed);
            topic.is_some_and(|topic| self.0.contains(&topic))
        };
        (1..=2).find(is_table).unwrap_or(0)
    }
}

impl VisitorMut for Qualifiers {
    type Break = Infallible;

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Infallible> {
        use SelectItemQualifiedWildcardKind as Qualifier;
        for item in &mut select.projection {
            if let SelectItem::QualifiedWildcard(Qualifier::ObjectName(name), _) = item {
                let parts = self.schema_parts(&idents(name));
                name.0.drain(..parts);
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        if let Expr::CompoundIdentifier(path) = expr {
            let parts = self.schema_parts(&path[..path.len().saturating_sub(1)]);
            path.drain(..parts);
        }
        ControlFlow::Continue(())
    }
}
