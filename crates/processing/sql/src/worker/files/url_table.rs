//! `read_parquet(url)` as a table. It has the columns of its first file and of its folders.

use super::columns::{Origin, folder_field};
use super::exec::{Estimate, FileExec};
use super::plan::{physical_filters, pushdown};
use super::scan::FileScan;
use crate::Error;
use crate::both::files::OpenUrl;
use crate::both::files::footers::Footer;
use crate::both::query::Context;
use arrow::datatypes::{Schema, SchemaRef};
use async_trait::async_trait;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::Result;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::{ExecutionPlan, project_schema};
use millstream_lake::foreign_fields;
use millstream_schema::folder_columns;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct UrlTable {
    context: Arc<Context>,
    url: String,
    open: OpenUrl,
    first: Footer,
    schema: SchemaRef,
}

impl UrlTable {
    pub(crate) async fn open(context: &Arc<Context>, url: &str) -> Result<Self, Error> {
        context.refuse_if_continuous(
            "read_parquet",
            "copy the files into a topic with CREATE TABLE name AS SELECT * FROM read_parquet(...), and read that",
        )?;
        let open = context.files.open_url(url).await?;
        // The query ends if its user loses the right to the connection.
        context.log.readable.lock().insert(open.connection.clone());
        let footers = &context.stores.footers;
        let first = footers.get(context.files.as_ref(), &open.files[0]).await?;
        let mut fields = foreign_fields(first.schema().fields(), first.metadata().file_metadata());
        for (name, _) in folder_columns(&open.files[0].name) {
            if first.schema().index_of(&name).is_err() {
                fields.push(folder_field(&name, &open.files));
            }
        }
        Ok(Self {
            context: context.clone(),
            url: url.to_owned(),
            schema: Arc::new(Schema::new(fields)),
            open,
            first,
        })
    }
}

#[async_trait]
impl TableProvider for UrlTable {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        filters.iter().copied().map(pushdown).collect()
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let files = &self.open.files;
        let scan = FileScan {
            context: self.context.clone(),
            origin: Origin::Url(self.url.clone()),
            files: files.clone(),
            columns: self.schema(),
            schema: project_schema(&self.schema, projection)?,
            filters: physical_filters(state, &self.schema, filters)?,
            offsets: None,
            bad_rows: 0,
            raw: None,
        };
        let bytes: u64 = files.iter().map(|file| file.bytes).sum();
        let first_rows = self.first.metadata().file_metadata().num_rows().max(1);
        let estimate = Estimate {
            files: files.len(),
            rows: (first_rows as f64 * bytes as f64 / files[0].bytes as f64).min(1e15) as u64,
            row_bytes: scan.row_bytes(&files[0], &self.first)?,
            distinct: Vec::new(),
        };
        let streams = state.config().target_partitions();
        Ok(Arc::new(FileExec::new(scan, Vec::new(), estimate, streams)))
    }
}
