//! The running queries, for `SHOW QUERIES` and `CANCEL QUERY`.

use futures::{StreamExt, stream};
use millstream_access::{Caller, Right};
use millstream_sql::system_rows::QueryRow;
use millstream_sql::{Error, QueryStream, Rows};
use millstream_types::{ErrorKind, TimestampMs};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::Poll;
use tokio::sync::Notify;

/// Maximum length of a statement's text in the list of queries.
const TEXT_CHARS_MAX: usize = 1_000;

#[derive(Default)]
pub(crate) struct Queries {
    last_id: AtomicU64,
    running: Mutex<BTreeMap<u64, Weak<RunningQuery>>>,
}

/// A query that is listed until this is dropped.
pub(crate) struct RunningQuery {
    row: QueryRow,
    cancelled: Notify,
    /// A cancellation drops the query here, so that its memory is freed even if its client does not
    /// read.
    query: Mutex<Option<QueryStream>>,
}

impl Queries {
    pub(crate) fn add(
        &self,
        caller: &Caller,
        sql: &str,
        started: TimestampMs,
    ) -> Arc<RunningQuery> {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let user_name = caller.name().to_owned();
        let protocol = caller.permissions().caller().protocol.to_owned();
        let row = QueryRow {
            id,
            user_name,
            protocol,
            started,
            rows_read: 0,
            sql: sql.chars().take(TEXT_CHARS_MAX).collect(),
        };
        let running_query = Arc::new(RunningQuery {
            row,
            cancelled: Notify::new(),
            query: Mutex::default(),
        });
        let mut running = self.running.lock();
        running.retain(|_, running_query| running_query.strong_count() > 0);
        running.insert(id, Arc::downgrade(&running_query));
        running_query
    }

    pub(crate) fn rows(&self) -> Vec<QueryRow> {
        let running: Vec<Arc<RunningQuery>> = self
            .running
            .lock()
            .values()
            .filter_map(Weak::upgrade)
            .collect();
        let row = |running_query: &Arc<RunningQuery>| {
            let rows_read = running_query
                .query
                .lock()
                .as_ref()
                .map_or(0, |query| query.stats().rows_read);
            QueryRow {
                rows_read,
                ..running_query.row.clone()
            }
        };
        running.iter().map(row).collect()
    }

    /// Cancels a query of the caller, or any query for an administrator.
    pub(crate) fn cancel(&self, caller: &Caller, id: u64) -> Result<(), Error> {
        let running_query = self
            .running
            .lock()
            .get(&id)
            .and_then(Weak::upgrade)
            .ok_or_else(|| Error::Service {
                kind: ErrorKind::NotFound,
                message: format!("query {id} is not running; SHOW QUERIES lists the running ones"),
            })?;
        if running_query.row.user_name != caller.name() {
            caller.require(Right::Admin)?;
            caller.audit_change(
                "CANCEL QUERY",
                &format!("user:{}", running_query.row.user_name),
            );
        }
        self.running.lock().remove(&id);
        running_query.cancelled.notify_one();
        running_query.query.lock().take();
        Ok(())
    }
}

impl RunningQuery {
    pub(crate) async fn until_cancelled<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            () = self.cancelled.notified() => Err(Error::Cancelled { id: self.row.id }),
            result = work => result,
        }
    }

    pub(crate) fn rows(self: Arc<Self>, query: QueryStream) -> Rows {
        let schema = query.schema();
        let left_out = Box::new(query.watch_left_out());
        *self.query.lock() = Some(query);
        let batches = stream::try_unfold(self, |running_query| async move {
            let next = poll_fn(|task| match running_query.query.lock().as_mut() {
                Some(query) => query.poll_next_unpin(task).map(Option::transpose),
                None => Poll::Ready(Err(Error::Cancelled {
                    id: running_query.row.id,
                })),
            });
            let batch = running_query.until_cancelled(next).await?;
            Ok(batch.map(|batch| (batch, running_query)))
        });
        Rows {
            schema,
            batches: batches.boxed(),
            left_out,
        }
    }
}
