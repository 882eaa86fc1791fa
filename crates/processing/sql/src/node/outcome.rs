//! Result of a statement, before a protocol encodes it.

use crate::{Error, LeftOut, QueryStream};
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use futures::stream::{BoxStream, StreamExt};

pub enum Outcome {
    Rows(Rows),
    /// A change has been made.
    Done {
        /// PostgreSQL's command tag, such as `INSERT 0 3`.
        tag: String,
        /// Description for people.
        message: String,
        /// Records that the query of the statement skipped.
        left_out: Vec<LeftOut>,
        /// A hazard of the change that the caller should know.
        warning: Option<String>,
    },
}

/// Rows of a running query. Dropping them cancels it.
pub struct Rows {
    pub schema: SchemaRef,
    pub batches: BoxStream<'static, Result<RecordBatch, Error>>,
    /// Returns the numbers of skipped records; final once `batches` has ended.
    pub left_out: Box<dyn Fn() -> Vec<LeftOut> + Send>,
}

impl From<QueryStream> for Rows {
    fn from(query: QueryStream) -> Self {
        Self {
            schema: query.schema(),
            left_out: Box::new(query.watch_left_out()),
            batches: query.boxed(),
        }
    }
}
