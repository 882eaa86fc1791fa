//! Port for a protocol whose clients expect further tables and functions, such as PostgreSQL's
//! catalog.

use super::access::Right;
use super::saved_views::WithViews;
use crate::both::calls::prefetch::Prefetch;
use crate::both::catalog::PUBLIC;
use crate::both::view::encoding::COPY;
use crate::worker::planner::Planner;
use crate::{Error, SystemTable, is_sql_table};
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use datafusion::catalog::CatalogProvider;
use datafusion::error::DataFusionError;
use datafusion::execution::SessionState;
use datafusion::sql::sqlparser::ast::Statement;
use millstream_sql_dialect::{split_schema, topic_name};
use millstream_types::DeclaredIndex;
use serde_json::Value;
use std::sync::Arc;

/// Creates a frontend in a worker from the result of [`Frontend::save`].
pub type LoadFrontend = fn(Value) -> serde_json::Result<Arc<dyn Frontend>>;

/// Adapts statements to a client protocol before they are planned, for example by adding
/// PostgreSQL's catalog. A worker process plans the statement, so it works on a copy of the
/// frontend: [`Self::save`] sends the state there, and [`Self::findings`] brings the results back.
#[async_trait]
pub trait Frontend: Send + Sync + 'static {
    /// Rewrites a statement and adds the tables and functions that it needs. It runs on the threads
    /// of the query. Returns whether its plan then suits every session with the same
    /// [`Self::search_path`].
    async fn prepare(
        &self,
        statement: &mut Statement,
        state: &mut SessionState,
        relations: &Relations,
    ) -> Result<bool, DataFusionError>;

    fn search_path(&self) -> Vec<String>;

    /// Returns the state from which a worker creates its copy.
    fn save(&self) -> Value;

    /// Returns what [`Self::prepare`] has learned about the statement, such as the names that
    /// PostgreSQL would give its columns.
    fn findings(&self) -> Value;

    /// Stores the [`Self::findings`] of the worker's copy in the node's frontend.
    fn set_findings(&self, findings: Value);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RelationKind {
    Topic,
    /// A saved view or a system table.
    View,
    MaterializedView,
}

/// A table that the caller may describe.
#[derive(Debug, Clone)]
pub struct Relation {
    pub schema: String,
    pub name: String,
    pub kind: RelationKind,
    /// Query of a view, or statement of a materialized view.
    pub definition: Option<String>,
    /// Columns of the primary key, if it has one.
    pub key: Vec<String>,
    /// Its indexes on columns, by their names within the schema.
    pub indexes: Vec<DeclaredIndex>,
    pub is_readable: bool,
    pub is_writable: bool,
}

/// Source of the tables of a caller.
pub struct Relations(pub(crate) Planner);

impl Relations {
    /// Lists the tables of all schemas. The caller's rights are optional, because the node checks
    /// two for each topic.
    ///
    /// # Errors
    /// The materialized views cannot be listed.
    pub async fn list(&self, has_rights: bool) -> Result<Vec<Relation>, Error> {
        self.prefetch(Prefetch::Tables { has_rights }).await;
        let materialized = self
            .0
            .context
            .system
            .rows(SystemTable::MaterializedViews)
            .await?;
        let catalog = WithViews(self.0.clone());
        let may = |right, name: &str| has_rights && self.0.session.access.may(right, name);
        let relation = |schema: &String, name: String| {
            let row = materialized
                .iter()
                .find(|row| row.get("name").is_some_and(|found| *found == name));
            let (kind, definition) = match row {
                _ if schema != PUBLIC => (RelationKind::View, None),
                Some(row) => (
                    RelationKind::MaterializedView,
                    row.get("sql").and_then(Value::as_str).map(str::to_owned),
                ),
                None if self.0.context.log.topic(&name).is_some() => (RelationKind::Topic, None),
                None => (RelationKind::View, catalog.query(&name)),
            };
            let is_readable = kind == RelationKind::View || may(Right::Read, &name);
            let is_writable = kind == RelationKind::Topic && may(Right::Write, &name);
            // The dots in the names of other topics do not make schemas.
            let is_of_sql = kind != RelationKind::Topic
                || self
                    .0
                    .context
                    .log
                    .topic(&name)
                    .is_some_and(|topic| is_sql_table(&topic));
            let (key, indexes) = match kind {
                RelationKind::View => Default::default(),
                _ => (self.key(&name), self.indexes(&name)),
            };
            let parts = split_schema(&name).filter(|_| is_of_sql);
            let (schema, name) = parts.unwrap_or((schema.as_str(), name.as_str()));
            Relation {
                schema: schema.to_owned(),
                name: name.to_owned(),
                kind,
                definition,
                key,
                indexes,
                is_readable,
                is_writable,
            }
        };
        let mut relations = Vec::new();
        for schema in catalog.schema_names() {
            let names = catalog
                .schema(&schema)
                .map(|tables| tables.table_names())
                .unwrap_or_default();
            relations.extend(names.into_iter().map(|name| relation(&schema, name)));
        }
        Ok(relations)
    }

    /// Prepares [`Self::columns`] for these tables, so that a worker need not ask its node for each.
    pub async fn expect_columns(&self, relations: &[&Relation]) {
        let name = |one: &&Relation| topic_name(&[one.schema.clone(), one.name.clone()]);
        if !relations.is_empty() {
            let names = relations.iter().filter_map(name).collect();
            self.prefetch(Prefetch::Columns(names)).await;
        }
    }

    /// Returns the columns of a table, or `None` if it is gone or its schema or query cannot be
    /// used.
    pub async fn columns(&self, relation: &Relation) -> Option<SchemaRef> {
        let topic = topic_name(&[relation.schema.clone(), relation.name.clone()]);
        let (schema, name) = match &topic {
            Some(topic) => (PUBLIC, topic),
            None => (relation.schema.as_str(), &relation.name),
        };
        let tables = WithViews(self.0.clone()).schema(schema)?;
        Some(tables.table(name).await.ok()??.schema())
    }

    /// A view with equal rows numbers them in its key, but not in its columns.
    fn key(&self, name: &str) -> Vec<String> {
        let context = &self.0.context;
        if !context.log.topic(name).is_some_and(|it| it.is_table()) {
            return Vec::new();
        }
        let key = crate::primary_key(name, context.schemas.as_ref());
        if key.iter().any(|column| column == COPY) {
            return Vec::new();
        }
        key
    }

    fn indexes(&self, name: &str) -> Vec<DeclaredIndex> {
        let topic = self.0.context.log.topic(name);
        let mut all = topic.map_or_else(Vec::new, |it| DeclaredIndex::all(&it.configs));
        all.retain(|index| !index.columns.is_empty());
        for index in &mut all {
            index.name = index.name_in(name).to_owned();
        }
        all
    }

    async fn prefetch(&self, step: Prefetch) {
        if let Some(proxy) = self.0.session.engine.proxy() {
            proxy.prefetch(&step).await;
        }
    }
}
