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
pub struct Queries {
    last_id: AtomicU64,
    running: Mutex<BTreeMap<u64, Weak<Listed>>>,
}

/// A query that is listed until this is dropped.
pub(super) struct Listed {
    row: QueryRow,
    cancelled: Notify,
    /// A cancellation drops the query here, so that its memory is freed even if its client does not read.
    query: Mutex<Option<QueryStream>>,
}

impl Queries {
    pub(super) fn add(&self, caller: &Caller, sql: &str, started: TimestampMs) -> Arc<Listed> {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let (user_name, protocol) = (caller.name().to_owned(), caller.permissions().caller().protocol.to_owned());
        let row = QueryRow {
            id,
            user_name,
            protocol,
            started,
            rows_read: 0,
            sql: sql.chars().take(TEXT_CHARS_MAX).collect(),
        };
        let listed = Arc::new(Listed { row, cancelled: Notify::new(), query: Mutex::default() });
        let mut running = self.running.lock();
        running.retain(|_, listed| listed.strong_count() > 0);
        running.insert(id, Arc::downgrade(&listed));
        listed
    }

    pub(super) fn rows(&self) -> Vec<QueryRow> {
        let running: Vec<Arc<Listed>> = self.running.lock().values().filter_map(Weak::upgrade).collect();
        let row = |listed: &Arc<Listed>| {
            let rows_read = listed.query.lock().as_ref().map_or(0, |query| query.stats().rows_read);
            QueryRow { rows_read, ..listed.row.clone() }
        };
        running.iter().map(row).collect()
    }

    /// Cancels a query of the caller, or any query for an administrator.
    pub(super) fn cancel(&self, caller: &Caller, id: u64) -> Result<(), Error> {
        let listed = self.running.lock().get(&id).and_then(Weak::upgrade).ok_or_else(|| Error::Service {
            kind: ErrorKind::NotFound,
            message: format!("query {id} is not running; SHOW QUERIES lists the running ones"),
        })?;
        if listed.row.user_name != caller.name() {
            caller.require(Right::Admin)?;
            caller.changed("CANCEL QUERY", &format!("user:{}", listed.row.user_name));
        }
        self.running.lock().remove(&id);
        listed.cancelled.notify_one();
        listed.query.lock().take();
        Ok(())
    }
}

impl Listed {
    pub(super) async fn unless_cancelled<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        tokio::select! {
            biased;
            () = self.cancelled.notified() => Err(Error::Cancelled { id: self.row.id }),
            result = work => result,
        }
    }

    pub(super) fn rows(self: Arc<Self>, query: QueryStream) -> Rows {
        let (schema, left_out) = (query.schema(), Box::new(query.watch_left_out()));
        *self.query.lock() = Some(query);
        let batches = stream::try_unfold(self, |listed| async move {
            let next = poll_fn(|task| match listed.query.lock().as_mut() {
                Some(query) => query.poll_next_unpin(task).map(Option::transpose),
                None => Poll::Ready(Err(Error::Cancelled { id: listed.row.id })),
            });
            let batch = listed.unless_cancelled(next).await?;
            Ok(batch.map(|batch| (batch, listed)))
        });
        Rows { schema, batches: batches.boxed(), left_out }
    }
}
