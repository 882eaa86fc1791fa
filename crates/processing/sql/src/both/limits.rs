//! Limits of running queries.

use crate::{Engine, Error};
use millstream_runtime::Runtime;
use millstream_task::Error as TaskError;
use millstream_types::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

/// Limits of the engine and of each query.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct Limits {
    /// Memory limit of one query for joins, sorts, groups and buffered data.
    pub memory_bytes_max: usize,
    /// Size limit of the spill files of one query. With 0, a query fails at its memory limit.
    pub spill_bytes_max: u64,
    pub spill_folder: PathBuf,
    /// Set by tests to skip the attempts in memory.
    pub spills_at_once: bool,
    /// A query whose client has not read for this long loses its slot if another query needs it.
    pub idle_max: Duration,
    /// Time limit of one query.
    pub time_max: Duration,
    /// Maximum number of concurrent queries. Further ones wait.
    pub queries_max: usize,
    /// Size limit of one read from the log. Each partition of a query has one read at a time.
    pub read_bytes_max: usize,
    /// A query that scans at least this many records runs on all nodes.
    pub distributed_records_min: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            memory_bytes_max: 1 << 30,
            spill_bytes_max: 0,
            spill_folder: PathBuf::new(),
            spills_at_once: false,
            idle_max: Duration::from_secs(3),
            time_max: Duration::from_secs(300),
            queries_max: 16,
            read_bytes_max: 1 << 20,
            distributed_records_min: u64::MAX,
        }
    }
}

/// Returns the option `state_bytes` of a view on this node, whose memory lowers the default.
pub(crate) fn state_bytes_on(runtime: &Runtime, option: usize) -> usize {
    if option == millstream_dataflow::Options::default().state_bytes_max {
        option.min(runtime.memory.size().view_state_bytes())
    } else {
        option
    }
}

/// Maximum number of queries that wait for their turn.
pub(crate) const WAITING_MAX: usize = 512;
/// Maximum number of concurrent `SHOW QUERIES`.
pub(crate) const LISTINGS_MAX: usize = 2;
/// Number of batches buffered between a plan and its reader.
pub(crate) const BUFFERED_BATCHES_MAX: usize = 2;
/// Maximum number of threads of one query.
pub(crate) const THREADS_MAX: usize = 8;
/// Maximum rows of a batch. DataFusion limits batches by rows only, and a record can have a size of
/// 1 MiB.
pub(crate) const BATCH_ROWS_MAX: usize = 1024;
/// Maximum rows of a batch in queries that read no topic, or narrow rows from files. Joins and some
/// aggregates need time for each batch.
pub(crate) const SMALL_BATCH_ROWS_MAX: usize = 8192;
/// Maximum size of all copies of a constant in one batch.
pub(crate) const CONSTANTS_BYTES_MAX: usize = 16 << 20;
/// Maximum size of a batch of results, unless a single row is larger.
pub(crate) const RESULT_BYTES_MAX: usize = 1 << 20;

/// Fails if the log of the node needs the rest of the disk.
pub(crate) async fn check_room(engine: &Engine) -> Result<(), Error> {
    if let Some(host) = engine.host()
        && !host.copies().has_room().await
    {
        return Err(no_disk(
            "the log needs the last tenth of the disk, at most 10 GiB; free disk space",
        ));
    }
    Ok(())
}

pub(crate) fn no_disk(cause_and_remedy: &str) -> Error {
    Error::Service {
        kind: ErrorKind::Exhausted,
        message: format!(
            "the query is too large for its memory, and {cause_and_remedy}, narrow the query, or raise sql.memory.bytes"
        ),
    }
}

/// Returns the error that ends a restore into the memory, so that the task restores on disk.
pub(crate) fn outgrown(bytes_max: usize) -> TaskError {
    let message = format!(
        "the state needs more than {bytes_max} bytes of memory, and must move to disk; to keep it in memory, raise state_bytes"
    );
    TaskError::new(ErrorKind::Unavailable, message)
}
