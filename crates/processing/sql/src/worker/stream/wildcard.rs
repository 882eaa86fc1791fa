//! `*` in a continuous query selects only the fields of topics, without their metadata columns.

use crate::both::query::Context;
use crate::worker::files::lake_table::HISTORY_SUFFIX;
use crate::worker::table_references::using_columns;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    ExceptSelectItem, Expr, FunctionArg, FunctionArgExpr, Ident, ObjectName, Query, Select,
    SelectItem, SelectItemQualifiedWildcardKind, SetExpr, Statement as Sql, TableFactor,
    TableWithJoins, WildcardAdditionalOptions,
};
use millstream_schema::layout::{
    HEADERS, KEY, OFFSET, PARTITION, QUARANTINE_SUFFIX, TIMESTAMP, TYPED_KEY, key_schema,
};
use millstream_sql_dialect::{CHANGES_SUFFIX, LATEST_SUFFIX, identifier, merge_using_columns};
use std::collections::BTreeSet;

/// A topic after FROM.
struct Relation {
    alias: String,
    has_typed_key: bool,
}

/// Adds `EXCEPT (_partition, ...)` to the plain wildcards of the outermost SELECT. In a stream,
/// that includes the parts of a union, and the wildcard over `tumble(topic, ...)`.
pub(crate) fn narrow(statement: &mut Statement, context: &Context, is_stream: bool) {
    let Statement::Statement(sql) = statement else {
        return;
    };
    let Sql::Query(query) = sql.as_mut() else {
        return;
    };
    let is_merged = merge_using(query, context);
    let mut parts = vec![query.body.as_mut()];
    while let Some(part) = parts.pop() {
        match part {
            SetExpr::Select(select) => narrow_select(select, context, is_merged, is_stream),
            SetExpr::SetOperation { left, right, .. } if is_stream => {
                parts.extend([&mut **left, &mut **right])
            }
            SetExpr::Query(inner) if is_stream => parts.push(&mut inner.body),
            _ => {}
        }
    }
}

fn narrow_select(select: &mut Select, context: &Context, is_merged: bool, is_stream: bool) {
    let factors = Vec::from_iter(select.from.iter().flat_map(tables));
    let topics: Vec<Relation> = factors
        .iter()
        .filter_map(|factor| {
            if is_stream && factors.len() == 1 {
                relation(factor, context).or_else(|| windowed(factor, context))
            } else {
                relation(factor, context)
            }
        })
        .collect();
    let aliases: Option<Vec<String>> = factors.iter().map(|factor| alias_of(factor)).collect();
    if let Some(aliases) = aliases.filter(|_| topics.len() > 1) {
        select.projection = select
            .projection
            .iter()
            .flat_map(|item| qualify(item, &aliases))
            .collect();
    }
    for item in &mut select.projection {
        let Some((qualifier, options)) = as_wildcard(item) else {
            continue;
        };
        let selected = topics
            .iter()
            .filter(|topic| qualifier.as_ref().is_none_or(|name| *name == topic.alias));
        if let Some(has_typed_key) = selected
            .map(|topic| topic.has_typed_key)
            .max()
            .filter(|_| is_merged || is_plain(options))
        {
            leave_out_metadata(options, has_typed_key);
        }
    }
}

/// Adds `EXCEPT` to the wildcards, with the columns that `added` returns for their tables. A window
/// over a table passes these columns on, and counts as that table.
pub(crate) fn leave_out_values(select: &mut Select, added: impl Fn(&str) -> Vec<&'static str>) {
    let added_to = |factor: &TableFactor| match factor {
        TableFactor::Table { name, .. } => {
            last_name(name).map_or_else(Vec::new, |name| added(&name))
        }
        _ => Vec::new(),
    };
    let mut hidden = Vec::new();
    for from in &mut select.from {
        let joined = from.joins.iter_mut().map(|join| &mut join.relation);
        for factor in joined.chain([&mut from.relation]) {
            let mut columns = added_to(factor);
            if let Some(rows) = window_rows(factor).filter(|rows| rows.distinct.is_none()) {
                columns = added_to(&rows.from[0].relation);
                let values = columns
                    .iter()
                    .map(|name| Expr::Identifier(Ident::new(*name)));
                rows.projection.extend(values.map(SelectItem::UnnamedExpr));
            }
            hidden.extend(columns.into_iter().map(|column| (alias_of(factor), column)));
        }
    }
    let factors = Vec::from_iter(select.from.iter().flat_map(direct_tables));
    let merges = select.from.iter().any(has_using);
    let aliases: Option<Vec<String>> = factors.iter().map(|factor| alias_of(factor)).collect();
    if let Some(aliases) = aliases.filter(|all| all.len() > 1 && !merges) {
        let items = select.projection.iter();
        select.projection = items.flat_map(|item| qualify(item, &aliases)).collect();
    }
    for item in &mut select.projection {
        let Some((qualifier, options)) = as_wildcard(item) else {
            continue;
        };
        let selected =
            (hidden.iter()).filter(|(alias, _)| qualifier.is_none() || *alias == qualifier);
        for column in BTreeSet::from_iter(selected.map(|(_, column)| *column)) {
            match &mut options.opt_except {
                Some(except) => except.additional_elements.push(Ident::new(column)),
                none => {
                    *none = Some(ExceptSelectItem {
                        first_element: Ident::new(column),
                        additional_elements: Vec::new(),
                    })
                }
            }
        }
    }
}

