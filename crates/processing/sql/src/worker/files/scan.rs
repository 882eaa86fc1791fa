//! Scan of Parquet files. Its streams take the row groups in turn, and fetch one ahead.

use super::columns::Origin;
use super::prune::{Filter, Offsets};
use super::raw::RawColumns;
use super::row_group::RowGroup;
use crate::Error;
use crate::both::files::DataFile;
use crate::both::files::footers::Footer;
use crate::both::query::Context;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use datafusion::common::runtime::SpawnedTask;
use datafusion::error::DataFusionError;
use datafusion::execution::TaskContext;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use std::sync::Arc;

/// Footers that a stream loads at a time.
const FOOTERS_AHEAD: usize = 4;
/// Row groups that a stream holds or fetches.
const ROW_GROUPS_AHEAD: usize = 2;

/// The files of one table in a plan.
#[derive(Debug)]
pub(crate) struct FileScan {
    pub(crate) context: Arc<Context>,
    pub(crate) origin: Origin,
    pub(crate) files: Vec<DataFile>,
    /// All columns of the table.
    pub(crate) columns: SchemaRef,
    /// Columns of the result.
    pub(crate) schema: SchemaRef,
    /// Conditions that choose row groups.
    pub(crate) filters: Vec<Filter>,
    /// `None` for all rows.
    pub(crate) offsets: Option<Offsets>,
    /// Number of records within `offsets` that the scan skips, because they do not match the schema.
    pub(crate) bad_rows: u64,
    /// Set for a topic's table.
    pub(crate) raw: Option<RawColumns>,
}

/// The part of a scan that one stream reads.
pub(crate) struct Share {
    pub(crate) scan: Arc<FileScan>,
    pub(crate) stream: usize,
    pub(crate) streams: usize,
    /// Dynamic filters: they become narrower while the query runs.
    pub(crate) dynamic_filters: Vec<Filter>,
    /// Set if the oldest and the newest rows can make the others unnecessary.
    pub(crate) is_two_ended: bool,
    pub(crate) task: Arc<TaskContext>,
}

impl FileScan {
    /// Explains the error of a read, and keeps it for the coordinator of a distributed query.
    pub(crate) fn failed(&self, error: Error) -> Error {
        let error = self.origin.explain(error);
        *self.context.counters.scan_error.lock() = Some(error.clone());
        error
    }

    pub(crate) async fn footer(&self, file: &DataFile) -> Result<Footer, Error> {
        let footers = &self.context.stores.footers;
        footers.get(self.context.files.as_ref(), file).await
    }
}

impl Share {
    pub(crate) fn rows(self) -> BoxStream<'static, Result<RecordBatch>> {
        let files = self.in_order(self.scan.files.len());
        let share = Arc::new(self);
        stream::iter(files)
            .map(move |file| ahead(share.clone().row_groups(file)))
            .buffered(FOOTERS_AHEAD)
            .map_ok(|groups| stream::iter(groups.into_iter().map(Ok::<_, DataFusionError>)))
            .try_flatten()
            .boxed()
            .map_ok(|group| ahead(group.fetch()))
            .try_buffered(ROW_GROUPS_AHEAD)
            .map_ok(|fetched| stream::iter(fetched.into_iter().flatten()))
            .try_flatten()
            .boxed()
    }

    async fn row_groups(self: Arc<Self>, file: usize) -> Result<Vec<RowGroup>> {
        let footer = self.scan.footer(&self.scan.files[file]).await;
        let footer = footer.map_err(|error| self.scan.failed(error))?;
        let mut groups = self.in_order(footer.metadata().num_row_groups());
        groups.retain(|index| (file + index) % self.streams == self.stream);
        let group = |index| RowGroup {
            share: self.clone(),
            file,
            footer: footer.clone(),
            index,
        };
        Ok(groups.into_iter().map(group).collect())
    }

    /// Returns the indexes of files or row groups in the order of their reads.
    fn in_order(&self, count: usize) -> Vec<usize> {
        let index = |turn: usize| match (self.is_two_ended, turn % 2) {
            (false, _) => turn,
            (true, 0) => count - 1 - turn / 2,
            (true, _) => turn / 2,
        };
        (0..count).map(index).collect()
    }
}

/// Starts `work` at once, so that it goes on while its stream decodes earlier rows. Dropping the
/// result cancels it.
fn ahead<T: Send + 'static>(
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> futures::future::BoxFuture<'static, Result<T>> {
    let task = SpawnedTask::spawn(work);
    Box::pin(async move {
        let ended = task.await;
        ended.map_err(|error| DataFusionError::ExecutionJoin(Box::new(error)))?
    })
}
