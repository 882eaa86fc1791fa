//! Definitions that a materialized view keeps from the time of its statement: the queries of plain
//! views, and the columns of other materialized views. Later changes cannot alter its plan.

use crate::both::catalog::Catalog;
use crate::both::query::Context;
use crate::both::topic::inferred::SampledTypes;
use crate::worker::stream::wildcard;
use crate::{Access, Error, Purpose, Right, SavedViews};
use datafusion::catalog::TableProvider;
use datafusion::datasource::ViewTable;
use datafusion::error::DataFusionError;
use datafusion::execution::SessionState;
use datafusion::sql::parser::Statement;
use futures::future::BoxFuture;
use millstream_sql_dialect::{name_columns, parse_continuous_query, resolve_names};
use millstream_upgrade::Meaning;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Maximum depth of plain views that read plain views.
pub(crate) const VIEW_DEPTH_MAX: usize = 8;

#[derive(Default)]
pub(crate) struct Bindings {
    /// Set once the context plans a continuous query.
    pub(crate) is_continuous: AtomicBool,
    /// Set for the query of a view that is only compared with its replacement. The checks that have
    /// stopped that view must not cost it its state.
    pub(crate) is_replaced: bool,
    /// Set for the query of a deployed stream or view.
    pub(crate) is_stored: bool,
    /// Set for a query that stands in for a view whose error policy leaves out bad records.
    pub(crate) skips_bad_records: bool,
    pub(crate) sampled_types: Mutex<SampledTypes>,
    /// Paths of the columns and members that the planned statements use.
    pub(crate) used_fields: Mutex<Vec<String>>,
    /// Set while topics with a schema have the column `_value`.
    pub(crate) adds_value: AtomicBool,
    /// The stored plain views and the caller's permissions; `None` for a stored query.
    pub(crate) saved: Option<(Arc<dyn SavedViews>, Arc<dyn Access>)>,
    /// Queries of plain views: those of a stored query, or those that the statement has named.
    pub(crate) queries: Mutex<BTreeMap<String, String>>,
    /// Versions of meaning of those `queries` that have another one than the statement.
    pub(crate) meanings: Mutex<BTreeMap<String, Meaning>>,
    /// Schema ids of a stored query, by subject.
    pub(crate) schema_ids: BTreeMap<String, Option<i32>>,
    /// Marks, by name, the inputs of a stored query that were tables at its statement.
    pub(crate) are_tables: BTreeMap<String, bool>,
    /// Planned plain views. They refer to the context, so the planner must clear them.
    pub(crate) tables: Mutex<BTreeMap<String, Arc<dyn TableProvider>>>,
}

/// Plans the plain views that a statement reads, and adds them to the catalog of `context`.
pub(crate) fn plan_views<'a>(
    state: &'a SessionState,
    statement: &'a Statement,
    context: &'a Arc<Context>,
    depth: usize,
) -> BoxFuture<'a, Result<(), DataFusionError>> {
    Box::pin(async move {
        for table in state.resolve_table_references(statement)? {
            let name = table.table();
            let is_planned = context.bindings.tables.lock().contains_key(name);
            let Some(query) = bind(context, name).filter(|_| !is_planned) else {
                continue;
            };
            if depth >= VIEW_DEPTH_MAX {
                let reason = format!(
                    "the view {name:?} is nested in {VIEW_DEPTH_MAX} views, which is the limit; combine some of them"
                );
                return Err(DataFusionError::from(Error::Invalid { reason }));
            }
            let meaning = context.bindings.meanings.lock().get(name).copied();
            let meaning = meaning.unwrap_or(context.semantics.meaning);
            let mut inner = parse_continuous_query(&query, meaning)?;
            plan_views(state, &inner, context, depth + 1).await?;
            let mut own = Box::new(state.clone());
            Catalog(context.clone(), meaning).install(&mut own);
            let state = own.as_ref();
            name_columns(state, &mut inner).await?;
            if context.materialized.spec(name).is_some() {
                resolve_names(state, &mut inner).await?;
                wildcard::narrow(&mut inner, context, false);
            }
            let plan = context.plan(state, inner, Purpose::Read).await?;
            let view = Arc::new(ViewTable::new(plan, Some(query)));
            context.bindings.tables.lock().insert(name.to_owned(), view);
        }
        Ok(())
    })
}

/// Returns the query of a plain view, and records it for the spec.
fn bind(context: &Context, name: &str) -> Option<String> {
    let mut queries = context.bindings.queries.lock();
    if !queries.contains_key(name) {
        let (views, access) = context.bindings.saved.as_ref()?;
        let is_visible = || access.may(Right::Describe, name) && context.log.topic(name).is_none();
        let (query, meaning) = views.get(name).filter(|_| is_visible())?;
        queries.insert(name.to_owned(), query);
        if meaning != context.semantics.meaning {
            let mut meanings = context.bindings.meanings.lock();
            meanings.insert(name.to_owned(), meaning);
        }
    }
    queries.get(name).cloned()
}