/// Returns the table and the options of `*` or `table.*`.
fn as_wildcard(item: &mut SelectItem) -> Option<(Option<String>, &mut WildcardAdditionalOptions)> {
    match item {
        SelectItem::Wildcard(options) => Some((None, options)),
        SelectItem::QualifiedWildcard(
            SelectItemQualifiedWildcardKind::ObjectName(name),
            options,
        ) => Some((last_name(name), options)),
        _ => None,
    }
}

fn leave_out_metadata(options: &mut WildcardAdditionalOptions, has_typed_key: bool) {
    let others = [OFFSET, TIMESTAMP, KEY, HEADERS]
        .into_iter()
        .chain(has_typed_key.then_some(TYPED_KEY));
    let mut additional_elements: Vec<Ident> = others.map(Ident::new).collect();
    if let Some(merged) = options.opt_except.take() {
        for name in merged
            .additional_elements
            .into_iter()
            .chain([merged.first_element])
        {
            if name.value != PARTITION
                && additional_elements
                    .iter()
                    .all(|one| one.value != name.value)
            {
                additional_elements.push(name);
            }
        }
    }
    options.opt_except = Some(ExceptSelectItem {
        first_element: Ident::new(PARTITION),
        additional_elements,
    });
}

/// Expands `*` over `USING` to the merged columns and `t.* EXCEPT (merged)`, and returns whether it
/// did.
fn merge_using(query: &mut Query, context: &Context) -> bool {
    let SetExpr::Select(select) = query.body.as_ref() else {
        return false;
    };
    let mut factors = select.from.iter().flat_map(tables);
    let merges = factors.any(|factor| relation(factor, context).is_some())
        && select.from.iter().any(has_using);
    let has_star = select
        .projection
        .iter()
        .any(|item| matches!(item, SelectItem::Wildcard(options) if is_plain(options)));
    merges && has_star && merge_using_columns(query).is_ok()
}

fn direct_tables(from: &TableWithJoins) -> impl Iterator<Item = &TableFactor> {
    std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation))
}

/// Returns the joins in parentheses, unless an alias hides their tables.
fn nested(table: &TableFactor) -> Option<&TableWithJoins> {
    match table {
        TableFactor::NestedJoin {
            table_with_joins,
            alias: None,
        } => Some(table_with_joins),
        _ => None,
    }
}

fn tables(from: &TableWithJoins) -> Vec<&TableFactor> {
    direct_tables(from)
        .flat_map(|table| nested(table).map_or_else(|| vec![table], tables))
        .collect()
}

fn has_using(from: &TableWithJoins) -> bool {
    from.joins.iter().any(|join| using_columns(join).is_some())
        || direct_tables(from).filter_map(nested).any(has_using)
}

fn is_plain(options: &WildcardAdditionalOptions) -> bool {
    *options
        == WildcardAdditionalOptions {
            wildcard_token: options.wildcard_token.clone(),
            ..Default::default()
        }
}

/// Replaces `*` by `a.*, b.*`, because EXCEPT refuses a name that several tables have.
fn qualify(item: &SelectItem, aliases: &[String]) -> Vec<SelectItem> {
    let name = |alias| {
        SelectItemQualifiedWildcardKind::ObjectName(vec![Ident::with_quote('"', alias)].into())
    };
    match item {
        SelectItem::Wildcard(options) if is_plain(options) => aliases
            .iter()
            .map(|alias| SelectItem::QualifiedWildcard(name(alias), options.clone()))
            .collect(),
        other => vec![other.clone()],
    }
}

fn alias_of(factor: &TableFactor) -> Option<String> {
    match factor {
        TableFactor::Table {
            alias: Some(alias), ..
        }
        | TableFactor::Derived {
            alias: Some(alias), ..
        } => Some(normalized(&alias.name)),
        TableFactor::Table { name, .. } => last_name(name),
        _ => None,
    }
}

fn relation(factor: &TableFactor, context: &Context) -> Option<Relation> {
    let TableFactor::Table {
        name, args: None, ..
    } = factor
    else {
        return None;
    };
    let name = last_name(name).filter(|name| context.materialized.spec(name).is_none())?;
    let topic = context.log.topic(
        name.trim_end_matches(LATEST_SUFFIX)
            .trim_end_matches(CHANGES_SUFFIX)
            .trim_end_matches(HISTORY_SUFFIX)
            .trim_end_matches(QUARANTINE_SUFFIX),
    )?;
    let has_typed_key = key_schema(&topic.name, context.schemas.as_ref()).is_some();
    Some(Relation {
        alias: alias_of(factor)?,
        has_typed_key,
    })
}

fn windowed(factor: &TableFactor, context: &Context) -> Option<Relation> {
    let mut topic = relation(&window_rows(&mut factor.clone())?.from[0].relation, context)?;
    if matches!(factor, TableFactor::Table { alias: Some(_), .. }) {
        topic.alias = alias_of(factor)?;
    }
    Some(topic)
}

/// Returns the first argument of a window if it is `(SELECT * FROM table)`, as the parser writes it.
fn window_rows(factor: &mut TableFactor) -> Option<&mut Select> {
    if let TableFactor::Table {
        args: Some(call), ..
    } = factor
        && let FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Subquery(rows))) =
            call.args.first_mut()?
        && let SetExpr::Select(select) = rows.body.as_mut()
        && matches!(&select.projection[..], [SelectItem::Wildcard(options)] if is_plain(options))
        && matches!(&select.from[..], [from] if from.joins.is_empty())
    {
        return Some(select);
    }
    None
}

fn last_name(name: &ObjectName) -> Option<String> {
    name.0.last()?.as_ident().map(normalized)
}

fn normalized(name: &Ident) -> String {
    identifier(&name.value, name.quote_style.is_some())
}
