//! `pg_catalog` and `information_schema` as PostgreSQL's clients expect them. A statement gets only
//! the tables and functions that it names, made from the topics and views that its caller may
//! describe.

mod functions;
mod key_arrays;
mod rewrite;
mod simplify;
mod snapshot;
mod syntax;
mod tables;
mod wanted;

pub(crate) use self::snapshot::PUBLIC;
pub(crate) use self::tables::is_built_in;
pub(crate) use millstream_sql_dialect::quote_ident;

use self::rewrite::Rewriter;
use self::snapshot::Snapshot;
use crate::settings::{DATABASE, Settings};
use crate::values::Column;
use arrow::datatypes::Schema;
use async_trait::async_trait;
use datafusion::catalog::{
    CatalogProvider, MemoryCatalogProvider, MemorySchemaProvider, SchemaProvider,
};
use datafusion::common::Result;
use datafusion::execution::SessionState;
use datafusion::sql::sqlparser::ast::Statement;
use millstream_sql::{Frontend, Relations};
use millstream_sql_dialect::walk::walk_mut;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

const PG_CATALOG: &str = "pg_catalog";
const INFORMATION_SCHEMA: &str = "information_schema";

/// Adapts one statement.
pub(crate) struct PostgresFrontend {
    settings: Settings,
    /// PostgreSQL's names for the items of the last SELECT list; `None` for a wildcard.
    names: Mutex<Vec<Option<String>>>,
}

impl PostgresFrontend {
    pub(crate) const fn new(settings: Settings) -> Self {
        Self {
            settings,
            names: Mutex::new(Vec::new()),
        }
    }

    /// Returns the columns of the statement's result, with names such as `count` instead of
    /// `count(*)`.
    pub(crate) fn columns(&self, schema: &Schema) -> Vec<Column> {
        let mut columns = Column::all(schema);
        let names = self.names.lock();
        if names.len() == columns.len() || names.contains(&None) {
            let rename = |(column, name): (&mut Column, &String)| column.name.clone_from(name);
            columns
                .iter_mut()
                .zip(names.iter().map_while(Option::as_ref))
                .for_each(rename);
            columns
                .iter_mut()
                .rev()
                .zip(names.iter().rev().map_while(Option::as_ref))
                .for_each(rename);
        }
        columns
    }
}

/// Creates the frontend of a statement in an SQL worker.
///
/// # Errors
/// `saved` does not come from this crate's frontend.
pub fn load_frontend(saved: Value) -> serde_json::Result<Arc<dyn Frontend>> {
    Ok(Arc::new(PostgresFrontend::new(Settings::load(saved)?)))
}

#[async_trait]
impl Frontend for PostgresFrontend {
    fn save(&self) -> Value {
        self.settings.save()
    }

    fn search_path(&self) -> Vec<String> {
        self.settings.schemas()
    }

    fn findings(&self) -> Value {
        json!(*self.names.lock())
    }

    fn set_findings(&self, findings: Value) {
        if let Ok(names) = serde_json::from_value(findings) {
            *self.names.lock() = names;
        }
    }

    async fn prepare(
        &self,
        statement: &mut Statement,
        state: &mut SessionState,
        relations: &Relations,
    ) -> Result<bool> {
        let Statement::Query(query) = statement else {
            return Ok(false);
        };
        *self.names.lock() = syntax::column_names(&query.body);
        let mut used = Rewriter {
            schemas: self.settings.schemas(),
            ..Rewriter::default()
        };
        // The rewriter never stops early.
        let _ = walk_mut(query, &mut used);
        if !used.tables.is_empty() {
            simplify::simplify(query, &used.tables)?;
            used.functions.extend(key_arrays::rewrite(query));
        }
        let mut snapshot = Snapshot::new(self.settings.clone());
        if !used.tables.is_empty()
            || used
                .functions
                .iter()
                .any(|name| functions::reads_relations(name))
        {
            let has_rights = used.tables.iter().any(|(_, name)| name == "tables")
                || used
                    .functions
                    .iter()
                    .any(|name| name.ends_with("_privilege"));
            snapshot.load(relations, has_rights).await?;
            let wanted = wanted::tables(query, &snapshot);
            snapshot.load_columns(relations, &wanted).await;
        }
        if !used.tables.is_empty() {
            add_tables(state, &used.tables, &snapshot)?;
        }
        let has_functions = functions::register(state, &used.functions, &Arc::new(snapshot))?;
        Ok(used.tables.is_empty() && !has_functions)
    }
}

fn add_tables(
    state: &mut SessionState,
    used: &BTreeSet<(&'static str, String)>,
    snapshot: &Snapshot,
) -> Result<()> {
    let catalog = MemoryCatalogProvider::new();
    if let Some(own) = state.catalog_list().catalog(DATABASE) {
        for name in own.schema_names() {
            own.schema(&name)
                .map(|schema| catalog.register_schema(&name, schema))
                .transpose()?;
        }
    }
    for schema in [PG_CATALOG, INFORMATION_SCHEMA] {
        let provider = MemorySchemaProvider::new();
        for (_, name) in used.iter().filter(|(of, _)| *of == schema) {
            provider.register_table(name.clone(), tables::build(name, snapshot)?)?;
        }
        catalog.register_schema(schema, Arc::new(provider))?;
    }
    state
        .catalog_list()
        .register_catalog(DATABASE.to_owned(), Arc::new(catalog));
    let options = state.config_mut().options_mut();
    // DataFusion's own information schema has Arrow's names of types.
    options.catalog.information_schema = false;
    options.execution.target_partitions = 1;
    Ok(())
}
