//! System tables, which describe the node: `system.topics` and others. Their rows come from a port.

pub mod rows;

use crate::Error;
use crate::both::query::Context;
use crate::worker::signatures;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::json::ReaderBuilder;
use async_trait::async_trait;
use datafusion::catalog::{MemTable, SchemaProvider, Session, TableProvider};
use datafusion::error::DataFusionError;
use datafusion::logical_expr::{Expr, TableType};
use datafusion::physical_plan::ExecutionPlan;
use rows::SystemTable;
use serde_json::{Map, Value};
use std::sync::Arc;

/// Source of the rows of system tables.
#[async_trait]
pub trait SystemTables: Send + Sync + 'static {
    /// Returns the rows of a table, each converted from the table's struct in [`rows`].
    async fn rows(
        &self,
        table: SystemTable,
    ) -> Result<Vec<Map<String, Value>>, millstream_task::Error>;
}

/// Schema `system` of the catalog.
#[derive(Debug)]
pub(crate) struct SystemSchema(pub(crate) Arc<Context>);

#[async_trait]
impl SchemaProvider for SystemSchema {
    fn table_names(&self) -> Vec<String> {
        SystemTable::ALL
            .iter()
            .map(|table| table.name().to_owned())
            .collect()
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>, DataFusionError> {
        if name == signatures::NAME {
            return Ok(Some(Arc::new(signatures::table(&self.0).await?)));
        }
        let found = SystemTable::ALL
            .into_iter()
            .find(|table| table.name() == name);
        Ok(found.map(|table| {
            Arc::new(SystemTableProvider {
                context: self.0.clone(),
                table,
            }) as Arc<dyn TableProvider>
        }))
    }

    fn table_exist(&self, name: &str) -> bool {
        name == signatures::NAME || SystemTable::ALL.iter().any(|table| table.name() == name)
    }
}

#[derive(Debug)]
struct SystemTableProvider {
    context: Arc<Context>,
    table: SystemTable,
}

#[async_trait]
impl TableProvider for SystemTableProvider {
    fn schema(&self) -> SchemaRef {
        self.table.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        let rows = self
            .context
            .system
            .rows(self.table)
            .await
            .map_err(Error::from)?;
        let batch = batch(self.table, &rows)?;
        MemTable::try_new(self.schema(), vec![vec![batch]])?
            .scan(state, projection, filters, limit)
            .await
    }
}

fn batch(table: SystemTable, rows: &[Map<String, Value>]) -> Result<RecordBatch, DataFusionError> {
    let mut decoder = ReaderBuilder::new(table.schema())
        .with_batch_size(rows.len().max(1))
        .build_decoder()?;
    decoder.serialize(rows)?;
    Ok(decoder
        .flush()?
        .unwrap_or_else(|| RecordBatch::new_empty(table.schema())))
}

/// Source of empty system tables.
#[derive(Debug, Default, Clone, Copy)]
pub struct NoSystem;

#[async_trait]
impl SystemTables for NoSystem {
    async fn rows(
        &self,
        _table: SystemTable,
    ) -> Result<Vec<Map<String, Value>>, millstream_task::Error> {
        Ok(Vec::new())
    }
}
