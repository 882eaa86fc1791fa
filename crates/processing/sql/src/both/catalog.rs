//! Catalog of one query. Every topic is a table in the schema `public`, records that do not match
//! its schema are in `"topic$quarantine"`, and the schema `system` describes the node.

use crate::both::query::Context;
use crate::both::system::SystemSchema;
use crate::both::topic::latest::LatestTable;
use crate::both::topic::table::TopicTable;
use crate::both::uncommitted::{EXCLUDED, EXCLUDED_SUFFIX};
use crate::both::view::table::ViewTable;
use crate::worker::files::lake_table::{HISTORY_SUFFIX, LakeTable};
use crate::worker::files::url_table::UrlTable;
use async_trait::async_trait;
use datafusion::catalog::{CatalogProvider, SchemaProvider, TableProvider};
use datafusion::error::DataFusionError;
use millstream_schema::FormerValues;
use millstream_schema::layout::{Layout, QUARANTINE_SUFFIX, Rows};
use millstream_schema::primary_key::key_in_schema;
use millstream_sql_dialect::{LATEST_SUFFIX, PARQUET_SUFFIX, unsupported};
use millstream_types::internal_topics::is_hidden;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Name of the catalog.
pub(crate) const CATALOG: &str = "millstream";
/// Schema of the topics.
pub(crate) const PUBLIC: &str = "public";
const SYSTEM: &str = "system";

#[derive(Debug)]
pub(crate) struct Catalog(pub(crate) Arc<Context>);

impl CatalogProvider for Catalog {
    fn schema_names(&self) -> Vec<String> {
        vec![PUBLIC.to_owned(), SYSTEM.to_owned()]
    }

    fn schema(&self, name: &str) -> Option<Arc<dyn SchemaProvider>> {
        match name {
            PUBLIC => Some(Arc::new(PublicSchema(self.0.clone()))),
            SYSTEM => Some(Arc::new(SystemSchema(self.0.clone()))),
            _ => None,
        }
    }
}

#[derive(Debug)]
struct PublicSchema(Arc<Context>);

impl PublicSchema {
    fn split(name: &str) -> (&str, Rows) {
        if let Some(topic) = name.strip_suffix(HISTORY_SUFFIX) {
            return (topic, Rows::Valid);
        }
        let name = name.strip_suffix(LATEST_SUFFIX).unwrap_or(name);
        let name = name.strip_suffix(EXCLUDED_SUFFIX).unwrap_or(name);
        name.strip_suffix(QUARANTINE_SUFFIX)
            .map_or((name, Rows::Valid), |topic| (topic, Rows::Quarantined))
    }
}

#[async_trait]
impl SchemaProvider for PublicSchema {
    fn table_names(&self) -> Vec<String> {
        self.0.table_names()
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>, DataFusionError> {
        if let Some(view) = self.0.bindings.tables.lock().get(name) {
            return Ok(Some(view.clone()));
        }
        if let Some(url) = name.strip_suffix(PARQUET_SUFFIX) {
            return Ok(Some(Arc::new(UrlTable::open(&self.0, url).await?)));
        }
        let (topic, rows) = Self::split(name);
        if name.ends_with(LATEST_SUFFIX) && topic.ends_with(HISTORY_SUFFIX) {
            let instead = "keep the rows with row_number() OVER (PARTITION BY _key ORDER BY _offset DESC) = 1";
            return Err(unsupported("latest() of a history", instead).into());
        }
        let Some(view) = self.0.log.topic(topic) else {
            if name.ends_with(EXCLUDED_SUFFIX) {
                let table = topic.to_owned();
                let hint = "CREATE TABLE creates one".to_owned();
                return Err(crate::Error::UnknownTable { table, hint }.into());
            }
            return Ok(None);
        };
        if let Some(spec) = self.0.materialized.spec(name) {
            let view = ViewTable::new(self.0.clone(), view, spec)?;
            self.0.note_sampled(&view.table.layout);
            return Ok(Some(Arc::new(view)));
        }
        let mut layout =
            Layout::of(topic, rows, self.0.schemas.as_ref()).map_err(crate::Error::from)?;
        let is_continuous = self.0.bindings.is_continuous.load(Ordering::Relaxed);
        if is_continuous {
            layout = layout.with_widest_decimals();
        }
        if name.ends_with(LATEST_SUFFIX) {
            // A source copies its table again after a change of a type, which replaces these values.
            layout = layout.with_present_columns(FormerValues::Null);
        } else if rows == Rows::Valid && is_continuous {
            layout = layout.with_present_columns(FormerValues::RefuseSelected);
        }
        self.0.note_sampled(&layout);
        if self.0.bindings.adds_value.load(Ordering::Relaxed)
            && !self.0.added_values(name).is_empty()
        {
            layout = layout.with_value();
        }
        let layout = Arc::new(layout);
        let mut table = TopicTable {
            context: self.0.clone(),
            topic: view,
            layout,
        };
        if name.ends_with(HISTORY_SUFFIX) {
            // The task runtime serves the table's rows as records.
            if is_continuous {
                return Ok(Some(Arc::new(table)));
            }
            return Ok(Some(Arc::new(LakeTable::new(table, true))));
        }
        if name.ends_with(EXCLUDED_SUFFIX) {
            table.topic.id = EXCLUDED;
            return Ok(Some(Arc::new(table)));
        }
        let has_key =
            rows == Rows::Valid && !key_in_schema(topic, self.0.schemas.as_ref()).is_empty();
        Ok(Some(if name.ends_with(LATEST_SUFFIX) || has_key {
            Arc::new(LatestTable { table })
        } else {
            Arc::new(table)
        }))
    }

    fn table_exist(&self, name: &str) -> bool {
        self.0.log.topic(Self::split(name).0).is_some()
    }
}

impl Context {
    /// Returns those of `_value` and `_raw_value` that a table has only if a query names one of them.
    pub(crate) fn added_values(&self, table: &str) -> Vec<&'static str> {
        let (topic, rows) = PublicSchema::split(table);
        let reads_log = self.materialized.spec(table).is_none()
            && !table.ends_with(EXCLUDED_SUFFIX)
            && self.log.topic(topic).is_some();
        match reads_log.then(|| Layout::of(topic, rows, self.schemas.as_ref())) {
            Some(Ok(layout)) => layout.with_value().added_values().collect(),
            _ => Vec::new(),
        }
    }

    /// Names of the topics that are listed as tables.
    pub(crate) fn table_names(&self) -> Vec<String> {
        self.log
            .topics()
            .into_iter()
            .map(|topic| topic.name)
            .filter(|name| !is_hidden(name))
            .collect()
    }
}
