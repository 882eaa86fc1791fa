//! The running queries, for `SHOW QUERIES` and `CANCEL QUERY`. A query ends when its user
//! loses the rights that it needs.

use crate::{Cancel, OtherNodes, Ports};
use futures::{FutureExt, StreamExt, stream};
use millstream_access::{Caller, Right, Target, Transfer};
use millstream_quorum::Handle as Quorum;
use millstream_runtime::Publish;
use millstream_sql::system_rows::QueryRow;
use millstream_sql::{Error, QueryStream, Rows, batch_bytes};
use millstream_types::{ErrorKind, TimestampMs};
use parking_lot::Mutex;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::Poll;
use tokio::sync::watch;

/// Maximum length of a statement's text in the list of queries.
const TEXT_CHARS_MAX: usize = 1_000;
/// In a cluster, the id of a query is its node's id times this number, plus a counter.
const IDS_PER_NODE: u64 = 1_000_000_000;

pub(crate) struct Queries {
    pub other_nodes: Arc<dyn OtherNodes>,
    quorum: Quorum,
    last_id: AtomicU64,
    running: Mutex<BTreeMap<u64, Weak<RunningQuery>>>,
}

/// Receiver of the rows of a query.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination {
    Client,
    Topic,
}

/// A query that is listed until this is dropped.
pub(crate) struct RunningQuery {
    row: QueryRow,
    caller: Caller,
    /// Reason of a cancellation.
    cancelled: watch::Sender<Option<Error>>,
    /// A cancellation drops the query here, so that its memory is freed even if its client does not
    /// read.
    query: Mutex<Option<QueryStream>>,
}

impl Queries {
    pub(crate) fn new(ports: &Ports) -> Self {
        Self {
            other_nodes: ports.other_nodes.clone(),
            quorum: ports.quorum.clone(),
            last_id: AtomicU64::new(0),
            running: Mutex::default(),
        }
    }

    pub(crate) fn add(
        &self,
        caller: &Caller,
        sql: &str,
        started: TimestampMs,
    ) -> Arc<RunningQuery> {
        let mut id = self.last_id.fetch_add(1, Ordering::Relaxed) % IDS_PER_NODE + 1;
        if self.quorum.image().is_spread() {
            id += u64::from(self.quorum.node_id().0.unsigned_abs()) * IDS_PER_NODE;
        }
        let user_name = caller.name().to_owned();
        let protocol = caller.protocol().to_owned();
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
            caller: caller.clone(),
            cancelled: watch::Sender::new(None),
            query: Mutex::default(),
        });
        let mut running = self.running.lock();
        running.retain(|_, running_query| running_query.strong_count() > 0);
        running.insert(id, Arc::downgrade(&running_query));
        running_query
    }

    pub(crate) async fn cluster_rows(&self) -> Vec<Map<String, Value>> {
        [self.rows(), self.other_nodes.queries().await].concat()
    }

    pub(crate) fn rows(&self) -> Vec<Map<String, Value>> {
        let row = |running_query: &Arc<RunningQuery>| QueryRow {
            rows_read: running_query.rows_read(),
            ..running_query.row.clone()
        };
        self.all().iter().map(row).map(Map::from).collect()
    }

    /// Cancels a query of the caller, or any query for an administrator.
    pub(crate) async fn cancel(self: &Arc<Self>, caller: &Caller, id: u64) -> Result<(), Error> {
        let rows = self.cluster_rows().await;
        let user = rows
            .iter()
            .find(|row| row["id"] == id)
            .and_then(|row| row["user_name"].as_str());
        let user = user.ok_or_else(|| Error::Service {
            kind: ErrorKind::NotFound,
            message: format!("query {id} is not running; SHOW QUERIES lists the running ones"),
        })?;
        let queries = self.clone();
        let work = async move {
            queries.cancel_locally(id);
            queries.other_nodes.cancel(Cancel::Query(id)).await;
            Ok::<_, millstream_task::Error>(())
        };
        if user == caller.name() {
            return Ok(work.await?);
        }
        let target = Target::new("user", user).needs(Right::Admin);
        Ok(caller.perform("CANCEL QUERY", target, work).await?)
    }

    pub(crate) fn cancel_locally(&self, id: u64) {
        let running_query = self.running.lock().get(&id).and_then(Weak::upgrade);
        if let Some(running_query) = running_query {
            self.end(&running_query, Error::Cancelled { id });
        }
    }

    /// Cancels the queries whose user was deleted, or may not read their topics any more.
    pub(crate) fn cancel_revoked(&self) {
        for running_query in self.all() {
            if let Err(error) = running_query.require_rights() {
                self.end(&running_query, error);
            }
        }
    }

    fn end(&self, running_query: &RunningQuery, reason: Error) {
        self.running.lock().remove(&running_query.row.id);
        running_query.cancelled.publish(Some(reason));
        running_query.query.lock().take();
    }

    fn all(&self) -> Vec<Arc<RunningQuery>> {
        self.running
            .lock()
            .values()
            .filter_map(Weak::upgrade)
            .collect()
    }
}

impl RunningQuery {
    pub(crate) async fn until_cancelled<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let mut cancelled = self.cancelled.subscribe();
        let reason = async { cancelled.wait_for(Option::is_some).await.ok()?.clone() };
        tokio::select! {
            biased;
            Some(reason) = reason => Err(reason),
            result = work => result,
        }
    }

    /// Returns the rows of the query. If they go to the client and come from a topic, they count
    /// against its fetch quota.
    pub(crate) fn rows(self: Arc<Self>, query: QueryStream, destination: Destination) -> Rows {
        let schema = query.schema();
        let left_out = Box::new(query.watch_left_out());
        *self.query.lock() = Some(query);
        let batches = stream::try_unfold(self, move |running_query| async move {
            let next = poll_fn(|task| match running_query.query.lock().as_mut() {
                Some(query) => query.poll_next_unpin(task).map(Option::transpose),
                // The cancellation wakes this task.
                None => Poll::Pending,
            });
            let batch = running_query.until_cancelled(next).await?;
            if let Some(batch) = &batch
                && destination == Destination::Client
                && running_query.rows_read() > 0
            {
                let paced = running_query
                    .caller
                    .pace(Transfer::Fetch, batch_bytes(batch));
                running_query.until_cancelled(paced.map(Ok)).await?;
            }
            Ok(batch.map(|batch| (batch, running_query)))
        });
        Rows {
            schema,
            batches: batches.boxed(),
            left_out,
        }
    }

    fn rows_read(&self) -> u64 {
        self.query
            .lock()
            .as_ref()
            .map_or(0, |query| query.stats().rows_read)
    }

    fn require_rights(&self) -> Result<(), Error> {
        self.caller.require_not_revoked()?;
        self.query
            .lock()
            .as_ref()
            .map_or(Ok(()), QueryStream::require_readable)
    }
}
